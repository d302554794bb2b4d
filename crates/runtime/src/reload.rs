//! Values that are rebuilt when their certificate files change.

use std::fmt;
use std::path::PathBuf;

use coffer_types::SecretBytes;
use parking_lot::Mutex;

type Build<T> = Box<dyn Fn(&[SecretBytes]) -> Result<T, String> + Send + Sync>;

/// A value, such as a TLS client, that is built again when one of its files changes.
///
/// Every use reads the files, so it suits handshakes and infrequent requests. While the files are missing or
/// invalid, as between the writes of a certificate and its key, the previous value stays in use.
pub struct Reloading<T> {
    paths: Vec<PathBuf>,
    build: Build<T>,
    state: Mutex<State<T>>,
}

struct State<T> {
    value: T,
    /// The last result of reading the files, valid or not, so that each change is handled and logged once.
    seen: Option<Result<Vec<SecretBytes>, String>>,
}

impl<T: Clone> Reloading<T> {
    /// Starts with a `value` that the caller has built and validated. `build` gets the contents of `paths`, in order.
    pub fn new(
        value: T,
        paths: Vec<PathBuf>,
        build: impl Fn(&[SecretBytes]) -> Result<T, String> + Send + Sync + 'static,
    ) -> Self {
        Self { paths, build: Box::new(build), state: Mutex::new(State { value, seen: None }) }
    }

    /// Wraps a value that depends on no files, and so is never rebuilt.
    pub fn fixed(value: T) -> Self {
        let state = State { value, seen: Some(Ok(Vec::new())) };
        Self {
            paths: Vec::new(),
            build: Box::new(|_| Err("it has no files".to_owned())),
            state: state.into(),
        }
    }

    /// The value for the present content of the files.
    pub fn current(&self) -> T {
        let mut state = self.state.lock();
        let contents = self.read();
        if state.seen.as_ref() == Some(&contents) {
            return state.value.clone();
        }

        match contents.as_deref().map_err(String::clone).and_then(&self.build) {
            Ok(value) => state.value = value,
            Err(error) => {
                tracing::warn!(files = ?self.paths, error, "cannot reload; the previous content stays in use");
            }
        }
        state.seen = Some(contents);
        state.value.clone()
    }

    fn read(&self) -> Result<Vec<SecretBytes>, String> {
        let read = |path: &PathBuf| {
            // A pipe can be read only once, and opening it again would block.
            if !path.is_file() {
                return Err(format!("{} is not a regular file", path.display()));
            }
            std::fs::read(path).map(SecretBytes::new).map_err(|error| format!("{}: {error}", path.display()))
        };
        self.paths.iter().map(read).collect()
    }
}

impl<T> fmt::Debug for Reloading<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Reloading").field(&self.paths).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_value_follows_its_file_and_outlasts_an_invalid_or_missing_one() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("number");
        let parse = |contents: &[SecretBytes]| {
            let text = String::from_utf8_lossy(contents[0].expose());
            text.parse::<u8>().map(Arc::new).map_err(|error| error.to_string())
        };
        let number = Reloading::new(Arc::new(0), vec![path.clone()], parse);

        for (content, expected) in [(Some("1"), 1), (Some("two"), 1), (None, 1), (Some("3"), 3)] {
            match content {
                Some(content) => std::fs::write(&path, content).unwrap(),
                None => std::fs::remove_file(&path).unwrap(),
            }
            assert_eq!(*number.current(), expected, "{content:?}");
        }
        assert!(Arc::ptr_eq(&number.current(), &number.current()), "an unchanged file builds nothing");
    }
}

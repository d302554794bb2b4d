//! A backend whose keys are in a file. Each line is `NAME: BASE64` with a 32-byte key, and the first key encrypts.
//!
//! The file is read again for every health check, so adding a line at the top rotates the key. If the file becomes
//! invalid, the loaded keys stay in use, and the status reports the error, because the next start would fail.

use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_crypto::check_value::{KeyIdentity, key_check_value};
use coffer_crypto::kms::{Annotations, KmsEncrypted};
use coffer_crypto::{AesGcm, Layer, TransformError};
use coffer_types::SecretBytes;
use coffer_types::random::Random;
use parking_lot::RwLock;

use crate::backend::{Backend, BackendError};

const KEY_BYTES: usize = 32;
/// The size limit of a key file, which is enough for a thousand keys.
const MAX_FILE_BYTES: usize = 128 * 1024;
/// The bits of a file's mode that give access to users other than its owner.
const GROUP_AND_OTHERS: u32 = 0o077;
/// The limit on a key's name, so that its ID, which adds a digest of the key, fits into the protocol's 1,024 bytes.
const MAX_NAME_BYTES: usize = 253;
/// A fixed label that goes into the digest in each key's ID, so that it differs from digests of that key for other
/// purposes.
const GROUP: &str = "coffer-kms-plugin";

/// Why a key file is rejected. It never contains key material.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyFileError {
    /// The file cannot be read.
    #[error("cannot read {file}: {why}")]
    Unreadable {
        /// The file's path.
        file: String,
        /// The operating system's error.
        why: String,
    },
    /// Users other than the file's owner have access to it.
    #[error("{file} contains keys but is accessible to other users (mode {mode:04o})")]
    Open {
        /// The file's path.
        file: String,
        /// The file's permission bits.
        mode: u32,
    },
    /// A line is invalid, or the file is too large, is not UTF-8 or has no key.
    #[error("{file}: {problem}")]
    Wrong {
        /// The file's path.
        file: String,
        /// What is wrong, with the line's number.
        problem: String,
    },
}

/// A [`Backend`] that encrypts with AES-GCM under the keys in a local file.
pub struct LocalKeys {
    file: PathBuf,
    random: Arc<dyn Random>,
    keys: RwLock<Arc<[LocalKey]>>,
}

struct LocalKey {
    /// The key's name and a digest of its bytes, so that different keys of the same name have different IDs.
    id: String,
    cipher: AesGcm,
}

impl LocalKeys {
    /// Reads the key file.
    pub fn open(file: &Path, random: Arc<dyn Random>) -> Result<Self, KeyFileError> {
        let keys = load(file, &random)?;
        Ok(Self { file: file.to_owned(), random, keys: RwLock::new(keys.into()) })
    }

    fn keys(&self) -> Arc<[LocalKey]> {
        self.keys.read().clone()
    }

    fn reload(&self) -> Result<(), KeyFileError> {
        let keys = load(&self.file, &self.random)?;
        *self.keys.write() = keys.into();
        Ok(())
    }
}

#[async_trait]
impl Backend for LocalKeys {
    async fn current_key_id(&self) -> Result<String, BackendError> {
        self.reload().map_err(|error| BackendError::Unavailable(error.to_string()))?;
        let keys = self.keys();
        let first = keys.first().ok_or_else(|| BackendError::NoSuchKey("there is no key".to_owned()))?;
        Ok(first.id.clone())
    }

    async fn encrypt(&self, plaintext: &SecretBytes) -> Result<KmsEncrypted, BackendError> {
        let keys = self.keys();
        let first = keys.first().ok_or_else(|| BackendError::NoSuchKey("there is no key".to_owned()))?;
        let mut ciphertext = Vec::with_capacity(first.cipher.sealed_len(plaintext.len()));
        first
            .cipher
            .seal_into(plaintext.expose(), first.id.as_bytes(), &mut ciphertext)
            .map_err(|error| BackendError::Unavailable(TransformError::from(error).to_string()))?;
        Ok(KmsEncrypted { ciphertext, key_id: first.id.clone(), annotations: Annotations::new() })
    }

    async fn decrypt(&self, encrypted: &KmsEncrypted) -> Result<SecretBytes, BackendError> {
        let find = |keys: &[LocalKey]| keys.iter().position(|key| key.id == encrypted.key_id);
        let mut keys = self.keys();
        if find(&keys).is_none() && self.reload().is_ok() {
            // The key may be new: another server's plugin can have loaded an updated file first.
            keys = self.keys();
        }

        let index = find(&keys).ok_or_else(|| {
            BackendError::NoSuchKey(format!(
                "no key {:?} in {}; put it back, below the others",
                encrypted.key_id,
                self.file.display()
            ))
        })?;
        let decrypted = keys[index].cipher.open(&encrypted.ciphertext, encrypted.key_id.as_bytes());
        decrypted.map(|plain| plain.bytes).map_err(|error| {
            BackendError::Invalid(format!(
                "not encrypted under {:?}: {}",
                encrypted.key_id,
                TransformError::from(error)
            ))
        })
    }
}

fn load(file: &Path, random: &Arc<dyn Random>) -> Result<Vec<LocalKey>, KeyFileError> {
    let shown = file.display().to_string();
    let unreadable =
        |error: std::io::Error| KeyFileError::Unreadable { file: shown.clone(), why: error.to_string() };
    let opened = std::fs::File::open(file).map_err(unreadable)?;
    let mode = opened.metadata().map_err(unreadable)?.permissions().mode() & 0o777;
    if mode & GROUP_AND_OTHERS != 0 {
        return Err(KeyFileError::Open { file: shown, mode });
    }

    // One byte more than the limit is read, so that `parse` can reject a file that is too large.
    let mut bytes = Vec::with_capacity(MAX_FILE_BYTES + 1);
    opened.take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut bytes).map_err(unreadable)?;
    let bytes = SecretBytes::new(bytes);
    parse(&bytes, random).map_err(|problem| KeyFileError::Wrong { file: shown, problem })
}

/// Parses the content of a key file. Empty lines and lines that start with `#` are skipped.
fn parse(text: &SecretBytes, random: &Arc<dyn Random>) -> Result<Vec<LocalKey>, String> {
    if MAX_FILE_BYTES < text.len() {
        return Err(format!("it is larger than {} KiB", MAX_FILE_BYTES / 1024));
    }

    let text = std::str::from_utf8(text.expose()).map_err(|_| "it is not valid UTF-8".to_owned())?;
    let mut keys: Vec<LocalKey> = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }

        let wrong = |problem: &str| format!("line {number}: {problem}");
        let (name, key) = line.split_once(':').ok_or_else(|| wrong("write it as NAME: BASE64"))?;
        let usable = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
        if name.is_empty() || MAX_NAME_BYTES < name.len() || !name.bytes().all(usable) {
            return Err(wrong("a name consists of letters, digits, '-', '_' and '.'"));
        }

        let key = STANDARD.decode(key.trim()).map(SecretBytes::new);
        let key = key.map_err(|_| wrong("the key is not in base64"))?;
        if key.len() != KEY_BYTES {
            return Err(wrong(&format!("the key must be {KEY_BYTES} bytes, got {}", key.len())));
        }

        let check = key_check_value(key.expose(), KeyIdentity { group: GROUP, dimension: name, revision: 0 });
        let id = format!("{name}.{}", check.ok_or_else(|| wrong("the name is too long"))?);
        if keys.iter().any(|known| known.id == id) {
            return Err(wrong("duplicate key"));
        }
        let cipher =
            AesGcm::new(key.expose(), Arc::clone(random)).map_err(|error| wrong(&error.to_string()))?;
        keys.push(LocalKey { id, cipher });
    }
    if keys.is_empty() { Err("it contains no key".to_owned()) } else { Ok(keys) }
}

#[cfg(test)]
mod tests {
    use coffer_sim::SeededRandom;

    use super::*;

    /// 32 times the letter A.
    const KEY_A: &str = "QUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUE=";
    const KEY_B: &str = "QkJCQkJCQkJCQkJCQkJCQkJCQkJCQkJCQkJCQkJCQkI=";

    struct Fixture {
        directory: tempfile::TempDir,
    }

    impl Fixture {
        fn new() -> Self {
            Self { directory: tempfile::tempdir().expect("a directory") }
        }

        fn write(&self, text: &str, mode: u32) -> PathBuf {
            let path = self.directory.path().join("keys");
            std::fs::write(&path, text).expect("can be written");
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).expect("own file");
            path
        }

        fn open(&self, text: &str) -> Result<LocalKeys, KeyFileError> {
            LocalKeys::open(&self.write(text, 0o600), Arc::new(SeededRandom::new(1)))
        }
    }

    #[tokio::test]
    async fn a_new_first_line_is_a_rotation() {
        let fixture = Fixture::new();
        let keys = fixture.open(&format!("# comment\n\none: {KEY_A}\n")).expect("a good file");
        let first = keys.current_key_id().await.expect("succeeds");
        assert!(first.starts_with("one.") && first.len() == "one.".len() + 16, "{first}");
        let old = keys.encrypt(&b"seed".to_vec().into()).await.expect("succeeds");
        assert_eq!(old.key_id, first);

        fixture.write(&format!("two: {KEY_B}\none: {KEY_A}\n"), 0o600);
        let second = keys.current_key_id().await.expect("succeeds");
        assert!(second.starts_with("two."), "{second}");
        assert_eq!(keys.encrypt(&b"seed".to_vec().into()).await.expect("succeeds").key_id, second);
        assert_eq!(keys.decrypt(&old).await.expect("succeeds").expose(), b"seed");

        // Other bytes under the same name are another key, and the error names the missing one.
        fixture.write(&format!("two: {KEY_B}\none: {KEY_B}\n"), 0o600);
        keys.current_key_id().await.expect("succeeds");
        let error = keys.decrypt(&old).await.map(|_| ()).expect_err("its key is gone");
        assert!(matches!(&error, BackendError::NoSuchKey(text) if text.contains(&first)), "{error}");
    }

    /// An invalid file must be reported while the keys are still in memory, because a restart would lose them.
    #[tokio::test]
    async fn a_broken_file_is_reported_and_does_not_replace_the_keys() {
        let fixture = Fixture::new();
        let keys = fixture.open(&format!("one: {KEY_A}")).expect("a good file");
        let old = keys.encrypt(&b"seed".to_vec().into()).await.expect("succeeds");

        fixture.write("one: AAAA", 0o600);
        let error = keys.current_key_id().await.expect_err("is broken");
        assert!(error.to_string().ends_with("line 1: the key must be 32 bytes, got 3"), "{error}");
        assert_eq!(keys.decrypt(&old).await.expect("the old keys stay").expose(), b"seed");

        fixture.write(&format!("one: {KEY_A}"), 0o600);
        assert_eq!(keys.current_key_id().await.expect("valid again"), old.key_id);
    }

    #[tokio::test]
    async fn a_modified_ciphertext_or_key_id_is_rejected() {
        let fixture = Fixture::new();
        let keys = fixture.open(&format!("one: {KEY_A}\ntwo: {KEY_A}")).expect("a good file");
        let good = keys.encrypt(&b"seed".to_vec().into()).await.expect("succeeds");
        for offset in 0..good.ciphertext.len() {
            let mut changed = good.clone();
            changed.ciphertext[offset] ^= 1;
            let result = keys.decrypt(&changed).await.map(|_| ());
            assert!(matches!(result, Err(BackendError::Invalid(_))), "{offset}");
        }

        // The ciphertext is bound to its key's name, so the same key under another name does not decrypt it.
        fixture.write(&format!("two: {KEY_A}"), 0o600);
        let other = KmsEncrypted { key_id: keys.current_key_id().await.expect("succeeds"), ..good };
        assert!(matches!(keys.decrypt(&other).await.map(|_| ()), Err(BackendError::Invalid(_))));
    }

    #[test]
    fn invalid_key_files_are_rejected() {
        let fixture = Fixture::new();
        let check = |text: &str, expected: &str| {
            let error = fixture.open(text).map(|_| ()).expect_err(text).to_string();
            assert!(error.ends_with(expected), "{text:?}: {error}");
            assert!(!error.contains("QUFB"), "{error}");
        };
        check("", "it contains no key");
        check("# one: x\n", "it contains no key");
        check(KEY_A, "line 1: write it as NAME: BASE64");
        check(&format!("a b: {KEY_A}"), "line 1: a name consists of letters, digits, '-', '_' and '.'");
        check(&format!(": {KEY_A}"), "line 1: a name consists of letters, digits, '-', '_' and '.'");
        check(&format!("ok: {KEY_A}\nx: QUFB!"), "line 2: the key is not in base64");
        check("x: QUFB", "line 1: the key must be 32 bytes, got 3");
        check(&format!("x: {KEY_A}\nx: {KEY_A}"), "line 2: duplicate key");

        let padded_to = |bytes: usize| {
            let key = format!("x: {KEY_A}\n");
            key.clone() + &"#".repeat(bytes - key.len())
        };
        assert!(fixture.open(&padded_to(128 * 1024)).is_ok());
        let error = fixture.open(&padded_to(128 * 1024 + 1)).map(|_| ()).expect_err("is too large");
        assert!(error.to_string().ends_with("it is larger than 128 KiB"), "{error}");

        let open = fixture.write(&format!("x: {KEY_A}"), 0o644);
        let error = LocalKeys::open(&open, Arc::new(SeededRandom::new(1))).map(|_| ()).expect_err("is open");
        assert!(
            error.to_string().ends_with("contains keys but is accessible to other users (mode 0644)"),
            "{error}"
        );

        let missing = LocalKeys::open(Path::new("/nowhere/keys"), Arc::new(SeededRandom::new(1)));
        assert!(matches!(missing.map(|_| ()), Err(KeyFileError::Unreadable { .. })));
    }
}

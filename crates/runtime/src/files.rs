//! Writes files so that a crash leaves either the old content or the new.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

use tempfile::NamedTempFile;

const SUFFIX: &str = ".new";

/// Creates or replaces the file at `path` durably. Only its owner can read it.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    put_in_place(written_beside(path, content)?, path)
}

/// Creates the file at `path` durably, and fails if it exists. Only its owner can read it.
pub fn create(path: &Path, content: &[u8]) -> io::Result<()> {
    let file = written_beside(path, content)?;
    file.as_file().sync_all()?;
    file.persist_noclobber(path)?;
    sync_directory(path)
}

/// Makes the complete temporary `file` durable, and renames it to `path`, which must be in the same directory.
pub fn put_in_place(file: NamedTempFile, path: &Path) -> io::Result<()> {
    file.as_file().sync_all()?;
    file.persist(path)?;
    sync_directory(path)
}

/// Makes the name of the file at `path` durable.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path.with_file_name("."))?.sync_all()
}

/// Writes `.NAME.RANDOM.new`. It first removes such files of interrupted writes, because they can hold a key.
fn written_beside(path: &Path, content: &[u8]) -> io::Result<NamedTempFile> {
    let directory = path.with_file_name(".");
    let prefix = format!(".{}.", path.file_name().unwrap_or_default().display());
    // A directory that cannot be listed may still be writable.
    for entry in std::fs::read_dir(&directory).into_iter().flatten().flatten() {
        if entry.file_name().to_str().is_some_and(|name| name.starts_with(&prefix) && name.ends_with(SUFFIX))
        {
            let _ = std::fs::remove_file(entry.path());
        }
    }

    let mut file = tempfile::Builder::new().prefix(&prefix).suffix(SUFFIX).tempfile_in(directory)?;
    file.write_all(content)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_removes_what_an_interrupted_one_has_left() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("ca.key");
        written_beside(&path, b"interrupted").unwrap().keep().unwrap();
        for name in [".ca.key.new", ".ca.crt.new", ".ca.key.saved"] {
            std::fs::write(path.with_file_name(name), "other").unwrap();
        }

        replace(&path, b"key").unwrap();
        let entries = std::fs::read_dir(directory.path()).unwrap();
        let mut names = Vec::from_iter(entries.map(|entry| entry.unwrap().file_name()));
        names.sort();
        assert_eq!(names, [".ca.crt.new", ".ca.key.saved", "ca.key"]);
        assert_eq!(std::fs::read(path).unwrap(), b"key");
    }
}

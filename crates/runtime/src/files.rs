//! Writes files so that a crash leaves either the old content or the new.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

use tempfile::NamedTempFile;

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

fn written_beside(path: &Path, content: &[u8]) -> io::Result<NamedTempFile> {
    let mut file =
        tempfile::Builder::new().prefix(".coffer-").suffix(".new").tempfile_in(path.with_file_name("."))?;
    file.write_all(content)?;
    Ok(file)
}

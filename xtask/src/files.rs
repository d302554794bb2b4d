//! Lists source files, with or without a Git repository.

use std::path::{Path, PathBuf};

/// The files below `directory`, sorted, without hidden entries and build output.
pub(crate) fn below(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let path = entry.path();
        let is_build_output = path.ends_with("target") && directory.join("Cargo.toml").exists();
        if is_build_output || entry.file_name().as_encoded_bytes().starts_with(b".") {
            continue;
        }
        if entry.file_type()?.is_dir() {
            files.extend(below(&path)?);
        } else {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// The checkout's files that have an extension.
pub(crate) fn with_extension(extension: &str) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = below(&crate::peers::root())?;
    files.retain(|file| file.extension().is_some_and(|found| found == extension));
    Ok(files)
}

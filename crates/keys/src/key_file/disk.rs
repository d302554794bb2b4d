//! Reads the files that contain keys, and names those that belong to a configuration.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use coffer_types::SecretBytes;

/// The size limit of a file with keys. A history of hourly rotations reaches it after ten years.
const LARGEST_FILE: u64 = 16 << 20;

/// Reads a file of at most 16 MiB.
pub fn read_bounded(path: &Path) -> io::Result<SecretBytes> {
    read_stream(&mut File::open(path)?)
}

/// Reads a stream of at most 16 MiB.
pub(crate) fn read_stream(input: &mut dyn io::Read) -> io::Result<SecretBytes> {
    let mut content = Vec::new();
    let length = input.take(LARGEST_FILE + 1).read_to_end(&mut content)?;
    let content = SecretBytes::from(content);
    if length as u64 <= LARGEST_FILE {
        Ok(content)
    } else {
        Err(io::Error::other("it is larger than 16 MiB"))
    }
}

/// The path of a file that is kept next to a configuration, such as `encryption-provider-<suffix>` for
/// `encryption-provider.conf`.
pub(crate) fn sibling(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.file_stem().unwrap_or_default().to_owned();
    name.push(format!("-{suffix}"));
    path.with_file_name(name)
}

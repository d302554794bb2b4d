//! Reads the files that flags name, and those of `coffer_config`, which has no file access of its own.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use crate::exit::Failure;

/// The size limit of a configuration file, in MiB.
const MAX_MIB: u64 = 16;

/// Reads a configuration file, and fails if it is larger than [`MAX_MIB`].
pub(crate) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    read_from(&file, file.metadata()?.len())
}

/// Reads `file` to its end, and fails beyond [`MAX_MIB`]. The buffer is allocated for `expected` bytes.
pub(crate) fn read_from(file: impl io::Read, expected: u64) -> io::Result<Vec<u8>> {
    let limit = MAX_MIB << 20;
    // Growing the buffer would leave copies of keys in freed memory.
    let mut bytes = Vec::with_capacity(expected.min(limit) as usize + 1);
    if limit < file.take(limit + 1).read_to_end(&mut bytes)? as u64 {
        return Err(io::Error::other(format!("the file is larger than {MAX_MIB} MiB")));
    }
    Ok(bytes)
}

/// Returns whether a path is a regular file, or the error in Go's wording.
pub(crate) fn stat(path: &str) -> Result<bool, String> {
    std::fs::metadata(path).map(|metadata| metadata.is_file()).map_err(|error| {
        let message = error.to_string().to_lowercase();
        format!("stat {path}: {}", message.split(" (os error").next().unwrap_or_default())
    })
}

/// Reads the file that `flag` names.
pub(crate) fn read_for(flag: &str, file: &Path) -> Result<Vec<u8>, Failure> {
    std::fs::read(file).map_err(|error| {
        Failure::unreachable(format!("cannot read {}: {error}", file.display()))
            .next(format!("specify a readable file with {flag}"))
    })
}

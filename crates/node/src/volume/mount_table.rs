//! The mounts of a process, as `/proc/PID/mountinfo` lists them.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The mounts in the kernel's order, including those that a later mount hides.
pub(crate) struct MountTable(Vec<Mount>);

struct Mount {
    point: PathBuf,
    /// Whether mounts below this one propagate to other mount namespaces.
    is_shared: bool,
}

impl MountTable {
    /// Reads the table of this process.
    pub(crate) fn own() -> io::Result<Self> {
        Self::of("/proc/self".as_ref())
    }

    /// Reads the table of the process that has this directory in `/proc`.
    pub(crate) fn of(process: &Path) -> io::Result<Self> {
        Ok(Self::parse(&fs::read(process.join("mountinfo"))?))
    }

    fn parse(table: &[u8]) -> Self {
        let mount = |line: &[u8]| {
            // The fields are the ID, the parent, the device, the root, the mount point, options, and tags up to "-".
            let mut fields = line.split(|byte| *byte == b' ').skip(4);
            let point = unescape(fields.next()?);
            let is_shared = fields.take_while(|field| *field != b"-").any(|tag| tag.starts_with(b"shared:"));
            Some(Mount { point, is_shared })
        };
        Self(table.split(|byte| *byte == b'\n').filter_map(mount).collect())
    }

    /// The mount points at and below the canonical `path`.
    pub(crate) fn points_below(self, path: &Path) -> Vec<PathBuf> {
        self.0.into_iter().map(|mount| mount.point).filter(|point| point.starts_with(path)).collect()
    }

    /// Whether the mount that contains the canonical `path` propagates to other mount namespaces.
    pub(crate) fn is_shared(&self, path: &Path) -> bool {
        let above = self.0.iter().filter(|mount| path.starts_with(&mount.point));
        above.max_by_key(|mount| mount.point.components().count()).is_some_and(|mount| mount.is_shared)
    }
}

/// Decodes a path in which the kernel has written white space and backslashes as `\OOO`.
fn unescape(field: &[u8]) -> PathBuf {
    let mut parts = field.split(|byte| *byte == b'\\');
    let mut path = parts.next().unwrap_or_default().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at(part.len().min(3));
        path.extend(u8::from_str_radix(&String::from_utf8_lossy(digits), 8));
        path.extend(rest);
    }
    OsString::from_vec(path).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &[u8] = b"\
        1 0 8:1 / / rw shared:1 - ext4 /dev/sda1 rw\n\
        2 1 8:2 / /my\\040data rw master:2 - ext4 shared:disk rw\n\
        3 2 0:7 / /my\\040data/pods/a rw - tmpfs tmpfs rw\n\
        4 2 0:8 / /my\\040data/pods-old rw shared:4 master:2 - tmpfs tmpfs rw\n";

    #[test]
    fn mount_points_are_compared_by_whole_decoded_names() {
        let below = MountTable::parse(TABLE).points_below("/my data/pods".as_ref());
        assert_eq!(below, [Path::new("/my data/pods/a")]);
    }

    #[test]
    fn the_innermost_mount_decides_whether_a_path_is_shared() {
        let table = MountTable::parse(TABLE);
        for (path, expected) in [("/var/lib", true), ("/my data/node", false), ("/my data/pods-old/x", true)]
        {
            assert_eq!(table.is_shared(path.as_ref()), expected, "{path}");
        }
    }
}

//! Copies the extended attributes that decide who can read a file: its access control list and security label.

use std::fs::File;
use std::io;
use std::path::Path;

use rustix::fs::{XattrFlags, fgetxattr, fremovexattr, fsetxattr, getxattr, listxattr};
use rustix::io::Errno;

/// Linux's limit for a list of names, and for a value.
const LARGEST: usize = 64 << 10;
const POSIX_ACL: &[u8] = b"system.posix_acl_access";
/// These are digests of the old content.
const DIGESTS: [&[u8]; 2] = [b"security.ima", b"security.evm"];

/// Gives `new` the attributes of `old`. Fails if it cannot have the same access control list.
pub(super) fn copy(old: &Path, new: &File) -> io::Result<()> {
    let (mut list, mut value, mut present) = (vec![0; LARGEST], vec![0; LARGEST], vec![0; LARGEST]);
    let length = match listxattr(old, &mut list[..]) {
        Err(Errno::NOTSUP) => 0,
        other => other?,
    };
    // The directory's default list would give its users the access of the mode's group.
    if fgetxattr(new, POSIX_ACL, &mut present[..]).is_ok() {
        fremovexattr(new, POSIX_ACL)?;
    }
    let is_acl = |name: &[u8]| name.starts_with(b"system.");
    let mut names: Vec<&[u8]> = list[..length].split(|byte| *byte == 0).collect();
    names.retain(|name| !name.is_empty() && !DIGESTS.contains(name));
    // A list can take away the permission to set other attributes.
    names.sort_by_key(|name| is_acl(name));
    for name in names {
        let result = getxattr(old, name, &mut value[..]).and_then(|length| {
            let same =
                fgetxattr(new, name, &mut present[..]).is_ok_and(|found| present[..found] == value[..length]);
            if same { Ok(()) } else { fsetxattr(new, name, &value[..length], XattrFlags::empty()) }
        });
        let Err(error) = result else { continue };
        let message = format!("cannot keep its attribute {}: {error}", name.escape_ascii());
        if is_acl(name) {
            return Err(io::Error::other(message));
        }
        // A confined agent may not relabel. The file then has the label that its directory gives.
        tracing::warn!(file = %old.display(), "{message}");
    }
    Ok(())
}

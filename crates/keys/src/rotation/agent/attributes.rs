//! Copies the extended attributes that decide who can read a file: its access control list and security label.

use std::fs::File;
use std::io;
use std::path::Path;

use rustix::fs::{XattrFlags, fgetxattr, fremovexattr, fsetxattr, getxattr, listxattr};
use rustix::io::Errno;

/// Linux's size limit for a file's list of attribute names, and for one attribute's value.
const LARGEST_ATTRIBUTE: usize = 64 << 10;
const POSIX_ACL: &[u8] = b"system.posix_acl_access";
/// The attributes that hold digests of the old content, and would be wrong on the new file.
const DIGESTS: [&[u8]; 2] = [b"security.ima", b"security.evm"];

/// Gives `new` the attributes of `old`. Fails if it cannot have the same access control list.
pub(super) fn copy(old: &Path, new: &File) -> io::Result<()> {
    let mut list = vec![0; LARGEST_ATTRIBUTE];
    let mut value = vec![0; LARGEST_ATTRIBUTE];
    let mut present = vec![0; LARGEST_ATTRIBUTE];
    let length = match listxattr(old, &mut list[..]) {
        Err(Errno::NOTSUP) => 0,
        other => other?,
    };

    // The new file may have inherited the directory's default access control list, which the old file did not have.
    if fgetxattr(new, POSIX_ACL, &mut present[..]).is_ok() {
        fremovexattr(new, POSIX_ACL)?;
    }

    let is_acl = |name: &[u8]| name.starts_with(b"system.");
    let mut names: Vec<&[u8]> = list[..length].split(|byte| *byte == 0).collect();
    names.retain(|name| !name.is_empty() && !DIGESTS.contains(name));
    // Access control lists are set last, because they can take away the permission to set other attributes.
    names.sort_by_key(|name| is_acl(name));

    for name in names {
        let result = getxattr(old, name, &mut value[..]).and_then(|length| {
            let is_equal =
                fgetxattr(new, name, &mut present[..]).is_ok_and(|found| present[..found] == value[..length]);
            if is_equal { Ok(()) } else { fsetxattr(new, name, &value[..length], XattrFlags::empty()) }
        });
        let Err(error) = result else { continue };

        let message = format!("cannot keep its attribute {}: {error}", name.escape_ascii());
        if is_acl(name) {
            return Err(io::Error::other(message));
        }
        // A confined agent may be denied a change of the security label. The file then keeps its directory's label.
        tracing::warn!(file = %old.display(), "{message}");
    }
    Ok(())
}

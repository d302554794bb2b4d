//! Which part of a volume a mount's `subPath` names.

use std::path::{Component, Path, PathBuf};

use k8s_openapi::api::core::v1::VolumeMount;

use super::atomic_writer::DATA;
use super::payload::Payload;

/// The `subPath` or `subPathExpr` of a mount, unless it mounts the whole volume, as `subPath: .` does too.
pub(crate) fn of(mount: &VolumeMount) -> Option<String> {
    let path = mount.sub_path.clone().filter(|path| !clean(path).as_os_str().is_empty());
    path.or_else(|| mount.sub_path_expr.clone().filter(|expression| !expression.is_empty()))
}

/// Selects the file at `path` from a volume's files, or all files below it. The error quotes the mount's unexpanded
/// subPath.
pub(crate) fn select(payload: &Payload, mount: &VolumeMount, path: &str) -> Result<Payload, String> {
    let prefix = in_version(path);
    let files = payload.iter().filter(|(name, _)| clean(name).starts_with(&prefix));
    let files: Payload = files.map(|(name, file)| (name.clone(), file.clone())).collect();

    // `..data` exists even in a volume without files.
    if files.is_empty() && clean(path) != Path::new(DATA) {
        return Err(format!("subPath {:?} is not in the volume", of(mount).unwrap_or_default()));
    }
    Ok(files)
}

/// Converts a path in a volume to the path in the directory that its `..data` link points to, by removing a leading
/// `..data`.
pub(crate) fn in_version(path: &str) -> PathBuf {
    let path = clean(path);
    path.strip_prefix(DATA).unwrap_or(&path).to_owned()
}

/// Removes the `.` and empty elements of a path.
pub(crate) fn clean(path: &str) -> PathBuf {
    Path::new(path).components().filter(|part| *part != Component::CurDir).collect()
}

//! Mounts that a container has inside a written volume, such as `/app/conf/db` inside `/app`.
//!
//! Their mount points are entries of the volume's own directory. In the directory of a version, they would be removed
//! with that version, and the kernel would detach the mounts. All containers of a pod share the volume's directory,
//! so a mount point covers the volume's file at its path for each of them.
//!
//! | Case | Kubelet | Coffer |
//! |---|---|---|
//! | mount inside a directory of another volume | hides that directory's files | hides only the mount's own path |
//! | file mounted over a file of another volume | the container does not start | it starts, and reads the inner file |
//! | mount point that hides a file from another container | the file is missing | `FailedMount` |

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use k8s_openapi::api::core::v1::{Container, Pod};

use super::payload::Payload;
use super::sub_path::{self, clean};
use crate::references::containers;

/// The mounts that a pod's containers have inside one volume, such as `/app/conf/db` inside `/app`.
pub(crate) struct NestedMounts(Vec<OuterMount>);

/// One container's mount of the whole volume.
struct OuterMount {
    container: String,
    path: PathBuf,
    /// The container's mount points inside this mount, relative to `path`.
    points: Vec<PathBuf>,
}

/// One container's mount inside a volume would hide a file of that volume from another mount of it, because they all
/// share the volume's directory.
#[derive(Debug, thiserror::Error)]
#[error(
    "the mount at {} in container {inner_container:?} would hide the file {file:?} of the mount at {} in container \
     {outer_container:?}; change one of the paths",
    inner.display(),
    outer.display()
)]
pub(crate) struct HiddenFile {
    file: String,
    inner: PathBuf,
    inner_container: String,
    outer: PathBuf,
    outer_container: String,
}

impl NestedMounts {
    /// Collects what the pod's containers mount inside the volume with this name.
    pub(crate) fn of(pod: &Pod, volume: &str) -> Self {
        let mut outer_mounts = Vec::new();
        for container in containers(pod) {
            for mount in container.volume_mounts.iter().flatten() {
                if mount.name == volume && sub_path::of(mount).is_none() {
                    let path = Path::new("/").join(&mount.mount_path);
                    let points = points_inside(&container, &path);
                    outer_mounts.push(OuterMount { container: container.name.clone(), path, points });
                }
            }
        }
        Self(outer_mounts)
    }

    /// The mount points of all containers, relative to the volume.
    pub(crate) fn points(&self) -> BTreeSet<PathBuf> {
        self.0.iter().flat_map(|outer| outer.points.clone()).collect()
    }

    /// Checks that each container gets every file of `payload` that its own mounts do not cover.
    pub(crate) fn check(&self, payload: &Payload) -> Result<(), HiddenFile> {
        for file in payload.keys() {
            let path = clean(file);
            let Some((owner, point)) = self.overlapping(&path) else { continue };

            let expects_file = |outer: &&OuterMount| !outer.points.iter().any(|own| path.starts_with(own));
            if let Some(reader) = self.0.iter().find(expects_file) {
                return Err(HiddenFile {
                    file: file.clone(),
                    inner: owner.path.join(point),
                    inner_container: owner.container.clone(),
                    outer: reader.path.clone(),
                    outer_container: reader.container.clone(),
                });
            }
        }
        Ok(())
    }

    /// Finds a mount point that covers `file`, or that needs a directory where `file` is.
    fn overlapping(&self, file: &Path) -> Option<(&OuterMount, &PathBuf)> {
        let mut points = self.0.iter().flat_map(|outer| outer.points.iter().map(move |point| (outer, point)));
        points.find(|(_, point)| file.starts_with(point) || point.starts_with(file))
    }
}

/// The container's mount points below `outer`, including those that the node adds.
fn points_inside(container: &Container, outer: &Path) -> Vec<PathBuf> {
    let declared = container.volume_mounts.iter().flatten().map(|mount| mount.mount_path.as_str());
    let paths = declared.chain(["/etc/hosts"]).chain(container.termination_message_path.as_deref());
    paths.filter_map(|path| relative(&Path::new("/").join(path), outer)).collect()
}

/// The path of `inner` relative to `outer`, if it is strictly below that.
pub(crate) fn relative(inner: &Path, outer: &Path) -> Option<PathBuf> {
    let rest = inner.strip_prefix(outer).ok()?;
    let descends = rest.components().all(|part| matches!(part, Component::Normal(_)));
    (descends && !rest.as_os_str().is_empty()).then(|| rest.components().collect())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::volume::payload::FileProjection;

    /// Each container mounts the volume at `/app`, and another volume at the given paths.
    fn check(file: &str, inner_paths: &[&[&str]]) -> Result<(), String> {
        let container = |(index, paths): (usize, &&[&str])| {
            let inner = paths.iter().map(|path| json!({"name": "inner", "mountPath": path}));
            let mounts: Value = inner.chain([json!({"name": "outer", "mountPath": "/app/"})]).collect();
            json!({"name": format!("c{index}"), "volumeMounts": mounts})
        };
        let containers: Value = inner_paths.iter().enumerate().map(container).collect();
        let pod = serde_json::from_value(json!({"spec": {"containers": containers}})).unwrap();
        let content = FileProjection { content: String::new().into(), mode: 0o644, owner: None };

        let payload = Payload::from([(file.to_owned(), content)]);
        NestedMounts::of(&pod, "outer").check(&payload).map_err(|error| error.to_string())
    }

    #[test]
    fn a_mount_may_cover_a_file_only_for_its_own_container() {
        assert_eq!(check("conf/a", &[&["/app/conf/db"], &[]]), Ok(()));
        assert_eq!(check("p", &[&["/app/p"], &["/app/p"]]), Ok(()));
        assert_eq!(check("p", &[&["/app/password", "/application/p"], &[]]), Ok(()));

        let expected = "the mount at /app/p in container \"c0\" would hide the file \"p\" of the mount at /app/ in \
                        container \"c1\"; change one of the paths";
        assert_eq!(check("p", &[&["/app/p"], &[]]), Err(expected.to_owned()));
        assert!(check("./conf/a", &[&["/app/conf"], &[]]).is_err());
        assert!(check("conf", &[&["/app/conf/db"]]).is_err());
    }
}

//! Finds the running containers that do not have the directory into which the node writes a volume.
//!
//! A container keeps the directory that it was created with. If that was unmounted or removed, the node creates
//! another at the same path, and what it writes there reaches the container only after a restart.

use std::collections::BTreeMap;

use coffer_model::annotations::report::{Consumer, ConsumerKind, ConsumerState, UNKNOWN_VERSION};
use k8s_openapi::api::core::v1::{Pod, VolumeMount};

use super::materialised::Materialised;
use crate::references::containers;
use crate::volume::directory::DirectoryId;
use crate::volume::sub_path;

/// A container that has not exited, as the runtime shows it.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct RunningContainer {
    pub(crate) name: String,
    /// The directories that the container was created with, by volume. Coffer 0.1.1 and earlier did not record them.
    pub(crate) directories: Option<BTreeMap<String, DirectoryId>>,
}

/// A running container's mount of a directory that the node no longer writes. It arises when a volume's directory is
/// removed and created again, and receives no updates until the container restarts.
pub(super) struct LostMount {
    container: String,
    volume: String,
    /// Whether the container mounts the whole volume, and not a subPath of it.
    is_whole: bool,
}

/// Returns each mount of a running container that is not the directory into which the node writes the volume.
pub(super) fn find(
    pod: &Pod,
    running: &[RunningContainer],
    volumes: &BTreeMap<String, Materialised>,
) -> Vec<LostMount> {
    let mut lost = Vec::new();
    for container in containers(pod) {
        for mount in container.volume_mounts.iter().flatten() {
            let Some(volume) = volumes.get(&mount.name) else { continue };
            if running
                .iter()
                .any(|run| run.name == container.name && !run.has_current_directory(mount, volume))
            {
                lost.push(LostMount {
                    container: container.name.clone(),
                    volume: mount.name.clone(),
                    is_whole: sub_path::of(mount).is_none(),
                });
            }
        }
    }
    lost
}

impl RunningContainer {
    /// Whether the container's mount is of the directory into which the node now writes the volume.
    fn has_current_directory(&self, mount: &VolumeMount, volume: &Materialised) -> bool {
        let Some(directories) = &self.directories else {
            // Coffer 0.1.1 and earlier, which recorded no directories, also gave the container a copy for `subPath: .`.
            let has_sub_path = mount.sub_path.as_ref().is_some_and(|path| !path.is_empty());
            let is_copy_of_whole = has_sub_path && sub_path::of(mount).is_none();
            return volume.is_inherited && !is_copy_of_whole;
        };
        volume.id.is_some_and(|id| directories.get(&mount.name) == Some(&id))
    }
}

impl LostMount {
    pub(super) fn message(&self) -> String {
        format!(
            "container {:?} has an earlier mount of volume {:?}, which the node cannot update; restart the container",
            self.container, self.volume
        )
    }

    /// Marks the uses of Secrets that go through this mount as stale, because it no longer receives updates.
    pub(super) fn mark_stale(&self, consumers: &mut [Consumer]) {
        for consumer in consumers.iter_mut().filter(|consumer| self.serves(consumer)) {
            consumer.state = ConsumerState::Stale;
            // The last delivered version cannot be reported, because the earlier directory may have been emptied.
            UNKNOWN_VERSION.clone_into(&mut consumer.resource_version);
            consumer.message = self.message();
        }
    }

    /// Whether `consumer`, one use of a Secret by the pod, goes through this mount.
    fn serves(&self, consumer: &Consumer) -> bool {
        match consumer.kind {
            ConsumerKind::Volume => self.is_whole && consumer.place == self.volume,
            ConsumerKind::SubPath => {
                !self.is_whole && consumer.place == self.container && consumer.volume == self.volume
            }
            ConsumerKind::Environment | ConsumerKind::PullCredential => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_container_has_only_the_directory_that_it_was_created_with() {
        let id = |device, inode| Some(DirectoryId { device, inode });
        for (case, recorded, present, is_inherited, sub_path, is_lost) in [
            ("the same directory", id(1, 2), id(1, 2), false, "", false),
            ("another tmpfs", id(1, 2), id(3, 2), false, "", true),
            ("another tmpfs under a subPath", id(1, 2), id(3, 2), false, "key", true),
            ("another directory", id(1, 2), id(1, 3), false, "", true),
            ("no directory yet", id(1, 2), None, false, "", true),
            ("an upgrade", None, id(1, 2), true, "", false),
            ("an upgrade with a subPath", None, id(1, 2), true, "key", false),
            ("an upgrade with a copy of the whole volume", None, id(1, 2), true, ".", true),
            ("an upgrade and a new directory", None, id(1, 2), false, "", true),
        ] {
            let mounts = json!([{"name": "v", "mountPath": "/v", "subPath": sub_path}]);
            let pod = json!({"spec": {"containers": [{"name": "c", "volumeMounts": mounts}]}});
            let pod = serde_json::from_value(pod).unwrap();
            let directories = recorded.map(|id| BTreeMap::from([("v".to_owned(), id)]));
            let running = [RunningContainer { name: "c".to_owned(), directories }];
            let volume = Materialised { id: present, is_inherited, ..Materialised::default() };
            let volumes = BTreeMap::from([("v".to_owned(), volume)]);

            assert_eq!(find(&pod, &running, &volumes).len(), usize::from(is_lost), "{case}");
            assert!(find(&pod, &[], &volumes).is_empty(), "{case}");
        }
    }
}

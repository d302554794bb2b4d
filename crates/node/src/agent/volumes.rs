//! The volumes of a pod: what they should hold, and holding it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use coffer_types::SecretBytes;
use k8s_openapi::api::core::v1::{Pod, ServiceAccountTokenProjection};

use super::checkpoint::Checkpoint;
use super::materialised::Materialised;
use super::patience::Stage;
use super::state::{PodState, Retired};
use super::tokens::{self, Wanted};
use super::{Agent, uses};
use crate::data_object::DataObject;
use crate::manager::Objects;
use crate::manager::table::Kind;
use crate::references::containers;
use crate::report::{Consumer, ConsumerKind, ConsumerState};
use crate::volume::atomic_writer::{AtomicWriter, Written};
use crate::volume::payload::Payload;
use crate::volume::projected::{ProjectedSources, projected_payload};
use crate::volume::source::{Source, fs_group};
use crate::volume::tmpfs::{RETIRED_VERSIONS, check_pod_size};

/// A file on a tmpfs occupies whole pages. A directory counts as one.
const PAGE: u64 = 4096;
/// How long the directory of an old version stays for readers that are on their way to it (field case N17).
const READERS_GRACE: Duration = Duration::from_secs(2);

impl Agent {
    pub(super) async fn sync_volume(
        &self,
        uid: &str,
        pod: &Pod,
        source: &Source,
        objects: &Objects,
        stage: Stage,
        state: &mut PodState,
    ) -> Materialised {
        let volume = source.name.as_str();
        let directory = self.pod_directory(uid).join("volumes").join(source.plugin).join(volume);
        let secrets = source.names(Kind::Secret);
        let waits = [Kind::Secret, Kind::ConfigMap]
            .into_iter()
            .any(|kind| source.names(kind).iter().any(|name| objects.get(kind, name).is_err()));
        let wanted =
            source.projections().iter().filter_map(|one| one.service_account_token.as_ref()).collect();
        let (tokens, refresh) = self.tokens(pod, wanted, &mut state.tokens).await;
        if let Some(refresh) = refresh {
            let left =
                Duration::try_from(refresh.duration_since(self.config.clock.now())).unwrap_or_default();
            // The rule says later than, not at.
            state.try_again(self.config.clock.monotonic() + left + Duration::from_secs(1));
        }
        let payload = projected_payload(&source.projected, pod, &Seen { objects, tokens })
            .and_then(|payload| reserve(&mut state.sizes, volume, &payload).map(|()| payload));
        let versions: BTreeMap<String, String> =
            secrets.iter().map(|name| (name.clone(), objects.version(name))).collect();
        let written = match &payload {
            Ok(payload) => self.write_volume(pod, &directory, payload.clone(), state).await,
            Err(message) => Err(message.clone()),
        };
        let failure = match written {
            Ok(flipped) => {
                let before = state.held.volumes.insert(volume.to_owned(), versions.clone());
                // A volume that was only mended says nothing about how long news takes.
                if flipped && before.as_ref() != Some(&versions) {
                    self.note_delay(objects, source);
                }
                None
            }
            Err(message) => {
                if !waits || stage == Stage::Overdue {
                    let text = format!("MountVolume.SetUp failed for volume {volume:?} : {message}");
                    self.warn(pod, "FailedMount", text);
                }
                Some(message)
            }
        };
        let held = state.held.volumes.get(volume);
        let consumers = secrets
            .into_iter()
            .map(|secret| {
                let held = held.and_then(|held| held.get(&secret)).cloned();
                Consumer {
                    kind: ConsumerKind::Volume,
                    place: volume.to_owned(),
                    volume: String::new(),
                    sub_path: String::new(),
                    path: directory.display().to_string(),
                    state: match (&failure, &held) {
                        (None, _) => ConsumerState::Current,
                        // What was there before is still there: a failed update touches nothing.
                        (Some(_), Some(_)) => ConsumerState::Stale,
                        (Some(_), None) => ConsumerState::Missing,
                    },
                    resource_version: held.unwrap_or_default(),
                    message: failure.clone().unwrap_or_default(),
                    secret,
                }
            })
            .collect();
        Materialised {
            payload: payload.ok().filter(|_| failure.is_none()),
            origins: origins(source, objects),
            directory: held.map(|_| directory),
            mounted_whole: mounts_whole(pod, volume),
            failure,
            waits,
            consumers,
        }
    }

    /// Whether the volume was flipped.
    async fn write_volume(
        &self,
        pod: &Pod,
        directory: &Path,
        payload: Payload,
        state: &mut PodState,
    ) -> Result<bool, String> {
        let files = self.config.files.clone();
        let volume = directory.to_owned();
        let now = self.config.clock.now();
        let mut suffix = [0_u8; 4];
        self.config.random.fill(&mut suffix).map_err(|error| error.to_string())?;
        let group = fs_group(pod);
        // The writer removes the versions that are not named here.
        let of_volume = state.retired.iter().rev().filter(|retired| retired.volume == directory);
        let retired: BTreeSet<String> =
            of_volume.take(RETIRED_VERSIONS).map(|retired| retired.name.clone()).collect();
        let write = move || {
            create_volume(&volume).map_err(|error| format!("{}: {error}", volume.display()))?;
            AtomicWriter { files: &*files, directory: &volume, group, retired: &retired }
                .write(&payload, now, u32::from_le_bytes(suffix))
                .map_err(|error| error.to_string())
        };
        let written = tokio::task::spawn_blocking(write).await;
        match written.unwrap_or_else(|_| Err("the writer stopped".to_owned()))? {
            Written::Unchanged => Ok(false),
            Written::Flipped { retired: None } => Ok(true),
            Written::Flipped { retired: Some(name) } => {
                let due = self.config.clock.monotonic() + READERS_GRACE;
                state.retired.push(Retired { volume: directory.to_owned(), name, due });
                Ok(true)
            }
        }
    }

    /// Removes the old versions whose readers have had their time.
    pub(super) async fn remove_retired(&self, state: &mut PodState) {
        let now = self.config.clock.monotonic();
        let (due, kept): (Vec<_>, Vec<_>) = state.retired.drain(..).partition(|retired| retired.due <= now);
        state.retired = kept;
        if due.is_empty() {
            return;
        }
        let files = self.config.files.clone();
        let remove = move || {
            let none = BTreeSet::new();
            let removed = due.into_iter().map(|Retired { volume, name, .. }| {
                AtomicWriter { files: &*files, directory: &volume, group: None, retired: &none }
                    .remove_retired(&name)
            });
            removed.fold(Ok(()), Result::and)
        };
        // What is left over is removed by the next write.
        if !matches!(tokio::task::spawn_blocking(remove).await, Ok(Ok(()))) {
            tracing::warn!("an old version of a volume was not removed");
        }
    }

    /// Writes down what the volumes hold, when that has changed.
    pub(super) fn save_checkpoint(&self, uid: &str, state: &mut PodState) {
        if state.saved.as_ref() == Some(&state.held) || state.held.volumes.is_empty() {
            return;
        }
        match state.held.write(&*self.config.files, &self.pod_directory(uid)) {
            Ok(()) => state.saved = Some(state.held.clone()),
            Err(error) => tracing::warn!(pod_uid = uid, %error, "the volume checkpoint was not written"),
        }
    }

    /// What an earlier life of this node wrote down.
    pub(super) fn load_checkpoint(&self, uid: &str, pod: &Pod, state: &mut PodState) {
        let found = Checkpoint::read(&*self.config.files, &self.pod_directory(uid));
        state.held = found.clone().unwrap_or_default();
        state.held.namespace = pod.metadata.namespace.clone().unwrap_or_default();
        state.held.pod = pod.metadata.name.clone().unwrap_or_default();
        state.saved = found;
    }

    /// From learning of the newest version to its files (field case N1).
    fn note_delay(&self, objects: &Objects, source: &Source) {
        let secrets = source.names(Kind::Secret);
        let found = secrets.iter().filter_map(|name| objects.required(Kind::Secret, name).ok());
        if let Some(seen) = found.map(|secret| secret.seen).max() {
            let delay = self.config.clock.monotonic().saturating_sub(seen);
            self.metrics.propagation.observe(&[], delay.as_secs_f64());
        }
    }
}

/// Creates a directory that every user of a container can enter, whatever the umask.
fn create_volume(path: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(path)?;
    std::fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o755))
}

/// Counts a volume against its pod's limit.
fn reserve(sizes: &mut BTreeMap<String, u64>, volume: &str, payload: &Payload) -> Result<(), String> {
    let files: u64 =
        payload.values().map(|file| (file.content.len() as u64).max(1).next_multiple_of(PAGE)).sum();
    let directories: BTreeSet<&str> =
        payload.keys().flat_map(|path| path.match_indices('/').map(move |(end, _)| &path[..end])).collect();
    let size = files + directories.len() as u64 * PAGE;
    let others: u64 = sizes.iter().filter(|(name, _)| *name != volume).map(|(_, size)| size).sum();
    check_pod_size(size + others)?;
    sizes.insert(volume.to_owned(), size);
    Ok(())
}

fn origins(source: &Source, objects: &Objects) -> BTreeMap<String, BTreeSet<String>> {
    let mut origins: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for secret in source.projections().iter().filter_map(|projection| projection.secret.as_ref()) {
        let paths = origins.entry(secret.name.clone()).or_default();
        match (secret.items.as_deref().unwrap_or_default(), objects.required(Kind::Secret, &secret.name)) {
            ([], Ok(object)) => paths.extend(object.data.keys().cloned()),
            (items, _) => paths.extend(items.iter().map(|item| item.path.clone())),
        }
    }
    origins
}

/// What the node knows now.
struct Seen<'a> {
    objects: &'a Objects,
    tokens: BTreeMap<Wanted, Result<SecretBytes, String>>,
}

impl ProjectedSources for Seen<'_> {
    fn secret(&self, name: &str) -> Result<Option<Arc<DataObject>>, String> {
        self.objects.get(Kind::Secret, name)
    }

    fn config_map(&self, name: &str) -> Result<Option<Arc<DataObject>>, String> {
        self.objects.get(Kind::ConfigMap, name)
    }

    fn token(&self, projection: &ServiceAccountTokenProjection) -> Result<SecretBytes, String> {
        let token = self.tokens.get(&tokens::wanted(projection));
        token.cloned().unwrap_or_else(|| Err("failed to fetch token: not requested".to_owned()))
    }
}

fn mounts_whole(pod: &Pod, volume: &str) -> bool {
    containers(pod).iter().any(|container| {
        let mut mounts = container.volume_mounts.iter().flatten();
        mounts.any(|mount| mount.name == volume && uses::sub_path(mount).is_none())
    })
}

//! The volumes of a pod: what they should hold, and holding it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use coffer_types::SecretBytes;
use k8s_openapi::api::core::v1::{Pod, ServiceAccountTokenProjection, VolumeMount};

use super::Agent;
use super::checkpoint::Checkpoint;
use super::materialised::Materialised;
use super::patience::Stage;
use super::state::{PodState, Retired};
use super::tokens::{self, Wanted};
use crate::data_object::DataObject;
use crate::files::blocking;
use crate::manager::Objects;
use crate::manager::table::Kind;
use crate::references::containers;
use crate::report::{Consumer, ConsumerKind, ConsumerState};
use crate::volume::atomic_writer::{AtomicWriter, Written};
use crate::volume::directory::{DirectoryId, VolumeDirectory};
use crate::volume::nested::NestedMounts;
use crate::volume::payload::Payload;
use crate::volume::projected::{ProjectedSources, projected_payload};
use crate::volume::source::{Source, fs_group};
use crate::volume::sub_path::{self, clean};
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
        let directory = VolumeDirectory::new(&self.pod_directory(uid), source);
        if !directory.has_version() && state.held.volumes.remove(volume).is_some() {
            // The directory or the whole tmpfs is gone, and perhaps the checkpoint with it.
            state.saved = None;
        }

        let waits = named_objects(source, objects).any(|object| object.is_err());
        let mut payload = self.payload(pod, source, objects, state).await;
        let mut versions: BTreeMap<String, String> = source
            .names(Kind::Secret)
            .into_iter()
            .map(|name| (name.clone(), objects.version(&name)))
            .collect();

        // An uninstallation deletes a pod together with its Secrets, which the pod may need to shut down.
        let is_terminating = pod.metadata.deletion_timestamp.is_some();
        if is_terminating
            && named_objects(source, objects).any(|object| matches!(object, Ok(None)))
            && let Some(held) = state.held.volumes.get(volume)
            && let Ok(newest) = payload
        {
            payload = with_earlier_files(newest, &directory).await;
            for (secret, version) in versions.iter_mut().filter(|(_, version)| version.is_empty()) {
                *version = held.get(secret).cloned().unwrap_or_default();
            }
        }

        let written = match &payload {
            Ok(payload) => self.write_volume(pod, volume, &directory, payload, state).await,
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
        let mounts = mounts_of(pod, volume);
        let needs_kept_files = failure.is_some() && mounts.iter().any(|mount| sub_path::of(mount).is_some());
        Materialised {
            consumers: consumers(source, &directory.path, objects, held, failure.as_deref()),
            payload: payload.ok().filter(|_| failure.is_none()),
            kept: if needs_kept_files { read(&directory).await.ok() } else { None },
            origins: origins(source, objects),
            id: held.and_then(|_| DirectoryId::of(&directory.path).ok()),
            is_inherited: directory.is_inherited(),
            directory: held.map(|_| directory.path),
            mounted_whole: mounts.iter().any(|mount| sub_path::of(mount).is_none()),
            failure,
            waits,
        }
    }

    /// The files that the volume should hold now. It also schedules the next refresh of the volume's tokens.
    async fn payload(
        &self,
        pod: &Pod,
        source: &Source,
        objects: &Objects,
        state: &mut PodState,
    ) -> Result<Payload, String> {
        let wanted =
            source.projections().iter().filter_map(|one| one.service_account_token.as_ref()).collect();
        let (tokens, refresh) = self.tokens(pod, wanted, &mut state.tokens).await;
        if let Some(refresh) = refresh {
            let left =
                Duration::try_from(refresh.duration_since(self.config.clock.now())).unwrap_or_default();
            // The rule says later than, not at.
            state.try_again(self.config.clock.monotonic() + left + Duration::from_secs(1));
        }
        projected_payload(&source.projected, pod, &Seen { objects, tokens })
    }

    /// Whether the volume was flipped.
    async fn write_volume(
        &self,
        pod: &Pod,
        name: &str,
        volume: &VolumeDirectory,
        payload: &Payload,
        state: &mut PodState,
    ) -> Result<bool, String> {
        let mount_points = self.mount_points(pod, name, volume, payload)?;
        reserve(&mut state.sizes, name, payload)?;

        let directory = volume.path.as_path();
        let files = self.config.files.clone();
        let volume = volume.clone();
        let payload = payload.clone();
        let now = self.config.clock.now();
        let mut suffix = [0_u8; 4];
        self.config.random.fill(&mut suffix).map_err(|error| error.to_string())?;
        let group = fs_group(pod);
        // The writer removes the versions that are not named here.
        let of_volume = state.retired.iter().rev().filter(|retired| retired.volume == directory);
        let retired: BTreeSet<String> =
            of_volume.take(RETIRED_VERSIONS).map(|retired| retired.name.clone()).collect();
        let write = move || {
            volume.create().map_err(|error| format!("{}: {error}", volume.path.display()))?;
            AtomicWriter { files: &*files, directory: &volume.path, group, retired: &retired }
                .write_around(&mount_points, &payload, now, u32::from_le_bytes(suffix))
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

    /// The paths in a volume that have to stay free for the containers' other mounts.
    fn mount_points(
        &self,
        pod: &Pod,
        name: &str,
        volume: &VolumeDirectory,
        payload: &Payload,
    ) -> Result<BTreeSet<PathBuf>, String> {
        // An inherited directory keeps its links, because running containers may have mounted through them.
        if self.settings.runtime.is_none() || volume.is_inherited() {
            return Ok(BTreeSet::new());
        }
        let nested = NestedMounts::of(pod, name);
        nested.check(payload).map_err(|hidden| hidden.to_string())?;
        Ok(nested.points())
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

/// What the node knows of each Secret and ConfigMap in a volume.
fn named_objects<'a>(
    source: &'a Source,
    objects: &'a Objects,
) -> impl Iterator<Item = Result<Option<Arc<DataObject>>, String>> + 'a {
    let of_kind = move |kind| source.names(kind).into_iter().map(move |name| objects.get(kind, &name));
    [Kind::Secret, Kind::ConfigMap].into_iter().flat_map(of_kind)
}

async fn read(directory: &VolumeDirectory) -> std::io::Result<Payload> {
    let directory = directory.clone();
    blocking(move || directory.read()).await
}

/// Adds the files that the volume has and `payload` lacks.
async fn with_earlier_files(mut payload: Payload, directory: &VolumeDirectory) -> Result<Payload, String> {
    let earlier = read(directory).await.map_err(|error| format!("{}: {error}", directory.path.display()))?;
    let paths: BTreeSet<PathBuf> = payload.keys().map(|path| clean(path)).collect();
    payload.extend(earlier.into_iter().filter(|(path, _)| !paths.contains(Path::new(path))));
    Ok(payload)
}

/// The report's entry for each Secret in a volume. `held` has the versions that its files were written from.
fn consumers(
    source: &Source,
    directory: &Path,
    objects: &Objects,
    held: Option<&BTreeMap<String, String>>,
    failure: Option<&str>,
) -> Vec<Consumer> {
    let consumer = |secret: String| {
        let version = held.and_then(|held| held.get(&secret)).cloned();
        let state = match &version {
            None => ConsumerState::Missing,
            Some(version) if failure.is_none() && *version == objects.version(&secret) => {
                ConsumerState::Current
            }
            // What was there before is still there: a failed update touches nothing.
            Some(_) => ConsumerState::Stale,
        };
        Consumer {
            kind: ConsumerKind::Volume,
            place: source.name.clone(),
            volume: String::new(),
            sub_path: String::new(),
            path: directory.display().to_string(),
            state,
            resource_version: version.unwrap_or_default(),
            message: failure.unwrap_or_default().to_owned(),
            secret,
        }
    };
    source.names(Kind::Secret).into_iter().map(consumer).collect()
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
    if source.projections().len() == 1 {
        return origins;
    }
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

/// The mounts of a volume in all containers of the pod.
fn mounts_of(pod: &Pod, volume: &str) -> Vec<VolumeMount> {
    let mounts =
        containers(pod).into_iter().flat_map(|container| container.volume_mounts.unwrap_or_default());
    mounts.filter(|mount| mount.name == volume).collect()
}

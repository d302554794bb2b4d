//! Updates one volume of a pod: computes its files, writes them, and records which versions of Secrets they come from.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use coffer_model::annotations::report::{Consumer, ConsumerKind, ConsumerState};
use coffer_types::SecretBytes;
use k8s_openapi::api::core::v1::{Pod, ServiceAccountTokenProjection, VolumeMount};

use super::Agent;
use super::checkpoint::Checkpoint;
use super::materialised::{Materialised, Update};
use super::slow_responses::Stage;
use super::state::{PodState, RetiredVersion};
use super::tokens::TokenSpec;
use crate::data_object::DataObject;
use crate::files::blocking;
use crate::manager::Objects;
use crate::manager::table::Kind;
use crate::references::containers;
use crate::volume::atomic_writer::{AtomicWriter, WriteError, Written};
use crate::volume::directory::{DirectoryId, VolumeDirectory};
use crate::volume::nested::{HiddenFile, NestedMounts};
use crate::volume::payload::Payload;
use crate::volume::projected::{ProjectedSources, projected_payload};
use crate::volume::source::{Source, fs_group};
use crate::volume::sub_path::{self, clean};
use crate::volume::tmpfs::{PodTooLarge, RETIRED_VERSIONS, check_pod_size};

/// The page size by which a volume's use of the tmpfs is estimated. A file occupies whole pages, and a directory counts
/// as one.
const PAGE: u64 = 4096;
/// How long the directory of an old version stays, so that a reader which has just resolved `..data` still
/// finds its file.
const READERS_GRACE: Duration = Duration::from_secs(2);

/// The resourceVersion of each Secret in a volume, by name. It is empty for a Secret that is absent.
type Versions = BTreeMap<String, String>;

/// Why a volume was not updated. It keeps the files that it had.
#[derive(Debug, thiserror::Error)]
enum VolumeError {
    /// The files could not be computed. The message combines the errors of all sources, as in the kubelet.
    #[error("{0}")]
    Sources(String),
    #[error(transparent)]
    HiddenFile(#[from] HiddenFile),
    #[error(transparent)]
    TooLarge(#[from] PodTooLarge),
    #[error("{}: {cause}", path.display())]
    Directory { path: PathBuf, cause: std::io::Error },
    /// No random name could be generated for the new version.
    #[error("{0}")]
    Random(String),
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error("the writer stopped")]
    WriterStopped,
}

impl Agent {
    /// Brings one volume up to date, and emits a `FailedMount` event if that fails. While the API server's response
    /// about one of its objects is outstanding, the event is held back until `stage` is overdue.
    ///
    /// `objects` has the pod's Secrets and ConfigMaps. The result says what the volume holds after this attempt.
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
        if !directory.has_version() && state.checkpoint.volumes.remove(volume).is_some() {
            // The checkpoint, which records the versions of Secrets in each volume, listed files that are gone. Its own
            // file may be gone too, with the whole tmpfs, so it must be saved again.
            state.saved_checkpoint = None;
        }

        // Write the files. An object is an error here while the API server has not yet responded about it.
        let awaits_response = named_objects(source, objects).any(|object| object.is_err());
        let mounts = mounts_of(pod, volume);
        let update = match self.update_volume(pod, source, &directory, objects, state).await {
            Ok(payload) => Update::Succeeded(payload),
            Err(error) => {
                if !awaits_response || stage == Stage::Overdue {
                    let message = format!("MountVolume.SetUp failed for volume {volume:?} : {error}");
                    self.warn(pod, "FailedMount", message);
                }
                // A container that starts meanwhile gets its subPath files from the volume's earlier content.
                let has_sub_path = mounts.iter().any(|mount| sub_path::of(mount).is_some());
                let kept = if has_sub_path { read_files(&directory).await.ok() } else { None };
                Update::Failed { message: error.to_string(), kept, awaits_response }
            }
        };

        // Describe the volume. `held` has the versions of the Secrets that the files were written from, if any were
        // ever written, and `consumers` says whether each is current. `id` lets a replaced directory be detected later.
        let held = state.checkpoint.volumes.get(volume);
        Materialised {
            consumers: consumers(
                source,
                &directory.path,
                objects,
                held,
                update.failure().map(String::as_str),
            ),
            update,
            origins: origins(source, objects),
            id: held.and_then(|_| DirectoryId::of(&directory.path).ok()),
            is_inherited: directory.is_inherited(),
            directory: held.map(|_| directory.path),
            mounted_whole: mounts.iter().any(|mount| sub_path::of(mount).is_none()),
        }
    }

    /// Computes and writes a volume's files, and records in `state` which versions of Secrets they come from. It
    /// returns the files.
    async fn update_volume(
        &self,
        pod: &Pod,
        source: &Source,
        directory: &VolumeDirectory,
        objects: &Objects,
        state: &mut PodState,
    ) -> Result<Payload, VolumeError> {
        let mut payload = self.payload(pod, source, objects, state).await.map_err(VolumeError::Sources)?;
        let secrets = source.names(Kind::Secret).into_iter();
        let mut versions: Versions = secrets.map(|name| (name.clone(), objects.version(&name))).collect();

        // An uninstallation deletes a pod together with its Secrets, which the pod may need to shut down.
        let is_terminating = pod.metadata.deletion_timestamp.is_some();
        if is_terminating
            && named_objects(source, objects).any(|object| matches!(object, Ok(None)))
            && let Some(held) = state.checkpoint.volumes.get(&source.name)
        {
            payload = with_earlier_files(payload, directory).await?;
            for (secret, version) in versions.iter_mut().filter(|(_, version)| version.is_empty()) {
                *version = held.get(secret).cloned().unwrap_or_default();
            }
        }

        let has_new_files = self.write_volume(pod, &source.name, directory, &payload, state).await?;
        let before = state.checkpoint.volumes.insert(source.name.clone(), versions.clone());
        // A write that only repairs the files delivers no new version, so it is not a sample of the propagation delay.
        if has_new_files && before.as_ref() != Some(&versions) {
            self.observe_propagation_delay(objects, source);
        }
        Ok(payload)
    }

    /// Computes the files that the volume should hold now. It also schedules the next refresh of the volume's tokens.
    async fn payload(
        &self,
        pod: &Pod,
        source: &Source,
        objects: &Objects,
        state: &mut PodState,
    ) -> Result<Payload, String> {
        let projections = source
            .projections()
            .iter()
            .filter_map(|projection| projection.service_account_token.as_ref())
            .collect();
        let (tokens, refresh) = self.tokens(pod, projections, &mut state.tokens).await;
        if let Some(refresh) = refresh {
            let left =
                Duration::try_from(refresh.duration_since(self.config.clock.now())).unwrap_or_default();
            // A token is replaced only after its refresh time, so the round comes a second later.
            state.schedule_round(self.config.clock.monotonic() + left + Duration::from_secs(1));
        }
        projected_payload(&source.projected, pod, &RoundSources { objects, tokens })
    }

    /// Writes `payload` into a volume's directory, and returns whether that has created a new version.
    async fn write_volume(
        &self,
        pod: &Pod,
        name: &str,
        volume: &VolumeDirectory,
        payload: &Payload,
        state: &mut PodState,
    ) -> Result<bool, VolumeError> {
        // `mount_points` are the paths in the volume that have to stay free for the containers' other mounts.
        let mount_points = self.mount_points(pod, name, volume, payload)?;
        // Fail if the pod's volumes would exceed their size limit.
        reserve(&mut state.sizes, name, payload)?;

        // Prepare the inputs of the blocking task below. The random suffix is for the name of the new version's
        // directory.
        let directory = volume.path.as_path();
        let files = self.config.files.clone();
        let volume = volume.clone();
        let payload = payload.clone();
        let now = self.config.clock.now();
        let mut suffix = [0_u8; 4];
        self.config.random.fill(&mut suffix).map_err(|error| VolumeError::Random(error.to_string()))?;
        let group = fs_group(pod);

        // Retired versions are replaced ones that readers may still be opening. The writer keeps the newest of them,
        // which are named here, and removes the others.
        let of_volume = state.retired.iter().rev().filter(|retired| retired.volume == directory);
        let retired: BTreeSet<String> =
            of_volume.take(RETIRED_VERSIONS).map(|retired| retired.name.clone()).collect();

        // `Flipped` means that the link `..data` now points to a new version. The old one is scheduled for removal.
        let write = move || -> Result<Written, VolumeError> {
            volume.create().map_err(|cause| VolumeError::Directory { path: volume.path.clone(), cause })?;
            let writer = AtomicWriter { files: &*files, directory: &volume.path, group, retired: &retired };
            Ok(writer.write_around(&mount_points, &payload, now, u32::from_le_bytes(suffix))?)
        };
        match tokio::task::spawn_blocking(write).await.unwrap_or(Err(VolumeError::WriterStopped))? {
            Written::Unchanged => Ok(false),
            Written::Flipped { retired: None } => Ok(true),
            Written::Flipped { retired: Some(name) } => {
                let due = self.config.clock.monotonic() + READERS_GRACE;
                state.retired.push(RetiredVersion { volume: directory.to_owned(), name, due });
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
    ) -> Result<BTreeSet<PathBuf>, HiddenFile> {
        // A directory that Coffer 0.1.1 or earlier created keeps its links, because running containers may have mounted
        // through them.
        if self.config.runtime.is_none() || volume.is_inherited() {
            return Ok(BTreeSet::new());
        }
        let nested = NestedMounts::of(pod, name);
        nested.check(payload)?;
        Ok(nested.points())
    }

    /// Removes the directories of replaced volume versions, once their readers have had [`READERS_GRACE`] to open the
    /// files.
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
            let mut first_result = Ok(());
            for RetiredVersion { volume, name, .. } in due {
                let writer = AtomicWriter { files: &*files, directory: &volume, group: None, retired: &none };
                first_result = first_result.and(writer.remove_retired(&name));
            }
            first_result
        };

        // A directory that cannot be removed now is removed by the volume's next write.
        if !matches!(tokio::task::spawn_blocking(remove).await, Ok(Ok(()))) {
            tracing::warn!("an old version of a volume was not removed");
        }
    }

    /// Stores on the tmpfs which versions of Secrets the pod's volumes hold, if that has changed. A failure is only
    /// logged.
    pub(super) fn save_checkpoint(&self, uid: &str, state: &mut PodState) {
        let is_saved = state.saved_checkpoint.as_ref() == Some(&state.checkpoint);
        if is_saved || state.checkpoint.volumes.is_empty() {
            return;
        }

        match state.checkpoint.write(&*self.config.files, &self.pod_directory(uid)) {
            Ok(()) => state.saved_checkpoint = Some(state.checkpoint.clone()),
            Err(error) => tracing::warn!(pod_uid = uid, %error, "the volume checkpoint was not written"),
        }
    }

    /// Loads from the tmpfs which versions of Secrets the pod's volumes held in an earlier run of the node, if any.
    pub(super) fn load_checkpoint(&self, uid: &str, pod: &Pod, state: &mut PodState) {
        let found = Checkpoint::read(&*self.config.files, &self.pod_directory(uid));
        state.checkpoint = found.clone().unwrap_or_default();
        state.checkpoint.namespace = pod.metadata.namespace.clone().unwrap_or_default();
        state.checkpoint.pod = pod.metadata.name.clone().unwrap_or_default();
        state.saved_checkpoint = found;
    }

    /// Records in the propagation metric how long ago the node received the newest Secret in a volume that it
    /// has just written.
    fn observe_propagation_delay(&self, objects: &Objects, source: &Source) {
        let secrets = source.names(Kind::Secret);
        let found = secrets.iter().filter_map(|name| objects.required(Kind::Secret, name).ok());
        if let Some(seen) = found.map(|secret| secret.seen).max() {
            let delay = self.config.clock.monotonic().saturating_sub(seen);
            self.metrics.propagation.observe(&[], delay.as_secs_f64());
        }
    }
}

/// Looks up each Secret and ConfigMap in a volume.
/// An absent object is `Ok(None)`, and one that is still unknown is an error.
fn named_objects<'a>(
    source: &'a Source,
    objects: &'a Objects,
) -> impl Iterator<Item = Result<Option<Arc<DataObject>>, String>> + 'a {
    let of_kind = move |kind| source.names(kind).into_iter().map(move |name| objects.get(kind, &name));
    [Kind::Secret, Kind::ConfigMap].into_iter().flat_map(of_kind)
}

/// Reads the files of a volume's current version.
async fn read_files(directory: &VolumeDirectory) -> std::io::Result<Payload> {
    let directory = directory.clone();
    blocking(move || directory.read()).await
}

/// Adds the files that the volume has and `payload` lacks, so that a terminating pod keeps those of a deleted Secret.
async fn with_earlier_files(
    mut payload: Payload,
    directory: &VolumeDirectory,
) -> Result<Payload, VolumeError> {
    let earlier = read_files(directory).await;
    let earlier = earlier.map_err(|cause| VolumeError::Directory { path: directory.path.clone(), cause })?;

    let paths: BTreeSet<PathBuf> = payload.keys().map(|path| clean(path)).collect();
    payload.extend(earlier.into_iter().filter(|(path, _)| !paths.contains(Path::new(path))));
    Ok(payload)
}

/// Returns whether each Secret in a volume is current, stale or missing there. `held` has the versions that the files
/// were written from, and `failure` the error of the last update.
fn consumers(
    source: &Source,
    directory: &Path,
    objects: &Objects,
    held: Option<&Versions>,
    failure: Option<&str>,
) -> Vec<Consumer> {
    let consumer = |secret: String| {
        let version = held.and_then(|held| held.get(&secret)).cloned();
        let state = match &version {
            None => ConsumerState::Missing,
            Some(version) if failure.is_none() && *version == objects.version(&secret) => {
                ConsumerState::Current
            }
            // A failed update leaves the earlier files in place.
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

/// Records the space that a volume's files will occupy, unless the pod's volumes would then exceed their limit.
fn reserve(sizes: &mut BTreeMap<String, u64>, volume: &str, payload: &Payload) -> Result<(), PodTooLarge> {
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

/// Computes [`Materialised::origins`]: the paths that each Secret contributes to a volume with several sources.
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

/// The Secrets, ConfigMaps and tokens from which a volume's files are computed in one update.
struct RoundSources<'a> {
    objects: &'a Objects,
    tokens: BTreeMap<TokenSpec, Result<SecretBytes, String>>,
}

impl ProjectedSources for RoundSources<'_> {
    fn secret(&self, name: &str) -> Result<Option<Arc<DataObject>>, String> {
        self.objects.get(Kind::Secret, name)
    }

    fn config_map(&self, name: &str) -> Result<Option<Arc<DataObject>>, String> {
        self.objects.get(Kind::ConfigMap, name)
    }

    fn token(&self, projection: &ServiceAccountTokenProjection) -> Result<SecretBytes, String> {
        let token = self.tokens.get(&TokenSpec::of(projection));
        token.cloned().unwrap_or_else(|| Err("failed to fetch token: not requested".to_owned()))
    }
}

/// The mounts of a volume in all containers of the pod.
fn mounts_of(pod: &Pod, volume: &str) -> Vec<VolumeMount> {
    let mounts =
        containers(pod).into_iter().flat_map(|container| container.volume_mounts.unwrap_or_default());
    mounts.filter(|mount| mount.name == volume).collect()
}

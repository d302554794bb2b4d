//! Image pulls with a pod's credentials, and the check of those credentials for cached images.

mod keyring;
mod plugins;
mod records;
mod reference;

use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, Pod};

use crate::agent::Agent;
use crate::cri::messages::{AuthConfig, Id, Image, ImageRequest, ImageSpec, ImageStatusResponse};
use crate::cri::{self, Client};
use crate::manager::Objects;
use crate::manager::table::Kind;
use crate::references::pull_secrets;
use keyring::{Credential, Layout, Origin, OriginError};
pub use plugins::Plugins;
pub(crate) use records::Verification;
use records::{Grant, IntentError, Records};

const PULL_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// The limit on the number of credentials that one image pull tries.
const MAX_ATTEMPTS: usize = 32;

/// Why a container cannot have its image. Each variant has its own reason in the container's status.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ImageError {
    #[error("{0:?} is not a valid image name")]
    InvalidName(String),
    #[error("Failed to inspect image {image:?}: {cause}")]
    Inspect { image: String, cause: PullError },
    #[error("Container image {0:?} is not present with pull policy of Never")]
    NeverPull(String),
    #[error("Failed to pull image {image:?}: {cause}")]
    Pull { image: String, cause: PullError },
}

/// Why the inspection or the pull of an image has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PullError {
    /// The request for an image's status failed with this message.
    #[error("{0}")]
    Status(String),
    #[error(transparent)]
    Intent(#[from] IntentError),
    #[error("cannot record the pull: {0}")]
    Unrecorded(std::io::Error),
    #[error("the image is gone after the pull")]
    Gone,
    /// The pull failed with every credential. `summary` says what came of each Secret, file and plugin.
    #[error("{summary}. The runtime reported: {}", errors.join("; "))]
    AllAttemptsFailed { summary: String, errors: Vec<String> },
}

/// Pulls images for all pods of the node, and records which credentials have pulled each.
pub(crate) struct Puller {
    cri: Client,
    records: Records,
    plugins: Plugins,
    /// Held during a pull, so that only one runs at a time, as in the kubelet. It also guards the writes of records.
    pull_lock: tokio::sync::Mutex<()>,
}

/// The registry credentials that a pod may try for one image repository.
struct Candidates {
    repository: String,
    /// The credentials in the order in which they are tried. Without a match, there is one anonymous credential.
    credentials: Vec<Credential>,
    /// For each Secret, file or plugin that contributes no credential, a message that says why.
    unused: Vec<String>,
}

impl Puller {
    pub(crate) fn new(cri: Client, root: &Path, plugins: Plugins) -> Self {
        Self { cri, records: Records(root.join("image_manager")), plugins, pull_lock: Default::default() }
    }

    /// Returns the container's image once it is present and the pod may use it. It pulls as `imagePullPolicy` says.
    pub(crate) async fn ensure(
        &self,
        agent: &Agent,
        pod: &Pod,
        container: &Container,
        objects: &Objects,
    ) -> Result<Image, ImageError> {
        let name = container.image.as_deref().unwrap_or_default();
        let policy = container.image_pull_policy.as_deref();
        let repository =
            reference::repository(name).ok_or_else(|| ImageError::InvalidName(name.to_owned()))?;

        let inspect_failed = |cause| ImageError::Inspect { image: name.to_owned(), cause };
        let use_cached = |image: &Image| {
            let message =
                format!("Container image {name:?} already present on machine and can be accessed by the pod");
            agent.note(pod, "Pulled", message);
            Ok(image.clone())
        };

        // A cached image is used if it needs no credentials, or if one of the pod's credentials has pulled it.
        let cached = self.status(name).await.map_err(inspect_failed)?;
        let cached = cached.as_ref().filter(|_| policy != Some("Always"));
        if let Some(image) = cached
            && self.is_public(agent, image, name, &repository).await.map_err(inspect_failed)?
        {
            return use_cached(image);
        }

        // The candidates are the credentials for this repository: from the pod's Secrets, the node and its plugins.
        let candidates = self.candidates(agent, pod, objects, repository).await;
        if let Some(image) = cached
            && self.has_pulled_before(&candidates, image)
        {
            return use_cached(image);
        }

        if policy == Some("Never") {
            return Err(ImageError::NeverPull(name.to_owned()));
        }
        agent.note(pod, "Pulling", format!("Pulling image {name:?}"));
        let pulled = self.pull(agent, pod, name, &candidates).await;
        pulled.map_err(|cause| ImageError::Pull { image: name.to_owned(), cause })
    }

    /// Whether one of the pod's credentials has pulled this cached image before, so that the pod may use it without a
    /// pull.
    fn has_pulled_before(&self, candidates: &Candidates, image: &Image) -> bool {
        let Some(record) = self.records.read(&image.id) else { return false };
        candidates
            .credentials
            .iter()
            .any(|credential| credential.grant.is_in(&record, &candidates.repository))
    }

    /// Returns the image with this name or ID, if the runtime has it.
    async fn status(&self, name: &str) -> Result<Option<Image>, PullError> {
        let response: ImageStatusResponse = self
            .cri
            .call("/runtime.v1.ImageService/ImageStatus", request(name, None), cri::TIMEOUT)
            .await
            .map_err(PullError::Status)?;
        Ok(response.image)
    }

    /// Whether every pod may use a cached image: the node's policy exempts it, or it was pulled without a pod's
    /// credentials.
    async fn is_public(
        &self,
        agent: &Agent,
        image: &Image,
        name: &str,
        repository: &str,
    ) -> Result<bool, PullError> {
        // An intent is a file that marks a pull in progress. They are read first, because a pull that ends meanwhile
        // writes its record before it removes its intent.
        let mut has_intent = false;
        for intent in self.records.intents()? {
            has_intent |= self.status(&intent).await?.is_some_and(|other| other.id == image.id);
        }
        let record = self.records.read(&image.id);
        let was_pulled = has_intent || record.is_some();

        let file = &agent.config.file;
        let policy = file.image_pull_credentials_verification_policy;
        let is_exempt = policy.exempts(&file.preloaded_images_verification_allowlist, name, was_pulled);
        Ok(is_exempt || record.is_some_and(|record| Grant::AllPods.is_in(&record, repository)))
    }

    /// Collects the credentials for a repository from the pod's Secrets, then the node's Docker
    /// configuration, then the plugins.
    async fn candidates(
        &self,
        agent: &Agent,
        pod: &Pod,
        objects: &Objects,
        repository: String,
    ) -> Candidates {
        let plugins = self.plugins.provide(agent, pod, &repository).await;
        let file = node_configuration(agent);
        let secrets = pull_secrets(pod).into_iter().map(|name| pull_secret(agent, objects, name)).collect();

        let mut unused = Vec::new();
        let keyrings = [secrets, Vec::from_iter(file), plugins];
        let mut credentials =
            keyrings.map(|origins| keyring::lookup(origins, &repository, &mut unused)).concat();

        if let Some(next) = credentials.get(MAX_ATTEMPTS) {
            unused.push(format!(
                "{} and later matches exceed the limit of {MAX_ATTEMPTS} attempts",
                next.label
            ));
        }
        credentials.truncate(MAX_ATTEMPTS);

        if credentials.is_empty() {
            credentials.push(Credential::default());
        }
        Candidates { repository, credentials, unused }
    }

    /// Pulls an image with each candidate credential until one succeeds, and records that one, so that pods which have
    /// it may use the cached image.
    ///
    /// `records` keeps on disk who may use each image. A credential's `grant` says which pods may, once it has pulled
    /// one.
    async fn pull(
        &self,
        agent: &Agent,
        pod: &Pod,
        name: &str,
        candidates: &Candidates,
    ) -> Result<Image, PullError> {
        let _guard = self.pull_lock.lock().await;
        let id_before = self.status(name).await?.map(|image| image.id);
        // An intent file marks the pull until it is recorded. One that exists already is from an interrupted pull.
        let was_interrupted = self.records.intents()?.iter().any(|intent| intent == name);
        self.records.begin(name).map_err(PullError::Unrecorded)?;

        let mut errors = Vec::new();
        for credential in &candidates.credentials {
            let auth =
                AuthConfig { username: credential.username.clone(), password: credential.password.clone() };
            let request = request(name, (!credential.is_anonymous()).then_some(auth));
            match self.cri.call("/runtime.v1.ImageService/PullImage", request, PULL_TIMEOUT).await {
                Ok(Id { id }) => {
                    let image = self.status(&id).await?.ok_or(PullError::Gone)?;
                    let now = agent.config.clock.now();
                    let recorded =
                        self.records.add(&image.id, &candidates.repository, &credential.grant, now);
                    recorded.and_then(|()| self.records.end(name)).map_err(PullError::Unrecorded)?;

                    let label = if credential.is_anonymous() { "no credentials" } else { &credential.label };
                    agent.note(pod, "Pulled", format!("Successfully pulled image {name:?} with {label}"));
                    return Ok(image);
                }
                Err(error) => errors.push(credential.redact(error)),
            }
        }

        // A request can fail although the runtime has stored the image. The intent then stays, as does that of an
        // interrupted earlier pull, so that the image does not count as preloaded.
        if !was_interrupted && self.status(name).await?.map(|image| image.id) == id_before {
            self.records.end(name).map_err(PullError::Unrecorded)?;
        }
        errors.dedup();
        Err(PullError::AllAttemptsFailed { summary: candidates.summary(), errors })
    }
}

/// Reads the credentials in one of a pod's `imagePullSecrets`.
fn pull_secret(agent: &Agent, objects: &Objects, name: &str) -> Origin {
    let credentials = match objects.get(Kind::Secret, name) {
        Ok(Some(secret)) => keyring::of_secret(&secret, &agent.manager.secret_type(&secret)),
        Ok(None) => Err(OriginError::NotFound),
        Err(error) => Err(OriginError::Unreadable(error)),
    };
    Origin { label: format!("Secret {name:?}"), credentials }
}

/// Reads the first Docker configuration that exists in the node's root directory.
fn node_configuration(agent: &Agent) -> Option<Origin> {
    let files = [("config.json", Layout::ConfigJson), (".dockercfg", Layout::Dockercfg)];
    files.into_iter().find_map(|(name, layout)| {
        let credentials = match agent.config.files.read(&agent.config.root.join(name)) {
            Ok(content) => keyring::of_file(&content, layout),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return None,
            Err(error) => Err(OriginError::Unreadable(error.to_string())),
        };
        Some(Origin { label: format!("the node's {name}"), credentials })
    })
}

/// Returns a message if a pull Secret exists but is malformed, so that it cannot serve any image.
pub(crate) fn defect(agent: &Agent, objects: &Objects, name: &str) -> Option<String> {
    let secret = objects.required(Kind::Secret, name).ok()?;
    let error = keyring::of_secret(&secret, &agent.manager.secret_type(&secret)).err()?;
    Some(format!("Secret {name:?} {error}"))
}

impl Candidates {
    /// Explains a failed pull: which credentials were tried, and why the other origins had none.
    fn summary(&self) -> String {
        let tried = self.credentials.iter().map(|credential| match credential.label.as_str() {
            "" => format!("no credentials match {}", self.repository),
            label if credential.password.is_empty() => format!("{label} matched but has no password"),
            label if credential.password.ends_with('\n') => {
                format!("{label} matched but its password ends in a newline")
            }
            label => format!("{label} matched and was tried"),
        });
        tried.chain(self.unused.clone()).collect::<Vec<_>>().join("; ")
    }
}

fn request(name: &str, auth: Option<AuthConfig>) -> ImageRequest {
    ImageRequest {
        image: Some(ImageSpec { image: name.to_owned(), user_specified_image: name.to_owned() }),
        auth,
    }
}

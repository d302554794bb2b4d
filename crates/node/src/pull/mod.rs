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
use keyring::Credential;
pub use plugins::Plugins;
pub(crate) use records::Verification;
use records::{Grant, Records};

const PULL_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// The limit on the credentials that one pull tries.
const MAX_ATTEMPTS: usize = 32;

pub(crate) struct Puller {
    cri: Client,
    records: Records,
    plugins: Plugins,
    /// One pull at a time, as in the kubelet. It also guards the writes of records.
    turn: tokio::sync::Mutex<()>,
}

/// The credentials for one repository.
struct Candidates {
    repository: String,
    /// In the order in which they are tried.
    credentials: Vec<Credential>,
    /// Why each other Secret or plugin has none.
    unused: Vec<String>,
}

impl Puller {
    pub(crate) fn new(cri: Client, root: &Path, plugins: Plugins) -> Self {
        Self { cri, records: Records(root.join("image_manager")), plugins, turn: Default::default() }
    }

    /// Returns the container's image once it is present and the pod may use it, or else a reason and a message.
    pub(crate) async fn ensure(
        &self,
        agent: &Agent,
        pod: &Pod,
        container: &Container,
        objects: &Objects,
    ) -> Result<Image, (&'static str, String)> {
        let (name, policy) =
            (container.image.as_deref().unwrap_or_default(), container.image_pull_policy.as_deref());
        let repository = reference::repository(name)
            .ok_or_else(|| ("InvalidImageName", format!("{name:?} is not a valid image name")))?;
        let inspect = |error| ("ImageInspectError", format!("Failed to inspect image {name:?}: {error}"));
        let cached = self.status(name).await.map_err(inspect)?;
        let present = |image: &Image| {
            agent.note(
                pod,
                "Pulled",
                format!("Container image {name:?} already present on machine and can be accessed by the pod"),
            );
            Ok(image.clone())
        };
        let usable = cached.as_ref().filter(|_| policy != Some("Always"));
        if let Some(image) = usable
            && self.is_public(agent, image, name, &repository).await.map_err(inspect)?
        {
            return present(image);
        }
        let candidates = self.candidates(agent, pod, objects, repository).await;
        if let Some(image) = usable
            && let Some(record) = self.records.read(&image.id)
            && candidates.credentials.iter().any(|one| one.grant.is_in(&record, &candidates.repository))
        {
            return present(image);
        }
        if policy == Some("Never") {
            return Err((
                "ErrImageNeverPull",
                format!("Container image {name:?} is not present with pull policy of Never"),
            ));
        }
        agent.note(pod, "Pulling", format!("Pulling image {name:?}"));
        self.pull(agent, pod, name, &candidates)
            .await
            .map_err(|error| ("ErrImagePull", format!("Failed to pull image {name:?}: {error}")))
    }

    async fn status(&self, name: &str) -> Result<Option<Image>, String> {
        let response: ImageStatusResponse =
            self.cri.call("/runtime.v1.ImageService/ImageStatus", request(name, None), cri::TIMEOUT).await?;
        Ok(response.image)
    }

    /// Whether a cached image needs no credentials.
    async fn is_public(
        &self,
        agent: &Agent,
        image: &Image,
        name: &str,
        repository: &str,
    ) -> Result<bool, String> {
        // Intents first: a pull that ends meanwhile writes its record before it removes its intent.
        let mut pulled = false;
        for intent in self.records.intents()? {
            pulled |= self.status(&intent).await?.is_some_and(|other| other.id == image.id);
        }
        let (file, record) = (&agent.settings.file, self.records.read(&image.id));
        let policy = file.image_pull_credentials_verification_policy;
        Ok(policy.exempts(&file.preloaded_images_verification_allowlist, name, pulled || record.is_some())
            || record.is_some_and(|record| Grant::AllPods.is_in(&record, repository)))
    }

    /// The pod's Secrets, then the node's Docker configuration, then the plugins.
    async fn candidates(
        &self,
        agent: &Agent,
        pod: &Pod,
        objects: &Objects,
        repository: String,
    ) -> Candidates {
        let plugins = self.plugins.provide(agent, pod, &repository).await;
        let secrets = pull_secrets(pod).into_iter().map(|name| {
            let credentials = match objects.get(Kind::Secret, name) {
                Ok(Some(secret)) => keyring::of_secret(&secret, &agent.manager.secret_type(&secret)),
                Ok(None) => Err("does not exist".to_owned()),
                Err(error) => Err(format!("cannot be read: {error}")),
            };
            (format!("Secret {name:?}"), credentials)
        });
        let file = ["config.json", ".dockercfg"].into_iter().find_map(|name| {
            let credentials = match agent.config.files.read(&agent.config.root.join(name)) {
                Ok(content) => keyring::of_file(&content, name == ".dockercfg"),
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => return None,
                Err(error) => Err(format!("cannot be read: {error}")),
            };
            Some((format!("the node's {name}"), credentials))
        });
        let mut unused = Vec::new();
        let keyrings = [secrets.collect(), Vec::from_iter(file), plugins];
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

    async fn pull(
        &self,
        agent: &Agent,
        pod: &Pod,
        name: &str,
        candidates: &Candidates,
    ) -> Result<Image, String> {
        let _turn = self.turn.lock().await;
        let unrecorded = |error| format!("cannot record the pull: {error}");
        let before = self.status(name).await?.map(|image| image.id);
        let interrupted = self.records.intents()?.iter().any(|intent| intent == name);
        self.records.begin(name).map_err(unrecorded)?;
        let mut errors = Vec::new();
        for credential in &candidates.credentials {
            let auth =
                AuthConfig { username: credential.username.clone(), password: credential.password.clone() };
            let request = request(name, (!credential.label.is_empty()).then_some(auth));
            match self.cri.call("/runtime.v1.ImageService/PullImage", request, PULL_TIMEOUT).await {
                Ok(Id { id }) => {
                    let image = self.status(&id).await?.ok_or("the image is gone after the pull")?;
                    let recorded = self.records.add(
                        &image.id,
                        &candidates.repository,
                        &credential.grant,
                        agent.config.clock.now(),
                    );
                    recorded.and_then(|()| self.records.end(name)).map_err(unrecorded)?;
                    let label =
                        if credential.label.is_empty() { "no credentials" } else { &credential.label };
                    agent.note(pod, "Pulled", format!("Successfully pulled image {name:?} with {label}"));
                    return Ok(image);
                }
                Err(error) => errors.push(credential.redact(error)),
            }
        }
        // A request can fail although the runtime has stored the image.
        if !interrupted && self.status(name).await?.map(|image| image.id) == before {
            self.records.end(name).map_err(unrecorded)?;
        }
        errors.dedup();
        Err(format!("{}. The runtime reported: {}", candidates.summary(), errors.join("; ")))
    }
}

/// Why a pull Secret is of no use for any image.
pub(crate) fn defect(agent: &Agent, objects: &Objects, name: &str) -> Option<String> {
    let secret = objects.required(Kind::Secret, name).ok()?;
    let error = keyring::of_secret(&secret, &agent.manager.secret_type(&secret)).err()?;
    Some(format!("Secret {name:?} {error}"))
}

impl Candidates {
    fn summary(&self) -> String {
        let tried = self.credentials.iter().map(|one| match one.label.as_str() {
            "" => format!("no credentials match {}", self.repository),
            label if one.password.is_empty() => format!("{label} matched but has no password"),
            label if one.password.ends_with('\n') => {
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

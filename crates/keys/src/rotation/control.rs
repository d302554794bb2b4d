//! The changes that a user makes: settings, the root, requests, approval and pausing.

use std::time::Duration;

use coffer_runtime::api::{Api, ObjectKey};
use coffer_types::SecretBytes;
use coffer_types::codec::yaml;
use coffer_types::random::{Random, uuid};
use coffer_types::time::Clock;
use serde::Deserialize as _;
use serde_json::{Value as Json, json};

pub use super::effects::effects;
pub use super::machine::Request;

use super::encryption_probe::Encrypts;
use super::kinds::{self, BUNDLES, CONFIG_NAME, CONFIGS, CRDS, DEFINITIONS, PAUSE, REQUEST, STATES, text};
use super::role::{self, Role};
use super::spec::{LOCAL_KEYS_MANAGED, Spec};
use super::{Error, material};
use crate::migrate::Client;

/// The time that an API server has to start serving the CRDs.
const SERVING_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the valid EtcdEncryptionConfig that results from merging `changes` into the spec.
pub async fn preview(api: &Api, changes: &Json) -> Result<Json, Error> {
    let existing: Option<Json> = api.get(&CONFIGS, &ObjectKey::new("", CONFIG_NAME)).await?;
    let has_plan = existing.as_ref().is_some_and(|object| {
        object["status"]["rotation"]["plan"]["generation"].as_u64().is_some_and(|generation| generation != 0)
    });
    let mut spec = existing.map_or_else(Spec::required, |object| object["spec"].clone());
    merge(&mut spec, changes);

    let parsed = Spec::deserialize(&spec).map_err(Error::rejected)?;
    parsed.policy(false).map_err(Error::Rejected)?;
    if parsed.follows_kms() && has_plan {
        return Err(Error::rejected(LOCAL_KEYS_MANAGED));
    }
    if parsed.derivation().is_none() && !changes["deterministic"].is_null() {
        return Err(Error::rejected(
            "approval, the dimension and the root apply only to derived keys; set a group",
        ));
    }

    Ok(
        json!({"apiVersion": CONFIGS.api_version(), "kind": CONFIGS.kind, "metadata": {"name": CONFIG_NAME}, "spec": spec}),
    )
}

/// Installs the CRDs, and creates the EtcdEncryptionConfig or merges `changes` into its spec. Returns it.
pub async fn configure(api: &Api, clock: &dyn Clock, changes: &Json) -> Result<Json, Error> {
    let config = preview(api, changes).await?;
    install_crds(api, clock).await?;
    match kinds::create(api, &CONFIGS, config.clone()).await {
        Err(error) if error.is_already_exists() => {
            kinds::patch(api, &CONFIGS, CONFIG_NAME, "", &json!({"spec": changes})).await?;
        }
        result => result?,
    }
    Ok(config)
}

/// Returns the names in `resources` that the server does not store. An EncryptionConfiguration ignores them silently.
pub async fn unserved(api: &Api, resources: &[String]) -> Result<Vec<String>, Error> {
    let named = resources.iter().filter(|name| !name.starts_with('*'));
    let mut names: Vec<String> = named.map(|name| name.trim_end_matches('.').to_owned()).collect();
    let served = Client::new(api.client().clone(), &names).await?.0.resources();
    names.retain(|name| !served.contains(name));
    Ok(names)
}

/// Merges `changes` into `target`: objects field by field, and any other value by replacing it. A null removes its
/// field, as in a merge patch.
fn merge(target: &mut Json, changes: &Json) {
    match (target, changes) {
        (Json::Object(target), Json::Object(fields)) => {
            for (name, value) in fields {
                match value {
                    Json::Null => drop(target.remove(name)),
                    value => merge(target.entry(name).or_insert(Json::Null), value),
                }
            }
        }
        (target, value) => *target = value.clone(),
    }
}

/// Creates or updates the CRDs, and waits until the server serves them.
async fn install_crds(api: &Api, clock: &dyn Clock) -> Result<(), Error> {
    let crds: Result<Vec<Json>, _> =
        yaml::documents(CRDS.as_bytes()).map(|crd| crd.map(|crd| kinds::to_json(&crd.object))).collect();
    for crd in crds.map_err(Error::rejected)? {
        match kinds::create(api, &DEFINITIONS, crd.clone()).await {
            Err(error) if error.is_already_exists() => {
                let name = text(&crd, "/metadata/name");
                kinds::patch(api, &DEFINITIONS, name, "", &json!({"spec": crd["spec"]})).await?;
            }
            result => result?,
        }
    }

    let deadline = clock.monotonic() + SERVING_TIMEOUT;
    for resource in [BUNDLES, STATES, CONFIGS] {
        while let Err(error) = kinds::list(api, &resource, "").await {
            let may_recover = matches!(error.code, 404 | 429 | 503);
            if !may_recover || deadline < clock.monotonic() {
                return Err(error.into());
            }
            clock.sleep(Duration::from_millis(50)).await;
        }
    }
    Ok(())
}

/// Reads whether the site is the Active or the Standby, from the marker ConfigMap. This needs no running key manager.
pub async fn read_role(api: &Api) -> Result<Role, Error> {
    Ok(role::read(api).await?.0)
}

/// Reads the root secret from which keys are derived. Returns `None` if its Secret does not exist.
pub async fn read_root(api: &Api, name: &str) -> Result<Option<SecretBytes>, Error> {
    match material::read_root(api, name).await? {
        Ok(root) => Ok(Some(root)),
        Err(problem) if problem.reason == "RootSecretMissing" => Ok(None),
        Err(problem) => Err(Error::Rejected(problem.message)),
    }
}

/// Stores the root secret from which keys are derived in a new Secret. An existing one is never replaced.
///
/// Fails with [`Error::Unencrypted`] unless the server encrypts a test Secret first.
pub async fn create_root(api: &Api, name: &str, root: &SecretBytes) -> Result<(), Error> {
    Ok(material::create_root(api, name, root, Encrypts::prove(api).await?).await?)
}

/// Requests a key rotation or a rollback from the manager, and returns the request's ID. It replaces a request that the
/// manager has not taken up.
pub async fn request(api: &Api, request: Request, random: &dyn Random) -> Result<String, Error> {
    let unique = uuid(random).map_err(Error::rejected)?;
    let id = match request {
        Request::Rotate => format!("rotate/{unique}"),
        Request::Emergency => format!("emergency/{unique}"),
        Request::Rollback(revision) => format!("rollback/{revision}/{unique}"),
    };
    annotate(api, REQUEST, Some(&id)).await?;
    Ok(id)
}

/// Pauses or resumes rotation.
pub async fn set_paused(api: &Api, paused: bool) -> Result<(), Error> {
    annotate(api, PAUSE, paused.then_some("true")).await
}

/// Approves the derived key of this revision, so that it may become the write key.
pub async fn approve(api: &Api, revision: u64) -> Result<(), Error> {
    let mut states = kinds::list(api, &STATES, "").await?;
    states.retain(|state| state["spec"]["revision"] == revision);
    if states.is_empty() {
        return Err(Error::Rejected(format!("key_{revision} has not been derived yet")));
    }

    for state in &states {
        kinds::patch(api, &STATES, text(state, "/metadata/name"), "", &json!({"spec": {"approved": true}}))
            .await?;
    }
    Ok(())
}

async fn annotate(api: &Api, name: &str, value: Option<&str>) -> Result<(), Error> {
    let patch = json!({"metadata": {"annotations": {name: value}}});
    match kinds::patch(api, &CONFIGS, CONFIG_NAME, "", &patch).await {
        Err(error) if error.is_not_found() => Err(Error::NotConfigured),
        result => Ok(result?),
    }
}

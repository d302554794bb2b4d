//! Holds the steps that an unknown field of a store or generator may change.
//!
//! - A login waits if the field is part of it. Ignoring it could send the operator's own identity instead of the one
//!   that the field selects.
//! - Pushes and deletions wait for any unknown field of their store, which may change where a value goes.
//!
//! A newer CRD adds its defaults to every object, and a default keeps the earlier behaviour, so it holds nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coffer_model::ObjectRef;
use coffer_providers::contract::Provider;
use coffer_runtime::api::{Api, ApiError, Resource};
use coffer_types::time::Clock;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::{ANY, Fields};
use crate::stores::Store;
use crate::{CLUSTER_SECRET_STORES, Error, ErrorKind, SECRET_STORES};

/// The least time between two reads of an installed CRD's schema. The document is large, so it is read only for an
/// object whose unknown field would otherwise hold a step.
const RELOAD: Duration = Duration::from_secs(60);

/// A field belongs to a login if its name, or that of a field around it, contains one of these in any case. Some
/// providers have no `auth`, and keep fields such as `serviceAccountRef` at their top level.
const LOGIN_WORDS: [&str; 7] =
    ["auth", "credential", "identity", "login", "principal", "role", "serviceaccount"];

/// Compares the unknown fields of stores and generators with their defaults in the installed CRDs.
pub struct FieldHolds {
    api: Api,
    clock: Arc<dyn Clock>,
    /// The specs of the stores that have an unknown field.
    pub specs: Mutex<BTreeMap<ObjectRef, Json>>,
    /// The schemas of the installed CRDs by kind. The lock is held during a read, so that callers share its result.
    installed: tokio::sync::Mutex<BTreeMap<&'static str, Installed>>,
}

#[derive(Default)]
struct Installed {
    schema: Fields,
    next_read: Duration,
    failure: Option<ApiError>,
}

/// What an unknown field holds.
#[derive(Debug, Clone, Copy)]
enum Step {
    Login,
    Write,
}

impl Step {
    /// Whether the unknown field at `path` in an object of `kind` may change this step.
    fn depends_on(self, kind: &str, path: &str) -> bool {
        match self {
            Self::Login => {
                // The name of a provider or of a ClusterGenerator's kind says nothing about the fields below it.
                let mut names = path
                    .split('.')
                    .skip(if kind.ends_with("SecretStore") || kind == "ClusterGenerator" { 3 } else { 1 });
                names.any(|name| LOGIN_WORDS.iter().any(|word| name.to_lowercase().contains(word)))
            }
            Self::Write => true,
        }
    }

    fn consequence(self) -> &'static str {
        match self {
            Self::Login => "it does not log in",
            Self::Write => "nothing is pushed or deleted through it",
        }
    }
}

/// The unknown fields that hold a step, because they are not known to have their defaults.
#[derive(Debug, thiserror::Error)]
#[error(
    "{object} sets {}, which Coffer does not know, so {}; remove the field or upgrade Coffer{}",
    Vec::from_iter(.paths.iter().map(String::as_str)).join(", "),
    .step.consequence(),
    .failure.as_ref().map(|error| format!(" (cannot read the CRD's defaults from /openapi/v3: {error})")).unwrap_or_default()
)]
pub struct Hold {
    object: ObjectRef,
    step: Step,
    /// The fields, such as `spec.provider.vault.auth.later`.
    pub paths: BTreeSet<String>,
    failure: Option<ApiError>,
}

impl FieldHolds {
    pub(crate) fn new(api: Api, clock: Arc<dyn Clock>) -> Self {
        Self { api, clock, specs: Mutex::default(), installed: tokio::sync::Mutex::default() }
    }

    /// Why nothing may be pushed or deleted through `store`, if it sets an unknown field.
    pub async fn of_writes(&self, store: &ObjectRef) -> Option<Hold> {
        let spec = self.specs.lock().get(store).cloned()?;
        self.hold(store_resource(store), store, &spec, Step::Write).await
    }

    /// Why the store or generator `object` may not log in, if an unknown field of its `spec` is part of its login.
    pub async fn of_login(&self, resource: &Resource, object: &ObjectRef, spec: &Json) -> Option<Hold> {
        self.hold(resource, object, spec, Step::Login).await
    }

    /// Sends no request if all fields that `step` depends on are known.
    async fn hold(&self, resource: &Resource, object: &ObjectRef, spec: &Json, step: Step) -> Option<Hold> {
        let paths = |installed: &Fields| {
            let mut paths =
                Fields::of(resource).unknown_and_set(spec, installed.member("spec").unwrap_or(&ANY));
            paths.retain(|path| step.depends_on(resource.kind, path));
            paths
        };
        if paths(&ANY).is_empty() {
            return None;
        }

        let mut all = self.installed.lock().await;
        let installed = all.entry(resource.kind).or_default();
        if !paths(&installed.schema).is_empty() && installed.next_read <= self.clock.monotonic() {
            match self.read_schema(resource).await {
                Ok(schema) => {
                    installed.schema = schema;
                    installed.failure = None;
                }
                Err(error) => installed.failure = Some(error),
            }
            installed.next_read = self.clock.monotonic() + RELOAD;
        }

        let paths = paths(&installed.schema);
        (!paths.is_empty()).then(|| Hold {
            object: object.clone(),
            step,
            paths,
            failure: installed.failure.clone(),
        })
    }

    /// Reads the installed schema of a kind from the OpenAPI document. ESO's role may not read CRDs, but every
    /// account may read that.
    async fn read_schema(
        &self,
        Resource { group, version, kind, .. }: &Resource,
    ) -> Result<Fields, ApiError> {
        let request = http::Request::get(format!("/openapi/v3/apis/{group}/{version}")).body(Vec::new());
        let request = request.map_err(|error| ApiError::unreachable(error.to_string()))?;
        let document = self.api.request::<Json>(request).await?;
        let name = format!("{}.{version}.{kind}", Vec::from_iter(group.rsplit('.')).join("."));
        Ok(Fields::deserialize(&document["components"]["schemas"][name]).unwrap_or_default())
    }

    /// Returns an error, which says why, if a login to `store` with its `provider` has to wait.
    pub(crate) async fn check_login(&self, provider: &dyn Provider, store: &Store) -> Result<(), Error> {
        let provider = store.provider.as_ref().ok().filter(|_| provider.has_built_in_spec());
        let Some((key, spec)) = provider else { return Ok(()) };
        let object = reference(store);
        let spec = json!({"provider": {key: spec}});
        as_result(self.of_login(store_resource(&object), &object, &spec).await)
    }

    /// Returns an error, which says why, if writes to `store` have to wait.
    pub(crate) async fn check_write(&self, store: &Store) -> Result<(), Error> {
        as_result(self.of_writes(&reference(store)).await)
    }
}

fn reference(Store { key, .. }: &Store) -> ObjectRef {
    ObjectRef::new(key.kind(), &key.namespace, &key.name)
}

fn store_resource(store: &ObjectRef) -> &'static Resource {
    if store.kind == CLUSTER_SECRET_STORES.kind { &CLUSTER_SECRET_STORES } else { &SECRET_STORES }
}

fn as_result(hold: Option<Hold>) -> Result<(), Error> {
    hold.map_or(Ok(()), |hold| Err(Error::caused_by(ErrorKind::StoreUnusable, "", hold)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_belongs_to_a_login_by_its_own_name_or_those_around_it() {
        for (kind, path, expected) in [
            ("SecretStore", "spec.provider.vault.auth.kubernetes.later", true),
            ("SecretStore", "spec.provider.akeyless.authSecretRef.jwtAuth", true),
            ("SecretStore", "spec.provider.aws.serviceAccountRef", true),
            ("SecretStore", "spec.provider.vault.later", false),
            ("SecretStore", "spec.provider.beyondtrustworkloadcredentials.later", false),
            ("VaultDynamicSecret", "spec.provider.auth.later", true),
            ("GCRAccessToken", "spec.auth.later", true),
            ("ClusterGenerator", "spec.generator.ecrAuthorizationTokenSpec.auth.later", true),
            ("ClusterGenerator", "spec.generator.ecrAuthorizationTokenSpec.later", false),
        ] {
            assert_eq!(Step::Login.depends_on(kind, path), expected, "{path}");
        }
    }
}

//! Finds and removes the finalizers that only a running operator would otherwise remove.
//!
//! | Object | Finalizer | ESO 0.16 removes it |
//! |---|---|---|
//! | GeneratorState | `generatorstate.externalsecrets.io/finalizer` | Yes |
//! | PushSecret that has `deletionPolicy: Delete` or copies generated tokens | `pushsecret.externalsecrets.io/finalizer` | Yes |
//! | ExternalSecret | `externalsecrets.external-secrets.io/externalsecret-cleanup` | No |
//! | ClusterExternalSecret | `externalsecrets.external-secrets.io/clusterexternalsecret-cleanup` | No |
//! | ClusterPushSecret with `deletionPolicy: Delete` or a value that is generated once | `externalsecrets.external-secrets.io/coffer-succession` | No, nor does 2.9 |
//! | Store of a PushSecret with `deletionPolicy: Delete` | `secretstore.externalsecrets.io/finalizer` | No |
//! | Namespace, from Coffer 0.2 or ESO 2 | `externalsecrets.external-secrets.io/ces-NAME` | No |
//!
//! The Secret `STATE.credential` has `coffer.dev/saved-credential`, which no version of ESO removes. Both commands
//! treat it with Coffer's other Secrets.

use coffer_resolver::{CLUSTER_SECRET_STORES, EXTERNAL_SECRETS, SECRET_STORES};
use coffer_runtime::api::{Api, ApiError, NAMESPACES, ObjectKey, Resource};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::de::IgnoredAny;
use serde_json::json;

use super::{Partial, failed, key_of, list};
use crate::api::wire::Detail;
use crate::cluster::PARENTS;
use crate::context::shared::FIELD_MANAGER;
use crate::credential::ledger::record::GENERATOR_STATES;
use crate::credential::ledger::{self, Edit};
use crate::push_record::object::PUSH_SECRETS;

/// The kinds whose finalizer every supported version of ESO removes.
pub(crate) const KNOWN_TO_ESO: [Resource; 2] = [GENERATOR_STATES, PUSH_SECRETS];
/// The other kinds that get a finalizer.
pub(crate) const UNKNOWN_TO_ESO: [Resource; 6] =
    [EXTERNAL_SECRETS, PARENTS[0], PARENTS[1], SECRET_STORES, CLUSTER_SECRET_STORES, NAMESPACES];

/// How often a removal is tried. The garbage collector and the namespace controller edit the objects that they delete.
const ATTEMPTS: usize = 5;

/// An object that has one of the operator's finalizers.
pub(crate) struct Finalized {
    pub(crate) resource: Resource,
    pub(crate) key: ObjectKey,
    version: Option<String>,
    /// The finalizers that stay.
    foreign: Vec<String>,
}

/// Lists the objects of `kinds` that have a finalizer of the operator. With a `namespace`, it leaves out the
/// cluster-scoped kinds, which an operator for one namespace does not serve.
pub(crate) async fn find(api: &Api, kinds: &[Resource], namespace: &str) -> Result<Vec<Finalized>, ApiError> {
    let mut found = Vec::new();
    for resource in kinds.iter().filter(|it| it.namespaced || namespace.is_empty()) {
        let finalized = |it: Partial| Finalized::of(*resource, &it.metadata);
        found.extend(list(api, (resource, Detail::Metadata), namespace, finalized).await?);
    }
    Ok(found)
}

impl Finalized {
    fn of(resource: Resource, metadata: &ObjectMeta) -> Option<Self> {
        let (own, foreign): (Vec<_>, _) = metadata.finalizers.clone()?.into_iter().partition(|it| is_own(it));
        let version = metadata.resource_version.clone();
        (!own.is_empty()).then(|| Self { resource, key: key_of(metadata), version, foreign })
    }

    /// Removes the operator's finalizers, and no others.
    pub(crate) async fn release(mut self, api: &Api) -> Result<(), ApiError> {
        let object = format!("{} {}", self.resource.kind, self.key);
        let explain = |error| failed("remove the finalizer of", &object, error);

        for _ in 1..ATTEMPTS {
            match self.write(api).await {
                Err(error) if error.is_conflict() => {}
                result => return result.map_err(explain),
            }
            let present = api.get::<Partial>(&self.resource, &self.key).await.map_err(explain)?;
            match present.and_then(|it| Self::of(self.resource, &it.metadata)) {
                Some(present) => self = present,
                None => return Ok(()),
            }
        }
        self.write(api).await.map_err(explain)
    }

    async fn write(&self, api: &Api) -> Result<(), ApiError> {
        let Self { resource, key, version, foreign } = self;
        let written = if *resource == GENERATOR_STATES {
            ledger::write_unchanged(api, key, version.as_deref(), &[Edit::Finalizers(foreign.clone())]).await
        } else {
            let patch = json!({"metadata": {"resourceVersion": version, "finalizers": foreign}});
            api.merge_patch::<IgnoredAny>(resource, key, "", &patch, FIELD_MANAGER).await.map(drop)
        };
        written.or_else(|error| if error.is_not_found() { Ok(()) } else { Err(error) })
    }
}

/// Whether the operator sets `finalizer`.
pub(crate) fn is_own(finalizer: &str) -> bool {
    finalizer.starts_with("externalsecrets.external-secrets.io/")
        || finalizer.ends_with(".externalsecrets.io/finalizer")
        || finalizer == "coffer.dev/saved-credential"
}

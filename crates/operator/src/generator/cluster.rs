//! ClusterGenerators, and the administrator or the central login that one of them can share between tenants.
//!
//! A tenant can write GeneratorStates. So only a spec that was read from the ClusterGenerator itself may name the
//! Secrets of another namespace, and a state says no more than which one to read.
//!
//! With a central login, every reference is read from the login namespace, so that a tenant cannot redirect the login
//! with an object of the same name. Only a generator without a cleanup can have one, because a cleanup with that login
//! could end another team's token. It fails without `conditions`, a field that ESO's CRD drops.

use coffer_model::eso;
use coffer_model::eso::generator::ClusterSpec;
use coffer_model::eso::store::Namespaces;
use coffer_providers::contract::Relation;
use coffer_runtime::api::{ApiError, ObjectKey};
use serde_json::Value as Json;

use super::{CLUSTER_GENERATORS, Parsed, Resolved, Unresolved, find, read_manifest};
use crate::context::shared::Shared;
use crate::context::view::View;

/// The member of the generator in a GeneratorState that names its ClusterGenerator, if that shares its administrator's
/// login between namespaces.
const ORIGIN: &str = "clusterGenerator";

/// Reads the ClusterGenerator `name`. Fails unless its conditions let `namespace` use it.
pub(super) async fn resolve(view: &View, namespace: &str, name: &str) -> Result<Resolved, Unresolved> {
    let failed = |why: &str| Unresolved::Failed(format!("ClusterGenerator {name:?} {why}"));
    let (resolved, conditions) = read(view, name).await?;
    match &conditions[..] {
        [] if resolved.shares_administrator => {
            Err(failed("needs spec.conditions, because its adminSecretRef names a namespace"))
        }
        [] => Ok(resolved),
        conditions => match view.resolver.admits(conditions, namespace) {
            Ok(true) => Ok(resolved),
            Ok(false) => Err(failed(&format!(
                "is not allowed from namespace {namespace:?}: denied by spec.conditions"
            ))),
            Err(error) => Err(failed(&format!("has spec.conditions that cannot be checked: {error}"))),
        },
    }
}

/// Reads the ClusterGenerator `name`, and returns it with its conditions unchecked.
async fn read(view: &View, name: &str) -> Result<(Resolved, Vec<Namespaces>), Unresolved> {
    let (spec, settings) = read_manifest(view, &CLUSTER_GENERATORS, &ObjectKey::new("", name)).await?;
    let mut outer: ClusterSpec = eso::decode_partly(&spec);
    let conditions = std::mem::take(&mut outer.conditions);

    let mut resolved =
        Resolved::new(find(view, &outer.kind, CLUSTER_GENERATORS.kind)?, &outer.into_inner()?, settings);
    if resolved.properties().shares_administrator {
        resolved.shares_administrator = true;
        resolved.resource[ORIGIN] = name.into();
    }
    Ok((resolved.cluster_wide(), conditions))
}

impl Resolved {
    /// For a recorded generator with a shared administrator, the latest version of its ClusterGenerator that had the
    /// same server. Any other generator is returned as it is.
    ///
    /// The conditions do not apply, because the logins of a namespace that has lost its admission still have to end.
    pub(crate) async fn with_administrator(mut self, shared: &Shared) -> Result<Self, ApiError> {
        let Some(name) = self.resource[ORIGIN].as_str() else { return Ok(self) };
        match read(shared, name).await {
            Ok((live, _)) => live.remember(shared),
            Err(Unresolved::Api(error)) => return Err(error),
            Err(_) => {}
        }
        let known = shared.shared_administrators.lock().get(name).cloned().unwrap_or_default();
        if let Some(spec) = known.into_iter().find(|it| self.has_same_server(it)) {
            self.parsed = Parsed::new(self.parsed.kind.clone(), &spec);
            self.resource["spec"] = spec;
            self.shares_administrator = true;
            self.is_cluster_wide = true;
        }
        Ok(self)
    }

    /// Whether `spec` shares an administrator for the same server as this generator. A tenant chooses the recorded kind
    /// too, so that kind has to be one that can share it.
    fn has_same_server(&self, spec: &Json) -> bool {
        self.parsed.kind.parse(spec).is_ok_and(|it| it.properties().shares_administrator)
            && self.parsed.kind.relation(self.spec(), spec) == Relation::SameServer
    }

    /// Caches the spec of a ClusterGenerator that shares its administrator, for later revocations. One commit can
    /// delete both a tenant and its ClusterGenerator, and no namespace may have a copy of that login.
    pub(crate) fn remember(&self, shared: &Shared) {
        let Some(name) = self.resource[ORIGIN].as_str().filter(|_| self.shares_administrator) else { return };
        let mut all = shared.shared_administrators.lock();
        let versions = all.entry(name.to_owned()).or_default();
        versions.retain(|it| !self.has_same_server(it));
        versions.push(self.spec().clone());
    }
}

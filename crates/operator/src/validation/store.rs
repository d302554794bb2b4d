//! The rules for a SecretStore or ClusterSecretStore.

use coffer_providers::contract::Scope;
use coffer_providers::{catalog, registry};
use coffer_resolver::stores::Store;
use coffer_resolver::{Error, ErrorKind};
use serde_json::Value as Json;

use super::Problem;

const PROVIDER: &[&str] = &["spec", "provider"];

/// Decides on the admission of a store, and returns the warnings about a valid one.
pub(crate) fn admit_store(object: &Json, cluster: bool) -> Result<Vec<String>, Error> {
    let invalid = |message: String| Error::new(ErrorKind::InvalidSpec, message);
    let store = Store::parse(object, cluster).ok_or_else(|| invalid("the store has no name".to_owned()))?;
    store.check_conditions()?;
    store.refresh_interval?;
    let (key, spec) = store.provider?;
    let scope = Scope { cluster, store: store.key.name, namespace: store.key.namespace };
    registry::store(&key)
        .ok_or_else(|| invalid(catalog::unregistered(&key, &scope.store)))?
        .check(&spec, &scope)
        .map_err(|error| Error::caused_by(ErrorKind::InvalidSpec, "", error))
}

/// Reports the result of [`admit_store`] as problems. A provider that this build lacks only gets a warning.
pub(super) fn check_store(manifest: &Json, cluster: bool) -> Vec<Problem> {
    // The operator's image can have providers that this build lacks.
    let mut providers = manifest["spec"]["provider"].as_object().into_iter().flatten();
    if let Some((key, _)) = providers.find(|(key, _)| registry::store(key).is_none()) {
        return vec![Problem::warning(
            PROVIDER,
            format!("the provider {key} is not checked, because this build lacks it"),
        )];
    }
    match admit_store(manifest, cluster) {
        Ok(warnings) => warnings.iter().map(|warning| Problem::warning(PROVIDER, warning)).collect(),
        Err(error) => vec![Problem::error(PROVIDER, error)],
    }
}

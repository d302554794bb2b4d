//! Generators: resolving a `generatorRef`, running it, and cleaning up what it issued.

mod record;
mod run;
pub(crate) mod state;

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use coffer_model::eso::generator::{ClusterSpec, GROUP, GeneratorRef, VERSION};
use coffer_model::{Object, eso};
use coffer_providers::contract::Generator;
use coffer_runtime::api::{ObjectKey, Resource};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use crate::shared::Shared;

pub(crate) use self::record::Holder;
pub(crate) use self::run::{Delivery, Run, Undelivered};

const CLUSTER_GENERATORS: Resource =
    Resource::cluster(GROUP, VERSION, "clustergenerators", "ClusterGenerator");

/// A generator resource and its implementation.
#[derive(Clone)]
pub(crate) struct Resolved {
    generator: Arc<dyn Generator>,
    /// Has `apiVersion`, `kind` and `spec`, as a GeneratorState stores it.
    resource: Json,
}

impl Resolved {
    /// Whether its controller class lets this operator use it.
    pub(crate) fn is_ours(&self, shared: &Shared) -> bool {
        let class = self.resource["spec"]["controller"].as_str().unwrap_or_default();
        class.is_empty() || class == shared.settings.controller_class
    }
}

/// Why a `generatorRef` cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unresolved {
    #[error("unable to get generator: {0}")]
    Unsupported(String),
    #[error("unable to get generator: {0}")]
    Failed(String),
}

impl From<Unresolved> for String {
    fn from(error: Unresolved) -> Self {
        error.to_string()
    }
}

/// Reads the generator that `reference` names for an object in `namespace`.
pub(crate) async fn resolve(
    shared: &Shared,
    namespace: &str,
    reference: &GeneratorRef,
) -> Result<Resolved, Unresolved> {
    reference.check_version().map_err(Unresolved::Failed)?;
    let key = ObjectKey::new(namespace, &reference.name);
    let find = |kind: &str, by: &str| {
        implementation(shared, kind)
            .ok_or_else(|| Unresolved::Unsupported(format!("{by} has unknown kind {kind}")))
    };
    let (generator, spec) = if reference.kind == CLUSTER_GENERATORS.kind {
        let outer: ClusterSpec = eso::decode_partly(&read_spec(shared, &CLUSTER_GENERATORS, &key).await?);
        (find(&outer.kind, "ClusterGenerator")?, outer.into_inner().map_err(Unresolved::Failed)?)
    } else {
        let generator = find(&reference.kind, "generatorRef")?;
        let spec = read_spec(shared, &resource(generator.kind()), &key).await?;
        (generator, spec)
    };
    let resource =
        json!({"apiVersion": CLUSTER_GENERATORS.api_version(), "kind": generator.kind(), "spec": spec});
    Ok(Resolved { generator, resource })
}

fn implementation(shared: &Shared, kind: &str) -> Option<Arc<dyn Generator>> {
    shared.options.generators.iter().find(|generator| generator.kind() == kind).cloned()
}

/// The resource of a generator kind. Its static plural is allocated once per implemented kind.
fn resource(kind: &'static str) -> Resource {
    static PLURALS: LazyLock<Mutex<HashMap<&str, &str>>> = LazyLock::new(Mutex::default);
    let plural = *PLURALS.lock().entry(kind).or_insert_with(|| format!("{}s", kind.to_lowercase()).leak());
    Resource::namespaced(GROUP, VERSION, plural, kind)
}

async fn read_spec(shared: &Shared, resource: &Resource, key: &ObjectKey) -> Result<Json, Unresolved> {
    match shared.api.get::<Object>(resource, key).await {
        Ok(Some(object)) if let Some(problem) = object.problem => {
            Err(Unresolved::Failed(problem.to_string()))
        }
        Ok(Some(object)) if object.metadata.name.is_some() => Ok(object.spec),
        Ok(_) => Err(Unresolved::Failed(format!("{}.{GROUP} {:?} not found", resource.kind, key.name))),
        Err(error) => Err(Unresolved::Failed(error.to_string())),
    }
}

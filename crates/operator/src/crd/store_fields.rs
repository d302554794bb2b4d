//! Holds pushes and deletions through a store with an unknown field, which may change where a value goes.
//!
//! A newer CRD adds its defaults to every store, and a default keeps the earlier behaviour, so it holds nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coffer_model::ObjectRef;
use coffer_model::eso::API_VERSION;
use coffer_resolver::stores::{Store, WriteCheck};
use coffer_resolver::{CLUSTER_SECRET_STORES, Error, ErrorKind, SECRET_STORES};
use coffer_runtime::api::{Api, ApiError};
use coffer_types::time::Clock;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value as Json;

use super::fields::{ANY, Fields};

/// The least time between two reads of the installed CRDs' schemas. They are large, so they are read only for a store
/// whose unknown field would otherwise hold its pushes.
const RELOAD: Duration = Duration::from_secs(60);

/// Compares the unknown fields of stores with their defaults in the installed CRDs.
pub(crate) struct StoreFields {
    api: Api,
    clock: Arc<dyn Clock>,
    /// The specs of the stores that have an unknown field.
    pub(crate) specs: Mutex<BTreeMap<ObjectRef, Json>>,
    /// The schemas of the installed CRDs. The lock is held during a read, so that callers share its result.
    installed: tokio::sync::Mutex<Installed>,
}

#[derive(Default)]
struct Installed {
    schemas: Schemas,
    next_read: Duration,
    failure: Option<ApiError>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Schemas {
    #[serde(rename = "io.external-secrets.v1.SecretStore")]
    namespaced: Fields,
    #[serde(rename = "io.external-secrets.v1.ClusterSecretStore")]
    cluster: Fields,
}

/// The unknown fields of a store that are not known to have their defaults.
#[derive(Debug, thiserror::Error)]
#[error(
    "{store} sets {}, which Coffer does not know, so nothing is pushed or deleted through it; \
     remove the field or upgrade Coffer{}",
    Vec::from_iter(.paths.iter().map(String::as_str)).join(", "),
    .failure.as_ref().map(|error| format!(" (cannot read the CRD's defaults from /openapi/v3: {error})")).unwrap_or_default()
)]
pub(crate) struct Hold {
    store: ObjectRef,
    pub(crate) paths: BTreeSet<String>,
    failure: Option<ApiError>,
}

impl StoreFields {
    pub(crate) fn new(api: Api, clock: Arc<dyn Clock>) -> Self {
        Self { api, clock, specs: Mutex::default(), installed: tokio::sync::Mutex::default() }
    }

    /// Why nothing may be pushed or deleted through `store`, if it sets an unknown field. No request is sent for a
    /// store whose fields are all known.
    pub(crate) async fn hold(&self, store: &ObjectRef) -> Option<Hold> {
        let spec = self.specs.lock().get(store).cloned()?;
        let paths = |Schemas { namespaced, cluster }: &Schemas| {
            let schema = if store.kind == CLUSTER_SECRET_STORES.kind { cluster } else { namespaced };
            Fields::of(&SECRET_STORES).unknown_and_set(&spec, schema.member("spec").unwrap_or(&ANY))
        };

        let mut installed = self.installed.lock().await;
        if !paths(&installed.schemas).is_empty() && installed.next_read <= self.clock.monotonic() {
            match self.read_schemas().await {
                Ok(schemas) => {
                    installed.schemas = schemas;
                    installed.failure = None;
                }
                Err(error) => installed.failure = Some(error),
            }
            installed.next_read = self.clock.monotonic() + RELOAD;
        }

        let paths = paths(&installed.schemas);
        (!paths.is_empty()).then(|| Hold { store: store.clone(), paths, failure: installed.failure.clone() })
    }

    /// Reads the installed schemas of stores from the OpenAPI document. ESO's role may not read CRDs, but every
    /// account may read that.
    async fn read_schemas(&self) -> Result<Schemas, ApiError> {
        #[derive(Deserialize)]
        struct Document {
            components: Components,
        }
        #[derive(Deserialize)]
        struct Components {
            schemas: Schemas,
        }
        let request = http::Request::get(format!("/openapi/v3/apis/{API_VERSION}")).body(Vec::new());
        let request = request.map_err(|error| ApiError::unreachable(error.to_string()))?;
        Ok(self.api.request::<Document>(request).await?.components.schemas)
    }
}

#[async_trait]
impl WriteCheck for StoreFields {
    async fn check(&self, Store { key, .. }: &Store) -> Result<(), Error> {
        let hold = self.hold(&ObjectRef::new(key.kind(), &key.namespace, &key.name)).await;
        hold.map_or(Ok(()), |hold| Err(Error::caused_by(ErrorKind::StoreUnusable, "", hold)))
    }
}

//! Reads what a check evaluates. A request that fails is an observation too.

use std::collections::BTreeMap;

use coffer_model::eso::store::StoreKey;
use coffer_model::{Labels, Object};
use coffer_resolver::spec::ExternalSecret;
use coffer_resolver::stores::Store;
use coffer_resolver::{CLUSTER_SECRET_STORES, EXTERNAL_SECRETS, SECRET_STORES};
use coffer_runtime::api::{Api, ApiError, NAMESPACES, ObjectKey};
use coffer_types::time::{Clock, Timestamp};
use kube::Client;

use crate::crds::Crds;
use crate::held;
use crate::list::list;
use crate::operator::Operators;
use crate::permissions::Review;
use crate::report::{Affected, Commands};
use crate::webhook::Webhook;

/// Why there is no report.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The API server cannot be reached, or rejects the credentials.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// The namespace with this name does not exist.
    #[error("there is no namespace {0:?}")]
    NoNamespace(String),
}

/// The seconds within which a running operator gives a new object its first status.
const FIRST_STATUS_SECONDS: i64 = 60;

/// The state of an installation at one time.
pub(super) struct Observed {
    pub(super) now: Timestamp,
    /// Whether only one namespace was read.
    pub(super) is_one_namespace: bool,
    pub(super) commands: Commands,
    pub(super) crds: Crds,
    /// Whether the API server rejects writes for lack of space.
    pub(super) is_storage_full: bool,
    pub(super) operators: Operators,
    pub(super) reviews: Vec<Review>,
    /// The result of testing the webhook, or `None` if it was not tested.
    pub(super) webhook: Option<Webhook>,
    /// The labels of each namespace.
    pub(super) namespaces: Result<BTreeMap<String, Labels>, ApiError>,
    pub(super) secret_stores: Result<Stores, ApiError>,
    pub(super) cluster_stores: Result<Stores, ApiError>,
    /// The ExternalSecrets, except those that are being deleted.
    pub(super) external_secrets: Result<Vec<ExternalSecret>, ApiError>,
    /// The replaced credentials that are held. A hold is only a warning, so a failed list leaves this empty.
    pub(super) held: Vec<Affected>,
    /// When the operator has last checked each store, by its UID.
    pub(super) store_checks: BTreeMap<String, Timestamp>,
}

pub(super) type Stores = BTreeMap<StoreKey, ObservedStore>;

pub(super) struct ObservedStore {
    pub(super) store: Store,
    pub(super) created: Option<Timestamp>,
}

impl Observed {
    /// Reads `namespace`, or all namespaces if that is empty.
    ///
    /// # Errors
    /// If the API server cannot be reached, rejects the credentials, or does not have the namespace.
    pub(super) async fn read(
        client: &Client,
        namespace: &str,
        connection_flags: String,
        clock: &dyn Clock,
    ) -> Result<Self, Error> {
        let crds = Crds::read(client).await?;
        let (operators, namespaces, secret_stores, cluster_stores, external_secrets) = tokio::join!(
            Operators::read(client, clock),
            namespaces(client, namespace),
            list(client, &SECRET_STORES, namespace, |object| store(&object, false)),
            list(client, &CLUSTER_SECRET_STORES, "", |object| store(&object, true)),
            list(client, &EXTERNAL_SECRETS, namespace, external_secret),
        );
        // A mistyped namespace has no failing objects, so the check would pass if this were not an error.
        if !namespace.is_empty() && namespaces.as_ref().is_ok_and(BTreeMap::is_empty) {
            return Err(Error::NoNamespace(namespace.to_owned()));
        }

        Ok(Self {
            now: clock.now(),
            is_one_namespace: !namespace.is_empty(),
            commands: Commands { connection_flags },
            crds,
            is_storage_full: crate::storage::is_full(client).await,
            reviews: operators.reviews(client).await,
            operators,
            webhook: None,
            namespaces,
            secret_stores: secret_stores.map(Stores::from_iter),
            cluster_stores: cluster_stores.map(Stores::from_iter),
            external_secrets,
            held: list(client, &held::STATES, namespace, held::of).await.unwrap_or_default(),
            store_checks: BTreeMap::new(),
        })
    }

    /// The store of `key`, or `Ok(None)` if it does not exist.
    pub(super) fn store(&self, key: &StoreKey) -> Result<Option<&ObservedStore>, &ApiError> {
        let stores = if key.cluster { &self.cluster_stores } else { &self.secret_stores };
        Ok(stores.as_ref()?.get(key))
    }

    /// All stores that could be read.
    pub(super) fn stores(&self) -> impl Iterator<Item = &ObservedStore> {
        self.cluster_stores.iter().chain(&self.secret_stores).flat_map(Stores::values)
    }

    pub(super) fn namespace_labels(&self, namespace: &str) -> Option<&Labels> {
        self.namespaces.as_ref().ok()?.get(namespace)
    }

    /// Whether an object is so new that it may lack a status although the operator runs.
    pub(super) fn is_new(&self, created: Option<Timestamp>) -> bool {
        created.is_some_and(|created| self.now.as_second() - created.as_second() < FIRST_STATUS_SECONDS)
    }
}

pub(super) fn store(object: &Object, cluster: bool) -> Option<(StoreKey, ObservedStore)> {
    let store = Store::of(object, cluster)?;
    let created = object.metadata.creation_timestamp.as_ref().map(|time| time.0);
    Some((store.key.clone(), ObservedStore { store, created }))
}

pub(super) fn external_secret(object: Object) -> Option<ExternalSecret> {
    ExternalSecret::new(object, None, None).filter(|it| !it.deleting)
}

async fn namespaces(client: &Client, namespace: &str) -> Result<BTreeMap<String, Labels>, ApiError> {
    let labelled = |object: Object| Some((object.metadata.name?, object.metadata.labels.unwrap_or_default()));
    if namespace.is_empty() {
        return list(client, &NAMESPACES, "", labelled).await.map(BTreeMap::from_iter);
    }
    let found = Api::new(client.clone()).get(&NAMESPACES, &ObjectKey::new("", namespace)).await?;
    Ok(BTreeMap::from_iter(found.and_then(labelled)))
}

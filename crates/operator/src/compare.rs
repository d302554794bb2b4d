//! Compares a Secret with what its ExternalSecret would produce now, whichever operator wrote it.
//!
//! The stores' credentials are read with the caller's permissions. No value or digest leaves this module, no
//! object is written and no generator runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coffer_model::annotations::HASH_ANNOTATION;
use coffer_model::eso::store::StoreKey;
use coffer_model::secret::Secret;
use coffer_model::{Object, hash};
use coffer_providers::budget::Budget;
use coffer_providers::contract::{Ambient, SecretMap};
use coffer_runtime::api::{Api, ApiError, NAMESPACES, ObjectKey, Resource};
use coffer_runtime::events;
use coffer_runtime::informer::{Informer, Kept, Source};
use coffer_template::Engine;
use coffer_types::time::{Clock, Sleep, Timestamp};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::runtime::watcher::Event;
use serde_json::Value as Json;
use tokio_util::sync::CancellationToken;

use crate::external_secret::assemble::assemble;
use crate::external_secret::sources::TemplateSources;
use crate::external_secret::spec::{ExternalSecret, Spec};
use crate::external_secret::{budgeted, target};
use crate::reads::WINDOW;
use crate::shared::{CLUSTER_SECRET_STORES, SECRET_STORES, Shared};
use crate::watches::{keep_namespace, keep_store};
use crate::{OperatorConfig, Options};

/// The time for all reads of one ExternalSecret.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The time for logging out of the stores.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// A sync may be late by one more interval, within these bounds.
const GRACE: (Duration, Duration) = (Duration::from_secs(15), Duration::from_secs(300));

/// How a Secret differs from its source.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Comparison {
    /// The Secret's keys that a sync would change or remove.
    pub differing: BTreeSet<String>,
    /// The number of keys that a sync would add. A template can render their names from values.
    pub added: usize,
    /// The keys whose template uses randomness, the time or a generator.
    pub incomparable: BTreeSet<String>,
    /// The entries that their store does not have. Each starts with its path, such as `spec.data[0]`.
    pub absent: Vec<String>,
    /// Whether the absent entries make a sync fail. Nothing was compared then.
    pub blocked: bool,
    /// The current version of each remote key, where the store has versions.
    pub versions: BTreeMap<String, String>,
}

/// Reads the stores of the ExternalSecret `external` and compares the result with a Secret.
///
/// # Errors
/// The reason why a store or template could not be read.
pub fn run<'a>(
    mut config: OperatorConfig,
    ambient: Ambient,
    external: &'a Json,
    (metadata, data): (&ObjectMeta, &SecretMap),
) -> BoxFuture<'a, Result<Comparison, String>> {
    let mut secret = Secret::new("", "");
    (secret.metadata, secret.data) = (metadata.clone(), data.clone());
    config.enable_flood_gate = false;
    let api = Api::new(config.client.clone());
    let (recorder, _) = events::channel("trace", api.clone(), config.clock.clone());
    let options = Options { ambient: Some(ambient), pod_token: false, ..Options::default() };
    let shared = crate::share(&config, options, api, recorder);
    async move {
        let object = ExternalSecret::parse(external).ok_or("the ExternalSecret cannot be decoded")?;
        let other = Engine::new(Arc::new(OtherTime(config.clock)), config.random);
        let result = tokio::select! {
            result = shared.pool.budget(&object.key.namespace).scope(compare(&shared, &other, &object, &secret)) => result,
            () = shared.clock.sleep(TIMEOUT) => Err(format!("no response within {} s", TIMEOUT.as_secs())),
        };
        tokio::select! {
            () = shared.manager.close() => {}
            () = shared.clock.sleep(CLOSE_TIMEOUT) => {}
        }
        result
    }
    .boxed()
}

/// Whether the periodic refresh of the ExternalSecret `external` should have happened well before `now`.
pub fn is_overdue(external: &Json, now: Timestamp) -> bool {
    let Some(ExternalSecret { spec: Ok(spec), status, .. }) = ExternalSecret::parse(external) else {
        return false;
    };
    let Ok(earlier) = now.checked_sub(spec.interval.clamp(GRACE.0, GRACE.1)) else { return false };
    let due = status.refresh_time.and_then(|last| last.checked_add(spec.interval).ok());
    let blocked = |time| spec.windows.as_ref().is_some_and(|windows| windows.blocked_for(time).is_some());
    spec.is_periodic() && due.is_some_and(|due| due < earlier) && !blocked(now) && !blocked(earlier)
}

/// Whether a Secret's data differs from what an operator last wrote. `None` if no operator marked it.
pub fn is_edited(metadata: &ObjectMeta, data: &SecretMap) -> Option<bool> {
    let written = metadata.annotations.as_ref()?.get(HASH_ANNOTATION)?;
    let actual = hash::data_hash(data);
    // A hash of another length was made with another algorithm.
    Some(written.len() == actual.len() && *written != actual)
}

async fn compare(
    shared: &Shared,
    other: &Engine,
    object: &ExternalSecret,
    secret: &Secret,
) -> Result<Comparison, String> {
    let spec: &Spec = object.spec.as_deref().map_err(String::clone)?;
    for key in object.stores() {
        load_store(shared, &key, &object.key.namespace).await.map_err(|error| error.message)?;
    }
    let assembled = match assemble(shared, object, spec, WINDOW, None).await {
        Ok(assembled) => assembled,
        Err(failure) if failure.missing.is_empty() => return Err(failure.text),
        Err(failure) => {
            return Ok(Comparison { absent: failure.missing, blocked: true, ..Comparison::default() });
        }
    };
    let versions = assembled.versions.annotation().and_then(|text| serde_json::from_str(&text).ok());
    let mut found = Comparison {
        absent: assembled.absent,
        versions: versions.unwrap_or_default(),
        ..Comparison::default()
    };
    let sources = match &spec.target.template {
        Some(_) if spec.has_generators() => {
            found.incomparable.extend(secret.data.keys().filter(|_| !assembled.data.is_empty()).cloned());
            return Ok(found);
        }
        Some(template) => TemplateSources::load(&shared.api, &object.key.namespace, template).await?,
        None => TemplateSources::default(),
    };
    let wanted =
        budgeted::content(object, spec, assembled.data.clone(), &sources, &shared.engine).await?.data;
    // A sync renders once, so the second time has a budget of its own.
    let again = budgeted::content(object, spec, assembled.data, &sources, other);
    let again = Budget::current().for_rehearsal().scope(again).await?.data;
    for (key, value) in &wanted {
        match secret.data.get(key) {
            None => found.added += 1,
            Some(held) if held == value => {}
            Some(_) if again.get(key) == Some(value) => found.differing.extend([key.clone()]),
            Some(_) => found.incomparable.extend([key.clone()]),
        }
    }
    if !spec.has_generators() {
        let own = target::own_keys(object, spec, secret);
        found.differing.extend(own.into_iter().filter(|key| !wanted.contains_key(key)));
    }
    Ok(found)
}

/// Caches one store, of any controller class. A missing store fails when it is read.
async fn load_store(shared: &Shared, key: &StoreKey, namespace: &str) -> Result<(), ApiError> {
    let (resource, cache) = match key.cluster {
        true => (CLUSTER_SECRET_STORES, &shared.caches.cluster_stores),
        false => (SECRET_STORES, &shared.caches.secret_stores),
    };
    let name = ObjectKey::new(&key.namespace, &key.name);
    let mut store: Option<Object> = shared.api.get(&resource, &name).await?;
    if store.is_none() {
        store = shared.api.get(&Resource { version: "v1beta1", ..resource }, &name).await?;
    }
    let Some(mut store) = store.and_then(keep_store) else { return Ok(()) };
    store.object.class.clear();
    if key.cluster && !store.object.admits.is_empty() {
        let namespace = shared.api.get(&NAMESPACES, &ObjectKey::new("", namespace)).await?;
        insert(shared, &shared.caches.namespaces, namespace.and_then(keep_namespace)).await;
    }
    insert(shared, cache, Some(store)).await;
    Ok(())
}

async fn insert<T>(shared: &Shared, cache: &Informer<T>, kept: Option<Kept<T>>) {
    let source = Source { plural: "", events: futures::stream::iter(vec![Ok(Event::Apply(kept))]) };
    cache.run(source, |kept| kept, |_| {}, &*shared.clock, CancellationToken::new()).await;
}

/// A clock in which every field of the date differs, to detect templates that use the time.
struct OtherTime(Arc<dyn Clock>);

impl Clock for OtherTime {
    fn now(&self) -> Timestamp {
        self.0.now().checked_sub(Duration::from_secs(400 * 86_400 + 3661)).unwrap_or_default()
    }

    fn monotonic(&self) -> Duration {
        self.0.monotonic()
    }

    fn sleep(&self, duration: Duration) -> Sleep {
        self.0.sleep(duration)
    }
}

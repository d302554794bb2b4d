//! Validates SecretStores and ClusterSecretStores, and reports the result in their status.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coffer_model::Object;
use coffer_model::eso::API_VERSION;
use coffer_model::eso::store::StoreKey;
use coffer_providers::budget::Budget;
use coffer_providers::client::ignored_variables;
use coffer_providers::contract::{Author, Capabilities, Maintenance, ProviderError, StoreMethod, Validation};
use coffer_providers::{catalog, reliance};
use coffer_resolver::spec::ExternalSecret;
use coffer_resolver::stores::Store;
use coffer_resolver::{CLUSTER_SECRET_STORES, SECRET_STORES};
use coffer_runtime::api::ObjectKey;
use coffer_runtime::events::{Reference, Severity};
use coffer_runtime::informer::Change;
use coffer_runtime::queue::{Outcome, Urgency, Work, WorkQueue};
use parking_lot::Mutex;
use serde_json::json;

use crate::api::conditions::{appended_cause, set_condition};
use crate::api::object::{reference, requests_refresh};
use crate::context::caches::SecretMeta;
use crate::context::shared::{FIELD_MANAGER, Shared};

const IGNORE_MAINTENANCE: &str = "external-secrets.io/ignore-maintenance-checks";

/// The queue of stores; each is a lane of its own, so that a slow one delays no other.
pub(crate) type Queue = WorkQueue<StoreKey, StoreKey>;

/// The controller of both SecretStores and ClusterSecretStores.
pub(crate) struct Controller {
    shared: Arc<Shared>,
    queue: Arc<Queue>,
    /// For each Secret, the stores that have their credentials in it.
    users: Mutex<HashMap<ObjectKey, BTreeSet<StoreKey>>>,
    /// Whether the installed CRD has dropped `status.fineCapabilities` from the last write. Those of ESO 2 do.
    drops_methods: AtomicBool,
}

/// The result of validating a store, with upstream's condition and event.
#[derive(Debug, PartialEq, Eq)]
struct Verdict {
    /// The status, the reason and the message of the Ready condition.
    ready: (bool, &'static str, &'static str),
    /// The event's severity and text.
    event: (Severity, String),
    capabilities: Option<Capabilities>,
    /// Whether the validation has failed, and so is retried after a back-off.
    failed: bool,
    /// The Cargo feature that would add the store's provider.
    feature: Option<String>,
}

impl Controller {
    pub(crate) fn new(shared: Arc<Shared>, queue: Arc<Queue>) -> Self {
        if let Some(ambient) = &shared.settings.ambient {
            let ignored = ignored_variables(ambient.environment.variables());
            if !ignored.is_empty() {
                tracing::warn!("some environment variables have no effect: {}", ignored.join("; "));
            }
        }
        Self { shared, queue, users: Mutex::default(), drops_methods: AtomicBool::new(false) }
    }

    /// Queues a store that has changed and expires its connections, unless only its status has changed.
    pub(crate) fn changed(&self, change: &Change<'_, Store>) {
        let urgency = match (&change.old, &change.new) {
            (_, None) => Urgency::Deletion,
            (None, Some(_)) => Urgency::Fresh,
            (Some(old), Some(new)) => {
                let same = old.uid == new.uid
                    && old.generation == new.generation
                    && old.labels == new.labels
                    && old.annotations == new.annotations
                    && old.deleting == new.deleting;
                if same {
                    return;
                }
                Urgency::Fresh
            }
        };
        if let Some(store) = &change.new {
            self.shared.resolver.connections.expire(&store.key);
        }
        if let Some(store) = change.new.as_ref().or(change.old.as_ref()) {
            self.queue.add(store.key.clone(), store.key.clone(), urgency);
        }
    }

    /// Queues the stores whose credentials are in a Secret that has changed.
    pub(crate) fn secret_changed(&self, change: &Change<'_, SecretMeta>) {
        let users = self.users.lock().get(change.key).cloned().unwrap_or_default();
        for user in users {
            self.queue.add(user.clone(), user, Urgency::Fresh);
        }
    }

    /// After a requested refresh, the failed stores of an ExternalSecret are validated at once, which releases
    /// their other users too.
    pub(crate) fn user_changed(&self, change: &Change<'_, ExternalSecret>) {
        let (Some(old), Some(new)) = (&change.old, &change.new) else { return };
        if !requests_refresh(&old.annotations, &new.annotations) {
            return;
        }
        let settings = &self.shared.settings;
        for key in new.stores() {
            let is_validated = if key.cluster { settings.cluster_stores } else { settings.secret_stores };
            if is_validated && self.shared.store(&key).is_some_and(|store| !store.is_ready()) {
                self.queue.add(key.clone(), key, Urgency::Fresh);
            }
        }
    }

    /// Reconciles one store within its namespace's resource limits, and records how long that took.
    pub(crate) async fn reconcile(self: Arc<Self>, work: Work<StoreKey>) -> Outcome {
        let started = self.shared.clock.monotonic();
        let outcome = tokio::select! {
            biased;
            () = work.cancelled.cancelled() => Outcome::Done,
            outcome = self.shared.resolver.pool.budget(&work.key.namespace).scope(self.pass(&work.key)) => outcome,
        };
        let (name, namespace) = (&work.key.name, &work.key.namespace);
        if self.shared.store(&work.key).is_some() {
            let took = self.shared.clock.monotonic().saturating_sub(started);
            self.metrics(&work.key).took(name, namespace, took);
        }
        outcome
    }

    fn metrics(&self, key: &StoreKey) -> &crate::context::metrics::KindMetrics {
        let metrics = &self.shared.metrics;
        if key.cluster { &metrics.cluster_secret_store } else { &metrics.secret_store }
    }

    /// Validates the cached store, and reports the result in events and in its status. If the store is gone, drops
    /// what is cached about it.
    async fn pass(&self, key: &StoreKey) -> Outcome {
        let kind = if key.cluster { CLUSTER_SECRET_STORES.kind } else { SECRET_STORES.kind };
        let object = ObjectKey::new(&key.namespace, &key.name);
        let Some(store) = self.shared.store(key) else {
            self.shared.resolver.connections.forget(key).await;
            self.shared.probes.forget(kind, &object);
            self.metrics(key).forget(&key.name, &key.namespace);
            self.users.lock().retain(|_, users| {
                users.remove(key);
                !users.is_empty()
            });
            return Outcome::Done;
        };
        if !self.shared.is_ours(&store) {
            return Outcome::Done;
        }
        let interval = match &store.refresh_interval {
            Ok(interval) => interval.unwrap_or(self.shared.settings.store_requeue_interval),
            Err(why) => {
                tracing::warn!(store = %key, error = why.to_string(), "invalid refreshInterval in a store");
                return Outcome::Retry;
            }
        };

        // Validate the store. Also note whether it would work in an isolated namespace, and enter it in `users` under
        // each Secret with its credentials, so that a change of that Secret validates it again.
        self.shared.note_store(&store).await;
        let verdict = self.validate(&store).await;
        for secret in self.shared.resolver.connections.credentials_of(key).await {
            self.users.lock().entry(secret).or_default().insert(key.clone());
        }

        // Report the verdict in events, the metrics and the log.
        let (_, reason, _) = verdict.ready;
        let (severity, text) = &verdict.event;
        self.event(&store, *severity, reason, text);
        self.warn_about_maintenance(&store);
        if let Some(warning) = &store.retry_warning {
            self.event(&store, Severity::Warning, "InvalidRetrySettings", warning);
        }
        if !verdict.failed {
            self.shared.probes.syncs.succeeded(&crate::context::probes::subject(kind, &object));
        } else if self.shared.probes.sync_failed(kind, &object, text) {
            tracing::warn!(store = %key, error = text, "a store could not be validated");
        }

        // Write the status, and schedule a retry or the next validation.
        let written = self.write(&store, &verdict).await;
        match written.inspect(|()| crate::api::object::updated(&self.shared, kind, &object)) {
            Ok(()) if verdict.failed => Outcome::Retry,
            Ok(()) => {
                Outcome::After(crate::context::schedule::period(key, interval, self.shared.clock.now()))
            }
            Err(outcome) => outcome,
        }
    }

    /// Checks the store's spec, and then its login.
    async fn validate(&self, store: &Store) -> Verdict {
        let (provider, spec) = match self.shared.resolver.connections.provider(store) {
            Ok(found) => found,
            Err(error) => {
                let feature = store.provider.as_ref().ok().and_then(|(key, _)| catalog::feature(key));
                return Verdict { feature, ..verdict(Err(Failed::Connect(error)), None) };
            }
        };
        let scope = coffer_providers::contract::Scope {
            cluster: store.key.cluster,
            store: store.key.name.clone(),
            namespace: store.key.namespace.clone(),
        };
        let capabilities = Some(provider.capabilities());
        let is_referent = provider.is_referent(&spec, &scope);
        let forbidden_address = self.forbidden_address(store, provider.address(&spec));

        // A spec can have patterns to compile.
        let checked = Budget::current().run(move |_| provider.check(&spec, &scope)).await;
        if let Err(error) = checked.map_err(ProviderError::from).flatten() {
            return verdict(Err(Failed::Validate(error)), capabilities);
        }
        if is_referent {
            // Its credentials are in the namespace of whoever uses it, so there is nothing to log in with yet.
            return verdict(Ok(Validation::Unknown), capabilities);
        }
        let validation = self.validate_login(store).await.and_then(|validation| {
            forbidden_address.map_or(Ok(validation), |error| Err(Failed::Validate(error)))
        });
        verdict(validation, capabilities)
    }

    /// The error for a store whose namespace may not reach its `address`. Many validations send no request, and so
    /// would not find that out.
    fn forbidden_address(&self, store: &Store, address: Option<String>) -> Option<ProviderError> {
        let is_isolated = !store.key.cluster && self.shared.is_isolated(&store.key.namespace);
        let address = address.filter(|it| is_isolated && reliance::is_local(it))?;
        let advice = Author::Isolated.local_address_advice();
        Some(ProviderError::config(format!("{address} is a local address of the operator; {advice}")))
    }

    /// Validates the store with its cached client, which is kept if it works. Otherwise it logs in again, and only
    /// that result can fail the store.
    async fn validate_login(&self, store: &Store) -> Result<Validation, Failed> {
        let connections = &self.shared.resolver.connections;
        let mut failed = None;
        if let Ok(kept) = connections.connect(store, "", false).await {
            match kept.client.validate().await {
                Ok(validation) => return Ok(validation),
                Err(error) => failed = Some((kept, error)),
            }
        }
        let fresh = connections.connect(store, "", true).await.map_err(Failed::Connect)?;
        match failed {
            Some((kept, error)) if Arc::ptr_eq(&kept.client, &fresh.client) => Err(Failed::Validate(error)),
            _ => fresh.client.validate().await.map_err(Failed::Validate),
        }
    }

    /// Records an event if the store's provider is unmaintained or deprecated, unless an annotation turns that off.
    fn warn_about_maintenance(&self, store: &Store) {
        if store.annotations.contains_key(IGNORE_MAINTENANCE) {
            return;
        }
        let Ok((provider, _)) = self.shared.resolver.connections.provider(store) else { return };
        let (reason, text) = match provider.maintenance() {
            Maintenance::Maintained => return,
            Maintenance::NotMaintained => (
                "StoreUnmaintained",
                "store isn't currently maintained. Please plan and prepare accordingly.",
            ),
            Maintenance::Deprecated => (
                "StoreDeprecated",
                "store is deprecated and will be removed on the next minor release. Please plan and prepare accordingly.",
            ),
        };
        self.event(store, Severity::Warning, reason, text);
    }

    /// Patches the store's status with `verdict`, unless it has that already. The error is the outcome of the
    /// reconcile.
    async fn write(&self, store: &Store, verdict: &Verdict) -> Result<(), Outcome> {
        // Build the Ready condition, and export it as a metric. A failure's message gets its cause: a missing Cargo
        // feature, or the text of the verdict's event.
        let (ready, reason, message) = verdict.ready;
        let message = match &verdict.feature {
            Some(feature) => {
                format!("{message}: this build lacks the Cargo feature coffer-providers/{feature}")
            }
            None if verdict.failed => format!("{message}{}", appended_cause(&verdict.event.1)),
            None => message.to_owned(),
        };
        let conditions =
            set_condition(&store.conditions, "Ready", (ready, reason, &message), self.shared.clock.now());
        let (name, namespace) = (&store.key.name, &store.key.namespace);
        for condition in &conditions {
            self.metrics(&store.key).condition(name, namespace, condition);
        }

        // Patch only what has changed.
        let mut status = json!({});
        if conditions != store.conditions {
            status["conditions"] = json!(conditions);
        }
        if let Some(capabilities) = verdict.capabilities.map(Capabilities::as_str)
            && capabilities != store.capabilities
        {
            status["capabilities"] = capabilities.into();
        }
        let has_changed = status.as_object().is_some_and(|fields| !fields.is_empty());
        let methods = verdict.capabilities.and_then(|_| self.methods(store));
        let methods = methods.filter(|methods| *methods != store.methods);
        match &methods {
            Some(methods) if has_changed || !self.drops_methods.load(Ordering::Relaxed) => {
                status["fineCapabilities"] = json!(methods);
            }
            _ if has_changed => {}
            _ => return Ok(()),
        }

        let resource = if store.key.cluster { &CLUSTER_SECRET_STORES } else { &SECRET_STORES };
        let key = ObjectKey::new(namespace.clone(), name.clone());
        let body = json!({"metadata": {"uid": store.uid}, "status": status});
        let response: Result<Object, _> =
            self.shared.api.merge_patch(resource, &key, "status", &body, FIELD_MANAGER).await;
        match response {
            // The watch delivers the new status, which queues the ExternalSecrets that waited for it.
            Ok(written) => {
                if methods.is_some() {
                    let is_dropped = written.status["fineCapabilities"].is_null();
                    self.drops_methods.store(is_dropped, Ordering::Relaxed);
                }
                Ok(())
            }
            Err(error) if error.is_not_found() => Err(Outcome::Done),
            Err(error) => {
                Err(crate::api::object::retry(&self.shared, &reference(resource, &key, &store.uid), &error))
            }
        }
    }

    /// The store's `status.fineCapabilities`.
    fn methods(&self, store: &Store) -> Option<Vec<&'static str>> {
        let (provider, spec) = self.shared.resolver.connections.provider(store).ok()?;
        Some(StoreMethod::of(&*provider, &spec).into_iter().map(StoreMethod::as_str).collect())
    }

    fn event(&self, store: &Store, severity: Severity, reason: &str, message: &str) {
        let about = Reference {
            api_version: API_VERSION.to_owned(),
            kind: store.key.kind().to_owned(),
            namespace: store.key.namespace.clone(),
            name: store.key.name.clone(),
            uid: store.uid.clone(),
            resource_version: store.resource_version.clone(),
        };
        let source = if store.key.cluster { "cluster-secret-store" } else { "secret-store" };
        self.shared.recorder.with_source(source).record(&about, severity, reason, message);
    }
}

/// The step at which the validation of a store has failed.
enum Failed {
    Connect(ProviderError),
    Validate(ProviderError),
}

/// Maps the `result` of a validation to the condition and the event that upstream reports for it.
fn verdict(result: Result<Validation, Failed>, capabilities: Option<Capabilities>) -> Verdict {
    let failed = |message, error: ProviderError| Verdict {
        ready: (false, "InvalidProviderConfig", message),
        event: (Severity::Warning, error.to_string()),
        capabilities: None,
        failed: true,
        feature: None,
    };
    match result {
        Ok(Validation::Ready | Validation::Unknown) => Verdict {
            ready: (true, "Valid", "store validated"),
            event: (Severity::Normal, "store validated".to_owned()),
            capabilities,
            failed: false,
            feature: None,
        },
        Ok(Validation::Undetermined(why)) => Verdict {
            ready: (true, "ValidationUnknown", "could not determine validation status"),
            event: (Severity::Warning, why),
            capabilities: None,
            failed: false,
            feature: None,
        },
        Err(Failed::Connect(error)) => failed("unable to create client", error),
        Err(Failed::Validate(error)) => failed("unable to validate store", error),
    }
}

/// The default of `--store-requeue-interval`.
pub(crate) const DEFAULT_REQUEUE: Duration = Duration::from_secs(300);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdicts_are_upstreams() {
        let write = Some(Capabilities::ReadWrite);
        let error = || ProviderError::auth("permission denied");
        let cases = [
            (Ok(Validation::Ready), (true, "Valid", "store validated"), write, false),
            (Ok(Validation::Unknown), (true, "Valid", "store validated"), write, false),
            (
                Ok(Validation::Undetermined("x".to_owned())),
                (true, "ValidationUnknown", "could not determine validation status"),
                None,
                false,
            ),
            (
                Err(Failed::Connect(error())),
                (false, "InvalidProviderConfig", "unable to create client"),
                None,
                true,
            ),
            (
                Err(Failed::Validate(error())),
                (false, "InvalidProviderConfig", "unable to validate store"),
                None,
                true,
            ),
        ];
        for (result, ready, capabilities, failed) in cases {
            let verdict = verdict(result, write);
            assert_eq!((verdict.ready, verdict.capabilities, verdict.failed), (ready, capabilities, failed));
        }
    }
}

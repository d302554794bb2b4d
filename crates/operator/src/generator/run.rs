//! The generators of one refresh, as a transaction.

use std::sync::Arc;

use coffer_providers::contract::SecretMap;
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_runtime::events::Reference;
use coffer_types::time::{Timestamp, rfc3339};
use serde::de::IgnoredAny;
use serde_json::{Value as Json, json};

use super::Resolved;
use super::state::{FINALIZER, GENERATOR_STATES, OWNER_KEY_LABEL};
use crate::hash;
use crate::shared::{FIELD_MANAGER, Shared};

/// Runs generators for one ExternalSecret or PushSecret. End it with `commit` or `rollback`.
pub(crate) struct Run {
    shared: Arc<Shared>,
    owner: Reference,
    /// The state keys whose older states are superseded.
    keys: Vec<String>,
    issued: Vec<Issued>,
}

/// A result that needs cleanup.
struct Issued {
    key: String,
    by: Resolved,
    state: Json,
}

impl Run {
    pub(crate) fn new(shared: &Arc<Shared>, owner: Reference) -> Self {
        Self { shared: shared.clone(), owner, keys: Vec::new(), issued: Vec::new() }
    }

    /// Generates new values. `key` distinguishes the generators of one owner.
    pub(crate) async fn generate(&mut self, resolved: &Resolved, key: &str) -> Result<SecretMap, String> {
        let context = self.shared.manager.generator_context(&self.owner.namespace);
        let generated = resolved.generator.generate(&resolved.resource["spec"], &context).await;
        let generated = generated.map_err(|error| error.to_string())?;
        self.supersede(key);
        self.issued.extend(generated.state.map(|state| Issued {
            key: key.to_owned(),
            by: resolved.clone(),
            state,
        }));
        Ok(generated.data)
    }

    /// Makes `commit` retire the older states of `key`.
    pub(crate) fn supersede(&mut self, key: &str) {
        if !self.shared.caches.generator_states.is_empty() {
            self.keys.push(key.to_owned());
        }
    }

    /// Records the new states, and schedules the cleanup of all but the one before each.
    pub(crate) async fn commit(self) -> Result<(), String> {
        let failed = |error: ApiError| format!("error committing generator state: {error}");
        let superseded: Vec<ObjectKey> = self.keys.iter().flat_map(|key| self.superseded(key)).collect();
        for issued in &self.issued {
            self.record(issued, None).await.map_err(failed)?;
        }
        for key in superseded {
            let deadline = self.shared.clock.now().checked_add(self.shared.options.generator_gc_grace_period);
            let patch =
                json!({"spec": {"garbageCollectionDeadline": rfc3339(deadline.unwrap_or(Timestamp::MAX))}});
            match self
                .shared
                .api
                .merge_patch::<IgnoredAny>(&GENERATOR_STATES, &key, "", &patch, FIELD_MANAGER)
                .await
            {
                Err(error) if !error.is_not_found() => return Err(failed(error)),
                _ => {}
            }
        }
        Ok(())
    }

    /// Cleans up what was generated but never used. The GeneratorState controller retries a failed cleanup.
    pub(crate) async fn rollback(self) {
        for issued in &self.issued {
            let context = self.shared.manager.generator_context(&self.owner.namespace);
            if issued
                .by
                .generator
                .cleanup(&issued.by.resource["spec"], &issued.state, &context)
                .await
                .is_err()
                && let Err(error) = self.record(issued, Some(self.shared.clock.now())).await
            {
                let (name, namespace) = (&self.owner.name, &self.owner.namespace);
                tracing::warn!(name, namespace, %error, "cannot schedule the cleanup of an unused credential");
            }
        }
    }

    /// The states of `key` without a deadline, except the newest: pods may still use that one.
    fn superseded(&self, key: &str) -> Vec<ObjectKey> {
        let owner_key = self.owner_key(key);
        let mut live = self.shared.caches.generator_states.select(&self.owner.namespace, |key, state| {
            (state.owner_key == owner_key && state.deadline.is_none()).then(|| (state.created, key.clone()))
        });
        live.sort();
        live.pop();
        live.into_iter().map(|(_, key)| key).collect()
    }

    async fn record(&self, issued: &Issued, deadline: Option<Timestamp>) -> Result<(), ApiError> {
        if !self.shared.options.generator_state {
            return Ok(());
        }
        let Reference { api_version, kind, namespace, name, uid, .. } = &self.owner;
        let mut body = json!({
            "apiVersion": GENERATOR_STATES.api_version(),
            "kind": GENERATOR_STATES.kind,
            "metadata": {
                "generateName": format!("gen-{}-{name}-", kind.to_lowercase()),
                "labels": {OWNER_KEY_LABEL: self.owner_key(&issued.key)},
                "finalizers": [FINALIZER],
                "ownerReferences": [{"apiVersion": api_version, "kind": kind, "name": name, "uid": uid}],
            },
            "spec": {"resource": issued.by.resource, "state": issued.state},
        });
        if let Some(deadline) = deadline {
            body["spec"]["garbageCollectionDeadline"] = rfc3339(deadline).into();
        }
        let key = ObjectKey::new(namespace, "");
        self.shared
            .api
            .create::<IgnoredAny>(&GENERATOR_STATES, &key, "", &body, FIELD_MANAGER)
            .await
            .map(drop)
    }

    fn owner_key(&self, key: &str) -> String {
        let Reference { kind, namespace, name, .. } = &self.owner;
        hash::text_hash(&format!("{kind}-{namespace}-{name}-{key}"))
    }
}

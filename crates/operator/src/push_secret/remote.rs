//! Writes and deletions in one store.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use coffer_providers::contract::{Push, PushRef, SecretWriter, SourceSecret};
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::entries::Write;
use super::spec::{Entry, UpdatePolicy};
use crate::shared::Shared;
use crate::store::StoreKey;

/// Serializes access to a remote secret. Writing a property reads the secret first, and several stores may
/// lead to the same backend.
#[derive(Default)]
pub(super) struct Locks(parking_lot::Mutex<HashMap<String, Weak<Mutex<()>>>>);

impl Locks {
    async fn acquire(&self, name: String) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.0.lock();
            locks.retain(|_, lock| 0 < lock.strong_count());
            let lock = locks.get(&name).and_then(Weak::upgrade).unwrap_or_default();
            locks.insert(name, Arc::downgrade(&lock));
            lock
        };
        lock.lock_owned().await
    }
}

pub(super) struct Remote<'a> {
    name: &'a str,
    /// The provider and its address.
    backend: String,
    writer: Arc<dyn SecretWriter>,
    locks: &'a Locks,
}

impl<'a> Remote<'a> {
    pub(super) async fn open(
        shared: &Shared,
        locks: &'a Locks,
        key: &'a StoreKey,
        namespace: &str,
    ) -> Result<Self, String> {
        let store = shared.usable_store(key, namespace)?;
        let (provider, spec) = shared.manager.provider(&store).map_err(|error| error.to_string())?;
        let backend = format!("{} {}", provider.key(), provider.address(&spec).unwrap_or_default());
        let writer = shared.manager.writer(&store, namespace).await.map_err(|error| error.to_string())?;
        Ok(Self { name: &key.name, backend, writer, locks })
    }

    pub(super) async fn write(
        &self,
        source: &SourceSecret,
        write: &Write<'_>,
        policy: UpdatePolicy,
    ) -> Result<(), String> {
        write.check_key()?;
        let (remote, _guard) = self.lock(&write.entry).await;
        if policy == UpdatePolicy::IfNotExists {
            let exists = self.writer.exists(&remote).await;
            if exists.map_err(|error| format!("could not verify if secret exists in store: {error}"))? {
                return Ok(());
            }
        }
        let (secret, secret_key) = (write.secret(source), &write.entry.route.secret_key);
        let push =
            Push { secret: &secret, secret_key, remote: &remote, metadata: write.entry.metadata.as_ref() };
        self.writer.push(&push).await.map_err(|error| {
            format!("could not write remote ref {secret_key} to target secretstore {}: {error}", self.name)
        })
    }

    pub(super) async fn delete(&self, entry: &Entry) -> Result<(), String> {
        let (remote, _guard) = self.lock(entry).await;
        self.writer.delete(&remote).await.map_err(|error| error.to_string())
    }

    async fn lock(&self, entry: &Entry) -> (PushRef, OwnedMutexGuard<()>) {
        let destination = entry.route.remote_ref.clone();
        let guard = self.locks.acquire(format!("{} {}", self.backend, destination.remote_key)).await;
        (PushRef { key: destination.remote_key, property: destination.property }, guard)
    }
}

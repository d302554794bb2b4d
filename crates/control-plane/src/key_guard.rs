//! The guards of every running server: no reload makes stored data unreadable, and no Secret is written under a key
//! that differs from the stored Secrets' key of that name.

use std::sync::Arc;
use std::time::Duration;

use coffer_config::encryption::Transformers;
use coffer_crypto::Transformer;
use coffer_keys::at_rest::{AtRestError, lost_copy};
use coffer_keys::audit::key_guard::KeyGuard;
use coffer_server::encryption::{Encryption, Vet};
use coffer_server::health::HealthCheck;
use coffer_store::clusters::Clusters;
use coffer_store::stored_resource::StoredResource;
use coffer_types::time::Clock;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// How often a server checks again whether stored Secrets use a different key under the name of its key for new writes.
/// The conflict ends when those Secrets are gone.
const RECHECK: Duration = Duration::from_secs(5);

/// Blocks writes of Secrets while stored Secrets use a different key under the name of the key for new writes.
/// Otherwise servers that share the store could not read each other's Secrets.
pub(crate) struct Guard {
    current: Mutex<Arc<KeyGuard>>,
    /// Notified each time that [`Self::run`] finds that Secrets may be written.
    clear: Notify,
    clusters: Clusters,
    prefix: String,
    clock: Arc<dyn Clock>,
}

/// Why a reloaded configuration may not decrypt everything that the present one does.
#[derive(Debug, thiserror::Error)]
enum Unreadable {
    #[error(
        "no provider in the file decrypts {0}: keep the one that it is stored under (identity, for plaintext) after the \
         new one until `coffer keys migrate` has finished"
    )]
    Object(String),
    #[error(transparent)]
    Unchecked(#[from] AtRestError),
}

impl Guard {
    /// Creates the guard, and the transformers for the storage. They encrypt no Secret until [`Self::run`] has checked
    /// the key.
    pub(crate) fn new(
        clusters: &Clusters,
        prefix: &str,
        transformers: Arc<Transformers>,
        clock: &Arc<dyn Clock>,
    ) -> (Arc<Self>, coffer_store::Transformers) {
        let secrets = Arc::new(KeyGuard::unchecked(transformers.transformer_for("", "secrets")));
        let guard = Self {
            current: Mutex::new(secrets.clone()),
            clear: Notify::new(),
            clusters: clusters.clone(),
            prefix: prefix.to_owned(),
            clock: clock.clone(),
        };
        (Arc::new(guard), by_resource(transformers, secrets))
    }

    /// Builds the check that rejects a reloaded configuration if it loses an object that `encryption` decrypts, or if
    /// stored Secrets use a different key under the name of its key for new writes.
    pub(crate) fn vet(self: Arc<Self>, encryption: Arc<Encryption>) -> Vet {
        Box::new(move |next| {
            let guard = self.clone();
            let present = encryption.current().transformers();
            Box::pin(async move {
                guard.keep_readable(&present, &next).await.map_err(|error| error.to_string())?;
                guard.verify(&KeyGuard::new(next.transformer_for("", "secrets"))).await
            })
        })
    }

    /// Fails if `next` does not decrypt a stored object that `present` does, or if that cannot be checked.
    async fn keep_readable(&self, present: &Transformers, next: &Transformers) -> Result<(), Unreadable> {
        for kv in self.clusters.all() {
            if let Some(key) = lost_copy(&**kv, present, next, &self.prefix).await? {
                return Err(Unreadable::Object(key));
            }
        }
        Ok(())
    }

    /// Starts guarding the key with which a reloaded configuration encrypts new Secrets, and returns the transformers
    /// for the storage.
    pub(crate) fn replace(&self, transformers: Arc<Transformers>) -> coffer_store::Transformers {
        let secrets = Arc::new(KeyGuard::new(transformers.transformer_for("", "secrets")));
        *self.current.lock() = secrets.clone();
        by_resource(transformers, secrets)
    }

    /// Compares the key for new writes with the stored Secrets at startup, and again for as long as they use a
    /// different key of the same name. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut logged = None;
        loop {
            let key = self.key();
            let error = if key.conflict().is_some() { self.verify(&key).await.err() } else { None };
            match &error {
                None => self.clear.notify_one(),
                Some(_) if error == logged => {}
                Some(error) => tracing::error!(error, "this server is not ready and writes no Secrets"),
            }
            logged = error;
            self.clock.sleep(RECHECK).await;
        }
    }

    /// Waits until Secrets can be written.
    pub(crate) async fn cleared(&self) {
        while self.key().conflict().is_some() {
            self.clear.notified().await;
        }
    }

    fn key(&self) -> Arc<KeyGuard> {
        self.current.lock().clone()
    }

    /// Fails if stored Secrets use a different key under the name of `key`, or if that cannot be checked.
    async fn verify(&self, key: &KeyGuard) -> Result<(), String> {
        let kv = self.clusters.of(StoredResource::SECRETS);
        key.check(&**kv, &self.prefix).await.map_err(|error| error.to_string())?.map_or(Ok(()), Err)
    }
}

/// Returns transformers that use `secrets` for Secrets, and `transformers` for every other resource.
fn by_resource(transformers: Arc<Transformers>, secrets: Arc<dyn Transformer>) -> coffer_store::Transformers {
    Box::new(move |group: &str, resource: &str| match (group, resource) {
        ("", "secrets") => secrets.clone(),
        _ => transformers.transformer_for(group, resource),
    })
}

#[async_trait::async_trait]
impl HealthCheck for Guard {
    fn name(&self) -> &str {
        "encryption-key"
    }

    fn ready_only(&self) -> bool {
        true
    }

    async fn check(&self) -> Result<(), String> {
        self.key().conflict().map_or(Ok(()), Err)
    }
}

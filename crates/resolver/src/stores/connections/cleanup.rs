//! Logins for removing what was created earlier. Deleting a namespace or a release often removes the Secret with
//! the login first, so these fall back on its last known value.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use coffer_providers::contract::{ProviderContext, ProviderError, Scope};
use coffer_runtime::api::ObjectKey;

use super::{Connection, Connections, Login, Writable};
use crate::stores::access::Recording;
use crate::stores::store::Store;

/// Why Coffer cannot get a writer to remove a deleted PushSecret's values from a store.
pub struct NoWriter {
    /// Why the login failed.
    pub error: ProviderError,
    /// Whether only restoring a deleted object of the namespace can help.
    pub lacks_login: bool,
}

impl Connections {
    /// Creates the context in which a generator of `namespace` revokes a credential. If the Secret with its login has
    /// been deleted, it uses the last known values.
    pub fn cleanup_context(&self, namespace: &str) -> (Arc<Recording>, ProviderContext) {
        self.namespace_context(Recording::for_cleanup(self.credentials.clone(), namespace), namespace)
    }

    /// Caches the Secret `key`, so that a later revocation or deletion can still log in after that Secret is deleted.
    /// Errors are ignored.
    pub async fn remember_credential(&self, key: &ObjectKey) {
        drop(self.credentials.read(key).await);
    }

    /// Returns a writer with which a deleted PushSecret removes its values from `store`. If the usual login fails, it
    /// logs in with the last known credentials, on a connection that nobody shares.
    pub async fn cleanup_writer(&self, store: &Store, namespace: &str) -> Result<Writable, NoWriter> {
        let other = |error| NoWriter { error, lacks_login: false };
        if let Ok(writer) = self.writer(store, namespace).await {
            return Ok(writer);
        }

        let (provider, _) = self.borrow_provider(store).map_err(other)?;
        let scope = Scope {
            cluster: store.key.cluster,
            store: store.key.name.clone(),
            namespace: namespace.to_owned(),
        };
        let pauses = self.with_state(&store.key, |state| {
            // The login that just failed has shown whether the namespace has pauses of its own.
            let is_own = state.pauses.contains_key(&Some(namespace.to_owned()));
            state.pauses_of(is_own.then_some(namespace))
        });

        let recording = Recording::for_cleanup(self.credentials.clone(), namespace);
        let (recording, context) = self.context(recording, scope, store.retry, pauses);
        let clients = self.log_in(store, &context).await;
        let clients = clients.map_err(|error| NoWriter { lacks_login: recording.explains(&error), error })?;

        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let connection = Connection {
            number,
            client: clients.reader,
            provider,
            writer: clients.writer,
            login: Arc::new(Login::new(number)),
            writing: Arc::default(),
        };
        self.close_when_unused(connection.clone());
        self.writer_of(store, connection).await.map_err(other)
    }
}

//! Reads the current version of a remote key, and never its value.
//!
//! The store's credentials are read with the caller's permissions.

#![expect(deprecated, reason = "this module implements the deprecated type")]

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use coffer_providers::contract::{Ambient, Context, ProviderContext, ProviderError, Scope, SecretsClient};
use coffer_types::random::Random;
use coffer_types::time::Clock;
use serde_json::Value as Json;

use super::access::{Credentials, Recording};
use super::store::Store;
use crate::resolver::Uncounted;

/// The time limit for each call to the store. It is short, because a person waits for the result.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to one store.
#[deprecated(note = "use `coffer_resolver::compare::run`, whose result has the versions")]
pub struct StoreReader {
    client: Arc<dyn SecretsClient>,
    clock: Arc<dyn Clock>,
}

impl StoreReader {
    /// Connects to `store`, a SecretStore or ClusterSecretStore as the API gives it, as an ExternalSecret of
    /// `namespace` would.
    ///
    /// # Errors
    /// The provider's, or why the store names none.
    pub async fn connect(
        client: kube::Client,
        clock: Arc<dyn Clock>,
        random: Arc<dyn Random>,
        store: &Json,
        namespace: &str,
    ) -> Result<Self, ProviderError> {
        let ambient = Ambient::direct(clock.clone());
        Self::connect_with(client, clock, random, store, namespace, ambient).await
    }

    /// Connects to `store` as an ExternalSecret of `namespace` would, through the network and environment of `ambient`.
    ///
    /// # Errors
    /// The provider's, or why the store names none.
    pub async fn connect_with(
        client: kube::Client,
        clock: Arc<dyn Clock>,
        random: Arc<dyn Random>,
        store: &Json,
        namespace: &str,
        ambient: Ambient,
    ) -> Result<Self, ProviderError> {
        let config = |text: String| ProviderError::Config(text);
        let cluster = store["kind"] == "ClusterSecretStore";
        let store = Store::parse(store, cluster)
            .ok_or_else(|| config("the store has no name, or its metadata is invalid".to_owned()))?;
        let (key, spec) = store.provider.map_err(|error| config(error.into()))?;
        let provider = coffer_providers::registry::store(&key);
        let provider = provider.ok_or_else(|| config(format!("there is no provider {key:?}")))?;

        let scope = Scope { cluster, store: store.key.name, namespace: namespace.to_owned() };
        let credentials = Arc::new(Credentials::for_command(client));
        let context = Context {
            access: Arc::new(Recording::new(credentials)),
            clock: clock.clone(),
            random,
            calls: Arc::new(Uncounted),
            retry: store.retry,
        };
        let context = ProviderContext::new(scope, context, ambient);
        let client = within(&*clock, provider.open(&spec, &context)).await?.reader;
        Ok(Self { client, clock })
    }

    /// Returns the version of `key` that the store holds now, or `None` if it reports none.
    ///
    /// # Errors
    /// [`ProviderError::NotFound`] when the store has no such secret (any more).
    pub async fn current_version(&self, key: &str) -> Result<Option<String>, ProviderError> {
        within(&*self.clock, self.client.current_version(key)).await
    }

    /// Logs out of the store.
    pub async fn close(self) {
        tokio::select! {
            () = self.client.close() => {}
            () = self.clock.sleep(TIMEOUT) => {}
        }
    }
}

async fn within<T>(
    clock: &dyn Clock,
    call: impl Future<Output = Result<T, ProviderError>>,
) -> Result<T, ProviderError> {
    tokio::select! {
        result = call => result,
        () = clock.sleep(TIMEOUT) => {
            let text = format!("the store did not answer within {} s", TIMEOUT.as_secs());
            Err(ProviderError::Retryable(text))
        }
    }
}

#[cfg(test)]
mod tests {
    use coffer_runtime::clock::SystemClock;
    use coffer_runtime::random::SystemRandom;
    use serde_json::json;

    use super::*;

    async fn version(store: &Json, key: &str) -> Result<Option<String>, ProviderError> {
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        // The fake provider sends no request to the API, so the client needs no server.
        let config = kube::Config::new("http://127.0.0.1:1".parse().unwrap());
        let client = kube::Client::try_from(config).unwrap();
        let (clock, random) = (Arc::new(SystemClock::new()), Arc::new(SystemRandom::default()));
        let reader = StoreReader::connect(client, clock, random, store, "ns").await?;
        let version = reader.current_version(key).await;
        reader.close().await;
        version
    }

    #[tokio::test]
    async fn a_store_reports_versions() {
        let store = |provider: Json| {
            json!({
                "kind": "SecretStore", "metadata": {"name": "s", "namespace": "ns"}, "spec": {"provider": provider},
            })
        };
        let data =
            json!([{"key": "k", "version": "v1", "value": "a"}, {"key": "k", "version": "v2", "value": "b"}]);
        let fake = store(json!({"fake": {"data": data}}));
        assert_eq!(version(&fake, "k").await, Ok(Some("v2".to_owned())));
        assert_eq!(version(&fake, "absent").await, Err(ProviderError::NotFound));
        let strange = version(&store(json!({"abacus": {}})), "k").await;
        assert_eq!(strange, Err(ProviderError::Config("there is no provider \"abacus\"".to_owned())));
        assert!(version(&store(json!({})), "k").await.is_err());
        let pod = json!({"vault": {"server": "http://127.0.0.1:1", "auth": {"kubernetes": {"mountPath": "k", "role": "r"}}}});
        let refused = version(&store(pod), "k").await.unwrap_err().to_string();
        assert!(refused.contains("only the operator's own pod"), "{refused}");
    }
}

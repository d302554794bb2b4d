//! What the caller supplies to a provider.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use coffer_types::random::Random;
use coffer_types::time::Clock;

use super::SecretMap;

/// Which store, for whom.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Scope {
    /// Whether the store is a ClusterSecretStore.
    pub cluster: bool,
    /// Name of the store.
    pub store: String,
    /// The namespace of who asks; for a cluster store that is validated, "".
    pub namespace: String,
}

/// `spec.retrySettings` of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RetrySettings {
    /// Further tries after a failed one.
    pub max_retries: Option<u32>,
    /// The time between tries.
    pub interval: Option<Duration>,
}

/// What a caller supplies to [`super::ProviderContext::new`].
#[derive(Clone)]
pub struct Context {
    /// Secrets, ConfigMaps and tokens of the cluster.
    pub access: Arc<dyn Access>,
    /// Time.
    pub clock: Arc<dyn Clock>,
    /// Randomness.
    pub random: Arc<dyn Random>,
    /// Counts remote calls.
    pub calls: Arc<dyn Calls>,
    /// The store's retry settings; `None` when it has none.
    pub retry: Option<RetrySettings>,
}

/// Counts remote calls: `externalsecret_provider_api_calls_count`.
pub trait Calls: Send + Sync {
    /// One call ended.
    fn observe(&self, provider: &'static str, call: &'static str, success: bool);
}

/// The Kubernetes objects that hold credentials.
#[async_trait]
pub trait Access: Send + Sync {
    /// The data of a Secret. The error is the API server's text.
    async fn secret(&self, namespace: &str, name: &str) -> Result<Arc<SecretMap>, String>;

    /// The data of a ConfigMap.
    async fn config_map(&self, namespace: &str, name: &str) -> Result<BTreeMap<String, String>, String>;

    /// A token of a service account for `audiences`, valid for `seconds`.
    async fn service_account_token(
        &self,
        namespace: &str,
        name: &str,
        audiences: &[String],
        seconds: i64,
    ) -> Result<SecretBytes, String>;

    /// The token of the pod that we run in.
    async fn pod_token(&self) -> Result<SecretBytes, String>;

    /// The labels of a Secret.
    async fn secret_labels(&self, _namespace: &str, _name: &str) -> Result<BTreeMap<String, String>, String> {
        Err("Secret labels are not available".to_owned())
    }

    /// A ServiceAccount.
    async fn service_account(&self, _namespace: &str, _name: &str) -> Result<ServiceAccount, String> {
        Err("ServiceAccounts are not available".to_owned())
    }

    /// The labels of a ServiceAccount.
    async fn service_account_labels(
        &self,
        _namespace: &str,
        _name: &str,
    ) -> Result<BTreeMap<String, String>, String> {
        Err("ServiceAccount labels are not available".to_owned())
    }
}

/// The parts of a ServiceAccount that workload identity uses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceAccount {
    /// Its annotations.
    pub annotations: BTreeMap<String, String>,
    /// The names of its legacy token Secrets.
    pub secrets: Vec<String>,
}

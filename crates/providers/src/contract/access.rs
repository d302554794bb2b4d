//! What the caller supplies to a provider.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use coffer_types::random::Random;
use coffer_types::time::Clock;

use super::SecretMap;

/// The store that is being used, and the namespace on whose behalf it is used.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Scope {
    /// Whether the store is a ClusterSecretStore.
    pub cluster: bool,
    /// Name of the store.
    pub store: String,
    /// The requesting namespace, or "" while a ClusterSecretStore is validated.
    pub namespace: String,
}

/// `spec.retrySettings` of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RetrySettings {
    /// The most retries after a failed attempt.
    pub max_retries: Option<u32>,
    /// The delay between attempts.
    pub interval: Option<Duration>,
}

/// The services that a caller lends to a provider: access to the cluster's credentials, a clock, randomness and
/// metrics.
#[derive(Clone)]
pub struct Services {
    /// Secrets, ConfigMaps and tokens of the cluster.
    pub access: Arc<dyn Access>,
    /// The source of time and timers.
    pub clock: Arc<dyn Clock>,
    /// The source of random bytes.
    pub random: Arc<dyn Random>,
    /// Counts remote calls.
    pub calls: Arc<dyn Calls>,
    /// The store's retry settings; `None` when it has none.
    pub retry: Option<RetrySettings>,
}

/// Counts remote calls: `externalsecret_provider_api_calls_count`.
pub trait Calls: Send + Sync {
    /// Counts one finished call of `provider` to the API operation `call`.
    fn observe(&self, provider: &'static str, call: &'static str, success: bool);
}

/// A failed read of an object that holds credentials.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct AccessError {
    /// The API server's message.
    pub message: String,
    /// Whether the object does not exist.
    pub is_absent: bool,
}

impl AccessError {
    /// Creates the error for the object `name` of the resource `plural`, which does not exist.
    pub fn not_found(plural: &str, name: &str) -> Self {
        Self { message: format!("{plural} {name:?} not found"), is_absent: true }
    }

    /// Creates the error for an object that may exist.
    pub fn failed(error: impl ToString) -> Self {
        Self { message: error.to_string(), is_absent: false }
    }
}

impl From<AccessError> for String {
    fn from(error: AccessError) -> Self {
        error.message
    }
}

/// The Kubernetes objects that hold credentials.
#[async_trait]
pub trait Access: Send + Sync {
    /// Returns the data of a Secret.
    async fn secret(&self, namespace: &str, name: &str) -> Result<Arc<SecretMap>, AccessError>;

    /// The data of a ConfigMap.
    async fn config_map(&self, namespace: &str, name: &str) -> Result<BTreeMap<String, String>, AccessError>;

    /// A token of a service account for `audiences`, valid for `seconds`.
    async fn service_account_token(
        &self,
        namespace: &str,
        name: &str,
        audiences: &[String],
        seconds: i64,
    ) -> Result<SecretBytes, AccessError>;

    /// Returns the ServiceAccount token of this process's pod.
    async fn pod_token(&self) -> Result<SecretBytes, AccessError>;

    /// The labels of a Secret.
    async fn secret_labels(
        &self,
        _namespace: &str,
        _name: &str,
    ) -> Result<BTreeMap<String, String>, AccessError> {
        Err(AccessError::failed("Secret labels are not available"))
    }

    /// Reads a ServiceAccount's annotations and the names of its token Secrets.
    async fn service_account(&self, _namespace: &str, _name: &str) -> Result<ServiceAccount, AccessError> {
        Err(AccessError::failed("ServiceAccounts are not available"))
    }

    /// The labels of a ServiceAccount.
    async fn service_account_labels(
        &self,
        _namespace: &str,
        _name: &str,
    ) -> Result<BTreeMap<String, String>, AccessError> {
        Err(AccessError::failed("ServiceAccount labels are not available"))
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

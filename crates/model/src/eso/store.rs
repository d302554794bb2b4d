//! SecretStore and ClusterSecretStore. The settings of each provider belong to that provider.

use std::fmt;

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value as Json};

use super::common::{self, Condition, NamespaceName};
use crate::Selector;

/// The provider and the rules for using it.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("required" = ["provider"]))]
pub struct Spec {
    /// Reserves the store for the operator with this --controller-class.
    pub controller: String,
    /// Settings of exactly one provider.
    #[schemars(schema_with = "common::one_member")]
    pub provider: Map<String, Json>,
    pub retry_settings: Option<RetrySettings>,
    /// Time between validations, in seconds or as a duration. Defaults to --store-requeue-interval.
    #[schemars(extend("x-kubernetes-int-or-string" = true))]
    pub refresh_interval: Json,
    /// Restricts a ClusterSecretStore to namespaces that match any field of any entry.
    pub conditions: Vec<Namespaces>,
}

/// Retries of failed requests to the provider.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct RetrySettings {
    /// Attempts after the first one.
    #[schemars(with = "Option<i32>")]
    pub max_retries: Option<i64>,
    /// Time between attempts, such as `5s`.
    pub retry_interval: Option<String>,
}

#[derive(Clone, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Namespaces {
    pub namespace_selector: Option<Selector>,
    /// Exact names.
    pub namespaces: Vec<NamespaceName>,
    /// Unanchored regular expressions in Go's syntax.
    pub namespace_regexes: Vec<String>,
}

/// The result of the last validation.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Status {
    /// ReadOnly, WriteOnly or ReadWrite.
    pub capabilities: String,
    /// What the store can do, such as GetSecret and PushSecret.
    pub fine_capabilities: Vec<String>,
    /// Ready reports whether the store is usable.
    pub conditions: Vec<Condition>,
}

/// Identifies one SecretStore or ClusterSecretStore.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct StoreKey {
    /// Whether the store is a ClusterSecretStore.
    pub cluster: bool,
    /// The store's namespace, or "" for a ClusterSecretStore.
    pub namespace: String,
    /// The store's name.
    pub name: String,
}

impl StoreKey {
    /// Identifies the store that an object in `namespace` calls `name`. With `cluster`, the namespace is ignored.
    pub fn new(cluster: bool, namespace: &str, name: &str) -> Self {
        Self { cluster, namespace: if cluster { "" } else { namespace }.to_owned(), name: name.to_owned() }
    }

    /// Returns `SecretStore` or `ClusterSecretStore`.
    pub fn kind(&self) -> &'static str {
        if self.cluster { "ClusterSecretStore" } else { "SecretStore" }
    }
}

impl fmt::Display for StoreKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.cluster {
            write!(formatter, "{}/{}", self.kind(), self.name)
        } else {
            write!(formatter, "{}/{}/{}", self.kind(), self.namespace, self.name)
        }
    }
}

//! Field types that several kinds share.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The name of an object.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, JsonSchema)]
#[schemars(extend("minLength" = 1, "maxLength" = 253))]
#[schemars(extend("pattern" = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$"))]
pub(crate) struct Name(pub(crate) String);

/// The name of a namespace.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, JsonSchema)]
#[schemars(extend("minLength" = 1, "maxLength" = 63, "pattern" = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
pub(crate) struct NamespaceName(pub(crate) String);

/// The kind of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) enum StoreKind {
    #[default]
    SecretStore,
    ClusterSecretStore,
}

/// Replaces the matches of a regular expression in each key.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
pub(crate) struct RegexpRewrite {
    /// A regular expression in Go's syntax.
    pub(crate) source: String,
    /// The replacement. `$1` and `${name}` refer to groups.
    pub(crate) target: String,
}

/// Computes each key with a template.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
pub(crate) struct TransformRewrite {
    /// A Go template in which `.value` is the current key.
    pub(crate) template: String,
}

//! The part of the plan that covers ClusterExternalSecrets and ClusterPushSecrets.

use serde::Serialize;

/// What a parent would do to a child.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum ChildChange {
    /// It would be created.
    Create,
    /// It would get another spec, or other labels or annotations.
    Update,
    /// It would be deleted, unless its parent holds it back or passes it on.
    Remove,
}

impl std::fmt::Display for ChildChange {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Remove => "remove",
        })
    }
}

/// A child that differs from what its parent wants. The rest of `coffer operator plan` covers it only as it is now.
#[derive(Debug, Clone, Serialize)]
pub struct ChildEntry {
    /// `ExternalSecret` or `PushSecret`.
    pub kind: &'static str,
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// The name of its parent.
    pub parent: String,
    /// What would happen.
    pub change: ChildChange,
}

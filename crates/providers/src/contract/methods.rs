//! What a store can do, in the terms of its `status.fineCapabilities`.

use serde_json::Value as Json;

use super::{Capabilities, Provider, Support};

/// One thing that a manifest can ask of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreMethod {
    /// An entry of `data`.
    GetSecret,
    /// `dataFrom.extract`, without a `property`.
    GetSecretMap,
    /// `dataFrom.find`.
    GetAllSecrets,
    /// A push.
    PushSecret,
    /// A push's `deletionPolicy: Delete`.
    DeleteSecret,
    /// A push's `updatePolicy: IfNotExists`.
    SecretExists,
    /// The validation of the store.
    Validate,
}

impl StoreMethod {
    /// The methods of a store with this `spec`, in ESO's order.
    pub fn of(provider: &dyn Provider, spec: &Json) -> Vec<Self> {
        let reads = provider.capabilities() != Capabilities::WriteOnly;
        let writes = provider.capabilities() != Capabilities::ReadOnly;
        let searches = provider.selectors_of(spec).is_some_and(|it| it.name != Support::Rejected);
        let missing = provider.missing_methods(spec);
        let all = [
            (Self::GetSecret, reads),
            (Self::GetSecretMap, reads),
            (Self::GetAllSecrets, reads && searches),
            (Self::PushSecret, writes),
            (Self::DeleteSecret, writes),
            (Self::SecretExists, writes),
            (Self::Validate, true),
        ];
        all.into_iter().filter(|(method, has)| *has && !missing.contains(method)).map(|it| it.0).collect()
    }

    /// Returns its name in `status.fineCapabilities`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::GetSecret => "GetSecret",
            Self::GetSecretMap => "GetSecretMap",
            Self::GetAllSecrets => "GetAllSecrets",
            Self::PushSecret => "PushSecret",
            Self::DeleteSecret => "DeleteSecret",
            Self::SecretExists => "SecretExists",
            Self::Validate => "Validate",
        }
    }
}

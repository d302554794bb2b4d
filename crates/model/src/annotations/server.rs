//! What the record of a rotation knows about the server of its credentials.

use coffer_types::time::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::time;

/// A credential that was revoked, and is revoked again if a restore of its server brings it back.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Revocation {
    /// The `spec.state` of its GeneratorState. It has no secret.
    pub mark: Json,
    /// The UID of the ExternalSecret. In a copied or restored record, it is not the owner's.
    pub owner: String,
    /// Whether an emergency has revoked it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub leaked: bool,
    /// Since when the server has been listing it again.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub returned: Option<Timestamp>,
    /// When its revocation was last repeated.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub repeated: Option<Timestamp>,
}

/// Why no emergency could run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum EmergencyObstacle {
    /// The generator cannot log in as the administrator or cannot issue, for this reason.
    Administrator(String),
    /// The leftover of this name has the only slot for a new credential.
    Leftover(String),
    /// The target has a credential whose GeneratorState, of this name, is missing or is a copy.
    LostRecord(String),
}

impl std::fmt::Display for EmergencyObstacle {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Administrator(why) => formatter.write_str(why),
            Self::Leftover(name) => write!(formatter, "the leftover {name} has the server's other slot"),
            Self::LostRecord(name) => write!(
                formatter,
                "GeneratorState {name} is missing or was restored, so Coffer cannot revoke the present credential. \
                 Rotate without --emergency, and revoke the old value at its source if it still works"
            ),
        }
    }
}

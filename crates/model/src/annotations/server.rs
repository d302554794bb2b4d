//! The parts of a rotation's record that describe the server which accepts its credentials.

use coffer_types::time::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::time;

/// A credential that was revoked, and is revoked again if a restore of its server brings it back.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Revocation {
    /// The `spec.state` of the credential's GeneratorState, which identifies it on the server. It contains no secret.
    pub mark: Json,
    /// The UID of the ExternalSecret that has revoked the credential. In a copied or restored record, it differs from
    /// the UID of the record's owner.
    pub owner: String,
    /// Whether an emergency rotation has revoked the credential.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub leaked: bool,
    /// When the operator first saw the revoked credential on the server again, or `None` while it is absent.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub returned: Option<Timestamp>,
    /// When the operator last repeated the revocation of the returned credential.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub repeated: Option<Timestamp>,
}

/// Why an emergency rotation could not run if one were requested now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum EmergencyObstacle {
    /// The generator cannot log in as the administrator or cannot issue, for this reason.
    Administrator(String),
    /// The server limits the number of credentials and has no room for a new one, because of the unrecorded credential
    /// with this name.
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

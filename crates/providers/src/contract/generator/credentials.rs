//! What generators issue, and what they report about it.

use coffer_types::time::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::contract::{Result, SecretMap};

/// Whether a generator's present spec can be used to revoke a credential that was issued before the spec was edited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    /// The present spec names the same server, so it can replace the earlier spec.
    SameServer,
    /// The present spec names another server, which may be a copy that has the credential too. Revoking it there harms
    /// no other credential.
    Moved,
    /// The present spec must not be used, because the identifier could be that of another credential on its server.
    Unrelated,
}

/// A credential that is valid on a generator's server, as listed in the search for leftovers. It contains no secret.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ValidCredential {
    /// The credential's name on the server.
    pub name: String,
    /// `KIND/NAME` of the object that it was issued for, in any cluster, or "" if that is unknown.
    pub owner: String,
    /// Whether the operator that issued it has missed its regular confirmation, on the server, that the credential is
    /// still kept.
    pub is_overdue: bool,
    /// Whether it has open sessions, or `None` if the server could not report that.
    pub has_sessions: Option<bool>,
    /// The date of its last use, if the server records that.
    pub last_use: Option<String>,
    /// Whether this credential and the one for which the list was made use up the server's limit, so that no new one
    /// can be issued.
    pub takes_last_slot: bool,
    /// What is needed to revoke it, in the form of a [`Generated::state`].
    pub state: Json,
}

/// What one login to a generator's server has shown.
#[derive(Debug)]
pub struct Survey {
    /// The namespace's other credentials that are valid on the server.
    pub others: Vec<ValidCredential>,
    /// Whether the spec could issue the next credential. `None` if this login has not checked that.
    pub check: Option<Result<()>>,
}

/// What a revocation does with the open sessions of its credential.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenSessions {
    /// They continue.
    Keep,
    /// They end, as is needed after a leak.
    End,
}

/// The result of choosing a generator's next credential, which is recorded before it is made valid.
pub enum Prepared {
    /// The chosen values, which are not valid on the server yet.
    Ready(Generated),
    /// The limit of valid credentials is reached. These are their states, and one has to be revoked first.
    Full(Vec<Json>),
}

/// The objects for which a credential is requested, within one namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// `KIND/NAME` of the object that names the generator.
    pub owner: String,
    /// `KIND/NAME` of the object that gets the values.
    pub target: String,
    /// Whether the credential replaces a leaked one.
    #[serde(default, rename = "emergency", skip_serializing_if = "std::ops::Not::not")]
    pub is_emergency: bool,
}

impl Claim {
    /// Creates an ordinary request for a credential, which does not replace a leaked one. Both objects are given as
    /// `KIND/NAME`.
    pub fn new(owner: String, target: String) -> Self {
        Self { owner, target, is_emergency: false }
    }
}

/// The result of running a generator.
#[derive(Clone, Default)]
pub struct Generated {
    /// The generated values, by key.
    pub data: SecretMap,
    /// What is needed to revoke the values later. It is stored in a GeneratorState, so it must not contain secrets.
    pub state: Option<Json>,
    /// How long the values are valid. `None` if they do not expire, or the service does not report when.
    pub lifetime: Option<Lifetime>,
    /// Whether the spec sets a fixed expiry date, so that issuing a new credential would gain no time.
    pub has_fixed_expiry: bool,
    /// When the service will replace the values by itself, as Vault does the password of a static role.
    pub changes: Option<Timestamp>,
    /// What is needed to renew or revoke the values, such as a Vault lease's ID. Unlike `state`, it is
    /// used only if the user opts in. It must not contain secrets.
    pub lease: Option<Json>,
}

impl From<SecretMap> for Generated {
    fn from(data: SecretMap) -> Self {
        Self { data, ..Self::default() }
    }
}

impl Generated {
    /// Creates values whose revocation needs `state`.
    pub fn with_state(data: SecretMap, state: Json) -> Self {
        Self { data, state: Some(state), ..Self::default() }
    }

    /// Returns the same values, which expire at `end`.
    pub(crate) fn until(self, end: Option<Timestamp>) -> Self {
        Self { lifetime: end.map(Lifetime::until), ..self }
    }

    /// Returns the same values, whose `key` has their expiry in Unix time or RFC 3339.
    pub(crate) fn dated_by(self, key: &str) -> Self {
        let text = self.data.get(key).and_then(|value| str::from_utf8(value.expose()).ok());
        let end = text.and_then(|text| {
            let seconds = text.split('.').next()?.parse().ok();
            seconds.map_or_else(|| text.parse().ok(), |seconds| Timestamp::from_second(seconds).ok())
        });
        self.until(end)
    }
}

/// How long a credential is valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lifetime {
    /// When the credential expires unless it is renewed.
    pub expires: Timestamp,
    /// The latest end that renewals can reach, if that is known.
    pub limit: Option<Timestamp>,
}

impl Lifetime {
    /// Creates a lifetime. A `limit` before `expires` is raised to it.
    pub fn new(expires: Timestamp, limit: Option<Timestamp>) -> Self {
        Self { expires, limit: limit.map(|limit| limit.max(expires)) }
    }

    /// Creates a lifetime that ends at `end` and that no renewal extends.
    pub fn until(end: Timestamp) -> Self {
        Self::new(end, Some(end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expiry_is_read_in_each_form_that_a_service_returns() {
        let cases = [
            ("1700000000", Some(1_700_000_000)),
            ("1700000000.5", Some(1_700_000_000)),
            ("2023-11-14T22:13:20Z", Some(1_700_000_000)),
            ("2023-11-14T23:13:20.123+01:00", Some(1_700_000_000)),
            ("", None),
            ("soon", None),
            ("1700000000000000000", None),
        ];
        for (text, expected) in cases {
            let generated = Generated::from(SecretMap::from([("end".to_owned(), text.to_owned().into())]));
            let found = generated.dated_by("end").lifetime.map(|it| it.expires.as_second());
            assert_eq!(found, expected, "{text}");
        }
    }
}

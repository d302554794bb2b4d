//! The record that a target Secret keeps of its expiring or revocable credentials. It is written together with the
//! values.

use std::collections::BTreeMap;

use coffer_types::time::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::time;
use crate::eso::generator::StateStatus;
use crate::{Object, eso};

/// The start of the name of each annotation in which a target records its expiring or revocable credentials.
pub const PREFIX: &str = "coffer.dev/credentials-";
/// The key in [`Credentials::entries`] that stands for all leases that were read from stores.
pub const STORES: &str = "stores";
/// The key of the entry that says when a store will next replace one of the values by itself.
pub const STORE_SCHEDULE: &str = "store-schedule";
/// The annotation of a GeneratorState that says where its credential was delivered. It also has the state's own `uid`,
/// by which a copied or restored state is recognized.
pub const NOTE: &str = "coffer.dev/credential";
/// The annotation of a GeneratorState that lists the [`Leftover`]s on its server.
pub const LEFTOVERS: &str = "coffer.dev/leftovers";
/// The annotation of a GeneratorState with the [`Term`] of its lease, which the operator renews.
pub const TERM: &str = "coffer.dev/term";
/// The finalizer that keeps a GeneratorState until its credential has ended.
pub const STATE_FINALIZER: &str = "generatorstate.externalsecrets.io/finalizer";

/// A credential that is valid for a namespace, and has no record in this cluster. Another cluster may be using it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Leftover {
    /// The credential's name on the server.
    pub name: String,
    /// `KIND/NAME` of the object that the credential was issued for, or "" if that is unknown.
    pub owner: String,
    /// Whether no operator has refreshed its note on the credential for so long that no cluster seems to use it any
    /// more.
    pub overdue: bool,
    /// Whether the credential has open sessions, or `None` if the server does not report that.
    pub has_sessions: Option<bool>,
    /// The date of its last use, if the server records that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_use: Option<String>,
    /// Whether the server limits the number of credentials, and this one and the current one leave no room for a new
    /// one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub takes_last_slot: bool,
    /// The `spec.state` of a GeneratorState that would revoke it.
    pub state: Json,
}

impl Leftover {
    /// Returns the leftovers that a GeneratorState lists in its annotation [`LEFTOVERS`].
    pub fn all(state: &ObjectMeta) -> Vec<Self> {
        let text = state.annotations.as_ref().and_then(|it| it.get(LEFTOVERS));
        text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }
}

/// Why the credential of a GeneratorState could not be revoked so far.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedRevocation {
    /// The cause and the remedy.
    pub message: String,
    /// Whether the revocation has been failing for so long that a person has to act.
    pub is_stuck: bool,
}

impl FailedRevocation {
    /// The reason of a GeneratorState's condition after a failed revocation.
    pub const FAILED: &str = "Error";
    /// The reason of a GeneratorState's condition once its revocation needs a person.
    pub const STUCK: &str = "RevocationStuck";

    /// Reads the failure from the conditions of a GeneratorState, if they report one.
    pub fn of(state: &Object) -> Option<Self> {
        let status: StateStatus = eso::decode_partly(&state.status);
        let failure =
            status.conditions.into_iter().find(|it| it.reason == Self::FAILED || it.reason == Self::STUCK)?;
        Some(Self { is_stuck: failure.reason == Self::STUCK, message: failure.message })
    }
}

/// The reason of a GeneratorState's condition while only running processes hold its credential.
pub const HELD: &str = "HeldByProcess";

/// Which process holds the credential of a GeneratorState and how to end that, if its condition says so.
pub fn hold(state: &Object) -> Option<String> {
    let status: StateStatus = eso::decode_partly(&state.status);
    status.conditions.into_iter().find(|it| it.reason == HELD).map(|it| it.message)
}

/// Whether a GeneratorState was copied or restored from a backup, which gave it another UID. Such a state revokes
/// nothing.
pub fn is_copy(state: &ObjectMeta) -> bool {
    note(state).is_some_and(|note| {
        note["uid"].as_str().is_some_and(|uid| !uid.is_empty() && Some(uid) != state.uid.as_deref())
    })
}

fn note(state: &ObjectMeta) -> Option<Json> {
    serde_json::from_str(state.annotations.as_ref()?.get(NOTE)?).ok()
}

/// Returns the name of the target's annotation that holds the [`Credentials`] of the ExternalSecret `name`.
pub fn annotation(name: &str) -> String {
    format!("{PREFIX}{}", &crate::hash::text_hash(name)[..12])
}

/// The credentials that one ExternalSecret has put into a Secret.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Credentials {
    /// The name of the companion Secret, or "".
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub companion: String,
    /// The credentials by the index of their generator entry, or under [`STORES`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub entries: BTreeMap<String, Credential>,
}

/// The lifetime of one credential in a Secret, and what is needed to revoke it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Credential {
    /// When the credential was issued, or when an undo restored it.
    #[serde(with = "time")]
    pub since: Timestamp,
    /// The credential's validity at the time of its issue, or `None` if it does not expire.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub term: Option<Term>,
    /// When the store will replace the value by itself, as it does the password of a static role.
    #[serde(default, with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub changes: Option<Timestamp>,
    /// Whether a replacement would expire at the same time, so that replacing the credential early gains nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fixed: bool,
    /// The name of the credential's GeneratorState, or "" if it has none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub state: String,
    /// The credential's lease, if an earlier release has created no GeneratorState for it. It contains no secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<Json>,
    /// If `lease` is set, the UID of the ExternalSecret that it was issued for. No other one may revoke it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub owner: String,
}

/// How long a credential is valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Term {
    /// When the credential expires unless it is renewed.
    #[serde(with = "time")]
    pub expires: Timestamp,
    /// The latest expiry that renewals can reach, if that is known.
    #[serde(default, with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub limit: Option<Timestamp>,
    /// The time of the last renewal.
    #[serde(default, with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub renewed: Option<Timestamp>,
    /// Whether an attempt to renew the credential has failed since the last renewal.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub failing: bool,
}

impl Credentials {
    /// Parses the record of the ExternalSecret `name` in a target's metadata. Returns `None` if it is absent or
    /// damaged.
    pub fn of(metadata: &ObjectMeta, name: &str) -> Option<Self> {
        serde_json::from_str(metadata.annotations.as_ref()?.get(&annotation(name))?).ok()
    }

    /// The records of all ExternalSecrets that write the Secret.
    pub fn all(metadata: &ObjectMeta) -> impl Iterator<Item = Self> {
        let records = metadata.annotations.iter().flatten().filter(|(name, _)| name.starts_with(PREFIX));
        records.filter_map(|(_, text)| serde_json::from_str(text).ok())
    }

    /// Stores this record in a target's metadata as that of the ExternalSecret `name`.
    pub fn write(&self, metadata: &mut ObjectMeta, name: &str) {
        let text = serde_json::to_string(self).unwrap_or_default();
        metadata.annotations.get_or_insert_default().insert(annotation(name), text);
    }

    /// Returns the earliest expiry among the credentials, ignoring renewals.
    pub fn expires(&self) -> Option<Timestamp> {
        self.entries.values().filter_map(|credential| Some(credential.term?.expires)).min()
    }

    /// Whether a credential expires, or its store will replace it.
    pub fn has_deadline(&self) -> bool {
        self.entries.values().any(|it| it.term.is_some() || it.changes.is_some())
    }

    /// Returns the names of the credentials' GeneratorStates.
    pub fn states(&self) -> impl Iterator<Item = &str> {
        self.entries.values().map(|credential| credential.state.as_str()).filter(|name| !name.is_empty())
    }
}

impl Credential {
    /// Whether the credential is a lease that the operator renews, so that only its GeneratorState has its expiry.
    pub fn is_renewed(&self) -> bool {
        self.lease.is_some() || self.term.is_some_and(|term| !term.is_final())
    }

    /// Creates a credential that was issued at `since`, and has no GeneratorState.
    pub fn new(since: Timestamp, term: Option<Term>) -> Self {
        Self {
            since: time::whole(since),
            term,
            changes: None,
            fixed: false,
            state: String::new(),
            lease: None,
            owner: String::new(),
        }
    }
}

impl Term {
    /// The term that a GeneratorState records, if its credential is a lease.
    pub fn of(state: &ObjectMeta) -> Option<Self> {
        serde_json::from_str(state.annotations.as_ref()?.get(TERM)?).ok()
    }

    /// Creates a term. Its times are rounded down to whole seconds, as an annotation stores them.
    pub fn new(expires: Timestamp, limit: Option<Timestamp>, renewed: Option<Timestamp>) -> Self {
        Self {
            failing: false,
            expires: time::whole(expires),
            limit: limit.map(time::whole),
            renewed: renewed.map(time::whole),
        }
    }

    /// Creates a term that ends at `end`, and that no renewal can extend.
    pub fn until(end: Timestamp) -> Self {
        Self::new(end, Some(end), None)
    }

    /// Whether the term has reached its limit, so that no renewal can extend it.
    pub fn is_final(&self) -> bool {
        self.limit.is_some_and(|limit| limit <= self.expires)
    }
}

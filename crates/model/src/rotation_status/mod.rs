//! The status of a Rotation object, which shows a companion's record to those who may not read Secrets.
//!
//! The status must contain no secret value, no digest of one and no name from another namespace. It therefore never
//! copies the record's `obstacle`, which may name objects anywhere.

mod answer;
mod emergency;
mod reason;
mod verdict;

use coffer_types::time::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::answer::Detail;
pub use self::answer::Question;
pub use self::emergency::{Emergency, Shortfall};
use self::reason::Reason;
pub use self::verdict::Verdict;
use crate::annotations::credentials::Leftover;
use crate::annotations::receipt::Receipt;
use crate::annotations::rotation::{ConsumerWarning, Fate, Generation, Rotation, Stage};
use crate::annotations::{history, time};
use crate::eso::Condition;

/// The API group of the kind Rotation.
pub const GROUP: &str = "coffer.dev";
/// The API version of the kind Rotation.
pub const VERSION: &str = "v1alpha1";
/// The type of the condition that is true while a person has to act.
pub const STALLED: &str = "Stalled";

/// How old the credential of an ExternalSecret is, and how far its rotation has come.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Status {
    /// The generation of this object.
    pub observed_generation: i64,
    /// Ready, Reconciling and Stalled.
    pub conditions: Vec<Condition>,
    /// The reason of the conditions, unless all is well.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The name of the Secret.
    pub secret: String,
    /// Issuing, Delivering, Rolling, Verifying, Retiring or Done.
    pub stage: String,
    /// The number of items in `credentials`.
    pub valid: usize,
    /// When the current credential was issued or replaced another. It is absent if the operator has seen neither.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub last: Option<Timestamp>,
    /// When the next rotation is due.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub next: Option<Timestamp>,
    /// The generations that are not retired, or whose revocation is not confirmed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub credentials: Vec<Credential>,
    /// The credentials that the server accepts for this namespace, and that have no record.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub leftovers: Vec<ListedLeftover>,
    /// The consumers that read only the password when the last credential was issued, and the clients of a hand-made login.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ConsumerWarning>,
    /// The last request for a refresh, and what has become of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<Receipt>,
    /// The last 20 rotations, from the oldest.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<history::Entry>,
    #[serde(skip)]
    detail: Detail,
}

/// One generation that may be valid.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Credential {
    /// Its number.
    pub generation: u64,
    /// What has become of it.
    pub state: Fate,
    /// When the operator first saw it in the Secret.
    #[serde(with = "time")]
    #[schemars(with = "String")]
    pub delivered: Timestamp,
    /// When it ends in spite of renewals.
    #[serde(default, with = "time::optional", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub expires: Option<Timestamp>,
    /// Whether a workload has failed with it, or it was undone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub failed: bool,
}

/// A credential without a record.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct ListedLeftover {
    /// What the server calls it.
    pub name: String,
    /// Whether no operator has kept it for a week.
    pub overdue: bool,
}

impl From<Leftover> for ListedLeftover {
    fn from(Leftover { name, overdue, .. }: Leftover) -> Self {
        Self { name, overdue }
    }
}

/// The facts about an ExternalSecret that the [`Status`] of its rotation depends on.
#[derive(Default)]
pub struct Owner<'a> {
    /// The ExternalSecret's namespace.
    pub namespace: &'a str,
    /// The ExternalSecret's name.
    pub name: &'a str,
    /// The name of the Secret that the ExternalSecret writes.
    pub target: String,
    /// The ExternalSecret's Ready condition, if it has one.
    pub ready: Option<&'a Condition>,
    /// Whether the Ready condition has been false for so long that a retry is unlikely to help.
    pub has_lasting_failure: bool,
    /// Whether the annotation `coffer.dev/paused` pauses the ExternalSecret.
    pub is_paused: bool,
    /// Whether the ExternalSecret has an edit or a request that the rotation's record does not reflect yet.
    pub is_pending: bool,
    /// The leaked credentials that the last emergency rotation could not revoke, if there are any.
    pub shortfall: Option<Shortfall>,
}

impl Status {
    /// Computes the status of a Rotation object from its ExternalSecret `owner`, and from `record`, the rotation's
    /// progress as the companion Secret stores it. The caller adds the leftovers and the conditions' transition times.
    pub fn new(owner: &Owner<'_>, record: &Rotation) -> Self {
        // List the generations whose credentials may still be valid: those that have not ended, and those with a
        // GeneratorState whose revocation the server has not confirmed.
        let is_unconfirmed =
            |generation: &Generation| generation.states.iter().any(|name| record.unconfirmed.contains(name));
        let may_be_valid =
            |generation: &&Generation| !generation.fate.has_ended() || is_unconfirmed(generation);
        let credentials =
            Vec::from_iter(record.generations.iter().filter(may_be_valid).map(|generation| Credential {
                generation: generation.number,
                state: generation.fate,
                delivered: generation.delivered,
                expires: generation.limit,
                failed: generation.failed,
            }));

        // If no rotation is in progress, a request that the operator has not picked up yet already counts as the first
        // stage of the next one.
        let is_waiting = owner.is_pending && !owner.is_paused && record.is_at_rest();
        let stage = if is_waiting { Stage::Issuing } else { record.stage };
        let reason = Reason::of(owner, record, stage);

        Self {
            conditions: reason.conditions(owner, record),
            reason: if reason == Reason::Rotated { String::new() } else { format!("{reason:?}") },
            secret: owner.target.clone(),
            stage: if stage == Stage::Finished { "Done".to_owned() } else { format!("{stage:?}") },
            valid: record.generations.iter().filter(may_be_valid).filter(|it| !it.rejected).count(),
            last: record.current().and_then(Generation::created),
            next: record.next,
            credentials,
            warnings: record.password_only.clone(),
            request: record.request.clone(),
            history: record.history.clone(),
            detail: Detail {
                reason,
                is_finished: record.stage == Stage::Finished,
                is_stuck: record.stuck,
                has_unconfirmed: !record.unconfirmed.is_empty(),
                is_emergency_possible: record.emergency_obstacle.is_none(),
                // The leaked credentials that the last emergency rotation could not revoke.
                shortfall: owner.shortfall.clone(),
            },
            ..Self::default()
        }
    }

    /// Returns the condition of the type `kind` if its status is True.
    pub fn holding(&self, kind: &str) -> Option<&Condition> {
        self.conditions.iter().find(|it| it.kind == kind && it.holds())
    }
}

//! The settings of a rotation, and the companion Secret that has its progress and its values.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use coffer_types::time::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};

use super::credentials::{self, Credentials};
use super::receipt::Receipt;
use super::server::{EmergencyObstacle, Revocation};
use super::sessions::Client;
use super::{history, time};
use crate::secret::SecretMap;

/// On an ExternalSecret, with the value [`WHEN_UNUSED`]: each new value is a rotation.
pub const RETIRE: &str = "coffer.dev/retire";
/// The value of [`RETIRE`].
pub const WHEN_UNUSED: &str = "when-unused";
/// On an ExternalSecret: the time after which a replaced credential is revoked in spite of its holders, such as `72h`.
pub const RETIRE_AFTER: &str = "coffer.dev/retire-after";
/// On an ExternalSecret: the least time for which a replaced credential stays valid, such as `168h`.
pub const KEEP_FOR: &str = "coffer.dev/keep-for";
/// On an ExternalSecret, with the value "true": only an emergency refreshes, restarts or revokes anything.
pub const PAUSED: &str = "coffer.dev/paused";
/// On an ExternalSecret: the share of a credential's lifetime after which it is replaced, such as `67%`.
pub const REFRESH_AT: &str = "coffer.dev/refresh-at";
/// On an ExternalSecret, with the value "true": every program reads its mounted files again.
pub const FILES_REREAD: &str = "coffer.dev/files-reread";
/// On an ExternalSecret: the GeneratorStates, separated by commas, to revoke as soon as they are replaced.
/// An item that begins with `?` names a holder or a credential that the request could not cover. The operator ignores it.
/// An item `generation/NUMBER` names leaked values that Coffer cannot revoke.
pub const REVOKE: &str = "coffer.dev/revoke";
/// On an ExternalSecret: a request for a rotation, whose value is that of [`REVOKE`] or "". The operator removes it.
/// If it accepts the request, the same write sets [`RETIRE`], [`REVOKE`] and [`FORCE_SYNC`].
pub const ROTATE: &str = "coffer.dev/rotate";
/// On an ExternalSecret: a time, whose change causes a refresh like any other edit.
pub const FORCE_SYNC: &str = "force-sync";
/// On a companion: the number of the generation to restore. The operator removes it.
pub const UNDO: &str = "coffer.dev/undo";
/// On a companion: its [`Rotation`].
pub const RECORD: &str = "coffer.dev/rotation";
/// The type of a companion.
pub const COMPANION_TYPE: &str = "coffer.dev/previous-values";

const SUFFIX: &str = ".previous";
const MAX_NAME: usize = 253;
/// The lifetime that a credential needs for an undo to prefer it to a later one.
const UNDO_MARGIN_SECONDS: i64 = 600;

/// The name of the companion of the ExternalSecret `name`.
pub fn companion(name: &str) -> String {
    match name.len() + SUFFIX.len() <= MAX_NAME {
        true => format!("{name}{SUFFIX}"),
        false => format!("{}{SUFFIX}", crate::hash::text_hash(name)),
    }
}

/// Whether the annotations of an ExternalSecret say that every program reads its mounted files again.
pub fn rereads_files(annotations: &BTreeMap<String, String>) -> bool {
    annotations.get(FILES_REREAD).is_some_and(|value| value == "true")
}

/// Whether the annotations of an ExternalSecret pause it.
pub fn is_paused(annotations: &BTreeMap<String, String>) -> bool {
    annotations.get(PAUSED).is_some_and(|value| value == "true")
}

/// An item of [`Rotation::holders`], which is stored as `[NAMESPACE:]KIND/NAME`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct HolderName<'a> {
    /// The namespace, if it is not that of the record.
    pub namespace: Option<&'a str>,
    /// The kind.
    pub kind: &'a str,
}

impl<'a> HolderName<'a> {
    /// Any text has a result, because a tenant can edit a record.
    pub fn parse(text: &'a str) -> Self {
        let start = text.split('/').next().unwrap_or_default();
        match start.split_once(':') {
            Some((namespace, kind)) => Self { namespace: Some(namespace), kind },
            None => Self { namespace: None, kind: start },
        }
    }

    /// Whether it only stores a value.
    pub fn is_copy(self) -> bool {
        matches!(self.kind, "Secret" | "ConfigMap")
    }

    /// Whether it runs with a value.
    pub fn is_workload(self) -> bool {
        matches!(
            self.kind,
            "Pod" | "Deployment" | "StatefulSet" | "DaemonSet" | "ReplicaSet" | "Job" | "CronJob" | "Rollout"
        )
    }
}

/// The first stage of a rotation that has not ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Stage {
    /// The new credential is being requested and checked.
    #[default]
    Issuing,
    /// The target does not have it yet.
    Delivering,
    /// The stale workloads are restarting.
    Rolling,
    /// There is no proof yet that nobody holds an earlier value.
    Verifying,
    /// The earlier credentials are being revoked.
    Retiring,
    /// Nobody holds an earlier value, and those that can be revoked are.
    Finished,
}

impl Stage {
    /// In their order.
    pub const ALL: [Self; 6] =
        [Self::Issuing, Self::Delivering, Self::Rolling, Self::Verifying, Self::Retiring, Self::Finished];

    /// As in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Issuing => "issuing",
            Self::Delivering => "delivering",
            Self::Rolling => "rolling",
            Self::Verifying => "verifying",
            Self::Retiring => "retiring",
            Self::Finished => "finished",
        }
    }
}

impl fmt::Display for Stage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.name())
    }
}

/// What has become of a generation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Fate {
    /// The target has it.
    #[default]
    Current,
    /// It was replaced, and somebody may still hold it.
    Kept,
    /// Its revocation has been ordered.
    Retiring,
    /// It was revoked, or its lease has ended.
    Revoked,
    /// Nobody holds it, and the operator cannot revoke it or cannot confirm that it has.
    Unused,
}

impl Fate {
    /// Whether nothing of it is left to revoke.
    pub fn has_ended(self) -> bool {
        matches!(self, Self::Revoked | Self::Unused)
    }

    /// As in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Current => "current",
            Self::Kept => "kept",
            Self::Retiring => "retiring",
            Self::Revoked => "revoked",
            Self::Unused => "unused",
        }
    }
}

/// The values in which a generation differed from the one that an undo has restored.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Undone {
    keys: BTreeSet<String>,
    hash: String,
    /// A digest of what asks for a refresh in the ExternalSecret, as of the undo.
    #[serde(default)]
    pub request: String,
}

impl Undone {
    /// `None` if they are equal.
    pub fn new(undone: &SecretMap, restored: &SecretMap, request: String) -> Option<Self> {
        let keys = undone.keys().chain(restored.keys()).filter(|key| undone.get(*key) != restored.get(*key));
        let keys = BTreeSet::from_iter(keys.cloned());
        (!keys.is_empty()).then(|| Self { hash: Self::hash(&keys, undone), keys, request })
    }

    /// Whether `values` has all of them again.
    pub fn is_in(&self, values: &SecretMap) -> bool {
        self.hash == Self::hash(&self.keys, values)
    }

    fn hash(keys: &BTreeSet<String>, values: &SecretMap) -> String {
        let chosen = keys.iter().filter_map(|key| Some((key.clone(), values.get(key)?.clone())));
        crate::hash::data_hash(&chosen.collect())
    }
}

/// One set of values that the target has had.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Generation {
    /// It counts from 1.
    pub number: u64,
    /// What has become of it.
    pub fate: Fate,
    /// When the operator first saw it in the target.
    #[serde(with = "time")]
    pub delivered: Timestamp,
    /// The first expiry of its credentials.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub expires: Option<Timestamp>,
    /// The latest expiry that renewals can reach.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub limit: Option<Timestamp>,
    /// If renewals fail, the time from which one of its leases has little left.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub lapsing: Option<Timestamp>,
    /// The GeneratorStates of its credentials.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub states: Vec<String>,
    /// Those of `states` whose end the server has confirmed. The absence of a state shows nothing.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub revoked: BTreeSet<String>,
    /// Whether a workload has failed with it, or it was undone.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub failed: bool,
    /// Whether it was replaced while workloads still ran with an earlier one, so that it may never have worked.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub interrupted: bool,
    /// Whether it has passed the login check.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub logged_in: bool,
    /// Whether the server had stopped accepting its predecessor by then.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cut_over: bool,
    /// When the sessions of earlier users stop delaying its rotation.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub sessions_deadline: Option<Timestamp>,
    /// The programs that have logged in with it after its last known holder had gone.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub clients: Vec<Client>,
    /// When the operator has warned that [`RETIRE_AFTER`] will revoke it.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub warned: Option<Timestamp>,
    /// When [`RETIRE_AFTER`] will revoke it.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Timestamp>,
    /// While [`KEEP_FOR`] or its default keeps it valid, the end of that time.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub kept_until: Option<Timestamp>,
    /// Whether it has a credential that passed a login check in an earlier generation.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub inherits_check: bool,
    /// For the first generation, when its values were generated.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub generated: Option<Timestamp>,
    /// When its successor was delivered. Earlier releases have not recorded that.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub replaced: Option<Timestamp>,
    /// Whether its values stay for an undo until the next rotation, because nothing has tested their successor.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub spare: bool,
    /// Whether it has a credential that Coffer has not issued, but has recognized and will revoke.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_original: bool,
    /// The earlier generation that had the same values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restores: Option<u64>,
    /// The [`Generation::created`] of that one.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub restored_from: Option<Timestamp>,
    /// For the current one, whether each key of its predecessor has another value. That outlasts the earlier values.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub replaces: BTreeMap<String, bool>,
    /// What an undo has taken back of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undone: Option<Undone>,
    /// The operator's records in the target, which an undo puts back.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

impl Generation {
    /// The current generation.
    pub fn new(number: u64, delivered: Timestamp) -> Self {
        Self { number, delivered: time::whole(delivered), ..Self::default() }
    }

    /// When its oldest credential was issued, or else when its values replaced others. `None` if they precede the record.
    pub fn created(&self) -> Option<Timestamp> {
        if self.restores.is_some() {
            return self.restored_from;
        }
        let issued = self.credentials().and_then(|it| it.entries.values().map(|it| it.since).min());
        issued.or(self.generated).or((1 < self.number).then_some(self.delivered))
    }

    /// The start of the keys under which the companion has its values.
    pub fn prefix(&self) -> String {
        format!("generation-{}.", self.number)
    }

    /// Its values among the `data` of the companion.
    pub fn values(&self, data: &SecretMap) -> SecretMap {
        let prefix = self.prefix();
        let own = data.iter().filter_map(|(key, value)| Some((key.strip_prefix(&prefix)?, value)));
        own.map(|(key, value)| (key.to_owned(), value.clone())).collect()
    }

    /// What the target has recorded about its credentials.
    pub fn credentials(&self) -> Option<Credentials> {
        let (_, text) = self.annotations.iter().find(|(name, _)| name.starts_with(credentials::PREFIX))?;
        serde_json::from_str(text).ok()
    }

    /// Whether it has a credential that is not revoked, and whose GeneratorState is missing or from a backup or a clone.
    pub fn has_foreign_credential(&self) -> bool {
        let named = self.credentials().unwrap_or_default();
        self.fate != Fate::Revoked && named.states().any(|name| !self.states.iter().any(|own| own == name))
    }

    /// The clients whose sessions keep it from being revoked.
    pub fn holding_clients(&self) -> impl Iterator<Item = &Client> {
        self.clients.iter().filter(|client| self.fate == Fate::Kept && client.holds_revocation())
    }

    /// Whether an undo may put it back.
    pub fn is_restorable(&self, now: Timestamp) -> bool {
        (self.fate == Fate::Kept || self.spare)
            && !self.failed
            && self.expires.is_none_or(|expires| now < expires)
    }
}

/// Something that a person should know about a workload of the rotation's own namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ConsumerWarning {
    /// The workload, as `KIND/NAME`.
    pub workload: String,
    /// The problem and its remedies.
    pub message: String,
}

impl ConsumerWarning {
    /// `workload` is `KIND/NAME`.
    pub fn new(workload: String, message: String) -> Self {
        Self { workload, message }
    }
}

/// The progress of the latest rotation of one ExternalSecret. It has no value.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Rotation {
    /// The name of the target.
    pub target: String,
    /// The ExternalSecret's `syncedResourceVersion` that this record reflects.
    pub synced: String,
    /// The first stage that has not ended.
    pub stage: Stage,
    /// What that stage waits for, or "".
    #[serde(skip_serializing_if = "String::is_empty")]
    pub obstacle: String,
    /// Why the operator restarts nothing more for the current generation, or "".
    #[serde(skip_serializing_if = "String::is_empty")]
    pub halt: String,
    /// `KIND/NAME` of the workload whose failure has caused the halt, or "". Earlier releases have not recorded that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_workload: Option<String>,
    /// Whether the rotation cannot end until a person acts.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stuck: bool,
    /// The version of the ExternalSecret whose refresh keeps failing or waits for a stuck rotation, or "".
    #[serde(skip_serializing_if = "String::is_empty")]
    pub stuck_refresh: String,
    /// The objects that may hold an earlier value.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub holders: Vec<String>,
    /// Whether the last search has found no holder. A search that has failed names none either.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub clear: bool,
    /// Whether the namespace is isolated, so that no search finds a hand-made copy in another one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub isolated: bool,
    /// The GeneratorStates that have ended since the last delivery without the server's confirmation.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unconfirmed: BTreeSet<String>,
    /// The last generation that was proven to be the only one in use, or 0.
    pub verified: u64,
    /// The last generation that was current under [`RETIRE`], or 0.
    pub begun: u64,
    /// The oldest comes first, and the current one last.
    pub generations: Vec<Generation>,
    /// When the operator will issue the next credential by itself.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub next: Option<Timestamp>,
    /// The UIDs of the workloads that the unfinished rotation has restarted, so that each counts once.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub restarted: BTreeSet<String>,
    /// If only [`KEEP_FOR`] or its default keeps earlier credentials valid, when the last of them is due.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub kept_until: Option<Timestamp>,
    /// The seconds of [`KEEP_FOR`], which outlast the removal of [`RETIRE`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_for: Option<u64>,
    /// Whether [`RETIRE`] was removed, and the rotations go on until the credentials from before have ended.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub leaving: bool,
    /// The copies that held the rotation until the search began to ignore revoked values.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub revoked_copies: Vec<String>,
    /// The last revocations, from the oldest.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub revocations: Vec<Revocation>,
    /// Why no emergency could run now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub emergency_obstacle: Option<EmergencyObstacle>,
    /// Whether a stage is left while the ExternalSecret is paused.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// The message of the Rotation if that needs a person although no stage is stuck, for those who read only this record.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub stalled: String,
    /// The consumers that read only the password when the last credential was issued.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub password_only: Vec<ConsumerWarning>,
    /// The last request for a refresh. Earlier releases have not recorded that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<Receipt>,
    /// The latest rotations, from the oldest.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<history::Entry>,
}

impl Rotation {
    /// The record of a companion, unless it is absent or damaged.
    pub fn of(metadata: &ObjectMeta) -> Option<Self> {
        serde_json::from_str(metadata.annotations.as_ref()?.get(RECORD)?).ok()
    }

    /// Without the operator's records, which have hashes of values. A report shows only this form.
    #[must_use]
    pub fn without_digests(mut self) -> Self {
        for generation in &mut self.generations {
            (generation.annotations, generation.undone, generation.replaces) = Default::default();
        }
        self.restarted.clear();
        self.revocations.clear();
        self
    }

    /// The generation that the target has.
    pub fn current(&self) -> Option<&Generation> {
        self.generations.last()
    }

    /// The other generations.
    pub fn previous(&self) -> &[Generation] {
        self.generations.split_last().map_or(&[], |(_, previous)| previous)
    }

    /// Whether nobody holds another generation than the current one.
    pub fn is_verified(&self) -> bool {
        self.current().is_some_and(|current| current.number == self.verified)
    }

    /// The generation that an issued credential has replaced, and that Coffer leaves valid because it has not issued
    /// it, such as a hand-made password.
    pub fn left_valid(&self) -> Option<&Generation> {
        self.current().filter(|current| !current.states.is_empty() && !current.cut_over)?;
        let unissued = self.previous().iter().rfind(|it| it.states.is_empty() && !it.failed)?;

        let is_revoked = unissued.has_original || unissued.fate == Fate::Revoked;
        (!is_revoked && !unissued.has_foreign_credential()).then_some(unissued)
    }

    /// Whether the operator has nothing to do, except to revoke what it keeps for a time.
    pub fn is_at_rest(&self) -> bool {
        self.stage == Stage::Finished || self.stage == Stage::Retiring && self.kept_until.is_some()
    }

    /// `KIND/NAME` of the workload that has caused the halt, if one has.
    pub fn halted_by(&self) -> Option<&str> {
        // Up to 0.1.1, only the start of the halt named it.
        let released = || Some(self.halt.split_once(": ")?.0).filter(|start| !start.contains(' '));
        self.failed_workload.as_deref().or_else(released).filter(|name| !name.is_empty())
    }

    /// When the first generation that is not verified was delivered.
    pub fn started(&self) -> Option<Timestamp> {
        let first = self.generations.iter().skip(1).find(|it| self.verified < it.number);
        first.or(self.current()).map(|it| it.delivered)
    }

    /// The generation that an undo restores.
    pub fn undoable(&self, now: Timestamp) -> Option<&Generation> {
        let restorable = || self.previous().iter().rev().filter(|it| it.is_restorable(now));
        // A person may have disabled an older value of a store, but the operator keeps its own credentials valid.
        let lasts = |it: &Generation| {
            let end = it.limit.or(it.expires);
            !it.states.is_empty()
                && end.is_none_or(|end| UNDO_MARGIN_SECONDS < end.as_second() - now.as_second())
        };
        let latest = restorable().next()?;
        restorable().find(|it| latest.interrupted && !it.interrupted && lasts(it)).or(Some(latest))
    }
}

//! The annotations that configure a rotation, and the record of its progress.
//!
//! An ExternalSecret that rotates has a *companion*: a Secret that stores the [`Rotation`] record and the replaced
//! values. Each set of values that the target has had is a [`Generation`]. A *holder* is an object, such as a pod, that
//! may still have a replaced value.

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
use crate::HolderName;
use crate::secret::SecretMap;

/// The annotation that turns rotations on. If an ExternalSecret has it with the value [`WHEN_UNUSED`], each new value
/// starts a rotation.
pub const RETIRE: &str = "coffer.dev/retire";
/// The only valid value of [`RETIRE`]: a replaced credential is revoked once nothing holds it.
pub const WHEN_UNUSED: &str = "when-unused";
/// On an ExternalSecret: the time after which a replaced credential is revoked in spite of its holders, such as `72h`.
pub const RETIRE_AFTER: &str = "coffer.dev/retire-after";
/// On an ExternalSecret: the least time for which a replaced credential stays valid, such as `168h`.
pub const KEEP_FOR: &str = "coffer.dev/keep-for";
/// On an ExternalSecret, with the value "true": pauses its refreshes, restarts and revocations, except in an emergency.
pub const PAUSED: &str = "coffer.dev/paused";
/// On an ExternalSecret: the share of a credential's lifetime after which it is replaced, such as `67%`.
pub const REFRESH_AT: &str = "coffer.dev/refresh-at";
/// On an ExternalSecret, a Secret, a ConfigMap or a workload, with the value "true": declares that its programs reload
/// mounted files, so that pods which only mount a Secret need no restart.
pub(crate) const FILES_REREAD: &str = "coffer.dev/files-reread";
/// On a Secret: the objects that a person says do not need its old value, separated by commas.
pub const ACKNOWLEDGED_HOLDERS: &str = "coffer.dev/acknowledged-holders";
/// On an ExternalSecret: the GeneratorStates, separated by commas, to revoke as soon as they are replaced.
/// An item that begins with `?` names a holder or a credential that the request could not cover. The operator ignores it.
/// An item `generation/NUMBER` names leaked values that Coffer cannot revoke.
pub const REVOKE: &str = "coffer.dev/revoke";
/// On an ExternalSecret: a request for a rotation, whose value is that of [`REVOKE`] or "". The operator removes it.
/// If it accepts the request, the same write sets [`RETIRE`], [`REVOKE`] and [`FORCE_SYNC`].
pub const ROTATE: &str = "coffer.dev/rotate";
/// On an ExternalSecret: an annotation that is set to the current time to request a refresh, which any edit causes.
pub const FORCE_SYNC: &str = "force-sync";
/// On a companion: a request to restore the generation with this number. The operator removes the annotation.
pub const UNDO: &str = "coffer.dev/undo";
/// On a companion: the annotation that holds the [`Rotation`] as JSON.
pub const RECORD: &str = "coffer.dev/rotation";
/// The Secret type of a companion.
pub const COMPANION_TYPE: &str = "coffer.dev/previous-values";

const SUFFIX: &str = ".previous";
const MAX_NAME: usize = 253;
/// The remaining lifetime that an older credential needs for an undo to prefer it to a newer one.
const UNDO_MARGIN_SECONDS: i64 = 600;

/// Returns the name of the companion Secret of the ExternalSecret `name`. A name that is too long is hashed.
pub fn companion(name: &str) -> String {
    match name.len() + SUFFIX.len() <= MAX_NAME {
        true => format!("{name}{SUFFIX}"),
        false => format!("{}{SUFFIX}", crate::hash::text_hash(name)),
    }
}

/// Whether the annotations of an object say that every program reads its mounted files again.
pub fn rereads_files(annotations: &BTreeMap<String, String>) -> bool {
    annotations.get(FILES_REREAD).is_some_and(|value| value == "true")
}

/// Whether the annotations of an ExternalSecret pause it.
pub fn is_paused(annotations: &BTreeMap<String, String>) -> bool {
    annotations.get(PAUSED).is_some_and(|value| value == "true")
}

/// The first stage of a rotation that has not ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Stage {
    /// The new credential is being requested and checked.
    #[default]
    Issuing,
    /// The target does not have the new credential yet.
    Delivering,
    /// The stale workloads are restarting.
    Rolling,
    /// There is no proof yet that nobody holds an earlier value.
    Verifying,
    /// The earlier credentials are being revoked.
    Retiring,
    /// Nothing holds an earlier value, and every earlier credential that can be revoked has been.
    Finished,
}

impl Stage {
    /// All stages, in the order in which a rotation passes through them.
    pub const ALL: [Self; 6] =
        [Self::Issuing, Self::Delivering, Self::Rolling, Self::Verifying, Self::Retiring, Self::Finished];

    /// Returns the stage's name as the record stores it.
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
    /// Whether the operator has nothing left to revoke for a generation with this fate.
    pub fn has_ended(self) -> bool {
        matches!(self, Self::Revoked | Self::Unused)
    }

    /// Returns the fate's name as the record stores it.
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

/// Identifies the values that an undo has taken back, so that the operator notices when a refresh would deliver them
/// again.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Undone {
    /// The keys in which the undone generation differed from the restored one.
    keys: BTreeSet<String>,
    /// The hash of the undone values of those keys.
    hash: String,
    /// A digest of the ExternalSecret's fields that request a refresh, at the time of the undo.
    #[serde(default)]
    pub request: String,
}

impl Undone {
    /// Records how the `undone` values differ from the `restored` ones. Returns `None` if they are equal.
    pub fn new(undone: &SecretMap, restored: &SecretMap, request: String) -> Option<Self> {
        let keys = undone.keys().chain(restored.keys()).filter(|key| undone.get(*key) != restored.get(*key));
        let keys = BTreeSet::from_iter(keys.cloned());
        (!keys.is_empty()).then(|| Self { hash: Self::hash(&keys, undone), keys, request })
    }

    /// Whether `values` contains all the values that the undo has taken back.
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
pub struct Generation {
    /// The generation's number, counting from 1.
    pub number: u64,
    /// Whether the generation is current, still valid or revoked.
    pub fate: Fate,
    /// When the operator first saw these values in the target.
    #[serde(with = "time")]
    pub delivered: Timestamp,
    /// The earliest expiry among the generation's credentials.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub expires: Option<Timestamp>,
    /// The time beyond which renewals cannot keep all of the generation's credentials valid.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub limit: Option<Timestamp>,
    /// While renewals fail, the time at which the first of the generation's leases is about to expire.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub lapsing: Option<Timestamp>,
    /// The names of the GeneratorStates of the generation's credentials.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub states: Vec<String>,
    /// The entries of `states` whose revocation the server has confirmed. The deletion of a GeneratorState alone proves
    /// nothing.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub revoked: BTreeSet<String>,
    /// Whether a workload has failed with these values, or an undo has taken them back.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub failed: bool,
    /// Whether the generation was replaced before its rollout had ended, so that it may never have worked.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub interrupted: bool,
    /// Whether these values have passed the login check.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub logged_in: bool,
    /// Whether the server was found to reject the previous generation's values, so that every workload needs these at
    /// once.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cut_over: bool,
    /// Whether the server has rejected this generation's login, while it accepted that of a later one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub rejected: bool,
    /// Set while a server that takes these values from the target has not accepted them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unaccepted: Option<Unaccepted>,
    /// The time after which open sessions of earlier logins no longer delay the rotation to this generation.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub sessions_deadline: Option<Timestamp>,
    /// The programs that have logged in with these values after their last known holder had gone.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub clients: Vec<Client>,
    /// When the operator warned that [`RETIRE_AFTER`] will revoke this generation.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub warned: Option<Timestamp>,
    /// When [`RETIRE_AFTER`] will revoke this generation in spite of its holders.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Timestamp>,
    /// While [`KEEP_FOR`] or its default keeps this replaced generation valid, the end of that period.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub kept_until: Option<Timestamp>,
    /// Whether the generation shares a credential with an earlier one that has passed the login check.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub inherits_check: bool,
    /// For the first generation, when its values were generated.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub generated: Option<Timestamp>,
    /// When the next generation was delivered. Records of earlier releases lack this field.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub replaced: Option<Timestamp>,
    /// Whether the companion keeps these replaced values until the next rotation, so that an undo can restore them,
    /// because nothing has tested the new ones.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub spare: bool,
    /// Whether the generation has a credential that existed before Coffer took over, and that Coffer has recognized and
    /// will revoke.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_original: bool,
    /// The number of the earlier generation that had the same values, if this one restores them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restores: Option<u64>,
    /// The [`Generation::created`] time of the generation that `restores` names.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub restored_from: Option<Timestamp>,
    /// For each key that the previous generation had too, whether its value has changed. Only the current generation
    /// has this map, which remains after the earlier values are deleted.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub replaces: BTreeMap<String, bool>,
    /// If an undo has taken this generation back, what identifies its values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undone: Option<Undone>,
    /// The operator's annotations on the target while it had these values. An undo restores them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

impl Generation {
    /// Creates a generation with the fate [`Fate::Current`].
    pub fn new(number: u64, delivered: Timestamp) -> Self {
        Self { number, delivered: time::whole(delivered), ..Self::default() }
    }

    /// Returns when the generation's oldest credential was issued, or else when its values were generated or replaced
    /// others. Returns `None` for values that are older than the record.
    pub fn created(&self) -> Option<Timestamp> {
        if self.restores.is_some() {
            return self.restored_from;
        }
        let issued = self
            .credentials()
            .and_then(|record| record.entries.values().map(|credential| credential.since).min());
        issued.or(self.generated).or((1 < self.number).then_some(self.delivered))
    }

    /// Returns the prefix of the keys under which the companion stores this generation's values.
    pub fn prefix(&self) -> String {
        format!("generation-{}.", self.number)
    }

    /// Extracts this generation's values from the companion's `data`, under their original keys.
    pub fn values(&self, data: &SecretMap) -> SecretMap {
        let prefix = self.prefix();
        let own = data.iter().filter_map(|(key, value)| Some((key.strip_prefix(&prefix)?, value)));
        own.map(|(key, value)| (key.to_owned(), value.clone())).collect()
    }

    /// Returns the record of credentials that the target had together with these values, if it had one.
    pub fn credentials(&self) -> Option<Credentials> {
        let (_, text) = self.annotations.iter().find(|(name, _)| name.starts_with(credentials::PREFIX))?;
        serde_json::from_str(text).ok()
    }

    /// Whether the generation has an unrevoked credential that this operator cannot revoke, because its GeneratorState
    /// is missing or comes from a backup or a clone.
    pub fn has_foreign_credential(&self) -> bool {
        let named = self.credentials().unwrap_or_default();
        self.fate != Fate::Revoked && named.states().any(|name| !self.states.iter().any(|own| own == name))
    }

    /// Returns the clients whose sessions keep this generation from being revoked.
    pub fn holding_clients(&self) -> impl Iterator<Item = &Client> {
        self.clients.iter().filter(|client| self.fate == Fate::Kept && client.holds_revocation())
    }

    /// Whether an undo may restore this generation: its values are still kept, and have neither failed nor expired.
    pub fn is_restorable(&self, now: Timestamp) -> bool {
        (self.fate == Fate::Kept || self.spare)
            && !self.failed
            && self.expires.is_none_or(|expires| now < expires)
    }
}

/// Why the server has not accepted values whose login is checked after their delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Unaccepted {
    /// The server may still accept them. Only its own workload is restarted.
    Awaited,
    /// The time for that has passed, and the earlier values still work.
    TimedOut,
}

/// Something that a person should know about a workload of the rotation's own namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(default)]
pub struct ConsumerWarning {
    /// The workload, as `KIND/NAME`.
    pub workload: String,
    /// The problem and its remedies.
    pub message: String,
}

impl ConsumerWarning {
    /// Creates a warning about `workload`, which is given as `KIND/NAME`.
    pub fn new(workload: String, message: String) -> Self {
        Self { workload, message }
    }
}

/// The record of the latest rotation of one ExternalSecret, which its companion stores. It contains no secret value.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Rotation {
    /// The name of the Secret that the ExternalSecret writes.
    pub target: String,
    /// The ExternalSecret's `syncedResourceVersion` that this record reflects.
    pub synced: String,
    /// The first stage that has not ended.
    pub stage: Stage,
    /// A description of what the current stage waits for, or "".
    #[serde(skip_serializing_if = "String::is_empty")]
    pub obstacle: String,
    /// Why the operator restarts nothing more for the current generation, or "".
    #[serde(skip_serializing_if = "String::is_empty")]
    pub halt: String,
    /// `KIND/NAME` of the workload whose failure has caused the halt, or "". Records of earlier releases lack this
    /// field.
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
    pub holders: Vec<HolderName>,
    /// Whether the last search for holders has succeeded and found none. `holders` is also empty after a failed search.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub clear: bool,
    /// Whether the namespace is isolated, so that a search cannot find a manual copy in another namespace.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub isolated: bool,
    /// The GeneratorStates that have ended since the last delivery without the server's confirmation.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unconfirmed: BTreeSet<String>,
    /// The generations in [`REVOKE`] that have ended without a revocation, because their only secret was a password
    /// that the server now rejects.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub ended_leaks: BTreeSet<u64>,
    /// The number of the last generation that was proven to be the only one in use, or 0.
    pub verified: u64,
    /// The number of the last generation that was current while the ExternalSecret had [`RETIRE`], or 0.
    pub begun: u64,
    /// The recorded generations, from the oldest to the current one.
    pub generations: Vec<Generation>,
    /// When the operator will issue the next credential by itself.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub next: Option<Timestamp>,
    /// The UIDs of the workloads that the unfinished rotation has restarted, so that each counts once.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub restarted: BTreeSet<String>,
    /// If only [`KEEP_FOR`] or its default keeps earlier credentials valid, when the last of them may be revoked.
    #[serde(with = "time::optional", skip_serializing_if = "Option::is_none")]
    pub kept_until: Option<Timestamp>,
    /// The value of [`KEEP_FOR`] in seconds. It is recorded so that it still applies after [`RETIRE`] is removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_for: Option<u64>,
    /// Whether the annotation [`RETIRE`] was removed, and rotations continue only until the credentials from before its
    /// removal have ended.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub leaving: bool,
    /// The Secrets and ConfigMaps that may still contain an already revoked value, and no longer delay the rotation.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub revoked_copies: Vec<HolderName>,
    /// The most recent revocations, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub revocations: Vec<Revocation>,
    /// Why an emergency rotation could not run now, or `None` if it could.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub emergency_obstacle: Option<EmergencyObstacle>,
    /// The credential from before Coffer's first one, until its server rejects it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hand_made: Option<super::hand_made::HandMade>,
    /// Whether the ExternalSecret is paused while its rotation is unfinished.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// Why the rotation needs a person although no stage is blocked, as after an unconfirmed revocation, or "". It
    /// repeats the Rotation object's message for programs that read only this record.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub stalled: String,
    /// The consumers that read the password but not the user name, as of the last issued credential.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub password_only: Vec<ConsumerWarning>,
    /// The last request for a refresh and its outcome. Records of earlier releases lack this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<Receipt>,
    /// The most recent rotations, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<history::Entry>,
}

impl Rotation {
    /// Parses the record in a companion's metadata. Returns `None` if it is absent or damaged.
    pub fn of(metadata: &ObjectMeta) -> Option<Self> {
        serde_json::from_str(metadata.annotations.as_ref()?.get(RECORD)?).ok()
    }

    /// Removes the operator's internal bookkeeping, which includes hashes of secret values. Reports show a record only
    /// in this form.
    #[must_use]
    pub fn without_digests(mut self) -> Self {
        for generation in &mut self.generations {
            generation.annotations.clear();
            generation.undone = None;
            generation.replaces.clear();
        }
        self.restarted.clear();
        self.revocations.clear();
        self.ended_leaks.clear();
        self
    }

    /// Returns the generation that the target has now.
    pub fn current(&self) -> Option<&Generation> {
        self.generations.last()
    }

    /// Returns all generations but the current one, oldest first.
    pub fn previous(&self) -> &[Generation] {
        self.generations.split_last().map_or(&[], |(_, previous)| previous)
    }

    /// Whether the current generation was proven to be the only one in use.
    pub fn is_verified(&self) -> bool {
        self.current().is_some_and(|current| current.number == self.verified)
    }

    /// Returns the replaced generation that stays valid because Coffer has not issued it and cannot revoke it, such as
    /// a manually set password that an issued credential has replaced.
    pub fn left_valid(&self) -> Option<&Generation> {
        self.current().filter(|current| !current.states.is_empty() && !current.cut_over)?;
        let unissued = self.previous().iter().rfind(|it| it.states.is_empty() && !it.failed)?;

        let is_revoked = unissued.has_original || unissued.fate == Fate::Revoked;
        (!is_revoked && !unissued.has_foreign_credential()).then_some(unissued)
    }

    /// Whether the rotation has finished, or only waits for `kept_until` to revoke the earlier credentials.
    pub fn is_at_rest(&self) -> bool {
        self.stage == Stage::Finished || self.stage == Stage::Retiring && self.kept_until.is_some()
    }

    /// Returns the workload whose failure has halted the restarts, if there is one.
    pub fn halted_by(&self) -> Option<HolderName> {
        // Releases up to 0.1.1 named the workload only at the start of the halt's message.
        let from_message = || Some(self.halt.split_once(": ")?.0).filter(|start| !start.contains(' '));
        let name = self.failed_workload.as_deref().or_else(from_message).filter(|name| !name.is_empty())?;
        Some(name.to_owned().into())
    }

    /// Returns when the rotation began: the delivery of the first unverified generation that replaced another, or else
    /// that of the current one.
    pub fn started(&self) -> Option<Timestamp> {
        let first = self.generations.iter().skip(1).find(|it| self.verified < it.number);
        first.or(self.current()).map(|it| it.delivered)
    }

    /// Returns the generation that an undo would restore: normally the newest restorable one.
    ///
    /// If that one's rollout was interrupted, it may never have worked, so an older one that is certainly valid is
    /// preferred.
    pub fn undoable(&self, now: Timestamp) -> Option<&Generation> {
        let restorable = || self.previous().iter().rev().filter(|generation| generation.is_restorable(now));
        // A person may have disabled an older value of a store, but the operator keeps its own credentials valid.
        let stays_valid = |generation: &Generation| {
            let end = generation.limit.or(generation.expires);
            !generation.states.is_empty()
                && end.is_none_or(|end| UNDO_MARGIN_SECONDS < end.as_second() - now.as_second())
        };

        let latest = restorable().next()?;
        restorable()
            .find(|older| latest.interrupted && !older.interrupted && stays_valid(older))
            .or(Some(latest))
    }
}

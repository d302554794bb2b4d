//! The ordinary course of a refresh, in three tables. Pure.
//!
//! [`observe`] decides from the object whether a refresh is due, [`fetched`] decides from what the store returned,
//! and [`conclude`] gives the status for each ending. `decide` adds the checks that need the target.

use std::time::Duration;

use coffer_model::annotations::login::{CONSUMER_WOULD_FAIL, DELAYED, WAITING};
use coffer_model::annotations::login::{EXPIRED, REJECTED};
use coffer_model::eso::external_secret::Status;
use coffer_resolver::spec::{CreationPolicy, DeletionPolicy, RefreshPolicy, Spec};
use coffer_runtime::api::ObjectKey;
use coffer_types::time::Timestamp;

use crate::api::conditions::{DELETED, RETAINED, SYNCED};
use crate::context::schedule;

// The reasons of the Ready condition that only this controller uses.
pub(crate) const SYNC_ERROR: &str = "SecretSyncedError";
pub(crate) const MISSING: &str = "SecretMissing";
pub(crate) const UNVERIFIED: &str = "TokenUnverified";

/// Whether the Ready condition reports that the target, or a part of it, is missing.
pub(crate) fn says_missing(status: &Status) -> bool {
    has_reason(status, MISSING)
}

pub(crate) fn has_reason(status: &Status, reason: &str) -> bool {
    status.conditions.iter().any(|ready| ready.reason == reason)
}

/// The facts about an ExternalSecret from which [`observe`] and [`next_look`] compute its schedule.
#[derive(Debug, Clone)]
pub(crate) struct Snapshot<'a> {
    pub(crate) refresh: RefreshPolicy,
    /// The refresh interval. Zero means that there are no periodic refreshes.
    pub(crate) interval: Duration,
    /// The version that was last synced, or "" before the first sync.
    pub(crate) synced: &'a str,
    /// The version that the object has now.
    pub(crate) current: &'a str,
    pub(crate) refresh_time: Option<Timestamp>,
    pub(crate) now: Timestamp,
}

impl<'a> Snapshot<'a> {
    pub(crate) fn new(spec: &Spec, status: &'a Status, current: &'a str, now: Timestamp) -> Self {
        Self {
            refresh: spec.refresh,
            interval: spec.interval,
            synced: &status.synced,
            current,
            refresh_time: status.refresh_time,
            now,
        }
    }

    /// Shortens the interval that follows `refresh_time` to the object's own [period](schedule::period), so that
    /// objects which were created together do not refresh together.
    pub(crate) fn spread(self, object: &ObjectKey) -> Self {
        match self.refresh_time {
            Some(last) if !self.interval.is_zero() => {
                Self { interval: schedule::period(object, self.interval, last), ..self }
            }
            _ => self,
        }
    }
}

/// Why a refresh is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Why {
    /// No refresh has succeeded yet.
    NeverSynced,
    /// Somebody changed the ExternalSecret.
    Changed,
    /// The interval is over.
    Due,
    /// The Secret is not what was written.
    Drifted,
    /// A credential is about to expire. The other generated values stay.
    Expiring,
    /// The server rejects a value from a store, which may have a new one. The generated values stay.
    Rejected,
}

/// Why a refresh is due, as far as the ExternalSecret alone shows. With `None`, only drift could still cause one.
///
/// | policy | refreshed when |
/// |---|---|
/// | CreatedOnce | never synced |
/// | OnChange | never synced, or changed since |
/// | Periodic, interval 0 | never synced |
/// | Periodic | never synced, changed since, synced in the future, or the interval is over |
pub(crate) fn observe(snapshot: &Snapshot<'_>) -> Option<Why> {
    let never = snapshot.synced.is_empty();
    let changed = snapshot.synced != snapshot.current;
    match snapshot.refresh {
        RefreshPolicy::CreatedOnce if never || snapshot.refresh_time.is_none() => Some(Why::NeverSynced),
        RefreshPolicy::CreatedOnce => None,
        RefreshPolicy::OnChange if never || snapshot.refresh_time.is_none() => Some(Why::NeverSynced),
        RefreshPolicy::OnChange if changed => Some(Why::Changed),
        RefreshPolicy::OnChange => None,
        RefreshPolicy::Periodic if never => Some(Why::NeverSynced),
        RefreshPolicy::Periodic if snapshot.interval.is_zero() => None,
        RefreshPolicy::Periodic if changed => Some(Why::Changed),
        RefreshPolicy::Periodic => match snapshot.refresh_time {
            None => Some(Why::NeverSynced),
            Some(time) => match elapsed(time, snapshot.now) {
                None => Some(Why::Due),
                Some(elapsed) if snapshot.interval < elapsed => Some(Why::Due),
                Some(_) => None,
            },
        },
    }
}

/// The time until the next periodic refresh is due, or `None` if there are no periodic refreshes.
///
/// CreatedOnce and OnChange are not requeued, because nothing could become due. Upstream requeues them forever.
pub(crate) fn next_look(snapshot: &Snapshot<'_>) -> Option<Duration> {
    if snapshot.refresh != RefreshPolicy::Periodic || snapshot.interval.is_zero() {
        return None;
    }
    let Some(time) = snapshot.refresh_time else { return Some(snapshot.interval) };
    // One tick is added because a refresh is due only after the interval, not at its last instant.
    let elapsed = elapsed(time, snapshot.now).unwrap_or_default();
    Some(snapshot.interval.saturating_sub(elapsed) + TICK)
}

const TICK: Duration = Duration::from_millis(1);

/// The time from `time` to `now`, or `None` if `time` is in the future.
fn elapsed(time: Timestamp, now: Timestamp) -> Option<Duration> {
    Duration::try_from(now.duration_since(time)).ok()
}

/// What a refresh does to the target, once it has read its sources.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// The Secret is left alone.
    Leave(Ending),
    /// The Secret is deleted, if there is one.
    Delete,
    /// The Secret is written.
    Write {
        /// Whether the Secret may be created if it is missing.
        create: bool,
        /// Whether the Secrets of earlier target names are deleted.
        sweep: bool,
    },
}

/// Applies the target's policies to the result of a fetch. The first row that matches decides.
///
/// | keys | deletion policy | creation policy | Secret | step |
/// |---|---|---|---|---|
/// | none | Retain | one that creates | missing | left alone, `empty` |
/// | none | Retain | any | any | left alone, `retained` |
/// | none | Delete | Owner | any | deleted |
/// | none | Delete | other | any | left alone, `cannot delete` |
/// | any | | None | any | left alone, `synced` |
/// | any | | Merge | missing | left alone, `missing` |
/// | any | | Merge | there | updated |
/// | any | | Orphan, CreateOrMerge | any | created or updated |
/// | any | | Owner | any | created or updated, and earlier targets deleted |
pub(crate) fn fetched(empty: bool, deletion: DeletionPolicy, creation: CreationPolicy, exists: bool) -> Step {
    match (empty, deletion, creation) {
        (
            true,
            DeletionPolicy::Retain,
            CreationPolicy::Owner | CreationPolicy::Orphan | CreationPolicy::CreateOrMerge,
        ) if !exists => Step::Leave(Ending::NothingToWrite),
        (true, DeletionPolicy::Retain, _) => Step::Leave(Ending::Retained),
        (true, DeletionPolicy::Delete, CreationPolicy::Owner) => Step::Delete,
        (true, DeletionPolicy::Delete, _) => Step::Leave(Ending::DeletionRefused),
        (_, _, CreationPolicy::None) => Step::Leave(Ending::Synced),
        (_, _, CreationPolicy::Merge) if !exists => Step::Leave(Ending::MergeTargetMissing),
        (_, _, CreationPolicy::Merge) => Step::Write { create: false, sweep: false },
        (_, _, CreationPolicy::Orphan | CreationPolicy::CreateOrMerge) => {
            Step::Write { create: true, sweep: false }
        }
        (_, _, CreationPolicy::Owner) => Step::Write { create: true, sweep: true },
    }
}

/// How a refresh ends. [`conclude`] maps each ending to a Ready condition and a requeue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    /// The target was written, or already was as wanted.
    Synced,
    /// The immutable Secret has other values than those that were read.
    ImmutableKept,
    /// The Secret was deleted, and only a refresh creates it again.
    OrphanMissing,
    /// Keys were removed from the Secret, and only a refresh writes them again.
    OrphanIncomplete,
    /// The sources returned no values, and the Secret stays.
    Retained,
    /// The sources returned no values, and there is no Secret to retain.
    NothingToWrite,
    /// The sources returned no values, and the Secret is gone as `deletionPolicy: Delete` requires.
    Deleted,
    /// The deletion policy calls for deleting the target, but this ExternalSecret may not delete it.
    DeletionRefused,
    /// The creation policy is `Merge`, and the target does not exist.
    MergeTargetMissing,
    /// A store or a generator returned an error, or a source gives nothing after an edit and may be mistyped.
    FetchFailed,
    /// Another controller owns the Secret.
    OwnedByForeigner,
    /// Another ExternalSecret owns the Secret.
    OwnedByExternalSecret,
    /// The Secret cannot be changed.
    Immutable,
    /// The Secrets of earlier target names could not be deleted.
    SweepFailed,
    /// The write of the target, or of a record that precedes it, failed.
    WriteFailed,
    /// The request to delete the target failed.
    DeleteFailed,
    /// The write is held because it would drop or replace values that others have written.
    Guarded,
    /// The spec is invalid or requests something unavailable. The message names the field.
    SpecRefused,
    /// The template breaks a rule, cannot be read or fails.
    TemplateFailed,
    /// The target is of another kind than Secret, which needs `--unsafe-allow-generic-targets`.
    GenericDisabled,
    /// The target is of another kind than Secret, and cannot be read.
    TargetUnreadable,
    /// A credential in the Secret has expired, and no refresh replaces it.
    Expired,
    /// The Secret keeps a token of an earlier ExternalSecret, and nothing shows that it is valid.
    TokenUnverified,
    /// New values have not passed the login check.
    LoginFailed,
    /// The server rejects a credential that the Secret has.
    LoginRejected,
    /// New values are not allowed until a person acts.
    Held,
    /// A workload could not log in with the first credential. No watch shows when it is fixed, so this is retried.
    ConsumerWouldFail,
    /// New values wait for an unfinished rotation. The target has working ones.
    AwaitsRotation,
    /// A change in place waits, because a holder of the present password could not get the new one.
    AwaitsHolders {
        /// Whether the ExternalSecret has written its target before.
        has_synced: bool,
    },
    /// A password may have changed on its server, and the target does not have it yet.
    ChangeUnfinished,
    /// The API server denied a request that the refresh or the deletion has to wait for.
    Denied,
    /// A new credential waits for its `deliveryDelay`.
    Delayed {
        /// Whether the credentials in the target have just passed their login checks.
        has_working_values: bool,
    },
    /// Somebody else wrote the same object at the same time.
    Conflict,
}

/// What an [`Ending`] means for the status and for the next reconcile.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Conclusion {
    /// Status, reason and message of Ready; `None` leaves it as it is.
    pub(crate) ready: Option<(bool, &'static str, &'static str)>,
    /// Whether the attempt counts as a refresh, and so updates `refreshTime` and the synced version.
    pub(crate) refreshed: bool,
    /// When the ExternalSecret is reconciled again.
    pub(crate) next: Next,
}

/// When an ExternalSecret is reconciled again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Next {
    /// The next reconcile comes when the refresh interval is over.
    AtInterval,
    /// The reconcile is retried with the queue's back-off.
    BackOff,
    /// The failure probably lasts until somebody changes something. It is still retried at the interval, so that a
    /// cause that goes away is noticed.
    AtIntervalAsFailed,
}

/// The Ready condition and the requeue that follow from the `ending` of a refresh, for a target that is a Secret.
pub(crate) fn conclude(ending: Ending) -> Conclusion {
    // The columns: whether Ready is True, its reason, the start of its message, whether the attempt counts as a refresh
    // and so updates `refreshTime`, and when to reconcile again.
    let row = |status, reason, message, refreshed, next| Conclusion {
        ready: Some((status, reason, message)),
        refreshed,
        next,
    };
    match ending {
        Ending::Synced => row(true, SYNCED, "secret synced", true, Next::AtInterval),
        Ending::ImmutableKept => {
            row(true, SYNCED, coffer_model::eso::external_secret::IMMUTABLE_KEPT, true, Next::AtInterval)
        }
        Ending::OrphanMissing => row(
            false,
            MISSING,
            "secret was deleted, and only a refresh creates it again due to CreationPolicy=Orphan",
            false,
            Next::AtInterval,
        ),
        Ending::OrphanIncomplete => row(
            false,
            MISSING,
            "secret lost keys, and only a refresh writes them again due to CreationPolicy=Orphan",
            false,
            Next::AtInterval,
        ),
        Ending::Retained => row(true, SYNCED, RETAINED, true, Next::AtInterval),
        Ending::NothingToWrite => row(
            false,
            MISSING,
            "the target does not exist, and the store returned no values. Check the remote keys",
            false,
            Next::AtIntervalAsFailed,
        ),
        Ending::Deleted => {
            row(true, DELETED, "secret deleted due to DeletionPolicy=Delete", true, Next::AtInterval)
        }
        Ending::MergeTargetMissing => row(
            true,
            MISSING,
            "secret will not be created due to CreationPolicy=Merge",
            true,
            Next::AtInterval,
        ),
        Ending::DeletionRefused => {
            row(false, SYNC_ERROR, "could not delete secret", false, Next::AtIntervalAsFailed)
        }
        Ending::DeleteFailed => row(false, SYNC_ERROR, "could not delete secret", false, Next::BackOff),
        Ending::FetchFailed => {
            row(false, SYNC_ERROR, "could not get secret data from provider", false, Next::BackOff)
        }
        Ending::OwnedByForeigner => row(
            false,
            SYNC_ERROR,
            "failed to take ownership of target secret",
            false,
            Next::AtIntervalAsFailed,
        ),
        Ending::OwnedByExternalSecret => row(
            false,
            SYNC_ERROR,
            "target is owned by another ExternalSecret",
            false,
            Next::AtIntervalAsFailed,
        ),
        Ending::Immutable => row(
            false,
            SYNC_ERROR,
            "could not update secret, target is immutable",
            false,
            Next::AtIntervalAsFailed,
        ),
        Ending::Guarded => {
            row(false, SYNC_ERROR, "target secret has keys of others", false, Next::AtIntervalAsFailed)
        }
        // The cause of the rejection is the whole message.
        Ending::SpecRefused => row(false, SYNC_ERROR, "", false, Next::AtIntervalAsFailed),
        Ending::GenericDisabled => {
            row(false, SYNC_ERROR, "invalid generic target", false, Next::AtIntervalAsFailed)
        }
        Ending::TargetUnreadable => {
            row(false, SYNC_ERROR, "could not get target resource", false, Next::BackOff)
        }
        Ending::SweepFailed => {
            row(false, SYNC_ERROR, "could not delete orphaned secrets", false, Next::BackOff)
        }
        Ending::WriteFailed | Ending::TemplateFailed => {
            row(false, SYNC_ERROR, "could not update secret", false, Next::BackOff)
        }
        Ending::Expired => {
            row(false, EXPIRED, "a credential in the secret has expired", false, Next::AtInterval)
        }
        Ending::TokenUnverified => row(
            false,
            UNVERIFIED,
            "the secret keeps a token of an earlier ExternalSecret, which may have been revoked with it",
            true,
            Next::AtInterval,
        ),

        Ending::LoginFailed => row(false, "LoginFailed", "", false, Next::BackOff),
        Ending::Delayed { has_working_values } => row(has_working_values, DELAYED, "", false, Next::BackOff),
        Ending::LoginRejected => {
            row(false, REJECTED, "the server rejects the credential in the secret", true, Next::AtInterval)
        }
        Ending::Held => row(false, SYNC_ERROR, "the refresh waits", false, Next::AtIntervalAsFailed),
        Ending::ConsumerWouldFail => {
            row(false, CONSUMER_WOULD_FAIL, "the first delivery waits", false, Next::BackOff)
        }
        Ending::AwaitsRotation => row(true, WAITING, "the refresh waits", false, Next::AtIntervalAsFailed),
        Ending::AwaitsHolders { has_synced } => {
            row(has_synced, WAITING, "the refresh waits", false, Next::BackOff)
        }
        Ending::ChangeUnfinished => row(
            false,
            "PasswordChangeUnfinished",
            "the change of the password is unfinished",
            false,
            Next::BackOff,
        ),
        Ending::Denied => row(false, SYNC_ERROR, "the operator's request was denied", false, Next::BackOff),
        Ending::Conflict => Conclusion { ready: None, refreshed: false, next: Next::BackOff },
    }
}

/// The Ready condition and the requeue that follow from `ending`, in ESO's wording for a target that is not a Secret.
pub(crate) fn conclude_generic(ending: Ending) -> Conclusion {
    let conclusion = conclude(ending);
    let ready = conclusion.ready.map(|(ready, reason, message)| {
        let reason = match reason {
            _ if ending == Ending::GenericDisabled => reason,
            SYNCED => "ResourceSynced",
            DELETED => "ResourceDeleted",
            REJECTED => reason,
            MISSING => "ResourceMissing",
            _ => "ResourceSyncedError",
        };
        let message = match ending {
            Ending::DeletionRefused | Ending::DeleteFailed => "could not delete resource",
            Ending::TemplateFailed => "could not apply template to manifest",
            Ending::MergeTargetMissing => "resource will not be created due to CreationPolicy=Merge",
            _ => message,
        };
        (ready, reason, message)
    });
    Conclusion { ready, ..conclusion }
}

/// Whether the target reflects what the refresh has read, so that the source versions may be recorded as synced.
pub(crate) fn holds_what_was_read(ending: Ending) -> bool {
    matches!(ending, Ending::Synced | Ending::Deleted)
}

#[cfg(test)]
#[path = "machine_tests.rs"]
mod tests;

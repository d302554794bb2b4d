//! The reasons for which a credential is kept.

use coffer_runtime::api::ObjectKey;
use coffer_trace::holders::Holder;
use coffer_types::time::{Timestamp, rfc3339};

use super::expiry;
use crate::credential::ledger::record::Record;

/// Why a credential is still needed.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub(crate) enum Hold {
    #[error("its destination has it, or may have")]
    Current,

    #[error("it is the previous credential, or was replaced less than an interval ago")]
    Recent,
    #[error("its rotation has not ruled out every holder")]
    Rotation,
    /// Other objects may have read the credential, and the time at which its destinations lost it is not recorded yet,
    /// so none of their refreshes can be shown to be later.
    #[error("other ExternalSecrets may have read it")]
    Readers,
    #[error("an ExternalSecret still writes the target, whose readers may hold the credential")]
    Successor,
    #[error("{kind} {name} still holds the credential")]
    Target { kind: String, name: String },
    #[error("a pod of Secret {0} still holds the credential")]
    Pod(String),
    /// The search without a rotation has found this.
    #[error(transparent)]
    Nearby(Holder),
    #[error(
        "a running process has the credential, and no refresh will replace it. Give the ExternalSecret a \
         refreshInterval, or refresh it, and then restart its pods"
    )]
    Unreplaced,
    /// Its processes and copies are searched for before its next renewal.
    #[error("its holders have not been searched for yet")]
    Unsearched,
    #[error("the stores of PushSecret {0} may still hold the credential")]
    Pushed(String),
    #[error("the stores of its PushSecret still hold the credential")]
    Stores { is_for_good: bool },
    #[error("{who} may hold the credential until it is refreshed or deleted")]
    Reader { target: ObjectKey, who: String, outlives_namespace: bool },
    #[error("the search for holders has found this: {0}")]
    Found(Holder),
    #[error("its values are lost, so its copies cannot be found")]
    LostValues,
    #[error("the operator does not rotate in this namespace, so it does not search for copies")]
    NotSearched,
    #[error(transparent)]
    Stale(crate::context::caches::Stale),
}

impl Hold {
    /// Whether no destination or reader has the credential, and it is kept only for the processes and the copies that
    /// may have got it from there.
    pub(crate) fn is_of_processes(&self) -> bool {
        matches!(self, Self::Nearby(_) | Self::Unreplaced | Self::Unsearched)
    }

    /// What a person should know about this hold on the GeneratorState `state`, if anything. A held lease is normal
    /// until it nears its end.
    pub(crate) fn warning(&self, (state, record): (&str, &Record), now: Timestamp) -> Option<String> {
        let Some(term) = record.term.filter(|_| record.ends_by_expiry()) else {
            return self.is_of_processes().then(|| self.with_remedies(state));
        };
        let end = expiry::near_end(term, record.issued?, now).filter(|_| self.is_of_processes())?;
        Some(format!(
            "{self}. Its lease ends at {}. If that is before the role's max_ttl, the lease ends with the login of its \
             generator, whose policy needs update on auth/token/renew-accessor",
            rfc3339(end)
        ))
    }

    /// This hold [of processes](Self::is_of_processes) on the GeneratorState `state`, with what ends it.
    pub(crate) fn with_remedies(&self, state: &str) -> String {
        format!(
            "{self}. To revoke the credential anyway, set spec.garbageCollectionDeadline of GeneratorState {state} to \
             a past time"
        )
    }

    /// Whether the hold would remain after the namespace's own objects are gone, so that its deletion would wait in
    /// vain.
    pub(super) fn outlasts_namespace(&self) -> bool {
        match self {
            Self::Stores { is_for_good } => *is_for_good,
            Self::Reader { outlives_namespace, .. } => *outlives_namespace,
            Self::LostValues | Self::NotSearched => true,
            Self::Current
            | Self::Recent
            | Self::Rotation
            | Self::Readers
            | Self::Successor
            | Self::Target { .. }
            | Self::Pod(_)
            | Self::Nearby(_)
            | Self::Unreplaced
            | Self::Unsearched
            | Self::Pushed(_)
            | Self::Stale(_)
            | Self::Found(_) => false,
        }
    }
}

//! Whether a credential is kept or revoked, and whether a revocation has worked. Pure.
//!
//! A rotation, a delivery without one, a full server and a deletion only gather the [`Facts`]. With the proof, the
//! first three set the deadline of the GeneratorState. That deletes it, so its controller always has the last verdict.

use std::time::Duration;

use coffer_model::eso::generator::StateSpec;
use coffer_types::time::{Timestamp, rfc3339};
use serde_json::{Value as Json, json};

/// How long a namespace that is being deleted waits for a credential after the last pod that had it.
pub(super) const NAMESPACE_LIMIT: Duration = Duration::from_secs(300);
/// How long a revocation may fail or lack a confirmation. A service needs some time to spread it to its replicas.
pub(super) const REVOCATION_LIMIT: Duration = Duration::from_secs(120);

/// Why a credential is still needed.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub(crate) enum Hold {
    #[error("its destination has it, or may have")]
    Current,
    #[error("its successor has not worked yet")]
    WayBack,
    #[error("it was replaced too recently for its pods to have restarted")]
    Recent,
    #[error("its rotation has not ruled out every holder")]
    Rotation,
    #[error("other ExternalSecrets may have read it")]
    Readers,
    #[error("an ExternalSecret still writes the target, whose readers may hold the credential")]
    Successor,
    #[error("{kind} {name} still holds the credential")]
    Target { kind: String, name: String },
    #[error("a pod of Secret {0} still holds the credential")]
    Pod(String),
    #[error("the pods of the namespace cannot be listed")]
    UnknownPods,
    #[error("the stores of PushSecret {0} may still hold the credential")]
    Pushed(String),
    #[error("the stores of its PushSecret still hold the credential")]
    Stores { is_for_good: bool },
    #[error("{who} may hold the credential until it is refreshed or deleted")]
    Reader { who: String, outlives_namespace: bool },
    #[error("the search for holders has found this: {0}")]
    Found(String),
    #[error("its values are lost, so its copies cannot be found")]
    LostValues,
    #[error("the operator does not rotate in this namespace, so it does not search for copies")]
    NotSearched,
    #[error(transparent)]
    Stale(crate::context::caches::Stale),
}

impl Hold {
    /// Whether a namespace that is being deleted would wait for it in vain.
    fn outlasts_namespace(&self) -> bool {
        match self {
            Self::Stores { is_for_good } => *is_for_good,
            Self::Reader { outlives_namespace, .. } => *outlives_namespace,
            Self::LostValues | Self::NotSearched => true,
            Self::Current
            | Self::WayBack
            | Self::Recent
            | Self::Rotation
            | Self::Readers
            | Self::Successor
            | Self::Target { .. }
            | Self::Pod(_)
            | Self::UnknownPods
            | Self::Pushed(_)
            | Self::Stale(_)
            | Self::Found(_) => false,
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Phase {
    /// Its destination has it, may have it, or is about to get it.
    Current,
    /// Its successor has not worked, so an undo would restore it.
    WayBack,
    /// Its destination has another one, or none.
    Replaced,
    /// Its GeneratorState is being deleted.
    Deleted {
        /// Whether that was copied or restored.
        is_copy: bool,
        /// If the namespace is being deleted and no pod is known to have the credential, for how long that has been so.
        namespace_wait: Option<Duration>,
    },
}

pub(crate) struct Facts {
    pub(crate) phase: Phase,
    /// Whether an emergency names it.
    pub(crate) is_leaked: bool,
    /// Whether the team's deadline, or that of its GeneratorState, has passed.
    pub(crate) is_overdue: bool,
    /// `None` if nobody can have it.
    pub(crate) hold: Option<Hold>,
}

impl Facts {
    /// Without an emergency or a deadline.
    pub(crate) fn new(phase: Phase, hold: Option<Hold>) -> Self {
        Self { phase, is_leaked: false, is_overdue: false, hold }
    }
}

/// The proof that a credential may be revoked. Only [`decide`] constructs it.
#[derive(Debug, PartialEq)]
pub(crate) struct Revocable(());

impl Revocable {
    /// The patch of its GeneratorState that has it revoked at `time`.
    pub(crate) fn deadline_patch(self, time: Timestamp) -> Json {
        let mut spec = StateSpec::default();
        spec.garbage_collection_deadline = Some(rfc3339(time));
        json!({"spec": spec})
    }
}

#[derive(Debug, PartialEq)]
pub(crate) enum Verdict {
    Keep(Hold),
    Revoke(Revocable),
    /// The deleted record goes and the credential stays valid, for this reason.
    Leave(String),
}

impl Verdict {
    pub(crate) fn proof(self) -> Option<Revocable> {
        match self {
            Self::Revoke(proof) => Some(proof),
            Self::Keep(_) | Self::Leave(_) => None,
        }
    }
}

/// The first rule that matches applies.
pub(crate) fn decide(Facts { phase, is_leaked, is_overdue, hold }: Facts) -> Verdict {
    let revoke = Verdict::Revoke(Revocable(()));
    match (phase, hold) {
        (Phase::Deleted { is_copy: true, .. }, _) => Verdict::Leave(
            "this state is a copy, so its original may still need it, or have revoked it and freed its name"
                .to_owned(),
        ),
        (Phase::Current, _) => Verdict::Keep(Hold::Current),
        _ if is_leaked => revoke,
        (Phase::WayBack, _) => Verdict::Keep(Hold::WayBack),
        _ if is_overdue => revoke,
        (_, None) => revoke,
        (Phase::Deleted { namespace_wait: Some(wait), .. }, Some(hold))
            if NAMESPACE_LIMIT <= wait || hold.outlasts_namespace() =>
        {
            Verdict::Leave(format!("its namespace was deleted, and {hold}"))
        }
        (_, Some(hold)) => Verdict::Keep(hold),
    }
}

/// What the server has said about a credential after the request to revoke it.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Evidence {
    /// The response to the request is all that is needed.
    Response,
    Accepted,
    /// It is refused by a check that is known to work.
    Refused,
    /// The check has not shown either, for this reason.
    Inconclusive(String),
    /// The values that the check needs are not known.
    NoValues,
    /// Its generator cannot end it, for the reason in the error.
    StaysValid,
}

/// One attempt to revoke a credential.
pub(super) struct Attempt {
    /// Why the request to the present server has failed.
    pub(super) error: Option<String>,
    pub(super) evidence: Evidence,
    /// Why the request to a former server has failed.
    pub(super) former_error: Option<String>,
    /// Whether the error lasts until a deleted object is restored.
    pub(super) lacks_login: bool,
}

#[derive(Debug, PartialEq)]
pub(super) enum Conclusion {
    Revoked,
    /// The record goes, although the credential may be valid.
    Unconfirmed(String),
    Retry(String),
}

/// `trying_for` is the time since the first attempt, and `namespace_wait` is as in [`Phase::Deleted`].
pub(super) fn conclude(
    attempt: &Attempt,
    trying_for: Duration,
    namespace_wait: Option<Duration>,
) -> Conclusion {
    let is_late = REVOCATION_LIMIT <= trying_for;
    let cause = match (&attempt.evidence, &attempt.error) {
        (Evidence::Refused, _) | (Evidence::Response, None) => match &attempt.former_error {
            None => return Conclusion::Revoked,
            Some(error) if is_late => return Conclusion::Unconfirmed(format!("its former server: {error}")),
            Some(error) => format!("its former server: {error}"),
        },
        (Evidence::StaysValid, error) => return Conclusion::Unconfirmed(error.clone().unwrap_or_default()),
        (_, Some(error)) => format!("could not cleanup generator state: {error}"),
        (Evidence::Accepted, None) => {
            "the credential still passes its check after the request to revoke it. Check the generator's revoke \
             and result.id"
                .to_owned()
        }
        (Evidence::NoValues, None) => {
            return Conclusion::Unconfirmed("its values were not saved, so its revocation cannot be checked".to_owned());
        }
        (Evidence::Inconclusive(why), None) if is_late => return Conclusion::Unconfirmed(why.clone()),
        (Evidence::Inconclusive(why), None) => why.clone(),
    };
    if namespace_wait.is_some_and(|wait| NAMESPACE_LIMIT <= wait || attempt.lacks_login) {
        return Conclusion::Unconfirmed(format!("its namespace was deleted, and {cause}"));
    }
    Conclusion::Retry(cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_patch_removes_no_other_field() {
        let expected = json!({"spec": {"garbageCollectionDeadline": "1970-01-01T00:00:00Z"}});
        assert_eq!(Revocable(()).deadline_patch(Timestamp::UNIX_EPOCH), expected);
    }

    #[test]
    fn a_held_or_copied_credential_is_never_revoked() {
        let found = || Some(Hold::Found("a copy".to_owned()));
        for (is_copy, hold, wait, expected) in [
            (false, None, None, "Revoke"),
            (false, None, Some(300), "Revoke"),
            (true, None, None, "Leave"),
            (false, found(), None, "Keep"),
            (false, found(), Some(299), "Keep"),
            (false, found(), Some(300), "Leave"),
            (false, Some(Hold::LostValues), None, "Keep"),
            (false, Some(Hold::LostValues), Some(0), "Leave"),
        ] {
            let phase = Phase::Deleted { is_copy, namespace_wait: wait.map(Duration::from_secs) };
            let verdict = decide(Facts::new(phase, hold));
            assert!(format!("{verdict:?}").starts_with(expected), "{verdict:?} after {wait:?}");
        }
    }

    #[test]
    fn an_emergency_passes_more_than_a_deadline() {
        for (phase, expected) in [
            (Phase::Current, [false, false]),
            (Phase::WayBack, [true, false]),
            (Phase::Replaced, [true, true]),
            (Phase::Deleted { is_copy: true, namespace_wait: None }, [false, false]),
        ] {
            let facts =
                |is_leaked| Facts { phase, is_leaked, is_overdue: !is_leaked, hold: Some(Hold::Rotation) };
            assert_eq!([true, false].map(|it| decide(facts(it)).proof().is_some()), expected);
        }
    }

    #[test]
    fn the_check_counts_for_more_than_the_response() {
        let unknown = || Evidence::Inconclusive("503".to_owned());
        for (evidence, has_failed, has_former, seconds, expected) in [
            (Evidence::Refused, true, false, 0, "Revoked"),
            (Evidence::Accepted, false, false, 9000, "Retry"),
            (unknown(), false, false, 119, "Retry"),
            (unknown(), false, false, 120, "Unconfirmed"),
            (unknown(), true, false, 9000, "Retry"),
            (Evidence::StaysValid, true, false, 0, "Unconfirmed"),
            (Evidence::NoValues, false, false, 0, "Unconfirmed"),
            (Evidence::Response, false, false, 0, "Revoked"),
            (Evidence::Response, false, true, 119, "Retry"),
            (Evidence::Response, false, true, 120, "Unconfirmed"),
            (Evidence::Response, true, true, 9000, "Retry"),
        ] {
            let [error, former_error] = [has_failed, has_former].map(|it| it.then(|| "500".to_owned()));
            let attempt = Attempt { error, evidence, former_error, lacks_login: false };
            let conclusion = conclude(&attempt, Duration::from_secs(seconds), None);
            assert!(
                format!("{conclusion:?}").starts_with(expected),
                "{conclusion:?}: {:?}",
                attempt.evidence
            );
        }
    }
}

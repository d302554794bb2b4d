//! Decides from one attempt at the server whether a credential is revoked, abandoned or tried again.
//!
//! | The credential | It counts as revoked when |
//! |---|---|
//! | a login, a password or an access key | the server shows that |
//! | a token of an `HttpCredential` | the service rejects it while accepting its successor |
//! | any other token or lease | the service accepts the request |
//!
//! If the generator's address has changed, the credential is revoked at both, and the former one is given up after two
//! minutes.
//!
//! A state is dropped without a revocation only if it is a copy, its service reports an expired lease as gone, its
//! revocation cannot be confirmed, or its namespace is being deleted and the credential cannot or must not be revoked.
//! The credential of a deleted owner is also abandoned after seven days without a connection, unless an emergency has
//! named it.

use std::time::Duration;

/// How long a namespace that is being deleted waits for a credential after the last pod that had it.
pub(crate) const NAMESPACE_LIMIT: Duration = Duration::from_secs(300);
/// How long a revocation may fail or lack a confirmation. A service needs some time to spread it to its replicas.
pub(crate) const REVOCATION_LIMIT: Duration = Duration::from_secs(120);
/// How long the credential of a deleted owner waits for a connection. Its server was probably deleted with it.
const UNREACHABLE_LIMIT: Duration = Duration::from_secs(7 * 24 * 3600);

/// What the server has said about a credential after the request to revoke it.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Evidence {
    /// No login check is needed, so the response to the request decides whether the credential is revoked.
    Response,
    /// The credential still passes its login check.
    Accepted,
    /// A check that is known to work rejects the credential.
    Refused,
    /// The login check has not shown whether the credential still works, for this reason.
    Inconclusive(String),
    /// The values that the check needs are not known.
    NoValues,
    /// The generator cannot end the credential, for the reason in the attempt's error.
    StaysValid,
}

/// One attempt to revoke a credential.
pub(crate) struct Attempt {
    /// Why the request to the present server has failed.
    pub(crate) error: Option<String>,
    pub(crate) evidence: Evidence,
    /// Why the request to a former server has failed.
    pub(crate) former_error: Option<String>,
    /// Whether the error lasts until a deleted object is restored.
    pub(crate) lacks_login: bool,
    /// Whether the request has not reached the present server.
    pub(crate) is_unreachable: bool,
}

/// The facts that decide whether a failed revocation is tried again or abandoned.
#[derive(Clone, Copy, Default)]
pub(crate) struct Circumstances {
    /// The time since the first attempt.
    pub(crate) trying_for: Duration,
    /// For how long no attempt has reached the server.
    pub(crate) unreachable_for: Duration,
    /// If the namespace is being deleted, the time since its last pod that had the credential.
    pub(crate) namespace_wait: Option<Duration>,
    /// Whether the credential's owner is gone and has no successor.
    pub(crate) is_orphaned: bool,
    pub(crate) is_leaked: bool,
}

/// Whether a credential is revoked, abandoned or tried again after an attempt to revoke it.
#[derive(Debug, PartialEq)]
pub(crate) enum Conclusion {
    /// The server has confirmed the end, and the record goes.
    Revoked,
    /// The record goes, although the credential may be valid.
    Abandoned(String),
    /// The revocation is tried again, because of this failure. After [`REVOCATION_LIMIT`], its rotation is stuck.
    Retry(String),
}

/// Classifies an attempt. The result of the login check counts for more than the response to the request.
pub(crate) fn conclude(attempt: &Attempt, circumstances: Circumstances) -> Conclusion {
    let Circumstances { trying_for, unreachable_for, namespace_wait, is_orphaned, is_leaked } = circumstances;
    let is_late = REVOCATION_LIMIT <= trying_for;

    let cause = match (&attempt.evidence, &attempt.error) {
        (Evidence::Refused, _) | (Evidence::Response, None) => match &attempt.former_error {
            None => return Conclusion::Revoked,
            Some(error) if is_late => return Conclusion::Abandoned(format!("its former server: {error}")),
            Some(error) => format!("its former server: {error}"),
        },
        (Evidence::StaysValid, error) => return Conclusion::Abandoned(error.clone().unwrap_or_default()),
        (_, Some(error)) => format!("could not cleanup generator state: {error}"),
        (Evidence::Accepted, None) => {
            "the credential still passes its check after the request to revoke it. Check the generator's revoke \
             and result.id"
                .to_owned()
        }
        (Evidence::NoValues, None) => {
            return Conclusion::Abandoned("its values were not saved, so its revocation cannot be checked".to_owned());
        }
        (Evidence::Inconclusive(why), None) if is_late => return Conclusion::Abandoned(why.clone()),
        (Evidence::Inconclusive(why), None) => why.clone(),
    };

    if namespace_wait.is_some_and(|wait| NAMESPACE_LIMIT <= wait || attempt.lacks_login) {
        return Conclusion::Abandoned(format!("its namespace was deleted, and {cause}"));
    }
    if is_orphaned && !is_leaked && UNREACHABLE_LIMIT <= unreachable_for {
        return Conclusion::Abandoned(format!(
            "its owner was deleted, and its server has not been reached for seven days: {cause}"
        ));
    }
    Conclusion::Retry(cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_check_counts_for_more_than_the_response() {
        let unknown = || Evidence::Inconclusive("503".to_owned());
        for (evidence, has_failed, has_former, seconds, expected) in [
            (Evidence::Refused, true, false, 0, "Revoked"),
            (Evidence::Accepted, false, false, 9000, "Retry"),
            (unknown(), false, false, 119, "Retry"),
            (unknown(), false, false, 120, "Abandoned"),
            (unknown(), true, false, 9000, "Retry"),
            (Evidence::StaysValid, true, false, 0, "Abandoned"),
            (Evidence::NoValues, false, false, 0, "Abandoned"),
            (Evidence::Response, false, false, 0, "Revoked"),
            (Evidence::Response, false, true, 119, "Retry"),
            (Evidence::Response, false, true, 120, "Abandoned"),
            (Evidence::Response, true, true, 9000, "Retry"),
        ] {
            let [error, former_error] = [has_failed, has_former].map(|it| it.then(|| "500".to_owned()));
            let attempt =
                Attempt { error, evidence, former_error, lacks_login: false, is_unreachable: false };
            let conclusion = conclude(
                &attempt,
                Circumstances { trying_for: Duration::from_secs(seconds), ..Circumstances::default() },
            );
            assert!(
                format!("{conclusion:?}").starts_with(expected),
                "{conclusion:?}: {:?}",
                attempt.evidence
            );
        }
    }
}

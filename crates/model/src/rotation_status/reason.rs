//! Why a rotation is not ready, and whether that needs a person.

use coffer_types::time::rfc3339;

use super::{Owner, STALLED, Shortfall};
use crate::HolderName;
use crate::annotations::hand_made::Validity;
use crate::annotations::login::{CONSUMER_WOULD_FAIL, DELAYED, EXPIRED, REJECTED, WAITING};
use crate::annotations::rotation::{Generation, KEEP_FOR, REVOKE, Rotation, Stage};
use crate::annotations::server::EmergencyObstacle;
use crate::annotations::sessions::Client;
use crate::eso::Condition;

/// The reason in a Rotation object's conditions. A variant's name is shown to users as it is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Reason {
    Rotated,
    Keeping,
    #[default]
    InProgress,
    Paused,
    RefreshFailed,
    ConsumerWouldFail,
    LoginRejected,
    CredentialExpired,
    WorkloadFailed,
    PodHasOldValue,
    CopyHasOldValue,
    OldLoginInUse,
    RevocationFailed,
    RevocationUnconfirmed,
    EmergencyIncomplete,
    EmergencyImpossible,
    Blocked,
}

impl Reason {
    /// Chooses the most urgent reason that applies to a rotation in `stage`. The arms are in order of precedence.
    pub(super) fn of(owner: &Owner<'_>, record: &Rotation, stage: Stage) -> Self {
        let failure = owner.ready.filter(|ready| !ready.holds()).map(|ready| ready.reason.as_str());
        let is_at_rest = record.is_at_rest() && stage != Stage::Issuing;

        match failure {
            Some(REJECTED) => Self::LoginRejected,
            Some(EXPIRED) => Self::CredentialExpired,
            _ if !record.halt.is_empty() => Self::WorkloadFailed,
            _ if record.stuck && stage == Stage::Retiring => Self::RevocationFailed,
            _ if record.stuck && record.holders.iter().any(HolderName::is_copy) => Self::CopyHasOldValue,
            _ if record.stuck && record.holders.iter().any(HolderName::is_workload) => Self::PodHasOldValue,
            _ if record.stuck && holding_client(record).is_some() => Self::OldLoginInUse,
            _ if !record.unconfirmed.is_empty() => Self::RevocationUnconfirmed,
            _ if owner.shortfall.is_some() => Self::EmergencyIncomplete,
            Some(CONSUMER_WOULD_FAIL) => Self::ConsumerWouldFail,
            Some(reason) if reason != DELAYED && reason != WAITING => Self::RefreshFailed,
            _ if record.stuck => Self::Blocked,
            None if is_at_rest && record.emergency_obstacle.is_some() => Self::EmergencyImpossible,
            _ if owner.is_paused => Self::Paused,
            None if is_at_rest && record.kept_until.is_some() => Self::Keeping,
            None if is_at_rest => Self::Rotated,
            _ => Self::InProgress,
        }
    }

    /// Builds the conditions Ready, Reconciling and Stalled. Exactly one of them is true, as Flux's health checks
    /// expect.
    pub(super) fn conditions(self, owner: &Owner<'_>, record: &Rotation) -> Vec<Condition> {
        let true_kind = match self {
            Self::Rotated | Self::Keeping => "Ready",
            Self::Paused if record.is_at_rest() => "Ready",
            Self::InProgress => "Reconciling",
            Self::RefreshFailed if !record.stuck && !owner.has_lasting_failure => "Reconciling",
            _ => STALLED,
        };

        let reason = format!("{self:?}");
        let message = self.message(owner, record);
        let condition = |kind| Condition::new(kind, (kind == true_kind, &reason, &message), String::new());
        ["Ready", "Reconciling", STALLED].map(condition).into()
    }

    /// The message of a Rotation's conditions for this reason, which names the problem and the command that shows more
    /// about it. `record` is the rotation's stored progress. An emergency is a rotation that revokes a leaked
    /// credential.
    fn message(
        self,
        Owner { namespace, name, shortfall, ready, .. }: &Owner<'_>,
        record: &Rotation,
    ) -> String {
        let describe = format!("kubectl describe -n {namespace} externalsecret/{name}");
        let status = format!("coffer rotate -n {namespace} es/{name} --status");

        match self {
            Self::Rotated
                if let Some(it) = record.hand_made.filter(|it| it.validity != Validity::Untested) =>
            {
                format!("no rotation is under way; Coffer has not revoked {it}; see: {status}")
            }
            Self::Rotated => match record.left_valid() {
                Some(generation) => format!(
                    "no rotation is under way; Coffer has neither issued nor revoked generation {}; see: {status}",
                    generation.number
                ),
                None => "no rotation is under way".to_owned(),
            },
            Self::Keeping => {
                let until = record.kept_until.map(rfc3339).unwrap_or_default();
                match record.keep_for {
                    Some(_) => format!("{KEEP_FOR} keeps a replaced credential valid until {until}"),
                    None => format!(
                        "nothing has tested the new value, so the old credential stays valid for an undo until {until}"
                    ),
                }
            }
            Self::InProgress => "a rotation is under way".to_owned(),
            Self::Paused => "the annotation coffer.dev/paused stops its rotations".to_owned(),
            Self::RefreshFailed => format!("the ExternalSecret cannot be refreshed; see: {describe}"),
            // The ExternalSecret's message is safe to copy, because it names only workloads of the same namespace.
            Self::ConsumerWouldFail => ready.map(|it| it.message.clone()).unwrap_or_default(),
            Self::LoginRejected => format!("the server rejects the current credential; see: {describe}"),
            Self::CredentialExpired => format!("the current credential has expired; see: {describe}"),
            Self::WorkloadFailed => format!("a workload has failed with the new value; see: {status}"),
            Self::PodHasOldValue => format!(
                "{} may have an old value; restart or delete the pods, or see: {status}",
                describe_holders(record)
            ),
            Self::CopyHasOldValue => {
                format!("{} may have an old value; see: {status}", describe_holders(record))
            }
            Self::OldLoginInUse => {
                let client = holding_client(record).map(Client::to_string).unwrap_or_default();
                format!("{client} still logs in with an old credential; see: {status}")
            }
            Self::EmergencyIncomplete if *shortfall == Some(Shortfall::StillDelivered) => {
                format!("a store still delivers the leaked credential, so change it there; see: {status}")
            }
            // Removing the annotation now would withdraw the emergency before its revocations.
            Self::EmergencyIncomplete if !record.is_at_rest() => format!(
                "an emergency cannot revoke everything; revoke the rest, but keep the annotation {REVOKE} until the \
                 rotation has finished; see: {status}"
            ),
            Self::EmergencyIncomplete => format!(
                "an emergency could not revoke everything; revoke the rest, and remove the annotation {REVOKE}; see: {status}"
            ),
            Self::EmergencyImpossible => {
                let cause = match record.emergency_obstacle {
                    Some(EmergencyObstacle::Leftover(_)) => "a leftover has the server's other slot",
                    Some(EmergencyObstacle::LostRecord(_)) => "the current credential has lost its record",
                    _ => "the generator or its administrator's login does not work",
                };
                format!("no emergency could run, because {cause}; see: {status}")
            }
            Self::RevocationFailed => format!("an old credential cannot be revoked; see: {status}"),
            Self::RevocationUnconfirmed => format!("an old credential may still be valid; see: {status}"),
            Self::Blocked => format!("the rotation cannot go on by itself; see: {status}"),
        }
    }
}

/// Returns the first client whose sessions keep a replaced credential from being revoked.
fn holding_client(record: &Rotation) -> Option<&Client> {
    record.previous().iter().flat_map(Generation::holding_clients).next()
}

/// Lists the holders of old values for a message. It names only those that are certainly in the rotation's namespace,
/// and counts the rest.
fn describe_holders(record: &Rotation) -> String {
    let is_local = |it: &&HolderName| it.namespace.is_none() && (it.is_workload() || it.is_copy());
    let local = Vec::from_iter(record.holders.iter().filter(is_local).map(HolderName::to_string));
    match (local.as_slice(), record.holders.len() - local.len()) {
        ([], _) => "an object in another namespace".to_owned(),
        (_, 0) => local.join(", "),
        (_, others) => format!("{} and {others} more", local.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::super::{Question, Status};
    use super::*;

    /// The status of `record`, for an ExternalSecret whose Ready condition is false for the reason `failure`, or true
    /// if that is "".
    fn status(record: Json, failure: &str) -> Status {
        let ready = Condition::new("Ready", (failure.is_empty(), failure, ""), String::new());
        let owner = Owner { ready: Some(&ready), ..Owner::default() };
        Status::new(&owner, &serde_json::from_value(record).unwrap())
    }

    #[test]
    fn only_what_needs_a_person_is_stalled() {
        let stuck =
            |stage: &str, holders: &[&str]| json!({"stage": stage, "stuck": true, "holders": holders});
        for (record, failure, expected) in [
            (json!({"stage": "finished"}), "", "Ready Rotated"),
            (json!({"stage": "finished"}), REJECTED, "Stalled LoginRejected"),
            (json!({"stage": "finished"}), "SecretSyncedError", "Reconciling RefreshFailed"),
            (json!({"stage": "finished", "unconfirmed": ["a"]}), "", "Stalled RevocationUnconfirmed"),
            (json!({"stage": "rolling", "holders": ["Pod/a"]}), WAITING, "Reconciling InProgress"),
            (json!({"stage": "rolling", "stuck": true, "halt": "a"}), "", "Stalled WorkloadFailed"),
            (stuck("issuing", &[]), "SecretSyncedError", "Stalled RefreshFailed"),
            (stuck("verifying", &["Pod/a"]), WAITING, "Stalled PodHasOldValue"),
            (stuck("verifying", &["other:Secret/a"]), "", "Stalled CopyHasOldValue"),
            (stuck("verifying", &["Ingress/a"]), "", "Stalled Blocked"),
            (stuck("retiring", &[]), "", "Stalled RevocationFailed"),
        ] {
            let holding = status(record, failure).conditions.into_iter().filter(Condition::holds);
            assert_eq!(Vec::from_iter(holding.map(|it| format!("{} {}", it.kind, it.reason))), [expected]);
        }
    }

    /// Each expected string has one character per question, in the order Delivered, Finishes, Ready and
    /// EmergencyPossible. It is the exit code, or `-` if the command keeps waiting.
    #[test]
    fn each_mode_of_the_command_has_its_exit_code() {
        use Question::*;
        let until = "2027-01-09T00:00:00Z";
        for (record, failure, expected) in [
            (json!({"stage": "finished"}), "", "0000"),
            (json!({"stage": "rolling"}), "", "0-10"),
            (json!({"stage": "rolling", "stuck": true}), "", "0110"),
            (json!({"stage": "rolling", "stuck": true, "halt": "a"}), "", "1110"),
            (json!({"stage": "finished"}), REJECTED, "0110"),
            (json!({"stage": "finished", "unconfirmed": ["a"]}), "", "1110"),
            (json!({"stage": "retiring", "keptUntil": until, "keepFor": 60}), "", "0-00"),
            (json!({"stage": "finished", "keptUntil": until}), "", "0000"),
            (json!({"stage": "finished", "emergencyObstacle": {"leftover": "a"}}), "", "0011"),
        ] {
            let status = status(record.clone(), failure);
            let code = |question| status.answer(question).map_or("-", |it| if it { "0" } else { "1" });
            assert_eq!(
                [Delivered, Finishes, Ready, EmergencyPossible].map(code).concat(),
                expected,
                "{record}"
            );
        }
    }

    #[test]
    fn no_name_from_another_namespace_is_shown() {
        let holders = ["Pod/debug", "hidden:Secret/hidden", "Namespace/hidden"];
        let record = json!({"stage": "verifying", "stuck": true, "obstacle": "hidden", "holders": holders});
        let text = json!(status(record, "")).to_string();
        assert!(text.contains("Pod/debug and 2 more") && !text.contains("hidden"), "{text}");
    }
}

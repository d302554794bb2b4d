//! The message, the next step and the exit code for each refusal and outcome of a request.

use coffer_model::annotations::rotation::{RETIRE, REVOKE, WHEN_UNUSED};
use coffer_model::rotation_status::Shortfall;
use coffer_operator::rotation_requests::NotRestorable;
use coffer_operator::rotation_requests::request::{Completion, Outcome, Progress, Refusal};
use coffer_setup::Engine;
use coffer_types::terminal::{printable, quote};
use coffer_types::time::Clock as _;

use super::subject::Subject;
use crate::exit::{Exit, Failure};
use crate::print::say;

/// Converts the reason why a rotation, an undo or a refresh must not be requested to a failure with advice.
pub(super) fn refusal(subject: &Subject, refusal: &Refusal) -> Failure {
    let failure = Failure::problem(printable(&refusal.to_string()));
    match refusal {
        Refusal::Invalid { .. }
        | Refusal::Immutable(_)
        | Refusal::NoTarget(_)
        | Refusal::TargetAbsent { .. } => failure,
        Refusal::NeverRefreshes(_) => {
            failure.next("set its refreshPolicy to OnChange, which refreshes only after an edit or a request")
        }
        Refusal::StaticRole(_) => failure
            .next("keep only username and password with a template, and rotate the role at its server first"),
        Refusal::WrittenByAnother { .. } => {
            failure.next("if Coffer's operator runs now, try again after its next refresh")
        }
        Refusal::Emergency(_) => {
            failure.next("rotate without --emergency, and revoke the old value at its source")
        }
        Refusal::NotAnnotated => failure.next(format!("annotate it with {RETIRE}={WHEN_UNUSED} first")),
        Refusal::RecordIsBehind => failure.next("repeat the command"),
        Refusal::Undo(NotRestorable::Ambiguous { .. }) => failure
            .next(format!("choose one with: {}", subject.rotate("--undo --wait --to-generation NUMBER"))),
        Refusal::Undo(_) => failure.next(format!("see: {}", subject.rotate("--status"))),
    }
}

/// Returns the exit code for the `outcome` of a rotation, or a failure with that code if there is advice to print.
pub(super) fn conclude(subject: &Subject, progress: &Progress, outcome: &Outcome) -> Result<Exit, Failure> {
    let exit = match outcome.completion() {
        Completion::Success => Exit::Done,
        Completion::Problem => Exit::Problem,
        Completion::Undetermined => Exit::Undetermined,
    };
    if *outcome == Outcome::Delivered {
        say(&format!("coffer: the operator goes on; watch it with: {}", subject.rotate("--status --wait")));
    }
    match explain(subject, progress, outcome) {
        Some(failure) => Err(Failure { exit, ..failure }),
        None => Ok(exit),
    }
}

/// Returns the role of the ExternalSecret's DatabaseLogin, and the SQL statement that disables the role's own password.
/// Returns `None` without such a generator, or without the permission to read it.
pub(super) async fn ending_of_password(subject: &Subject) -> Option<(String, String)> {
    let generators = subject.login_generators().await.ok()?;
    let spec = &generators.iter().find(|it| it.kind == "DatabaseLogin")?.spec;

    let role = spec["role"].as_str()?;
    let engine = if spec["engine"] == "postgresql" { Engine::Postgresql } else { Engine::Mysql };
    Some((role.to_owned(), coffer_setup::ending_statement(engine, role)))
}

/// Returns the message and the advice for the `outcome` of a requested rotation or undo, or `None` if the report
/// already says everything. `subject` is the ExternalSecret, and builds the commands that the advice suggests.
fn explain(subject: &Subject, progress: &Progress, outcome: &Outcome) -> Option<Failure> {
    let rotation = &progress.rotation;
    let secret = quote(&format!("secret/{}", rotation.target));
    // The command with which a user checks that nobody holds an old value, before revoking it by hand.
    let trace = subject.command("trace", &format!("{secret} --wait --verify --old-value-file FILE"));

    Some(match outcome {
        // `Left` means that rotation was turned off, and its last credential has ended.
        Outcome::Finished | Outcome::Delivered | Outcome::Left | Outcome::AtRest(_) | Outcome::Unfinished => return None,
        Outcome::Stuck => Failure::problem("the rotation cannot go on by itself"),
        // A restarted workload has failed with the new value, so the other restarts have stopped.
        Outcome::Halted { needs_eviction } => {
            let evict = if *needs_eviction { " --evict" } else { "" };
            let restart = subject.command("restart", &format!("{secret} --files-read-once{evict} --wait"));
            let undo = match rotation.undoable(subject.clock.now()) {
                Some(_) => format!("go back with: {}\n  or ", subject.rotate("--undo --wait")),
                None => String::new(),
            };
            Failure::problem("the rotation has stalled").next(format!(
                "{undo}repair the workload, and go on with: {restart}\n  \
                 if it fails for another reason, add: --exclude KIND/NAME\n  \
                 if it uses a copy, name that Secret and its namespace instead"
            ))
        }
        Outcome::Unconfirmed => {
            Failure::problem("the server has not confirmed a revocation, so an earlier credential may still be valid").next(
                "check it at its source. Unless its GeneratorState was lost or released by hand, the event \
                 CredentialAbandoned in the operator's namespace names it",
            )
        }
        // An emergency rotation has left the leaked credential valid.
        Outcome::Shortfall(shortfall) => explain_shortfall(subject, progress, shortfall),
        Outcome::LeaseUnrecorded => Failure::problem("the operator has no record of the earlier lease, so it is still valid")
            .next("revoke it at its source"),
        Outcome::Rejected => Failure::problem(
            "the operator has rejected the rotation or somebody has removed the request, so nothing was issued",
        )
        .next(format!(
            "add {} to its --rotation-namespaces (rotations.namespaces in the chart), or label it for its \
             --rotation-namespace-selector",
            subject.object.key.namespace
        )),
        Outcome::Dropped => Failure::problem("no later generation was delivered, and no request is waiting")
            .next("the request was removed or has found no new value, so repeat it"),
        Outcome::UndoRefused => Failure::problem("the operator has refused the undo, because that value is no longer valid")
            .next(format!("see what is left with: {}", subject.rotate("--status"))),
        Outcome::Undone => Failure::problem("an earlier value is in the Secret again; do not revoke it"),
        Outcome::Unchanged => {
            let check = if rotation.previous().is_empty() { trace } else { subject.rotate("--status --wait") };
            Failure::problem("the refresh has found no new value, so nothing was rotated")
                .next(format!("change the value in the store first. If it had arrived already, run: {check}"))
        }
        Outcome::Doubtful => Failure::problem("the Secret has changed, but it may have the same credentials as before")
            .next(format!("check that the store has a new one, and before you revoke the old one, run: {trace}")),
        Outcome::NoEarlierValue => {
            Failure::problem("this ExternalSecret has recorded no earlier value, so it has no rotation to report")
                .next(format!("before you revoke one, run: {trace}"))
        }
    })
}

/// Explains why `coffer rotate --emergency` has left a leaked credential valid, and how to revoke it by hand.
fn explain_shortfall(subject: &Subject, progress: &Progress, shortfall: &Shortfall) -> Failure {
    let rotation = &progress.rotation;
    let has_credentials = rotation.generations.iter().any(|it| !it.states.is_empty());
    // Removing the annotation during the rotation would withdraw the emergency.
    let when = if rotation.is_at_rest() { "then" } else { "only after the rotation has finished," };
    let close = format!(
        "{when} remove the annotation {REVOKE} of the ExternalSecret, which keeps its Rotation stalled"
    );

    match shortfall {
        Shortfall::Unrecorded(holders) => Failure::problem(format!(
            "{} may have had an older lease, which is not revoked, because it is from before the annotation or from a backup",
            printable(&holders.join(", "))
        ))
        .next(format!("list the leases of that role at the server, and revoke the old ones there\n  {close}")),
        Shortfall::Unrevocable(sources) if !has_credentials => {
            let keys = match progress.remainder.replaced_keys.as_slice() {
                [] => String::new(),
                keys => format!(" of these keys: {}", printable(&keys.join(", "))),
            };
            let left = match rotation.current().is_some_and(|it| it.cut_over) {
                true => "and the server rejects the earlier login. Any other leaked value still works",
                false => "but the leaked ones still work",
            };
            Failure::problem(format!(
                "Secret {} has new values, {left}, because Coffer cannot revoke those from: {}",
                printable(&rotation.target),
                printable(&sources.join(", "))
            ))
            .next(format!("at the services that accept them, revoke the earlier values{keys}\n  {close}"))
        }
        Shortfall::Unrevocable(sources) => Failure::problem(format!(
            "earlier values are still valid, because Coffer cannot revoke those from: {}",
            printable(&sources.join(", "))
        ))
        .next(format!("revoke them at their source; Coffer revokes only the other credentials\n  {close}")),
        _ if !has_credentials => Failure::problem("the store still has the leaked value, so nothing was replaced").next(format!(
            "change it in the store first, and run: {}\n  if the new value had arrived already, revoke the old one yourself; {close}",
            subject.rotate("--emergency")
        )),
        _ => Failure::problem("a store still delivers the leaked credential, so it is not revoked")
            .next(format!("change it in the store, and run: {}", subject.rotate("--emergency"))),
    }
}

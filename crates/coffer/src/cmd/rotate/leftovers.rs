//! The credentials that a server has enabled without a record in this cluster, as the operator has listed them.

use coffer_model::Object;
use coffer_model::annotations::credentials::{FailedRevocation, Leftover};
use coffer_operator::rotation_requests::SurveyedLeftover;
use coffer_runtime::api::ObjectKey;
use coffer_types::terminal::{printable, quote};
use coffer_types::time::Clock as _;
use serde::de::IgnoredAny;

use super::subject::{MANAGER, POLL_INTERVAL, STATES, Subject};
use crate::exit::{Exit, Failure};
use crate::print::{put, say};

/// Prints each leftover credential with the command that revokes it. A caller who may not list GeneratorStates
/// sees none.
pub(super) async fn mention(subject: &Subject) {
    if !subject.object.spec.as_deref().is_ok_and(|spec| spec.has_generators()) {
        return;
    }
    let states = subject.states().await.unwrap_or_default();
    for (name, SurveyedLeftover { leftover, .. }) in SurveyedLeftover::all(&subject.object, &states) {
        let force = if leftover.overdue || leftover.has_sessions == Some(true) { "" } else { " --force" };
        let command = printable(&subject.rotate(&format!("--revoke-leftover {}{force}", quote(&name))));
        say(&format!("coffer: {}\n  if nothing uses it, run: {command}", describe(&leftover)));
    }
}

fn describe(Leftover { name, owner, overdue, has_sessions, last_use, .. }: &Leftover) -> String {
    let usage = match (has_sessions, last_use) {
        (Some(true), _) => "it had open sessions at the last look",
        (Some(false), _) => "it had no open session at the last look",
        (None, Some(date)) => &format!("it was last used on {date}"),
        (None, None) => "its last use is unknown",
    };
    let (subject, keeper) = match (owner.is_empty(), overdue) {
        (true, _) => (format!("credential {name}"), "another program may be using it"),
        (false, true) => (format!("login {name} of {owner}"), "no operator has kept it for a week"),
        (false, false) => (format!("login {name} of {owner}"), "another cluster may be using it"),
    };
    printable(&format!("the {subject} is enabled and has no record here; {keeper}, and {usage}"))
}

/// Requests the revocation of a leftover, and waits for the operator.
pub(super) async fn revoke(subject: &Subject, name: &str, is_forced: bool) -> Result<Exit, Failure> {
    let Some(found) = SurveyedLeftover::all(&subject.object, &subject.states().await?).remove(name) else {
        let unknown = format!("{name} is not a leftover of ExternalSecret {}", subject.object.key);
        return Err(Failure::problem(printable(&unknown))
            .next(format!("list them with: {}", subject.rotate("--status"))));
    };
    if !found.leftover.overdue && !is_forced {
        return Err(Failure::problem(describe(&found.leftover))
            .next("if you are sure that nothing uses it, add --force"));
    }
    say(&format!("coffer: {}", describe(&found.leftover)));
    subject.require_active().await?;

    let key = ObjectKey::new(&subject.object.key.namespace, found.request_name());
    match subject.api.create::<IgnoredAny>(&STATES, &key, "", &found.request(), MANAGER).await {
        Err(error) if !error.is_already_exists() => return Err(subject.failed(&error)),
        _ => {}
    }

    while let Some(state) =
        subject.api.get::<Object>(&STATES, &key).await.map_err(|it| subject.failed(&it))?
    {
        if let Some(failure) = FailedRevocation::of(&state) {
            return Err(not_revoked(&key.name, &failure));
        }
        subject.clock.sleep(POLL_INTERVAL).await;
    }
    put(&format!("The leftover {} is revoked.\n", printable(name))).map(|()| Exit::Done)
}

/// Builds the failure for the GeneratorState `name`, whose credential the operator could not revoke.
pub(super) fn not_revoked(name: &str, failure: &FailedRevocation) -> Failure {
    Failure::problem(printable(&format!("GeneratorState {name} cannot be revoked: {}", failure.message)))
        .next("the operator keeps trying")
}

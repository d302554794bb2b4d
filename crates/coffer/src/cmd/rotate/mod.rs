//! `coffer rotate`. It only requests and watches; the operator does the work.

mod leftovers;
pub(crate) mod list;
mod plan;
mod progress;
mod reference;
pub(super) mod refresh;
mod remainder;
mod subject;
mod untested;

use std::collections::BTreeSet;
use std::time::Duration;

use coffer_model::annotations::credentials::FailedRevocation;
use coffer_model::annotations::rotation::{RETIRE, REVOKE, ROTATE, Rotation};
use coffer_model::rotation_status::{Emergency, Question, Shortfall};
use coffer_operator::rotation_status;
use coffer_trace::text::{printable, quote};
use coffer_types::time::Clock as _;

pub(crate) use self::plan::Plan;
use self::progress::{Ending, Progress, Request, Watcher};
use self::remainder::Before;
pub(crate) use self::remainder::Remainder;
use self::subject::{POLL, Subject};
pub(crate) use self::untested::Untested;
use crate::cli::rotate::Rotate;
use crate::cli::{Global, Output};
use crate::exit::{Exit, Failure};
use crate::print::document;
use crate::print::rotate::{self as print, Display};
use crate::{put, say};

/// How long a running operator may need to react, and the time between two checks that there is one.
const REACTION: Duration = Duration::from_secs(3);

pub(super) async fn run(global: &Global, flags: &Rotate) -> Result<Exit, Failure> {
    if global.output == Output::Name {
        return Err(Failure::usage("rotate prints a table, JSON or YAML"));
    }
    if flags.target.is_empty() {
        return list::run(global, flags).await;
    }
    let mut subject = Subject::find(global, &flags.target, "rotate").await?;
    if let Some(name) = &flags.revoke_leftover {
        return tokio::select! {
            result = leftovers::revoke(&subject, name, flags.force) => result,
            () = subject.clock.sleep(flags.timeout), if !flags.timeout.is_zero() => {
                Err(Failure::timed_out("the leftover is not revoked yet").next("the request stays; check that the operator runs"))
            }
        };
    }
    if !flags.status && !flags.emergency {
        subject.require_unpaused()?;
    }
    subject.is_dry_run = flags.dry_run;
    let (mut last, mut after) = (None, flags.after_generation);
    let work = async {
        let Some(request) = request(global, flags, &subject).await? else { return Ok(None) };
        if let Request::Rotation { replaced, .. } = request {
            after = Some(replaced);
        }
        watch(
            &subject,
            Watcher::new(request, flags.wait).after(flags.after_generation),
            !flags.status || flags.wait,
            &mut last,
        )
        .await
        .map(Some)
    };
    let ending = tokio::select! {
        result = work => Some(result),
        () = subject.clock.sleep(flags.timeout), if !flags.timeout.is_zero() => None,
    };
    let ending = ending.unwrap_or_else(|| {
        // The request can still get lost, and the end of an earlier rotation must not pass for that of this one.
        let after = after.map(|number| format!(" --after-generation {number}")).unwrap_or_default();
        let watch = subject.rotate(&format!("--status --wait{after}"));
        Err(Failure::timed_out(format!("the rotation is unfinished after {:?}", flags.timeout))
            .next(format!("it goes on if an operator rotates in this namespace; watch it with: {watch}")))
    });
    if matches!(ending, Ok(Some(Ending::Left))) && global.output == Output::Table {
        return put("The last rotated credential has ended, and rotation is off.\n").map(|()| Exit::Done);
    }
    let Some(mut progress) = last else { return ending.map(|_| Exit::Done) };
    let has_succeeded = matches!(ending, Ok(Some(Ending::Finished | Ending::Delivered)));
    if has_succeeded && progress.rotation.current().is_some_and(|it| !it.logged_in && it.restores.is_none()) {
        progress.remainder.untested = Some(Untested::find(global, &subject).await);
    }
    if flags.status && global.output == Output::Table {
        put(&crate::print::rotations::history(&progress.rotation, subject.clock.now()))?;
    }
    // The operator also takes a first generation through the stages, but that is no rotation.
    let has_no_rotation =
        matches!(ending, Ok(Some(Ending::Unchanged))) && progress.rotation.previous().is_empty();
    put(&match global.output {
        Output::Table if has_no_rotation => print::generations(&progress.rotation, subject.clock.now()),
        Output::Table => print::report(
            &progress.rotation,
            has_succeeded.then_some(&progress.remainder),
            subject.clock.now(),
        ),
        format => document(&progress, format)?,
    })?;
    if let Some(failure) = &progress.failure {
        say(&format!("coffer: {failure}"));
    }
    if let Some(failure) = impossible_emergency(&subject, &progress.rotation) {
        say(&format!("coffer: {}", failure.message));
    }
    leftovers::mention(&subject).await;
    ending?.map_or(Ok(Exit::Done), |ending| conclude(&subject, &progress, &ending))
}

/// Whether the operator has yet to act on a first request, or on a manifest that was applied just before a wait.
fn awaits_first_record(flags: &Rotate, subject: &Subject) -> bool {
    let annotations = &subject.object.annotations;
    annotations.contains_key(ROTATE) || flags.wait && annotations.contains_key(RETIRE)
}

/// Sends the request. `None` after a dry run.
async fn request(global: &Global, flags: &Rotate, subject: &Subject) -> Result<Option<Request>, Failure> {
    match subject.open_emergency().await {
        Ok(Some(open)) if flags.status => say(&format!("coffer: {}", open.message)),
        // The record shows whether the revocation has ended, so a viewer needs no further permission.
        _ if flags.status || flags.emergency => {}
        open => open?.map_or(Ok(()), Err)?,
    }
    loop {
        let companion = subject.companion().await?;
        let mut plan = match &companion {
            found if flags.status && (found.is_some() || awaits_first_record(flags, subject)) => {
                let versions = subject.object.source_versions.clone();
                return Ok(Some(Request::Status(Before { versions, ..Before::default() })));
            }
            Some(companion) if flags.undo => Plan::for_undo(subject, &companion.record, flags.to_generation)?,
            None if flags.status || flags.undo => {
                return Err(Failure::problem(format!(
                    "no rotation of ExternalSecret {} is recorded",
                    subject.object.key
                ))
                .next("kubectl describe externalsecret shows a failed first sync or a rejected request; repeat such a request"));
            }
            _ => {
                Plan::for_rotation(subject, companion.as_ref().map(|it| &it.record), flags.emergency).await?
            }
        };
        if flags.dry_run || flags.emergency {
            plan.find_holders(global, subject).await?;
        }
        subject.require_active().await?;
        let mut asked = Emergency::default();
        if flags.emergency {
            asked.states.extend(plan.revokes.clone());
            asked.unrevocable.clone_from(&plan.unrevocable);
            // The cause may have gone since the survey, so only a dry run ends here.
            match companion.as_ref().and_then(|it| impossible_emergency(subject, &it.record)) {
                Some(failure) if flags.dry_run => return Err(failure),
                Some(failure) => say(&format!("coffer: {}", failure.message)),
                None => {}
            }
        }
        // In a dry run, the API server checks these writes without storing them.
        if let Some((number, companion)) = plan.restores.zip(companion.as_ref()) {
            if !subject.request_undo(companion, number).await? {
                continue;
            }
        } else {
            subject.request_rotation(&asked).await?;
        }
        if flags.dry_run {
            return end_dry_run(global, subject, &plan).await.map(|()| None);
        }
        print::notices(&plan).iter().for_each(|line| say(line));
        if let Some(number) = plan.restores {
            return Ok(Some(Request::Undo(number)));
        }
        // The operator takes the present values as the first generation.
        let replaced = companion.and_then(|it| Some(it.record.current()?.number)).unwrap_or(1);
        let unrecorded = if flags.emergency { plan.unrecorded } else { Vec::new() };
        return Ok(Some(Request::Rotation {
            synced: subject.object.status.synced.clone(),
            forced: progress::forced(&subject.object).cloned(),
            replaced,
            revoked: asked.states,
            unrecorded,

            before: Before {
                data: plan.values,
                versions: subject.object.source_versions.clone(),
                ..Before::default()
            },
        }));
    }
}

fn impossible_emergency(subject: &Subject, record: &Rotation) -> Option<Failure> {
    let status = rotation_status::of(&subject.object, record, subject.clock.now());
    let obstacle = record
        .emergency_obstacle
        .as_ref()
        .filter(|_| status.answer(Question::EmergencyPossible) == Some(false))?;
    Some(
        Failure::problem(printable(&format!("no emergency could run: {obstacle}")))
            .next(format!("see: {}", subject.rotate("--status"))),
    )
}

/// Prints the plan, unless no operator would carry it out.
async fn end_dry_run(global: &Global, subject: &Subject, plan: &Plan) -> Result<(), Failure> {
    match subject.missing_operator().await {
        Ok(missing) => missing.map_or(Ok(()), Err)?,
        // The real command does not need this permission.
        Err(error) if error.code == 403 => {
            say(
                "coffer: not checked: whether an operator rotates in this namespace, because you may not list all Leases or get the namespace",
            );
        }
        Err(error) => return Err(subject.failed(&error)),
    }
    put(&match global.output {
        Output::Table => print::plan(plan),
        format => document(plan, format)?,
    })
}

/// Outlasts an API server that cannot be reached.
async fn watch(
    subject: &Subject,
    mut watcher: Watcher,
    shows: bool,
    last: &mut Option<Progress>,
) -> Result<Ending, Failure> {
    let mut display = Display::default();
    let mut reported = BTreeSet::new();
    let began = subject.clock.monotonic();
    let (mut checked, mut missing) = (began, None::<Failure>);
    loop {
        let seen = async {
            if let Some(awaited) = watcher.awaited() {
                let states = subject.states().await?;
                awaited.retain(|name| states.iter().any(|it| it.metadata.name.as_ref() == Some(name)));
                for state in &states {
                    let name = state.metadata.name.as_ref().filter(|it| awaited.contains(it));
                    let Some((name, failure)) = name.zip(FailedRevocation::of(state)) else { continue };
                    let report = leftovers::not_revoked(name, &failure);
                    if failure.is_stuck {
                        return Err(report);
                    }
                    if reported.insert(name.clone()) {
                        say(&format!("coffer: {report}"));
                    }
                }
            }
            // In this order, the record is no older than the status that it has to reflect.
            Ok::<_, Failure>((subject.current().await?, subject.companion().await?))
        };
        match seen.await {
            Ok((object, companion)) => {
                if watcher.is_rejected(&object) {
                    *last = None;
                    return Err(Failure::problem(
                        "the operator has rejected the rotation or somebody has removed the request, so nothing was issued",
                    )
                    .next(format!(
                        "add {} to its --rotation-namespaces (rotations.namespaces in the chart), or label it for its --rotation-namespace-selector",
                        object.key.namespace
                    )));
                }
                let (mut progress, mut ending) = watcher.look(&object, companion);
                // Such a record has ended its stages, but not for this request.
                let is_void = matches!(
                    ending,
                    Some(
                        Ending::Unchanged
                            | Ending::Dropped
                            | Ending::Unknown
                            | Ending::Refused
                            | Ending::Left
                            | Ending::Shortfall(Shortfall::StillDelivered)
                    )
                );
                let now = subject.clock.monotonic();
                let lines = display.update(&progress.rotation, progress.is_routine && now < began + REACTION);
                lines.iter().filter(|_| shows && !is_void).for_each(|line| say(line));
                let doubt = watcher.doubt(&progress.rotation, subject.clock.now());
                if ending.take_if(|it| *it == Ending::Stuck && now < began + doubt).is_some()
                    && last.is_none()
                {
                    say(&format!(
                        "coffer: waiting for the operator to confirm: {}",
                        printable(&progress.rotation.obstacle)
                    ));
                }
                if ending.as_ref().map_or(checked + REACTION <= now, |it| *it == Ending::Unfinished) {
                    let found = subject.missing_operator().await.unwrap_or_default();
                    if let Some(failure) = &found
                        && shows
                        && missing.is_none()
                    {
                        say(&format!("coffer: {failure}"));
                        if ending.is_none() {
                            say("coffer: waiting for an operator that rotates in this namespace");
                        }
                    }
                    (checked, missing) = (now, found);
                }
                if let (Some(missing), None | Some(Ending::Unfinished)) = (&missing, &ending) {
                    let obstacle = &mut progress.rotation.obstacle;
                    *obstacle = format!("{} (last state: {obstacle})", missing.message);
                }
                *last = Some(progress);
                if let Some(ending) = ending {
                    return Ok(ending);
                }
            }
            Err(failure) if failure.exit == Exit::Unreachable && shows => {
                display.waiting(&failure.message).inspect(|line| say(line));
            }
            Err(failure) => return Err(failure),
        }
        subject.clock.sleep(POLL).await;
    }
}

fn conclude(
    subject: &Subject,
    Progress { rotation, .. }: &Progress,
    ending: &Ending,
) -> Result<Exit, Failure> {
    let (watch, secret) = (subject.rotate("--status --wait"), quote(&format!("secret/{}", rotation.target)));
    let trace = subject
        .command("trace", &format!("{secret} --wait --verify --files-read-once --old-value-file FILE"));
    let undetermined = |failure: Failure| Failure { exit: Exit::Undetermined, ..failure };
    let close = format!(
        "then remove the annotation {REVOKE} of the ExternalSecret, which keeps its Rotation stalled"
    );
    match ending {
        Ending::Finished | Ending::Left => Ok(Exit::Done),
        Ending::Delivered => {
            say(&format!("coffer: the operator goes on; watch it with: {watch}"));
            Ok(Exit::Done)
        }
        Ending::Unfinished => Ok(Exit::Problem),
        Ending::Stuck if rotation.halt.is_empty() => {
            Err(Failure::problem("the rotation cannot go on by itself"))
        }
        Ending::Stuck => {
            // Only an eviction replaces a pod of a StatefulSet that is not ready.
            let evict = if rotation.halt.starts_with("StatefulSet/") { " --evict" } else { "" };
            let restart = subject.command("restart", &format!("{secret} --files-read-once{evict} --wait"));
            let undo = rotation
                .undoable(subject.clock.now())
                .map(|_| format!("go back with: {}\n  or ", subject.rotate("--undo --wait")));
            Err(Failure::problem("the rotation has halted")
                .next(format!("{}repair the workload, and go on with: {restart}\n  if it fails for another reason, add: --exclude KIND/NAME\n  if it uses a copy, name that Secret and its namespace instead", undo.unwrap_or_default())))
        }
        Ending::Unchanged => {
            let check = if rotation.previous().is_empty() { trace } else { watch };
            Err(undetermined(
                Failure::problem("the refresh has found no new value, so nothing was rotated").next(format!(
                    "change the value in the store first. If it had arrived already, run: {check}"
                )),
            ))
        }
        Ending::Dropped => Err(Failure::problem("no later generation was delivered, and no request is waiting")
            .next("the request was removed or has found no new value, so repeat it")),
        Ending::Doubtful => Err(undetermined(
            Failure::problem("the Secret has changed, but it may have the same credentials as before")
                .next(format!("check that the store has a new one, and before you revoke the old one, run: {trace}")),
        )),
        Ending::Unknown => Err(undetermined(
            Failure::problem("this ExternalSecret has recorded no earlier value, so it has no rotation to report")
                .next(format!("before you revoke one, run: {trace}")),
        )),
        Ending::Unrevoked => {
            Err(Failure::problem("the operator has no record of the earlier lease, so it is still valid")
                .next("revoke it at its source"))
        }
        Ending::Shortfall(Shortfall::Unrecorded(holders)) => Err(Failure::problem(format!(
            "{} may have had an older lease, which is not revoked, because it is from before the annotation or from a backup",
            printable(&holders.join(", "))
        ))
        .next(format!("list the leases of that role at the server, and revoke the old ones there\n  {close}"))),
        Ending::Shortfall(Shortfall::Unrevocable(sources)) => Err(Failure::problem(printable(&format!(
            "earlier values are still valid, because Coffer cannot revoke those from: {}",
            sources.join(", ")
        )))
        .next(format!("revoke them at their source; the other credentials are revoked\n  {close}"))),
        Ending::Shortfall(_) => {
            Err(Failure::problem("a store still delivers the leaked credential, so it is not revoked")
                .next(format!("change it in the store, and run: {}", subject.rotate("--emergency"))))
        }
        Ending::Unconfirmed => Err(Failure::problem("the server has not confirmed a revocation, so an earlier credential may still be valid")
            .next("check it at its source. Unless its GeneratorState was lost or released by hand, the event CredentialAbandoned in the operator's namespace names it")),
        Ending::Undone => Err(Failure::problem("an earlier value is in the Secret again; do not revoke it")),
        Ending::Refused => {
            Err(Failure::problem("the operator has refused the undo, because that value is no longer valid")
                .next(format!("see what is left with: {}", subject.rotate("--status"))))
        }
    }
}

//! `coffer rotate`. It requests, watches and prints. The operator does the work, and its rules give every verdict.

mod advice;
mod consumers;
mod copies;
pub(crate) mod flags;
pub(crate) mod item;
mod leftovers;
pub(crate) mod list;
pub(crate) mod output;
mod plan;
mod reference;
pub(crate) mod refresh;
mod subject;
mod untested;
mod watch;

use coffer_model::annotations::login::CONSUMER_WOULD_FAIL;
use coffer_model::annotations::rotation::{RETIRE, ROTATE, Rotation};
use coffer_model::eso::Condition;
use coffer_model::rotation_status::{Question, Shortfall};
use coffer_model::secret::SecretMap;
use coffer_operator::rotation_requests::request::{
    Companion, Follower, Outcome, Position, Progress, Remainder,
};
use coffer_operator::rotation_status;
use coffer_trace::holders::forecast;
use coffer_types::terminal::printable;
use coffer_types::time::Clock as _;
use serde::Serialize;
use serde_json::{Value as Json, json};

use self::flags::Rotate;
use self::item::Item;
use self::output::{self as print, Detail};
pub(crate) use self::plan::Plan;
use self::subject::Subject;
pub(crate) use self::untested::Untested;
use self::watch::Watch;
use crate::exit::{Exit, Failure};
use crate::flags::{Global, Output};
use crate::notices::Doubt;
use crate::print::{document, put, say};

/// The report in JSON and YAML.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Report<'a> {
    namespace: &'a str,
    external_secret: &'a str,
    /// The fields of the operator's record of rotations, with the stage and obstacle of this request.
    #[serde(flatten)]
    state: Json,
    #[serde(flatten)]
    remainder: &'a Remainder,
    /// If the new values have passed no login check, which workloads have no readiness probe to test them either.
    untested: Option<&'a Untested>,
}

/// Converts the operator's record of rotations to JSON. `stage`, `obstacle` and `stuck` come from `position`, which
/// says how far this request has come, because the record can lag behind.
fn state(record: &Rotation, position: &Position) -> Json {
    let mut state = json!(record);
    state["stage"] = json!(position.stage);
    state["obstacle"] = printable(&position.obstacle).into();
    state["stuck"] = position.is_stuck.into();

    if let Some(fields) = state.as_object_mut() {
        fields.retain(|name, _| match name.as_str() {
            "obstacle" => !position.obstacle.is_empty(),
            "stuck" => position.is_stuck,
            _ => true,
        });
    }
    state
}

/// Requests a rotation, an undo or a status, follows it until it has an outcome or times out, and prints the report.
pub(crate) async fn run(global: &Global, flags: &Rotate) -> Result<Exit, Failure> {
    if global.output == Output::Name {
        return Err(Failure::usage("rotate prints a table, JSON or YAML"));
    }
    if flags.target.is_empty() {
        return list::run(global, flags).await;
    }

    // `subject` is the ExternalSecret to act on. `--revoke-leftover` only revokes one credential that has no record.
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
    subject.is_emergency = flags.emergency;

    let detail = match global.verbose {
        _ if flags.status && !flags.wait => Detail::Report,
        0 => Detail::Workloads,
        _ => Detail::Steps,
    };

    // Send the request, and watch the rotation until it has an outcome or the time is up. A dry run has no `follower`
    // of its progress. The watch outlives `work`, so that its last progress can be reported after a timeout or error.
    let mut watch = None;
    let work = async {
        let Some(follower) = request(global, flags, &subject).await? else { return Ok(None) };
        watch.insert(Watch::new(&subject, follower, detail)).run().await.map(Some)
    };
    let result = tokio::select! {
        result = work => Some(result),
        () = subject.clock.sleep(flags.timeout), if !flags.timeout.is_zero() => None,
    };
    let result = result.unwrap_or_else(|| Err(timed_out(flags, &subject, watch.as_ref())));
    let earlier = watch.as_ref().map(|it| it.follower.earlier_values().clone()).unwrap_or_default();
    let Some(progress) = watch.and_then(|it| it.last) else { return result.map(|_| Exit::Done) };

    let mut left_behind = Ok(());
    if matches!(result, Ok(Some(Outcome::Finished))) && !flags.status {
        left_behind = require_none_left_behind(global, &subject, &progress, earlier).await;
    }

    // Print the report, and derive the exit code from the outcome. `Left` means that rotation was turned off. A
    // rejected request has no rotation to report.
    match &result {
        Ok(Some(Outcome::Left)) if global.output == Output::Table => {
            put("The last rotated credential has ended, and rotation is off.\n")?;
        }
        Ok(Some(Outcome::Rejected)) => {}
        _ if left_behind.is_err() && global.output == Output::Table => {}
        _ => report(global, flags, &subject, &progress).await?,
    }
    left_behind?;
    let exit = result?.map_or(Ok(Exit::Done), |outcome| advice::conclude(&subject, &progress, &outcome))?;
    if exit == Exit::Done && flags.status && !flags.wait {
        return confirm_ready(global, &subject, &progress.rotation).await;
    }
    Ok(exit)
}

/// Completes the search of an isolated rotation that leaves the `earlier` values for a person to end, with the caller's
/// rights. That person must not be told that nobody holds them.
async fn require_none_left_behind(
    global: &Global,
    subject: &Subject,
    Progress { rotation, remainder, .. }: &Progress,
    earlier: SecretMap,
) -> Result<(), Failure> {
    let leaves_valid = !remainder.not_revoked.is_empty() || rotation.left_valid().is_some();
    if !rotation.isolated || !leaves_valid {
        return Ok(());
    }
    let target = subject.object.target();
    // After a failure, the report still says that other namespaces were not checked.
    let found = forecast::left_behind(&subject.server.client, &target, global.trace_options(), earlier).await;
    match found.unwrap_or_default().as_slice() {
        [] => Ok(()),
        names => Err(Failure::problem(format!(
            "the rotation has finished, but the operator cannot see these copies of the earlier value: {}",
            names.join(", ")
        ))
        .next("update them and restart their pods before you end that value at its server")),
    }
}

/// The exit code for a Rotation whose last recorded status is Ready. That holds only while an operator updates it.
async fn confirm_ready(global: &Global, subject: &Subject, record: &Rotation) -> Result<Exit, Failure> {
    let doubt =
        Doubt::find(&subject.server, &subject.object.key.namespace).await.inspect(|it| it.print(global));
    let now = subject.clock.now();
    let status = rotation_status::of(&subject.object, record, now);
    let item = Item::new(subject.object.key.clone(), status, doubt, now);
    match item.state {
        _ if item.overdue => Err(Failure::problem(item::OVERDUE)),
        item::State::Unknown => Ok(Exit::Undetermined),
        _ => Ok(Exit::Done),
    }
}

fn timed_out(flags: &Rotate, subject: &Subject, watch: Option<&Watch<'_>>) -> Failure {
    // The request can still get lost, and the end of an earlier rotation must not pass for that of this one.
    let replaced = watch.and_then(Watch::replaced_generation).or(flags.after_generation);
    let after = replaced.map(|number| format!(" --after-generation {number}")).unwrap_or_default();
    let command = subject.rotate(&format!("--status --wait{after}"));

    Failure::timed_out(format!("the rotation is unfinished after {:?}", flags.timeout))
        .next(format!("it goes on if an operator rotates in this namespace; watch it with: {command}"))
}

/// Asks the operator for the rotation or undo, unless only the status is wanted. Returns what follows its progress, or
/// `None` after a dry run.
async fn request(global: &Global, flags: &Rotate, subject: &Subject) -> Result<Option<Follower>, Failure> {
    match subject.open_emergency().await {
        Ok(Some(open)) if flags.status => say(&format!("coffer: {}", open.message)),
        // The record shows whether the revocation has ended, so a viewer needs no further permission.
        _ if flags.status || flags.emergency => {}
        open => open?.map_or(Ok(()), Err)?,
    }

    // An undo is planned again if the companion changes before its request.
    loop {
        let companion = subject.companion().await?;
        let record = companion.as_ref().map(|it| &it.record);
        if flags.status && (record.is_some() || awaits_first_record(flags, subject)) {
            return Ok(Some(Follower::of_status(&subject.object, flags.after_generation, flags.wait)));
        }

        let plan = prepare(global, flags, subject, record).await?;
        if !send(subject, &plan, companion.as_ref()).await? {
            continue;
        }
        if flags.dry_run {
            return end_dry_run(global, subject, &plan).await.map(|()| None);
        }
        print::notices(&plan).iter().for_each(|line| say(line));
        return Ok(Some(Follower::of_request(&subject.object, record, &plan.coverage, flags.wait)));
    }
}

/// Whether `--status` should follow an ExternalSecret for which the operator has recorded no rotation yet. It should if
/// the first delivery is withheld, requested or failing, or if `--wait` may have started just after the manifest was
/// applied.
fn awaits_first_record(flags: &Rotate, subject: &Subject) -> bool {
    let annotations = &subject.object.annotations;
    let ready = Condition::ready(&subject.object.status.conditions);
    let is_held = ready.is_some_and(|it| it.reason == CONSUMER_WOULD_FAIL);
    let is_failing = ready.is_some_and(|it| !it.holds());
    let is_requested = annotations.contains_key(ROTATE);
    let expects_record = (flags.wait || is_failing) && annotations.contains_key(RETIRE);
    is_held || is_requested || expects_record
}

/// Works out what the rotation or undo in `flags` will do, and fails if it must not be requested. `record` is the
/// operator's record of the latest rotation and the earlier generations, as read from the companion Secret (not from
/// the Rotation object).
async fn prepare(
    global: &Global,
    flags: &Rotate,
    subject: &Subject,
    record: Option<&Rotation>,
) -> Result<Plan, Failure> {
    let mut plan = match record {
        Some(record) if flags.undo => Plan::for_undo(subject, record, flags.to_generation)?,
        None if flags.status || flags.undo => {
            let message = format!("no rotation of ExternalSecret {} is recorded", subject.object.key);
            return Err(Failure::problem(message).next(
                "kubectl describe externalsecret shows a failed first sync or a rejected request; repeat such a request",
            ));
        }
        _ => Plan::for_rotation(subject, record, flags.emergency).await?,
    };

    if let Some(generation) = plan.coverage.restores {
        subject.require_not_leaked(generation)?;
    }
    if flags.dry_run || flags.emergency {
        plan.find_holders(global, subject).await?;
    }
    subject.require_active().await?;

    // The obstacle may have gone since the operator recorded it, so it stops only a dry run.
    match record.filter(|_| flags.emergency).and_then(|it| impossible_emergency(subject, it)) {
        Some(failure) if flags.dry_run => return Err(failure),
        Some(failure) => say(&format!("coffer: {}", failure.message)),
        None => {}
    }
    Ok(plan)
}

/// Sends the request for the rotation or the undo. Returns false if an undo finds that the companion Secret has changed
/// since it was read. In a dry run, the API server stores nothing.
async fn send(subject: &Subject, plan: &Plan, companion: Option<&Companion>) -> Result<bool, Failure> {
    match plan.coverage.restores.zip(companion) {
        Some((number, companion)) => subject.request_undo(companion, number).await,
        None => subject.request_rotation(&plan.coverage.request()).await.map(|()| true),
    }
}

/// Prints the final report of `coffer rotate`: the generations and the result, and then the warnings.
async fn report(
    global: &Global,
    flags: &Rotate,
    subject: &Subject,
    progress: &Progress,
) -> Result<(), Failure> {
    let Progress { rotation, position, remainder, outcome, failure, .. } = progress;
    let has_succeeded = matches!(outcome, Some(Outcome::Finished | Outcome::Delivered));

    // A new value that has passed no login check gets a warning, which names the workloads that have no readiness probe
    // to test it either. A value that an undo `restores` is not new.
    let mut untested = None;
    if has_succeeded && rotation.current().is_some_and(|it| !it.logged_in && it.restores.is_none()) {
        untested = Some(Untested::find(global, subject).await);
    }
    let untested = untested.as_ref();

    // Collect what the report needs to know about this command's outcome. `remainder` is what the rotation has not
    // replaced or revoked, and a `Shortfall` is why an emergency rotation has left the leaked credential valid.
    let mut notes =
        print::Notes { remainder: has_succeeded.then_some(remainder), untested, ..Default::default() };
    notes.is_delivered = !flags.status
        && matches!(outcome, Some(Outcome::Delivered | Outcome::Shortfall(Shortfall::Unrevocable(_))));
    // An emergency succeeds only after its revocations.
    notes.has_revoked_leak = flags.emergency && has_succeeded;
    // Coffer cannot revoke a password that it has not issued, so the report shows the SQL that does.
    if *outcome == Some(Outcome::Finished) && rotation.left_valid().is_some() {
        notes.ending_of_password = advice::ending_of_password(subject).await;
    }

    let now = subject.clock.now();
    if flags.status && global.output == Output::Table {
        put(&output::rotations::history(rotation, now))?;
    }
    // If nothing has changed and there is no earlier generation, the table shows only the generations. The operator
    // also takes a first generation through the stages, but that is no rotation. `position` has the present stage.
    let is_unchanged =
        matches!(outcome, Some(Outcome::Unchanged | Outcome::Shortfall(Shortfall::StillDelivered)));
    let has_no_rotation = is_unchanged && rotation.previous().is_empty();
    let key = &subject.object.key;
    put(&match global.output {
        Output::Table if let Some(Outcome::AtRest(note)) = outcome => print::at_rest(rotation, note, now),
        Output::Table if has_no_rotation => print::generations(rotation, now),
        Output::Table => print::report(rotation, position, &notes, now),
        format => document(
            &Report {
                namespace: &key.namespace,
                external_secret: &key.name,
                state: state(rotation, position),
                remainder,
                untested,
            },
            format,
        )?,
    })?;

    // Warn about a failure, about what would stop an emergency rotation, about workloads that read the password but not
    // the user name, and about leftover credentials.
    if let Some(failure) = failure {
        say(&format!("coffer: {}", printable(failure)));
    }
    if let Some(failure) = impossible_emergency(subject, rotation) {
        say(&format!("coffer: {}", failure.message));
    }
    for warning in &rotation.password_only {
        say(&format!("coffer: warning: {}", printable(&warning.message)));
    }
    leftovers::mention(subject).await;
    if flags.emergency {
        copies::mention(subject).await;
    }
    Ok(())
}

/// Returns a failure if the operator has recorded an obstacle that would stop an emergency rotation.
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
    })?;
    if subject.is_emergency { Ok(()) } else { plan.require_no_loss() }
}

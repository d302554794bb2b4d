//! The plan, the progress and the report of `rotate` as text.

pub(crate) mod rotations;

use std::collections::BTreeSet;
use std::time::Duration;

use coffer_inventory::text::span;
use coffer_model::HolderName;
use coffer_model::annotations::hand_made::Validity;
use coffer_model::annotations::login::CHECK;
use coffer_model::annotations::rotation::{
    Fate, Generation, RETIRE, RETIRE_AFTER, Rotation, Stage, WHEN_UNUSED,
};
use coffer_operator::rotation_requests::request::{Position, Progress, Remainder};
use coffer_types::terminal::{columns, count, printable};
use coffer_types::time::{Timestamp, rfc3339};

use super::{Plan, Untested};

/// How long a further step of a workload's restart has to last before it gets a line.
const LASTING: Duration = Duration::from_secs(60);
/// How long a stale workload may wait for its restart before it gets a line for that.
const UNSTARTED: Duration = Duration::from_secs(10);

/// How much of a rotation's progress is printed.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Detail {
    /// Only the report at the end.
    Report,
    /// Each stage, and each restarted workload.
    #[default]
    Workloads,
    /// Also each step of a restart.
    Steps,
}

/// Formats the output of a dry run: the steps that the rotation would take, and its consumers.
pub(crate) fn plan(plan: &Plan) -> String {
    let mut text = "This would:\n".to_owned();
    for step in [delivery_steps(plan), restart_steps(plan), revocation_steps(plan)].iter().flatten() {
        text += &format!("  {}\n", printable(step));
    }

    text.extend(plan.consumers.lines().into_iter().map(|line| line + "\n"));
    if let Some(missing_tests) = &plan.untested {
        text += &untested("would test", missing_tests);
    }
    text
}

/// Lists the planned steps up to the write of the Secret, and the revocation that follows at once in an emergency.
fn delivery_steps(plan: &Plan) -> Vec<String> {
    let coverage = &plan.coverage;
    let mut steps = Vec::new();
    if coverage.adds_annotation {
        steps.push(format!("annotate the ExternalSecret with {RETIRE}={WHEN_UNUSED}"));
    }

    if let Some(number) = coverage.restores {
        steps.push(format!("restore the values of generation {number}"));
    } else if coverage.reads_stores {
        steps.push("read the stores".to_owned());
    }
    steps.extend(coverage.generators.iter().map(|it| format!("replace the values of {it}")));
    let is_checked = plan.untested.is_none() && coverage.restores.is_none();
    let is_in_place = plan.consumers.in_place.is_some();
    let follows_target = plan.consumers.has_following_server;
    if is_checked && (is_in_place || follows_target) && !coverage.emergency {
        steps.push("wait if a holder could not restart at once by then".to_owned());
    }
    if is_checked && is_in_place {
        steps.push(
            "set the new password, which ends the present one: logins fail until the restarts".to_owned(),
        );
    }
    if is_checked && !follows_target {
        steps.push("log in with the new values, and stop if that fails".to_owned());
    }

    steps.push(format!("write Secret/{}", coverage.target));
    if is_checked && follows_target {
        steps.push(
            "restart the server if it reads the Secret, and wait until the new values log in".to_owned(),
        );
    }
    if coverage.emergency && !coverage.revokes.is_empty() {
        let revoked = count(coverage.revokes.len(), "credential");
        steps.push(format!("revoke {revoked} at once, which breaks the holders"));
    }
    steps.extend(coverage.hand_made.map(|it| match it.validity {
        Validity::Endable => format!("end {it}, and its sessions"),
        Validity::Works | Validity::Untested => format!("not end {it}, so the emergency stays incomplete"),
    }));
    steps
}

/// Lists the planned restarts, and which holders the rotation waits for.
fn restart_steps(plan: &Plan) -> Vec<String> {
    if plan.only_revokes {
        return vec![format!(
            "restart nothing, because the operator does not rotate in this namespace; holders: {}",
            holders(plan)
        )];
    }
    let pace = if plan.coverage.emergency { " at once" } else { "" };
    let mut steps =
        vec![format!("restart the stale workloads{pace}, and wait for every holder: {}", holders(plan))];

    steps.extend(plan.unsearched.iter().map(|(name, cause)| {
        format!("wait unless the operator has --rotation-acknowledged-holders={name}, because {cause}")
    }));
    if !plan.not_awaited.is_empty() {
        let names = plan.not_awaited.join(", ");
        steps.push(format!(
            "not wait for these, which lose their credential because the namespace is isolated: {names}"
        ));
    }
    steps
}

/// Lists what the rotation would revoke at its end, and what it would leave valid.
fn revocation_steps(plan: &Plan) -> Vec<String> {
    let coverage = &plan.coverage;
    let mut steps = Vec::new();
    if plan.consumers.in_place.is_some() {
        return steps;
    }
    if coverage.revokes.is_empty() {
        steps.push(
            "revoke nothing, because the ExternalSecret has no credential that Coffer can revoke".to_owned(),
        );
    } else if !coverage.emergency {
        let revoked = count(coverage.revokes.len(), "credential");
        steps.push(format!("revoke {revoked} when nobody holds an earlier value"));
    }

    if !coverage.unrevocable.is_empty() {
        steps.push(format!("not revoke the older leases of: {}", coverage.unrevocable.join(", ")));
    }
    if !coverage.revokes.is_empty() && !coverage.not_revoked.is_empty() {
        steps.push(format!("not revoke the values from: {}", coverage.not_revoked.join(", ")));
    }
    steps
}

/// Warns that no login check tests the new credential. `verb` is "would test" or "has tested".
fn untested(verb: &str, untested: &Untested) -> String {
    let probes = match untested.without_probe.as_deref() {
        None => "Not checked: which workloads have a readiness probe.\n".to_owned(),
        Some([]) => String::new(),
        Some(names) => format!("These workloads have no readiness probe: {}\n", printable(&names.join(", "))),
    };
    format!("Nothing {verb} the new credential; the annotation {CHECK} adds a login check.\n{probes}")
}

/// Lists the holders that the rotation waits for, and the locations that could not be searched.
fn holders(plan: &Plan) -> String {
    let awaited = Vec::from_iter(plan.holders.iter().filter(|it| !plan.not_awaited.contains(it)).cloned());
    let found = if awaited.is_empty() { "none was found".to_owned() } else { awaited.join(", ") };
    match plan.not_checked.as_slice() {
        [] => found,
        gaps => format!("{found} (not checked: {})", gaps.join(", ")),
    }
}

/// Returns the warnings that accompany a request for a rotation, such as the holders that an emergency may break.
pub(crate) fn notices(plan: &Plan) -> Vec<String> {
    // `coverage` says what the request will replace and revoke.
    let coverage = &plan.coverage;
    let mut notices = Vec::new();
    if coverage.adds_annotation {
        notices.push(format!(
            "the operator adds the annotation {RETIRE}={WHEN_UNUSED} when it accepts the request; \
             while it stays, each new value is a rotation, so add it to your manifest"
        ));
    }
    // The operator records Vault's leases only while the ExternalSecret has that annotation, and needs the record to
    // revoke one.
    if !coverage.unrecorded.is_empty() {
        notices.push("of the leases from before the annotation, only the present one is revoked".to_owned());
    }

    // An emergency revokes without waiting for the holders, so name them. Also warn if there is no login check.
    let revokes = !coverage.revokes.is_empty();
    if coverage.emergency && revokes {
        notices.push(format!("holders that may fail until they have the new value: {}", holders(plan)));
    } else if coverage.emergency {
        notices
            .push(format!("Coffer can revoke none of these values; holders to restart: {}", holders(plan)));
    }
    if let Some(hand_made) = coverage.hand_made.filter(|it| it.validity == Validity::Endable) {
        notices.push(format!("the emergency also ends {hand_made}"));
    }
    if plan.untested.is_some() && revokes {
        notices.push(format!(
            "nothing tests the new credential before the old one is revoked; \
             the annotation {CHECK} adds a login check"
        ));
    }

    // `restores` is set for an undo, which the next refresh could reverse.
    if coverage.restores.is_some() && coverage.reads_stores {
        notices.push("the store is not changed, so correct it before the next refresh".to_owned());
    }
    if coverage.has_other_spec {
        notices.push(
            "the ExternalSecret was edited since that value; \
             if the edit is the cause, undo it before the next refresh"
                .to_owned(),
        );
    }

    notices.iter().map(|text| format!("coffer: {}", printable(text))).collect()
}

/// Turns the records of a rotation into a line for each stage that ends, and for each new obstacle.
#[derive(Default)]
pub(crate) struct Display {
    stage: Stage,
    obstacle: String,
    detail: Detail,
    /// The workloads that have a line.
    workloads: BTreeSet<String>,
    /// The monotonic time at which the present obstacle gets the line that was left out.
    omitted_until: Option<Duration>,
}

impl Display {
    pub(crate) fn new(detail: Detail) -> Self {
        Self { detail, ..Self::default() }
    }

    /// Returns the lines for what has changed in the rotation since the last call. `is_early` says that its stage has
    /// only just begun, so an obstacle that every rotation meets is left out.
    pub(crate) fn update(&mut self, progress: &Progress, is_early: bool, now: Duration) -> Vec<String> {
        let Progress { rotation, position, .. } = progress;
        let ended = Stage::ALL.into_iter().filter(|it| (self.stage..position.stage).contains(it));
        let mut lines = Vec::from_iter(ended.filter_map(|stage| ended_line(stage, rotation)));
        self.stage = position.stage;

        let is_quiet = position.is_stuck || position.is_routine && is_early;
        lines.extend(self.step(if is_quiet { "" } else { &position.obstacle }, now));
        lines
    }

    /// Like [`Self::waiting`], but a workload that is being restarted gets a second line only for a step that lasts.
    fn step(&mut self, obstacle: &str, now: Duration) -> Option<String> {
        let Some(line) = self.waiting(obstacle) else {
            let has_lasted = self.omitted_until.take_if(|until| *until <= now).is_some();
            return (has_lasted && !obstacle.is_empty()).then(|| self.line(obstacle));
        };

        // The record has only the obstacle's sentence, so its first word decides when the line appears, and nothing else.
        // A step of a restart starts with `KIND/NAME:`, and a workload that waits for one with `KIND/NAME`.
        let workload = obstacle.split(' ').next().filter(|it| it.contains('/'));
        let delay = match workload.filter(|_| self.stage == Stage::Rolling && self.detail != Detail::Steps) {
            Some(name) if name.ends_with(':') => (!self.workloads.insert(name.to_owned())).then_some(LASTING),
            Some(_) => Some(UNSTARTED),
            None => None,
        };
        self.omitted_until = delay.map(|it| now + it);
        delay.is_none().then_some(line)
    }

    fn line(&self, obstacle: &str) -> String {
        format!("  {:<11} {}", self.stage, printable(obstacle))
    }

    /// Returns a line about `obstacle`, unless it is empty or the same as at the last call.
    pub(crate) fn waiting(&mut self, obstacle: &str) -> Option<String> {
        let subject = without_ages(obstacle);
        let is_new = std::mem::replace(&mut self.obstacle, subject.clone()) != subject;
        (is_new && !obstacle.is_empty()).then(|| self.line(obstacle))
    }
}

/// Removes time spans such as "12 s" from `text`, because they change while the obstacle stays the same.
fn without_ages(text: &str) -> String {
    let mut words = Vec::new();
    for word in text.split([' ', '(', ')', ',', ';', ':', '.']) {
        let is_unit = ["s", "min", "h", "day", "days"].contains(&word);
        if words.pop_if(|last: &mut &str| is_unit && last.parse::<u64>().is_ok()).is_none() {
            words.push(word);
        }
    }
    words.join(" ")
}

/// Formats the line that reports the end of `stage`, or returns `None` if there is nothing to report.
fn ended_line(stage: Stage, rotation: &Rotation) -> Option<String> {
    let current = rotation.current()?;
    let (name, text) = match stage {
        Stage::Delivering => {
            let check = match (current.logged_in, current.cut_over) {
                (_, true) => ", which has logged in; the earlier one no longer does",
                (true, _) => ", which has logged in",
                _ => "",
            };
            ("delivered", format!("Secret/{} has generation {}{check}", rotation.target, current.number))
        }
        Stage::Rolling => ("rolled", "no restart is left to do".to_owned()),
        Stage::Verifying => ("verified", "two searches have found no holder of an earlier value".to_owned()),
        Stage::Retiring => ("retired", format!("revoked {}", revoked(rotation)?)),
        _ => return None,
    };
    Some(format!("✓ {name:<11} {}", printable(&text)))
}

/// Names the revoked generations, as in "generations 1, 2", or returns `None` if there are none.
fn revoked(rotation: &Rotation) -> Option<String> {
    let numbers = Vec::from_iter(
        rotation.previous().iter().filter(|it| it.fate == Fate::Revoked).map(|it| it.number.to_string()),
    );
    let noun = if numbers.len() == 1 { "generation" } else { "generations" };
    (!numbers.is_empty()).then(|| format!("{noun} {}", numbers.join(", ")))
}

/// Formats a row for each generation of the credential, followed by the holders of earlier values. The record does not
/// say which generation a holder has.
pub(crate) fn generations(rotation: &Rotation, now: Timestamp) -> String {
    if rotation.generations.is_empty() {
        return String::new();
    }
    let is_valid = |it: &Generation| !it.rejected && state(rotation, it) != Fate::Revoked.name();
    let has_limits = rotation.generations.iter().any(|it| it.limit.is_some() && is_valid(it));

    let mut rows = vec![Vec::from(["GENERATION", "STATE", "AGE", "EXPIRES"].map(str::to_owned))];
    if has_limits {
        rows[0].push("RENEWABLE FOR".to_owned());
    }
    for generation in rotation.generations.iter().rev() {
        let note = generation.restores.map(|number| format!(" (restores {number})"));
        let note = note.or(generation.failed.then(|| " (failed)".to_owned())).unwrap_or_default();
        let left =
            |end: Option<Timestamp>, prefix| time_left(end.filter(|_| is_valid(generation)), now, prefix);

        let mut row = vec![
            generation.number.to_string(),
            format!("{}{note}", state(rotation, generation)),
            span(now.as_second() - generation.delivered.as_second()),
            left(generation.expires, "in "),
        ];
        if has_limits {
            row.push(left(generation.limit, ""));
        }
        rows.push(row);
    }

    let mut text = columns(&rows, "");
    if !rotation.holders.is_empty() && rotation.previous().iter().any(|it| rotation.verified <= it.number) {
        text += &format!("Possible holders of an earlier value: {}\n", HolderName::list(&rotation.holders));
    }
    text
}

/// Returns the STATE cell of a generation.
fn state(rotation: &Rotation, generation: &Generation) -> &'static str {
    let states = &generation.states;
    match generation.fate {
        _ if states.iter().any(|it| rotation.unconfirmed.contains(it)) => "maybe valid",
        Fate::Kept | Fate::Unused if generation.rejected => "rejected",
        Fate::Unused => "not revoked",
        // The record's fate changes to Revoked only after the GeneratorStates are deleted.
        Fate::Retiring if !states.is_empty() && states.iter().all(|it| generation.revoked.contains(it)) => {
            Fate::Revoked.name()
        }
        fate => fate.name(),
    }
}

/// The facts that the final report of a rotation needs in addition to the operator's record.
#[derive(Default)]
pub(crate) struct Notes<'a> {
    /// What the rotation has not replaced or revoked. With `None`, a finished rotation's report has only the table.
    pub(crate) remainder: Option<&'a Remainder>,
    /// If the new values have passed no login check, which workloads have no readiness probe to test them either.
    pub(crate) untested: Option<&'a Untested>,
    /// The name of a database user, and the SQL statement that disables the password that it had before Coffer.
    pub(crate) ending_of_password: Option<(String, String)>,
    /// Whether the command has returned once the new value was in the Secret, without waiting for the rest of the
    /// rotation.
    pub(crate) is_delivered: bool,
    /// Whether the request was an emergency, and its credentials are revoked.
    pub(crate) has_revoked_leak: bool,
}

/// Formats the final report of `coffer rotate`: the generations, the result, and what is left for the user to do.
pub(crate) fn report(rotation: &Rotation, position: &Position, notes: &Notes<'_>, now: Timestamp) -> String {
    // Begin with the result, or with the stage that the rotation has reached and what it waits for. `remainder` is what
    // the rotation has not replaced or revoked. It is known only after a success.
    let remainder = notes.remainder;
    let mut text = match (position.stage, remainder) {
        (Stage::Finished, None) => return generations(rotation, now),
        (Stage::Finished, Some(remainder)) => result(rotation, remainder),
        (stage, _) if notes.is_delivered => {
            let revoked = if notes.has_revoked_leak { ", and the leaked credential is revoked" } else { "" };
            let value =
                if rotation.current().is_some_and(|it| it.restores.is_some()) { "earlier" } else { "new" };
            format!(
                "The {value} value is delivered{revoked}.\nThe rotation continues ({stage}): {}.",
                printable(&position.obstacle)
            )
        }
        (stage, _) => format!("The rotation is unfinished ({stage}): {}.", printable(&position.obstacle)),
    };

    if rotation.isolated {
        text += "\nNot checked: hand-made copies in other namespaces of a short value, or inside a longer text, \
                 because this namespace is isolated. An administrator finds them with coffer trace.";
    }
    // Name the keys that the rotation has left unchanged, except public ones such as a host or a port, which are not
    // expected to change.
    let table = coffer_trace::ReferenceTable::built_in();
    let keys = Vec::from_iter(
        remainder.iter().flat_map(|it| &it.unchanged_keys).filter(|key| !table.is_public(key)).cloned(),
    );
    if !keys.is_empty() {
        text += "\nThe values or credentials of these keys were not replaced, and are still in use: ";
        text += &printable(&keys.join(", "));
    }

    // Then say which earlier credentials are still valid, and whether an undo is possible.
    text += &kept_generations(rotation);

    let has_result =
        position.stage == Stage::Finished && remainder.is_some_and(|it| !it.has_foreign_credential);
    if let Some(generation) = rotation.left_valid().filter(|_| has_result) {
        text += &left_valid(generation, notes);
    } else if let Some(hand_made) = rotation.hand_made.filter(|it| has_result || it.is_reported) {
        text += &format!("\nCoffer has not revoked {hand_made}. Once nothing uses it, end it at its server.");
    }
    if !rotation.revoked_copies.is_empty() {
        text += &format!(
            "\nThese copies may still have a revoked value: {}",
            HolderName::list(&rotation.revoked_copies)
        );
    }
    // A spare generation is an earlier one that is kept for an undo.
    if let Some(spare) = rotation.undoable(now).filter(|it| it.spare) {
        text += &format!("\nUntil the next rotation, --undo can restore generation {}.", spare.number);
    }

    // Put the table of generations first, and then the warning about a value that no login check has tested.
    let caution = notes.untested.map(|it| untested("has tested", it)).unwrap_or_default();
    format!("{}\n{caution}{text}\n", generations(rotation, now))
}

/// Formats the status of a ready Rotation that is paused, keeps a credential or was undone, as `note` says.
pub(crate) fn at_rest(rotation: &Rotation, note: &str, now: Timestamp) -> String {
    format!("{}\nReady: {}.{}\n", generations(rotation, now), printable(note), kept_generations(rotation))
}

/// Says how long each earlier generation that Coffer keeps stays valid. Each line starts with a newline.
fn kept_generations(rotation: &Rotation) -> String {
    let mut text = String::new();
    for generation in rotation.previous().iter().filter(|it| it.fate == Fate::Kept && !it.rejected) {
        if let Some(end) = generation.kept_until.filter(|_| generation.has_original) {
            text += &format!(
                "\nThe password of generation {} still works. Coffer revokes it after {}, if nobody holds it.",
                generation.number,
                rfc3339(end)
            );
        } else if let Some(end) = generation.kept_until {
            text +=
                &format!("\nGeneration {} stays valid at least until {}.", generation.number, rfc3339(end));
        }
        if let Some(deadline) = generation.deadline {
            text += &format!(
                "\n{RETIRE_AFTER} revokes generation {} at {}.",
                generation.number,
                rfc3339(deadline)
            );
        }
    }
    text
}

/// Says that a credential which Coffer has not issued still works, and how to disable it.
fn left_valid(generation: &Generation, notes: &Notes<'_>) -> String {
    if !generation.clients.is_empty() {
        let clients = Vec::from_iter(generation.clients.iter().map(ToString::to_string));
        return format!(
            "\nDo not end the credential of generation {} yet. These programs have logged in with it after the restarts: {}\n\
             Give them the Secret's login first. Coffer has not issued that credential, so it stays valid.",
            generation.number,
            printable(&clients.join("; "))
        );
    }

    let ending = match &notes.ending_of_password {
        Some((user, statement)) => format!(
            "end it. If it is the password of {}, run:\n    {}",
            printable(user),
            printable(statement)
        ),
        None => "end it at its server.".to_owned(),
    };
    format!(
        "\nThe credential of generation {} still works unless you have ended it, because Coffer has not issued it.\n\
         Once nothing outside the cluster uses it, {ending}",
        generation.number
    )
}

/// Summarizes a finished rotation: whether an earlier value is still held, and what was revoked.
fn result(rotation: &Rotation, remainder: &Remainder) -> String {
    let not_revoked = &remainder.not_revoked;
    let is_foreign = remainder.has_foreign_credential;
    let found = if is_foreign {
        "Nobody in this cluster holds an earlier value"
    } else {
        "Nobody holds an earlier value"
    };

    let text = match revoked(rotation) {
        Some(revoked) if not_revoked.is_empty() => {
            format!("{found}, and the credentials of {revoked} are revoked.")
        }
        Some(revoked) => format!(
            "{found}. Coffer has revoked what it can of {revoked}, but nothing from: {}.",
            printable(&not_revoked.join(", "))
        ),
        None if rotation.current().is_some_and(|it| it.cut_over) => {
            format!("{found}, and the server rejects the earlier login.")
        }
        None if delivers_earlier_credential(rotation) => {
            "Another source delivers the earlier credential, so it is still in use and stays valid."
                .to_owned()
        }
        None if rotation.kept_until.is_some() => {
            format!("{found}. Coffer keeps the earlier credential for an undo.")
        }
        None if rotation.left_valid().is_some_and(|it| !it.clients.is_empty()) => {
            "No pod has an earlier value from the Secret.".to_owned()
        }
        None if !is_foreign && rotation.left_valid().is_some() => format!("{found}."),
        None if is_foreign || not_revoked.is_empty() => format!("{found}. Coffer has revoked nothing."),
        None => format!("{found}. Coffer has revoked nothing; you can revoke what was replaced."),
    };

    let caution = " An earlier credential is still valid, because it may be from a backup or a clone; \
                   revoke it only if its original is not in use.";
    text + if is_foreign { caution } else { "" }
}

/// Whether the current generation has a credential that it has not got from a generator.
fn delivers_earlier_credential(rotation: &Rotation) -> bool {
    let Some(current) = rotation.current() else { return false };
    let Some(generated) = current.credentials() else { return false };
    current.states.iter().any(|state| generated.states().all(|it| it != state))
}

fn time_left(end: Option<Timestamp>, now: Timestamp, prefix: &str) -> String {
    match end.map(|end| end.as_second() - now.as_second()) {
        None => "-".to_owned(),
        Some(..=0) => "expired".to_owned(),
        Some(left) => format!("{prefix}{}", span(left)),
    }
}

#[cfg(test)]
mod tests {
    use coffer_model::annotations::credentials;
    use coffer_operator::rotation_requests::request::{Companion, Follower};
    use coffer_resolver::spec::ExternalSecret;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_report_advises_no_revocation_of_a_restored_lease() {
        let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        let mut object =
            ExternalSecret::parse(&json!({"metadata": {"name": "db"}, "spec": {}, "status": status}))
                .unwrap();
        object.status.synced = object.current();
        let named = json!({"entries": {"0": {"since": "2026-01-01T00:00:00Z", "state": "restored"}}});
        let annotations = json!({credentials::annotation("db"): named.to_string()});

        for fate in ["unused", "revoked"] {
            let generations = json!([{"number": 1, "fate": "unused", "annotations": annotations},
                {"number": 2, "fate": fate}, {"number": 3}]);
            let record =
                json!({"synced": object.status.synced, "stage": "finished", "generations": generations});
            let companion =
                Companion { record: serde_json::from_value(record).unwrap(), ..Companion::default() };

            let progress = Follower::of_status(&object, None, true).observe(&object, Some(&companion));
            let notes = Notes { remainder: Some(&progress.remainder), ..Notes::default() };
            let text = report(&progress.rotation, &progress.position, &notes, Timestamp::UNIX_EPOCH);
            assert!(text.contains("from a backup or a clone") && !text.contains("you can revoke"), "{text}");
        }
    }

    #[test]
    fn an_emergency_does_not_claim_that_every_holder_fails() {
        // A holder may have only a key that does not rotate, such as the host.
        let mut plan = Plan { holders: vec!["Secret/host-only".to_owned()], ..Plan::default() };
        plan.coverage.emergency = true;
        plan.coverage.revokes.insert("state".to_owned());
        assert_eq!(
            notices(&plan),
            ["coffer: holders that may fail until they have the new value: Secret/host-only"]
        );
    }

    #[test]
    fn a_restart_has_one_line_for_each_workload_unless_a_step_lasts() {
        let steps = [
            (0, "Deployment/web (2 pods, environment web) holds an older value"),
            (1, "Deployment/web: restarting"),
            (2, "Deployment/web: 1 of 2 pods replaced and ready"),
            (40, "Deployment/api: restarting"),
            (41, "Deployment/api: a disruption budget denies the eviction"),
            (100, "Deployment/api: a disruption budget denies the eviction"),
            (101, "Deployment/api: a disruption budget denies the eviction"),
            (200, "Deployment/api: a disruption budget denies the eviction"),
            (210, "Pod/bare holds an older value"),
            (220, "Pod/bare holds an older value"),
        ];
        for (detail, expected) in
            [(Detail::Workloads, vec![1, 40, 101, 220]), (Detail::Steps, vec![0, 1, 2, 40, 41, 210])]
        {
            let mut display = Display { stage: Stage::Rolling, ..Display::new(detail) };
            let shown =
                steps.iter().filter(|(time, step)| display.step(step, Duration::from_secs(*time)).is_some());
            assert_eq!(Vec::from_iter(shown.map(|(time, _)| *time)), expected);
        }
    }

    fn report_on(record: serde_json::Value, notes: &Notes<'_>) -> String {
        let record = serde_json::from_value(record).unwrap();
        report(&record, &Position::of(&record), notes, Timestamp::UNIX_EPOCH)
    }

    #[test]
    fn an_emergency_that_does_not_wait_says_that_the_leaked_credential_is_revoked() {
        let generations =
            json!([{"number": 1, "fate": "retiring", "states": ["a"], "revoked": ["a"]}, {"number": 2}]);
        let notes = Notes { is_delivered: true, has_revoked_leak: true, ..Notes::default() };
        let text = report_on(json!({"stage": "rolling", "generations": generations}), &notes);

        assert!(text.contains("the leaked credential is revoked"), "{text}");
        assert!(!text.contains("unfinished") && !text.contains("retiring"), "{text}");
    }

    #[test]
    fn the_table_assigns_no_holder_to_a_generation_and_has_no_empty_column() {
        let generations =
            json!([{"number": 1, "fate": "revoked"}, {"number": 2, "fate": "kept"}, {"number": 3}]);
        let record = json!({"stage": "verifying", "holders": ["ConfigMap/old"], "generations": generations});
        let text = report_on(record, &Notes::default());

        assert!(text.contains("EXPIRES\n") && text.contains("an earlier value: ConfigMap/old\n"), "{text}");
        assert_eq!(text.matches("ConfigMap/old").count(), 1, "{text}");
    }

    #[test]
    fn a_password_that_the_server_rejects_is_not_shown_as_valid() {
        for fate in ["kept", "unused"] {
            let first =
                json!({"number": 1, "fate": fate, "rejected": true, "keptUntil": "2027-01-02T00:00:00Z"});
            let generations = json!([first, {"number": 2, "cutOver": true}]);
            let text = report_on(json!({"stage": "rolling", "generations": generations}), &Notes::default());
            assert!(text.contains("rejected") && !text.contains("stays valid"), "{text}");
        }
    }

    #[test]
    fn a_takeover_says_that_the_hand_made_password_works_and_how_it_ends() {
        let remainder = Remainder::default();
        let ending = Some(("app".to_owned(), "ALTER ROLE".to_owned()));
        let notes = Notes { remainder: Some(&remainder), ending_of_password: ending, ..Notes::default() };
        let recognized =
            json!({"number": 1, "fate": "kept", "hasOriginal": true, "keptUntil": "2027-01-02T00:00:00Z"});

        let in_use =
            json!({"number": 1, "fate": "unused", "clients": [{"application": "legacy", "quietSeconds": 0}]});

        for (stage, first, expected, is_advised) in [
            ("finished", in_use, "legacy", false),
            ("finished", json!({"number": 1, "fate": "unused"}), "generation 1 still works unless", true),
            ("retiring", recognized, "Coffer revokes it after 2027-01-02T00:00:00Z", false),
            ("finished", json!({"number": 1, "fate": "revoked"}), "of generation 1 are revoked", false),
        ] {
            let generations = json!([first, {"number": 2, "states": ["issued"]}]);
            let text = report_on(json!({"stage": stage, "verified": 2, "generations": generations}), &notes);

            assert!(
                text.contains(expected) && !text.contains("revoked nothing") && !text.contains("unused"),
                "{text}"
            );
            assert_eq!(text.contains("ALTER ROLE"), is_advised, "{text}");
        }
    }
}

//! The report of `restart` as text.

use std::collections::BTreeSet;

use coffer_restart::{Action, Change, Phase, Report, Step};
use coffer_types::terminal::{Paint, columns, printable};

/// What the terminal calls a change or a workload that needs a person. JSON tells the causes apart.
const STALLED: &str = "stalled";

fn steps(reports: &[Report]) -> impl Iterator<Item = (&str, &Step)> {
    reports.iter().flat_map(|report| report.workloads.iter().map(|step| (report.namespace.as_str(), step)))
}

/// Formats a row for each workload, followed by the commands that restart those that need a manual restart.
/// `kind` is the kind of the objects that the user named, such as `Secret`.
pub(crate) fn table(reports: &[Report], with_namespace: bool, kind: &str, paint: Paint) -> String {
    let row =
        |cells: [&str; 4]| cells[usize::from(!with_namespace)..].iter().map(|it| printable(it)).collect();
    let mut rows: Vec<Vec<String>> = steps(reports)
        .map(|(namespace, step)| row([namespace, &step.name, label(step.action), &step.message]))
        .collect();
    if !rows.is_empty() {
        rows.insert(0, row(["NAMESPACE", "WORKLOAD", "ACTION", "REASON"]));
    }

    let manual = steps(reports)
        .map(|(_, step)| step)
        .filter(|step| step.action == Action::Manual && !step.fix.is_empty());
    let fixes: BTreeSet<_> = manual.map(|step| format!("to restart the rest, run: {}", step.fix)).collect();

    let mut text = columns(&rows, "");
    for line in fixes.iter().chain(reports.iter().flat_map(|it| &it.problems)) {
        text += &format!("{} {}\n", paint.red("✗"), printable(line));
    }
    if text.is_empty() { format!("No pod uses the {kind}.\n") } else { text }
}

/// Lists the workloads that were restarted, or that a dry run would restart, for `-o name`.
pub(crate) fn names(reports: &[Report], with_namespace: bool) -> String {
    let rolled =
        steps(reports).filter(|(_, it)| matches!(it.action, Action::Restarted | Action::WouldRestart));
    let name = |(namespace, step): (&str, &Step)| {
        let prefix = if with_namespace { format!("{namespace}:") } else { String::new() };
        printable(&(prefix + &step.name.to_lowercase())) + "\n"
    };
    rolled.map(name).collect()
}

/// Formats each change whose restarts are under way, with its workloads and the command that continues it.
pub(crate) fn changes(changes: &[Change], with_namespace: bool, paint: Paint) -> String {
    let block = |change: &Change| {
        let phase =
            if change.phase.needs_person() { paint.red(STALLED) } else { change.phase.name().to_owned() };
        let rows = change
            .workloads
            .iter()
            .map(|it| [&it.name, phase_label(it.phase), &it.message].map(printable).to_vec());
        let mut text = format!("{}, changed at {}: {phase}\n", name(change, with_namespace), change.since);
        text += &columns(&Vec::from_iter(rows), "  ");
        let lead = match change.phase {
            _ if change.fix.is_empty() => return text,
            Phase::Halted => "If the value is right, go on with",
            _ if change.unattended => "No command or restarter has acted for five minutes. To go on, run",
            _ => "To go on now, run",
        };
        text + &format!("  {lead}: {}\n", printable(&change.fix))
    };
    if changes.is_empty() {
        "No restart is under way.\n".to_owned()
    } else {
        Vec::from_iter(changes.iter().map(block)).join("\n")
    }
}

/// Returns the name of the object that has changed, after `NAMESPACE:` if `with_namespace` is set.
pub(crate) fn name(change: &Change, with_namespace: bool) -> String {
    let prefix = if with_namespace { format!("{}:", change.namespace) } else { String::new() };
    printable(&format!("{prefix}{}", change.input))
}

/// A workload that has failed keeps that word, because it is the one to repair.
fn phase_label(phase: Phase) -> &'static str {
    match phase {
        Phase::Blocked | Phase::Halted => STALLED,
        other => other.name(),
    }
}

fn label(action: Action) -> &'static str {
    match action {
        Action::Restarted => "restarted",
        Action::WouldRestart => "would restart",
        Action::InProgress => "in progress",
        Action::NotNeeded => "not needed",
        Action::Unknown => "unknown",
        Action::Manual => "manual",
        Action::Blocked => STALLED,
        Action::Failed => "failed",
    }
}

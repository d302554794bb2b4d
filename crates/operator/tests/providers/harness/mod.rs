//! Plays each scenario once per operator and compares the observations.

mod adoption;
mod operator;
mod recording;
mod sandbox;
mod scenario;
mod turn;

use std::collections::BTreeSet;
use std::process::ExitCode;

use coffer_sim::peers::{ApiserverOptions, Eso, Etcd, KubeApiserver, program};
use operator::Side;
pub(crate) use recording::Recording;
use sandbox::Sandbox;
pub(crate) use scenario::Scenario;
use turn::Turn;

/// Runs the scenarios that the command line names, or all.
pub(crate) fn run(mut scenarios: Vec<Scenario>) -> ExitCode {
    let names: Vec<String> = std::env::args().skip(1).collect();
    let known: Vec<&str> = scenarios.iter().map(|scenario| scenario.name).collect();
    if let Some(name) = names.iter().find(|name| !known.contains(&name.as_str())) {
        eprintln!("unknown scenario {name:?}; choose from {}", known.join(", "));
        return ExitCode::FAILURE;
    }

    scenarios.retain(|scenario| names.is_empty() || names.iter().any(|name| name == scenario.name));
    let hosts: Vec<&str> = scenarios.iter().flat_map(|scenario| scenario.hosts).copied().collect();
    sandbox::isolate(&hosts, |sandbox| compare_all(&scenarios, sandbox))
}

/// Plays each scenario with both operators on one kube-apiserver, and returns whether all have passed.
fn compare_all(scenarios: &[Scenario], sandbox: &Sandbox) -> bool {
    let etcd = Etcd::start();
    let cluster = KubeApiserver::start_with_roles(&etcd, &ApiserverOptions::default());
    let kubectl = cluster.kubectl();
    kubectl.ok(&["create", "--validate=false", "-f", program("external-secrets-crds").to_str().unwrap()]);
    kubectl.ok(&["wait", "crd", "--all", "--for=condition=Established", "--timeout=120s"]);

    let mut passed = true;
    for scenario in scenarios {
        kubectl.ok(&["create", "namespace", scenario.name]);
        let turns =
            [Side::Eso, Side::Coffer].map(|side| Turn::play(scenario, side, &cluster, &kubectl, sandbox));
        let [eso, coffer] = turns;

        let problems = [compare(scenario, &eso.lines, &coffer.lines), eso.problems, coffer.problems].concat();
        for problem in &problems {
            eprintln!("  FAILED {problem}");
        }

        if problems.is_empty() && Eso::find().is_pinned && coffer_sim::golden::updating() {
            match eso.recording.replay(scenario) {
                Ok(()) => eso.recording.save(scenario),
                Err(difference) => eprintln!("  not recorded, because a replay differs: {difference}"),
            }
        }
        passed &= problems.is_empty();
    }
    passed
}

/// Returns the differences that the scenario does not list, and the listed ones that did not occur.
fn compare(scenario: &Scenario, eso: &BTreeSet<String>, coffer: &BTreeSet<String>) -> Vec<String> {
    let side = |line| if eso.contains(line) { Side::Eso } else { Side::Coffer };
    let mut lines: Vec<_> =
        eso.symmetric_difference(coffer).map(|line| format!("{}: {line}", side(line).name())).collect();
    eprintln!(
        "{}: {} equal observations, {} on one side only",
        scenario.name,
        eso.intersection(coffer).count(),
        lines.len()
    );

    let mut problems = Vec::new();
    let is_pinned = Eso::find().is_pinned;
    let later = scenario.later_differences.iter().filter(|_| !is_pinned);
    for (pattern, reason) in scenario.differences.iter().chain(later) {
        match lines.extract_if(.., |line| pattern.is_match(line)).count() {
            0 if !is_pinned => eprintln!("  not with this version: {reason}"),
            0 => problems.push(format!("the listed difference did not occur: {pattern}")),
            count => eprintln!("  {count} expected: {reason}"),
        }
    }
    [lines, problems].concat()
}

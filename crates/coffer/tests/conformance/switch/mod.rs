//! The External Secrets Operator and Coffer take turns on one cluster: `cargo xtask conformance switch`.
//!
//! Both run with the arguments and roles of ESO's chart. Each creates the Secrets of some teams, so each also
//! takes over Secrets of the other. A turn lasts until every periodic object has refreshed and a rotation has arrived.

#![expect(clippy::print_stderr, reason = "a long run reports its progress")]

mod cluster;
mod snapshot;

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};

use cluster::Operator::{Coffer, Eso};
use cluster::{Cluster, Operator, items, text};
use coffer_sim::peers::{Process, until};
use coffer_types::time::{Timestamp, rfc3339};
use serde_json::Value as Json;
use snapshot::{Snapshot, changes, key};

/// The operator of each turn, and the number of teams by then.
const TURNS: [(Operator, usize); 7] =
    [(Eso, 6), (Coffer, 7), (Eso, 7), (Coffer, 7), (Eso, 7), (Coffer, 7), (Eso, 7)];
const TURN_TIMEOUT: Duration = Duration::from_secs(240);

#[test]
fn eso_and_coffer_take_turns_without_changing_a_secret() {
    let cluster = Cluster::start();
    let mut watch =
        cluster.kubectl.command(&["get", "--raw", "/api/v1/secrets?watch=true&timeoutSeconds=7200"]);
    let mut history = Process::start("history", &mut watch, cluster.directory.path());
    let mut teams = Vec::new();
    let mut previous = Snapshot::default();
    let mut failures = 0;
    let mut report = |problems: Vec<String>| {
        failures += problems.len();
        for problem in problems {
            eprintln!("{problem}");
        }
    };

    for (index, (operator, team_count)) in TURNS.into_iter().enumerate() {
        match index {
            // ESO 2 cannot work without it.
            0 if std::env::var_os(coffer_sim::peers::Eso::VARIABLE).is_some() => {
                cluster.allow_namespace_updates()
            }
            1 => report(plan_problems(&cluster)),
            6 => remove_finalizers(&cluster),
            _ => {}
        }

        for team in (teams.len()..team_count).map(|number| format!("team-{number}")) {
            cluster.add_team(&team);
            teams.push(team);
        }
        let label = format!("turn-{}-{operator:?}", index + 1);
        let snapshot = turn(&cluster, operator, &label, &teams);

        if index == 6 {
            // A later ESO adds its finalizer again, with an update that spells the spec in its own way.
            previous.facts.retain(|id, _| !(id.starts_with("SecretStore ") && id.ends_with(" generation")));
        }
        report(changes(&label, &previous.facts, &snapshot.facts));
        if index == 1 {
            let by_eso = previous.of_team(&teams[0]);
            let by_coffer = snapshot.of_team(&teams[team_count - 1]);
            report(changes("created by ESO -> by Coffer", &by_eso, &by_coffer));
            report(by_coffer.into_keys().filter(|id| !by_eso.contains_key(id)).collect());
        }

        assert!(snapshot.pending.is_empty(), "{label} did not finish: {:#?}", snapshot.pending);
        assert!(300 <= snapshot.objects);
        if matches!(operator, Coffer) {
            report(hand_back_problems(&cluster));
        }
        previous = snapshot;
    }

    assert_eq!(history.ended(), None, "the watch must cover all turns");
    report(transient_changes(&history.log()));
    delete_under_eso(&cluster, teams.last().expect("a team"));
    assert_eq!(failures, 0, "the differences are listed above");
}

/// Rotates the remote values, runs `operator` until every object has caught up or the turn times out, and returns the
/// resulting state.
fn turn(cluster: &Cluster, operator: Operator, label: &str, teams: &[String]) -> Snapshot {
    let started = Instant::now();
    let since = rfc3339(Timestamp::try_from(SystemTime::now()).expect("a time"));
    cluster.rotate(label);
    let mut process = cluster.start_operator(operator, label);

    loop {
        std::thread::sleep(Duration::from_secs(10));
        assert_eq!(process.ended(), None, "{}", process.log());
        let pending = Snapshot::take(cluster, teams, &since, label).pending;
        let Some(first) = pending.first() else { break };
        eprintln!("{label}: waiting for {}, such as {first}", pending.len());
        if TURN_TIMEOUT < started.elapsed() {
            eprintln!("{}", crate::external_secrets::end(&process.log()));
            break;
        }
    }

    // Taken before the shutdown, because ESO reports a reconcile that it cancels as failed.
    let snapshot = Snapshot::take(cluster, teams, &since, label);
    process.terminate();
    eprintln!("{label}: {} objects, {:.0?}", snapshot.objects, started.elapsed());
    snapshot
}

/// Lists the entries of `operator plan` that do not predict the result of the next refresh.
fn plan_problems(cluster: &Cluster) -> Vec<String> {
    let output = cluster.report("plan");
    let plan: Json = serde_json::from_str(&output.stdout).unwrap_or_default();
    let entries = items(&plan["items"]);
    if entries.len() != cluster.list("/apis/external-secrets.io/v1/externalsecrets").len() {
        return vec![format!("the plan is incomplete: {}", output.stderr)];
    }
    let wrong = |entry: &&Json| {
        let expected = match text(&entry["name"]) {
            "failing-key" | "failing-template" => "unknown",
            _ => "unchanged",
        };
        entry["verdict"] != expected
    };
    entries.iter().filter(wrong).map(|entry| format!("plan: {entry}")).collect()
}

/// Lists the problems after `operator hand-back`. Only the objects that fail on purpose may be at risk, and each of
/// Coffer's records needs an owner, because ESO would never delete it.
fn hand_back_problems(cluster: &Cluster) -> Vec<String> {
    let output = cluster.report("hand-back");
    let Ok(report) = serde_json::from_str::<Json>(&output.stdout) else {
        return vec![format!("the hand-back has failed: {}", output.stderr)];
    };
    let risks = items(&report["items"])
        .iter()
        .filter(|it| it["result"] == "atRisk" && !text(&it["object"]).contains("/failing"));
    let mut unowned = cluster.list("/api/v1/secrets");
    unowned.retain(|it| snapshot::is_internal(it) && it["metadata"]["ownerReferences"].is_null());
    // The signing key holds no value of a user, and has to outlast a switch back and forth.
    unowned.retain(|it| it["metadata"]["name"] != "coffer-signing-key");
    risks
        .map(|it| format!("hand-back: {it}"))
        .chain(unowned.iter().map(|it| format!("{} has no owner", key(it))))
        .collect()
}

/// Checks every version of every Secret, including those between two snapshots.
fn transient_changes(events: &str) -> Vec<String> {
    let mut versions: BTreeMap<String, Vec<Json>> = BTreeMap::new();
    for line in events.lines() {
        let event: Json = serde_json::from_str(line).expect("a watch event");
        if snapshot::is_internal(&event["object"]) {
            continue;
        }
        assert!(matches!(text(&event["type"]), "ADDED" | "MODIFIED"), "{event}");
        versions.entry(key(&event["object"])).or_default().push(event["object"]["data"].clone());
    }

    eprintln!("{} Secrets, {} writes", versions.len(), events.lines().count());
    assert!(!versions.is_empty());
    let unexpected = versions.into_iter().filter_map(|(key, mut versions)| {
        versions.dedup();
        let (team, name) = key.split_once('/').expect("a key");
        let number: usize = team.trim_start_matches("team-").parse().expect("a team");
        let expected = match name {
            // These exist before their first sync.
            "merge" | "adopted" => 2,
            _ if name.starts_with("rotating") => TURNS.iter().filter(|(_, teams)| number < *teams).count(),
            _ => 1,
        };
        (versions.len() != expected).then(|| format!("history of {key}: {}", Json::from(versions)))
    });
    unexpected.collect()
}

fn remove_finalizers(cluster: &Cluster) {
    let held = || {
        ["es", "ces", "ss", "namespaces"].map(|kind| {
            !cluster.kubectl.ok(&["get", kind, "-A", "-o=jsonpath={..metadata.finalizers}"]).is_empty()
        })
    };
    assert_eq!(held(), [true, true, true, false]);
    let output = cluster.remove_finalizers();
    // The exit code is 1, because some objects fail on purpose.
    assert_eq!(held(), [false; 4], "{}", output.stderr);
}

/// After the switch back, ESO can delete the objects that Coffer synced and the values that it pushed.
fn delete_under_eso(cluster: &Cluster, team: &str) {
    let _operator = cluster.start_operator(Eso, "deletion");
    for kinds in ["ces,clusterpushsecrets", "ps", "es,ss"] {
        cluster.kubectl.ok(&["delete", kinds, "--all", "--namespace", team, "--timeout=180s"]);
    }
    let path = format!("/v1/secret/data/pushed/{team}/generated");
    until("the deletion in Vault", || {
        (cluster.vault.call("GET", &path, &Json::Null).status == 404).then_some(())
    });
}

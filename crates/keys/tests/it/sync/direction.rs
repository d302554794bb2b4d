//! The replicator proves its direction and the source's history before it overwrites or deletes.

use coffer_keys::pair::{MarkerStatus, Problem, Reason};
use coffer_keys::sync::{Harm, PlanId, Rules};
use coffer_store::kv::{Op, SharedValue};
use serde_json::json;

use super::ROOT;
use super::memory::{CHECKPOINT, MARKER, Memory, Process, Sites};

const DB: &str = "secrets/shop/db";
const OWN: &str = "secrets/shop/own";

fn has(store: &Memory, path: &str, value: &str) -> bool {
    store.value(path).is_some_and(|found| found == value)
}

/// A pair whose marked target has received the Secret `DB` with the value `one`. No replicator is running.
fn paired() -> Sites {
    let sites = Sites::new();
    sites.source.put(DB, "one");
    sites.target.put(MARKER, "");
    sites.synced();
    sites
}

/// Promotes the target and marks the source, as the runbook does. Returns the opposite direction, ready to prune.
fn fail_over(sites: &Sites) -> Sites {
    sites.target.delete(MARKER);
    sites.source.put(MARKER, "");
    let mut back = sites.reversed();
    back.options.accept_new_source = true;
    back.options.prune = true;
    back
}

/// Stores a checkpoint in the format of the first release, at the source's current revision.
fn store_old_checkpoint(sites: &Sites, complete: bool) {
    let old =
        json!({"source": "a", "revision": sites.source.revision(), "complete": complete, "marked": false});
    sites.target.write(Op::Put {
        key: CHECKPOINT.into(),
        value: SharedValue(old.to_string().into()),
        lease: 0,
    });
}

#[test]
fn a_swapped_first_start_writes_nothing_to_production() {
    for prune in [false, true] {
        let sites = Sites::new();
        sites.source.put(DB, "one");
        let mut swapped = sites.reversed();
        swapped.options.prune = prune;
        swapped.options.accept_new_source = true;
        let refusal = swapped.refusal();
        assert!(refusal.contains("\n  /registry/secrets/shop/db\n"), "{refusal}");
        assert!(refusal.ends_with(&format!("--approve {}", swapped.plan().id)), "{refusal}");
    }
}

#[test]
fn a_swap_is_refused_when_production_uses_only_local_namespaces() {
    let sites = Sites::new();
    sites.source.put("secrets/default/db", "one");
    let refusal = sites.reversed().refusal();
    assert!(refusal.contains("\n  /registry/secrets/default/db\n"), "{refusal}");
    assert!(!sites.plan().needs_approval());

    sites.source.put(DB, "one");
    sites.target.put("secrets/cert-manager/ca", "the Standby's own");
    assert!(!sites.plan().needs_approval());
}

#[test]
fn equal_sites_cannot_be_swapped_and_an_old_direction_cannot_resume() {
    let sites = Sites::new();
    sites.source.put(DB, "one");
    sites.synced();

    let mut back = sites.reversed();
    assert!(back.refusal().contains("The source is a replica of the target"));
    back.approve();
    back.synced();
    assert!(sites.refusal().contains("the target was promoted"));
}

#[test]
fn a_fresh_cluster_needs_no_approval_and_the_source_is_read_once() {
    let sites = Sites::new();
    for (store, uid) in [(&sites.source, "1"), (&sites.target, "2")] {
        let labels = json!({"kubernetes.io/bootstrapping": "rbac-defaults"});
        store.put("clusterroles/admin", json!({"metadata": {"uid": uid, "labels": labels}}).to_string());
    }
    (0..1000).for_each(|index| sites.source.put(&format!("{DB}{index}"), "x"));

    sites.synced();
    assert!(has(&sites.target, "secrets/shop/db999", "x"));
    assert!(sites.source.0.lock().items_read < 1100);
}

#[test]
fn a_restored_source_does_not_roll_the_standby_back() {
    for (bump, later_writes) in [(true, 0), (true, 9), (false, 0), (false, 9)] {
        let mut sites = paired();
        let mut process = sites.synced();
        let backup = sites.source.snapshot();
        sites.source.put(DB, "two");
        sites.source.put(OWN, "made after the backup");
        process.settle();

        sites.source.restore(backup, bump);
        sites.source.disconnect();
        (0..later_writes).for_each(|_| sites.source.put("secrets/shop/later", "x"));
        process.settle();
        assert!(process.problem().starts_with("SourceChanged"), "{}", process.problem());
        assert!(process.registry.render().contains("key_problem{reason=\"SourceChanged\"} 1"));
        assert_eq!(sites.check().problem.map(|problem| problem.reason), Some(Reason::SourceChanged));
        drop(process);

        assert!(sites.refusal().contains("--accept-new-source"));
        sites.options.accept_new_source = true;
        assert!(sites.refusal().contains(DB));
        assert!(has(&sites.target, DB, "two"));

        sites.approve();
        sites.synced();
        assert!(has(&sites.target, DB, "one") && sites.target.value(OWN).is_some());
    }
}

/// Restores the source to before a change of `DB` that the target has, and returns a replicator that was running.
fn restored(sites: &Sites, bump: i64) -> Process {
    sites.source.put("secrets/shop/earlier", "still current");
    let mut process = sites.synced();
    let mut backup = sites.source.snapshot();
    sites.source.put(DB, "two");
    process.settle();

    backup.revision += bump;
    backup.compacted = backup.revision;
    sites.source.restore(backup, false);
    sites.source.disconnect();
    process
}

#[test]
fn a_restore_stays_reported_after_later_writes_have_hidden_it() {
    // The restore is seen by a running replicator, by one that starts, or by none.
    for (running, starts, bump) in [(true, false, 1000), (false, true, 1000), (false, false, 1_000_000_000)] {
        let mut sites = paired();
        let mut process = running.then_some(restored(&sites, bump));
        process.iter_mut().for_each(Process::settle);
        if starts {
            sites.refusal();
        }

        (0..3).for_each(|_| sites.source.put(DB, "one, with a new label"));
        (0..9).for_each(|_| process.iter_mut().for_each(Process::settle));
        drop(process);

        assert!(sites.refusal().contains("restored") && has(&sites.target, DB, "two"));
        assert!(sites.plan().new_source.is_some());

        sites.options.accept_new_source = true;
        sites.approve();
        assert_eq!(sites.synced().problem(), "");
        sites.options.accept_new_source = false;
        assert!(sites.plan().new_source.is_none() && sites.check().consistent);
    }
}

#[test]
fn a_damaged_note_of_a_restore_counts_until_the_next_checkpoint() {
    let mut sites = paired();
    let value = SharedValue("{".into());
    sites.target.write(Op::Put { key: "coffer-sync/registry/restored".into(), value, lease: 0 });
    assert!(sites.plan().new_source.is_some());
    assert!(sites.refusal().contains("restored"));

    sites.options.accept_new_source = true;
    assert_eq!(sites.synced().problem(), "");
    sites.options.accept_new_source = false;
    assert!(sites.plan().new_source.is_none() && sites.check().consistent);
}

#[test]
fn an_approval_does_not_delete_again_what_a_restore_of_the_target_brought_back() {
    let mut back = fail_over(&paired());
    back.target.put(OWN, "never replicated");
    let mut backup = back.target.snapshot();
    back.approve();
    back.synced();
    assert!(back.target.value(OWN).is_none());

    backup.revision += 1_000_000_000;
    back.target.restore(backup, false);
    assert!(back.refusal().contains(OWN));
}

#[test]
fn an_upgrade_without_the_list_of_local_namespaces_needs_approval() {
    for (uid, is_copy) in [("one", true), ("own", false)] {
        let mut sites = paired();
        sites.source.put("namespaces/default", r#"{"metadata":{"uid":"one"}}"#);
        sites.target.put("namespaces/default", json!({"metadata": {"uid": uid}}).to_string());
        store_old_checkpoint(&sites, true);
        assert_eq!(sites.plan().endangered.contains_key(&Harm::Abandon), is_copy);
        sites.rule("sync-equal.txt", "/registry/namespaces/default");
        assert!(!sites.plan().endangered.contains_key(&Harm::Abandon));
    }
}

#[test]
fn without_witnesses_an_older_value_shows_the_restore() {
    let sites = Sites::new();
    sites.source.put(DB, "one");
    let backup = sites.source.snapshot();
    [&sites.source, &sites.target].iter().for_each(|store| store.put(DB, "two"));
    store_old_checkpoint(&sites, true);
    sites.source.restore(backup, true);
    assert!(sites.refusal().contains("was it restored?"));
    assert_eq!(sites.check().problem.map(|problem| problem.reason), Some(Reason::ApprovalRequired));
}

#[test]
fn a_checkpoint_of_the_first_release_resumes_without_approval() {
    for (complete, compacted) in [(true, true), (true, false), (false, true), (false, false)] {
        let sites = Sites::new();
        [&sites.source, &sites.target].iter().for_each(|store| store.put(DB, "one"));
        store_old_checkpoint(&sites, complete);
        sites.target.put(OWN, "own");
        sites.source.put(DB, "two");
        if compacted {
            sites.source.compact_all();
        }
        sites.synced();
        assert!(has(&sites.target, DB, "two") && has(&sites.target, OWN, "own"));
    }
}

#[test]
fn an_edit_on_the_standby_is_kept_and_does_not_stop_replication() {
    let mut sites = paired();
    sites.target.put(DB, "edited");
    sites.source.put(DB, "two");
    sites.source.put("secrets/shop/new", "x");
    sites.source.compact_all();
    sites.synced();
    assert!(has(&sites.target, DB, "edited") && has(&sites.target, "secrets/shop/new", "x"));

    assert_eq!(sites.approve().endangered[&Harm::Revert], ["/registry/secrets/shop/db"]);
    sites.synced();
    assert!(has(&sites.target, DB, "two"));

    sites.target.put(DB, "edited again, with the flag still set");
    sites.synced();
    assert!(!has(&sites.target, DB, "two"));
}

#[test]
fn an_earlier_edit_does_not_look_like_a_restore_after_an_outage_of_a_busy_source() {
    const COLD: &str = "secrets/shop/cold";
    for restored in [false, true] {
        let sites = paired();
        let renew = |value| (0..4).for_each(|lease| sites.source.put(&format!("roles/shop/{lease}"), value));
        let mut process = sites.synced();
        sites.target.put(DB, "encrypted again");
        sites.source.put(COLD, "one");
        process.settle();
        let backup = sites.source.snapshot();
        sites.source.put(COLD, "two");
        renew("1");
        process.settle();
        drop(process);

        if restored {
            sites.source.restore(backup, true);
        }
        renew("2");
        sites.source.compact_all();
        assert_eq!(sites.plan().stops, restored, "{}", sites.plan());
    }
}

#[test]
fn an_approval_holds_on_a_busy_source_and_through_a_kill_at_any_request() {
    for steps in 0.. {
        let mut back = fail_over(&paired());
        back.options.max_txn_ops = 2;
        ["a", "b"].iter().for_each(|name| back.target.put(&format!("{OWN}{name}"), "never replicated"));
        back.source.put("roles/shop/r", "new");
        back.target.put("roles/shop/r", "old");
        back.approve();
        back.source.put(DB, "after the plan");

        let mut process = back.start();
        (0..steps).for_each(|_| process.step().expect("approved"));
        let finished = has(&back.target, DB, "after the plan");
        drop(process);

        back.synced();
        assert!(back.check().consistent, "{steps}: {}", back.check());
        if finished {
            break;
        }
    }
}

#[test]
fn an_id_survives_compactions_and_further_changes_of_the_listed_keys() {
    let mut back = fail_over(&paired());
    back.source.put(DB, "two");
    back.approve();
    back.source.put(DB, "three");
    back.source.put("secrets/shop/new", "x");
    [&back.source, &back.target].iter().for_each(|store| store.compact_all());
    back.synced();
    assert!(has(&back.target, DB, "three") && back.check().consistent);
}

#[test]
fn an_approved_copy_outlasts_a_compaction_that_hides_all_witnesses() {
    let hot = ["a", "b", "c", "d"].map(|name| format!("roles/shop/{name}"));
    let mut back = fail_over(&paired());
    back.source.put(DB, "two");
    back.target.put(OWN, "never replicated");
    back.target.put("secrets/shop/edited", "old");
    back.source.put("secrets/shop/edited", "new");
    hot.iter().for_each(|path| back.source.put(path, "1"));
    back.approve();

    let mut process = back.start();
    while back.target.value(&hot[3]).is_none() {
        process.step().expect("approved");
    }

    back.target.put("secrets/shop/edited", "after the approval");
    hot.iter().for_each(|path| back.source.put(path, "2"));
    back.source.compact_all();
    process.settle();

    assert_eq!(process.problem(), "");
    assert!(has(&back.target, DB, "two") && back.target.value(OWN).is_none());
    assert!(has(&back.target, "secrets/shop/edited", "after the approval"));
}

#[test]
fn earlier_copies_of_jobs_do_not_stop_replication_when_jobs_are_copied_again() {
    const JOB: &str = "jobs/shop/report";
    let job = |uid, state| json!({"metadata": {"uid": uid}, "spec": {"state": state}}).to_string();
    let mut sites = paired();
    sites.source.put(JOB, job("1", "new"));
    sites.target.put(JOB, job("2", "own"));
    sites.synced();

    sites.rule("sync-prefix-file.txt", "/registry/jobs/");
    assert!(sites.refusal().contains(JOB));

    sites.target.put(JOB, job("1", "old"));
    sites.source.put(DB, "two");
    sites.synced();
    assert!(has(&sites.target, DB, "two") && has(&sites.target, JOB, &job("1", "old")));
    let report = sites.check().to_string();
    assert!(report.contains(JOB) && report.contains("`coffer sync plan`"), "{report}");
}

#[test]
fn an_approval_covers_only_the_listed_keys() {
    let mut back = fail_over(&paired());
    back.source.put(DB, "two");
    back.approve();
    back.target.put(OWN, "written after the plan");
    assert!(back.refusal().contains(OWN));

    for invalid in ["", "yes", "0-0123456789abcdef", "7-0123"] {
        assert!(invalid.parse::<PlanId>().is_err(), "{invalid}");
    }
}

#[test]
fn removing_an_ignore_rule_waits_visibly_until_the_rule_is_back() {
    let mut sites = Sites::new();
    sites.rule("ignore-equal.txt", "/registry/secrets/shop/db");
    sites.source.put(DB, "site-a");
    sites.target.put(DB, "site-b");
    let mut process = sites.synced();

    process.replicator.set_rules(Rules::builtin(ROOT));
    process.settle();
    assert!(process.problem().starts_with("ApprovalRequired") && process.problem().contains(DB));

    process.replicator.set_rules(sites.rules.clone());
    process.settle();
    assert!(process.problem().is_empty() && has(&sites.target, DB, "site-b"));
}

#[test]
fn ignore_rules_follow_a_failover_until_they_are_dropped() {
    let mut sites = Sites::new();
    sites.rule("ignore-prefix-file.txt", "/registry/secrets/vault/");
    sites.rule("ignore-equal.txt", "/registry/secrets/shop/db");
    sites.source.put("secrets/vault/unseal", "only on a");
    sites.target.put("secrets/vault/token", "only on b");
    sites.source.put(DB, "site-a");
    sites.target.put(DB, "site-b");
    sites.target.put(MARKER, "");
    sites.synced();

    let mut back = fail_over(&sites);
    let plan = back.plan().to_string();
    assert!(plan.contains("  /registry/secrets/vault/ (ignore-prefix-file.txt)\n"), "{plan}");
    back.synced();
    assert!(back.check().consistent);
    assert!(has(&back.target, "secrets/vault/unseal", "only on a") && has(&back.target, DB, "site-a"));
    assert_eq!(back.target.value("secrets/vault/token"), None);

    back.options.drop_inherited_rules = true;
    back.options.prune = false;
    assert!(back.refusal().contains(DB));
    back.approve();
    back.synced();

    back.options.drop_inherited_rules = false;
    back.source.put(DB, "shared");
    back.synced();
    assert!(has(&back.target, DB, "shared"));
}

#[test]
fn a_restored_target_gets_again_what_it_lost() {
    let sites = paired();
    let mut process = sites.synced();
    let backup = sites.target.snapshot();
    sites.source.put(DB, "two");
    process.settle();

    sites.target.restore(backup, true);
    sites.source.put("leases/kube-system/any", "");
    process.settle();
    assert!(has(&sites.target, DB, "two"));
}

#[test]
fn deleted_seed_bundles_stay_on_the_standby() {
    const BUNDLE: &str = "cluster.alauda.io/etcdkeyseedbundles/rev-1";
    let sites = paired();
    sites.source.put(BUNDLE, "{}");
    let mut process = sites.synced();
    sites.source.delete(BUNDLE);
    process.settle();
    assert!(has(&sites.target, BUNDLE, "{}") && sites.check().consistent);
}

#[test]
fn an_oversized_value_is_named_and_does_not_stop_the_rest() {
    let sites = paired();
    sites.target.0.lock().max_request = Some(10_000);
    let mut process = sites.synced();
    let large = "x".repeat(20_000);

    sites.source.put(DB, &large);
    sites.source.put("secrets/shop/after", "x");
    process.settle();
    assert!(has(&sites.target, "secrets/shop/after", "x"));
    assert!(process.problem().starts_with("ValueTooLarge") && process.problem().contains(DB));

    process = sites.synced();
    assert!(sites.check().to_string().contains(&process.problem()) && process.problem().contains(DB));

    sites.source.put(DB, "small");
    process.settle();
    assert!(process.problem().is_empty() && sites.check().consistent);

    sites.source.put(DB, &large);
    process.settle();
    sites.target.0.lock().max_request = None;
    assert!(sites.synced().problem().is_empty() && has(&sites.target, DB, &large));
}

#[test]
fn a_status_of_0_1_2_has_its_later_reason_in_another_field() {
    let problem = Some(Problem { reason: Reason::SourceChanged, message: "restored".to_owned() });
    let status = MarkerStatus { problem, ..MarkerStatus::default() };
    let earlier =
        json!({"problem": {"reason": "KeyUnknown", "cause": "SourceChanged", "message": "restored"}});
    for stored in [earlier, json!(status)] {
        assert_eq!(serde_json::from_value::<MarkerStatus>(stored).expect("a status"), status);
    }
}

#[test]
fn a_definition_that_both_sites_installed_needs_no_approval_and_keeps_its_uid() {
    let definition =
        |uid: &str, scope: &str| json!({"metadata": {"uid": uid}, "spec": {"scope": scope}}).to_string();
    for path in ["apiextensions.k8s.io/customresourcedefinitions/things.example.com", "clusterroles/things"] {
        let sites = Sites::new();
        sites.source.put(path, definition("1", "Cluster"));
        sites.target.put(path, definition("2", "Namespaced"));
        assert!(sites.plan().needs_approval());

        sites.target.put(path, definition("2", "Cluster"));
        sites.synced();
        assert!(has(&sites.target, path, &definition("2", "Cluster")));
    }
}

#[test]
fn an_outage_of_either_store_is_a_problem_until_the_target_has_caught_up() {
    let sites = paired();
    let mut process = sites.synced();
    for store in [&sites.source, &sites.target] {
        store.0.lock().down = true;
        sites.source.put(DB, format!("at {}", sites.source.revision()));
        process.settle();
        let problem = process.problem();
        assert!(problem.starts_with("Stalled: the copy is known to be current only until"), "{problem}");
        process.settle();
        assert_eq!(process.problem(), problem);

        store.0.lock().down = false;
        process.settle();
        assert_eq!((process.problem(), sites.target.value(DB)), (String::new(), sites.source.value(DB)));
    }
}

#[test]
fn the_plan_of_a_failback_sets_unreplicated_work_apart_from_jobs_and_outdated_keys() {
    let owner = json!({"apiVersion": "batch/v1", "kind": "CronJob", "uid": "c", "controller": true});
    let run = |uid| json!({"metadata": {"uid": uid, "ownerReferences": [owner]}}).to_string();
    let mut sites = paired();
    sites.rule("sync-prefix-file.txt", "/registry/jobs/");
    let backup = sites.source.snapshot();
    ["jobs/shop/old", "roles/shop/edited"].iter().for_each(|path| sites.source.put(path, "one"));
    sites.synced();

    let back = fail_over(&sites);
    back.source.put(DB, "two");
    back.source.delete("jobs/shop/old");
    back.source.put("jobs/shop/run-1", run("1"));
    ["jobs/shop/run-1", "jobs/shop/run-2"].iter().for_each(|path| back.target.put(path, run("2")));
    for path in ["jobs/shop/old", "jobs/shop/by-hand", "roles/shop/edited"] {
        back.target.put(path, "after the failover");
    }

    let expected = json!({
        "overwrite": ["/registry/roles/shop/edited"],
        "delete": ["/registry/jobs/shop/by-hand"],
        "update": ["/registry/jobs/shop/run-1", "/registry/secrets/shop/db"],
        "expire": ["/registry/jobs/shop/old", "/registry/jobs/shop/run-2"],
    });
    assert_eq!(json!(back.plan().endangered), expected);

    // A restored site reuses revision numbers, so its new key must not count as one from before the failover.
    back.target.restore(backup, false);
    back.target.put(OWN, "never replicated");
    assert_eq!(back.plan().endangered[&Harm::Delete], ["/registry/secrets/shop/own"]);
}

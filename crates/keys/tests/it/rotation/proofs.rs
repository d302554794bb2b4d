//! Evidence that is old, anonymous or missing, and the repairs that follow.

use coffer_config::encryption::reload::content_hash;
use coffer_keys::rotation::agent::{Layout, Metrics, NodeStatus, Orders, Scrape};
use coffer_keys::rotation::layout::{KeyId, Rule};
use coffer_keys::rotation::machine::{Approval, Members, Request, Step, Strategy, Wait};
use coffer_keys::rotation::role::Role;
use serde_json::json;

use super::scenarios::{assert_outcome, installed, run};
use super::server::File;
use super::site::{Mistake, Site, Value};

const INFO: &str = "apiserver_encryption_config_controller_last_config_info";

/// Runs until a site with unreadable values has repaired all that it can. Returns the remaining concerns.
fn repair(site: &mut Site) -> Vec<&'static str> {
    for _ in 0..80 {
        site.check_status().and(site.round()).expect("safety");
    }
    site.concerns()
}

fn assert_repaired(site: &mut Site, key_order: &str) {
    assert_eq!((repair(site), site.unreadable(), site.key_order().as_str()), (vec![], None, key_order));
}

/// A site that has rotated once and pruned its original key, so that only `key_1` is left in the files.
fn pruned() -> Site {
    let mut site = installed(Strategy::Random);
    site.policy.keep = 1;
    assert_outcome(&mut site, None, "Idle", "key_1");
    site
}

#[test]
fn what_a_node_wrote_with_the_original_file_is_kept() {
    let mut site = pruned();
    site.join(File::original());
    (0..2).for_each(|object| site.write(2, object, 0));
    assert!(!site.lists_secrets());
    assert_repaired(&mut site, "key_1");
}

#[test]
fn plaintext_from_before_the_first_plan_becomes_readable() {
    let mut site = Site::new("east", Role::Active, Strategy::Random);
    site.restart(0, false);
    site.write(0, 0, 0);
    site.restart(0, true);
    assert!(!site.lists_secrets());
    assert_repaired(&mut site, "key_1 aescbc/key1");
}

/// The simulation seldom reaches the states in which these two mistakes matter, so this test sets them up.
#[test]
fn a_hidden_history_and_a_partial_audit_are_caught() {
    let mut site = pruned();
    site.mistake = Some(Mistake::AgentHidesHistory);
    site.join(File::original());
    site.write(2, 0, 0);
    repair(&mut site);
    assert!(site.unreadable().is_some());

    for mistake in [None, Some(Mistake::AuditSkipsResource)] {
        let mut site = pruned();
        let late = site.store[1].clone();
        site.request(Request::Rotate);
        while site.state.withdrawn.is_empty() {
            site.round().expect("safety");
        }
        site.store[1] = late;
        site.mistake = mistake;
        let violation = (0..60).find_map(|_| site.round().err());
        assert_eq!(violation.is_some_and(|found| found.starts_with("pruned in use")), mistake.is_some());
    }
}

#[test]
fn a_key_that_only_one_node_has_is_reported_until_its_history_is_shared() {
    let mut site = pruned();
    let mut file = File::original();
    file.rules[0].keys[0] = KeyId { prefix: "k8s:enc:aescbc:v1:other:".into(), check_value: "other".into() };
    site.join(file);
    site.write(2, 0, 0);
    assert!(repair(&mut site).contains(&"KeyNotShared"));

    let history = site.servers[2].history.clone();
    site.servers.iter_mut().for_each(|server| server.record(history.iter()));
    assert_repaired(&mut site, "key_1");
}

#[test]
fn a_pruned_key_that_is_put_back_stays() {
    let mut site = pruned();
    let key = File::original().rules.remove(0).keys.remove(0);
    site.disturb();
    site.store[0] = Value { key: key.clone(), written_at: 0 };
    site.servers.iter_mut().for_each(|server| server.history.clear());
    assert!(repair(&mut site).contains(&"KeyMissing"));

    for server in &mut site.servers {
        let mut file = server.file.clone();
        file.rules[0].keys.push(key.clone());
        server.edit(site.seconds, file);
    }
    assert_repaired(&mut site, "key_1");
}

#[test]
fn a_server_without_its_flag_loses_its_proof_and_its_plaintext_is_encrypted_later() {
    let mut site = pruned();
    site.restart(1, false);
    assert_eq!(repair(&mut site), ["ServerLacksKey"]);

    site.write(1, 0, 0);
    site.request(Request::Rotate);
    repair(&mut site);
    assert_eq!(site.state.revision, 1);

    site.restart(1, true);
    assert_repaired(&mut site, "key_2");
}

#[test]
fn the_report_of_a_reimaged_node_does_not_allow_a_promotion() {
    let mut site = installed(Strategy::Deterministic(Approval::Manual));
    let image = site.servers[1].clone();
    assert_outcome(&mut site, Some(Request::Rotate), "Approval", "key_1 key_2 aescbc/key1");
    site.reimage(1, &image);
    site.servers[1].frozen = true;
    site.bundles.iter_mut().for_each(|bundle| bundle.approved = true);
    assert_outcome(&mut site, None, "AgentMissing", "key_1 key_2 aescbc/key1");

    site.servers[1].frozen = false;
    assert_outcome(&mut site, None, "Idle", "key_2 key_1 aescbc/key1");
}

#[test]
fn two_agents_that_read_one_server_prove_nothing() {
    for before_1_34 in [false, true] {
        let mut site = Site::new("east", Role::Active, Strategy::Random);
        site.before_1_34 = before_1_34;
        site.shared_address = true;
        assert_outcome(&mut site, None, "Nodes", "aescbc/key1");
        assert_eq!(site.concerns()[0], "ServerShared");
    }
}

/// A file with this hash and these rules.
fn layout(hash: &str, rules: Vec<Rule>) -> Layout {
    Layout { hash: hash.into(), rules, ..Layout::default() }
}

/// The report of an agent whose file has `hash`, and whose server returns `metrics`.
fn report(metrics: &str, hash: &str) -> NodeStatus {
    let mut report = NodeStatus::default();
    let layout = layout(hash, File::original().rules);
    report.observe(&layout, Some(&Scrape::Read(Metrics::parse(metrics))), "");
    report.conclude(Some(0));
    report
}

#[test]
fn only_a_kube_apiserver_accounts_for_an_identity_lease() {
    let named = |name: &str| format!("{INFO}{{apiserver_id_hash=\"{name}\",hash=\"file\"}} 1");
    let before_1_34 = "process_start_time_seconds 9\napiserver_storage_transformation_operations_total 1";
    for (metrics, servers) in
        [(named(""), 2), (named("another"), 2), (named(&content_hash(b"lease")), 1), (before_1_34.into(), 1)]
    {
        let members =
            Members::new(vec![("a".into(), report(&metrics, "file"))], Vec::new(), &["lease".into()]);
        assert_eq!(members.nodes().len(), servers, "{metrics}");
    }
}

#[test]
fn a_lease_of_coffer_is_accounted_for_only_by_the_process_that_it_names() {
    let unconfigured = |started: u8| format!("process_start_time_seconds {started}");
    let encrypting = |started| format!("{}\n{INFO}{{hash=\"file\"}} 1", unconfigured(started));
    for (metrics, other, missing) in [
        (encrypting(1), "coffer-apiserver-2000000", vec!["coffer-apiserver-2000000"]),
        (unconfigured(1), "upstream", vec!["upstream"]),
        (unconfigured(3), "upstream", vec!["coffer-apiserver-1000000"]),
    ] {
        let leases = ["coffer-apiserver-1000000".into(), other.into()];
        let nodes = Members::new(vec![("a".into(), report(&metrics, "file"))], Vec::new(), &leases).nodes();
        assert_eq!(Vec::from_iter(nodes[1..].iter().map(|node| &node.name)), missing, "{metrics}");
    }
}

#[test]
fn a_running_server_without_an_agent_is_a_problem_after_a_grace() {
    let mut site = installed(Strategy::Random);
    site.join(site.servers[0].file.clone());
    site.servers[2].frozen = true;
    site.request(Request::Rotate);
    assert_eq!((0..9).find_map(|_| site.step()), Some(Wait::Nodes));
    assert_eq!((run(&mut site).as_str(), site.state.revision), ("AgentMissing", 1));

    site.servers[2].frozen = false;
    assert_outcome(&mut site, None, "Idle", "key_2 key_1 aescbc/key1");
}

#[test]
fn a_rule_with_managed_keys_is_repaired_whatever_the_restored_settings_say() {
    for (recreated, paused) in [(false, false), (false, true), (true, false)] {
        let mut site = Site::new("east", Role::Active, Strategy::Random);
        site.policy.resources.truncate(1);
        run(&mut site);
        let backup = site.clone();
        site.policy.resources.push("configmaps".into());
        run(&mut site);

        site.restore(&backup);
        site.policy.resources = backup.policy.resources;
        site.policy.paused = paused;
        if recreated {
            site.state = Default::default();
            site.reports.clear();
            site.crash_manager();
        }
        assert!(site.unreadable().is_some());

        (0..80).for_each(|_| drop(site.round().expect("safety")));
        assert_eq!((site.unreadable(), site.concerns()), (None, vec![]), "{recreated} {paused}");
        assert!(paused || site.store.iter().all(|value| value.key.revision() == Some(site.state.revision)));
    }
}

#[test]
fn a_persons_rule_is_not_taken_over_for_the_name_of_its_key() {
    let mut site = Site::new("east", Role::Active, Strategy::Random);
    let key = KeyId { prefix: "k8s:enc:aesgcm:v1:key_1:".into(), check_value: "own".into() };
    let own = Rule { resources: vec!["things.example.com".into()], keys: vec![key] };
    let mut file = File::original();
    file.rules.push(own.clone());
    for server in &mut site.servers {
        server.edit(0, file.clone());
    }

    run(&mut site);
    assert_eq!(site.state.plan.resources, site.policy.resources);
    assert!(site.servers.iter().all(|server| server.file.rules.contains(&own)));
}

#[test]
fn an_agent_whose_proofs_do_not_expire_is_named_and_blocks_the_promotion() {
    let mut site = installed(Strategy::Deterministic(Approval::Manual));
    assert_outcome(&mut site, Some(Request::Rotate), "Approval", "key_1 key_2 aescbc/key1");

    let mut old = json!(site.reports[&1]);
    old["evidence"].take();
    site.reports.insert(1, serde_json::from_value(old).expect("a report"));
    site.servers[1].frozen = true;
    site.bundles.iter_mut().for_each(|bundle| bundle.approved = true);
    assert_outcome(&mut site, None, "AgentOutdated", "key_1 key_2 aescbc/key1");

    site.servers[1].frozen = false;
    assert_outcome(&mut site, None, "Idle", "key_2 key_1 aescbc/key1");
}

#[test]
fn a_restart_is_advised_only_if_every_key_of_the_server_is_on_disk() {
    let running = format!("{INFO}{{hash=\"first\"}} 1");
    assert!(report(&running, "second").advice("f").contains("Keep it running"));
    for (rules, advice) in [(File::original().rules, "restart it"), (Vec::new(), "Keep it running")] {
        let mut report = report(&running, "first");
        let layout = layout("second", rules);
        report.observe(&layout, Some(&Scrape::Read(Metrics::parse(&running))), "");
        assert!(report.advice("f").contains(advice), "{}", report.advice("f"));
    }
    assert!(report("process_start_time_seconds 9", "first").advice("f").contains("stores plaintext"));
}

#[test]
fn a_reload_in_the_second_of_the_write_is_repeated() {
    let mut site = Site::new("east", Role::Active, Strategy::Random);
    site.before_1_34 = true;
    while site.state.plan.generation == 0 {
        site.round().expect("safety");
    }

    site.report(0);
    site.reload(0);
    site.report(0);
    assert_eq!(site.members().1[0].loaded, None);
    assert_outcome(&mut site, None, "Idle", "key_1 aescbc/key1");
}

#[test]
fn a_restore_does_not_bring_back_a_replaced_write_key() {
    let mut site = pruned();
    let backup = site.clone();
    assert_outcome(&mut site, Some(Request::Emergency), "Idle", "key_2");
    site.restore(&backup);

    let mut mistaken = Site { mistake: Some(Mistake::AgentFollowsRestore), ..site.clone() };
    assert!(mistaken.round().is_err_and(|found| found.starts_with("an old write key is back")));

    // `coffer keys recover` writes a file with the backup's write key.
    let mut recovered = site.clone();
    recovered.servers.iter_mut().for_each(|server| server.edit(site.seconds, backup.servers[0].file.clone()));
    assert_repaired(&mut recovered, "key_3");

    for _ in 0..80 {
        site.round().expect("safety");
        assert!(site.servers.iter().all(|server| Some(2) <= server.file.revision()));
    }
    assert_repaired(&mut site, "key_3");
}

#[test]
fn a_deleted_key_secret_is_replaced() {
    let mut site = installed(Strategy::Random);
    site.secrets.clear();
    assert_outcome(&mut site, Some(Request::Rotate), "Idle", "key_2 key_1 aescbc/key1");
    assert_eq!(site.state.plan.keys, site.secrets);

    site.servers[1].frozen = true;
    assert_outcome(&mut site, Some(Request::Rotate), "Nodes", "key_2 key_3 key_1 aescbc/key1");
    site.secrets.pop();
    site.servers[1].frozen = false;
    assert_eq!((run(&mut site).as_str(), site.state.revision), ("Idle", 4));
}

#[test]
fn an_audit_that_fails_slowly_does_not_displace_the_other_steps() {
    let mut site = installed(Strategy::Random);
    site.restart(0, true);
    site.report(0);
    site.request(Request::Emergency);

    let (members, nodes) = site.members();
    let mut guard = site.guard.clone();
    let audits = [30, 30, 30].map(|timeout| {
        site.advance_clock(timeout);
        *guard.step(&site.view(&nodes, &[]), &members, None).step() == Step::Audit
    });
    assert_eq!(audits, [true, false, true]);
}

/// A file can look older than the last load if the clock was set back, or a symbolic link leads to an older file.
#[test]
fn a_load_that_preceded_a_file_does_not_prove_it_whatever_the_clock_says() {
    let reload = "apiserver_encryption_config_controller_automatic_reload_last_timestamp_seconds";
    let at = |time: i64| Scrape::Read(Metrics::parse(&format!("{reload}{{status=\"success\"}} {time}")));
    let mut report = NodeStatus::default();
    let mut layout = Layout::default();
    for (hash, scrape, proven) in [
        ("first", at(1000), true),
        ("second", at(1000), false),
        ("second", at(1000), false),
        ("second", at(60), true),
        ("second", Scrape::Denied, false),
        ("second", at(60), true),
    ] {
        layout.hash = hash.into();
        report.observe(&layout, Some(&scrape), "");
        report.conclude(Some(0));
        assert_eq!(json!(report)["loadedGeneration"] == 0, proven, "{hash} after {scrape:?}");
    }
}

#[test]
fn no_key_is_removed_while_the_audited_server_does_not_respond() {
    let running = format!("{INFO}{{hash=\"file\"}} 1");
    let layout = layout("file", File::original().rules);
    let mut orders = Orders { stored: report(&running, "file"), ..Orders::default() };
    orders.plan.generation = 1;
    orders.plan.resources = vec!["secrets".into()];
    orders.plan.write = Some(KeyId::managed(1, "new".into()));
    orders.plan.remove.clone_from(&layout.rules[0].keys);

    for (scrape, keys) in [(Scrape::Read(Metrics::parse(&running)), 1), (Scrape::Unreachable, 2)] {
        let mut current = orders.stored.clone();
        current.observe(&layout, Some(&scrape), "");
        assert_eq!(current.next_rules(&orders)[0].keys.len(), keys, "{scrape:?}");
    }
}

//! What is replicated stays the same when the direction is reversed, unless the new Standby decides otherwise.

use coffer_keys::sync::{Preset, Rules};

use super::ROOT;
use super::memory::{MARKER, Memory, Sites};

const KEYS: [&str; 6] = [
    "secrets/default/a",
    "secrets/default/b",
    "secrets/shop/a",
    "secrets/shop/b",
    "secrets/site/a",
    "snapshot.storage.k8s.io/volumesnapshots/shop/a",
];

/// The built-in rules with this comma-separated list of local namespaces.
fn local(names: &str) -> Rules {
    Rules::new(ROOT, names.split(','))
}

fn with(rules: Rules, file: &str, path: &str) -> Rules {
    rules.with("test", file, &format!("{ROOT}{path}")).expect("valid")
}

/// The built-in rules with one more line in the rule file `file`.
fn rule(file: &str, path: &str) -> Rules {
    with(Rules::builtin(ROOT), file, path)
}

fn paired(rules: Rules) -> Sites {
    let mut sites = Sites::new();
    sites.rules = rules;
    sites.target.put(MARKER, "");
    sites
}

/// Fails over, and returns the opposite direction with these rules.
fn reverse(sites: &Sites, rules: Rules) -> Sites {
    sites.target.delete(MARKER);
    sites.source.put(MARKER, "");
    let mut back = sites.reversed();
    back.rules = rules;
    back.options.accept_new_source = true;
    back
}

/// Approves and runs the replicator, writes all `KEYS` to the source, and returns those that reach the target.
fn replicated(sites: &mut Sites) -> Vec<&'static str> {
    sites.approve();
    let mut process = sites.synced();
    let value = format!("{} {}", sites.options.identity, sites.source.revision());
    for key in KEYS {
        sites.source.put(key, &value);
    }
    process.settle();
    KEYS.into_iter().filter(|key| sites.target.value(key).as_ref() == Some(&value)).collect()
}

/// One set of rules for each kind of setting that changes what is replicated.
fn settings() -> Vec<Rules> {
    vec![
        rule("sync-equal.txt", KEYS[0]),
        rule("sync-prefix-file.txt", "snapshot.storage.k8s.io/volumesnapshots/"),
        rule("sync-prefix-file.txt", "secrets/shop/"),
        rule("ignore-equal.txt", KEYS[2]),
        with(rule("ignore-prefix-file.txt", "secrets/shop/"), "sync-equal.txt", KEYS[2]),
        rule("ignore-equal.txt", "secrets/*/b"),
        rule("sync-equal.txt", "secrets/default/*"),
        local("site"),
        local(""),
    ]
}

#[test]
fn every_setting_follows_a_failover_even_to_a_rebuilt_site() {
    for rules in settings() {
        let mut sites = paired(rules);
        let before = replicated(&mut sites);

        let mut back = reverse(&sites, Rules::builtin(ROOT));
        assert_eq!(replicated(&mut back), before);
        let found = back.check();
        assert!(found.consistent && found.to_string().contains("Inherited from"), "{found}");
        assert!(!found.to_string().contains("No longer"), "{found}");

        let mut rebuilt = reverse(&back, Rules::builtin(ROOT));
        rebuilt.target = Memory::cluster("c");
        assert_eq!(replicated(&mut rebuilt), before);
    }
}

#[test]
fn a_setting_ends_when_it_is_deleted_where_it_was_written() {
    let plain = replicated(&mut paired(Rules::builtin(ROOT)));
    for rules in settings() {
        let mut sites = paired(rules);
        replicated(&mut sites);
        let mut back = reverse(&sites, Rules::builtin(ROOT));
        replicated(&mut back);
        assert_eq!(replicated(&mut reverse(&back, Rules::builtin(ROOT))), plain);
    }
}

#[test]
fn a_start_that_lacks_a_flag_of_the_last_one_needs_approval_to_copy_less() {
    let cases = [
        (local("site"), "/registry/namespaces/default"),
        (rule("sync-equal.txt", KEYS[0]), KEYS[0]),
        (rule("sync-prefix-file.txt", "snapshot.storage.k8s.io/volumesnapshots/"), "volumesnapshots/"),
    ];
    for ((rules, named), round_trip) in cases.iter().flat_map(|case| [(case, false), (case, true)]) {
        let mut sites = paired(rules.clone());
        replicated(&mut sites);
        if round_trip {
            let mut back = reverse(&sites, Rules::builtin(ROOT));
            replicated(&mut back);
            sites = reverse(&back, Rules::builtin(ROOT));
        }

        sites.rules = Rules::builtin(ROOT);
        let refusal = sites.refusal();
        assert!(refusal.contains("Would stop replicating") && refusal.contains(named), "{refusal}");
        let flag = if rules.provided().is_empty() { "--local-namespaces site" } else { "--rules-dir" };
        assert!(refusal.contains(&format!("last replicator had {flag}")), "{refusal}");

        assert!(!replicated(&mut sites).contains(&KEYS[0]));
        assert!(!sites.plan().needs_approval());
    }
}

#[test]
fn a_setting_that_is_written_down_needs_no_approval_to_copy_less() {
    for (old, new) in [
        (local("site"), local("site,default")),
        (rule("sync-equal.txt", KEYS[0]), rule("ignore-equal.txt", KEYS[0])),
        (rule("sync-prefix-file.txt", "secrets/shop/"), Rules::builtin(ROOT)),
    ] {
        let mut sites = paired(old);
        replicated(&mut sites);
        sites.rules = new;
        assert!(!sites.plan().needs_approval(), "{}", sites.plan());
    }
}

#[test]
fn a_conflict_keeps_the_key_local_and_is_reported() {
    for (old, new, key, named) in [
        (local("site"), local("default,coffer"), KEYS[0], "default"),
        (rule("sync-equal.txt", KEYS[2]), rule("ignore-prefix-file.txt", "secrets/shop/"), KEYS[2], KEYS[2]),
        (rule("sync-equal.txt", KEYS[4]), local("site"), KEYS[4], KEYS[4]),
        (Rules::builtin(ROOT), rule("ignore-equal.txt", KEYS[2]), KEYS[2], KEYS[2]),
        (Rules::builtin(ROOT), rule("sync-prefix-file.txt", "secrets/shop/"), KEYS[4], "allow list"),
        (
            rule("sync-prefix-file.txt", "secrets/"),
            rule("sync-prefix-file.txt", KEYS[2]),
            KEYS[4],
            "secrets/",
        ),
    ] {
        let mut sites = paired(old);
        assert!(replicated(&mut sites).contains(&key));

        let mut back = reverse(&sites, new);
        let says = |line: &str| line.starts_with("No longer replicated") && line.contains(named);
        assert!(back.plan().to_string().lines().any(says), "{}", back.plan());
        assert!(!replicated(&mut back).contains(&key));
        assert!(back.check().left_out.iter().any(|line| says(line)));
    }
}

#[test]
fn an_exception_to_a_namespace_that_both_sites_keep_local_is_inherited() {
    let mut sites = paired(with(local("default,coffer"), "sync-equal.txt", KEYS[0]));
    let before = replicated(&mut sites);
    assert_eq!(replicated(&mut reverse(&sites, local("default,coffer"))), before);
}

/// The fence lets Jobs run in the namespaces that the replicator calls local.
#[test]
fn the_rules_in_effect_have_the_inherited_namespaces() {
    let mut sites = paired(local("site"));
    replicated(&mut sites);
    let rules = reverse(&sites, Rules::builtin(ROOT)).synced().replicator.rules();
    assert_eq!(
        ["default", "site"].map(|name| rules.local_namespaces().contains(&name.into())),
        [false, true]
    );
}

#[test]
fn a_check_with_other_flags_compares_what_the_replicator_copies() {
    let mut sites = paired(local("site"));
    replicated(&mut sites);
    sites.rules = rule("ignore-prefix-file.txt", "secrets/site/");
    assert!(sites.check().consistent);

    sites.source.put(KEYS[0], "not copied yet");
    let found = sites.check();
    assert!(!found.consistent && found.different.keys == [format!("{ROOT}{}", KEYS[0])], "{found}");
}

#[test]
fn a_check_without_the_replicators_flags_names_them_and_reports_no_stop() {
    let mut sites = paired(local("site"));
    replicated(&mut sites);
    sites.target.put(KEYS[4], "own");
    sites.rules = Rules::builtin(ROOT);
    let found = sites.check();
    assert!(found.problem.is_none() && found.to_string().contains("--local-namespaces site"), "{found}");
}

#[test]
fn a_restore_to_before_the_claim_is_not_called_a_takeover() {
    for claimed_before in [false, true] {
        let mut sites = paired(Rules::builtin(ROOT));
        if claimed_before {
            sites.synced();
            sites.options.identity = "later".to_owned();
        }
        let backup = sites.target.snapshot();
        let mut process = sites.synced();

        sites.target.restore(backup, true);
        sites.source.put(KEYS[2], "new");
        let error = (0..10_000).find_map(|_| process.step().err()).expect("an exit").to_string();
        assert!(error.contains("restored"), "{error}");
    }
}

#[test]
fn a_pair_has_the_preset_that_was_recorded_last_in_either_direction() {
    let mut sites = paired(Rules::builtin(ROOT));
    assert_eq!(sites.preset(), Preset::Standard);
    for preset in [Preset::Legacy, Preset::Standard, Preset::Legacy, Preset::Standard] {
        sites.rules = preset.rules(ROOT, None);
        assert_eq!(replicated(&mut sites).contains(&KEYS[0]), preset == Preset::Standard);
        assert_eq!(sites.preset(), preset);

        sites = reverse(&sites, Rules::builtin(ROOT));
        let mut rebuilt = sites.clone();
        rebuilt.target = Memory::cluster("c");
        assert_eq!([sites.preset(), rebuilt.preset()], [preset; 2]);
    }
}

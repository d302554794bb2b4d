//! The grammar and precedence of rules.

mod controllers;
mod fence;

use coffer_keys::sync::Preset;

use super::*;

const SYNC: &str = "sync-prefix-file.txt";
const IGNORE: &str = "ignore-prefix-file.txt";

/// Asserts that the rule files select the keys `copied` and not `ignored`, and that a full copy agrees.
async fn check(files: &[(&str, &str)], copied: &[&str], ignored: &[&str]) {
    let mut pair = Pair::new().await;
    for (file, text) in files {
        pair.rules = pair.rules.with("test", file, text).expect("valid");
    }
    for path in copied.iter().chain(ignored) {
        assert_eq!(pair.rules.copies(&key(path)), copied.contains(path), "{path}");
        pair.source.put(path, "").await;
    }
    pair.synced().await;
    assert_eq!(pair.target.names("").await, copied);
}

#[tokio::test]
async fn a_sites_own_objects_stay_local_by_default() {
    let copied = ["clusterroles/default", "namespaces/shop", "secrets/default2/a", "secrets/shop/default"];
    let ignored = [
        "secrets/default/a",
        "namespaces/default",
        "services/specs/kube-system/dns",
        "x.io/things/cpaas-system/a",
        "configmaps/shop/kube-root-ca.crt",
        "minions/one",
        "pods/shop/web",
    ];
    check(&[], &copied, &ignored).await;
}

#[tokio::test]
async fn no_rule_replicates_roles_roots_or_keys() {
    let protected = [
        "cluster.alauda.io/etcdkeyseedbundlestates/rev-1",
        "cluster.alauda.io/etcdencryptionconfigs/default",
        "secrets/kube-system/etcd-encryption-key-1",
        "secrets/kube-system/etcd-derivation-root",
        "configmaps/kube-public/etcd-sync",
        "validatingadmissionpolicies/coffer-standby",
        "validatingadmissionpolicybindings/coffer-standby",
    ];
    let lines = protected.map(|path| format!("{ROOT}{path}\n")).concat();
    let rules = Rules::builtin(ROOT).with("test", "sync-equal.txt", &lines).expect("valid");
    assert_eq!(protected.map(|path| rules.copies(&key(path))), [false; 7]);
}

#[tokio::test]
async fn whole_keys_beat_prefixes_and_ignoring_beats_syncing() {
    let files = [
        (
            SYNC,
            "\u{feff}# comment\r\n/registry/secrets/ \r\n\r\n/registry/secrets/a/long\r/registry/pods/shop/",
        ),
        (IGNORE, "/registry/secrets/a/"),
        ("sync-equal.txt", "/registry/secrets/a/one\n/registry/secrets/a/two\n/registry/roles/default/r"),
        ("ignore-equal.txt", "/registry/secrets/a/two"),
    ];
    let bundle = "cluster.alauda.io/etcdkeyseedbundles/rev-1";
    let copied = [bundle, "pods/shop/web", "roles/default/r", "secrets/a/one", "secrets/ab/x"];
    check(&files, &copied, &["secrets/a/two", "secrets/a/one2", "secrets/a/long", "roles/shop/r"]).await;
}

#[tokio::test]
async fn custom_resources_match_in_both_spellings() {
    for line in ["/registry/things.example.io/", "/registry/example.io/things/"] {
        check(&[(SYNC, line)], &["example.io/things/a"], &["example.io/others/a"]).await;
        check(&[(IGNORE, line)], &["example.io/others/a"], &["example.io/things/a"]).await;
    }
}

#[tokio::test]
async fn what_a_standbys_controllers_would_destroy_or_repeat_stays_local() {
    let ignored = [
        "cronjobs/shop/bill",
        "jobs/shop/bill-1",
        "persistentvolumeclaims/shop/db",
        "persistentvolumes/pv",
        "snapshot.storage.k8s.io/volumesnapshotcontents/a",
        "storageversionmigrations/secrets",
    ];
    check(&[(SYNC, "/registry/")], &["deployments/shop/web", "storageclasses/fast"], &ignored).await;
    check(&[], &["deployments/shop/web"], &ignored).await;
}

#[tokio::test]
async fn asking_for_volumes_or_jobs_turns_nothing_off() {
    let lines = "/registry/persistentvolumes\n/registry/persistentvolumeclaims/shop/\n/registry/cronjobs/\n\
        /registry/volumesnapshots.snapshot.storage.k8s.io/";
    let copied = [
        "cronjobs/shop/bill",
        "persistentvolumeclaims/shop/db",
        "secrets/shop/db",
        "snapshot.storage.k8s.io/volumesnapshots/shop/a",
    ];
    check(&[(SYNC, lines)], &copied, &["jobs/shop/one", "persistentvolumeclaims/other/db"]).await;
    assert!(
        Rules::builtin(ROOT).with("test", SYNC, lines).expect("valid").copies(&key("persistentvolumes/pv"))
    );
}

#[tokio::test]
async fn the_protocols_own_rules_replicate_more_than_bundles() {
    let files = [
        (SYNC, "/registry/etcdkeyseedbundles.cluster.alauda.io/"),
        (
            IGNORE,
            "/registry/etcdkeyseedbundlestates.cluster.alauda.io/\n/registry/secrets/kube-system/etcd-encryption-key-",
        ),
        (
            "ignore-equal.txt",
            "/registry/etcdencryptionconfigs.cluster.alauda.io/default\n\
             /registry/secrets/kube-system/etcd-derivation-root\n/registry/configmaps/kube-public/etcd-sync",
        ),
    ];
    let copied = ["cluster.alauda.io/etcdkeyseedbundles/rev-1", "namespaces/shop", "secrets/shop/db"];
    check(&files, &copied, &["secrets/kube-system/etcd-encryption-key-1"]).await;
}

#[test]
fn invalid_rules_name_their_line() {
    for (file, text, expected) in [
        (IGNORE, "\nsecrets/", "ignore-prefix-file.txt:2: a rule starts with /registry/"),
        (IGNORE, "/registry/secrets/a,b", "comma"),
        (IGNORE, "/registry/secrets/ # all", "no space"),
        (
            IGNORE,
            &format!("/registry/{}\n", "a".repeat(1 << 19)).repeat(2),
            ":2: the rules are longer than 1 MiB",
        ),
        ("ignore.txt", "", "is not one of ignore-equal.txt"),
        (SYNC, &"/registry/a\n".repeat(10_001), ":10001: there are more than 10000 rules"),
    ] {
        let error = Rules::builtin(ROOT).with("test", file, text).expect_err("invalid").to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn conflicting_providers_are_named() {
    let rules =
        Rules::builtin(ROOT).with("a", SYNC, "/registry/x").and_then(|r| r.with("b", IGNORE, "/registry/x"));
    assert_eq!(
        rules.expect("valid").conflicts(),
        [format!("/registry/x is synced by a/{SYNC}:1 and ignored by b/{IGNORE}:1")]
    );
}

#[test]
fn the_service_of_the_api_server_is_always_local() {
    let rules = Rules::new(ROOT, std::iter::empty());
    let copies = |name| rules.copies(&key(&format!("services/specs/default/{name}")));
    assert_eq!(["kubernetes", "kubernetes-dashboard"].map(copies), [false, true]);
}

#[test]
fn an_allow_list_that_matches_nothing_is_a_problem_if_it_leaves_keys_out() {
    for (lines, path, consistent) in [
        ("/registry/secret/", "secrets/shop/db", false),
        ("/registry/*/shops/", "secrets/shop/db", false),
        ("/registry/*/shop/", "secrets/shop/db", true),
        ("/registry/secret/", "secrets/default/db", true),
        ("/registry/roles/\n/registry/secrets/", "secrets/shop/db", true),
    ] {
        let mut sites = memory::Sites::new();
        sites.rule(SYNC, lines);
        sites.source.put(path, "{}");
        sites.synced();
        let found = sites.check();
        assert_eq!(found.consistent, consistent, "{found}");
        assert_eq!(found.to_string().contains("NothingSelected"), !consistent);
    }
}

#[test]
fn a_prefix_that_only_adds_starts_no_allow_list_in_its_stored_spelling() {
    for path in ["snapshot.storage.k8s.io/volumesnapshots/", "cluster.alauda.io/etcdkeyseedbundles/"] {
        let rules = Rules::builtin(ROOT).with("test", SYNC, &format!("{ROOT}{path}")).expect("valid");
        assert!(rules.copies(&key("secrets/shop/db")), "{path}");
    }
}

#[tokio::test]
async fn a_wildcard_stands_for_any_characters() {
    let previews = ["secrets/pr-1/a", "services/specs/pr-/a", "x.io/things/pr-2/a"];
    check(&[(IGNORE, "/registry/*/pr-*/")], &["secrets/shop/pr-1"], &previews).await;
    check(&[(SYNC, "/registry/*/pr-*/")], &previews, &["secrets/shop/pr-1", "leases/pr-1/a"]).await;
    check(&[(IGNORE, "/registry/*.x.io/")], &["y.io/things/a"], &["x.io/things/a"]).await;
    let equal = [("ignore-equal.txt", "/registry/secrets/*/a**a")];
    check(&equal, &["secrets/shop/a", "secrets/shop/aab"], &["secrets/shop/aa", "secrets/shop/abaca"]).await;
}

#[tokio::test]
async fn a_wildcard_overrides_only_the_exclusions_that_its_line_names() {
    let lines = "/registry/*\n/registry/secrets/kube-system/*\n/registry/pods/*/a\n/registry/roles/*/a";
    let ignored = [
        "configmaps/kube-system/a",
        "configmaps/shop/kube-root-ca.crt",
        "minions/a",
        "pods/kube-system/a",
        "roles/shop/b",
        "secrets/kube-system/etcd-derivation-root",
    ];
    let copied = ["pods/shop/a", "roles/shop/a", "secrets/kube-system/a"];
    check(&[("sync-equal.txt", lines), (IGNORE, "/registry/roles/")], &copied, &ignored).await;
}

#[test]
fn the_standard_preset_copies_the_teams_namespaces_and_no_plugins_state() {
    let [standard, legacy] = [Preset::Standard, Preset::Legacy].map(|preset| preset.rules(ROOT, None));
    let listed = Preset::Standard.rules(ROOT, Some("site"));
    for (path, copied) in [
        ("secrets/cert-manager/root-ca", true),
        ("deployments/operators/db-operator", true),
        ("secrets/default/app", true),
        ("crd.projectcalico.org/ipamblocks/192-168-0-0-26", false),
        ("cilium.io/ciliumidentities/1234", false),
        ("secrets/calico-system/node-certs", false),
        ("configmaps/shop/istio-ca-root-cert", false),
    ] {
        assert_eq!(
            [&standard, &listed, &legacy].map(|rules| rules.copies(&key(path))),
            [copied, copied, !copied],
            "{path}"
        );
    }

    assert!(standard.copies(&key("cilium.io/ciliumnetworkpolicies/shop/a")));
    for file in [SYNC, "sync-equal.txt"] {
        let wide = standard.clone().with("test", file, "/registry/*/shop/*").expect("valid");
        assert!(!wide.copies(&key("cilium.io/ciliumendpoints/shop/a")));
    }

    let asked = standard.with("test", SYNC, "/registry/cilium.io/").expect("valid");
    assert!(asked.copies(&key("cilium.io/ciliumidentities/1234")));
}

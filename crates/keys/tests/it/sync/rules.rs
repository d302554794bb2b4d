//! The grammar and precedence of rules.

use super::*;

const SYNC: &str = "sync-prefix-file.txt";
const IGNORE: &str = "ignore-prefix-file.txt";

/// Checks the decisions, and that a full copy agrees with them.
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
    ];
    let lines = protected.map(|path| format!("{ROOT}{path}\n")).concat();
    let rules = Rules::builtin(ROOT).with("test", "sync-equal.txt", &lines).expect("valid");
    assert_eq!(protected.map(|path| rules.copies(&key(path))), [false; 5]);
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

#[test]
fn invalid_rules_name_their_line() {
    for (file, text, expected) in [
        (IGNORE, "\nsecrets/", "ignore-prefix-file.txt:2: a rule starts with /registry/"),
        (IGNORE, "/registry/secrets/*", "wildcard"),
        (IGNORE, "/registry/secrets/ # all", "no space"),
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

//! Mirrors, and copies that pass through stores.

use super::*;

const REFLECTOR: &str = "reflector.v1.k8s.emberstack.com";
const REPLICATOR: &str = "replicator.v1.mittwald.de";

/// The scenarios that can run at the same time as any other.
pub(super) const CONCURRENT: &[Across] = &[
    mirrors,
    through_the_kubernetes_provider,
    through_a_push_secret,
    behind_a_mirror,
    behind_a_pinned_version,
    deleted_during_a_wait,
    detached_during_a_wait,
    with_swapped_keys,
    with_an_emptied_value,
    behind_the_kubernetes_provider,
    with_a_cron_job_that_lacks_its_key,
    in_a_mirror_that_only_a_listing_dates,
];

/// The value that changes is too short for the search by value, so only the annotations reveal these copies.
fn mirrors(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    let allowed = json!({format!("{REFLECTOR}/reflection-allowed"): "true", format!("{REPLICATOR}/replicate-to"): "spoke"});
    let mirrors = [
        ("reflected", json!({format!("{REFLECTOR}/reflects"): "hub/origin"})),
        ("second-hand", json!({format!("{REPLICATOR}/replicate-from"): "reflected"})),
        ("origin", json!({format!("{REPLICATOR}/replicated-from-version"): "1"})),
    ];
    write(hub, "origin", "2", allowed);
    mirrors.iter().for_each(|(name, annotations)| write(spoke, name, "1", annotations.clone()));
    // The search by value finds each copy through the unchanged key `b`, which must not hide that `a` is stale.
    for (ns, name) in [(hub, "origin"), (spoke, "reflected"), (spoke, "second-hand")] {
        ns.kubectl(&format!("patch secret {name} -p {}", json!({"stringData": {"b": "unchanged-token"}})));
    }

    let expected = ["origin mirror stale", "reflected mirror stale", "second-hand mirror current"];
    assert_eq!(copies(hub, "origin"), expected.map(|it| format!("spoke Secret/{it}")));
    spoke.expect(
        "trace reflected",
        1,
        &[
            "reflector copies spoke/reflected from hub/origin, which differs in key a",
            "it is the source that reflector copies; a current value is in key b",
        ],
    );

    drop(hub.wait("origin --skip-copies", "--acknowledge Controller/kubernetes-replicator"));
    let waiting = hub.wait(
        "origin --ignore-copy spoke:Secret/origin --acknowledge *:Secret/*",
        "reflector copies hub/origin into it",
    );
    write(spoke, "reflected", "2", mirrors[0].1.clone());
    waiting.shows("Secret/second-hand in spoke");
    write(spoke, "second-hand", "2", mirrors[1].1.clone());
    waiting.passes();
}

fn through_the_kubernetes_provider(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    write(hub, "shared", "2", json!({}));
    synced(spoke, "pulled", "hub", "shared", "1");
    synced(spoke, "unrelated", "hub", "other", "1");
    spoke.pod(json!({"name": "reader"}), &variable(&["pulled"], "a"));
    assert_eq!(copies(hub, "shared"), ["spoke Secret/pulled kubernetesProvider stale"]);

    let waiting =
        hub.wait("shared", "ExternalSecret/pulled reads hub/shared through the kubernetes provider");
    next_second();
    write(spoke, "pulled", "2", json!({}));
    waiting.shows("pod reader (environment c) holds an older value");
    spoke.kubectl("delete pod reader --force");
    waiting.passes();
}

fn through_a_push_secret(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    store(hub, "outside", json!({"fake": {"data": []}}));
    write(hub, "source", "2", json!({}));
    let entry = json!({"match": {"secretKey": "a", "remoteRef": {"remoteKey": "team/db", "property": "a"}}});
    hub.apply(&json!({"apiVersion": "external-secrets.io/v1alpha1", "kind": "PushSecret", "metadata": {"name": "push"},
        "spec": {"secretStoreRefs": [{"kind": "ClusterSecretStore", "name": "outside"}],
            "selector": {"secret": {"name": "source"}}, "data": [entry]}}));

    let pushed = |time: &str| {
        hub.status(
            "pushsecret/push",
            json!({"refreshTime": time, "conditions": [{"type": "Ready", "status": "True"}],
            "syncedPushSecrets": {"ClusterSecretStore/outside": {"team/db/a": entry}}}),
        );
    };

    pushed("2020-01-01T00:00:00Z");
    synced(spoke, "received", "outside", "team/db", "1");
    assert_eq!(
        copies(hub, "source"),
        ["hub PushSecret/push pushed unknown", "spoke Secret/received pushed stale"]
    );

    let waiting =
        hub.wait("source", "PushSecret/push pushes hub/source, and ExternalSecret/received reads it");
    write(spoke, "received", "2", json!({}));
    waiting.shows("it has not pushed since the Secret was last written");
    pushed(&jiff::Timestamp::now().strftime("%FT%TZ").to_string());
    waiting.passes();

    hub.status("pushsecret/push", json!({"conditions": [{"type": "Ready", "status": "False"}]}));
    hub.expect("trace source", 1, &["its last push has failed"]);
    pushed(&jiff::Timestamp::now().strftime("%FT%TZ").to_string());

    // A Secret that is created again can lose the label by which it was pushed.
    let selector = json!({"secret": {"name": null, "selector": {"matchLabels": {"push": "yes"}}}});
    hub.kubectl(&format!(
        "patch pushsecret push --type=merge -p {}",
        json!({"spec": {"selector": selector}})
    ));
    let receipt = |source: &str| json!({"standing": "created", "input": {"secret": source}});
    for (current, left) in [("source", "other"), ("other", "source")] {
        let records = json!({"coffer.dev/receipts": [receipt(current)], "coffer.dev/left": [{"receipt": receipt(left)}]});
        let entries = json!({"ClusterSecretStore/outside": {"team/db/a": {"metadata": records}}});
        hub.status("pushsecret/push", json!({"syncedPushSecrets": entries}));
        assert_eq!(copies(hub, "source")[0], "hub PushSecret/push pushed unknown");
    }

    let waiting = hub.wait("source", "it no longer selects the Secret");
    hub.kubectl("label secret source push=yes");
    pushed(&jiff::Timestamp::now().strftime("%FT%TZ").to_string());
    waiting.passes();

    // A copy can lose its label in the same way.
    write(hub, "copied", "2", json!({}));
    write(hub, "unselected", "2", json!({format!("{REPLICATOR}/replicate-from"): "copied"}));
    let records =
        json!({"coffer.dev/left": [{"receipt": receipt("unselected")}, {"receipt": receipt("source")}]});
    let entries = json!({"ClusterSecretStore/outside": {"team/db/a": {"metadata": records}}});
    hub.status("pushsecret/push", json!({"syncedPushSecrets": entries}));
    assert_eq!(
        copies(hub, "copied"),
        ["hub PushSecret/push pushed unknown", "hub Secret/unselected mirror current"]
    );

    hub.kubectl(r#"patch pushsecret push --type=merge -p {"spec":{"selector":{"secret":{"name":"shared","selector":null}}}}"#);
    assert_eq!(copies(hub, "source")[0], "hub PushSecret/push pushed unknown");
    hub.kubectl("delete pushsecret push");
}

fn behind_a_mirror(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    store(hub, "ahead", json!({"fake": {"data": [{"key": "k", "value": r#"{"a": "2"}"#}]}}));
    synced(hub, "behind", "ahead", "k", "1");
    write(spoke, "behind", "1", json!({format!("{REFLECTOR}/reflects"): "hub/behind"}));
    spoke.expect("trace behind", 1, &["from hub/behind, where ExternalSecret/behind"]);
}

fn with_swapped_keys(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    let set = |ns: &Namespace<'_>, name: &str, [a, b]: [&str; 2]| {
        ns.kubectl(&format!("patch secret {name} -p {}", json!({"stringData": {"a": a, "b": b}})));
    };

    write(hub, "swap", "", json!({}));
    write(spoke, "swap-by-hand", "", json!({}));
    write(spoke, "swap-mirror", "", json!({format!("{REFLECTOR}/reflects"): "hub/swap"}));
    synced(spoke, "swap-pulled", "hub", "swap", "");
    for (ns, name) in [(hub, "swap"), (spoke, "swap-by-hand"), (spoke, "swap-mirror"), (spoke, "swap-pulled")]
    {
        set(ns, name, ["swapped-2", "swapped-1"]);
    }

    set(hub, "swap", ["swapped-1", "swapped-2"]);
    let expected = ["by-hand oldValue", "mirror mirror", "pulled kubernetesProvider"];
    assert_eq!(copies(hub, "swap"), expected.map(|it| format!("spoke Secret/swap-{it} stale")));
    hub.expect("trace swap --skip-copies", 1, &["it lacks the current value of key a"]);
    spoke.expect("trace swap-mirror --skip-copies", 1, &["from hub/swap, which differs in keys a"]);
}

fn with_an_emptied_value(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    write(hub, "empty", "", json!({}));
    write(spoke, "empty-mirror", "1", json!({format!("{REFLECTOR}/reflects"): "hub/empty"}));
    synced(spoke, "empty-pulled", "hub", "empty", "1");
    let expected = ["mirror mirror", "pulled kubernetesProvider"];
    assert_eq!(copies(hub, "empty"), expected.map(|it| format!("spoke Secret/empty-{it} stale")));
}

/// The value is too short for the search by value.
fn deleted_during_a_wait(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    write(hub, "left", "2", json!({}));
    write(spoke, "left-mirror", "1", json!({format!("{REFLECTOR}/reflects"): "hub/left"}));
    write(hub, "gone", "2", json!({}));
    synced(spoke, "gone-pulled", "hub", "gone", "1");

    for (arguments, copy, objects) in
        [("left", "left-mirror", "secret"), ("gone --skip-copies", "gone-pulled", "externalsecret,secret")]
    {
        spoke.pod(json!({"name": copy}), &variable(&[copy], "a"));
        let waiting = hub.wait(arguments, "it lacks the current value");
        spoke.kubectl(&format!("delete {objects} {copy}"));
        waiting.shows(&format!("earlier in this wait; secret spoke/{copy} does not exist"));
        spoke.kubectl(&format!("delete pod {copy} --force"));
        waiting.passes();
    }
}

/// The second mirror equals the first, and keeps the old value when the first is deleted.
fn detached_during_a_wait(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    let reflects = |source: &str| json!({format!("{REFLECTOR}/reflects"): source});
    write(hub, "head", "2", json!({}));
    write(spoke, "middle", "1", reflects("hub/head"));
    write(spoke, "tail", "1", reflects("spoke/middle"));

    let waiting = hub.wait("head", "Secret/middle in spoke");
    spoke.kubectl("delete secret middle");
    waiting.shows("Secret/tail in spoke: it was a copy earlier in this wait; it lacks the current value");
    write(spoke, "tail", "2", json!({}));
    waiting.passes();
}

fn behind_a_pinned_version(hub: &Namespace<'_>, _: &Namespace<'_>) {
    let version = |it: &str| json!({"key": "pinned", "version": it, "value": json!({"a": it}).to_string()});
    let newest = json!({"key": "pinned", "value": version("2")["value"]});
    store(hub, "versions", json!({"fake": {"data": [version("1"), version("2"), newest]}}));
    synced(hub, "pinned", "versions", "pinned", "1");
    let patch = json!([{"op": "add", "path": "/spec/data/0/remoteRef/version", "value": "1"}]);
    hub.kubectl(&format!("patch externalsecret pinned --type=json -p {patch}"));

    let report = hub.json("trace pinned", 0);
    let warning = "warning ExternalSecret/pinned pins version 1 of pinned#a, so a newer one does not arrive";
    assert_eq!(rows(&report["findings"], &["severity", "message"]), [warning]);
    assert!(report["summary"].to_string().contains("newer versions of pinned values"), "{report}");
    drop(hub.wait("pinned", "the store has newer values than the versions that ExternalSecret/pinned pins"));
    hub.expect(
        "trace pinned --wait --acknowledge hub:ExternalSecret/pinned --acknowledge hub:Secret/pinned",
        0,
        &[],
    );
}

fn in_a_mirror_that_only_a_listing_dates(hub: &Namespace<'_>, _: &Namespace<'_>) {
    let reflector =
        |name: &str, value: &str| json!({format!("reflector.v1.k8s.emberstack.com/{name}"): value});
    let source = |value: &str| write(hub, "dated", value, reflector("reflection-allowed", "true"));
    let copy = |value: &str| write(hub, "dated-copy", value, reflector("reflects", "hub/dated"));

    source("dated-value-001");
    copy("dated-value-001");
    hub.kubectl("label secret dated dated-copy set=dated");

    next_second();
    source("dated-value-002");
    hub.expect("trace -A -l set=dated", 1, &["it mirrors hub/dated, which may have changed since"]);
    copy("dated-value-002");
    hub.expect("trace -A -l set=dated", 0, &[]);
}

fn behind_the_kubernetes_provider(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    store(hub, "further", json!({"fake": {"data": [{"key": "k", "value": r#"{"a": "2"}"#}]}}));
    synced(hub, "relay", "further", "k", "1");
    synced(spoke, "relayed", "hub", "relay", "1");
    spoke.expect("trace relayed", 1, &["from hub/relay, where ExternalSecret/relay"]);
}

fn with_a_cron_job_that_lacks_its_key(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    write(hub, "renamed", "1", json!({}));
    write(spoke, "renamed", "1", json!({format!("{REFLECTOR}/reflects"): "hub/renamed"}));
    let mut pod = variable(&["renamed"], "earlier");
    pod["restartPolicy"] = "Never".into();
    spoke.apply(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "nightly"},
        "spec": {"schedule": "@yearly", "jobTemplate": {"spec": {"template": {"spec": pod}}}}}));

    let waiting = hub.wait("renamed", "CronJob/nightly");
    spoke.kubectl("delete cronjob nightly");
    waiting.passes();
}

//! `coffer trace --wait`, which lasts until nothing has an old value or can bring it back. The old value is given in a
//! file, or trace has seen it in the history.

use super::*;

/// The scenarios that can run at the same time as any other.
pub(super) const CONCURRENT: &[Across] = &[
    with_an_edit_that_a_merge_will_undo,
    deleted_while_it_is_required_or_written,
    in_pods_of_an_earlier_template,
    while_a_workload_moves_to_another_secret,
    while_a_secret_is_rotated_by_renaming,
    with_an_old_value_and_no_secret,
    of_an_unrecognized_field,
    of_a_value_that_was_emptied,
    of_values_that_a_rotation_has_lost,
    in_the_cache_of_a_node,
    in_a_deleted_config_map_that_is_written,
];

fn in_the_cache_of_a_node(hub: &Namespace<'_>, _: &Namespace<'_>) {
    let create = |value: &str| {
        hub.apply(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "frozen"},
            "immutable": true, "stringData": {"a": value}}))
    };

    create("frozen-value-001");
    hub.pod(json!({"name": "frozen-old"}), &variable(&["frozen"], "a"));
    next_second();

    hub.kubectl("delete secret frozen");
    create("frozen-value-002");
    let waiting = hub.wait("frozen", "stop all pods there");

    next_second();
    hub.pod(json!({"name": "frozen-new"}), &variable(&["frozen"], "a"));
    hub.kubectl("delete pod frozen-old --force");
    waiting.shows("pod frozen-new (environment c): its node may cache an immutable predecessor");
    hub.kubectl("delete pod frozen-new --force");
    waiting.passes();
}

pub(super) fn in_what_comes_back_after_a_revocation(hub: &Namespace<'_>) {
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    let ns = &Namespace { name: "revoked", ..hub.clone() };
    ns.kubectl("create namespace revoked");
    write(ns, "db-v2", "revoked-002", json!({}));
    let labels = json!({"app": "parked"});
    ns.apply(&json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "parked"},
        "spec": {"paused": true, "replicas": 0, "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": variable(&["db-v2"], "a")}}}));

    let revisions =
        [("app", 1, "failed"), ("app", 2, "superseded"), ("app", 3, "deployed"), ("new", 1, "failed")];
    for (name, version, status) in revisions {
        let labels = json!({"name": name, "version": version.to_string(), "status": status});
        let release = BASE64_STANDARD.encode(json!({"config": {"pw": "revoked-001"}}).to_string());
        ns.apply(&json!({"apiVersion": "v1", "kind": "Secret", "type": "helm.sh/release.v1",
            "metadata": {"name": format!("{name}.v{version}"), "labels": labels}, "stringData": {"release": release}}));
    }

    let file = file_with("revoked-001");
    let line = format!("db-v2 --old-value-file {}", file.path().display());
    let waiting = ns.wait(&line, "Deployment/parked may hold an old value");
    ns.kubectl("rollout resume deployment parked");
    for revision in ["app.v3", "new.v1"] {
        waiting.shows(&format!("Secret/{revision} may hold an old value"));
        ns.kubectl(&format!("delete secret {revision}"));
    }
    waiting.passes();
}

fn with_an_edit_that_a_merge_will_undo(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    let backend = |value: &str| {
        store(
            hub,
            "merged",
            json!({"fake": {"data": [{"key": "k", "value": json!({"a": value}).to_string()}]}}),
        );
    };

    backend("merged-001");
    write(hub, "merged", "merged-002", json!({}));
    synced(spoke, "merged", "merged", "k", "merged-002");
    spoke.kubectl(
        r#"patch externalsecret merged --type=merge -p {"spec":{"target":{"creationPolicy":"Merge"}}}"#,
    );

    let waiting = hub.wait("merged", "differs from the store in key a");
    backend("merged-002");
    waiting.passes();
}

fn deleted_while_it_is_required_or_written(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    define(hub, "bitnami.com", "SealedSecret");
    spoke.apply(
        &json!({"apiVersion": "bitnami.com/v1", "kind": "SealedSecret", "metadata": {"name": "sealed"}}),
    );
    let mut pod = variable(&["needed"], "a");
    pod["restartPolicy"] = "Never".into();
    spoke.apply(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "needed"},
        "spec": {"schedule": "@yearly", "jobTemplate": {"spec": {"template": {"spec": pod}}}}}));
    synced(spoke, "written", "elsewhere", "written", "written-001");

    for (name, kind, obstacle) in [
        ("needed", "cronjob", "secret spoke/needed does not exist"),
        ("written", "externalsecret", "secret spoke/written does not exist"),
        ("sealed", "sealedsecret", "SealedSecret.bitnami.com/sealed still names it"),
    ] {
        for (ns, version) in [(spoke, 1), (hub, 1), (hub, 2)] {
            write(ns, name, &format!("{name}-00{version}"), json!({}));
        }
        let waiting = hub.wait(name, "an old value is in key a");
        spoke.kubectl(&format!("delete secret {name}"));
        waiting.shows(obstacle);
        spoke.kubectl(&format!("delete {kind} {name}"));
        waiting.passes();
    }
}

pub(super) fn with_a_file_that_hides_the_value(hub: &Namespace<'_>) {
    write(hub, "hidden", "hidden-001", json!({}));
    write(hub, "hidden", "hidden-002", json!({}));
    write(hub, "beside", "1", json!({}));
    let (right, data) = (file_with("hidden-001"), file_with("map[a:aGlkZGVuLTAwMQ==]"));
    assert_eq!(hub.run(&format!("trace --value-file {}", data.path().display())).code, 2);

    for (names, text, is_found) in [
        ("hidden", "hidden-001\n", true),
        ("beside hidden", "hidden-001\n", true),
        ("hidden", "hidden-001%\n", true),
        ("beside hidden", "DATABASE_CRED=hidden-001\nUSER=app\n", false),
    ] {
        let file = file_with(text);
        let mut flags =
            [&right, &file].map(|it| format!("--old-value-file {}", it.path().display())).join(" ");
        if !is_found {
            drop(hub.wait(&format!("{names} {flags}"), "--acknowledge File/fields"));
            flags += " --acknowledge File/fields";
        }
        let report = hub.expect(&format!("trace {names} --wait {flags}"), 0, &[]);
        let last = report.lines().last().expect("a line");
        assert_eq!(last.contains("the given old value was found nowhere"), !is_found, "{text}: {report}");
        assert_eq!(report.contains("history has other earlier values"), !is_found, "{text}: {report}");
    }
}

fn in_pods_of_an_earlier_template(hub: &Namespace<'_>, _: &Namespace<'_>) {
    let ns = Namespace { name: "earlier", ..hub.clone() };
    ns.kubectl("create namespace earlier");
    write(&ns, "dropped", "dropped-001", json!({}));
    let labels = json!({"app": "a"});
    let mut template = json!({"metadata": {"labels": labels}, "spec": variable(&[], "a")});
    let spec = json!({"selector": {"matchLabels": labels}, "template": template});
    template["spec"]["restartPolicy"] = "Never".into();
    let job = json!({"template": template});

    let create = |version: &str, kind: &str, metadata: Value, spec: &Value| {
        ns.apply(&json!({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec}));
    };
    create("apps/v1", "Deployment", json!({"name": "a"}), &spec);
    create("apps/v1", "Deployment", json!({"name": "other"}), &spec);
    create("apps/v1", "StatefulSet", json!({"name": "a"}), &spec);
    create(
        "batch/v1",
        "CronJob",
        json!({"name": "a"}),
        &json!({"schedule": "@yearly", "jobTemplate": {"spec": job}}),
    );
    let owners = owned_by("batch/v1", "CronJob", "a");
    create("batch/v1", "Job", json!({"name": "manual", "ownerReferences": owners}), &job);

    let owners =
        [("apps/v1", "ReplicaSet", "a-h"), ("apps/v1", "StatefulSet", "a"), ("batch/v1", "Job", "manual")];
    for (version, kind, name) in owners {
        let metadata = json!({"name": name, "ownerReferences": owned_by(version, kind, name)});
        ns.pod(metadata, &variable(&["dropped"], "a"));
    }

    next_second();
    write(&ns, "dropped", "dropped-002", json!({}));
    for target in ["deploy/a", "sts/a", "cj/a"] {
        ns.expect(&format!("trace {target}"), 1, &["Secret earlier/dropped", "holds an older value"]);
    }
    ns.status("pod/a", json!({"phase": "Succeeded"}));
    ns.expect("trace sts/a deploy/other", 0, &["No Secret is used."]);

    let mut mounting = variable(&[], "a");
    mounting["volumes"] = json!([{"name": "v",
        "csi": {"driver": "secrets-store.csi.k8s.io", "volumeAttributes": {"secretProviderClass": "vault"}}}]);
    ns.pod(json!({"name": "csi", "ownerReferences": owned_by("apps/v1", "StatefulSet", "a")}), &mounting);
    ns.expect("trace sts/a", 4, &["SecretProviderClass/vault"]);

    ns.kubectl("create role workload --verb=get --resource=deployments");
    ns.kubectl("create rolebinding workload --role=workload --user=earlier");
    let user = ns.restricted("secrets");
    ns.deployment("using", json!({}), &variable(&["dropped"], "a"));
    user.expect("trace deploy/using", 4, &["Secret earlier/dropped"]);

    let output = user.run("trace deploy/a --wait");
    assert!(
        output.code == 3 && output.stderr.contains("the Secrets of deployment/a are unknown"),
        "{}",
        output.stderr
    );
}

fn with_an_old_value_and_no_secret(hub: &Namespace<'_>, _: &Namespace<'_>) {
    let container = json!({"name": "c", "image": "app", "env": [{"name": "P", "value": "direct-001"}]});
    hub.deployment("inline", json!({}), &json!({"containers": [container]}));
    let file = file_with("direct-001");

    let trace =
        |target: &str| hub.run(&format!("trace {target} --wait --old-value-file {}", file.path().display()));
    assert!(trace("deploy/inline").stderr.contains("coffer trace --value-file FILE"));
    for target in ["deploy/inline", "deploy/inline cm/any", "cm/any", "-A", "--all", "any --skip-copies"] {
        assert_eq!(trace(target).code, 2, "{target}");
    }

    let absent = format!("trace absent --old-value-file {}", file.path().display());
    hub.expect(&absent, 1, &["an old value is in key c/P"]);
    hub.expect("trace deploy/inline --wait", 0, &["Not checked: values in ConfigMaps and pod specs"]);
}

fn of_an_unrecognized_field(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    let settings = |value: &str| format!("SERVER=unnamed.example\nDB_PW={value}\nDEBUG=false");
    write(hub, "unnamed", &settings("unnamed-002"), json!({}));
    write(spoke, "unnamed", "postgres://app:unnamed-001@db/app", json!({}));
    write(spoke, "unnamed-host", "unnamed.example", json!({}));
    let file = file_with(&settings("unnamed-001"));
    let found = copies(hub, &format!("unnamed --old-value-file {}", file.path().display()));
    assert_eq!(found, ["spoke Secret/unnamed oldValue stale"]);
}

fn of_a_value_that_was_emptied(hub: &Namespace<'_>, _: &Namespace<'_>) {
    hub.kubectl("create secret generic emptied --from-literal=a=emptied-001 --from-literal=token=");
    hub.kubectl(r#"patch secret emptied -p {"data":{"a":""}}"#);
    let file = file_with("emptied-001");
    let line = format!("trace emptied --old-value-file {}", file.path().display());
    hub.expect("trace emptied", 0, &["! the new value of key a is empty"]);
    hub.expect(&line, 4, &["--acknowledge Key/a"]);
    hub.expect(&format!("{line} --acknowledge Key/a"), 0, &[]);
}

fn of_values_that_a_rotation_has_lost(hub: &Namespace<'_>, _: &Namespace<'_>) {
    hub.kubectl("create secret generic lossy --from-literal=url=db://app:lossy-001@db --from-literal=b=1");
    hub.kubectl(r#"patch secret lossy -p {"data":{"b":null},"stringData":{"url":"db://app@db"}}"#);
    let file = file_with("lossy-001");
    let line = format!("trace lossy --old-value-file {}", file.path().display());
    hub.expect(&line, 4, &["the new value of key url has lost a credential"]);
    hub.expect(&format!("{line} --acknowledge Key/url"), 0, &[]);

    let container = json!({"name": "c", "image": "app", "envFrom": [{"secretRef": {"name": "lossy"}}]});
    let template = json!({"spec": {"restartPolicy": "Never", "containers": [container]}});
    hub.apply(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "lossy"},
        "spec": {"schedule": "@daily", "jobTemplate": {"spec": {"template": template}}}}));
    hub.expect(&format!("{line} --acknowledge Key/url"), 4, &["key b was removed", "--acknowledge Key/b"]);
    hub.expect("trace lossy", 0, &[]);
}

pub(super) fn after_a_mistyped_correction(hub: &Namespace<'_>) {
    write(hub, "typed", "typed-002", json!({}));
    write(hub, "mistyped", "db://app:typed-001@db", json!({}));
    let file = file_with("typed-001");
    let waiting =
        hub.wait(&format!("typed --old-value-file {}", file.path().display()), "an old value is in key a");
    write(hub, "mistyped", "db://app:typed-00@db", json!({}));
    waiting.shows("key a had an old value, and lacks a current one");
    write(hub, "mistyped", "db://app:typed-002@db", json!({}));
    waiting.passes();
}

pub(super) fn in_a_workload_that_its_correction_breaks(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    let spec =
        json!({"containers": [{"name": "c", "image": "app", "env": [{"name": "P", "value": "mistyped"}]}]});
    write(hub, "broken", "broken-002", json!({}));
    spoke.deployment("broken", json!({"note": "broken-001"}), &spec);
    let state = json!({"waiting": {"reason": "CrashLoopBackOff"}});
    spoke.status("pod/broken", json!({"containerStatuses": [{"name": "c", "state": state}]}));

    let file = file_with("broken-001");
    let waiting = hub.wait(&format!("broken --old-value-file {}", file.path().display()), "an old value");
    spoke.kubectl("annotate deployment broken note-");
    waiting.shows("it was a copy earlier in this wait; pod broken: container c is in CrashLoopBackOff");
    spoke.kubectl("delete pod broken --force");
    waiting.passes();
}

fn in_a_deleted_config_map_that_is_written(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    spoke.apply(&json!({"apiVersion": "external-secrets.io/v1", "kind": "ExternalSecret", "metadata": {"name": "generic"},
        "spec": {"target": {"manifest": {"apiVersion": "v1", "kind": "ConfigMap"}},
            "dataFrom": [{"extract": {"key": "generic"}}]}}));
    spoke.kubectl("create configmap generic --from-literal=a=generic-001");
    write(hub, "generic", "generic-001", json!({}));
    write(hub, "generic", "generic-002", json!({}));

    let waiting = hub.wait("generic", "an old value is in key a");
    spoke.kubectl("delete configmap generic");
    waiting.shows("ExternalSecret/generic still writes it");
    spoke.kubectl("delete externalsecret generic");
    waiting.passes();
}

fn while_a_workload_moves_to_another_secret(hub: &Namespace<'_>, _: &Namespace<'_>) {
    let ns = Namespace { name: "moving", ..hub.clone() };
    ns.kubectl("create namespace moving");
    write(&ns, "second", "moving-002", json!({}));
    ns.expect("trace second --wait --ignore-copy Secret/backup", 0, &["ignored copies and their pods"]);

    let template = json!({"metadata": {"labels": {"app": "a"}}, "spec": variable(&["second"], "a")});
    ns.apply(&json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "a"},
        "spec": {"replicas": 0, "selector": {"matchLabels": {"app": "a"}}, "template": template}}));
    let metadata = json!({"name": "a-0", "ownerReferences": owned_by("apps/v1", "StatefulSet", "a")});
    ns.pod(metadata, &variable(&["pruned"], "a"));

    let waiting = ns.wait("sts/a", "moving/pruned does not exist");
    let of_pod = ns.wait("pod/a-0", "moving/pruned does not exist");
    ns.kubectl("delete pod a-0 --force");
    waiting.passes();
    of_pod.passes();
}

pub(super) fn unless_the_old_value_is_given(hub: &Namespace<'_>) {
    write(hub, "partly", "partly-001", json!({}));
    write(hub, "partly", "partly-002", json!({}));
    hub.expect("trace partly --wait", 0, &["copies of earlier values that trace has not seen"]);

    let file = file_with("partly-001");
    let text = hub.expect(&format!("trace partly --wait --old-value-file {}", file.path().display()), 0, &[]);
    assert!(!text.contains("copies of earlier values"), "{text}");
}

fn while_a_secret_is_rotated_by_renaming(hub: &Namespace<'_>, _: &Namespace<'_>) {
    let ns = Namespace { name: "renaming", ..hub.clone() };
    ns.kubectl("create namespace renaming");
    for name in ["first", "second"] {
        ns.kubectl(&format!(
            "create secret generic {name} --from-literal=a={name}-0017 --from-literal=b=renaming-042"
        ));
    }
    write(&ns, "dsn", "postgres://app:first-0017@db/app", json!({}));
    write(&ns, "beside", "first-0017", json!({}));
    write(&ns, "unrotated", "renaming-042", json!({}));

    let template =
        json!({"metadata": {"labels": {"app": "a"}}, "spec": variable(&["second", "dsn", "beside"], "a")});
    ns.apply(&json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "a"},
        "spec": {"replicas": 0, "selector": {"matchLabels": {"app": "a"}}, "template": template}}));
    let metadata = json!({"name": "a-0", "ownerReferences": owned_by("apps/v1", "StatefulSet", "a")});
    ns.pod(metadata, &variable(&["first", "dsn", "beside"], "a"));
    ns.status("pod/a-0", json!({"conditions": [{"type": "Ready", "status": "False"}]}));

    let waiting = ns.wait("sts/a", "waiting");
    ns.kubectl("delete secret first");
    waiting.shows("renaming/first does not exist");
    ns.kubectl("delete pod a-0 --force");
    for name in ["beside", "dsn"] {
        waiting.shows(&format!("Secret/{name} in renaming: an old value is in key a"));
        write(&ns, name, "second-0017", json!({}));
    }
    waiting.passes();
}

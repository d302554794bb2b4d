//! Corrections that delete a pod by force, or create a Secret again.

use super::*;

fn start_server(etcd: &Etcd) -> KubeApiserver {
    let more = ["--etcd-compaction-interval=0".to_owned()];
    KubeApiserver::start(etcd, &ApiserverOptions { more: &more, ..ApiserverOptions::default() })
}

fn home<'a>(server: &'a KubeApiserver, etcd: &'a Etcd) -> Namespace<'a> {
    let home = Namespace {
        server,
        etcd,
        name: "home",
        shares_values: false,
        kubeconfig: server.kubeconfig().into(),
    };
    home.kubectl("create namespace home");
    home.apply(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}}));
    home
}

/// This test has a server of its own, because its pods block other waits for an hour.
#[test]
fn a_revocation_waits_for_the_grace_period_of_a_pod_that_was_deleted_by_force() {
    let etcd = Etcd::start();
    let server = start_server(&etcd);
    let hub = &home(&server, &etcd);

    write(hub, "forced", "forced-001", json!({}));
    for name in ["draining", "ended"] {
        let mut spec = variable(&["forced"], "a");
        spec["terminationGracePeriodSeconds"] = 3600.into();
        hub.pod(json!({"name": name}), &spec);
    }

    next_second();
    write(hub, "forced", "forced-002", json!({}));
    let file = file_with("forced-001");
    let line = format!("forced --old-value-file {}", file.path().display());
    let waiting = hub.wait(&line, "holds an older value");

    // A kubelet reports the end of the containers before it removes the pod.
    let state = json!({"terminated": {"exitCode": 0}});
    hub.status("pod/ended", json!({"containerStatuses": [{"name": "c", "state": state}]}));
    hub.kubectl("delete pod ended draining --force");
    waiting.shows("pod draining was deleted by force");
    drop(hub.wait(&line, "pod draining was deleted by force"));

    // Only the history of its deletion connects this pod with the Secret.
    let mut spec = container(json!([{"name": "P", "value": "forced-001"}]));
    spec["terminationGracePeriodSeconds"] = 3600.into();
    hub.pod(json!({"name": "stating"}), &spec);
    hub.kubectl("delete pod stating --force");
    let mut line = format!("{line} --acknowledge Pod/draining");
    drop(hub.wait(&line, "pod stating was deleted by force"));
    line += " --acknowledge Pod/stating";
    hub.expect(&format!("trace --wait {line} --timeout 2m"), 0, &[]);

    // This user may list everything, but cannot see the deletions.
    let restricted = hub.restricted("pods");
    hub.kubectl("create clusterrole lister --verb=get,list --resource=*.*");
    hub.kubectl(&format!("create clusterrolebinding lister --clusterrole=lister --user={}", hub.name));
    drop(restricted.wait(&line, "such as deleted pods"));
}

pub(super) fn after_a_secret_was_created_again(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    let create = |ns: &Namespace<'_>, value: &str| {
        ns.kubectl("delete secret recreated --ignore-not-found");
        // Other writes come between a deletion and the creation.
        (0..5).for_each(|it| write(ns, "busy", &it.to_string(), json!({})));
        write(ns, "recreated", value, json!({}));
    };

    create(hub, "recreated-000");
    write(hub, "recreated", "recreated-001", json!({}));
    create(spoke, "recreated-001");
    create(hub, "recreated-002\n");
    assert_eq!(copies(hub, "recreated"), ["spoke Secret/recreated oldValue stale"]);

    let file = file_with("recreated-001");
    let line = format!("recreated --old-value-file {}", file.path().display());
    create(spoke, "recreated-002");
    drop(hub.wait(&line, "key a has gained white space"));

    create(hub, "recreated-002");
    create(spoke, "recreated-002\n");
    let waiting = hub.wait(&line, "Secret/recreated in spoke");
    create(spoke, "recreated-002");
    waiting.passes();
}

/// A pod spec with these variables and a readiness probe, so that a wait needs no probation for it.
fn container(variables: Value) -> Value {
    let mut spec = variable(&[], "a");
    spec["containers"][0]["env"] = variables;
    spec["containers"][0]["readinessProbe"] = json!({"tcpSocket": {"port": 80}});
    spec
}

//! `coffer monitor`, compared with `coffer trace -A`. The test has a server of its own, because it stops that server.

use std::collections::BTreeMap;
use std::path::Path;

use coffer_sim::pages;
use coffer_sim::peers::{free_port, request};

use super::*;

/// The period after which a mounted file is presumed current. It is short enough to pass during the test, and long
/// enough for the state before it to be seen.
const SYNC_PERIOD: &str = "--kubelet-sync-period=4s";

/// The samples that are not 0, by series. The names lack the prefix `coffer_monitor_` and the quotes of their labels.
type Series = BTreeMap<String, i64>;

pub(super) struct Monitor {
    process: Process,
    metrics: String,
    health: String,
    _directory: tempfile::TempDir,
}

impl Monitor {
    /// Starts a monitor with the chart's role, which covers only one namespace if `flags` name one.
    pub(super) fn start(ns: &Namespace<'_>, flags: &[&str]) -> Self {
        let mut release = Release::of(Controller::Monitor);
        if let Some([_, namespace]) = flags.windows(2).find(|pair| pair[0] == "-n") {
            release = release.set(&format!("monitor.scopedNamespace={namespace}"));
        }
        Self::start_as(&ns.server.install(&release).kubeconfig, flags)
    }

    fn start_as(kubeconfig: &Path, flags: &[&str]) -> Self {
        let [metrics, health] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
        let mut command = crate::loud();
        let directory = tempfile::tempdir().expect("a directory");
        command
            .args(["monitor", SYNC_PERIOD, "--metrics-addr", &metrics, "--healthz-addr", &health])
            .args(flags);
        let process = Process::start("monitor", command.env("KUBECONFIG", kubeconfig), directory.path());
        until("the monitor", || process.log().contains("until Ctrl-C").then_some(()));
        Self { process, metrics, health, _directory: directory }
    }

    pub(super) fn series(&self) -> Series {
        let text =
            request(&format!("http://{}", self.metrics), "GET", "/metrics", &[], "").expect("metrics").body;
        [OLD, NEW].iter().for_each(|value| Mark::new(value).assert_absent("the metrics", &text));
        let lines = text.lines().filter_map(|line| line.strip_prefix("coffer_monitor_")?.rsplit_once(' '));
        let series = lines.map(|(name, value)| (name.replace('"', ""), value.parse().expect("an integer")));
        series.filter(|(_, value)| *value != 0).collect()
    }

    fn probe(&self, path: &str) -> u16 {
        request(&format!("http://{}", self.health), "GET", path, &[], "").expect("a response").status
    }

    /// Waits until all series with these `names` are present, and returns all series.
    pub(super) fn await_series(&self, names: &[&str]) -> Series {
        let has_all = |series: &Series| names.iter().all(|name| series.contains_key(*name));
        until(&names.join(" and "), || Some(self.series()).filter(has_all))
    }

    /// Waits until the series `name` is present and all gauges equal the rows of `trace -A`.
    fn await_agreement(&self, ns: &Namespace<'_>, name: &str) {
        let mut attempts = 0;
        until(&format!("agreement on {name}"), || {
            let mut actual = self.await_series(&["complete", name]);
            // The age of credentials is no part of a listing.
            actual.retain(|name, _| {
                !["complete", "watch", "evaluations", "oldest_credential"]
                    .iter()
                    .any(|it| name.starts_with(it))
            });
            // A listing has only the times of the writes, so it is less certain. Both sides count `possiblyStale` as
            // stale.
            let actual = Series::from_iter(
                actual.into_iter().map(|(name, it)| (name.replace("possiblyStale", "stale"), it)),
            );

            let listing = ns.run(&format!("trace -A -o json {SYNC_PERIOD}")).stdout;
            let expected = gauges(&serde_json::from_str(&listing).expect("JSON"));
            // The two differ for a moment after each change. The last attempt shows how.
            attempts += 1;
            assert!(
                actual == expected || attempts < 30,
                "the monitor has {actual:#?}, trace has {expected:#?}"
            );
            (actual == expected).then_some(())
        });
    }
}

/// Computes the gauges that `docs/rotation/monitor.md` promises from the output of `trace -A`. It assumes that every
/// certificate is near its expiry.
fn gauges(listing: &Value) -> Series {
    let mut series = Series::new();
    for row in listing["secrets"].as_array().expect("rows") {
        let text = |field: &str| row[field].as_str().expect(field);
        let number = |field: &str| row[field].as_i64().expect(field);
        let second = |field: &str| text(field).parse().map_or(0, jiff::Timestamp::as_second);
        let verdict = text("standing").replace("possiblyStale", "stale");
        let expiry = second("certificateExpires");
        let missing = row["missing"] == true;
        let unsynced = !["", "synced"].contains(&text("sync"));

        // The totals are summed for each namespace. The details are series of a single Secret.
        let mut totals = vec![
            ("secrets", format!(",verdict={verdict}"), 1),
            ("missing_secrets", String::new(), missing.into()),
            ("sync_problems", String::new(), unsynced.into()),
            ("expiring_certificates", String::new(), expiry.min(1)),
        ];
        let mut details = vec![
            ("verdict", format!(",verdict={verdict}"), 1),
            ("missing", String::new(), missing.into()),
            ("sync_problem", format!(",reason={}", text("sync")), unsynced.into()),
            ("changed_timestamp_seconds", String::new(), second("changed")),
            ("expiry_timestamp_seconds", String::new(), expiry),
        ];
        for (state, pods) in [
            ("stale", number("stalePods") - number("failingPods")),
            ("failing", number("failingPods")),
            ("unready", number("unreadyPods")),
            ("unknown", number("unknownPods") - number("unreadyPods") - number("updatingPods")),
            ("inProgress", number("updatingPods")),
            ("fileUpdated", number("fileUpdatedPods")),
        ] {
            totals.push(("consumers", format!(",state={state}"), pods));
            details.push(("consumers", format!(",state={state}"), pods));
        }

        let namespace = text("namespace");
        let name = text("name");
        for (metric, labels, value) in totals {
            *series.entry(format!("{metric}{{namespace={namespace}{labels}}}")).or_default() += value;
        }
        for (metric, labels, value) in details.into_iter().filter(|_| verdict != "current" || expiry != 0) {
            series.insert(format!("secret_{metric}{{namespace={namespace},secret={name}{labels}}}"), value);
        }
    }
    series.retain(|_, value| *value != 0);
    series
}

#[test]
fn the_monitors_gauges_equal_trace_through_a_rotation_and_an_outage() {
    let etcd = Etcd::start();
    // Without this flag, open watches would delay the server's exit.
    let more = ["--shutdown-watch-termination-grace-period=1s".to_owned()];
    let mut server = KubeApiserver::start_with_roles(
        &etcd,
        &ApiserverOptions { more: &more, ..ApiserverOptions::default() },
    );

    let ns = admin(&server, &etcd);
    let mut monitor = Monitor::start(&ns, &[]);
    a_rotation(&ns, &monitor);
    a_restart_in_the_second_of_the_change(&Namespace { name: "kube-system", ..ns.clone() }, &monitor);
    other_problems(&ns, &monitor);
    a_lagging_mirror(&Namespace { name: "kube-node-lease", shares_values: false, ..ns.clone() }, &monitor);
    metadata_only(&ns);
    a_forbidden_watch(&ns);
    assert_eq!(Namespace { name: "misspelt", ..ns }.run("monitor --metrics-addr=0 --healthz-addr=0").code, 3);

    // A kube-apiserver that is starting denies every request until it has read the roles.
    server.roles().assert_none_denied();
    server.roles().expect_denied(|_| true);
    server.end();
    let series = monitor.await_series(&["watch{resource=pods,state=failed}"]);
    assert!(!series.keys().any(|name| name == "complete" || name.contains("current")), "{series:?}");
    assert_eq!([monitor.probe("/readyz"), monitor.probe("/healthz")], [500, 200]);

    etcd.ctl(&["del", "/registry/secrets/default/db"]);
    server.restart();
    monitor.await_agreement(&admin(&server, &etcd), "secret_missing{namespace=default,secret=db}");

    monitor.process.signal(rustix::process::Signal::TERM);
    assert_eq!(monitor.process.wait(), 0);
    [OLD, NEW].iter().for_each(|value| Mark::new(value).assert_absent("the log", monitor.process.log()));
}

/// The namespace `default`, with the administrator's kubeconfig.
pub(super) fn admin<'a>(server: &'a KubeApiserver, etcd: &'a Etcd) -> Namespace<'a> {
    Namespace { server, etcd, name: "default", shares_values: true, kubeconfig: server.kubeconfig().into() }
}

fn a_rotation(ns: &Namespace<'_>, monitor: &Monitor) {
    let consumers = |state: &str| format!("secret_consumers{{namespace=default,secret=db,state={state}}}");
    ns.apply(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}}));

    ns.secret("db");
    next_second();
    ns.deployment("web", json!({}), &variable(&["db"], "a"));
    ns.pod(json!({"name": "files"}), &mount());
    monitor.await_agreement(ns, "secrets{namespace=default,verdict=current}");
    assert_eq!(monitor.probe("/readyz"), 200);

    next_second();
    ns.rotate("db");
    monitor.await_series(&[&consumers("stale"), &consumers("inProgress")]);
    monitor.await_agreement(ns, &consumers("stale"));
    until("the kubelet's period", || {
        (!monitor.series().contains_key(&consumers("inProgress"))).then_some(())
    });
    monitor.await_agreement(ns, &consumers("stale"));

    ns.kubectl("delete pod web --force");
    monitor.await_agreement(ns, "secrets{namespace=default,verdict=unknown}");
    ns.deployment("web", json!({}), &variable(&["db"], "a"));
    let container = |state: Value| json!({"containerStatuses": [{"name": "c", "state": state}]});
    for (reason, state) in [("ContainerCreating", "unready"), ("CrashLoopBackOff", "failing")] {
        ns.status("pod/web", container(json!({"waiting": {"reason": reason}})));
        monitor.await_agreement(ns, &consumers(state));
    }
    ns.status("pod/web", container(json!({"running": {"startedAt": jiff::Timestamp::now().to_string()}})));
    monitor.await_agreement(ns, "secrets{namespace=default,verdict=current}");
}

/// A pod is created in the same second as a change. Only the monitor sees the pod's revision, and so knows the order.
fn a_restart_in_the_second_of_the_change(ns: &Namespace<'_>, monitor: &Monitor) {
    let verdict = |it: &str| format!("secrets{{namespace={},verdict={it}}}", ns.name);
    let secret = |value: u32| json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"}, "stringData": {"a": value.to_string()}});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "new"}, "spec": variable(&["db"], "a")});

    let mut value = 0;
    ns.apply(&secret(value));
    next_second();
    let created = until("two writes in one second", || {
        value += 1;
        ns.kubectl("delete pod new --force --ignore-not-found");
        let both = ns.apply(&json!({"apiVersion": "v1", "kind": "List", "items": [secret(value), pod]}));
        let changed =
            ns.kubectl("get secret db --show-managed-fields -ojsonpath={.metadata.managedFields[0].time}");
        (both["items"][1]["metadata"]["creationTimestamp"] == changed.trim()).then_some(changed)
    });

    monitor.await_series(&[&verdict("unknown")]);
    let state = json!({"running": {"startedAt": created.trim()}});
    ns.status("pod/new", json!({"phase": "Running", "containerStatuses": [{"name": "c", "state": state}]}));
    ns.expect("trace --all", 1, &["possibly stale"]);
    monitor.await_series(&[&verdict("current")]);
    ns.kubectl("delete pod/new secret/db --force");
}

/// An expired certificate in a second namespace, and an ExternalSecret whose CRD is newer than the monitor.
fn other_problems(ns: &Namespace<'_>, monitor: &Monitor) {
    monitor.await_series(&["watch{resource=externalsecrets,state=notInstalled}"]);
    let crd = pages::path("deploy/crds/external-secrets.io_externalsecrets.yaml");
    ns.kubectl(&format!("create --validate=false -f {}", crd.display()));
    ns.kubectl("wait --for=condition=Established crd --all --timeout=170s");
    ns.apply(&sources::external("synced", "store", "key"));

    let mut parameters = rcgen::CertificateParams::default();
    parameters.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let certificate = parameters.self_signed(&rcgen::KeyPair::generate().expect("a key")).expect("signed");
    Namespace { name: "kube-public", ..ns.clone() }.apply(&json!({"apiVersion": "v1", "kind": "Secret",
        "metadata": {"name": "tls"}, "stringData": {"tls.crt": certificate.pem()}}));
    monitor.await_agreement(ns, "expiring_certificates{namespace=kube-public}");
    monitor.await_agreement(ns, "secret_sync_problem{namespace=default,secret=synced,reason=failed}");
}

/// A mirror lags behind its source. Only a trace by name compares the two.
fn a_lagging_mirror(ns: &Namespace<'_>, monitor: &Monitor) {
    let reflects = json!({"reflector.v1.k8s.emberstack.com/reflects": format!("{}/origin", ns.name)});
    for (name, annotations, value) in [("origin", json!({}), "2"), ("mirror", reflects, "1")] {
        ns.apply(&json!({"apiVersion": "v1", "kind": "Secret",
            "metadata": {"name": name, "annotations": annotations}, "stringData": {"a": value}}));
    }

    let current = format!("secrets{{namespace={},verdict=current}}", ns.name);
    until("both Secrets", || (monitor.series().get(&current) == Some(&2)).then_some(()));
    monitor.await_agreement(ns, &current);
    ns.expect("trace --all", 0, &["2 current. Not checked:", "copies"]);
    ns.expect("trace mirror", 1, &["which differs in key a"]);
    ns.expect("trace origin", 1, &["it lacks the current value of key a"]);
}

fn metadata_only(ns: &Namespace<'_>) {
    let monitor = Monitor::start(ns, &["--metadata-only"]);
    let series = monitor.await_series(&["complete", "secrets{namespace=kube-public,verdict=unchecked}"]);
    assert!(!series.keys().any(|name| name.contains("current") || name.contains("expir")), "{series:?}");
}

/// The user may list pods but not watch them, and may not request the kinds that are not installed.
fn a_forbidden_watch(ns: &Namespace<'_>) {
    let user = ns.restricted("pods");
    ns.kubectl("create role watch --verb=list,watch --resource=secrets");
    ns.kubectl("create rolebinding watch --role=watch --user=default");
    let monitor = Monitor::start_as(&user.kubeconfig, &["-n", ns.name]);
    let series = monitor.await_series(&[
        "watch{resource=pods,state=forbidden}",
        "watch{resource=gateways,state=notInstalled}",
        "secrets{namespace=default,verdict=unknown}",
    ]);
    assert!(!series.keys().any(|name| name == "complete" || name.contains("current")), "{series:?}");
    assert_eq!(monitor.probe("/readyz"), 500);
}

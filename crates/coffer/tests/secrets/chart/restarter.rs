//! The chart's automatic restarts, with their role on kube-apiserver and their alerts at a receiver on loopback.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::sync::mpsc;

use coffer_sim::marks::Mark;
use coffer_sim::peers::{KubeApiserver, free_port, request};

use super::monitor::get;
use super::*;
use crate::config_maps::Cluster;

const ALONE: &str = "--set=restarter.create=true,createOperator=false,installCRDs=false,webhook.create=false,rbac.create=false";
const QUICK: &str =
    "--set=restarts.delay=0s,restarts.interval=0s,restarts.cooldown=0s,restarts.alerts.urlSecretName=chat";
const TOKEN: &str = "marked0webhook0token";

#[test]
fn the_restarter_is_off_by_default_and_has_only_the_permissions_of_its_values() {
    assert!(!succeeds(template("")).contains("restart"));
    let permissions = |flags: &str| {
        let objects = render(&format!("{ALONE} {flags}"));
        assert!(objects.iter().all(|it| it["metadata"]["name"].to_string().contains("coffer-restarter")));
        let mut all = Vec::new();
        for rule in items(&find(&objects, "ClusterRole", "coffer-restarter")["rules"]) {
            let verbs = items(&rule["verbs"]).iter().filter_map(Value::as_str);
            all.extend(
                verbs.map(|verb| format!("{verb} {}", rule["resources"][0].as_str().expect("a name"))),
            );
        }
        all
    };

    let least = permissions("");
    for (value, expected) in [
        ("configMaps=true", &["list configmaps", "watch configmaps"][..]),
        ("evict=true", &["create pods/eviction"]),
        ("checkAdmission=true", &["create pods"]),
        ("namespaceSelector=team", &[]),
    ] {
        let mut added = permissions(&format!("--set=restarts.{value}"));
        added.retain(|it| !least.contains(it));
        assert_eq!(added, expected);
    }
}

#[test]
fn only_rotations_let_the_operator_list_every_kind() {
    let lists_all = |objects: &[Value]| {
        let rules = items(&find(objects, "ClusterRole", "coffer-controller")["rules"]);
        rules.iter().any(|rule| rule["resources"][0] == "*" && rule["verbs"] == serde_json::json!(["list"]))
    };
    assert!(!lists_all(&render("")));
    let objects = render("--set=rotations.namespaces={shop,web},restarts.evict=true");
    assert!(lists_all(&objects));
    let flags = arguments(find(&objects, "Deployment", "coffer")).join(" ");
    assert!(flags.contains("--rotation-namespaces=shop,web") && flags.contains("--restart-evict"), "{flags}");
    assert!(!flags.contains("--enable-restarts") && !flags.contains("--rotation-settling-time"), "{flags}");
}

#[test]
fn a_selector_of_rotations_grants_what_all_namespaces_need_and_names_no_namespace() {
    const SELECTOR: &str = "--set=rotations.namespaceSelector=rotate";
    let role = |objects: &[Value]| find(objects, "ClusterRole", "coffer-controller")["rules"].clone();
    let everywhere = role(&render("--set=rotations.namespaces={*}"));
    for named in ["", "--set=rotations.namespaces={absent}"] {
        let objects = render(&format!("{SELECTOR} {named}"));
        assert_eq!(role(&objects), everywhere);
        assert!(objects.iter().all(|it| it["metadata"]["namespace"] != "absent"));
        let flags = arguments(find(&objects, "Deployment", "coffer")).join(" ");
        assert!(flags.contains("--rotation-namespace-selector=rotate"), "{flags}");
        assert_eq!(flags.contains("--rotation-namespaces"), !named.is_empty(), "{flags}");
    }
    for limit in ["scopedRBAC=true", "rotations.limitSearch=true"] {
        let output = template(&format!("{SELECTOR},{limit}"));
        assert!(output.code == 1 && output.stderr.contains("needs the whole cluster"), "{output:?}");
    }
}

#[test]
fn restart_flags_without_effect_or_with_a_bad_url_are_rejected() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, format!("ftp://127.0.0.1/{TOKEN}")).expect("written");

    let lines = [
        "unannotated",
        "config-maps",
        "evict",
        "max-parallel=2",
        "namespace-selector=a",
        "resource-selector=a",
        "ignore-namespaces=a",
        "alert-url-file=a",
    ];
    let lines = lines.map(|flag| (format!("operator --restart-{flag}"), "--enable-restarts"));
    for (line, message) in lines.into_iter().chain([
        ("restarter --restart-alert-format=json".to_owned(), "--restart-alert-url-file"),
        (
            format!("restarter --restart-alert-url-file={}", file.path().display()),
            "not one http or https URL",
        ),
        (
            format!("operator --enable-restarts --restart-alert-url-file=http://127.0.0.1/{TOKEN}"),
            "No such file",
        ),
    ]) {
        let output = run(quiet().args(line.split(' ')).arg("--kubeconfig=absent"));
        assert!(output.code == 2 && output.stderr.contains(message), "{line}: {}", output.stderr);
        Mark::new(TOKEN).assert_absent(&line, &output.stderr);
    }
}

/// The process of a release's only container, running with the credentials of its ServiceAccount.
struct Installed {
    process: Process,
    metrics: u16,
    health: u16,
    directory: tempfile::TempDir,
}

impl Installed {
    fn start(server: &KubeApiserver, manifests: &str, receiver: &TcpListener) -> Self {
        let objects = documents(manifests);
        let deployment = objects.iter().find(|object| object["kind"] == "Deployment").expect("a Deployment");
        let pod = &deployment["spec"]["template"]["spec"];
        assert_eq!(pod["volumes"][0]["secret"]["secretName"], "chat");
        let mount = pod["containers"][0]["volumeMounts"][0]["mountPath"].as_str().expect("a path");
        let account = pod["serviceAccountName"].as_str().expect("a name");
        server.pki().certificate(account, &format!("system:serviceaccount:coffer:{account}"), &[], &[]);
        let kubeconfig = server.pki().kubeconfig(account, server.url());
        let context = ["config", "set-context", "--current", "--namespace=coffer", "--kubeconfig"];
        succeeds(run(Command::new(program("kubectl")).args(context).arg(&kubeconfig)));

        let metrics = free_port();
        let health = free_port();
        let directory = tempfile::tempdir().expect("a directory");
        write_url(directory.path(), receiver);

        let mut command = crate::loud();
        for argument in arguments(deployment) {
            command.arg(match argument.split_once("-addr=") {
                Some(("--metrics", _)) => format!("--metrics-addr=127.0.0.1:{metrics}"),
                Some((flag, _)) => format!("{flag}-addr=127.0.0.1:{health}"),
                None => argument.replace(mount, &directory.path().to_string_lossy()),
            });
        }
        let process = Process::start(account, command.env("KUBECONFIG", kubeconfig), directory.path());
        Self { process, metrics, health, directory }
    }

    /// Waits until the metrics contain `line`.
    fn has_metric(&mut self, line: &str) {
        let port = self.metrics;
        self.process.wait_until(|| get(port, "/metrics").is_some_and(|text| text.contains(line)));
    }

    fn end(mut self) {
        self.process.signal(rustix::process::Signal::TERM);
        assert_eq!(self.process.wait(), 0);
        Mark::new(TOKEN).assert_absent("the log", self.process.log());
    }
}

fn write_url(directory: &Path, receiver: &TcpListener) {
    let address = receiver.local_addr().expect("an address");
    std::fs::write(directory.join("url"), format!("http://{address}/{TOKEN}?key={TOKEN}\n"))
        .expect("written");
}

/// Serves one alert for each of `statuses`. The returned function waits for the body of the next one.
fn respond(receiver: TcpListener, statuses: &'static [u16]) -> impl Fn() -> Value {
    let (sender, bodies) = mpsc::channel();
    std::thread::spawn(move || {
        for status in statuses {
            let mut stream = BufReader::new(receiver.accept().expect("a connection").0);
            let head =
                Vec::from_iter((&mut stream).lines().map_while(Result::ok).take_while(|it| !it.is_empty()));
            assert_eq!(head[0], format!("POST /{TOKEN}?key={TOKEN} HTTP/1.1"));
            assert!(head.iter().any(|it| it == "content-type: application/json"));
            let length = head.iter().find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
            let mut body = vec![0; length.expect("a length")];
            stream.read_exact(&mut body).expect("a body");
            write!(stream.get_mut(), "HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n{TOKEN}")
                .expect("written");
            sender.send(serde_json::from_slice(&body).expect("JSON")).expect("sent");
        }
    });
    move || until("an alert", || bodies.try_recv().ok())
}

fn listen() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").expect("a port")
}

fn is_restarted(cluster: &Cluster<'_>, name: &str) -> bool {
    let path = format!("/apis/apps/v1/namespaces/default/deployments/{name}");
    let deployment = cluster.0.kubectl().api().object(&path).expect("a Deployment");
    deployment["spec"]["template"]["metadata"]["annotations"].to_string().contains("restartedAt")
}

#[test]
fn the_restarter_restarts_and_alerts_under_its_role() {
    let etcd = Etcd::start();
    let server = KubeApiserver::start(&etcd, &ApiserverOptions::default());
    let cluster = Cluster(&server);
    cluster.kubectl("create namespace coffer");
    cluster.kubectl("create configmap app --from-literal=a=old");
    cluster.workload("Deployment", "web", &json!({"configMapRef": {"name": "app"}}));
    for (kind, name) in [("Deployment", "api"), ("StatefulSet", "db")] {
        cluster.kubectl(&format!("create secret generic {name} --from-literal=a=old"));
        cluster.workload(kind, name, &json!({"secretRef": {"name": name}}));
    }
    let status = json!({"status": {"replicas": 1, "readyReplicas": 1, "availableReplicas": 1}});
    cluster.kubectl(&format!("patch statefulset db --subresource=status --type=merge -p {status}"));
    cluster.kubectl("annotate statefulset db coffer.dev/evict-only-pod=true");

    let values = "--set=restarts.configMaps=true,restarts.evict=true,restarts.namespaceSelector=!frozen";
    let manifests = succeeds(template(&format!("{ALONE} {QUICK} {values}")));

    // The role of a release without ConfigMaps lets it lead, but not watch them.
    server.kubectl().apply(&succeeds(template(ALONE)));
    let receiver = listen();
    let mut restarter = Installed::start(&server, &manifests, &receiver);
    restarter.has_metric(r#"coffer_restart_watch_current{resource="secrets"} 1"#);
    let health = restarter.health;
    let probe =
        request(&format!("http://127.0.0.1:{health}"), "GET", "/readyz", &[], "").expect("a response");
    assert!(probe.status != 200 && probe.body.contains("watches"), "{}", probe.body);
    assert!(get(health, "/healthz").is_some());
    server.kubectl().apply(&manifests);
    restarter.process.wait_until(|| get(health, "/readyz").is_some());
    server.kubectl().ok(&["get", "lease/coffer-restarter", "-n=coffer"]);

    let alert = respond(receiver, &[503, 200, 404]);
    cluster.kubectl(r#"patch configmap app -p {"data":{"a":"new"}}"#);
    let first = alert();
    let repeated = alert();
    let text = first["text"].as_str().expect("a text");
    assert!(text.starts_with("Restarted: Deployment/web in namespace default: "), "{text}");
    assert_eq!(repeated, json!({"text": text}));
    assert!(is_restarted(&cluster, "web") && !is_restarted(&cluster, "api"));
    restarter.has_metric(r#"coffer_restart_alerts_total{result="sent"} 1"#);

    cluster.kubectl(r#"patch secret db -p {"stringData":{"a":"new"}}"#);
    assert!(alert()["text"].to_string().contains("Restarted: StatefulSet/db"));
    restarter.has_metric(r#"coffer_restart_alerts_total{result="failed"} 1"#);
    let api = server.kubectl().api();
    api.wait_for("/api/v1/namespaces/default/pods/db", "deletionTimestamp");
    api.wait_for("/api/v1/namespaces/default/events", "Restarted");
    restarter.end();
}

#[test]
fn the_default_role_stops_no_pod_whose_successor_pod_security_would_refuse() {
    let etcd = Etcd::start();
    let server = KubeApiserver::start(&etcd, &ApiserverOptions::default());
    let cluster = Cluster(&server);
    cluster.kubectl("create namespace coffer");
    // Each case has the workload's kind, the namespace's Pod Security labels, the event's reason and a part of its
    // message.
    // The pods meet `baseline`, but not `restricted`. Blocked workloads come last, because new labels can free them.
    let cases = [
        ("Deployment", "enforce=baseline", "Restarted", None),
        ("Deployment", "warn=restricted", "Restarted", None),
        (
            "Deployment",
            "enforce=baseline warn=restricted",
            "Restarted",
            Some("(its warning is for a stricter"),
        ),
        ("Deployment", "enforce=restricted warn=baseline", "Restarted", Some("(the namespace warns of less")),
        (
            "Deployment",
            "enforce=restricted enforce-version=v1.25 warn=restricted",
            "Restarted",
            Some("a stricter"),
        ),
        (
            "Deployment",
            "enforce=restricted",
            "RestartSkipped",
            Some(r#"PodSecurity "restricted:latest": allow"#),
        ),
        (
            "StatefulSet",
            "enforce=restricted enforce-version=v1.25",
            "RestartSkipped",
            Some("restricted:v1.25"),
        ),
    ];

    for (index, (kind, ..)) in cases.iter().enumerate() {
        let name = format!("w{index}");
        cluster.kubectl(&format!("create secret generic {name} --from-literal=a=old"));
        cluster.workload(kind, &name, &json!({"secretRef": {"name": name}}));
        let spec = match *kind {
            "Deployment" => json!({"strategy": {"type": "Recreate", "rollingUpdate": null}}),
            _ => json!({"updateStrategy": {"type": "RollingUpdate"}}),
        };
        cluster.kubectl(&format!("patch {kind} {name} --type=merge -p {}", json!({"spec": spec})));
    }

    let manifests = succeeds(template(&format!("{ALONE} {QUICK}")));
    server.kubectl().apply(&manifests);
    let silent = listen();
    let mut restarter = Installed::start(&server, &manifests, &silent);
    restarter.has_metric(r#"coffer_restart_watch_current{resource="secrets"} 1"#);

    for (index, (kind, labels, reason, remark)) in cases.into_iter().enumerate() {
        let mut all = json!({"enforce": null, "enforce-version": null, "warn": null});
        for (name, value) in labels.split(' ').filter_map(|it| it.split_once('=')) {
            all[name] = value.into();
        }
        let all = all.as_object().expect("labels").iter();
        let all = Value::from_iter(
            all.map(|(name, value)| (format!("pod-security.kubernetes.io/{name}"), value.clone())),
        );
        cluster.kubectl(&format!(
            "patch namespace default --type=merge -p {}",
            json!({"metadata": {"labels": all}})
        ));

        // Pod Security reads the labels from a cache.
        until("the labels", || {
            let probe = server.kubectl().run(&["run", "probe", "--image=app", "--dry-run=server"]).stderr;
            let version = if labels.contains("v1.25") { "restricted:v1.25" } else { "restricted:latest" };
            let is_enforced = labels.contains("enforce=restricted");
            (probe.contains("violates") == is_enforced
                && probe.contains(version) == labels.contains("restricted"))
            .then_some(())
        });

        cluster.kubectl(&format!(r#"patch secret w{index} -p {{"stringData":{{"a":"new{index}"}}}}"#));
        let events =
            format!("/api/v1/namespaces/default/events?fieldSelector=involvedObject.name%3Dw{index}");
        let api = server.kubectl().api();
        let event = until("the event", || api.object(&events)?["items"].get(0).cloned());
        let message = event["message"].as_str().expect("a message");
        assert_eq!(event["reason"], reason, "{labels}: {message}");
        assert!(
            remark.map_or(!message.contains("Security"), |it| message.contains(it)),
            "{labels}: {message}"
        );

        let template = cluster.kubectl(&format!("get {kind} w{index} -o jsonpath={{.spec.template}}"));
        assert_eq!(template.contains("restartedAt"), reason == "Restarted", "{labels}");
    }
    restarter.end();
}

#[test]
fn the_operator_restarts_under_its_role_while_the_receiver_is_silent() {
    let etcd = Etcd::start();
    let server = KubeApiserver::start(&etcd, &ApiserverOptions::default());
    let cluster = Cluster(&server);
    cluster.kubectl(&format!("create --validate=false -f {}", pages::path("deploy/crds").display()));
    cluster.kubectl("create namespace coffer");
    for name in ["api", "web"] {
        cluster.kubectl(&format!("create secret generic {name} --from-literal=a=old"));
        cluster.workload("Deployment", name, &json!({"secretRef": {"name": name}}));
    }

    let values = "--set=restarts.enabled=true,restarts.alerts.format=json,webhook.create=false";
    let manifests = succeeds(template(&format!("{QUICK} {values}")));
    server.kubectl().apply(&manifests);
    let silent = listen();
    let mut operator = Installed::start(&server, &manifests, &silent);
    operator.has_metric(r#"coffer_restart_watch_current{resource="secrets"} 1"#);
    for name in ["api", "web"] {
        cluster.kubectl(&format!(r#"patch secret {name} -p {{"stringData":{{"a":"new-{name}"}}}}"#));
        until("the restart", || is_restarted(&cluster, name).then_some(()));
    }

    // Both restarts preceded the last attempt of the first alert, which finds the new URL.
    let receiver = listen();
    write_url(operator.directory.path(), &receiver);
    drop(silent);
    let alert = respond(receiver, &[204, 204]);
    for name in ["api", "web"] {
        let body = alert();
        let fields = json!([body["reason"], body["namespace"], body["workload"]]);
        assert_eq!(fields, json!(["Restarted", "default", format!("Deployment/{name}")]));
    }
    operator.end();
}

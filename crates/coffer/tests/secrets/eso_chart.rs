//! Coffer in place of the image in ESO's Helm chart: the chart's arguments, RBAC and webhook
//! configurations on kube-apiserver. The test plays the kubelet.

mod dashboard;

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine};
use coffer_sim::peers::{
    ApiserverOptions, Etcd, KubeApiserver, Kubectl, Process, Roles, free_port, program, request, run, until,
};
use serde_json::{Value, json};

const OPERATOR: &str = "external-secrets";
const WEBHOOK: &str = "external-secrets-webhook";
const CERTCONTROLLER: &str = "external-secrets-cert-controller";

#[test]
fn the_three_deployments_run_unchanged() {
    let etcd = Etcd::start();
    let release = Release::install(KubeApiserver::start_with_roles(&etcd, &ApiserverOptions::default()));
    let port = format!("--port={}", release.port);
    let directory = format!("--cert-dir={}", release.path("").display());
    let mut webhook = release.start(WEBHOOK, &["--bind-address=127.0.0.1", &port, &directory]);
    let mut controller = release.start(CERTCONTROLLER, &["--enable-leader-election=True"]);
    let mut operator = release.start(OPERATOR, &["--metrics-secure", "--metrics-auth=1"]);

    webhook.wait_for("/readyz", 500);
    let first_ca = release.mount_certificates();
    webhook.wait_for("/readyz", 200);
    controller.wait_for("/readyz", 500);
    // The controller only counts these addresses. Calls reach the webhook through its Service's external name.
    let subsets = json!([{"addresses": [{"ip": "192.0.2.1"}], "ports": [{"port": 443}]}]);
    release.apply(
        &json!({"apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": WEBHOOK}, "subsets": subsets}),
    );
    operator.wait_for("/readyz", 200);
    valid_objects_sync(&release);
    invalid_objects_are_denied(&release);
    metrics_need_permission(&release, &operator);

    // An emptied Secret gets a new CA, which the running webhook serves.
    release.patch(&format!("secret/{WEBHOOK}"), &json!({"data": null}));
    assert_ne!(release.mount_certificates(), first_ca);
    versions_are_converted(&release);
    controller.wait_for("/readyz", 200);

    release.kubectl.ok(&["get", "lease", "external-secrets-controller", "crd-certs-controller"]);
    for mut pod in [operator, controller, webhook] {
        pod.process.signal(rustix::process::Signal::TERM);
        assert_eq!(pod.process.wait(), 0);
        let log = pod.process.log();
        let is_json = |line: &str| line.parse::<Value>().is_ok_and(|line| line["ts"].is_f64());
        assert!(!log.is_empty() && log.lines().all(is_json), "{log}");
        assert!(!log.contains("hunter2"), "{log}");
    }
}

fn object(version: &str, kind: &str, spec: &Value) -> Value {
    json!({"apiVersion": format!("external-secrets.io/{version}"), "kind": kind, "metadata": {"name": "db"}, "spec": spec})
}

fn valid_objects_sync(release: &Release) {
    release.apply(&object(
        "v1",
        "SecretStore",
        &json!({"provider": {"fake": {"data": [{"key": "k", "value": "hunter2"}]}}}),
    ));
    // As in ESO, a sync before the store's first validation counts as an error.
    assert_eq!(release.wait_for("secretstore/db", "/status/conditions/0/status"), "True");
    let spec = json!({"secretStoreRef": {"name": "db"}, "data": [{"secretKey": "password", "remoteRef": {"key": "k"}}]});
    release.apply(&object("v1beta1", "ExternalSecret", &spec));
    assert_eq!(release.wait_for("secret/db", "/data/password"), BASE64_STANDARD.encode("hunter2"));
}

fn invalid_objects_are_denied(release: &Release) {
    let entry = json!({"secretKey": "a", "remoteRef": {"key": "k"}});
    let foreign = json!({"tokenSecretRef": {"name": "t", "key": "t", "namespace": "other"}});
    for (version, kind, spec, message) in [
        ("v1", "ExternalSecret", json!({}), "either data or dataFrom should be specified"),
        ("v1beta1", "ExternalSecret", json!({"data": [entry, entry]}), "duplicate secretKey found: a"),
        (
            "v1",
            "SecretStore",
            json!({"provider": {"vault": {"server": release.server.url(), "auth": foreign}}}),
            "invalid Auth.TokenSecretRef: namespace should either be empty or match",
        ),
        (
            "v1",
            "ClusterSecretStore",
            json!({"provider": {"fake": {"data": []}}, "conditions": [{"namespaceRegexes": ["a", "("]}]}),
            "failed to compile 1th namespace regex in 0th condition",
        ),
    ] {
        let output = release.kubectl.run_with_input(
            &["create", "--validate=false", "-f-"],
            &object(version, kind, &spec).to_string(),
        );
        let expected =
            format!("\"validate.{}.external-secrets.io\" denied the request: {message}", kind.to_lowercase());
        assert!(output.stderr.contains(&expected), "{output:?}");
    }
}

fn metrics_need_permission(release: &Release, operator: &Pod) {
    let scrape = |token: &str| {
        release.kubectl.run(&[
            "get",
            "--raw=/metrics",
            "--insecure-skip-tls-verify",
            "--server",
            &operator.metrics,
            "--token",
            token,
        ])
    };
    let token = release.kubectl.ok(&["create", "token", WEBHOOK]);
    assert!(scrape("invalid").stderr.contains("You must be logged in"));
    assert!(scrape(&token).stderr.contains("Forbidden"));
    release.bind("system:monitoring", WEBHOOK);
    until("metrics", || scrape(&token).stdout.contains("externalsecret_sync_calls_total").then_some(()));
}

fn versions_are_converted(release: &Release) {
    let service = json!({"name": WEBHOOK, "namespace": "default", "path": "/convert", "port": release.port});
    let webhook = json!({"conversionReviewVersions": ["v1"], "clientConfig": {"service": service}});
    let crd = "crd/externalsecrets.external-secrets.io";
    release.patch(crd, &json!({"spec": {"conversion": {"strategy": "Webhook", "webhook": webhook}}}));
    release.wait_for(crd, "/spec/conversion/webhook/clientConfig/caBundle");
    let version = release.wait_for("externalsecrets.v1beta1.external-secrets.io/db", "/apiVersion");
    assert_eq!(version, "external-secrets.io/v1beta1");
}

/// ESO's chart, installed on a kube-apiserver.
struct Release {
    server: KubeApiserver,
    kubectl: Kubectl,
    directory: tempfile::TempDir,
    /// The webhook's port.
    port: u16,
}

impl Release {
    fn install(server: KubeApiserver) -> Self {
        // This chart grants no access to EndpointSlices, so the certificate controller has to fall back to Endpoints.
        server.roles().expect_denied(|denial| {
            denial.user.ends_with(CERTCONTROLLER) && denial.path.ends_with("/endpointslices")
        });
        let directory = tempfile::tempdir().expect("a directory");
        let release = Self { kubectl: server.kubectl(), server, directory, port: free_port() };

        let values = "--set=leaderElect=true,extendedMetricLabels=true,processClusterPushSecret=false,webhook.service.enabled=false";
        let chart = run(Command::new(program("helm"))
            .args(["template", OPERATOR, "--namespace=default", values])
            .arg(program("external-secrets-chart")));
        assert_eq!(chart.code, 0, "{}", chart.stderr);
        release.kubectl.ok(&[
            "create",
            "--validate=false",
            "-f",
            &program("external-secrets-crds").to_string_lossy(),
        ]);
        release.kubectl.apply(
            &chart
                .stdout
                .replace("path: /validate", &format!("port: {}\n      path: /validate", release.port)),
        );

        release.kubectl.ok(&["create", "service", "externalname", WEBHOOK, "--external-name=localhost"]);
        // Newer charts grant this for --metrics-auth.
        release.bind("system:auth-delegator", OPERATOR);
        release
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn bind(&self, role: &str, account: &str) {
        self.kubectl.ok(&[
            "create",
            "clusterrolebinding",
            &format!("{account}-extra"),
            "--clusterrole",
            role,
            &format!("--serviceaccount=default:{account}"),
        ]);
    }

    /// Retries, because the API server learns of a new CA asynchronously.
    fn apply(&self, object: &Value) {
        until("the object is admitted", || {
            (self
                .kubectl
                .run_with_input(&["apply", "--server-side", "--validate=false", "-f-"], &object.to_string())
                .code
                == 0)
                .then_some(())
        });
    }

    fn patch(&self, name: &str, patch: &Value) {
        self.kubectl.ok(&["patch", name, "--type=merge", "-p", &patch.to_string()]);
    }

    fn wait_for(&self, name: &str, pointer: &str) -> Value {
        until(name, || {
            self.kubectl.run(&["get", name, "-ojson"]).stdout.parse::<Value>().ok()?.pointer(pointer).cloned()
        })
    }

    /// Writes the webhook's Secret to files, as the kubelet would, and returns its CA.
    fn mount_certificates(&self) -> Value {
        let data = self.wait_for(&format!("secret/{WEBHOOK}"), "/data");
        for name in ["ca.crt", "tls.crt", "tls.key"] {
            std::fs::write(
                self.path(name),
                BASE64_STANDARD.decode(data[name].as_str().expect(name)).expect("base64"),
            )
            .expect("written");
        }
        data["ca.crt"].clone()
    }

    /// Runs a Deployment's container as its service account, on loopback.
    fn start(&self, name: &str, more: &[&str]) -> Pod {
        let pod = self.wait_for(&format!("deployment/{name}"), "/spec/template/spec");
        let account = pod["serviceAccountName"].as_str().expect("an account");
        self.server.pki().certificate(
            name,
            &format!("system:serviceaccount:default:{account}"),
            &[Roles::GROUP],
            &[],
        );
        let arguments =
            pod["containers"][0]["args"].as_array().expect("arguments").iter().filter_map(Value::as_str);
        let [probes, metrics] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));

        let mut command = crate::quiet();
        command.arg0("/bin/external-secrets").args(arguments).args(more);
        command.args([
            if name == OPERATOR { "--live-addr" } else { "--healthz-addr" },
            &probes,
            "--metrics-addr",
            &metrics,
        ]);
        command.env("KUBECONFIG", self.server.pki().kubeconfig(name, self.server.url()));
        let process = Process::start(name, &mut command, self.directory.path());
        let mut pod =
            Pod { process, probes: format!("http://{probes}"), metrics: format!("https://{metrics}") };
        pod.wait_for("/healthz", 200);
        pod
    }
}

struct Pod {
    process: Process,
    probes: String,
    metrics: String,
}

impl Pod {
    fn wait_for(&mut self, path: &str, status: u16) {
        self.process.wait_until(|| {
            request(&self.probes, "GET", path, &[], "").is_some_and(|response| response.status == status)
        });
    }
}

//! `cargo xtask bench authorization [BINDINGS]`: a tenant reads Secrets through a cached webhook and RBAC.
//!
//! `COFFER_BINARY` selects another executable.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a benchmark's output is what it prints")]

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use coffer_runtime::client::Sources;
use coffer_runtime::clock::SystemClock;
use coffer_sim::mocks::{MockServer, Request, Response};
use coffer_sim::peers::{ApiserverOptions, Coffer, Etcd, KubeApiserver, Kubectl, Pki, program, until};
use futures::StreamExt as _;
use serde_json::{Value, json};

const TARGET: f64 = 8.0;
const SECRETS: usize = 100;
/// The RoleBindings are spread over this many namespaces.
const NAMESPACES: usize = 100;
/// One binding in this many is a ClusterRoleBinding, which kube-apiserver scans for every request.
const CLUSTER_WIDE: usize = 10;
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

fn main() {
    // `cargo test --all-targets` builds and runs benchmarks too: only a named run measures.
    if !std::env::args().any(|argument| argument == "authorization") {
        return;
    }

    let bindings: usize = std::env::args().find_map(|argument| argument.parse().ok()).unwrap_or(10_000);
    let directory = tempfile::tempdir().expect("a directory");
    let pki = Pki::create(directory.path());
    let hook =
        MockServer::http(|_: &Request| Some(Response::json(200, &json!({"status": {"allowed": false}}))));
    let config = directory.path().join("authorization.json");
    std::fs::write(&config, chain(&pki.kubeconfig("apiserver", hook.url())).to_string()).expect("written");
    let more = [format!("--authorization-config={}", config.display())];
    let options = |prefix| ApiserverOptions { prefix: Some(prefix), more: &more, ..Default::default() };

    let etcd = Etcd::start();
    let calls = || hook.requests().len();
    let theirs = {
        let server = KubeApiserver::start(&etcd, &options("/peer"));
        measure(server.kubeconfig(), server.pki(), server.id(), bindings, &calls)
    };
    let server = Coffer::apiserver(coffer, &etcd, &pki, &options("/ours"));
    let ours = measure(server.kubeconfig(), &pki, server.id(), bindings, &calls);

    let verdict = if TARGET <= ours / theirs { "holds" } else { "MISSING" };
    println!("GET of a Secret per CPU second, with {bindings} bindings and a cached webhook");
    println!(
        "kube-apiserver {theirs:.0}, coffer {ours:.0}, ratio {:.2}, target >= {TARGET}x {verdict}",
        ours / theirs
    );
}

fn coffer() -> Command {
    Command::new(std::env::var_os("COFFER_BINARY").unwrap_or_else(|| env!("CARGO_BIN_EXE_coffer").into()))
}

/// The webhook has no opinion, so every request passes all three authorizers.
fn chain(kubeconfig: &Path) -> Value {
    let webhook = json!({
        "timeout": "30s", "unauthorizedTTL": "1h", "failurePolicy": "Deny",
        "subjectAccessReviewVersion": "v1", "matchConditionSubjectAccessReviewVersion": "v1",
        "connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": kubeconfig},
        "matchConditions": [{"expression": "has(request.resourceAttributes) && request.resourceAttributes.resource == 'secrets'"}],
    });
    json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthorizationConfiguration",
        "authorizers": [{"type": "Webhook", "name": "guard", "webhook": webhook}, {"type": "Node", "name": "node"}, {"type": "RBAC", "name": "rbac"}],
    })
}

/// Creates the bindings and Secrets, and returns how many reads of a tenant the process `id` serves per CPU second.
fn measure(admin: &Path, pki: &Pki, id: u32, bindings: usize, webhook_calls: &dyn Fn() -> usize) -> f64 {
    let config =
        Sources { kubeconfig: Some(admin.to_owned()), ..Sources::default() }.load().expect("a kubeconfig");
    pki.certificate("tenant", "user-0", &[], &[]);
    let tenant = pki.kubeconfig("tenant", &config.url());

    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        fill(&config.connect(Arc::new(SystemClock::new())).await.expect("a client"), bindings).await;
    });
    load(admin, id, "create", SECRETS);
    let probe = ["get", "--raw", "/api/v1/namespaces/team-0/secrets/s-000000"];
    until("the tenant's binding", || (Kubectl::new(&tenant).run(&probe).code == 0).then_some(()));

    let cold = webhook_calls();
    load(&tenant, id, "get", 20 * SECRETS);
    let warm = webhook_calls();
    let rate = load(&tenant, id, "get", (3 * bindings).max(1000));
    assert!(cold < warm && warm == webhook_calls(), "the webhook must be called, and then cached");
    rate
}

async fn fill(client: &kube::Client, bindings: usize) {
    let create = |path: String, object: Value| async move {
        let request = http::Request::post(&path).header("content-type", "application/json");
        client
            .request_text(request.body(object.to_string().into_bytes()).expect("a request"))
            .await
            .expect(&path);
    };

    let rule = json!({"apiGroups": [""], "resources": ["secrets"], "verbs": ["get"]});
    create(format!("{RBAC}/clusterroles"), json!({"metadata": {"name": "reader"}, "rules": [rule]})).await;
    for number in 0..NAMESPACES {
        create("/api/v1/namespaces".to_owned(), json!({"metadata": {"name": format!("team-{number}")}}))
            .await;
    }

    let bind = |number: usize| {
        let name = format!("user-{number}");
        let path = match number % CLUSTER_WIDE {
            1 => format!("{RBAC}/clusterrolebindings"),
            _ => format!("{RBAC}/namespaces/team-{}/rolebindings", number / CLUSTER_WIDE % NAMESPACES),
        };
        create(
            path,
            json!({"metadata": {"name": name}, "subjects": [{"kind": "User", "name": name}], "roleRef": {"kind": "ClusterRole", "name": "reader"}}),
        )
    };
    // The tenant's binding comes last, so that it shows when the server has loaded them all.
    futures::stream::iter((0..bindings).rev()).for_each_concurrent(32, bind).await;
}

/// Runs the load generator, and returns the operations per CPU second of the server process `id`.
fn load(kubeconfig: &Path, id: u32, operation: &str, count: usize) -> f64 {
    let arguments =
        format!("-ns team-0 -op {operation} -n {count} -objs {SECRETS} -c 64 -conns 4 -pids server={id}");
    let output =
        Command::new(program("load")).arg("-kubeconfig").arg(kubeconfig).args(arguments.split(' ')).output();
    let output = output.expect("the load generator runs");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    assert!(report["errors"] == 0, "{report} {}", String::from_utf8_lossy(&output.stderr));
    eprintln!("{report}");
    report["ops_per_cpu_s_server"].as_f64().unwrap_or(f64::NAN)
}

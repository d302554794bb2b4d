//! `coffer operator` with wrong credentials, missing CRDs and ignored environment variables.

use std::path::{Path, PathBuf};
use std::time::Duration;

use coffer_sim::peers::{Pki, Process, free_port, run};
use kube::{Client, Config, config::Kubeconfig};
use serde_json::{Value, json};

use super::fixture::coffer;

/// A `coffer apiserver` with the embedded store and no CRDs.
struct Server {
    _process: Process,
    directory: tempfile::TempDir,
    url: String,
    kubeconfig: PathBuf,
}

impl Server {
    fn start() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let at = directory.path();
        let pki = Pki::create(&at.join("pki"));
        let port = free_port();
        let url = format!("https://127.0.0.1:{port}");
        let kubeconfig = pki.kubeconfig("admin", &url);

        let file = |name: &str| pki.path(name).display().to_string();
        let mut command = coffer(at);
        command.args([
            "apiserver".to_owned(),
            "--data-dir=store".to_owned(),
            format!("--client-ca-file={}", file("ca.crt")),
            format!("--tls-cert-file={}", file("apiserver.crt")),
            format!("--tls-private-key-file={}", file("apiserver.key")),
            "--service-account-issuer=https://issuer".to_owned(),
            format!("--service-account-signing-key-file={}", file("sa.key")),
            format!("--service-account-key-file={}", file("sa.pub")),
            "--bind-address=127.0.0.1".to_owned(),
            format!("--secure-port={port}"),
        ]);
        let mut process = Process::start("apiserver", &mut command, at);
        process.wait_until(|| std::net::TcpStream::connect(("127.0.0.1", port)).is_ok());
        Self { _process: process, directory, url, kubeconfig }
    }

    fn path(&self) -> &Path {
        self.directory.path()
    }

    /// A kubeconfig with `user` instead of the administrator.
    fn kubeconfig_of(&self, name: &str, user: Value) -> PathBuf {
        let text = std::fs::read_to_string(&self.kubeconfig).expect("written");
        let mut kubeconfig = Kubeconfig::from_yaml(&text).expect("valid");
        kubeconfig.auth_infos[0].auth_info = Some(serde_json::from_value(user).expect("a user"));
        let path = self.path().join(name);
        std::fs::write(&path, serde_json::to_string(&kubeconfig).expect("JSON")).expect("written");
        path
    }

    async fn client(&self) -> Client {
        // Installing fails if another test of this process has already done it.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let kubeconfig = Kubeconfig::read_from(&self.kubeconfig).expect("valid");
        let config = Config::from_custom_kubeconfig(kubeconfig, &Default::default()).await.expect("valid");
        Client::try_from(config).expect("a client")
    }
}

fn operator(server: &Server, name: &str, flags: &[&str]) -> Process {
    let mut command = coffer(server.path());
    command.args(["operator", "--kubeconfig", &server.kubeconfig.display().to_string()]);
    command.args(flags);
    Process::start(name, &mut command, server.path())
}

fn log(server: &Server, name: &str) -> String {
    std::fs::read_to_string(server.path().join(format!("{name}.log"))).unwrap_or_default()
}

/// Sends a JSON request. A `body` of null sends none.
pub(super) async fn call(
    client: &Client,
    method: &str,
    path: &str,
    body: Value,
) -> Result<Value, kube::Error> {
    let bytes = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
    let request = http::Request::builder()
        .method(method)
        .uri(path)
        .header("content-type", "application/json")
        .body(bytes)
        .expect("a request");
    client.request(request).await
}

/// The status line of a plain GET.
fn status(port: u16, path: &str) -> String {
    use std::io::{Read as _, Write as _};
    let Ok(mut stream) = std::net::TcpStream::connect(("127.0.0.1", port)) else { return String::new() };
    let _ = write!(stream, "GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
    let mut text = String::new();
    let _ = stream.read_to_string(&mut text);
    text.lines().next().unwrap_or_default().to_owned()
}

#[test]
fn wrong_credentials_end_with_what_to_do() {
    let server = Server::start();
    let stranger = Pki::create(&server.path().join("strangers"));
    let file = |name: &str| stranger.path(name).display().to_string();
    let users = [
        ("token", json!({"token": "not-a-token"})),
        ("certificate", json!({"client-certificate": file("admin.crt"), "client-key": file("admin.key")})),
    ];

    for (name, user) in users {
        let path = server.kubeconfig_of(name, user).display().to_string();
        let arguments = ["operator", "--metrics-addr", "0", "--live-addr", "0", "--kubeconfig", &path];
        let ran = run(coffer(server.path()).args(arguments));
        assert_eq!(ran.code, 3, "{name}: {}", ran.stderr);
        let expected = format!(
            "coffer: {} rejected the request: Unauthorized\n  it is Kubernetes {}; renew the credentials, or select others with --kubeconfig or --context\n",
            server.url,
            concat!("v1.37.2+coffer-", env!("CARGO_PKG_VERSION")),
        );
        assert_eq!(ran.stderr, expected, "{name}");
        assert!(!ran.stderr.contains("not-a-token"), "{}", ran.stderr);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn absent_crds_are_waited_for_and_v1beta1_objects_are_read() {
    let server = Server::start();
    let metrics = free_port();
    let live = free_port();
    let metrics_flag = format!("127.0.0.1:{metrics}");
    let live_flag = format!("127.0.0.1:{live}");

    let mut waiting =
        operator(&server, "waiting", &["--metrics-addr", &metrics_flag, "--live-addr", &live_flag]);
    waiting.wait_until(|| log(&server, "waiting").contains("deploy/crds\n"));
    let expected = "coffer: the operator waits for CRDs that are not installed: externalsecrets.external-secrets.io, secretstores.external-secrets.io, clustersecretstores.external-secrets.io\n  install them with: coffer operator --install-crds, or kubectl apply --server-side -f deploy/crds\n";
    assert_eq!(log(&server, "waiting"), expected);
    assert_eq!(status(live, "/healthz"), "HTTP/1.1 200 OK");
    assert_eq!(status(live, "/readyz"), "HTTP/1.1 500 Internal Server Error");

    // Install the CRDs of an older operator, which have only v1beta1, and store objects in that version.
    let client = server.client().await;
    let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    for mut definition in coffer_operator::crd::all().into_iter().take(3) {
        let versions = definition["spec"]["versions"].as_array_mut().expect("versions");
        versions.retain(|version| version["name"] == "v1beta1");
        versions[0]["served"] = true.into();
        versions[0]["storage"] = true.into();
        call(&client, "POST", definitions, definition).await.expect("created");
    }

    let old = json!({
        "apiVersion": "external-secrets.io/v1beta1", "kind": "ExternalSecret", "metadata": {"name": "old"},
        "spec": {
            "refreshInterval": "1h", "secretStoreRef": {"name": "s", "kind": "SecretStore"},
            "data": [{"secretKey": "k", "remoteRef": {
                "key": "k", "conversionStrategy": "Default", "decodingStrategy": "None", "metadataPolicy": "None",
            }}],
        },
    });
    let store = json!({
        "apiVersion": "external-secrets.io/v1beta1", "kind": "SecretStore", "metadata": {"name": "s"},
        "spec": {"refreshInterval": 30, "provider": {"fake": {"data": [{"key": "k", "value": "from v1beta1"}]}}},
    });
    let group = "/apis/external-secrets.io";
    for (plural, object) in [("externalsecrets", &old), ("secretstores", &store)] {
        let path = format!("{group}/v1beta1/namespaces/default/{plural}");
        // The server needs a moment before it serves a new CRD.
        while call(&client, "POST", &path, object.clone()).await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    // Once Coffer's CRDs are installed, the object is readable as v1, and the waiting operator syncs it.
    let mut installer = operator(
        &server,
        "installer",
        &["--install-crds", "--metrics-addr=0", "--live-addr=0", "--namespace=elsewhere"],
    );
    installer.wait_until(|| log(&server, "installer").contains(" serves "));
    let path = format!("{group}/v1/namespaces/default/externalsecrets/old");
    let object = call(&client, "GET", &path, Value::Null).await.expect("readable as v1");
    assert_eq!(object["apiVersion"], "external-secrets.io/v1");
    assert_eq!(object["spec"]["data"], old["spec"]["data"]);

    waiting.wait_until(|| log(&server, "waiting").contains(" serves "));
    let expected = format!(
        "coffer: the operator serves all namespaces of {} until Ctrl-C; metrics http://{metrics_flag}/metrics, health http://{live_flag}/readyz",
        server.url
    );
    assert_eq!(log(&server, "waiting").lines().last(), Some(expected.as_str()));
    assert_eq!(status(live, "/readyz"), "HTTP/1.1 200 OK");
    assert_eq!(status(metrics, "/metrics"), "HTTP/1.1 200 OK");

    loop {
        let secret = call(&client, "GET", "/api/v1/namespaces/default/secrets/old", Value::Null).await;
        if secret.is_ok_and(|secret| secret["data"]["k"] == "ZnJvbSB2MWJldGEx") {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }

    // v1beta1 stays served until someone changes the CRD.
    let path = format!("{group}/v1beta1/namespaces/default/externalsecrets/old");
    call(&client, "GET", &path, Value::Null).await.expect("still served");
    let definition = format!("{definitions}/externalsecrets.external-secrets.io");
    let mut installed = call(&client, "GET", &definition, Value::Null).await.expect("a definition");
    installed["spec"]["versions"][1]["served"] = false.into();
    call(&client, "PUT", &definition, installed).await.expect("replaced");
    while call(&client, "GET", &path, Value::Null).await.is_ok() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    // `--unsafe-serve-v1beta1` turns it back on.
    let mut serving = operator(
        &server,
        "serving",
        &[
            "--install-crds",
            "--unsafe-serve-v1beta1",
            "--metrics-addr=0",
            "--live-addr=0",
            "--namespace=elsewhere",
        ],
    );
    serving.wait_until(|| log(&server, "serving").contains(" serves "));
    let object = loop {
        if let Ok(object) = call(&client, "GET", &path, Value::Null).await {
            break object;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    assert_eq!((&object["apiVersion"], &object["spec"]["data"]), (&old["apiVersion"], &old["spec"]["data"]));
}

#[test]
fn ignored_variables_get_one_warning_at_the_start() {
    let server = Server::start();
    let port = free_port();
    let mut command = coffer(server.path());
    command.args(["operator", "--install-crds", "--metrics-addr=0", "--kubeconfig"]).arg(&server.kubeconfig);
    command.arg(format!("--live-addr=127.0.0.1:{port}"));
    command.env_remove("COFFER_LOG").envs([("VAULT_SKIP_VERIFY", "true"), ("VAULT_TOKEN", "CANARY")]);
    let mut process = Process::start("operator", &mut command, server.path());
    process.wait_until(|| status(port, "/readyz").contains("200"));

    let log = log(&server, "operator");
    let warnings: Vec<_> = log.lines().filter(|line| line.contains("is ignored")).collect();
    assert_eq!(warnings.len(), 1, "{log}");
    assert!(["VAULT_SKIP_VERIFY", "VAULT_TOKEN"].iter().all(|name| warnings[0].contains(name)), "{log}");
    assert!(!log.contains("CANARY"), "{log}");
}

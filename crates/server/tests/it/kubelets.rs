//! Container logs and streams, against a fake kubelet on a local TLS port.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use coffer_server::api::ApiServer;
use coffer_server::kubelet::Kubelets;
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::server::WebPkiClientVerifier;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use crate::support::{Client, eventually, secured_with_kubelets, server};
use crate::wire_client::listening;

const PODS: &str = "/api/v1/namespaces/default/pods";

/// Starts a fake kubelet that requires a client certificate from its own CA. Returns its port and a client for it.
async fn kubelet() -> (u16, Kubelets) {
    let key = KeyPair::generate().expect("a key");
    let mut parameters = CertificateParams::default();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = parameters.self_signed(&key).expect("a certificate");
    let issuer = Issuer::new(parameters, key);
    let certificate = |names: &[&str]| {
        let key = KeyPair::generate().expect("a key");
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let parameters = CertificateParams::new(names).expect("names");
        (parameters.signed_by(&key, &issuer).expect("a certificate"), key)
    };
    let (own, own_key) = certificate(&["127.0.0.1"]);
    let (client, client_key) = certificate(&["client"]);

    let mut roots = rustls::RootCertStore::empty();
    roots.add(authority.der().clone()).expect("a root");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_client_cert_verifier(verifier.build().expect("a verifier"))
        .with_single_cert(vec![own.der().clone()], PrivatePkcs8KeyDer::from(own_key.serialize_der()).into())
        .expect("a configuration");
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));

    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.expect("a connection");
            let acceptor = acceptor.clone();
            tokio::spawn(async move {
                let Ok(stream) = acceptor.accept(stream).await else { return };
                let service =
                    hyper::service::service_fn(async |request| Ok::<_, Infallible>(answer(request)));
                let io = TokioIo::new(stream);
                let _served = hyper::server::conn::http1::Builder::new()
                    .serve_connection(io, service)
                    .with_upgrades()
                    .await;
            });
        }
    });

    let kubelets = Kubelets::new(
        client.pem().as_bytes(),
        client_key.serialize_pem().as_bytes(),
        authority.pem().as_bytes(),
        vec!["Hostname".to_owned(), "InternalIP".to_owned()],
    );
    (port, kubelets.expect("a client"))
}

/// The fake kubelet's handler, which responds with the request's path. After an upgrade it also sends the names of the
/// headers, and then echoes. `/waiting` in the path gives a 400, and `plain` declines the upgrade.
fn answer(request: http::Request<hyper::body::Incoming>) -> http::Response<Full<Bytes>> {
    let path = request.uri().to_string();
    let response = http::Response::builder();
    let response = if path.contains("/waiting") {
        response.status(400).body(path.into())
    } else if request.headers().contains_key("upgrade") && !path.contains("plain") {
        let greeting = format!("{path} {:?}\n", request.headers().keys().collect::<Vec<_>>());
        tokio::spawn(async move {
            let (mut from, mut to) =
                tokio::io::split(TokioIo::new(hyper::upgrade::on(request).await.expect("a tunnel")));
            to.write_all(greeting.as_bytes()).await?;
            tokio::io::copy(&mut from, &mut to).await
        });
        response.status(101).header("connection", "Upgrade").header("upgrade", "SPDY/3.1").body("".into())
    } else {
        response.body(path.into())
    };
    response.expect("a response")
}

fn administrator(api: &ApiServer) -> Client {
    Client::in_groups(api, "admin", &["system:masters"])
}

/// Starts a server with three pods: `p` on the fake kubelet's node, `q` on an unreachable node, and `unbound` on none.
async fn with_pods() -> (ApiServer, Client) {
    let (port, kubelets) = kubelet().await;
    let api = secured_with_kubelets(kubelets).await;
    let client = administrator(&api);
    let status = |port: u16| json!({"status": {"addresses": [{"type": "InternalIP", "address": "127.0.0.1"}], "daemonEndpoints": {"kubeletEndpoint": {"Port": port}}}});
    for (name, port) in [("n", port), ("gone", 1)] {
        let made = client.post("/api/v1/nodes", &json!({"metadata": {"name": name}}).to_string()).await;
        assert_eq!(made.code, 201, "{}", made.text);
        let url = format!("/api/v1/nodes/{name}/status");
        assert_eq!(client.patch(&url, "merge", &status(port).to_string()).await.code, 200);
    }
    for (name, node) in [("p", "n"), ("unbound", ""), ("q", "gone")] {
        let containers = json!([{"name": "c", "image": "i"}, {"name": "waiting", "image": "i"}]);
        let pod = json!({"metadata": {"name": name}, "spec": {"nodeName": node, "containers": containers}});
        let made = client.post(PODS, &pod.to_string()).await;
        assert_eq!(made.code, 201, "{}", made.text);
    }
    (api, client)
}

/// Grants `verb` on the streaming subresources of pods to anonymous users.
async fn allow(client: &Client, verb: &str) {
    const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
    let rule = json!({"apiGroups": [""], "resources": ["pods/exec", "pods/attach", "pods/portforward"], "verbs": [verb]});
    let role = json!({"metadata": {"name": verb}, "rules": [rule]});
    let binding = json!({"metadata": {"name": verb}, "roleRef": {"kind": "ClusterRole", "name": verb},
        "subjects": [{"kind": "User", "name": "system:anonymous"}]});
    assert_eq!(client.post(&format!("{RBAC}/clusterroles"), &role.to_string()).await.code, 201);
    assert_eq!(client.post(&format!("{RBAC}/clusterrolebindings"), &binding.to_string()).await.code, 201);
}

#[tokio::test]
async fn streams_lead_to_the_kubelet_for_who_may_create_them() {
    let (api, client) = with_pods().await;
    let anybody = Client::in_groups(&api, "system:anonymous", &[]);
    let exec = format!("{PODS}/p/exec?container=c");

    // The verb `get` is not enough for a stream.
    allow(&client, "get").await;
    assert_eq!(eventually(&anybody, &exec, |answer| !answer.text.contains("cannot get")).await.code, 403);
    allow(&client, "create").await;
    eventually(&anybody, &exec, |answer| answer.text.contains("Upgrade request required")).await;

    // Admission sees the options of a stream, and this policy forbids one command.
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods/exec"], "operations": ["CONNECT"]});
    let spec = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "object.command != ['sh']"}]});
    crate::policies::enforce(&client, "validating", "no-shell", spec).await;

    let server = listening(api).await;
    for (url, code, expected) in [
        (
            "p/exec?container=c&command=a%26b&command=c&stdin=1&other=1",
            101,
            "/exec/default/p/c?command=a%26b&command=c&input=1 ",
        ),
        ("p/attach?container=c&stdout=true&tty=false", 101, "/attach/default/p/c?output=1 "),
        ("p/portforward?ports=80,81", 101, "/portForward/default/p?port=80&port=81 "),
        ("p/exec?container=c&command=sh", 422, "no-shell"),
        ("p/exec?container=c&command=plain", 500, "invalid upgrade response: status code 200"),
        ("p/attach?container=waiting", 400, "/attach/default/p/waiting"),
        ("unbound/attach?container=c", 400, "pod unbound does not have a host assigned"),
    ] {
        let mut stream = server.connect(b"http/1.1").await;
        let mut received = String::new();
        let mut send_and_await = async |text: &str, until: &str| {
            stream.write_all(text.as_bytes()).await.expect("sent");
            while !received.contains(until) {
                let byte = stream.read_u8().await.expect(&received);
                received.push(byte.into());
            }
        };
        let head = "Host: a\r\nCookie: a\r\nConnection: Upgrade\r\nUpgrade: SPDY/3.1";
        send_and_await(&format!("POST {PODS}/{url} HTTP/1.1\r\n{head}\r\n\r\n"), expected).await;

        // Further bytes reach the kubelet only after a 101. Otherwise this server handles them (CVE-2018-1002105).
        send_and_await(
            "GET /pods HTTP/1.1\r\nHost: a\r\n\r\n",
            if code == 101 { "GET /pods" } else { "403 Forbidden" },
        )
        .await;
        assert!(
            received.starts_with(&format!("HTTP/1.1 {code}")) && !received.contains("cookie"),
            "{url}: {received}"
        );
    }
}

#[tokio::test]
async fn a_node_cannot_choose_the_path_by_its_address() {
    let (_api, client) = with_pods().await;
    let status =
        json!({"status": {"addresses": [{"type": "InternalIP", "address": "127.0.0.1/run/a/b/c?"}]}});
    assert_eq!(client.patch("/api/v1/nodes/n/status", "merge", &status.to_string()).await.code, 200);
    eventually(&client, &format!("{PODS}/p/log?container=c"), |answer| {
        answer.text.contains("is not a valid host")
    })
    .await;
}

#[tokio::test]
async fn logs_come_from_the_kubelet_of_the_pods_node() {
    let (_api, client) = with_pods().await;
    for (url, code, expected) in [
        ("p/log?container=c&tailLines=3", 200, "/containerLogs/default/p/c?tailLines=3"),
        ("p/log?container=waiting", 400, "/containerLogs/default/p/waiting"),
        ("p/log", 400, "a container name must be specified for pod p, choose one of: [c waiting]"),
        ("p/log?container=x", 400, "container x is not valid for pod p"),
        (
            "p/log?container=c&tailLines=-1",
            422,
            "tailLines: Invalid value: -1: must be greater than or equal to 0",
        ),
        ("unbound/log?container=c", 200, ""),
        ("none/log", 404, "pods \"none\" not found"),
        ("q/log?container=c", 500, "Get \"https://127.0.0.1:1/containerLogs/default/q/c\": "),
    ] {
        let answer = client.get(&format!("{PODS}/{url}")).await;
        assert_eq!(answer.code, code, "{url}: {}", answer.text);
        if code == 200 {
            assert_eq!(answer.text, expected, "{url}");
            assert_eq!(answer.header("content-type"), "text/plain");
        } else {
            let json = answer.json();
            let message = json["message"].as_str().unwrap_or_default();
            assert!(message.contains(expected), "{url}: {message}");
        }
    }

    let listed = |answer: &serde_json::Value| {
        answer["resources"].as_array().is_some_and(|all| all.iter().any(|one| one["name"] == "pods/log"))
    };
    assert!(listed(&client.get("/api/v1").await.json()));

    // A server without a client for kubelets does not serve logs.
    let api = server().await;
    let client = Client::new(&api);
    assert!(!listed(&client.get("/api/v1").await.json()));
    assert_eq!(client.get(&format!("{PODS}/p/log")).await.code, 404);
}

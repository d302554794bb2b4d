//! Credentials that change, and servers that misbehave.

use std::time::Duration;

use coffer_runtime::api::{ObjectKey, SECRETS};
use coffer_runtime::serve::{Certificate, Metrics, serve};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;

#[tokio::test]
async fn a_failed_plugin_is_reported_by_path_and_exit_code_only() {
    let world = World::new();
    let user =
        "exec: {$EXEC, args: [hunter2], env: [{name: EXTRA, value: hunter2}, {name: CODE, value: '1'}]}";
    let expected = format!("the exec plugin {} failed with exit status: 1", world.path("./plugin").display());
    assert_eq!(world.api(CLUSTER, user).await.err(), Some(expected));
}

#[tokio::test]
async fn a_token_is_cached_until_it_expires_or_is_rejected() {
    let expiring = r#"exec: {$EXEC, env: [{name: EXPIRES, value: '"2100-01-01T00:01:00Z"'}]}"#;
    for (user, later) in [("exec: {$EXEC}", "second"), (expiring, "third"), ("tokenFile: token", "third")] {
        let world = World::new();
        world.write("token", "revoked");
        let api = world.api(CLUSTER, user).await.unwrap();
        assert!(get(&api).await.is_err());
        for token in ["second", "third"] {
            world.write("token", token);
            assert_eq!(get(&api).await.unwrap()["token"], "second", "{user}");
        }
        world.clock.advance(Duration::from_secs(60));
        assert_eq!(get(&api).await.unwrap()["token"], later, "{user}");
    }
}

#[tokio::test]
async fn client_certificate_files_are_reloaded() {
    let world = World::new();
    let trusted = Pki::create(&world.path("trusted"));
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(trusted.path("ca.crt")).unwrap()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let tls = rustls::ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(
            rustls::server::WebPkiClientVerifier::builder_with_provider(roots.into(), provider)
                .build()
                .unwrap(),
        )
        .with_cert_resolver(Arc::new(Certificate::from_files(
            world.path("apiserver.crt"),
            world.path("apiserver.key"),
        )));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let cluster =
        format!("server: 'https://{}', certificate-authority: ca.crt", listener.local_addr().unwrap());
    tokio::spawn(serve(
        listener,
        Some(tls),
        Arc::new(Metrics { registry: Arc::default(), authorizer: None }),
        Default::default(),
    ));
    world.write("config", &kubeconfig(&cluster, "client-certificate: admin.crt, client-key: admin.key"));
    let mut config = world.sources(&["config"]).load().unwrap();
    // A rejected certificate can look like a reset, and a retry would wait for the simulated clock.
    config.retry = false;
    let api = Api::new(config.connect(Arc::new(world.clock.clone())).await.unwrap());
    // The last step leaves a key that does not match: the previous pair stays in use.
    for (from, to, works) in
        [("admin.crt", "admin.crt", false), ("admin.key", "admin.key", true), ("sa.key", "admin.key", true)]
    {
        std::fs::copy(trusted.path(from), world.path(to)).unwrap();
        world.clock.advance(Duration::from_secs(60));
        let result =
            api.client().request_text(http::Request::get("/metrics").body(Vec::new()).unwrap()).await;
        assert_eq!(result.is_ok(), works, "{from}: {result:?}");
    }
}

#[tokio::test]
async fn a_stalled_response_times_out() {
    for sent in ["", "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n{"] {
        let world = World::new();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let api = world.api(&format!("server: '{}'", listener.local_addr().unwrap()), "").await.unwrap();
        let request = tokio::spawn(async move { get(&api).await });
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_u8().await.unwrap();
        stream.write_all(sent.as_bytes()).await.unwrap();
        while !request.is_finished() {
            tokio::task::yield_now().await;
            world.clock.advance(Duration::from_secs(1));
        }
        assert_eq!(request.await.unwrap(), Err("no response within 40 s".to_owned()));
    }
}

#[tokio::test]
async fn a_proxy_page_proves_no_absence_and_retries_are_limited() {
    let world = World::new();
    for (status, requests) in [(404, 1), (429, 11), (302, 1)] {
        let page = Response::new(status, "<p>hunter2</p>").header("retry-after", "0");
        let server = MockServer::http(move |_: &Request| Some(page.clone()));
        let api = world.api(&format!("server: '{}/k8s/c-1/'", server.url()), "").await.unwrap();
        let error = api.get::<Json>(&SECRETS, &ObjectKey::new("ns", "db")).await.unwrap_err().message;
        assert!(error.contains(&status.to_string()) && !error.contains("hunter2"), "{error}");
        assert_eq!(server.requests().len(), requests);
        assert_eq!(server.requests()[0].request.path, "/k8s/c-1/api/v1/namespaces/ns/secrets/db");
    }
}

#[tokio::test]
async fn credentials_in_a_kubeconfig_are_reloaded_while_its_context_keeps_the_server() {
    let world = World::new();
    let api = world.api(CLUSTER, "token: first").await.unwrap();
    let other_context =
        kubeconfig(CLUSTER, "token: third").replace("current-context: c", "current-context: d");
    for (content, expected) in [
        (kubeconfig(CLUSTER, "token: second"), "second"),
        ("half a file: [".to_owned(), "second"),
        (kubeconfig("server: 'https://127.0.0.1:1'", "token: foreign"), "second"),
        (other_context, "third"),
    ] {
        world.write("config", &content);
        world.clock.advance(Duration::from_secs(60));
        assert_eq!(get(&api).await.unwrap()["token"], expected, "{content}");
    }
}

#[tokio::test]
async fn only_a_get_is_repeated_after_its_connection_broke() {
    // The method, the connections that break, whether they are reset or closed, and whether the request succeeds.
    let cases = [
        ("GET", 1, true, true),
        ("GET", 10, false, true),
        ("GET", 11, true, false),
        ("POST", 1, true, false),
    ];
    for (method, broken, resets, succeeds) in cases {
        let world = World::new();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        world.write("config", &kubeconfig(&format!("server: '{}'", listener.local_addr().unwrap()), ""));
        let mut config = world.sources(&["config"]).load().unwrap();
        config.deadline = false;
        let client = config.connect(Arc::new(world.clock.clone())).await.unwrap();
        let server = tokio::spawn(async move {
            for number in 0.. {
                let (mut stream, _) = listener.accept().await.unwrap();
                // Closing a socket that has unread bytes resets it.
                let mut head = vec![stream.read_u8().await.unwrap()];
                while (broken <= number || !resets) && !head.ends_with(b"\r\n\r\n") {
                    head.push(stream.read_u8().await.unwrap());
                }
                if broken <= number {
                    stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}").await.unwrap();
                }
            }
        });

        let request = http::Request::builder().method(method).uri("/").body(Vec::new()).unwrap();
        let request = tokio::spawn(async move { client.request_text(request).await });
        while !request.is_finished() {
            tokio::task::yield_now().await;
            world.clock.advance(Duration::from_secs(1));
        }
        let result = request.await.unwrap();
        assert_eq!(result.is_ok(), succeeds, "{method} {broken}: {result:?}");
        server.abort();
    }
}

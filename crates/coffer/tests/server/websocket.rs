//! Watches over WebSocket, compared with kube-apiserver. The client parses the frames itself, so that no library hides
//! a difference.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use coffer_sim::peers::{ApiserverOptions, Coffer, Etcd, KubeApiserver, Kubectl, Pki, until};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::{Value, json};

use crate::loud;
use crate::upstream::recorded;

const TOKEN: &str = "made-up-token-of-a-browser";
const WATCH: &str = "/api/v1/namespaces/default/secrets?watch=true";
/// The value of the Secret that is watched, in base64.
const VALUE: &str = "bWFkZS11cC1wYXNzd29yZA==";

const TEXT: u8 = 1;
const BINARY: u8 = 2;
const CLOSE: u8 = 8;
const PING: u8 = 9;

#[test]
fn a_watch_over_websocket_has_the_frames_of_kube_apiserver_and_logs_no_token() {
    let etcd = Etcd::start();
    let file = |name: &str| etcd.directory().join(name);
    std::fs::write(file("tokens"), format!("{TOKEN},browser,1,system:masters\n")).expect("written");
    let policy = "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata, users: [browser]}]}";
    std::fs::write(file("policy"), policy).expect("written");
    let flags = [("token-auth-file", "tokens"), ("audit-policy-file", "policy"), ("audit-log-path", "audit")]
        .map(|(flag, name)| format!("--{flag}={}", file(name).display()));

    let theirs = recorded("websocket", || {
        let server =
            KubeApiserver::start(&etcd, &ApiserverOptions { more: &flags[..1], ..Default::default() });
        observe(server.kubeconfig(), server.pki())
    });
    let pki = Pki::create(&file("pki"));
    let options = ApiserverOptions { more: &flags, prefix: Some("/ours"), ..Default::default() };
    let coffer = Coffer::apiserver(loud, &etcd, &pki, &options);
    assert_eq!(theirs, observe(coffer.kubeconfig(), &pki));

    // The audit log reports a watch as complete only when its WebSocket has ended.
    let mut open = Socket::open(coffer.kubeconfig(), &pki, WATCH, &[("Audit-ID", "still-open")]);
    open.receive();
    let audit_log = || std::fs::read_to_string(file("audit")).expect("the audit log");
    let is_complete =
        || audit_log().lines().any(|line| line.contains("still-open") && line.contains("ResponseComplete"));
    assert!(audit_log().contains("still-open") && !is_complete());
    drop(open);
    until("the end of the watch in the audit log", || is_complete().then_some(()));

    for log in [audit_log(), coffer.log()] {
        for secret in [TOKEN, &BASE64_URL_SAFE_NO_PAD.encode(TOKEN), VALUE] {
            assert!(!log.contains(secret));
        }
    }
}

/// Opens watches on one server, and returns the handshakes and frames that it sends.
fn observe(kubeconfig: &Path, pki: &Pki) -> Vec<Value> {
    let kubectl = Kubectl::new(kubeconfig);
    let create = |name: &str| {
        let secret =
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": {"k": VALUE}});
        kubectl.apply(&secret.to_string());
    };
    let open = |path: &str, headers: &[(&str, &str)]| Socket::open(kubeconfig, pki, path, headers);
    create("first");
    create("second");

    // The client receives two events that are ready together and a later one, sends a ping, and closes.
    let mut socket = open(WATCH, &[]);
    let mut observed = vec![socket.head.clone(), socket.receive(), socket.receive()];
    create("third");
    observed.push(socket.receive());
    socket.send(PING, b"there?");
    observed.push(socket.receive());
    socket.send(TEXT, b"ignored");
    socket.send(CLOSE, &1000_u16.to_be_bytes());
    observed.push(socket.receive());

    let mut socket = open(WATCH, &[("Accept", "application/vnd.kubernetes.protobuf")]);
    observed.extend([socket.head.clone(), socket.receive()]);

    // The server closes the WebSocket at the watch's timeout.
    let mut socket = open(&format!("{WATCH}&timeoutSeconds=1&labelSelector=none"), &[]);
    observed.push(socket.receive());

    // These handshakes are unusual or invalid, so only their status is compared.
    let two_protocols = format!("a, b, {}", token_protocol(TOKEN));
    let wrong_token = format!("a, {}", token_protocol("wrong"));
    for header in [
        ("Origin", ""),
        ("Sec-WebSocket-Key", ""),
        ("Sec-WebSocket-Version", "8"),
        ("Sec-WebSocket-Protocol", &two_protocols),
        ("Sec-WebSocket-Protocol", &wrong_token),
        ("Sec-WebSocket-Protocol", &token_protocol(TOKEN)),
    ] {
        observed.push(open(WATCH, &[header]).head["status"].take());
    }
    observed
}

fn token_protocol(token: &str) -> String {
    format!("base64url.bearer.authorization.k8s.io.{}", BASE64_URL_SAFE_NO_PAD.encode(token))
}

struct Socket {
    stream: BufReader<StreamOwned<ClientConnection, TcpStream>>,
    /// The status of the handshake's response, and its headers that concern the WebSocket.
    head: Value,
}

impl Socket {
    /// Sends a browser's handshake, in which `changes` replace headers. An empty value removes one.
    fn open(kubeconfig: &Path, pki: &Pki, path: &str, changes: &[(&str, &str)]) -> Self {
        let protocols = format!("{}, base64.binary.k8s.io", token_protocol(TOKEN));
        let mut headers = vec![
            ("Host", "127.0.0.1"),
            ("Connection", "keep-alive, Upgrade"),
            ("Upgrade", "websocket"),
            ("Origin", "https://127.0.0.1"),
            ("Sec-WebSocket-Version", "13"),
            ("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ=="),
            ("Sec-WebSocket-Protocol", &protocols),
        ];
        headers.retain(|(name, _)| changes.iter().all(|(changed, _)| changed != name));
        headers.extend(changes.iter().filter(|(_, value)| !value.is_empty()));
        let headers: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();

        let mut stream = BufReader::new(connect(kubeconfig, pki));
        stream.get_mut().write_all(format!("GET {path} HTTP/1.1\r\n{headers}\r\n").as_bytes()).expect("sent");

        let mut lines =
            (&mut stream).lines().map(|line| line.expect("a line")).take_while(|it| !it.is_empty());
        let mut head = json!({"status": lines.next().expect("a status").split(' ').nth(1)});
        for line in lines {
            let (name, value) = line.split_once(": ").expect("a header");
            let name = name.to_lowercase();
            if name.starts_with("sec-websocket-") || matches!(name.as_str(), "connection" | "upgrade") {
                head[name] = value.into();
            }
        }
        Self { stream, head }
    }

    /// Sends a short frame, masked with zeros.
    fn send(&mut self, opcode: u8, payload: &[u8]) {
        let head = [0x80 | opcode, 0x80 | payload.len() as u8, 0, 0, 0, 0];
        self.stream.get_mut().write_all(&[&head, payload].concat()).expect("sent");
    }

    /// Reads a frame, and returns its first byte and the parts of its payload that are the same in every run.
    fn receive(&mut self) -> Value {
        assert_eq!(self.head["status"], "101");
        let mut read = |length: usize| {
            let mut bytes = vec![0; length];
            self.stream.read_exact(&mut bytes).expect("a frame");
            bytes
        };
        let head = read(2);
        let length = match head[1] {
            126 => u16::from_be_bytes(read(2).try_into().expect("two bytes")).into(),
            short => short.into(),
        };
        let payload = read(length);

        let content = match head[0] & 0x0f {
            TEXT => {
                let event: Value = serde_json::from_slice(&payload).expect("one event");
                let object = &event["object"];
                json!([
                    event["type"],
                    object["metadata"]["name"],
                    object["data"],
                    object["code"],
                    payload.last()
                ])
            }
            // The first bytes of the protobuf message have the event's type and the tag of its object.
            BINARY => json!(payload[..8]),
            _ => json!(payload),
        };
        json!([head[0], content])
    }
}

/// A TLS connection without a client certificate.
fn connect(kubeconfig: &Path, pki: &Pki) -> StreamOwned<ClientConnection, TcpStream> {
    let kubeconfig = kube::config::Kubeconfig::read_from(kubeconfig).expect("a kubeconfig");
    let url = kubeconfig.clusters[0].cluster.as_ref().and_then(|it| it.server.as_ref()).expect("a server");
    let socket = TcpStream::connect(url.trim_start_matches("https://")).expect("a connection");
    socket.set_read_timeout(Some(Duration::from_secs(120))).expect("a socket");

    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(pki.path("ca.crt")).expect("the CA")).expect("a root");
    let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("a version of TLS")
        .with_root_certificates(roots)
        .with_no_client_auth();
    let session = ClientConnection::new(Arc::new(config), "127.0.0.1".try_into().expect("a name"));
    StreamOwned::new(session.expect("a session"), socket)
}

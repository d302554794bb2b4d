//! How the long-running commands react to Ctrl-C.

use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;

use coffer_sim::peers::Process;
use rustix::process::Signal;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::fixture::{Fixture, coffer};

/// Starts a long-running command, and waits until its log contains `ready`.
fn start(fixture: &Fixture, name: &str, arguments: &[&str], ready: &str) -> Process {
    let mut process = Process::start(name, coffer(fixture.path()).args(arguments), fixture.path());
    let log = fixture.path().join(format!("{name}.log"));
    process.wait_until(|| std::fs::read_to_string(&log).is_ok_and(|log| log.contains(ready)));
    process
}

fn up(fixture: &Fixture) -> Process {
    start(fixture, "up", &["up", "--data-dir", "data", "--listen", "127.0.0.1:0"], "is up")
}

#[test]
fn ctrl_c_says_that_it_stops_and_that_it_has_stopped() {
    let fixture = Fixture::new();
    let mut up = up(&fixture);
    let kubeconfig = ["--kubeconfig", "data/kubeconfig"];
    for (name, arguments, ready) in [
        ("operator", ["operator"].as_slice(), "until Ctrl-C"),
        ("node", &["node", "--hostname-override", "other", "--root-dir", "root"], "until Ctrl-C"),
    ] {
        let arguments: Vec<&str> = arguments.iter().chain(&kubeconfig).copied().collect();
        assert_stops_cleanly(&mut start(&fixture, name, &arguments, ready), name);
    }
    assert_stops_cleanly(&mut up, "up");
    assert_stops_cleanly(&mut start(&fixture, "demo", &["demo"], "coffer trace secret/db"), "demo");
    assert!(!fixture.path().join("data/node/pods").exists(), "the volumes are gone");
}

fn assert_stops_cleanly(process: &mut Process, name: &str) {
    process.signal(Signal::INT);
    assert_eq!(process.wait(), 0, "{name}: {}", process.log());
    let log = process.log();
    let last_lines: Vec<&str> = log.lines().rev().take(2).collect();
    let expected = ["coffer: stopped", "coffer: stopping; press Ctrl-C again to exit immediately"];
    assert_eq!(last_lines, expected, "{name}: {log}");
}

#[test]
fn an_early_ctrl_c_leaves_nothing() {
    let fixture = Fixture::new();
    // This store never responds, so the demo cannot finish before the signal arrives.
    let store = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = format!("--vault-addr=http://{}", store.local_addr().expect("bound"));
    std::fs::write(fixture.path().join("demo-token"), "token").expect("written");
    let demo = ["demo", address.as_str(), "--vault-token-file=demo-token"];
    let mut process = start(&fixture, "demo", &[demo.as_slice(), &["--data-dir", "early"]].concat(), "1. ");

    process.signal(Signal::INT);
    assert_eq!(process.wait(), 1, "{}", process.log());
    assert!(process.log().ends_with("coffer: interrupted before the demo finished\n"), "{}", process.log());

    let mut temporary = start(&fixture, "temporary", &demo, "1. ");
    temporary.signal(Signal::INT);
    assert_eq!(temporary.wait(), 1);
    let left = std::fs::read_dir(fixture.path())
        .expect("a directory")
        .any(|entry| entry.expect("an entry").file_name().to_string_lossy().starts_with("coffer-demo-"));
    assert!(!left, "the temporary directory is left");
}

/// A client that never finishes its request delays the graceful shutdown, so the second signal arrives during it.
#[test]
fn a_second_ctrl_c_ends_it_at_once() {
    let fixture = Fixture::new();
    let mut process = up(&fixture);
    let _held = half_a_request(&fixture.path().join("data"));

    process.signal(Signal::INT);
    process.wait_until(|| {
        std::fs::read_to_string(fixture.path().join("up.log")).is_ok_and(|log| log.contains("stopping"))
    });

    process.signal(Signal::INT);
    assert_eq!(process.wait(), 1, "{}", process.log());
    let log = process.log();
    assert!(log.contains("coffer: exited immediately"), "{log}");
    assert!(!log.contains("coffer: stopped"), "{log}");
}

/// Opens a connection to the server of the directory `data`, and sends a request whose body never ends.
fn half_a_request(data: &Path) -> impl Sized + use<> {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let pem = |name: &str| data.join("pki").join(name);
    let certificate = |name: &str| CertificateDer::from_pem_file(pem(name)).expect("a certificate");
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate("ca.crt")).expect("a root");
    let key = PrivateKeyDer::from_pem_file(pem("admin.key")).expect("a key");
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    let config = rustls::ClientConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()
        .expect("a version of TLS")
        .with_root_certificates(roots)
        .with_client_auth_cert(vec![certificate("admin.crt")], key)
        .expect("a configuration");

    let kubeconfig = std::fs::read_to_string(data.join("kubeconfig")).expect("a kubeconfig");
    let address = kubeconfig.split("https://").nth(1).and_then(|rest| rest.split(['"', '\n']).next());
    let socket = TcpStream::connect(address.expect("an address").trim()).expect("connected");
    let name = "127.0.0.1".try_into().expect("a name");
    let session = rustls::ClientConnection::new(Arc::new(config), name).expect("a session");
    let mut stream = rustls::StreamOwned::new(session, socket);

    stream
        .write_all(
            b"POST /api/v1/namespaces/default/secrets HTTP/1.1\r\nHost: coffer\r\n\
              Content-Type: application/json\r\nExpect: 100-continue\r\nContent-Length: 1000\r\n\r\n{",
        )
        .expect("written");
    stream.flush().expect("written");
    // The interim response shows that the server has started to handle the request.
    let mut response = [0_u8; 12];
    std::io::Read::read_exact(&mut stream, &mut response).expect("an interim answer");
    assert_eq!(&response, b"HTTP/1.1 100");
    stream
}

//! SIGTERM while the operator of `coffer up` has a call in flight, and with a shutdown delay.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;

use coffer_sim::peers::{ApiserverOptions, Coffer, Etcd, Pki, until};
use rustix::process::Signal;

const MANIFESTS: &str = r#"
apiVersion: v1
kind: Secret
metadata: {name: source}
stringData: {k: v}
---
apiVersion: external-secrets.io/v1
kind: SecretStore
metadata: {name: hook}
spec: {provider: {webhook: {url: "http://ADDRESS/", result: {}}}}
---
apiVersion: external-secrets.io/v1alpha1
kind: PushSecret
metadata: {name: out}
spec:
  secretStoreRefs: [{name: hook}]
  selector: {secret: {name: source}}
  data: [{match: {secretKey: k, remoteRef: {remoteKey: r}}}]
"#;

#[test]
fn coffer_up_records_a_push_in_flight_before_its_api_server_stops() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    listener.set_nonblocking(true).expect("a socket");
    let address = listener.local_addr().expect("an address").to_string();
    let mut coffer = Coffer::up(crate::quiet, &[]);
    coffer.kubectl().apply(&MANIFESTS.replace("ADDRESS", &address));

    // The validation of the store connects too, and sends nothing.
    let mut push = until("the push", || {
        let (mut stream, _) = listener.accept().ok()?;
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            stream.read_exact(&mut byte).ok()?;
            request.extend(byte);
        }
        if request.starts_with(b"GET ") {
            // The endpoint is write-only.
            stream
                .write_all(
                    b"HTTP/1.1 405 Method Not Allowed\r\ncontent-length: 0\r\nconnection: close\r\n\r\n",
                )
                .ok()?;
            return None;
        }
        Some(stream)
    });

    coffer.process().signal(Signal::TERM);
    until("the shutdown to begin", || coffer.log().contains("coffer: stopping").then_some(()));
    let condition = ["get", "pushsecret/out", "-o", "jsonpath={.status.conditions[0].reason}"];
    assert_ne!(coffer.kubectl().ok(&condition), "Synced");
    push.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").expect("the operator still waits");
    assert_eq!(coffer.process().wait(), 0, "{}", coffer.log());

    // A second push would get no response.
    coffer.restart();
    assert_eq!(coffer.kubectl().ok(&condition), "Synced");
}

#[test]
fn during_the_shutdown_delay_the_server_is_not_ready_but_serves_and_follows_new_roles() {
    let etcd = Etcd::start();
    let pki = Pki::create(&etcd.directory().join("pki"));
    let options =
        ApiserverOptions { more: &["--shutdown-delay-duration=1h".to_owned()], ..Default::default() };
    let mut coffer = Coffer::apiserver(crate::quiet, &etcd, &pki, &options);
    let kubectl = coffer.kubectl();
    let api = kubectl.api();

    coffer.process().signal(Signal::TERM);
    until("/readyz to fail", || api.text("/readyz").is_none().then_some(()));

    assert_eq!(api.text("/livez").as_deref(), Some("ok"));
    kubectl.ok(&["create", "clusterrolebinding", "late", "--clusterrole=cluster-admin", "--user=ann"]);
    until("the new binding", || (kubectl.run(&["get", "secrets", "--as=ann"]).code == 0).then_some(()));
    coffer.kill();
}

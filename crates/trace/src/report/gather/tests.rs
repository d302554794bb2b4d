//! Reports with `--verify`, from a server on loopback that has two Secrets and a pod that uses `db`.

use std::sync::Arc;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_inventory::text;
use coffer_runtime::clock::SystemClock;
use serde_json::{Value as Json, json};
use tokio::io::{self, AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::search::copies::values::{Value, ValueSearch};

/// The suffix of a WebSocket's key, from RFC 6455.
const GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

fn object(path: &str) -> Option<Json> {
    let metadata = |name: &str| json!({"namespace": "ns", "name": name, "resourceVersion": "1"});
    if let Some(name) = path.strip_prefix("/api/v1/namespaces/ns/secrets/") {
        return Some(json!({"metadata": metadata(name), "data": {"a": STANDARD.encode("new-value-002")}}));
    }
    let variable = json!({"name": "A", "valueFrom": {"secretKeyRef": {"name": "db", "key": "a"}}});
    let running = json!({"name": "c", "state": {"running": {"startedAt": text::time(1)}}});
    let pod = json!({"metadata": metadata("p"), "status": {"containerStatuses": [running]},
        "spec": {"nodeName": "n", "containers": [{"name": "c", "env": [variable]}]}});
    path.contains("/pods?").then(|| json!({"metadata": {}, "items": [pod]}))
}

/// Responds to one request. Every exec prints `output`.
async fn respond(stream: TcpStream, output: &str) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while 2 < stream.read_line(&mut head).await? {}

    if let Some(key) = head.lines().find_map(|line| line.strip_prefix("sec-websocket-key: ")) {
        let accept = STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, format!("{key}{GUID}").as_bytes()));
        let mut response = format!(
            "HTTP/1.1 101 Switching Protocols\r\nconnection: Upgrade\r\nupgrade: websocket\r\n\
             sec-websocket-accept: {accept}\r\nsec-websocket-protocol: v5.channel.k8s.io\r\n\r\n"
        )
        .into_bytes();
        for (channel, text) in [(1, output), (3, r#"{"status":"Success"}"#)] {
            // A binary frame of fewer than 126 bytes.
            response.extend([0x82, u8::try_from(1 + text.len()).unwrap(), channel]);
            response.extend(text.bytes());
        }
        stream.write_all(&response).await?;
        return io::copy(&mut stream, &mut io::sink()).await.map(drop);
    }

    let (code, body) = match head.split(' ').nth(1).and_then(object) {
        Some(object) => (200, object),
        None => (404, json!({"status": "Failure", "code": 404, "reason": "NotFound", "message": ""})),
    };
    stream.write_all(format!("HTTP/1.1 {code} -\r\nconnection: close\r\n\r\n{body}").as_bytes()).await
}

#[tokio::test]
async fn a_given_value_that_only_a_container_has_was_found() {
    for (environment, is_found) in [("A=old-value-001\0", true), ("A=other-value-003\0", false)] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(respond(stream, environment));
            }
        });
        let client = Client::try_from(kube::Config::new(url.parse().unwrap())).unwrap();

        for follow_copies in [false, true] {
            let value_search = Some(Arc::new(ValueSearch::new(Value::from_file(b"old-value-001").unwrap())));
            let defaults = Options::new(Arc::new(SystemClock::new()));
            let options = Options { verify: true, follow_copies, value_search, ..defaults };
            let traces = report(&client, "ns", &["beside", "db"].map(str::to_owned), &options).await.unwrap();
            let consumer = &traces.items[1].consumers[0];
            assert_eq!(consumer.message, "the container differs in key a");
            assert_eq!(traces.summary().contains("found nowhere"), !is_found, "{}", traces.summary());
        }
    }
}

#[tokio::test]
async fn waiting_traces_share_a_pass_and_a_later_one_gets_the_next() {
    let (lists, mut listing) = tokio::sync::mpsc::unbounded_channel();
    let service = tower::service_fn(move |request: http::Request<kube::client::Body>| {
        let lists = lists.clone();
        let path = request.uri().path().to_owned();
        async move {
            let secret = |name: &str, owner: &str| {
                let data = json!({"a": STANDARD.encode(format!("value-of-{owner}"))});
                json!({"metadata": {"namespace": owner, "name": name, "resourceVersion": "1"}, "data": data})
            };
            let (code, body) = match Vec::from_iter(path.split('/'))[..] {
                [.., "v1", "secrets"] => {
                    let (reply, owner) = tokio::sync::oneshot::channel::<&'static str>();
                    lists.send(reply).unwrap();
                    let owner = owner.await.unwrap();
                    (200, json!({"metadata": {}, "items": [secret("copy", owner)]}))
                }
                [.., "denied", "secrets", "db"] => (403, json!({"status": "Failure", "code": 403})),
                [.., namespace, "secrets", "db"] => (200, secret("db", namespace)),
                _ => (404, json!({"status": "Failure", "code": 404, "reason": "NotFound"})),
            };
            http::Response::builder()
                .status(code)
                .body(kube::client::Body::from(body.to_string().into_bytes()))
        }
    });

    let clock = Arc::new(SystemClock::new());
    let passes = Passes::start(Client::new(service, "ns"), clock.clone(), PassThread::Own);
    let copies = |namespace: &str| {
        let options = Options { value_search: Some(Arc::default()), ..Options::new(clock.clone()) };
        passes.trace(ObjectKey::new(namespace, "db"), options).map(|it| it.ok().map(|it| it.copies.len()))
    };

    let late = async {
        let first = listing.recv().await.unwrap();
        let server = async {
            first.send("two").unwrap();
            listing.recv().await.unwrap().send("one").unwrap();
        };
        futures::join!(copies("one"), server).0
    };
    let found = futures::join!(copies("one"), copies("denied"), copies("two"), late);
    assert_eq!(found, (Some(0), None, Some(1), Some(1)));
}

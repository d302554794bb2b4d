//! Large lists are streamed while they are encoded, and have the same content as if they were encoded as a whole.

use std::io::Read as _;
use std::sync::Arc;

use bytes::Bytes;
use coffer_crypto::Identity;
use coffer_runtime::clock::SystemClock;
use coffer_store::embedded::{Embedded, EmbeddedOptions};
use coffer_store::kv::{Kv, Op, SharedValue, Txn};
use coffer_types::codec::{proto, text, yaml};
use http_body_util::BodyExt as _;
use serde_json::json;

use crate::support::{Answer, Client, define, secured_on, server};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const JSON: &str = "application/json";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
/// Enough Secrets that even a list of their metadata is streamed.
const COUNT: usize = 1200;

/// Starts a server with [`COUNT`] Secrets, and returns its unencrypted store and an administrator's client.
async fn server_with_secrets() -> (Arc<dyn Kv>, Client) {
    let clock = Arc::new(SystemClock::new());
    let kv: Arc<dyn Kv> =
        Arc::new(Embedded::in_memory(EmbeddedOptions::new(clock.clone())).await.expect("a store in memory"));
    let api = secured_on(kv.clone(), Box::new(|_, _| Arc::new(Identity)), clock, Vec::new()).await;
    let admin = Client::in_groups(&api, "admin", &["system:masters"]);
    for number in 0..COUNT {
        let secret = json!({
            "metadata": {"name": format!("s{number:04}"), "labels": {"half": (number % 2).to_string()}},
            "data": {"k": "QUJD".repeat(200)}
        });
        assert_eq!(admin.post(SECRETS, &secret.to_string()).await.code, 201);
    }
    (kv, admin)
}

/// Gets a list, and returns the response and its uncompressed body.
async fn list(admin: &Client, url: &str, accept: &str, gzip: bool) -> (Answer, Vec<u8>) {
    let coding = if gzip { "gzip" } else { "identity" };
    let answer = admin.send("GET", url, &[("accept", accept), ("accept-encoding", coding)], b"").await;
    assert_eq!(answer.code, 200, "{url} {accept}");
    assert_eq!(answer.header("content-encoding") == "gzip", gzip, "{url} {accept}");
    let mut plain = Vec::new();
    if gzip {
        flate2::read::GzDecoder::new(&*answer.bytes).read_to_end(&mut plain).expect("gzip");
    } else {
        plain.extend_from_slice(&answer.bytes);
    }
    (answer, plain)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_streamed_list_has_the_same_content_in_every_encoding() {
    let (_kv, admin) = server_with_secrets().await;
    let partial = |media: &str| format!("{media};as=PartialObjectMetadataList;g=meta.k8s.io;v=v1");
    for (url, accept, count) in [
        (SECRETS.to_owned(), JSON.to_owned(), COUNT),
        (SECRETS.to_owned(), PROTOBUF.to_owned(), COUNT),
        (SECRETS.to_owned(), partial(JSON), COUNT),
        (SECRETS.to_owned(), partial(PROTOBUF), COUNT),
        (format!("{SECRETS}?labelSelector=half%3D1"), JSON.to_owned(), COUNT / 2),
        (format!("{SECRETS}?limit=1000"), JSON.to_owned(), 1000),
    ] {
        let (answer, plain) = list(&admin, &url, &accept, false).await;

        // The length of a streamed response is not known at its start.
        assert_eq!(answer.header("content-length"), "", "{accept}");
        let (_, unzipped) = list(&admin, &url, &accept, true).await;
        assert!(plain == unzipped, "{accept}: compressed, it is another list");
        if accept.starts_with(JSON) {
            let whole: serde_json::Value = serde_json::from_slice(&plain).expect("JSON");
            assert_eq!(whole["items"].as_array().map(Vec::len), Some(count), "{accept}");
            let separator = if url.contains('?') { '&' } else { '?' };
            let (answer, pretty) = list(&admin, &format!("{url}{separator}pretty=1"), &accept, false).await;
            assert_eq!(
                serde_json::from_slice::<serde_json::Value>(&pretty).expect("JSON"),
                whole,
                "{accept}"
            );
            assert!(answer.text.starts_with("{\n"));
        } else {
            let list = proto::decode_enveloped(&plain, None);
            let list = list.unwrap_or_else(|error| panic!("{accept}: {}", error.0));
            let items = list.get("items").and_then(|items| items.as_array()).expect("items");
            assert_eq!(items.len(), count);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_list_comes_in_many_small_chunks() {
    let (_kv, admin) = server_with_secrets().await;
    for (accept, coding) in [(JSON, "identity"), (PROTOBUF, "identity")] {
        let headers = [("accept", accept), ("accept-encoding", coding)];
        let mut body = admin.open("GET", SECRETS, &headers, b"").await.into_body();
        let mut sizes = Vec::new();
        while let Some(frame) = body.frame().await {
            sizes.push(frame.expect("no error").into_data().expect("data").len());
        }
        assert!(5 < sizes.len(), "{accept}: {sizes:?}");
        assert!(sizes.iter().all(|size| *size < 160 * 1024), "{accept}: {sizes:?}");
    }
}

/// A response that has started cannot become an error, so an object that cannot be encoded must be found first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_with_an_object_that_cannot_be_written_fails_before_anything_is_sent() {
    let (kv, admin) = server_with_secrets().await;

    // This Secret has a valid type and metadata, but its `data` is a number.
    let mut stored = Vec::new();
    proto::wrap(&mut stored, "v1", "Secret", |out| {
        out.extend_from_slice(b"\x0a\x0c\x0a\x01x\x1a\x07default\x10\x07\x1a\x06Opaque");
    });
    let key = Bytes::from_static(b"/registry/secrets/default/zzz");
    let put = Op::Put { key, value: SharedValue(Bytes::from(stored)), lease: 0 };
    kv.txn(Txn { success: vec![put], ..Txn::default() }).await.expect("written");

    // Wait until the watch cache has the object.
    let mut code = 200;
    for _ in 0..10_000 {
        code = admin.get(SECRETS).await.code;
        if code != 200 {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    assert_eq!(code, 500);
    let headers = [("accept", JSON), ("accept-encoding", "gzip")];
    assert_eq!(admin.send("GET", SECRETS, &headers, b"").await.code, 500);
    assert_eq!(admin.get(&format!("{SECRETS}/zzz")).await.code, 500);
    let partial = format!("{JSON};as=PartialObjectMetadataList;g=meta.k8s.io;v=v1");
    assert_eq!(admin.send("GET", SECRETS, &[("accept", &partial)], b"").await.code, 500);
}

const NOTES: &str = "/apis/lists.example.org/v1/namespaces/default/notes";
const TABLE: &str = ";as=Table;g=meta.k8s.io;v=v1";
const METADATA: &str = ";as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";

/// Creates 100 custom objects of 8 kB, whose `status` gets its default only when they are read.
async fn create_notes(client: &Client) {
    let schema = json!({"type": "object", "properties": {
        "text": {"type": "string"},
        "status": {"type": "string", "default": "new"},
    }});
    let version = json!({
        "name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema},
        "subresources": {"status": {}},
        "additionalPrinterColumns": [{"name": "Text", "type": "string", "jsonPath": ".text"}],
    });
    let definition = json!({"metadata": {"name": "notes.lists.example.org"}, "spec": {
        "group": "lists.example.org", "scope": "Namespaced", "names": {"plural": "notes", "kind": "Note"},
        "versions": [version],
    }});
    define(client, &definition, NOTES).await;

    for number in 0..100 {
        // YAML folds the one string, and writes the other as a block that keeps its empty lines.
        let note = json!({
            "apiVersion": "lists.example.org/v1", "kind": "Note",
            "metadata": {"name": format!("n{number:03}"), "annotations": {"a": "some words ".repeat(370)}},
            "text": "\"items\":[]\n".repeat(300) + "\n",
        });
        assert_eq!(client.post(NOTES, &note.to_string()).await.code, 201);
    }
}

/// Reads a list, and checks that its length was not known at its start.
async fn streamed(client: &Client, url: &str, accept: &str) -> Vec<u8> {
    let mut body = client.open("GET", url, &[("accept", accept)], b"").await.into_body();
    assert_eq!(http_body::Body::size_hint(&body).exact(), None, "{url} {accept} was encoded as a whole");

    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        bytes.extend(frame.expect("no error").into_data().expect("data"));
    }
    bytes
}

/// Checks a large list in every text format against its items, which are read in pages too small to be streamed.
async fn check_every_format(client: &Client, url: &str) {
    for (shape, member) in [("", "items"), (METADATA, "items"), (TABLE, "rows")] {
        let accept = format!("{JSON}{shape}");
        let mut expected = Vec::new();
        let mut token = String::new();
        loop {
            let page = format!("{url}?limit=10&continue={token}");
            let page = client.send("GET", &page, &[("accept", &accept)], b"").await.json();
            expected.extend(page[member].as_array().expect("items").iter().cloned().map(without_cells));
            token = page["metadata"]["continue"].as_str().unwrap_or_default().to_owned();
            if token.is_empty() {
                break;
            }
        }
        let items = |json: &[u8]| {
            let list: serde_json::Value = serde_json::from_slice(json).expect("JSON");
            Vec::from_iter(list[member].as_array().expect("items").iter().cloned().map(without_cells))
        };

        let compact = streamed(client, url, &accept).await;
        assert!(items(&compact) == expected, "{url} {accept}");

        let indented = streamed(client, &format!("{url}?pretty=1"), &accept).await;
        let mut compacted = Vec::new();
        text::compact(&mut compacted, &indented);
        let mut indented_again = Vec::new();
        text::indent(&mut indented_again, &compacted);
        assert!(items(&indented) == expected && indented_again == indented, "{url} {accept}, indented");

        let as_yaml = streamed(client, url, &format!("application/yaml{shape}")).await;
        let tree = yaml::decode_untyped(&as_yaml).expect("YAML").object;
        let mut as_json = Vec::new();
        coffer_types::codec::json::encode_untyped(&tree, &mut as_json);
        let mut in_one_piece = Vec::new();
        yaml::encode_untyped(&tree, &mut in_one_piece);
        assert!(items(&as_json) == expected && in_one_piece == as_yaml, "{url} {accept}, as YAML");
    }
}

/// Keeps only the name among the cells of a row, because its age changes between two requests.
fn without_cells(mut item: serde_json::Value) -> serde_json::Value {
    if let Some(cells) = item.get_mut("cells").and_then(|cells| cells.as_array_mut()) {
        cells.truncate(1);
    }
    item
}

#[tokio::test]
async fn custom_objects_are_streamed_in_every_format() {
    let api = server().await;
    let client = Client::new(&api);
    create_notes(&client).await;

    check_every_format(&client, NOTES).await;
    let list = client.get(NOTES).await.json();
    assert_eq!(list["items"][99]["status"], "new");
    assert_eq!(list["items"][99], client.get(&format!("{NOTES}/n099")).await.json());
}

#[tokio::test]
async fn built_in_kinds_are_streamed_in_every_format_even_if_they_are_stored_as_another() {
    let api = server().await;
    let client = Client::new(&api);
    let events = "/api/v1/namespaces/default/events";
    for number in 0..100 {
        let event = json!({
            "metadata": {"name": format!("e{number:03}"), "annotations": {"a": "some words ".repeat(370)}},
            "involvedObject": {"kind": "Pod", "namespace": "default", "name": "p"},
        });
        assert_eq!(client.post(events, &event.to_string()).await.code, 201);
    }

    check_every_format(&client, events).await;
    check_every_format(&client, "/apis/events.k8s.io/v1/namespaces/default/events").await;
}

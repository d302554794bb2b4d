//! Cached documents follow the CRDs, and a deleted CRD leaves nothing behind.

use serde_json::{Value, json};

use crate::support::{Client, define, eventually, server};

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const DOCUMENTS: [&str; 2] = ["/openapi/v2", "/openapi/v3/apis/example.com/v1"];

fn definition(kind: &str, field: &str) -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {field: {"type": "string"}}}});
    let version = json!({"name": "v1", "served": true, "storage": true, "schema": schema});
    let names = json!({"plural": format!("{kind}s"), "kind": kind.to_uppercase()});
    let spec = json!({"group": "example.com", "scope": "Cluster", "names": names, "versions": [version]});
    json!({"metadata": {"name": format!("{kind}s.example.com")}, "spec": spec})
}

#[tokio::test]
async fn a_document_changes_with_the_spec_of_a_crd() {
    let api = server().await;
    let client = Client::new(&api);
    define(&client, &definition("lamp", "lampField"), "/apis/example.com/v1/lamps").await;
    define(&client, &definition("door", "oldField"), "/apis/example.com/v1/doors").await;
    let doors = format!("{DEFINITIONS}/doors.example.com");
    let tag = client.get("/openapi/v2").await.header("etag").to_owned();
    let status_with_tag =
        async || client.send("GET", "/openapi/v2", &[("if-none-match", &tag)], b"").await.code;
    for url in DOCUMENTS {
        assert!(client.get(url).await.text.contains("oldField"));
    }

    assert_eq!(client.patch(&doors, "merge", r#"{"metadata":{"labels":{"a":"b"}}}"#).await.code, 200);
    assert_eq!(status_with_tag().await, 304);

    assert_eq!(client.patch(&doors, "merge", &definition("door", "newField").to_string()).await.code, 200);
    for url in DOCUMENTS {
        let changed = eventually(&client, url, |answer| answer.text.contains("newField")).await;
        assert!(!changed.text.contains("oldField") && changed.text.contains("lampField"));
        assert!(changed.json()["paths"]["/apis/example.com/v1/doors"].is_object());
    }
    assert_eq!(status_with_tag().await, 200);
}

#[tokio::test]
async fn a_cache_keeps_the_formats_of_openapi_apart() {
    let api = server().await;
    for url in ["/openapi/v2", "/openapi/v3/api/v1"] {
        let answer = Client::new(&api).get(url).await;
        assert!(answer.headers.get_all("vary").iter().any(|field| field == "Accept"), "{url}");
    }
}

#[tokio::test]
async fn a_deleted_crd_is_in_no_document_and_no_metric() {
    let api = server().await;
    let client = Client::new(&api);
    define(&client, &definition("lamp", "a"), "/apis/example.com/v1/lamps").await;
    define(&client, &definition("porthole", "a"), "/apis/example.com/v1/portholes").await;
    let object = r#"{"apiVersion":"example.com/v1","kind":"PORTHOLE","metadata":{"name":"a"}}"#;
    assert_eq!(client.post("/apis/example.com/v1/portholes", object).await.code, 201);
    let watch = client.open("GET", "/apis/example.com/v1/portholes?watch=1", &[], b"").await;
    let urls = [DOCUMENTS, ["/apis/example.com/v1", "/metrics"]].concat();
    for url in &urls {
        assert!(client.get(url).await.text.contains("portholes"), "{url}");
    }

    assert_eq!(client.delete(&format!("{DEFINITIONS}/portholes.example.com"), "").await.code, 200);
    eventually(&client, "/apis/example.com/v1", |answer| !answer.text.contains("portholes")).await;
    drop(watch);

    for url in &urls {
        eventually(&client, url, |answer| {
            answer.text.contains("lamps") && !answer.text.contains("portholes")
        })
        .await;
    }
}

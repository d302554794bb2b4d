//! A request for one resource never reaches another whose name starts alike, whatever its namespace (CVE-2022-3162).

use serde_json::{Value, json};

use crate::support::{Answer, Client, Events, eventually, server};

const GROUP: &str = "/apis/example.org/v1";

async fn define(client: &Client, plural: &str, kind: &str) {
    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.example.org")},
        "spec": {"group": "example.org", "scope": "Namespaced", "names": {"plural": plural, "kind": kind},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}]},
    });
    let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let created = client.post(definitions, &definition.to_string()).await;
    assert_eq!(created.code, 201, "{}", created.text);
    eventually(client, &format!("{GROUP}/{plural}"), |answer| answer.code == 200).await;
}

async fn create(client: &Client, plural: &str, kind: &str, namespace: &str, name: &str) {
    let object = json!({"apiVersion": "example.org/v1", "kind": kind, "metadata": {"name": name}});
    let created = client.post(&format!("{GROUP}/namespaces/{namespace}/{plural}"), &object.to_string()).await;
    assert_eq!(created.code, 201, "{}", created.text);
}

/// Returns the sorted names in a list or in the events of a watch, and none if the request was rejected.
fn names(answer: &Answer) -> Vec<String> {
    if answer.code != 200 {
        // A namespace that forms an invalid key gets a 500, as upstream.
        assert!((400..=500).contains(&answer.code), "{} {}", answer.code, answer.text);
        return Vec::new();
    }
    let documents: Vec<Value> =
        answer.text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    let items = documents.iter().flat_map(|document| match document.get("items") {
        Some(items) => items.as_array().cloned().unwrap_or_default(),
        // A rejected watch has an error as its only event.
        None if document["type"] == "ERROR" && document["object"]["kind"] == "Status" => Vec::new(),
        None => vec![document["object"].clone()],
    });
    let mut names: Vec<String> =
        items.map(|item| item["metadata"]["name"].as_str().expect("a name").to_owned()).collect();
    names.sort();
    names
}

#[tokio::test]
async fn no_namespace_reaches_a_sibling_resource() {
    let api = server().await;
    let client = Client::new(&api);
    let kinds = [("widgets", "Widget"), ("widgetsx", "WidgetX")];
    for (plural, kind) in kinds {
        define(&client, plural, kind).await;
    }
    for namespace in ["other", "x"] {
        let namespace = json!({"metadata": {"name": namespace}}).to_string();
        assert_eq!(client.post("/api/v1/namespaces", &namespace).await.code, 201);
    }
    let object_name = |plural: &str, namespace: &str| format!("{plural}-in-{namespace}");
    for (plural, kind) in kinds {
        for namespace in ["default", "other", "x"] {
            create(&client, plural, kind, namespace, &object_name(plural, namespace)).await;
        }
    }
    let secret =
        client.post("/api/v1/namespaces/default/secrets", r#"{"metadata":{"name":"foreign"}}"#).await;
    assert_eq!(secret.code, 201);

    let hostile = [
        "..",
        ".",
        "",
        "%2e%2e",
        "%2E%2E",
        "%2e",
        "a%2fb",
        "a%2Fb",
        "a/b",
        "..%2f",
        "%2e%2e%2fwidgetsx",
        "..%2fwidgetsx%2fdefault",
        "../widgetsx/default",
        "x%2f",
        "%2f",
        "%00",
        "default%00",
        "x/../default",
        "%2e%2e%2f%2e%2e%2fsecrets%2fdefault",
        "%252e%252e",
        "%ff",
        "default%2f..",
    ];
    for (plural, _) in kinds {
        let everywhere: Vec<String> =
            ["default", "other", "x"].iter().map(|namespace| object_name(plural, namespace)).collect();
        for query in ["", "?watch=1&timeoutSeconds=1", "?limit=1000&resourceVersion=0"] {
            // Across all namespaces and in one, the result has exactly the objects of this resource.
            let all = client.get(&format!("{GROUP}/{plural}{query}")).await;
            assert_eq!(names(&all), everywhere, "{plural} {query}: {}", all.text);
            let one = client.get(&format!("{GROUP}/namespaces/x/{plural}{query}")).await;
            assert_eq!(names(&one), [object_name(plural, "x")], "{plural} {query}: {}", one.text);

            for namespace in hostile {
                // An empty namespace means all namespaces, still for this resource only.
                let expected = if namespace.is_empty() { everywhere.clone() } else { Vec::new() };
                let url = format!("{GROUP}/namespaces/{namespace}/{plural}{query}");
                let answer = client.get(&url).await;
                assert_eq!(names(&answer), expected, "{url}: {}", answer.text);
                let url = format!("{GROUP}/watch/namespaces/{namespace}/{plural}?timeoutSeconds=1");
                if query.is_empty() {
                    let answer = client.get(&url).await;
                    assert_eq!(names(&answer), expected, "{url}: {}", answer.text);
                }
            }
        }
    }
}

#[tokio::test]
async fn an_open_watch_gets_no_events_of_a_sibling() {
    let api = server().await;
    let client = Client::new(&api);
    define(&client, "widgets", "Widget").await;
    define(&client, "widgetsx", "WidgetX").await;
    let list = client.get(&format!("{GROUP}/widgets")).await.json();
    let version = list["metadata"]["resourceVersion"].as_str().expect("a version").to_owned();
    let url = format!("{GROUP}/widgets?watch=1&resourceVersion={version}");
    let mut events = Events::new(client.open("GET", &url, &[], b"").await);
    create(&client, "widgetsx", "WidgetX", "default", "foreign").await;
    create(&client, "widgets", "Widget", "default", "own").await;
    // Events are ordered, so the sibling's would come first.
    assert_eq!(events.next().await.expect("an event")["object"]["metadata"]["name"], "own");
    api.shutdown();
    assert_eq!(events.next().await, None);
}

//! What reads and watches return after each kind of change to a CRD, compared with kube-apiserver.

use std::path::Path;
use std::time::Duration;

use coffer_sim::peers::{block_on, client};
use futures::stream::BoxStream;
use futures::{AsyncBufReadExt as _, StreamExt as _};
use kube::Client;
use serde_json::{Value, json};

use super::{DEFINITIONS, JSON, MERGE, PATCH, TABLE};
use crate::upstream::both;

/// The limit on each wait for the server, which is generous for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

const VERSIONS: [&str; 2] = ["v1", "v2"];

/// Fields that differ from run to run, or whose wording is each server's own.
const MASKED: [&str; 6] = ["uid", "resourceVersion", "creationTimestamp", "time", "message", "description"];

#[test]
fn after_each_change_of_a_crd_reads_and_resumed_watches_equal_those_of_kube_apiserver() {
    let (theirs, ours) = both("crd-changes", |kubeconfig| block_on(observe(kubeconfig)));

    assert_eq!(theirs.len(), ours.len());
    for (theirs, ours) in theirs.iter().zip(&ours) {
        assert_eq!(theirs, ours);
    }
    let expired = theirs.iter().filter(|(_, response)| response["object"]["code"] == 410);
    assert_eq!(expired.count(), changes().len() * VERSIONS.len() * 2);
}

fn definition() -> Value {
    let version = |name: &str| {
        let fields = json!({"color": {"type": "string"}, "note": {"type": "string"}});
        let schema =
            json!({"type": "object", "properties": {"spec": {"type": "object", "properties": fields}}});
        json!({
            "name": name, "served": true, "storage": name == "v1", "schema": {"openAPIV3Schema": schema},
            "additionalPrinterColumns": [{"name": "Color", "type": "string", "jsonPath": ".spec.color"}],
        })
    };
    json!({"metadata": {"name": "kites.changes.example.org"}, "spec": {
        "group": "changes.example.org", "scope": "Cluster", "names": {"plural": "kites", "kind": "Kite"},
        "versions": VERSIONS.map(version),
    }})
}

/// The changes in their order, each as a JSON patch of the CRD.
fn changes() -> Vec<(&'static str, Value)> {
    let field = |version: usize, name: &str| {
        format!("/spec/versions/{version}/schema/openAPIV3Schema/properties/spec/properties/{name}")
    };
    let add = |path: String, value: Value| json!({"op": "add", "path": path, "value": value});
    let size = |default: u32| json!({"type": "integer", "default": default});
    let column = json!({"name": "Size", "type": "integer", "jsonPath": ".spec.size"});
    let storage =
        |version: usize, is_stored: bool| add(format!("/spec/versions/{version}/storage"), json!(is_stored));
    vec![
        ("new-default", json!([add(field(0, "size"), size(3)), add(field(1, "size"), size(4))])),
        ("other-default", json!([add(field(0, "size"), size(5))])),
        ("removed-field", json!([{"op": "remove", "path": field(1, "note")}])),
        ("new-column", json!([add("/spec/versions/0/additionalPrinterColumns/-".to_owned(), column)])),
        ("storage-version", json!([storage(0, false), storage(1, true)])),
        ("restored-field", json!([add(field(1, "note"), json!({"type": "string"}))])),
    ]
}

async fn observe(kubeconfig: &Path) -> Vec<(String, Value)> {
    let mut scenario = Scenario { client: client(kubeconfig).await, observed: Vec::new() };
    let crd = format!("{DEFINITIONS}/kites.changes.example.org");
    scenario.send("POST", DEFINITIONS, JSON, &definition()).await;

    for (name, patch) in changes() {
        // Reading before the change fills the server's caches of objects and events.
        let start = scenario.revision().await;
        scenario.create(&format!("before-{name}")).await;
        scenario.read_and_resume(&format!("before {name}"), &start).await;
        let mut open = scenario.watch("v1", JSON, &scenario.revision().await).await;

        scenario.send("PATCH", &crd, PATCH, &patch).await;
        assert_eq!(next(&mut open).await, None, "{name} ends an open watch");

        let relisted = scenario.revision().await;
        scenario.read_and_resume(&format!("from before {name}"), &start).await;
        scenario.create(&format!("after-{name}")).await;
        scenario.read_and_resume(&format!("from after {name}"), &relisted).await;
    }

    let mut open = scenario.watch("v1", JSON, &scenario.revision().await).await;
    scenario.send("PATCH", &crd, MERGE, &json!({"metadata": {"labels": {"a": "b"}}})).await;
    for name in ["first", "second"] {
        scenario.create(name).await;
        let event = next(&mut open).await.expect("a new label of the CRD ends no watch");
        scenario.record(format!("{name} after a new label"), event);
    }
    scenario.observed
}

struct Scenario {
    client: Client,
    observed: Vec<(String, Value)>,
}

impl Scenario {
    /// Records a list, a Table and a get in each version, and the first event of each watch from `revision`.
    async fn read_and_resume(&mut self, when: &str, revision: &str) {
        for version in VERSIONS {
            for accept in [JSON, TABLE] {
                let list = self.get(&kites(version), accept).await;
                self.record(format!("{when}: list {version} {accept}"), list);

                let oldest = self.get(&format!("{}/before-new-default", kites(version)), accept).await;
                self.record(format!("{when}: get {version} {accept}"), oldest);

                let event = next(&mut self.watch(version, accept, revision).await).await.expect("an event");
                self.record(format!("{when}: watch {version} {accept}"), event);
            }
        }
    }

    fn record(&mut self, title: String, mut response: Value) {
        mask(&mut response);
        self.observed.push((title, response));
    }

    async fn create(&self, name: &str) {
        let kite = json!({
            "apiVersion": "changes.example.org/v1", "kind": "Kite", "metadata": {"name": name},
            "spec": {"color": "red", "note": "kept"},
        });
        self.send("POST", &format!("{}?fieldManager=test", kites("v1")), JSON, &kite).await;
    }

    /// The present revision, once the watch cache of every version is filled.
    async fn revision(&self) -> String {
        self.get(&kites("v2"), JSON).await;
        let list = self.get(&kites("v1"), JSON).await;
        list["metadata"]["resourceVersion"].as_str().expect("a revision").to_owned()
    }

    async fn send(&self, method: &str, path: &str, media_type: &str, body: &Value) {
        let request = http::Request::builder().method(method).uri(path).header("content-type", media_type);
        let request = request.body(body.to_string().into_bytes()).expect("a request");
        self.client.request_text(request).await.expect(path);
    }

    /// Repeats a GET while the resource is not yet served, or its cache is being filled.
    async fn get(&self, path: &str, accept: &str) -> Value {
        let repeat = async {
            loop {
                match self.client.request(get(path, accept)).await {
                    Err(kube::Error::Api(status)) if matches!(status.code, 404 | 429) => {}
                    response => return response.expect(path),
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, repeat).await.expect(path)
    }

    async fn watch(&self, version: &str, accept: &str, revision: &str) -> BoxStream<'static, Value> {
        let path = format!("{}?watch=1&resourceVersion={revision}", kites(version));
        let lines = self.client.request_stream(get(&path, accept)).await.expect("a watch").lines();
        lines.map(|line| serde_json::from_str(&line.expect("a line")).expect("an event")).boxed()
    }
}

fn kites(version: &str) -> String {
    format!("/apis/changes.example.org/{version}/kites")
}

fn get(path: &str, accept: &str) -> http::Request<Vec<u8>> {
    http::Request::get(path).header("accept", accept).body(Vec::new()).expect("a request")
}

async fn next(watch: &mut BoxStream<'static, Value>) -> Option<Value> {
    tokio::time::timeout(TIMEOUT, watch.next()).await.expect("an event, or the end of the watch")
}

fn mask(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(mask),
        Value::Object(members) => {
            for (name, member) in members {
                if MASKED.contains(&name.as_str()) {
                    *member = "MASKED".into();
                }
                mask(member);
            }
        }
        _ => {}
    }
}

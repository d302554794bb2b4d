//! Every kind, in every encoding and version that a kube-apiserver may have stored it in.
//!
//! The objects and their keys are those of Kubernetes' own TestEtcdStoragePath. After an empty patch, a server writes
//! the object only if it would store other bytes. So the revisions show whether two servers agree.

use std::collections::BTreeSet;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_sim::peers::{ApiserverOptions, Coffer, Etcd, KubeApiserver, client, program, run};
use coffer_types::codec::{json, stored};
use coffer_types::meta::split_api_version;
use coffer_types::schema;
use kube::Client;
use serde_json::{Value, json};

use crate::quiet;

const NAMESPACE: &str = "etcdstoragepathtestnamespace";

/// The resources that kube-apiserver serves and Coffer does not. COMPATIBILITY.md lists them.
const NOT_SERVED: [&str; 2] = ["clustertrustbundles", "podcertificaterequests"];

/// Encrypts every resource. Events have a key of their own, which must be used whichever API group writes them.
const ENCRYPT_ALL: &str = "\
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: [events]
  providers: [{aesgcm: {keys: [{name: events, secret: MTEyMzQ1Njc4OWFiY2RlZg==}]}}]
- resources: ['*.*']
  providers: [{aesgcm: {keys: [{name: all, secret: MDEyMzQ1Njc4OWFiY2RlZg==}]}}]
";

/// Runs the peer `stored`, which is built on upstream's libraries, and returns its lines of JSON.
fn upstream(arguments: &[&str]) -> Vec<Value> {
    let output = run(Command::new(program("stored")).args(arguments));
    assert_eq!(output.code, 0, "{}", output.stderr);
    output.stdout.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

fn text(value: &Value) -> &str {
    value.as_str().expect("text")
}

async fn call(client: &Client, method: &str, path: &str, body: &Value) -> Result<Value, String> {
    let media = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
    let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
    let request = http::Request::builder().method(method).uri(path).header("content-type", media).body(body);
    client.request(request.expect("a request")).await.map_err(|error| format!("{method}: {error}"))
}

/// Follows upstream's TestEtcdStoragePath and TestEncryptAll. One server creates an object of each kind, and the other
/// must read it and would store the same bytes.
async fn every_kind(media: &str, coffer_creates: bool) {
    let etcd = Etcd::start();
    let file = etcd.directory().join("encryption.yaml");
    std::fs::write(&file, ENCRYPT_ALL).expect("written");
    let more = [format!("--storage-media-type={media}")];
    let options = ApiserverOptions { encryption: Some(&file), more: &more, ..ApiserverOptions::default() };
    let apiserver = KubeApiserver::start(&etcd, &options);
    let coffer = Coffer::apiserver(quiet, &etcd, apiserver.pki(), &options);
    let theirs = client(apiserver.kubeconfig()).await;
    let ours = client(coffer.kubeconfig()).await;
    let (writer, reader) = if coffer_creates { (&ours, &theirs) } else { (&theirs, &ours) };
    coffer.kubectl().ok(&["create", "namespace", NAMESPACE]);

    let mut cases = upstream(&["paths", NAMESPACE]);
    // Admission policies and webhooks come last, so that they do not affect the other objects.
    cases.sort_by_key(|case| (text(&case["apiVersion"]).starts_with("admission"), case["key"].to_string()));

    let mut failures = String::new();
    let mut checked = 0;
    for case in &cases {
        let version = text(&case["apiVersion"]);
        let resource = text(&case["resource"]);
        let key = text(&case["key"]);
        let root = if version == "v1" { "api" } else { "apis" };
        let scope = if key.contains(NAMESPACE) { format!("namespaces/{NAMESPACE}/") } else { String::new() };
        let collection = format!("/{root}/{version}/{scope}{resource}");
        if NOT_SERVED.contains(&resource) || call(&theirs, "GET", &collection, &Value::Null).await.is_err() {
            continue;
        }

        checked += 1;
        if let Err(failure) = one_kind(writer, reader, &collection, &case["object"]).await {
            failures += &format!("{collection}: {failure}\n");
        }
        let prefix = format!("k8s:enc:aesgcm:v1:{}:", if resource == "events" { "events" } else { "all" });
        if !etcd.value(key).starts_with(prefix.as_bytes()) {
            failures += &format!("{key} does not begin with {prefix}\n");
        }
    }

    assert!(failures.is_empty() && 55 < checked, "of {checked}:\n{failures}");
    let audit = coffer.ask(&["audit", "--api-server"]);
    assert_eq!(audit.code, 0, "{}{}", audit.stdout, audit.stderr);
}

/// Creates the object through `writer`, and checks that both servers return and would store the same.
async fn one_kind(writer: &Client, reader: &Client, collection: &str, object: &Value) -> Result<(), String> {
    call(writer, "POST", collection, object).await?;
    let name = text(&object["metadata"]["name"]);
    let path = format!("{collection}/{name}");
    let nothing = json!({});
    let list = format!("{collection}?fieldSelector=metadata.name%3D{name}");

    let mut last = String::new();
    // A controller may write in between, so this retries. Each round starts with the writer's bytes, so that a real
    // difference shows in every round.
    for _ in 0..10 {
        let written = call(writer, "PATCH", &path, &nothing).await?;
        let rewritten = call(reader, "PATCH", &path, &nothing).await?;
        let listed = call(writer, "GET", &list, &Value::Null).await?["items"].take();
        let relisted = call(reader, "GET", &list, &Value::Null).await?["items"].take();
        if written == rewritten && listed == relisted {
            return Ok(());
        }
        last = if listed == relisted {
            format!("\n  {written}\n  {rewritten}")
        } else {
            format!("\n  {listed}\n  {relisted}")
        };
    }
    Err(last)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_is_stored_as_upstream_stores_it_in_protobuf() {
    every_kind("application/vnd.kubernetes.protobuf", true).await;
}

#[test]
fn what_was_stored_in_other_encodings_is_read_and_migrated() {
    let etcd = Etcd::start();
    let more = ["--storage-media-type=application/yaml".to_owned()];
    let gates = Some("CBORServingAndStorage=true");
    let apiserver = KubeApiserver::start(
        &etcd,
        &ApiserverOptions { more: &more, feature_gates: gates, ..Default::default() },
    );
    let theirs = apiserver.kubectl();
    theirs.apply(crate::migrate::DEFINITION);
    theirs.ok(&["wait", "--for=condition=Established", "crd/widgets.example.com"]);

    let metadata = json!({"name": "a", "labels": {"a": "b"}});
    let spec = json!([null, true, -1, 9_007_199_254_740_993_i64, 1.5, 0.1, "ü", {}]);
    theirs.apply(
        &json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": metadata, "spec": spec})
            .to_string(),
    );
    theirs.apply(
        &json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": {"k": "dg=="}})
            .to_string(),
    );

    let first_bytes = || {
        ["example.com/widgets/a", "secrets/default/a"].map(|key| etcd.value(&format!("/registry/{key}"))[0])
    };
    // CBOR starts with a tag, and YAML with `apiVersion`.
    assert_eq!(first_bytes(), [0xd9, b'a']);

    let coffer = Coffer::apiserver(quiet, &etcd, apiserver.pki(), &ApiserverOptions::default());
    let ours = coffer.kubectl();
    let get = ["get", "secrets,widgets", "-l", "a=b", "-o", "json"];
    assert_eq!(ours.ok(&get), theirs.ok(&get));
    assert!(ours.ok(&get[..4]).contains("Opaque"));

    let inspection = coffer.ask(&["inspect", "--api-server", "/registry/secrets/default/a"]).stdout;
    assert!(
        inspection.contains("v1 Secret default/a (YAML)") && inspection.contains(" 1 bytes"),
        "{inspection}"
    );
    assert_eq!(coffer.ask(&["keys", "migrate", "secrets", "widgets"]).code, 0);
    // JSON starts with a brace, and protobuf with `k8s`.
    assert_eq!(first_bytes(), *b"{k");
    assert_eq!(ours.ok(&get), theirs.ok(&get));
}

#[test]
fn older_versions_are_read_as_upstream_reads_them_or_refused() {
    let mut read = 0;
    let mut rejected = BTreeSet::new();
    let mut failures = String::new();
    for case in upstream(&["versions"]) {
        let expected = &case["read"];
        let (group, version) = split_api_version(text(&expected["apiVersion"]));
        let Some(kind) = schema::lookup(group, version, text(&expected["kind"])) else { continue };
        let older = format!("{group}/{}", text(&expected["metadata"]["name"]));
        let Ok(object) = stored::decode(kind, &STANDARD.decode(text(&case["stored"])).expect("base64"))
        else {
            rejected.insert(older);
            continue;
        };

        let mut found = Vec::new();
        json::encode(kind.message, &object, &mut found);
        let found: Value = serde_json::from_slice(&found).expect("JSON");
        if found != *expected {
            failures += &format!("{older}\n  {expected}\n  {found}\n");
        }
        read += 1;
    }

    assert!(failures.is_empty() && 25 < read, "of {read}:\n{failures}");
    rejected.retain(|version| !version.contains("alpha"));
    // COMPATIBILITY.md lists these versions.
    let expected = [
        "apps/v1beta1",
        "apps/v1beta2",
        "certificates.k8s.io/v1beta1",
        "discovery.k8s.io/v1beta1",
        "events.k8s.io/v1beta1",
        "flowcontrol.apiserver.k8s.io/v1beta1",
        "flowcontrol.apiserver.k8s.io/v1beta2",
        "flowcontrol.apiserver.k8s.io/v1beta3",
        "networking.k8s.io/v1beta1",
        "policy/v1beta1",
        "resource.k8s.io/v1beta1",
    ];
    assert_eq!(Vec::from_iter(rejected), expected);
}

/// CI has every kind in protobuf, and a migration from other encodings.
mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn every_kind_is_stored_as_upstream_stores_it_in_json() {
        every_kind("application/json", false).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn every_kind_is_stored_as_upstream_stores_it_in_yaml() {
        every_kind("application/yaml", false).await;
    }
}

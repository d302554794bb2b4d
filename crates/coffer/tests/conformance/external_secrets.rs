//! The External Secrets Operator itself, unmodified, on coffer.
//!
//! `COFFER_EXTERNAL_SECRETS` names the sources of the version that the peers are built from.

mod manifests;

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use coffer_sim::peers::{
    ApiserverOptions, Coffer, Etcd, KubeApiserver, Kubectl, Pki, Process, free_port, program,
};
use serde_json::{Map, Value};

use crate::quiet;

/// The number of specs in the test suite of ESO's controller.
const SPECS: u64 = 96;
/// The limit on the suite, and on each round of syncs.
const TIMEOUT: Duration = Duration::from_secs(900);

/// The directory of ESO's source code.
fn sources() -> PathBuf {
    let named = std::env::var_os("COFFER_EXTERNAL_SECRETS");
    PathBuf::from(named.expect("COFFER_EXTERNAL_SECRETS is set by `cargo xtask conformance operator`"))
}

#[test]
#[expect(clippy::print_stderr, reason = "a long run tells what it did")]
fn its_controllers_own_suite_passes() {
    let directory = tempfile::tempdir().expect("a directory");
    let pki = Pki::create(&directory.path().join("pki"));
    let etcd = Etcd::start();
    let coffer = Coffer::apiserver(quiet, &etcd, &pki, &ApiserverOptions::default());

    let report = directory.path().join("report.json");
    let mut command = Command::new(program("external-secrets.test"));
    command
        .arg(format!("-ginkgo.json-report={}", report.display()))
        .args(["-ginkgo.no-color", "-test.timeout=14m"])
        // The suite finds its CRDs relative to its source directory.
        .current_dir(sources().join("pkg/controllers/externalsecret"))
        .env("USE_EXISTING_CLUSTER", "true")
        .env("KUBECONFIG", coffer.kubeconfig());

    let started = Instant::now();
    let mut suite = Process::start("suite", &mut command, directory.path());
    let code = loop {
        if let Some(code) = suite.ended() {
            break code;
        }
        assert!(started.elapsed() < TIMEOUT, "the suite still runs:\n{}", end(&suite.log()));
        std::thread::sleep(Duration::from_millis(100));
    };

    let report = std::fs::read(&report).ok().and_then(|report| serde_json::from_slice::<Value>(&report).ok());
    let report = report.unwrap_or_else(|| panic!("no report, exit code {code}:\n{}", end(&suite.log())));
    let specs = report[0]["SpecReports"].as_array().expect("specs");
    let specs = specs.iter().filter(|spec| spec["LeafNodeType"] == "It");
    let mut passed = 0;
    let mut failures = String::new();
    for spec in specs {
        match spec["State"].as_str() {
            Some("passed") => passed += 1,
            state => {
                let text = &spec["LeafNodeText"];
                let failure = &spec["Failure"]["Message"];
                write!(failures, "{text}: {state:?}: {failure}\n\n").expect("a text");
            }
        }
    }

    eprintln!("{passed} specs passed in {:?}", started.elapsed());
    assert!(failures.is_empty(), "{failures}");
    assert_eq!((passed, code), (SPECS, 0));
}

#[test]
fn five_hundred_external_secrets_end_as_on_kube_apiserver() {
    let directory = tempfile::tempdir().expect("a directory");
    let pki = Pki::create(&directory.path().join("pki"));
    let etcd = Etcd::start();
    let other = Etcd::start();
    let coffer = Coffer::apiserver(quiet, &etcd, &pki, &ApiserverOptions::default());
    let upstream = KubeApiserver::start(&other, &ApiserverOptions::default());
    let ours = sync_twice("coffer", &coffer.kubectl(), coffer.kubeconfig());
    let theirs = sync_twice("kube-apiserver", &upstream.kubectl(), upstream.kubeconfig());

    assert_eq!(ours.len(), theirs.len());
    for (kind, objects) in &ours {
        // `target-7` comes from the kubernetes provider. Its value is `su7`, and its key is the word of the round.
        if let Some(word) = kind.strip_suffix(": secrets") {
            assert_eq!(objects.len(), manifests::COUNT);
            assert_eq!(objects["target-7"]["data"], serde_json::json!({ word: "c3U3" }));
        }
    }

    let mut differences = String::new();
    for ((kind, ours), (_, theirs)) in ours.iter().zip(&theirs) {
        for name in ours.keys().chain(theirs.keys().filter(|name| !ours.contains_key(*name))) {
            let absent = Value::Null;
            let (ours, theirs) = (ours.get(name).unwrap_or(&absent), theirs.get(name).unwrap_or(&absent));
            if ours != theirs {
                writeln!(differences, "{kind} {name}\nkube-apiserver {theirs}\ncoffer {ours}\n")
                    .expect("a text");
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.chars().take(20_000).collect::<String>());
}

/// A label such as `first: secrets`, and the objects of that round and kind by name, with volatile fields masked.
type Objects = (String, Map<String, Value>);

/// Lets ESO sync five hundred ExternalSecrets and then an edit of each, and returns the objects after both rounds.
#[expect(clippy::print_stderr, reason = "a long run tells what it did")]
fn sync_twice(server: &str, kubectl: &Kubectl, kubeconfig: &Path) -> Vec<Objects> {
    let bundle = std::fs::read_to_string(sources().join("deploy/crds/bundle.yaml")).expect("the definitions");
    run_with_manifests(kubectl, &["apply", "--server-side", "-f", "-"], &bundle);
    kubectl.ok(&["wait", "crd", "--all", "--for=condition=Established", "--timeout=60s"]);
    run_with_manifests(kubectl, &["create", "-f", "-"], manifests::NAMESPACES);
    run_with_manifests(kubectl, &["create", "-f", "-"], &manifests::sources(kubectl));
    run_with_manifests(kubectl, &["create", "-f", "-"], &manifests::external_secrets("first"));

    let directory = tempfile::tempdir().expect("a directory");
    let mut command = Command::new(program("external-secrets"));
    // Keep the default of one worker, because two would race on the fake provider's map.
    command.env("KUBECONFIG", kubeconfig).args([
        format!("--metrics-addr=127.0.0.1:{}", free_port()).as_str(),
        "--client-qps=500",
        "--client-burst=1000",
    ]);
    let mut operator = Process::start("external-secrets", &mut command, directory.path());

    let mut found = Vec::new();
    for word in ["first", "second"] {
        if word == "second" {
            run_with_manifests(kubectl, &["replace", "-f", "-"], &manifests::external_secrets(word));
        }

        let started = Instant::now();
        loop {
            let waiting = unsynced(kubectl);
            if waiting.is_empty() {
                break;
            }
            assert!(
                operator.ended().is_none() && started.elapsed() < TIMEOUT,
                "{server}, {word}: {} wait: {:?}\n{}",
                waiting.len(),
                &waiting[..waiting.len().min(5)],
                end(&operator.log()),
            );
            std::thread::sleep(Duration::from_millis(500));
        }
        eprintln!("{server}, {word}: synced after {:?}", started.elapsed());

        for kind in ["secrets", "externalsecrets", "secretstores"] {
            let objects = objects(kubectl, kind);
            eprintln!("{server}, {word}: {} {kind}", objects.len());
            found.push((format!("{word}: {kind}"), objects));
        }
    }
    operator.terminate();
    found
}

fn run_with_manifests(kubectl: &Kubectl, arguments: &[&str], manifests: &str) {
    let output = kubectl.run_with_input(arguments, manifests);
    assert_eq!(output.code, 0, "kubectl {arguments:?}: {}", output.stderr);
}

/// The last 40 lines of a log.
pub(crate) fn end(log: &str) -> String {
    let lines: Vec<&str> = log.lines().collect();
    lines[lines.len().saturating_sub(40)..].join("\n")
}

/// Describes each ExternalSecret whose status does not show its current generation as synced.
fn unsynced(kubectl: &Kubectl) -> Vec<String> {
    let list = list(kubectl, "externalsecrets");
    assert_eq!(list.len(), manifests::COUNT);
    let synced = |object: &Value| {
        let version = object["status"]["syncedResourceVersion"].as_str().unwrap_or_default();
        let generation = object["metadata"]["generation"].to_string();
        let conditions = object["status"]["conditions"].as_array().cloned().unwrap_or_default();
        version.starts_with(&format!("{generation}-"))
            && conditions
                .iter()
                .any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
    };
    list.iter()
        .filter(|object| !synced(object))
        .map(|object| format!("{} {}", object["metadata"]["name"], object["status"]))
        .collect()
}

fn list(kubectl: &Kubectl, kind: &str) -> Vec<Value> {
    let namespace = format!("--namespace={}", manifests::NAMESPACE);
    let output = kubectl.ok(&["get", kind, &namespace, "-o", "json", "--show-managed-fields"]);
    let list: Value = serde_json::from_str(&output).expect("JSON");
    list["items"].as_array().expect("a list").clone()
}

fn objects(kubectl: &Kubectl, kind: &str) -> Map<String, Value> {
    let owners = list(kubectl, "externalsecrets");
    let named = list(kubectl, kind).into_iter().map(|object| {
        let mut object = with_names_of_owners(&object, &owners);
        mask(&mut object);
        (object["metadata"]["name"].as_str().unwrap_or_default().to_owned(), object)
    });
    named.collect()
}

/// The object with the names of its owners wherever their uids are, in the names of managed fields too.
fn with_names_of_owners(object: &Value, owners: &[Value]) -> Value {
    let mut text = object.to_string();
    for reference in object["metadata"]["ownerReferences"].as_array().into_iter().flatten() {
        let owner = owners.iter().find(|owner| owner["metadata"]["uid"] == reference["uid"]);
        let owner = owner.unwrap_or_else(|| panic!("no ExternalSecret is {reference}"));
        let (uid, name) = (&reference["uid"], &owner["metadata"]["name"]);
        text = text.replace(uid.as_str().expect("a uid"), name.as_str().expect("a name"));
    }
    serde_json::from_str(&text).expect("JSON")
}

/// Replaces the fields that differ between runs, at any depth.
fn mask(object: &mut Value) {
    object["metadata"]["uid"] = Value::String("masked".to_owned());
    mask_fields(object);
}

fn mask_fields(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            for (name, field) in fields {
                match name.as_str() {
                    "resourceVersion" | "creationTimestamp" | "time" | "lastTransitionTime"
                    // These last two fields hold the address and the CA of the server, which is also a store.
                    | "refreshTime" | "url" | "caBundle" => *field = Value::String("masked".to_owned()),
                    // The order of two managers that wrote within one second is arbitrary.
                    "managedFields" => sort(field),
                    _ => {}
                }
                mask_fields(field);
            }
        }
        Value::Array(items) => items.iter_mut().for_each(mask_fields),
        _ => {}
    }
}

fn sort(entries: &mut Value) {
    if let Value::Array(entries) = entries {
        entries.sort_by_key(|entry| {
            format!("{} {} {}", entry["manager"], entry["operation"], entry["subresource"])
        });
    }
}

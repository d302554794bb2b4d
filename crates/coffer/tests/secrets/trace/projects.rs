//! How well references are found among the typical objects of widely used operators.
//!
//! Each Secret in `projects/` lists its users in an annotation. Those lists are model-labelled, from the projects'
//! documentation. The CRDs are generated without schemas, unless `COFFER_PROJECT_CRDS` names a directory with the
//! projects' own.

use std::collections::BTreeMap;
use std::io::Write as _;

use coffer_types::codec::{json, yaml};

use super::*;

const USERS: &str = "test.coffer.dev/users";

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Whether a reported reference names one of a Secret's expected `users`.
fn is_among(reference: &str, users: &[&str]) -> bool {
    let (kind, rest) = reference.split_once('/').expect("KIND/NAME");
    let kind = kind.split('.').next().expect("a kind");
    let name = rest.split(' ').next().expect("a name");
    // If a Secret is found by a label or a derived name, its list names no object, and any reference counts.
    let is_convention = users.iter().any(|it| ["label", "convention"].contains(it));
    users.contains(&format!("{kind}/{name}").as_str()) || is_convention
}

/// Creates the objects of all projects and their CRDs, and returns the objects.
fn install(server: &KubeApiserver) -> Vec<Value> {
    let mut objects: Vec<Value> = Vec::new();
    for file in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/secrets/trace/projects"))
        .expect("the projects")
    {
        for document in yaml::documents(&std::fs::read(file.expect("a file").path()).expect("read")) {
            let mut encoded = Vec::new();
            json::encode_untyped(&document.expect("YAML").object, &mut encoded);
            objects.push(serde_json::from_slice(&encoded).expect("JSON"));
        }
    }
    objects.sort_by_key(|it| it["kind"] != "Namespace");

    let apply = |items: Value| {
        let list = json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string();
        let output =
            server.kubectl().run_with_input(&["apply", "--server-side", "--validate=false", "-f-"], &list);
        assert_eq!(output.code, 0, "{}", output.stderr);
    };
    match std::env::var("COFFER_PROJECT_CRDS") {
        Ok(directory) => drop(server.kubectl().ok(&["create", "--validate=false", "-f", &directory])),
        Err(_) => {
            apply(objects.iter().filter_map(crd_of).collect::<BTreeMap<_, _>>().into_values().collect())
        }
    }
    server.kubectl().ok(&["wait", "--for=condition=Established", "--all", "crd", "--timeout=170s"]);
    apply(json!(objects));
    objects
}

/// Returns the name and the body of a CRD for the object's kind, or `None` if that kind is built in.
fn crd_of(object: &Value) -> Option<(String, Value)> {
    let (group, version) = text(&object["apiVersion"]).split_once('/')?;
    if !group.contains('.')
        || [
            "rbac.authorization.k8s.io",
            "networking.k8s.io",
            "admissionregistration.k8s.io",
            "storage.k8s.io",
        ]
        .contains(&group)
    {
        return None;
    }

    let plural = format!("{}s", text(&object["kind"]).to_lowercase());
    let name = format!("{plural}.{group}");
    let scope = if object["metadata"]["namespace"].is_null() { "Cluster" } else { "Namespaced" };
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let crd = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": name, "annotations": {"api-approved.kubernetes.io": "unapproved"}},
        "spec": {"group": group, "scope": scope, "names": {"kind": object["kind"], "plural": plural},
            "versions": [{"name": version, "served": true, "storage": true, "schema": schema}]}});
    Some((name, crd))
}

/// It measures an accuracy. CI finds each kind of reference.
mod long {
    use super::*;

    #[test]
    fn the_secrets_of_common_operators_have_their_references() {
        let etcd = Etcd::start();
        let server = KubeApiserver::start(&etcd, &ApiserverOptions::default());
        let cluster = Namespace {
            server: &server,
            etcd: &etcd,
            name: "default",
            shares_values: true,
            kubeconfig: server.kubeconfig().into(),
        };

        let objects = install(&server);
        let mut secrets = BTreeMap::<_, Vec<_>>::new();
        for secret in objects.iter().filter(|it| it["kind"] == "Secret") {
            secrets.entry(text(&secret["metadata"]["namespace"])).or_default().push(&secret["metadata"]);
        }

        let mut used = 0;
        let mut references = 0;
        let mut missed = Vec::new();
        let mut wrong = Vec::new();
        for (namespace, secrets) in secrets {
            let names = Vec::from_iter(secrets.iter().map(|it| format!("secret/{}", text(&it["name"]))));
            let output = run(crate::quiet()
                .env("KUBECONFIG", &cluster.kubeconfig)
                .args(["trace", "-ojson", "--skip-source", "--skip-copies", "-n", namespace])
                .args(&names)
                .arg(&names[0]));
            let report: Value = serde_json::from_str(&output.stdout).expect(&output.stderr);
            for item in report["items"].as_array().expect("items") {
                let secret = secrets.iter().find(|it| it["name"] == item["name"]).expect("a Secret");
                let users = Vec::from_iter(text(&secret["annotations"][USERS]).split(',').map(str::trim));
                let (right, others): (Vec<_>, Vec<_>) = rows(&item["references"], &["object", "usage"])
                    .into_iter()
                    .partition(|it| is_among(it, &users));

                let name = format!("{namespace}/{}", text(&item["name"]));
                used += usize::from(users != [""]);
                references += right.len() + others.len();
                if users != [""] && right.is_empty() {
                    missed.push(format!("{name}: {users:?}"));
                }
                wrong.extend(others.iter().map(|it| format!("{name}: {it}")));
            }
        }

        let result =
            format!("{used} Secrets in use, missed: {missed:#?}\n{references} references, false: {wrong:#?}");
        writeln!(std::io::stdout(), "{result}").expect("written");
        // At most 5% of the used Secrets may be missed, and at most 2% of the references may be false.
        assert!(
            100 < used && missed.len() * 100 <= used * 5 && wrong.len() * 100 <= references * 2,
            "{result}"
        );
        cluster.expect("trace -A", 0, &[]);
    }
}

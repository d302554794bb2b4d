//! Generates the CRDs from the typed specs and the provider registry. Only tests compile this module.
//!
//! `cargo xtask generate` writes `deploy/crds` and the embedded copy.

mod structural;

use std::collections::BTreeMap;
use std::path::Path;

use coffer_model::eso::cluster::{self, ClusterExternalSecretSpec, ClusterPushSecretSpec};
use coffer_model::eso::{GROUP, external_secret, generator, push_secret, store};
use coffer_model::rotation_status;
use coffer_providers::registry;
use schemars::JsonSchema;
use serde_json::{Value as Json, json};

/// Name, type and JSONPath of a column of `kubectl get`.
type Column = (&'static str, &'static str, &'static str);
const AGE: Column = ("AGE", "date", ".metadata.creationTimestamp");
const REASON: Column = ("Status", "string", ".status.conditions[?(@.type==\"Ready\")].reason");
const READY: Column = ("Ready", "string", ".status.conditions[?(@.type==\"Ready\")].status");
const LAST_SYNC: Column = ("Last Sync", "date", ".status.refreshTime");

#[derive(Default)]
struct Kind<'a> {
    kind: &'a str,
    description: &'a str,
    short_name: Option<&'a str>,
    spec: Json,
    status: Option<Json>,
    columns: &'a [Column],
    selectable: &'a [&'a str],
}

/// The CRDs of the kinds that are served as `v1`.
fn stable_kinds() -> [Json; 4] {
    let store = |kind, short_name, description| Kind {
        kind,
        description,
        short_name: Some(short_name),
        spec: with_members(schema::<store::Spec>(), "provider", store_schemas()),
        status: Some(schema::<store::Status>()),
        columns: &[AGE, REASON, ("Capabilities", "string", ".status.capabilities"), READY],
        selectable: &[],
    };
    let external_secret = Kind {
        kind: "ExternalSecret",
        description: "Keeps a Secret in sync with values from stores and generators.",
        short_name: Some("es"),
        spec: schema::<external_secret::Spec>(),
        status: Some(schema::<external_secret::Status>()),
        columns: &[
            ("StoreType", "string", ".spec.secretStoreRef.kind"),
            ("Store", "string", ".spec.secretStoreRef.name"),
            ("Refresh Interval", "string", ".spec.refreshInterval"),
            REASON,
            READY,
            LAST_SYNC,
        ],
        selectable: &["secretStoreRef.name", "secretStoreRef.kind", "target.name", "refreshInterval"],
    };
    let cluster_external_secret = Kind {
        kind: "ClusterExternalSecret",
        description: "Creates an ExternalSecret in each selected namespace.",
        short_name: Some("ces"),
        spec: schema::<ClusterExternalSecretSpec>(),
        status: Some(schema::<cluster::ClusterExternalSecretStatus>()),
        columns: &[
            ("Store", "string", ".spec.externalSecretSpec.secretStoreRef.name"),
            ("Refresh Interval", "string", ".spec.refreshTime"),
            READY,
        ],
        selectable: &[],
    };

    [
        external_secret,
        store("SecretStore", "ss", "A connection to a provider, for one namespace."),
        store("ClusterSecretStore", "css", "A connection to a provider, shared by namespaces."),
        cluster_external_secret,
    ]
    .map(|kind| kind.crd(GROUP, "v1"))
}

fn push_kinds() -> [Json; 2] {
    let push_secret = Kind {
        kind: "PushSecret",
        description: "Writes the values of a Secret or a generator to stores.",
        short_name: Some("ps"),
        spec: schema::<push_secret::Spec>(),
        status: Some(schema::<push_secret::Status>()),
        columns: &[AGE, REASON, LAST_SYNC],
        ..Kind::default()
    };
    let cluster_push_secret = Kind {
        kind: "ClusterPushSecret",
        description: "Creates a PushSecret in each selected namespace.",
        spec: schema::<ClusterPushSecretSpec>(),
        status: Some(schema::<cluster::ClusterPushSecretStatus>()),
        columns: &[AGE, REASON],
        ..Kind::default()
    };
    [push_secret, cluster_push_secret].map(|kind| kind.crd(GROUP, "v1alpha1"))
}

fn generator_kinds() -> Vec<Json> {
    let crd = |kind: Kind<'_>| kind.crd(generator::group_of(kind.kind), generator::VERSION);
    let schemas = generator_schemas();
    let members = (generator::KINDS.iter().chain(generator::OWN_KINDS))
        .map(|(kind, field)| ((*field).to_owned(), schemas[*kind].clone()));
    let cluster = crd(Kind {
        kind: "ClusterGenerator",
        description: "A generator that every namespace can use.",
        spec: with_members(schema::<generator::ClusterSpec>(), "generator", members.collect()),
        ..Kind::default()
    });
    let mut state = crd(Kind {
        kind: "GeneratorState",
        description: "Tracks a generated credential until the operator revokes it.",
        short_name: Some("gs"),
        spec: schema::<generator::StateSpec>(),
        status: Some(schema::<generator::StateStatus>()),
        columns: &[("GC Deadline", "string", ".spec.garbageCollectionDeadline"), ("Age", AGE.1, AGE.2)],
        ..Kind::default()
    });
    state["spec"]["versions"][0]["subresources"] = json!({});

    let description = "A generator for ExternalSecrets and PushSecrets in its namespace.";
    let generators = schemas
        .into_iter()
        .map(|(kind, spec)| crd(Kind { kind: &kind, description, spec, ..Kind::default() }));
    [cluster, state].into_iter().chain(generators).collect()
}

fn rotation_kind() -> Json {
    let mut status = schema::<rotation_status::Status>();
    // Flux takes an object without a status for healthy.
    status["default"] = json!({"observedGeneration": -1});
    let kind = Kind {
        kind: "Rotation",
        description: "Shows the rotations of the ExternalSecret of the same name. The operator writes it.",
        spec: json!({"type": "object"}),
        status: Some(status),
        columns: &[
            READY,
            ("Stage", "string", ".status.stage"),
            ("Valid", "integer", ".status.valid"),
            ("Last", "date", ".status.last"),
            ("Next", "string", ".status.next"),
            ("Reason", "string", ".status.reason"),
        ],
        ..Kind::default()
    };
    kind.crd(rotation_status::GROUP, rotation_status::VERSION)
}

impl Kind<'_> {
    fn crd(&self, group: &str, version: &str) -> Json {
        let singular = self.kind.to_lowercase();
        let mut names = json!({
            "kind": self.kind, "listKind": format!("{}List", self.kind),
            "singular": singular, "plural": format!("{singular}s"), "categories": ["external-secrets"],
        });
        if let Some(short_name) = self.short_name {
            names["shortNames"] = json!([short_name]);
        }
        if group != GROUP && group != rotation_status::GROUP {
            names["categories"] = json!(["external-secrets", "external-secrets-generators"]);
        }

        let mut versions = vec![self.version(version)];
        if version == "v1" {
            // Only there to read stored objects. A second full schema would be too large for `kubectl apply`.
            versions.push(json!({
                "name": "v1beta1", "served": false, "storage": false, "deprecated": true,
                "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}},
                "subresources": {"status": {}},
            }));
        }

        let scope = if self.kind.starts_with("Cluster") { "Cluster" } else { "Namespaced" };
        json!({
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {
                "name": format!("{singular}s.{group}"),
                "labels": {"external-secrets.io/component": "controller"},
            },
            "spec": {"group": group, "names": names, "scope": scope, "versions": versions},
        })
    }

    fn version(&self, name: &str) -> Json {
        let mut fields = json!({
            "apiVersion": {"type": "string"}, "kind": {"type": "string"}, "metadata": {"type": "object"},
            "spec": self.spec,
        });
        if let Some(status) = &self.status {
            fields["status"] = status.clone();
        }
        structural::remove_markers(&mut fields);
        let mut version = json!({
            "name": name, "served": true, "storage": true, "subresources": {"status": {}},
            "schema": {"openAPIV3Schema": {"type": "object", "description": self.description, "properties": fields}},
        });
        if !self.columns.is_empty() {
            let column = |(name, kind, path): &Column| json!({"name": name, "type": kind, "jsonPath": path});
            version["additionalPrinterColumns"] = self.columns.iter().map(column).collect();
        }
        if !self.selectable.is_empty() {
            let field = |path| json!({"jsonPath": format!(".spec.{path}")});
            version["selectableFields"] = self.selectable.iter().map(field).collect();
        }
        version
    }
}

fn schema<T: JsonSchema>() -> Json {
    structural::convert(schemars::schema_for!(T).as_value())
}

fn with_members(mut spec: Json, field: &str, members: BTreeMap<String, Json>) -> Json {
    spec["properties"][field]["properties"] = json!(members);
    spec
}

fn store_schemas() -> BTreeMap<String, Json> {
    registry::stores().iter().map(|entry| converted(entry.provider.key(), entry.schema)).collect()
}

fn generator_schemas() -> BTreeMap<String, Json> {
    registry::generators().iter().map(|entry| converted(entry.name, entry.schema)).collect()
}

fn converted(name: &str, schema: fn() -> schemars::Schema) -> (String, Json) {
    (name.to_owned(), structural::convert(schema().as_value()))
}

fn generate() -> Vec<Json> {
    stable_kinds().into_iter().chain(push_kinds()).chain(generator_kinds()).chain([rotation_kind()]).collect()
}

#[test]
fn generated_files_are_current() {
    let crds = generate();
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let embedded = (
        root.join("../resolver/src/fields/crds.jsonl"),
        crds.iter().map(|crd| crd.to_string() + "\n").collect(),
    );
    let files =
        crds.iter().map(super::file).map(|(name, text)| (root.join("../../deploy/crds").join(name), text));
    for (path, text) in files.chain([embedded]) {
        if std::fs::read_to_string(&path).unwrap_or_default() != text {
            assert!(coffer_sim::golden::updating(), "{} is stale: run cargo xtask generate", path.display());
            std::fs::write(&path, text).unwrap();
        }
    }
    assert_eq!(std::fs::read_dir(root.join("../../deploy/crds")).unwrap().count(), crds.len());
}

#[test]
fn every_crd_fits_the_annotation_of_client_side_apply() {
    for crd in generate() {
        // The limit is 262,144 bytes, and kubectl escapes a few more characters.
        assert!(crd.to_string().len() < 250_000, "{}", crd["metadata"]["name"]);
    }
}

#[test]
fn every_field_has_a_description() {
    fn collect(path: &str, schema: &Json, missing: &mut Vec<String>) {
        let schema = schema.get("items").unwrap_or(schema);
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            let path = format!("{path}.{name}");
            collect(&path, field, missing);
            if field["description"].is_null() {
                missing.push(path);
            }
        }
    }
    let mut missing = Vec::new();
    for crd in generate() {
        let spec = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
        collect(crd["spec"]["names"]["kind"].as_str().unwrap(), spec, &mut missing);
    }
    assert_eq!(missing, [""; 0]);
}

#[test]
fn the_catalog_lists_the_same_kinds() {
    assert!(
        coffer_providers::catalog::generators()
            .iter()
            .map(|entry| entry.name)
            .filter(|kind| generator::group_of(kind) == generator::GROUP)
            .eq(generator::KINDS.map(|(kind, _)| kind))
    );
}

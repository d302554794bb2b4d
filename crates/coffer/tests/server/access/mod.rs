//! Authentication and authorization, compared with kube-apiserver under the same files and flags.

mod authenticators;
mod authorizers;
mod files;
mod flags;
mod issuers;
mod reload;
mod server;
mod tenants;

use std::collections::BTreeMap;
use std::path::Path;

use coffer_sim::golden::updating;
use serde_json::{Value, json};

use crate::upstream::{STALE, recorded};

/// The result of each case, by name.
type Results = BTreeMap<String, Value>;

#[derive(Clone, Copy, PartialEq)]
enum Side {
    Upstream,
    Coffer,
}

/// Runs a scenario on both sides. They may differ only as `differences/NAME.json` lists, if it exists.
fn compare(name: &str, scenario: fn(Side) -> Results) -> Results {
    let theirs = recorded(name, || scenario(Side::Upstream));
    let ours = scenario(Side::Coffer);
    assert!(theirs.keys().eq(ours.keys()), "{STALE}");
    let differing = ours.iter().filter(|(case, result)| theirs[*case] != **result);
    let found: Value = differing
        .map(|(case, result)| (case.clone(), json!({"coffer": result, "upstream": theirs[case]})))
        .collect();
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/server/differences/{name}.json"));
    if updating() && path.exists() {
        std::fs::write(&path, format!("{found:#}\n")).expect("written");
    }
    let known = std::fs::read(&path).map_or(json!({}), |bytes| serde_json::from_slice(&bytes).expect("JSON"));
    assert!(found == known, "differences in {} cases: {found:#}", ours.len());
    ours
}

/// Replaces the top-level fields of `base`; `null` removes one.
fn merged(mut base: Value, changes: &Value) -> Value {
    let fields = base.as_object_mut().expect("an object");
    fields.extend(changes.as_object().expect("an object").clone());
    fields.retain(|_, value| !value.is_null());
    base
}

/// A configuration file of the group `apiserver.config.k8s.io`.
fn document(kind: &str, fields: &Value) -> Value {
    merged(json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": kind}), fields)
}

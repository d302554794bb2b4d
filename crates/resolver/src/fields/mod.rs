//! The names of the fields in a spec that this build knows, and the steps that wait for any other field.

mod holds;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{LazyLock, OnceLock};

use coffer_runtime::api::Resource;
use serde::Deserialize;
use serde_json::Value as Json;

pub use self::holds::{FieldHolds, Hold};

/// Coffer's CRDs, one per line. `cargo xtask generate` writes them.
pub const CRDS: &str = include_str!("crds.jsonl");

/// The most unknown fields that are reported for one object.
const MAX_PATHS: usize = 20;
const MAX_NAME: usize = 63;

/// A schema that is reduced to the names of its fields and their defaults.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Fields {
    properties: BTreeMap<Box<str>, Fields>,
    /// The schema of a list's items, or of a map's values.
    #[serde(alias = "additionalProperties")]
    items: Option<Box<Fields>>,
    #[serde(rename = "x-kubernetes-preserve-unknown-fields")]
    is_open: bool,
    default: Option<Box<Json>>,
}

/// The schema that accepts every field.
pub static ANY: Fields = Fields { properties: BTreeMap::new(), items: None, is_open: true, default: None };

impl Fields {
    /// The fields of a resource's `spec`. Each CRD is decoded when it is first needed.
    pub fn of(resource: &Resource) -> &'static Self {
        static DECODED: LazyLock<Vec<(&str, OnceLock<Fields>)>> =
            LazyLock::new(|| CRDS.lines().map(|line| (line, OnceLock::new())).collect());
        // The name is part of the metadata, which comes before the long spec.
        let name = format!(r#""name":"{}.{}""#, resource.plural, resource.group);
        let is_named = |line: &str| line.split_once(r#""spec":"#).is_some_and(|it| it.0.contains(&name));
        let crd = DECODED.iter().find(|(line, _)| is_named(line));
        crd.and_then(|(line, fields)| fields.get_or_init(|| decode(line)).member("spec")).unwrap_or(&ANY)
    }

    /// The fields of a member of a map, or `None` if that member is unknown.
    pub fn member(&self, name: &str) -> Option<&Self> {
        self.properties.get(name).or(self.items.as_deref()).or(self.is_open.then_some(&ANY))
    }

    /// The fields of each item of a list.
    pub fn item(&self) -> &Self {
        self.items.as_deref().unwrap_or(&ANY)
    }

    /// The first paths in `spec` that are unknown, with `[]` for any index and `*` for any key of a map.
    pub fn unknown(&self, spec: &Json) -> BTreeSet<String> {
        self.unknown_and_set(spec, &ANY)
    }

    /// The first paths in `spec` that this build does not know, except the fields that have their default in the
    /// `installed` schema.
    fn unknown_and_set(&self, spec: &Json, installed: &Self) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        self.search(spec, installed, &mut "spec".to_owned(), &mut found);
        found
    }

    /// Whether `value` is this field's default. The API server also applies the defaults of the members of a
    /// default, so those count too.
    fn is_default(&self, value: &Json) -> bool {
        match (self.default.as_deref(), value) {
            (Some(Json::Object(default)), Json::Object(members)) => {
                default.iter().all(|(name, member)| members.get(name) == Some(member))
                    && members.iter().all(|(name, member)| {
                        default.contains_key(name)
                            || self.member(name).is_some_and(|it| it.is_default(member))
                    })
            }
            (default, _) => default == Some(value),
        }
    }

    /// Adds to `found` the unknown fields below `value`, which is at `path`. It leaves `path` as it was.
    fn search(&self, value: &Json, installed: &Self, path: &mut String, found: &mut BTreeSet<String>) {
        let length = path.len();
        for item in value.as_array().into_iter().flatten() {
            path.push_str("[]");
            self.item().search(item, installed.item(), path, found);
            path.truncate(length);
        }
        for (name, member) in value.as_object().into_iter().flatten() {
            path.push('.');
            path.push_str(if self.items.is_some() { "*" } else { printable(name) });
            let installed = installed.member(name).unwrap_or(&ANY);
            match self.member(name) {
                Some(fields) => fields.search(member, installed, path, found),
                None if found.len() < MAX_PATHS && !installed.is_default(member) => {
                    found.insert(path.clone());
                }
                None => {}
            }
            path.truncate(length);
        }
    }
}

/// The start of a field's `name` that is safe to print. YAML reads `{key:value}` without a space as one name, and
/// that value may be secret.
fn printable(name: &str) -> &str {
    let end = name.find(|letter: char| !letter.is_ascii_alphanumeric() && !"-_".contains(letter));
    &name[..end.unwrap_or(name.len()).min(MAX_NAME)]
}

/// The fields of a CRD's first version.
fn decode(crd: &str) -> Fields {
    #[derive(Deserialize)]
    struct Crd {
        spec: Spec,
    }
    #[derive(Deserialize)]
    struct Spec {
        versions: Vec<Version>,
    }
    #[derive(Deserialize)]
    struct Version {
        schema: Schema,
    }
    #[derive(Deserialize)]
    struct Schema {
        #[serde(rename = "openAPIV3Schema")]
        root: Fields,
    }
    let mut crd: Crd = serde_json::from_str(crd).expect("generated CRDs have schemas");
    crd.spec.versions.swap_remove(0).schema.root
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{EXTERNAL_SECRETS, SECRET_STORES};

    fn unknown(resource: &Resource, spec: &Json) -> Vec<String> {
        Fields::of(resource).unknown(spec).into_iter().collect()
    }

    #[test]
    fn unknown_fields_are_found_at_any_depth_but_not_among_free_keys() {
        let entry = json!({"secretKey": "a", "remoteRef": {"key": "a", "later": false}});
        let spec = json!({
            "laterOption": {"inner": 1}, "data": [entry, entry],
            "target": {"template": {"data": {"any key": "x"}, "metadata": {"labels": {"any": "x"}}}},
        });
        assert_eq!(unknown(&EXTERNAL_SECRETS, &spec), ["spec.data[].remoteRef.later", "spec.laterOption"]);
        let store = json!({"provider": {"vault": {"headers": {"any": "x"}, "token:hunter2": null}}});
        assert_eq!(unknown(&SECRET_STORES, &store), ["spec.provider.vault.token"]);
        let push = json!({"data": [{"metadata": {"any": {"thing": [{"goes": 1}]}}}]});
        let pushes = Resource::namespaced("external-secrets.io", "v1alpha1", "pushsecrets", "PushSecret");
        assert!(unknown(&pushes, &push).is_empty());
    }

    #[test]
    fn the_report_is_bounded() {
        let spec: Json = (0..1000).map(|index| (format!("{index}{}", "x".repeat(1000)), 1)).collect();
        let paths = unknown(&EXTERNAL_SECRETS, &spec);
        assert_eq!((paths.len(), paths[0].len()), (MAX_PATHS, "spec.".len() + MAX_NAME));
    }

    #[test]
    fn every_crd_has_fields() {
        for crd in CRDS.lines().map(|line| serde_json::from_str::<Json>(line).unwrap()) {
            let text = |pointer| &*crd.pointer(pointer).unwrap().as_str().unwrap().to_owned().leak();
            let resource = Resource::cluster(text("/spec/group"), "", text("/spec/names/plural"), "");
            assert_eq!(unknown(&resource, &json!({"later": 1})), ["spec.later"], "{}", resource.plural);
        }
    }
}

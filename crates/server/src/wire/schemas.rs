//! The schemas of a custom resource's versions, and what they make of objects.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use coffer_types::Value;
use coffer_types::codec::json;
use coffer_types::meta::Meta as _;

use crate::crd::schema::Schema;
use crate::crd::validations::{self, Validations};
use crate::crd::{defaults, prune};

/// The schemas of all versions of a definition, by `apiVersion`.
pub(crate) struct Schemas(BTreeMap<String, Option<Version>>);

/// One version's schema. Its decoded forms are over ten times the size of its JSON, and many definitions never have
/// an object, so each form is built at its first use.
struct Version {
    json: Box<[u8]>,
    tree: OnceLock<Value>,
    schema: OnceLock<Schema>,
    rules: OnceLock<Option<Validations>>,
}

impl Version {
    fn new(tree: &Value) -> Self {
        let mut json = Vec::new();
        json::encode_untyped(tree, &mut json);
        Self { json: json.into(), tree: OnceLock::new(), schema: OnceLock::new(), rules: OnceLock::new() }
    }

    fn tree(&self) -> &Value {
        let decode = || json::decode_untyped(&self.json).expect("a part of a stored object is valid JSON");
        self.tree.get_or_init(|| decode().object)
    }

    fn schema(&self) -> &Schema {
        self.schema.get_or_init(|| Schema::parse(self.tree()))
    }
}

impl Schemas {
    /// From the `apiVersion` and `openAPIV3Schema` of each version.
    pub(crate) fn new<'a>(trees: impl IntoIterator<Item = (String, Option<&'a Value>)>) -> Self {
        Self(trees.into_iter().map(|(version, tree)| (version, tree.map(Version::new))).collect())
    }

    /// Whether the definition has this version.
    pub(crate) fn contains(&self, api_version: &str) -> bool {
        self.0.contains_key(api_version)
    }

    fn version(&self, api_version: &str) -> Option<&Version> {
        self.0.get(api_version)?.as_ref()
    }

    /// The schema of a version as the definition has it, if it has one.
    pub(crate) fn tree(&self, api_version: &str) -> Option<&Value> {
        self.version(api_version).map(Version::tree)
    }

    /// The schema of a version, if it has one.
    pub(crate) fn of(&self, api_version: &str) -> Option<&Schema> {
        self.version(api_version).map(Version::schema)
    }

    /// The rules of a version, if it has any.
    pub(super) fn rules(&self, api_version: &str) -> Option<&Validations> {
        let version = self.version(api_version)?;
        let compile = || {
            let schema = Some(version.schema()).filter(|schema| validations::has_any(schema))?;
            Validations::compile(version.tree(), schema, true)
        };
        version.rules.get_or_init(compile).as_ref()
    }

    /// An object as it is read from the store, in the version that it is stored in.
    pub(crate) fn settle(&self, mut object: Value) -> Result<Value, String> {
        match self.0.get(object.api_version()) {
            None => {
                return Err(format!(
                    "request to convert CR from an invalid group/version: {}",
                    object.api_version()
                ));
            }
            Some(None) => {}
            Some(Some(version)) => {
                let _dropped = prune::prune(&mut object, version.schema());
                defaults::apply(&mut object, version.schema());
            }
        }
        Ok(object)
    }

    /// Fills in the defaults of the version that an object is in.
    pub(super) fn fill_in(&self, object: &mut Value) {
        if let Some(schema) = self.of(object.api_version()) {
            defaults::apply(object, schema);
        }
    }

    /// The object in another version, when nothing converts but the version's name.
    pub(super) fn rename(&self, object: &mut Value, api_version: &str, kind: &str) {
        if object.api_version() == api_version && object.kind() == kind {
            return;
        }
        object.set_type(api_version, kind);
        self.trim(object, api_version);
    }

    /// Drops from an object that has come into a version what the version does not have.
    pub(crate) fn trim(&self, object: &mut Value, api_version: &str) {
        if let Some(schema) = self.of(api_version) {
            let _dropped = prune::prune(object, schema);
            defaults::drop_nulls(object, schema);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schema_is_decoded_only_when_its_version_is_used() {
        let tree = br#"{"type":"object","properties":{"n":{"type":"number","default":1.5,"minimum":1}}}"#;
        let tree = json::decode_untyped(tree).unwrap().object;
        let schemas = Schemas::new(["a/v1", "a/v2"].map(|version| (version.to_owned(), Some(&tree))));
        let object = json::decode_untyped(br#"{"apiVersion":"a/v1","unknown":1}"#).unwrap().object;
        let settled = schemas.settle(object).unwrap();
        assert!(settled.get("n") == Some(&Value::Float(1.5)) && settled.get("unknown").is_none());
        assert!(schemas.version("a/v2").unwrap().tree.get().is_none());
        assert!(schemas.tree("a/v2") == Some(&tree));
    }
}

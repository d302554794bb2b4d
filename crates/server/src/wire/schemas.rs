//! The schemas of a custom resource's versions, with which objects are pruned and defaulted.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use coffer_crd::schema::Schema;
use coffer_crd::validations::{self, Validations};
use coffer_crd::{defaults, prune};
use coffer_types::Value;
use coffer_types::codec::json;
use coffer_types::meta::Meta as _;

/// The schemas of all versions of a CRD, by `apiVersion`. A version may have none.
pub(crate) struct Schemas(BTreeMap<String, Option<Version>>);

/// One version's schema. Its decoded forms are over ten times the size of its JSON, and many CRDs never have an
/// object, so each form is built at its first use.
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
    /// Builds the set from the `apiVersion` and `openAPIV3Schema` of each version.
    pub(crate) fn new<'a>(trees: impl IntoIterator<Item = (String, Option<&'a Value>)>) -> Self {
        Self(trees.into_iter().map(|(version, tree)| (version, tree.map(Version::new))).collect())
    }

    /// Whether the CRD has this version.
    pub(crate) fn contains(&self, api_version: &str) -> bool {
        self.0.contains_key(api_version)
    }

    fn version(&self, api_version: &str) -> Option<&Version> {
        self.0.get(api_version)?.as_ref()
    }

    /// Returns a version's `openAPIV3Schema` as the CRD has it, if it has one.
    pub(crate) fn tree(&self, api_version: &str) -> Option<&Value> {
        self.version(api_version).map(Version::tree)
    }

    /// Returns a version's parsed structural schema, if it has one.
    pub(crate) fn of(&self, api_version: &str) -> Option<&Schema> {
        self.version(api_version).map(Version::schema)
    }

    /// Returns a version's compiled CEL rules, if it has any.
    pub(super) fn rules(&self, api_version: &str) -> Option<&Validations> {
        let version = self.version(api_version)?;
        let compile = || {
            let schema = Some(version.schema()).filter(|schema| validations::has_any(schema))?;
            Validations::compile(version.tree(), schema, true)
        };
        version.rules.get_or_init(compile).as_ref()
    }

    /// Prunes and defaults an object from the store by the schema of its own version. Fails if the CRD has no such
    /// version.
    pub(crate) fn prune_and_default(&self, mut object: Value) -> Result<Value, String> {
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
    pub(super) fn fill_defaults(&self, object: &mut Value) {
        if let Some(schema) = self.of(object.api_version()) {
            defaults::apply(object, schema);
        }
    }

    /// Converts an object to another version without a webhook: sets its type, and prunes it by that version's
    /// schema.
    pub(super) fn rename(&self, object: &mut Value, api_version: &str, kind: &str) {
        if object.api_version() == api_version && object.kind() == kind {
            return;
        }
        object.set_type(api_version, kind);
        self.trim(object, api_version);
    }

    /// Prunes an object that was converted to `api_version`: removes the fields and nulls that this version does not
    /// allow.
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
        let settled = schemas.prune_and_default(object).unwrap();
        assert!(settled.get("n") == Some(&Value::Float(1.5)) && settled.get("unknown").is_none());
        assert!(schemas.version("a/v2").unwrap().tree.get().is_none());
        assert!(schemas.tree("a/v2") == Some(&tree));
    }
}

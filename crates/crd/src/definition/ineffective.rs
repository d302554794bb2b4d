//! Warns about features in a CRD's schemas that are accepted but have no effect.

use std::collections::BTreeSet;

use coffer_types::Value;
use coffer_types::go::quote::go_quote;

use super::version_checks::SharedByVersions;
use super::versions;
use crate::formats;
use crate::schema::Schema;

/// Returns warnings about schema features that have no effect, except those that `old` already had.
pub fn warnings(new: &Value, old: Option<&Value>) -> Vec<String> {
    let new = Ineffective::of(new);
    let old = old.map(Ineffective::of).unwrap_or_default();

    let formats = new.formats.iter().filter(|format| !old.formats.contains(format));
    let formats = formats.map(|format| format!("unrecognized format {}", go_quote(format)));
    let sets = new.set_item_types.difference(&old.set_item_types).map(|kind| {
        format!(
            "x-kubernetes-list-type: set for items of type {} is not supported by server-side apply or CEL \
             validation rules",
            go_quote(kind)
        )
    });
    formats.chain(sets).collect()
}

/// The features in a CRD's schemas that are accepted but have no effect.
#[derive(Default)]
struct Ineffective {
    /// The unrecognized formats, in the order in which they first appear.
    formats: Vec<String>,
    /// The non-scalar item types of lists of type `set`.
    set_item_types: BTreeSet<String>,
}

impl Ineffective {
    fn of(definition: &Value) -> Self {
        let shared = SharedByVersions::of(versions(definition)).schema;
        let per_version = versions(definition).iter().filter_map(|version| version.get("schema"));
        let schemas: Vec<&Value> = shared.map_or_else(|| per_version.collect(), |shared| vec![shared]);

        let mut found = Self::default();
        for schema in schemas.into_iter().filter_map(|schema| schema.get("openAPIV3Schema")) {
            found.add(&Schema::parse(schema));
        }
        found
    }

    fn add(&mut self, schema: &Schema) {
        if let Some(rules) = &schema.rules
            && !rules.format.is_empty()
            && !formats::is_known(&rules.format, &schema.kind)
            && !self.formats.contains(&rules.format)
        {
            self.formats.push(rules.format.clone());
        }
        if let (Some("set"), Some(items)) = (schema.list_type.as_deref(), &schema.items)
            && matches!(items.kind.as_str(), "object" | "array")
        {
            self.set_item_types.insert(items.kind.clone());
        }

        let children = schema.items.as_deref().into_iter().chain(schema.nested());
        for child in children.chain(schema.properties.values()).chain(schema.additional_schema().flatten()) {
            self.add(child);
        }
    }
}

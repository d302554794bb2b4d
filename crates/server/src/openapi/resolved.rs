//! The schema of one resource without references, for the type checks of policies.

use coffer_types::Value as Tree;
use coffer_types::fields::Schema;
use serde_json::Value;

use super::custom;
use super::schemas::{self, Components};
use crate::resources::Resource;

/// Returns a resource's schema with all references inlined, or `None` for a custom resource without a schema.
pub(crate) fn schema(resource: &Resource) -> Option<Tree> {
    let mut components = Components::new();
    let root = match resource.wire.schema(&resource.info.api_version()) {
        Schema::Message(message) => schemas::reference(&schemas::add(message, &mut components)),
        Schema::CustomResource(schema) => custom::published(schema, &mut components)?,
        Schema::Untyped => return None,
    };
    Some(resolve(&root, &components, &mut Vec::new()))
}

/// Inlines the references in `schema`, and keeps only the types. `ancestors` are the named schemas that lead here. A
/// recursive reference to one of them becomes an object without fields.
fn resolve<'s>(schema: &'s Value, components: &'s Components, ancestors: &mut Vec<&'s str>) -> Tree {
    let reference = schema["$ref"].as_str().or(schema["allOf"][0]["$ref"].as_str());
    if let Some(name) = reference.and_then(|reference| reference.rsplit('/').next()) {
        let Some(named) = components.get(name).filter(|_| !ancestors.contains(&name)) else {
            return Tree::from([("type", "object")]);
        };
        ancestors.push(name);
        let resolved = resolve(named, components, ancestors);
        ancestors.pop();
        return resolved;
    }

    const INT_OR_STRING: &str = "x-kubernetes-int-or-string";
    let mut tree =
        Tree::from([(INT_OR_STRING, schema[INT_OR_STRING] == true || schema["format"] == "int-or-string")]);
    for word in ["type", "format"] {
        tree.set_str(&[word], schema[word].as_str().unwrap_or_default());
    }
    for inner in ["items", "additionalProperties"].into_iter().filter(|inner| schema[inner].is_object()) {
        tree.set(&[inner], resolve(&schema[inner], components, ancestors));
    }
    for (name, property) in schema["properties"].as_object().into_iter().flatten() {
        tree.set(&["properties", name], resolve(property, components, ancestors));
    }
    tree
}

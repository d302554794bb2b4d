//! Removes the fields of a custom resource that its schema does not specify.

use coffer_types::Value;

use super::schema::Schema;

/// The fields that every object has, whatever its schema says.
const META_FIELDS: [&str; 3] = ["apiVersion", "kind", "metadata"];

/// Removes every field of `object` that `schema` does not specify, and returns the sorted paths of those
/// fields for warnings or an error. Metadata is not pruned.
pub fn prune(object: &mut Value, schema: &Schema) -> Vec<String> {
    let mut pruner = Pruner { path: String::new(), pruned: Vec::new() };
    pruner.prune(object, Some(schema), true);
    pruner.pruned.sort();
    pruner.pruned
}

struct Pruner {
    /// The path of the value that is being visited.
    path: String,
    pruned: Vec<String>,
}

impl Pruner {
    /// Removes the fields at and below `value` that `schema` does not specify, and records their paths. Without a
    /// schema, no field is specified.
    fn prune(&mut self, value: &mut Value, schema: Option<&Schema>, is_root: bool) {
        if let Some(schema) = schema.filter(|schema| schema.preserve_unknown) {
            return self.prune_preserving(value, schema, is_root);
        }
        match value {
            Value::Object(members) => {
                // A whole resource, at the root or embedded, keeps its `apiVersion`, `kind` and `metadata`.
                let is_resource = is_root || schema.is_some_and(|schema| schema.embedded_resource);
                members.retain(|name, member| {
                    let is_meta_field = META_FIELDS.contains(&name.as_str());
                    if is_resource && schema.is_some() && is_meta_field {
                        return true;
                    }

                    // Descend into a known field, and remove any other. `Some(None)` is a field that a boolean
                    // `additionalProperties` allows without a schema. `inside` extends the current path for its
                    // closure.
                    let known = schema.and_then(|schema| match schema.property(name) {
                        Some(property) => Some(Some(property)),
                        None => schema.additional_schema(),
                    });
                    match known {
                        Some(schema) => {
                            self.inside(name, |pruner| pruner.prune(member, schema, false));
                            true
                        }
                        None => {
                            // The removal is recorded, unless it is of a top-level `apiVersion`, `kind` or `metadata`.
                            if !is_meta_field || !self.path.is_empty() {
                                self.inside(name, |pruner| pruner.pruned.push(pruner.path.clone()));
                            }
                            false
                        }
                    }
                });
            }
            Value::Array(items) => {
                let schema = schema.and_then(|schema| schema.items.as_deref());
                for (index, item) in items.iter_mut().enumerate() {
                    self.inside(&format!("[{index}]"), |pruner| pruner.prune(item, schema, false));
                }
            }
            _ => {}
        }
    }

    /// Keeps the unknown fields of a value with `x-kubernetes-preserve-unknown-fields`, and prunes inside the
    /// specified ones.
    fn prune_preserving(&mut self, value: &mut Value, schema: &Schema, is_root: bool) {
        match value {
            Value::Object(members) => {
                let is_resource = is_root || schema.embedded_resource;
                for (name, member) in members.iter_mut() {
                    if is_resource && META_FIELDS.contains(&name.as_str()) {
                        continue;
                    }
                    let known = schema.property(name).map(Some).or_else(|| schema.additional_schema());
                    if let Some(schema) = known {
                        self.inside(name, |pruner| pruner.prune(member, schema, false));
                    }
                }
            }
            Value::Array(items) => {
                let Some(schema) = schema.items.as_deref() else { return };
                for (index, item) in items.iter_mut().enumerate() {
                    self.inside(&format!("[{index}]"), |pruner| pruner.prune_preserving(item, schema, false));
                }
            }
            _ => {}
        }
    }

    /// Runs `act` with a field name or `[index]` appended to the current path.
    fn inside(&mut self, element: &str, act: impl FnOnce(&mut Self)) {
        let length = self.path.len();
        if length > 0 && !element.starts_with('[') {
            self.path.push('.');
        }
        self.path.push_str(element);
        act(self);
        self.path.truncate(length);
    }
}

//! CustomResourceDefinitions and what they do to custom resources.
//!
//! Everything here is a pure function of trees: a definition is checked and read once
//! ([`definition`], [`schema`]), then each object of it is pruned, defaulted, validated,
//! converted and printed by that. The order for a write is: [`prune`], [`defaults`], the
//! rules of [`resource`], [`validate`], [`list_type`], and the expressions of [`validations`].
//!
//! Absent on purpose: requests and storage.
//!
//! This example prunes, defaults and validates a custom resource against its schema.
//!
//! ```
//! use coffer_crd::{defaults, prune::prune, schema::Schema, validate::validate};
//! use coffer_types::{Value, codec::yaml};
//!
//! let tree = b"{type: object, properties: {replicas: {type: integer, default: 1, maximum: 5}}}";
//! let schema = Schema::parse(&yaml::decode_untyped(tree)?.object);
//! let mut object = Value::from([("colour", "red")]);
//!
//! assert_eq!(prune(&mut object, &schema), ["colour"]);
//! defaults::apply(&mut object, &schema);
//! assert_eq!(object, Value::from([("replicas", 1)]));
//! assert_eq!(validate(&Value::from([("replicas", 9)]), None, &schema)[0].field, "replicas");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod ca_bundle;
pub mod columns;
mod correlation;
pub mod defaults;
pub mod definition;
pub mod embedded;
mod field_path;
mod format_codes;
mod formats;
pub mod go_value;
pub mod list_type;
pub mod names;
mod pattern;
pub mod prune;
pub mod resource;
mod rule;
mod rule_checks;
pub mod scale;
pub mod schema;
mod schema_rules;
pub mod selectable;
mod structural;
pub mod validate;
pub mod validations;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

//! CustomResourceDefinitions and what they do to custom resources.
//!
//! Everything here is a pure function of JSON values. A CRD is validated and parsed once
//! ([`definition`], [`schema`]), and each of its custom resources is then pruned, defaulted, validated,
//! converted and printed accordingly. A write passes through [`prune`], [`defaults`], [`resource`],
//! [`validate`], [`list_type`] and the CEL rules of [`validations`], in this order.
//!
//! The crate handles no requests and no storage.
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

//! Write rules for the built-in kinds without a module of their own, such as workloads, Services and volumes.
//!
//! Each kind has one [`KindRules`] entry: its scope and names, the fields that a client may not set, what
//! increments its generation, and its validation. Validation is minimal where Coffer does not act on a field;
//! `COMPATIBILITY.md` lists what is checked. `tests/golden/kinds` tests every entry against upstream's strategies.

mod admission;
mod admission_rules;
mod api_service;
mod check;
mod cluster;
mod flow;
mod network;
mod selector;
mod service;
mod storage;
mod workloads;

pub use self::cluster::system_priority_classes;
pub use self::selector::selector_text;

use crate::names::{self, NameRule};
use crate::schema;
use crate::validation::field::FieldErrors;
use crate::validation::meta::{self, MetaRules};
use crate::{Value, defaults};

/// The defaulting, preparation and validation of writes to one kind, like upstream's strategy.
pub struct KindRules {
    /// The kind's API group; "" is the core group.
    pub group: &'static str,
    /// The version to which the rules apply, such as `v1`.
    pub version: &'static str,
    /// The kind, such as `Deployment`.
    pub kind: &'static str,
    namespaced: bool,
    name: NameRule,
    status: Status,
    generation: Generation,
    prepare_create: fn(&mut Value),
    prepare_update: fn(&mut Value, &Value),
    validate: fn(&Value, &mut FieldErrors),
    validate_update: fn(&Value, &Value, &mut FieldErrors),
    validate_status: fn(&Value, &Value, &mut FieldErrors),
}

/// How a kind's status is written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Status {
    /// The kind has no status, or any update may write it.
    Open,
    /// Only the status subresource writes the status. Such a write may also change metadata, but not the spec.
    Own,
    /// Only the status subresource writes the status. Such a write changes neither the spec nor metadata, except for
    /// managed fields.
    Apart,
}

/// What increments a kind's `metadata.generation`.
#[derive(Clone, Copy)]
enum Generation {
    /// The generation is never incremented.
    Never,
    /// A change of one of these fields increments `metadata.generation`, and a new object starts at 1.
    Of(&'static [&'static [&'static str]]),
    /// A change of one of these fields increments `metadata.generation`, but a new object has no generation.
    Later(&'static [&'static [&'static str]]),
}

const SIGNING_REQUEST: &str = "CertificateSigningRequest";
const SPEC: Generation = Generation::Of(&[&["spec"]]);

const PLAIN: KindRules = KindRules {
    group: "",
    version: "v1",
    kind: "",
    namespaced: true,
    name: names::dns_subdomain,
    status: Status::Open,
    generation: Generation::Never,
    prepare_create: |_| (),
    prepare_update: |_, _| (),
    validate: |_, _| (),
    validate_update: |_, _, _| (),
    validate_status: |_, _, _| (),
};

const CLUSTER: KindRules = KindRules { namespaced: false, ..PLAIN };

/// Returns the rules of a kind, or `None` if this module does not cover it.
pub fn of(group: &str, kind: &str) -> Option<&'static KindRules> {
    [
        workloads::KINDS,
        storage::KINDS,
        network::KINDS,
        cluster::KINDS,
        flow::KINDS,
        admission::KINDS,
        api_service::KINDS,
    ]
    .into_iter()
    .flatten()
    .find(|rules| rules.group == group && rules.kind == kind)
}

impl KindRules {
    /// Applies the kind's defaults to the fields that `object` omits.
    pub fn default(&self, object: &mut Value) {
        if let Some(kind) = schema::lookup(self.group, self.version, self.kind) {
            defaults::apply(kind.message, object);
        }
    }

    /// Resets the fields of a new object that a client may not choose, such as its status and generation.
    pub fn prepare_create(&self, object: &mut Value) {
        if self.status != Status::Open {
            object.remove(&["status"]);
        }
        if let Generation::Of(_) = self.generation {
            object.set(&["metadata", "generation"], 1);
        }
        (self.prepare_create)(object);
    }

    /// Restores from `old` the fields that an update of `subresource` may not change, and increments the generation
    /// if needed.
    pub fn prepare_update(&self, subresource: &str, new: &mut Value, old: &Value) {
        if self.kind == SIGNING_REQUEST {
            return cluster::prepare_signing_request(subresource, new, old);
        }
        if subresource == "status" && self.status != Status::Open {
            return self.prepare_status(new, old);
        }

        if self.status != Status::Open {
            keep(new, old, &["status"]);
        }
        (self.prepare_update)(new, old);
        if let Generation::Of(fields) | Generation::Later(fields) = self.generation
            && fields.iter().any(|field| !same(new.at(field), old.at(field)))
        {
            let before = old.at(&["metadata", "generation"]).and_then(Value::as_i64).unwrap_or_default();
            new.set(&["metadata", "generation"], before + 1);
        }
    }

    fn prepare_status(&self, new: &mut Value, old: &Value) {
        if self.status == Status::Own {
            let fields = old.as_object().into_iter().chain(new.as_object()).flat_map(crate::Map::keys);
            let others: Vec<String> = fields
                .filter(|field| !matches!(field.as_str(), "metadata" | "status" | "kind" | "apiVersion"))
                .cloned()
                .collect();
            for field in others {
                keep(new, old, &[&field]);
            }
            match self.kind {
                "Deployment" => keep(new, old, &["metadata", "labels"]),
                "DaemonSet" => keep(new, old, &workloads::TEMPLATE_GENERATION),
                _ => {}
            }
            return;
        }

        // Everything but the status and the managed fields is restored.
        let status = new.remove(&["status"]);
        let managed = new.remove(&["metadata", "managedFields"]);
        *new = old.clone();
        for (path, value) in [(&["status"][..], status), (&["metadata", "managedFields"], managed)] {
            match value {
                Some(value) => new.set(path, value),
                None => drop(new.remove(path)),
            }
        }
    }

    /// Returns the validation errors of a new object.
    pub fn validate(&self, object: &Value) -> FieldErrors {
        let mut errors = meta::validate(object, self.meta());
        (self.validate)(object, &mut errors);
        errors
    }

    /// Returns the validation errors of an update of `subresource` that replaces `old` with `new`.
    pub fn validate_update(&self, subresource: &str, new: &Value, old: &Value) -> FieldErrors {
        let mut errors = meta::validate_update(new, old, self.meta());
        if self.kind == SIGNING_REQUEST {
            cluster::signing_request_update(subresource, new, old, &mut errors);
            return errors;
        }
        if subresource == "status" && self.status != Status::Open {
            (self.validate_status)(new, old, &mut errors);
        } else {
            (self.validate_update)(new, old, &mut errors);
        }
        errors
    }

    /// Returns the paths that a write to `subresource` cannot change, so that its manager does not come to own
    /// them.
    pub fn reset_fields(&self, subresource: &str) -> &'static [&'static [&'static str]] {
        match (self.status, subresource, self.kind) {
            (_, "", SIGNING_REQUEST) => &[&["spec"], &["status"]],
            (_, "status", SIGNING_REQUEST) => &[&["spec"], &["status", "conditions"]],
            (_, _, SIGNING_REQUEST) => &[&["spec"], &["status", "certificate"]],
            (Status::Open, ..) => &[],
            (_, "", _) => &[&["status"]],
            (_, "status", "Deployment") => &[&["spec"], &["metadata", "labels"]],
            (Status::Apart, "status", _) => &[&["metadata"], &["spec"]],
            (_, "status", _) => &[&["spec"]],
            _ => &[],
        }
    }

    fn meta(&self) -> MetaRules {
        MetaRules {
            namespaced: self.namespaced,
            name: self.name,
            qualified_finalizers: self.group != "admissionregistration.k8s.io",
        }
    }
}

/// Restores the field at `path` in `new` to its value in `old`, or removes it if `old` lacks it.
fn keep(new: &mut Value, old: &Value, path: &[&str]) {
    match old.at(path) {
        Some(value) => new.set(path, value.clone()),
        None => drop(new.remove(path)),
    }
}

/// Whether two values are equal, where an absent value equals null and an empty string, list or object.
fn same(new: Option<&Value>, old: Option<&Value>) -> bool {
    let non_empty = |value: Option<&Value>| match value {
        None | Some(Value::Null) => None,
        Some(Value::Object(members)) if members.is_empty() => None,
        Some(Value::Array(items)) if items.is_empty() => None,
        Some(Value::String(text)) if text.is_empty() => None,
        Some(value) => Some(value.clone()),
    };
    non_empty(new) == non_empty(old)
}

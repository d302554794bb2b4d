//! Defaulting and validation of the built-in kinds, with upstream's exact messages.
//!
//! [`rules`] finds the rules of a kind. Admission, authorization and any check that needs other objects belong
//! elsewhere.

pub mod field;
pub mod go_json;
pub mod kinds;
pub mod meta;
pub mod node;
pub mod pem;
pub mod plain;
pub mod pod;
pub mod rbac;
pub mod secret;
#[cfg(test)]
pub(crate) mod testing;
pub mod webhook;

use crate::Value;
use crate::names;
use field::FieldErrors;
use meta::MetaRules;

/// The defaulting, preparation and validation of writes to one kind.
#[derive(Clone, Copy)]
pub struct Rules {
    /// How `metadata` is checked.
    pub meta: MetaRules,
    /// Applies the kind's defaults. Call it on every decoded object, whether from a request or from storage.
    pub default: fn(&mut Value),
    /// Sets the fields that the server chooses for a new object, before validation.
    pub prepare_create: fn(&mut Value),
    /// Restores from the old object the fields that an update may not change, before validation.
    pub prepare_update: fn(&mut Value, &Value),
    validate: fn(&Value, MetaRules) -> FieldErrors,
    validate_update: fn(&Value, &Value, MetaRules) -> FieldErrors,
}

impl Rules {
    /// Returns the validation errors of a new object.
    pub fn validate(&self, object: &Value) -> FieldErrors {
        let errors = (self.validate)(object, self.meta);
        if errors.is_empty() { meta::validate(object, self.meta.generic()) } else { errors }
    }

    /// Returns the validation errors of an update that replaces `old` with `new`.
    pub fn validate_update(&self, new: &Value, old: &Value) -> FieldErrors {
        let mut errors = meta::validate(new, self.meta.generic());
        errors.extend((self.validate_update)(new, old, self.meta));
        errors
    }
}

const CORE: Rules = Rules {
    meta: MetaRules { namespaced: true, name: names::dns_subdomain, qualified_finalizers: true },
    default: |_| (),
    prepare_create: |_| (),
    prepare_update: |_, _| (),
    validate: meta::validate,
    validate_update: |new, old, rules| {
        let mut errors = meta::validate_update(new, old, rules);
        errors.extend(meta::validate(new, rules));
        errors
    },
};
const CORE_CLUSTER: MetaRules = MetaRules { namespaced: false, ..CORE.meta };
const PLAIN: MetaRules = MetaRules { qualified_finalizers: false, ..CORE.meta };

/// Returns the rules of a kind: the functions that default, prepare and validate its objects on a write. A kind without
/// rules of its own gets generic ones, for the scope that `namespaced` selects.
pub fn rules(group: &str, kind: &str, namespaced: bool) -> Rules {
    // Each kind overrides parts of `CORE`, which checks only the metadata of a namespaced object. `CORE_CLUSTER` is for
    // cluster-scoped metadata, and `PLAIN` also allows finalizers without a domain.
    let rbac = |namespaced: bool| MetaRules { namespaced, name: names::path_segment, ..CORE.meta };
    match (group, kind) {
        ("", "Secret") => Rules {
            default: secret::default,
            prepare_update: secret::prepare_update,
            validate: secret::validate,
            validate_update: secret::validate_update,
            ..CORE
        },
        ("", "ConfigMap") => Rules {
            validate: plain::validate_config_map,
            validate_update: plain::validate_config_map_update,
            ..CORE
        },
        ("", "ServiceAccount") => CORE,
        ("", "Namespace") => Rules {
            meta: MetaRules { name: names::dns_label, ..CORE_CLUSTER },
            default: plain::default_namespace,
            prepare_create: plain::prepare_namespace_create,
            prepare_update: plain::prepare_namespace_update,
            validate: plain::validate_namespace,
            validate_update: plain::validate_namespace_update,
        },
        ("", "Pod") => Rules {
            default: pod::default,
            prepare_create: pod::prepare_create,
            prepare_update: pod::prepare_update,
            validate: pod::validate,
            validate_update: pod::validate_update,
            ..CORE
        },
        ("", "Node") => Rules {
            meta: CORE_CLUSTER,
            prepare_update: node::prepare_update,
            validate: node::validate,
            validate_update: node::validate_update,
            ..CORE
        },
        ("", "Event") => Rules {
            validate: |event, rules| plain::validate_event(event, true, rules),
            validate_update: |new, old, rules| plain::validate_event_update(new, old, true, rules),
            ..CORE
        },
        ("coordination.k8s.io", "Lease") => Rules {
            meta: PLAIN,
            validate: plain::validate_lease,
            validate_update: plain::validate_lease_update,
            ..CORE
        },
        ("rbac.authorization.k8s.io", "Role" | "ClusterRole") => Rules {
            meta: rbac(kind == "Role"),
            validate: rbac::validate_role,
            validate_update: rbac::validate_role_update,
            ..CORE
        },
        ("rbac.authorization.k8s.io", "RoleBinding" | "ClusterRoleBinding") => Rules {
            meta: rbac(kind == "RoleBinding"),
            default: rbac::default_binding,
            validate: rbac::validate_binding,
            validate_update: rbac::validate_binding_update,
            ..CORE
        },
        _ => Rules { meta: MetaRules { namespaced, ..PLAIN }, ..CORE },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::validation::testing::{object, texts};

    #[test]
    fn every_kind_has_its_rules() {
        let check = |group: &str, kind: &str, json: &str, expected: &[&str]| {
            let rules = rules(group, kind, true);
            let mut object = object(json);
            (rules.default)(&mut object);
            (rules.prepare_create)(&mut object);
            assert_eq!(texts(&rules.validate(&object)), expected, "{kind}");
            let mut new = object.clone();
            new.set(&["metadata", "resourceVersion"], "1");
            (rules.prepare_update)(&mut new, &object);
            let update = rules.validate_update(&new, &object);
            if expected.is_empty() {
                assert_eq!(texts(&update), expected, "{kind}");
            }
        };

        let named = r#"{"metadata":{"name":"x","namespace":"n"}}"#;
        let cluster = r#"{"metadata":{"name":"x"}}"#;
        for kind in ["Secret", "ConfigMap", "ServiceAccount", "Other"] {
            check("", kind, named, &[]);
            check("", kind, cluster, &["metadata.namespace: Required value"]);
        }
        check("coordination.k8s.io", "Lease", named, &[]);
        check("rbac.authorization.k8s.io", "Role", r#"{"metadata":{"name":"a:b","namespace":"n"}}"#, &[]);
        check("rbac.authorization.k8s.io", "ClusterRole", r#"{"metadata":{"name":"a:b"}}"#, &[]);
        for kind in ["Namespace", "Node"] {
            check("", kind, cluster, &[]);
            check("", kind, named, &["metadata.namespace: Forbidden: not allowed on this type"]);
        }
        check(
            "",
            "Namespace",
            r#"{"metadata":{"name":"a.b"}}"#,
            &["metadata.name: Invalid value: \"a.b\": must not contain dots"],
        );
        check("", "Pod", named, &["spec.containers: Required value"]);
        check(
            "",
            "Event",
            r#"{"metadata":{"name":"a/b","namespace":"n"},"involvedObject":{"namespace":"n"}}"#,
            &["metadata.name: Invalid value: \"a/b\": may not contain '/'"],
        );
    }
}

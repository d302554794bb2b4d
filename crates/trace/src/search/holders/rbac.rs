//! The subjects that RBAC lets read a Secret by its name. Pure.

use std::collections::{BTreeSet, HashMap};

use coffer_inventory::words::Confidence;
use coffer_model::ObjectRef;
use coffer_model::json::{filled, items, string};
use serde_json::Value as Json;

use super::{Holds, Match, Matches, Wanted};

/// Roles and bindings, which arrive in any order.
#[derive(Default)]
pub(super) struct Grants {
    /// The wanted names that each Role and ClusterRole may read.
    roles: HashMap<ObjectRef, BTreeSet<String>>,
    bindings: Vec<Binding>,
}

struct Binding {
    /// The namespace of a RoleBinding, or "" for a ClusterRoleBinding.
    namespace: String,
    role: ObjectRef,
    subjects: Vec<ObjectRef>,
}

impl Grants {
    pub(super) fn add(&mut self, kind: &str, object: &Json, wanted: &Wanted) {
        let namespace = string(&object["metadata"]["namespace"]);
        let role = &object["roleRef"];
        if role.is_object() {
            let subjects = items(&object["subjects"]).iter().map(|it| {
                let home = if it["kind"] == "ServiceAccount" {
                    filled(&it["namespace"]).unwrap_or(namespace)
                } else {
                    ""
                };
                ObjectRef::new(string(&it["kind"]), home, string(&it["name"]))
            });
            let scope = if role["kind"] == "Role" { namespace } else { "" };
            let role = ObjectRef::new(string(&role["kind"]), scope, string(&role["name"]));
            self.bindings.push(Binding {
                namespace: namespace.to_owned(),
                role,
                subjects: subjects.collect(),
            });
        }

        for rule in items(&object["rules"]) {
            let has = |list: &str, any: &[&str]| {
                items(&rule[list]).iter().any(|it| it == "*" || any.contains(&string(it)))
            };
            if has("apiGroups", &[""])
                && has("resources", &["secrets"])
                && has("verbs", &["get", "list", "watch"])
            {
                let names = items(&rule["resourceNames"]).iter().map(string).filter(|name| wanted.has(name));
                let role = ObjectRef::new(kind, namespace, string(&object["metadata"]["name"]));
                self.roles.entry(role).or_default().extend(names.map(str::to_owned));
            }
        }
    }

    pub(super) fn resolve(self, wanted: &Wanted, matches: &mut Matches) {
        for Binding { namespace, role, subjects } in self.bindings {
            for name in self.roles.get(&role).into_iter().flatten() {
                for object in subjects.iter().cloned() {
                    let usage = format!("may read it through {role}");
                    matches.add(
                        wanted,
                        &namespace,
                        name,
                        Match { object, usage, confidence: Confidence::Likely, holds: Holds::Possibly },
                    );
                }
            }
        }
    }
}

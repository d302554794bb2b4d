//! Decides what an import does with each key of a Secret. Pure.
//!
//! | In the file | In the Secret | Result |
//! |---|---|---|
//! | yes | no | added |
//! | yes | with the same value | unchanged |
//! | empty | with a value, from an import | emptied, which needs `--overwrite` |
//! | yes | with another value, from an import | changed |
//! | yes | with another value, from another tool | overwritten, which needs `--overwrite` |
//! | no | from an import | kept, or removed with `--prune` |
//! | no | from another tool | kept |

use std::collections::BTreeMap;
use std::fmt;

use coffer_model::annotations::HASH_ANNOTATION;
use coffer_model::secret::{Secret, SecretMap};

/// The name under which the API server records the keys that an import has written.
pub(super) const FIELD_MANAGER: &str = "coffer-import";

/// What happens to one key. The variants are in the order of the output.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    Add,
    Change,
    /// The file has an empty value for a key that an import has filled, as a template of such a file does.
    Empty,
    Overwrite(OtherTool),
    Remove,
    /// An import has written the key, and the file no longer has it.
    KeepStale,
    KeepForeign(OtherTool),
    Unchanged,
}

impl Action {
    pub(super) fn writes(&self) -> bool {
        matches!(self, Self::Add | Self::Change | Self::Empty | Self::Overwrite(_) | Self::Remove)
    }
}

/// Whether `plan` replaces or removes a value of `secret`, which therefore has to be copied first.
pub(super) fn displaces(plan: &Plan, secret: &Secret) -> bool {
    let mut written = plan.iter().filter(|(action, _)| action.writes()).flat_map(|(_, keys)| keys);
    written.any(|key| secret.data.get(key).is_some_and(|value| !value.is_empty()))
}

/// The field manager of a key, or `None` if the Secret records none.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct OtherTool(Option<String>);

impl fmt::Display for OtherTool {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.0.as_deref().unwrap_or("another tool"))
    }
}

/// The keys of the file and of the Secret, grouped by what happens to them.
pub(super) type Plan = BTreeMap<Action, Vec<String>>;

pub(super) fn plan(file: &SecretMap, secret: &Secret, prune: bool) -> Plan {
    let mut plan = Plan::new();

    for (key, value) in file {
        let action = match secret.data.get(key) {
            None => Action::Add,
            Some(stored) if stored == value => Action::Unchanged,
            Some(_) => match other_writer(secret, key) {
                Some(tool) => Action::Overwrite(tool),
                None if value.is_empty() => Action::Empty,
                None => Action::Change,
            },
        };
        plan.entry(action).or_default().push(key.clone());
    }

    for key in secret.data.keys().filter(|key| !file.contains_key(*key)) {
        let action = match other_writer(secret, key) {
            Some(tool) => Action::KeepForeign(tool),
            None if prune => Action::Remove,
            None => Action::KeepStale,
        };
        plan.entry(action).or_default().push(key.clone());
    }
    plan
}

/// Returns the other tool that manages `key`. It is `None` only if the API server records imports as the sole manager.
fn other_writer(secret: &Secret, key: &str) -> Option<OtherTool> {
    let field = format!("f:{key}");
    let entries = secret.metadata.managed_fields.iter().flatten();
    let managers = Vec::from_iter(
        entries
            .filter(|entry| entry.fields_v1.as_ref().is_some_and(|it| it.0["f:data"].get(&field).is_some()))
            .map(|entry| entry.manager.as_deref()),
    );

    match managers.iter().find(|manager| **manager != Some(FIELD_MANAGER)) {
        Some(manager) => Some(OtherTool(manager.map(str::to_owned))),
        None if managers.is_empty() => Some(OtherTool(None)),
        None => None,
    }
}

/// Names the object whose controller keeps `secret` in sync, and so may undo any change.
pub(super) fn controller(secret: &Secret) -> Option<String> {
    let mut owners = secret.metadata.owner_references.iter().flatten();
    match owners.find(|owner| owner.controller == Some(true)) {
        Some(owner) => Some(format!("{} {}", owner.kind, owner.name)),
        // The target of an ExternalSecret has no owner under the policies Orphan and Merge.
        None => secret.annotation(HASH_ANNOTATION).map(|_| "an ExternalSecret".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_key_that_imports_alone_manage_is_changed_or_pruned() {
        let tool = |name: &str| Some(OtherTool(Some(name.to_owned())));
        for (managers, expected) in [
            (&[FIELD_MANAGER][..], None),
            (&["helm"], tool("helm")),
            (&[FIELD_MANAGER, "helm"], tool("helm")),
            (&[], Some(OtherTool(None))),
        ] {
            let entry = |manager| json!({"manager": manager, "fieldsV1": {"f:data": {"f:K": {}}}});
            let metadata = json!({"managedFields": Vec::from_iter(managers.iter().map(entry))});
            let secret: Secret =
                serde_json::from_value(json!({"metadata": metadata, "data": {"K": "b2xk"}})).unwrap();
            let actions = |file: &SecretMap| Vec::from_iter(plan(file, &secret, true).into_keys());

            let edited = SecretMap::from([("K".to_owned(), "new".to_owned().into())]);
            assert_eq!(actions(&edited), [expected.clone().map_or(Action::Change, Action::Overwrite)]);
            assert_eq!(actions(&SecretMap::new()), [expected.map_or(Action::Remove, Action::KeepForeign)]);
        }
    }
}

//! The special cases of the search for references and copies, as data. `table.yaml` has the built-in ones.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use coffer_inventory::secret::Secret;
use coffer_inventory::words::{self, Confidence};
use coffer_lang::regex::Pattern;
use coffer_model::ObjectRef;
use coffer_providers::login::words::is_password;
use coffer_runtime::api::{ObjectKey, Resource};
use coffer_types::codec::{json, yaml};
use serde::Deserialize;

use super::{Holds, Match};

/// The kind under which a report names a controller that has no object of its own to name, such as one that finds
/// Secrets by a label.
pub(crate) const CONTROLLER: &str = "Controller";

/// The special cases that trace cannot derive from the cluster: which fields of custom resources name Secrets, which
/// controllers find or mirror Secrets by convention, and which kinds are not searched.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct ReferenceTable {
    fields: Vec<FieldRule>,
    secrets: Vec<Convention>,
    owners: Vec<OwnerLabels>,
    mirrors: Vec<Mirror>,
    skip: Vec<Skip>,
    public_keys: Vec<String>,
}

/// A reference table is not valid.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidTable(String);

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct FieldRule {
    group: String,
    kind: String,
    pub(super) path: String,
    #[serde(default)]
    pub(super) role: Role,
    /// The text that precedes the field's value in the Secret's name.
    #[serde(default)]
    prefix: String,
    #[serde(default)]
    suffix: String,
    /// Whether the Secret is not necessarily in the object's namespace.
    #[serde(default)]
    pub(super) any_namespace: bool,
    /// The path of a field whose presence turns the rule off.
    unless: Option<String>,
}

impl FieldRule {
    pub(super) fn applies_to(&self, object: &serde_json::Value) -> bool {
        self.unless.as_ref().is_none_or(|path| path.split('.').fold(object, |it, field| &it[field]).is_null())
    }

    /// Whether this rule also decides what the object does with a Secret that is named at `path`. Only the rules for
    /// deployment tools extend to the fields below their own.
    pub(super) fn covers(&self, path: &str) -> bool {
        matches!(self.role, Role::Passes | Role::Renders)
            && path
                .strip_prefix(&self.path)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
    }

    pub(super) fn secret_name(&self, value: &str) -> String {
        [&self.prefix, value, &self.suffix].concat()
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Role {
    #[default]
    Reads,
    Writes,
    /// The names anywhere below the field are passed on to other objects.
    Passes,
    /// The values of the Secrets anywhere below the field are written into other objects.
    Renders,
    /// The field does not name a Secret.
    None,
}

/// A controller finds Secrets by a label or by their name.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct Convention {
    controller: String,
    /// The label that it looks for, as `KEY` or `KEY=VALUE`.
    label: Option<String>,
    name: Option<String>,
    #[serde(default)]
    role: Role,
}

/// The labels with which a controller names the owner of a Secret.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct OwnerLabels {
    kind_label: String,
    name_label: String,
}

/// The annotations of a controller that copies Secrets.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Mirror {
    controller: String,
    /// The annotation of a copy that has `[NAMESPACE/]NAME` of its source.
    source: String,
    /// The annotation that marks a copy which has the same name as its source, and does not state that source.
    marker: Option<String>,
    /// The annotations with which a source allows copies.
    #[serde(default)]
    allowed_by: Vec<String>,
    /// The annotations of a source with comma-separated regular expressions for the namespaces of its copies.
    #[serde(default)]
    namespaces_in: Vec<String>,
    /// The annotations of a source with a label selector for further namespaces. Any selector counts as selecting
    /// all.
    #[serde(default)]
    selectors_in: Vec<String>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct Skip {
    group: String,
    kind: Option<String>,
}

impl ReferenceTable {
    /// The table that Coffer ships.
    pub fn built_in() -> Arc<Self> {
        static TABLE: LazyLock<Arc<ReferenceTable>> = LazyLock::new(|| {
            let mut table = ReferenceTable::default();
            #[expect(clippy::expect_used, reason = "the file is a part of the source, and a test reads it")]
            table.extend(include_bytes!("table.yaml")).expect("the built-in table is valid");
            Arc::new(table)
        });
        TABLE.clone()
    }

    /// Adds the entries of a YAML file. They override earlier entries for the same field.
    ///
    /// # Errors
    /// If the file is not a table. The entries of its earlier documents have then been added.
    pub fn extend(&mut self, file: &[u8]) -> Result<(), InvalidTable> {
        for document in yaml::documents(file) {
            let document = document.map_err(|error| InvalidTable(error.to_string()))?;
            if let Some(problem) = document.strict_errors.first() {
                return Err(InvalidTable(problem.to_string()));
            }

            // Convert the YAML to JSON, so that serde can parse it and report the path of an error.
            let mut encoded = Vec::new();
            json::encode_untyped(&document.object, &mut encoded);
            let value: serde_json::Value =
                serde_json::from_slice(&encoded).map_err(|error| InvalidTable(error.to_string()))?;
            if value.is_array() {
                return Err(InvalidTable("expected a mapping with entries such as `fields`".to_owned()));
            }
            let more: Option<Self> =
                serde_path_to_error::deserialize(value).map_err(|error| InvalidTable(error.to_string()))?;
            let more = more.unwrap_or_default();

            // Reject the entries that would match every Secret, or could never match a field.
            if let Some(at) = more.secrets.iter().position(|it| it.label.is_none() && it.name.is_none()) {
                return Err(InvalidTable(format!("secrets[{at}]: needs `label` or `name`")));
            }
            let is_path = |path: &str| {
                path.split('.').all(|step| !step.is_empty())
                    && !path.replace("[]", "").contains(['[', '*', '$'])
            };
            if let Some(at) = more.fields.iter().position(|it| !is_path(&it.path)) {
                return Err(InvalidTable(format!("fields[{at}].path: expected the form spec.items[].name")));
            }
            if let Some(at) =
                more.fields.iter().position(|it| !it.group.contains('.') || it.group.contains('/'))
            {
                return Err(InvalidTable(format!(
                    "fields[{at}].group: expected the group of a custom resource, without a version"
                )));
            }

            self.fields.extend(more.fields);
            self.secrets.extend(more.secrets);
            self.owners.extend(more.owners);
            self.mirrors.extend(more.mirrors);
            self.skip.extend(more.skip);
            self.public_keys.extend(more.public_keys);
        }
        Ok(())
    }

    pub(super) fn fields_of(&self, resource: &Resource) -> Vec<&FieldRule> {
        self.fields
            .iter()
            .filter(|it| it.group == resource.group && it.kind.eq_ignore_ascii_case(resource.kind))
            .collect()
    }

    /// Whether a kind, or with `None` the whole group, is not searched.
    pub(super) fn skips(&self, group: &str, kind: Option<&str>) -> bool {
        self.skip.iter().any(|it| it.group == group && (it.kind.is_none() || it.kind.as_deref() == kind))
    }

    pub(super) fn conventions(&self, secret: &Secret) -> Vec<Match> {
        let has = |label: &str| {
            let (key, wanted) =
                label.split_once('=').map_or((label, None), |(key, value)| (key, Some(value)));
            let value = secret.metadata.labels.as_ref().and_then(|labels| labels.get(key));
            value.is_some_and(|value| wanted.is_none_or(|wanted| wanted == value))
        };

        let applies = |it: &&Convention| {
            it.label.as_deref().is_none_or(has) && (it.name.is_none() || it.name == secret.metadata.name)
        };
        // The last entry of each controller counts.
        let entries: BTreeMap<_, _> =
            self.secrets.iter().filter(applies).map(|it| (&it.controller, it)).collect();
        let found = entries.into_values().filter(|it| it.role != Role::None).map(|it| Match {
            object: ObjectRef::new(CONTROLLER, "", &it.controller),
            usage: it.label.as_ref().map_or("its name".to_owned(), |label| format!("label {label}")),
            confidence: Confidence::Likely,
            holds: match it.role {
                Role::Reads => Holds::Possibly,
                Role::Renders => Holds::Rendered,
                Role::Writes | Role::Passes | Role::None => Holds::Nothing,
            },
        });
        found.collect()
    }

    pub(super) fn labelled_owner(&self, secret: &Secret) -> Option<ObjectRef> {
        let labels = secret.metadata.labels.as_ref()?;
        let (kind, name) =
            self.owners.iter().find_map(|it| labels.get(&it.kind_label).zip(labels.get(&it.name_label)))?;
        Some(ObjectRef::new(kind, &secret.key().namespace, name))
    }

    /// The controller that copies another Secret into this one, and that Secret. Its namespace is empty if only the
    /// name is known.
    pub(crate) fn mirrored_from(&self, copy: &Secret) -> Option<(&str, ObjectKey)> {
        self.mirrors.iter().find_map(|mirror| {
            let key = copy.key();
            let source = match copy.annotation(&mirror.source).map(str::trim).filter(|it| !it.is_empty()) {
                Some(source) => match source.split_once('/') {
                    Some((namespace, name)) => ObjectKey::new(namespace, name),
                    None => ObjectKey::new(key.namespace, source),
                },
                None => copy.annotation(mirror.marker.as_ref()?).map(|_| ObjectKey::new("", key.name))?,
            };
            Some((mirror.controller.as_str(), source))
        })
    }

    /// The controllers that may copy this Secret.
    pub(crate) fn mirrors_of<'a>(&'a self, source: &'a Secret) -> impl Iterator<Item = &'a str> {
        let allows =
            |name: &String| source.annotation(name).is_some_and(|it| !it.eq_ignore_ascii_case("false"));
        self.mirrors
            .iter()
            .filter(move |it| it.allowed_by.iter().any(allows))
            .map(|it| it.controller.as_str())
    }

    /// Whether `source` lets `controller` copy it into `namespace`.
    pub(crate) fn allows_mirror(&self, source: &Secret, controller: &str, namespace: &str) -> bool {
        let rules = self.mirrors.iter().filter(|it| it.controller == controller);
        let has_selector =
            rules.clone().flat_map(|it| &it.selectors_in).any(|it| source.annotation(it).is_some());

        let names = rules.flat_map(|it| &it.namespaces_in);
        let lists = names.filter_map(|name| source.annotation(name));
        let patterns =
            Vec::from_iter(lists.flat_map(|it| it.split(',')).map(str::trim).filter(|it| !it.is_empty()));
        let admits =
            |pattern: &&str| Pattern::new(&format!("^(?:{pattern})$")).is_ok_and(|it| it.is_match(namespace));

        self.mirrors_of(source).any(|it| it == controller)
            && (has_selector || patterns.is_empty() || patterns.iter().any(admits))
    }

    /// Whether `key` names a value that is not secret, such as a host: it ends in the words of an entry of
    /// `publicKeys`, and has no word that suggests a credential.
    pub fn is_public(&self, key: &str) -> bool {
        let key = words::split(key);
        let is_credential = |word: &String| {
            is_password(word) || ["pass", "secret", "token", "conn"].iter().any(|it| word.starts_with(it))
        };
        !key.iter().any(is_credential)
            && self
                .public_keys
                .iter()
                .map(|it| words::split(it))
                .any(|it| !it.is_empty() && key.ends_with(&it))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_built_in_table_recognizes_public_keys() {
        let table = ReferenceTable::built_in();
        let public =
            ["DB_HOST", "ca.crt", "adminUsername", "password", "tls.crt", "ConnectionStrings__Database"]
                .map(|key| table.is_public(key));
        assert_eq!(public, [true, true, true, false, false, false]);
    }

    #[test]
    fn a_mistake_in_a_table_is_named() {
        for (file, expected) in [
            ("field: []", "unknown field `field`"),
            ("[]", "expected a mapping"),
            ("skip: []\nskip: []", "skip"),
            ("secrets: [{controller: c}]", "secrets[0]: needs"),
            ("fields: [{group: a.b, kind: K, path: 'spec.a[0]'}]", "fields[0].path"),
            ("fields: [{group: a.b, kind: K, path: .spec}]", "fields[0].path"),
            ("fields: [{group: a.b/v1, kind: K, path: spec}]", "fields[0].group"),
            ("{}\n---\nfields: [{group: a.b, kind: K, path: p, role: x}]", "fields[0].role"),
        ] {
            let error = ReferenceTable::default().extend(file.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(expected), "{file}: {error}");
        }
    }
}

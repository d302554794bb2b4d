//! Transfers the ownership of fields when an object changes. Updates and applies share this part.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::Value;
use crate::fields::compare::{Comparison, compare, compare_trees};
use crate::fields::conflict::{Conflict, Conflicts};
use crate::fields::managers::{Identity, ManagerEntry, Managers, PATH, never_owned, version_of};
use crate::fields::reconcile::reconcile;
use crate::fields::set::Set;
use crate::fields::shape::Schema;
use crate::fields::typed::{Duplicates, validate};
use crate::meta::{Meta as _, split_api_version};

/// The API versions of a kind, with their schemas and conversions. Each entry of `managedFields` refers to the version
/// in which its manager wrote.
pub trait Versions {
    /// Returns the schema of one API version.
    fn schema(&self, api_version: &str) -> Result<Schema<'_>, VersionError>;
    /// Converts an object to another API version, for which [`Versions::schema`] has succeeded.
    fn convert(&self, object: &Value, api_version: &str) -> Result<Value, String>;
    /// Returns the paths that a write in this version cannot change, such as `status`. The writer does not come to
    /// own them.
    fn reset(&self, api_version: &str) -> Option<&Set>;
}

/// Why a version cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VersionError {
    /// The version is unknown, or no longer exists. Entries that were written in it are dropped.
    #[error("the version is not known")]
    Missing,
    /// The version's schema could not be obtained, for this reason.
    #[error("{0}")]
    Failed(String),
}

/// A kind that has one version.
#[derive(Debug, Clone)]
pub struct OneVersion<'a> {
    /// The kind's only `apiVersion`.
    pub api_version: &'a str,
    /// The schema of that version.
    pub schema: Schema<'a>,
    /// The paths that the write cannot change, such as `status`.
    pub reset: Set,
}

impl Versions for OneVersion<'_> {
    fn schema(&self, api_version: &str) -> Result<Schema<'_>, VersionError> {
        if api_version == self.api_version { Ok(self.schema) } else { Err(VersionError::Missing) }
    }

    fn convert(&self, object: &Value, _api_version: &str) -> Result<Value, String> {
        Ok(object.clone())
    }

    fn reset(&self, api_version: &str) -> Option<&Set> {
        (api_version == self.api_version).then_some(&self.reset)
    }
}

/// The context of one write to an object, from which its entry in `managedFields` is built.
#[derive(Clone, Copy)]
pub struct Write<'a> {
    /// The versions and schemas of the object's kind.
    pub versions: &'a dyn Versions,
    /// The version in which the object is written.
    pub api_version: &'a str,
    /// The subresource that is written, or "".
    pub subresource: &'a str,
    /// The name of the field manager. "" is recorded as `unknown`.
    pub manager: &'a str,
    /// The time of the write, RFC 3339 with whole seconds.
    pub time: &'a str,
}

/// Sets `metadata.managedFields` of `new`, which is about to replace `old`. At creation, `old` is an empty object.
/// Nothing else of `new` changes. If the entries cannot be computed, those of `old` are kept.
pub fn update(old: &Value, new: &mut Value, write: &Write<'_>) {
    let managers = Managers::of_write(old, new, write.subresource);
    new.remove(&PATH);
    // An existing object without managed fields stays untracked.
    if managers.0.is_empty() && !old.uid().is_empty() {
        return;
    }
    match write.update(managers, old, new, Form::Decoded) {
        Ok(managers) => managers.write_to(new),
        Err(_) => {
            if let Some(entries) = old.at(&PATH) {
                new.set(&PATH, entries.clone());
            }
        }
    }
}

/// Whether the objects that field management compares are decoded API objects or plain JSON trees.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// Typed objects, as the codec decodes them.
    Decoded,
    /// Untyped trees in JSON form.
    Tree,
}

/// Why the fields that a write changes could not be taken from their previous managers.
#[derive(Debug)]
pub(crate) enum Failure {
    Conflicts(Conflicts),
    Other(String),
}

impl From<String> for Failure {
    fn from(text: String) -> Self {
        Self::Other(text)
    }
}

impl Write<'_> {
    /// Returns the identity of this write's entry. `applied` selects the operation `Apply`.
    pub(crate) fn identity(&self, applied: bool) -> Identity {
        Identity {
            manager: if self.manager.is_empty() { "unknown" } else { self.manager }.to_owned(),
            applied,
            api_version: self.api_version.to_owned(),
            subresource: self.subresource.to_owned(),
        }
    }

    pub(crate) fn schema(&self) -> Result<Schema<'_>, String> {
        self.versions.schema(self.api_version).map_err(|error| error.to_string())
    }

    /// Removes the paths that this write cannot change, such as `status`, from `set`.
    pub(crate) fn without_reset_fields(&self, mut set: Set) -> Set {
        if let Some(reset) = self.versions.reset(self.api_version).filter(|reset| !reset.is_empty()) {
            set.remove_recursively(reset);
        }
        set
    }

    /// Returns the entries of `managedFields` after a write that is not an apply. The writer takes over every field
    /// that it added or changed.
    pub(crate) fn update(
        &self,
        managers: Managers,
        old: &Value,
        new: &Value,
        form: Form,
    ) -> Result<Managers, String> {
        let schema = self.schema()?;
        // A decoded object of a built-in kind always matches its schema.
        if matches!(schema, Schema::CustomResource(_)) || form == Form::Tree {
            for (which, object) in [("new", new), ("live", old)] {
                validate(schema, object, Duplicates::Allowed).map_err(|error| {
                    format!("failed to convert {which} object ({}) to smd typed: {error}", about(object))
                })?;
            }
        }

        // Adapt the owned paths to the current schemas, and take the changed ones from their previous managers.
        let managers = self.reconcile_with_schemas(managers, old)?;
        let moved = self.transfer_ownership(managers, None, [old, new], form, true);
        let (mut managers, comparison) = match moved {
            Ok(moved) => moved,
            Err(Failure::Conflicts(conflicts)) => return Err(conflicts.to_string()),
            Err(Failure::Other(text)) => return Err(text),
        };

        // The writer gains what it changed, except for fields that this write cannot set or that nobody may own.
        let mut gained = self.without_reset_fields(comparison.modified.union(&comparison.added));
        gained.remove_all(never_owned());
        if !gained.is_empty() {
            let identity = self.identity(false);
            let key = identity.key();
            let set = match managers.0.get(&key) {
                Some(previous) => gained.union(&previous.set),
                None => gained,
            };
            let api_version = self.api_version.to_owned();
            managers
                .0
                .insert(key, ManagerEntry { identity, set, api_version, time: Some(self.time.to_owned()) });
        }
        // Merge the oldest entries if there are too many.
        managers.cap();
        Ok(managers)
    }

    /// Adapts each manager's fields to the current schema of its version, and drops the managers of unknown
    /// versions. It fails if `live` cannot be converted to one of those versions.
    pub(crate) fn reconcile_with_schemas(
        &self,
        managers: Managers,
        live: &Value,
    ) -> Result<Managers, String> {
        let mut reconciled = Managers::default();
        for (key, mut owned) in managers.0 {
            match self.versions.schema(&owned.api_version) {
                Ok(schema) => {
                    self.in_version(&owned.api_version, live)?;
                    owned.set = reconcile(schema, owned.set);
                }
                Err(VersionError::Missing) => continue,
                Err(VersionError::Failed(text)) => return Err(text),
            }
            reconciled.0.insert(key, owned);
        }
        Ok(reconciled)
    }

    /// Takes the changed and removed fields from every manager but `applier`. Without `force`, a change of another
    /// manager's field is a conflict. Also returns what changed, in the version of the write.
    pub(crate) fn transfer_ownership(
        &self,
        mut managers: Managers,
        applier: Option<&str>,
        [old, new]: [&Value; 2],
        form: Form,
        force: bool,
    ) -> Result<(Managers, Comparison), Failure> {
        // Compare the objects once in each version that a manager uses.
        let mut comparisons: BTreeMap<String, Option<Comparison>> = BTreeMap::new();
        let first = self.compare(self.api_version, old, new, form)?;
        comparisons.insert(self.api_version.to_owned(), first);
        for (key, owned) in &managers.0 {
            if Some(key.as_str()) != applier && !comparisons.contains_key(&owned.api_version) {
                let comparison = self.compare(&owned.api_version, old, new, form)?;
                comparisons.insert(owned.api_version.clone(), comparison);
            }
        }

        // Drop the managers of unknown versions.
        let changes = |owned: &ManagerEntry| comparisons.get(&owned.api_version).and_then(Option::as_ref);
        let is_other = |key: &str| Some(key) != applier;
        managers.0.retain(|key, owned| !is_other(key) || changes(owned).is_some());

        // Find the fields that each other manager loses.
        let mut conflicts = Conflicts::default();
        let mut lost: BTreeMap<String, Set> = BTreeMap::new();
        for (key, owned) in managers.0.iter().filter(|(key, _)| is_other(key)) {
            let Some(comparison) = changes(owned) else { continue };
            let taken = owned.set.intersection(&comparison.modified.union(&comparison.added));
            if !force {
                taken.for_each(&mut |path| {
                    conflicts.0.push(Conflict { owner: owned.identity.clone(), path: path.to_vec() });
                });
            }
            lost.insert(key.clone(), taken.union(&comparison.removed));
        }
        if !conflicts.0.is_empty() {
            return Err(Failure::Conflicts(conflicts));
        }

        for (key, lost) in lost {
            if let Some(owned) = managers.0.get_mut(&key) {
                owned.set.remove_all(&lost);
            }
        }
        managers.0.retain(|_, owned| !owned.set.is_empty());
        let comparison = comparisons.remove(self.api_version).flatten().unwrap_or_default();
        Ok((managers, comparison))
    }

    /// Compares the objects in `api_version`. Returns `None` if that version is unknown.
    fn compare(
        &self,
        api_version: &str,
        old: &Value,
        new: &Value,
        form: Form,
    ) -> Result<Option<Comparison>, String> {
        let schema = match self.versions.schema(api_version) {
            Ok(schema) => schema,
            Err(VersionError::Missing) => return Ok(None),
            Err(VersionError::Failed(text)) => return Err(text),
        };
        let compare = match form {
            Form::Decoded => compare,
            Form::Tree => compare_trees,
        };

        let comparison = if api_version == self.api_version && form == Form::Tree && std::ptr::eq(old, new) {
            // A valid tree does not differ from itself.
            Ok(Comparison::default())
        } else if api_version == self.api_version {
            compare(schema, old, new)
        } else {
            let failed = |which: &str, error: &str| format!("failed to convert {which} object: {error}");
            let old = self.in_version(api_version, old).map_err(|error| failed("old", &error))?;
            let new = self.in_version(api_version, new).map_err(|error| failed("new", &error))?;
            compare(schema, &old, &new)
        };
        let comparison = comparison.map_err(|error| format!("failed to compare objects: {error}"))?;
        Ok(Some(comparison.without(self.versions.reset(api_version))))
    }

    /// Converts an object to `api_version`, which must be known. An object that is already in it is borrowed.
    pub(crate) fn in_version<'o>(
        &self,
        api_version: &str,
        object: &'o Value,
    ) -> Result<Cow<'o, Value>, String> {
        // At creation, the old object is empty and has no version.
        if version_of(object).is_empty() || version_of(object) == api_version {
            return Ok(Cow::Borrowed(object));
        }
        let converted = self.versions.convert(object, api_version)?;
        if let Ok(schema @ Schema::CustomResource(_)) = self.versions.schema(api_version) {
            validate(schema, &converted, Duplicates::Refused).map_err(|error| error.to_string())?;
        }
        Ok(Cow::Owned(converted))
    }
}

/// `namespace/name; group/version, Kind=kind`, as upstream names an object in an error.
pub(crate) fn about(object: &Value) -> String {
    format!("{}/{}; {}", object.namespace(), object.name(), type_of(object))
}

/// Formats an object's `apiVersion` and `kind` as Go prints a `GroupVersionKind`.
pub(crate) fn type_of(object: &Value) -> String {
    let api_version = object.api_version();
    if api_version.matches('/').count() > 1 {
        return "/, Kind=".to_owned();
    }
    let (group, version) = split_api_version(api_version);
    format!("{group}/{version}, Kind={}", object.kind())
}

//! Server-side apply: merges one manager's configuration into an object, and updates who owns its fields.
//!
//! The configuration and the result are untyped trees in JSON form, because the client's exact input counts: an
//! empty list differs from an absent one. The caller decodes the result.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::Value;
use crate::codec::normalize;
use crate::fields::compare::same;
use crate::fields::conflict::Conflicts;
use crate::fields::last_applied;
use crate::fields::managers::{ManagerEntry, Managers, PATH, never_owned};
use crate::fields::merge::{is_already_merged, merge};
use crate::fields::remove::{with_named_fields, without};
use crate::fields::set::Set;
use crate::fields::shape::Schema;
use crate::fields::typed::{Duplicates, field_set, validate};
use crate::fields::update::{Failure, Form, VersionError, Write, about, type_of};
use crate::meta::Meta as _;
use crate::patch::to_json_form_without;

/// The manager that gets all existing fields when an object without managed fields is first applied to.
const BEFORE_FIRST_APPLY: &str = "before-first-apply";
/// The only manager for which the annotation of client-side apply is honoured and updated.
pub(crate) const KUBECTL: &str = "kubectl";

/// One server-side apply request.
#[derive(Clone, Copy)]
pub struct Apply<'a> {
    /// The manager, version and time of the write.
    pub write: Write<'a>,
    /// The kind of the object.
    pub kind: &'a str,
    /// Whether to take over conflicting fields from other managers, instead of failing.
    pub force: bool,
}

/// The reason that an apply failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// The applied configuration has the wrong type, or sets `managedFields`.
    #[error("{0}")]
    BadRequest(String),
    /// Other managers own fields that would change.
    #[error("{0}")]
    Conflicts(Conflicts),
    /// An object does not match its schema, or a conversion failed.
    #[error("{0}")]
    Failed(String),
}

/// The result of a successful apply.
pub struct Applied {
    /// The new object in JSON form, without managed fields. `None` if the object is unchanged.
    pub object: Option<Value>,
    managers: Managers,
    /// The new value of kubectl's last-applied annotation. It is written only if the object already has one.
    last_applied: Option<String>,
}

impl Applied {
    /// Writes the managed fields into the final object, which is the decoded [`Applied::object`] or else the live
    /// one. It also updates kubectl's last-applied annotation.
    pub fn finish(self, object: &mut Value) {
        self.managers.write_to(object);
        if let Some(text) = self.last_applied
            && last_applied::of(object).is_some()
        {
            last_applied::set(object, &text);
        }
    }
}

impl Apply<'_> {
    /// Applies the configuration `applied` to `live`, which is the decoded object, or `None` if it does not exist
    /// yet.
    pub fn run(&self, live: Option<&Value>, applied: &Value) -> Result<Applied, ApplyError> {
        let stored = match live {
            Some(live) => Managers::of(live)
                .map_err(|error| ApplyError::Failed(format!("failed to decode managed fields: {error}")))?,
            None => Managers::default(),
        };
        self.check_type(applied)?;
        let schema = self.write.schema().map_err(ApplyError::Failed)?;

        // The merge works on untyped JSON trees. A new object starts out empty.
        let empty = self.empty(schema);
        let is_new = live.is_none();
        let live = match live {
            Some(live) => tree(schema, live),
            None => empty.clone(),
        };

        // An existing object without managed fields gets a manager for all its fields.
        let managers = if stored.0.is_empty() && !is_new {
            let first = Write { manager: BEFORE_FIRST_APPLY, ..self.write };
            first.update(stored, &empty, &live, Form::Tree).map_err(|error| {
                ApplyError::Failed(format!("failed to create manager for existing fields: {error}"))
            })?
        } else {
            stored
        };

        let is_kubectl = self.write.manager == KUBECTL;
        // Merge. After a conflict, kubectl may take over the fields that it set with client-side apply and that nobody
        // has changed since (`allowed`). If all conflicts are among them, a second, forced attempt follows.
        let managers_for_retry = is_kubectl.then(|| managers.clone());
        let outcome = match (self.merged(&live, applied, managers, self.force), managers_for_retry) {
            (Err(ApplyError::Conflicts(conflicts)), Some(managers)) => {
                match last_applied::unchanged(schema, self.write.api_version, &live) {
                    None => Err(ApplyError::Conflicts(conflicts)),
                    Some(allowed) if conflicts.paths().difference(&allowed).is_empty() => {
                        self.merged(&live, applied, managers, true)
                    }
                    Some(allowed) => Err(ApplyError::Conflicts(conflicts.except(&allowed))),
                }
            }
            (outcome, _) => outcome,
        };
        let (object, managers) = outcome?;

        // For kubectl, also return the configuration as text, for its last-applied annotation.
        let last_applied = is_kubectl.then(|| last_applied::text(applied));
        Ok(Applied { object, managers, last_applied })
    }

    /// Checks that the applied configuration has the `apiVersion` and `kind` of the request.
    fn check_type(&self, applied: &Value) -> Result<(), ApplyError> {
        if applied.api_version() == self.write.api_version && applied.kind() == self.kind {
            return Ok(());
        }
        Err(ApplyError::BadRequest(format!("invalid object type: {}", type_of(applied))))
    }

    /// Returns the empty object that stands in for a live one which does not exist yet.
    fn empty(&self, schema: Schema<'_>) -> Value {
        let mut empty = Value::object();
        empty.set_type(self.write.api_version, self.kind);
        tree(schema, &empty)
    }

    /// Merges the configuration into `live`, and updates the managers. The returned object is `None` if it is
    /// unchanged.
    fn merged(
        &self,
        live: &Value,
        applied: &Value,
        managers: Managers,
        force: bool,
    ) -> Result<(Option<Value>, Managers), ApplyError> {
        if applied.at(&PATH).is_some_and(|found| found.as_array().is_some()) {
            return Err(ApplyError::BadRequest("metadata.managedFields must be nil".to_owned()));
        }

        // Both objects must fit the schema. Only the live one may have duplicate list items.
        let write = &self.write;
        let schema = write.schema().map_err(ApplyError::Failed)?;
        let failed = |which: &str, object: &Value, error: &dyn std::fmt::Display| {
            ApplyError::Failed(format!("failed to create typed {which} object ({}): {error}", about(object)))
        };
        validate(schema, applied, Duplicates::Refused).map_err(|error| failed("patch", applied, &error))?;
        validate(schema, live, Duplicates::Allowed).map_err(|error| failed("live", live, &error))?;

        // Adapt the owned paths to the current schemas, and merge. `Cow::Borrowed` stands for an untouched `live`.
        let mut managers = write.reconcile_with_schemas(managers, live).map_err(ApplyError::Failed)?;
        let merged = if is_already_merged(schema, live, applied) {
            Cow::Borrowed(live)
        } else {
            let merged = merge(schema, live.clone(), applied)
                .map_err(|error| ApplyError::Failed(format!("failed to merge config: {error}")))?;
            Cow::Owned(merged)
        };

        // The applier now owns exactly the fields of its configuration, except those that this write cannot set. Its
        // entry keeps its previous time for now.
        let identity = write.identity(true);
        let key = identity.key();
        let set = write.without_reset_fields(field_set(schema, applied));
        let owned = ManagerEntry { identity, set, api_version: write.api_version.to_owned(), time: None };
        let previous = managers.0.insert(key.clone(), owned);
        if let Some(owned) = managers.0.get_mut(&key) {
            owned.time = previous.as_ref().and_then(|previous| previous.time.clone());
        }

        // Remove the fields that it applied before, and has now omitted.
        let object = match &previous {
            Some(previous) if self.may_have_dropped_fields(previous, &managers, &key) => self
                .pruned(merged.into_owned(), &managers, previous)
                .map(Cow::Owned)
                .map_err(|error| ApplyError::Failed(format!("failed to prune fields: {error}")))?,
            _ => merged,
        };

        // Take the changed fields from the other managers, or report the conflicts.
        if managers.0.keys().any(|other| *other != key) {
            let transferred =
                write.transfer_ownership(managers, Some(&key), [live, &object], Form::Tree, force);
            (managers, _) = transferred.map_err(|failure| match failure {
                Failure::Conflicts(conflicts) => ApplyError::Conflicts(conflicts),
                Failure::Other(text) => ApplyError::Failed(text),
            })?;
        }

        // Finish the applier's entry: drop the fields that nobody may own, update its time only if the object has
        // changed, and remove the entry if it is left without fields.
        let changed = matches!(object, Cow::Owned(_)) && !same(live, &object);
        if let Some(owned) = managers.0.get_mut(&key) {
            owned.set.remove_all(never_owned());
            if changed {
                owned.time = Some(write.time.to_owned());
            }
        }
        managers.0.retain(|other, owned| *other != key || !owned.set.is_empty());
        Ok((changed.then(|| object.into_owned()), managers))
    }

    /// Whether the applier may have dropped fields from its configuration. If several API versions are involved,
    /// the sets cannot be compared directly, so that is assumed.
    fn may_have_dropped_fields(&self, previous: &ManagerEntry, managers: &Managers, key: &str) -> bool {
        let version = self.write.api_version;
        let in_one_version = managers.0.values().all(|owned| owned.api_version == version);
        match managers.0.get(key) {
            Some(now) if in_one_version && previous.api_version == version => {
                !previous.set.is_within(&now.set)
            }
            _ => !previous.set.is_empty(),
        }
    }

    /// Removes the fields that the applier has dropped from its configuration, unless another manager owns them.
    fn pruned(&self, merged: Value, managers: &Managers, previous: &ManagerEntry) -> Result<Value, String> {
        let last_version = "to last applied version";
        let Some(merged) = self.in_version(&previous.api_version, &merged, "merged", last_version)? else {
            return Ok(merged);
        };

        let schema = self.schema_of(&previous.api_version)?;
        let named = |set: &Set| with_named_fields(schema, set);
        let pruned = without(schema, merged.clone(), &named(&previous.set));
        let pruned = self
            .restore_owned(&merged, pruned, &previous.api_version, managers)
            .map_err(|error| format!("failed add back owned items: {error}"))?;
        let pruned = self
            .in_version(&previous.api_version, &pruned, "pruned", last_version)
            .map_err(|error| format!("failed add back dangling items: {error}"))?;
        let Some(pruned) = pruned else { return Ok(merged) };

        // Remove only what the applier owned before. Pruning may have dropped other fields along with those.
        let all = field_set(schema, &merged);
        let kept = field_set(schema, &pruned);
        let gone = named(&all).difference(&named(&kept)).intersection(&named(&previous.set));
        let pruned = without(schema, merged, &gone);
        self.write.in_version(self.write.api_version, &pruned).map(Cow::into_owned)
    }

    /// Restores the pruned fields that some manager owns, one API version at a time, starting with `first`.
    fn restore_owned(
        &self,
        merged: &Value,
        pruned: Value,
        first: &str,
        managers: &Managers,
    ) -> Result<Value, String> {
        let mut owned: BTreeMap<&str, Set> = BTreeMap::new();
        for manager in managers.0.values() {
            let set = owned.entry(&manager.api_version).or_default();
            *set = set.union(&manager.set);
        }
        let mut versions: Vec<(&str, Set)> = owned.remove_entry(first).into_iter().collect();
        versions.extend(owned);

        let mut merged = merged.clone();
        let mut pruned = pruned;
        for (version, owned) in versions {
            let context = format!("at version {version}");
            let Some(seen) = self.in_version(version, &merged, "merged", &context)? else { continue };
            merged = seen;
            let Some(seen) = self.in_version(version, &pruned, "pruned", &context)? else { continue };
            let schema = self.schema_of(version)?;
            let named = |set: &Set| with_named_fields(schema, set);
            let kept = named(&field_set(schema, &seen)).union(&named(&owned));
            let gone = named(&field_set(schema, &merged)).difference(&kept);
            pruned = without(schema, merged.clone(), &gone);
        }
        Ok(pruned)
    }

    /// Converts an object to `version`, or returns `None` if that version is unknown. `which` and `context` are for
    /// the error message.
    fn in_version(
        &self,
        version: &str,
        object: &Value,
        which: &str,
        context: &str,
    ) -> Result<Option<Value>, String> {
        let failed = |error: String| format!("failed to convert {which} object {context}: {error}");
        match self.write.versions.schema(version) {
            Ok(_) => {
                self.write.in_version(version, object).map(|seen| Some(seen.into_owned())).map_err(failed)
            }
            Err(VersionError::Missing) => Ok(None),
            Err(VersionError::Failed(text)) => Err(failed(text)),
        }
    }

    fn schema_of(&self, version: &str) -> Result<Schema<'_>, String> {
        self.write.versions.schema(version).map_err(|error| error.to_string())
    }
}

/// Converts a decoded object to the JSON form that Go would marshal, without its managed fields.
fn tree(schema: Schema<'_>, object: &Value) -> Value {
    let mut object = to_json_form_without(object, &PATH);
    if let (Schema::Message(message), Value::Object(members)) = (schema, &mut object) {
        normalize(message, members);
    }
    object
}

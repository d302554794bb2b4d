//! Passes the children that a parent gives up to other parents that want them.
//!
//! A parent that waits for a child is its second owner, which keeps the garbage collector away. That takes a
//! reconcile, so a deleted parent also searches for successors while its finalizer holds it.
//!
//! If the old parent is deleted before the new one owns a child, that child may be deleted and created again. Its
//! generated and pushed values stay if the new parent exists when the operator sees that deletion.
//!
//! A new parent that selects no namespace, as after a typo, still gets the children that have the same spec or the only
//! copy of a value, and does not delete them.
//!
//! A PushSecret with `deletionPolicy: None` does not pass to a parent with `Delete`, because that edit could delete its
//! values.

use std::collections::BTreeSet;

use coffer_model::Object;
use coffer_runtime::api::{Api, ApiError, ObjectKey};
use coffer_runtime::pages::Pages;
use serde::de::IgnoredAny;
use serde_json::{Value as Json, json};

use super::Kind;
use super::child::{self, Child, owner_reference};
use super::controller::{Controller, Parent};
use super::removal::Existing;
use super::report::Report;
use crate::api::object::Meta;
use crate::context::shared::FIELD_MANAGER;

/// Parents per list response, which bounds its size.
const PAGE_SIZE: u32 = 50;

impl Controller {
    /// Adds or removes `parent` as a second owner of another parent's child, which shows that it waits to inherit that
    /// child.
    pub(super) async fn set_waiting(&self, parent: &Meta, key: &ObjectKey, waits: bool, report: &mut Report) {
        let added = waits.then(|| owner_reference(self.kind, parent, false));
        self.change_owners(key, OwnerChange::Waiting(&parent.name, added), report).await;
    }

    /// Removes `parent` from the children of other parents, except those called `name` in `targets`.
    pub(super) async fn stop_waiting(
        &self,
        parent: &Meta,
        name: &str,
        targets: &BTreeSet<String>,
        report: &mut Report,
    ) {
        let unwanted = self.children.select("", |key, child| {
            let waits = child.as_deref()?.waiting.contains(&parent.name);
            let is_wanted = key.name == name && targets.contains(&key.namespace);
            (waits && !is_wanted).then(|| key.clone())
        });
        for key in unwanted {
            self.set_waiting(parent, &key, false, report).await;
        }
    }

    /// Passes the `children` that `parent` gives up to their successors, and returns those that have none.
    pub(super) async fn pass_on<T>(
        &self,
        parent: &Meta,
        children: Vec<T>,
        key: fn(&T) -> &ObjectKey,
        report: &mut Report,
    ) -> Result<Vec<T>, ApiError> {
        self.pass_on_if(parent, children, key, |other, child| self.wants(other, key(child)), report).await
    }

    /// Passes the `children` that `parent` gives up to a likely successor that selects no namespace, probably because
    /// of a typo, and returns the rest. That successor then holds them instead of deleting them.
    pub(super) async fn pass_on_misspelled(
        &self,
        parent: &Meta,
        children: Vec<Existing>,
        report: &mut Report,
    ) -> Result<Vec<Existing>, ApiError> {
        let takes = |other: &Parent, child: &Existing| self.may_want(other, child);
        self.pass_on_if(parent, children, |child| &child.key, takes, report).await
    }

    /// Passes each of `children` to the first parent that `takes` it and is not being deleted. Returns the rest.
    async fn pass_on_if<T>(
        &self,
        parent: &Meta,
        children: Vec<T>,
        key: fn(&T) -> &ObjectKey,
        takes: impl Fn(&Parent, &T) -> bool,
        report: &mut Report,
    ) -> Result<Vec<T>, ApiError> {
        let mut unwanted = Vec::new();
        if children.is_empty() {
            return Ok(unwanted);
        }

        let mut living = all_parents(&self.shared.api, self.kind).await?;
        living.retain(|parent| !parent.meta.is_deleting());
        for child in children {
            match living.iter().find(|other| takes(other, &child)) {
                Some(successor) => {
                    let change = OwnerChange::Passed { from: &parent.name, to: &successor.meta };
                    self.change_owners(key(&child), change, report).await;
                }
                None => unwanted.push(child),
            }
        }
        Ok(unwanted)
    }

    /// Whether `parent` wants a child at `key`, and could take over the one that is there without endangering its
    /// values.
    pub(super) fn wants(&self, parent: &Parent, key: &ObjectKey) -> bool {
        let cached = self.children.get(key);
        let child = cached.as_deref().and_then(Option::as_ref);
        let Ok((spec, _)) = &parent.spec else {
            // What it wanted before its spec became invalid still counts.
            return child.is_some_and(|child| child.waiting.contains(&parent.meta.name));
        };
        let is_selected = || {
            let namespace = self.namespaces.get(&ObjectKey::new("", &key.namespace));
            namespace.is_some_and(|namespace| !namespace.is_deleting() && spec.selects(&namespace))
        };
        spec.child_name(&parent.meta) == key.name
            && !child.is_some_and(|child| child.is_endangered_by(self.kind, &spec.child))
            && is_selected()
    }

    /// Whether `parent` looks like a mistyped successor for `child`. It must select no namespace, and either have
    /// the child's spec, or its name if the child has the only copy of a value.
    fn may_want(&self, parent: &Parent, child: &Existing) -> bool {
        let (Ok((spec, _)), Some(cached)) = (&parent.spec, self.children.get(&child.key)) else {
            return false;
        };
        let name = spec.child_name(&parent.meta);
        let has_spec =
            |child: &Child| child.has_spec_of(&child::desired(self.kind, &parent.meta, spec, name));
        // The policy of the child's own parent leaves its values, but a deletion by the new parent would not.
        !child.is_too_destructive
            && (child.has_only_copy && name == child.key.name || cached.as_deref().is_some_and(has_spec))
            && self.namespaces.select("", |_, namespace| spec.selects(namespace).then_some(())).is_empty()
    }

    async fn change_owners(&self, key: &ObjectKey, change: OwnerChange<'_>, report: &mut Report) {
        let Some((resource_version, cached)) = self.children.get_versioned(key) else { return };
        let Some(child) = cached.as_deref().filter(|child| !child.deleting) else { return };
        let owners = match change {
            OwnerChange::Waiting(name, added) if child.parent != name => {
                child.owners_with(self.kind, &[name], added)
            }
            OwnerChange::Passed { from, to } if child.parent == from => {
                let added = owner_reference(self.kind, to, true);
                child.owners_with(self.kind, &[from, to.name.as_str()], Some(added))
            }
            // The child has changed hands since the caller read it, and that change queues both parents.
            _ => None,
        };
        let Some(owners) = owners else { return };
        // The patch replaces the whole list, hence the resource version.
        let patch = json!({"metadata": {"resourceVersion": resource_version, "ownerReferences": owners}});
        let result: Result<IgnoredAny, ApiError> =
            self.shared.api.merge_patch(&self.kind.child, key, "", &patch, FIELD_MANAGER).await;
        report.record(&key.namespace, &format!("could not update the owners of {}", key.name), result);
    }
}

/// Lists all parents of `kind` from the API server, because the cache may still show a successor that is gone, or
/// miss a new one.
pub(super) async fn all_parents(api: &Api, kind: &Kind) -> Result<Vec<Parent>, ApiError> {
    let mut pages = Pages::new(api.client(), format!("{}?limit={PAGE_SIZE}", kind.parent.path("", "", "")));
    let mut parents = Vec::new();
    while let Some(object) = pages.next().await?.map(Object::into_json) {
        parents.extend(Meta::of(&object).map(|meta| Parent::parse(kind, meta, &object)));
    }
    Ok(parents)
}

/// A change to the owner references of a child.
enum OwnerChange<'a> {
    /// Sets or removes the reference to the parent of this name, which does not control the child.
    Waiting(&'a str, Option<Json>),
    Passed {
        from: &'a str,
        to: &'a Meta,
    },
}

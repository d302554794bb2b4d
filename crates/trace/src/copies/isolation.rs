//! The objects whose values a search may compare on behalf of an isolated namespace. Pure.
//!
//! The namespace chooses the values that are searched for, so each comparison tests a guess. It can also make any Secret
//! look like its copy, with a PushSecret, a store or a record. So an object elsewhere is compared only if that object
//! itself names its source. Any other copy is evaluated by the times of its changes.

use std::collections::BTreeSet;

use coffer_model::ObjectRef;
use coffer_runtime::api::{ObjectKey, SECRETS};

use super::remote;
use super::scan::Scan;
use crate::Options;
use crate::cluster::Inventory;

/// The settings of a search for an isolated namespace.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Isolation {
    pub(crate) namespace: String,
    /// The Secrets that the namespace's records name as copies.
    pub known: Vec<ObjectKey>,
}

impl Isolation {
    /// For the Secrets of `namespace`.
    pub fn new(namespace: &str) -> Self {
        Self { namespace: namespace.to_owned(), known: Vec::new() }
    }
}

impl Options {
    /// Whether the result may depend on the values of `object`.
    pub(crate) fn may_compare(&self, object: &ObjectRef) -> bool {
        self.isolation.as_ref().is_none_or(|isolation| {
            object.namespace.as_ref() == Some(&isolation.namespace)
                || self.copies.subscribers.lock().contains(object)
        })
    }

    pub(crate) fn may_compare_secret(&self, key: &ObjectKey) -> bool {
        self.may_compare(&secret(key))
    }
}

pub(super) fn secret(key: &ObjectKey) -> ObjectRef {
    ObjectRef::new(SECRETS.kind, &key.namespace, &key.name)
}

/// Removes from `scan` what the search for `root`, its item `index`, may not know.
pub(crate) fn restrict(
    scan: &mut Scan,
    index: usize,
    root: &ObjectKey,
    inventory: &Inventory,
    options: &Options,
) {
    let Some(found) = scan.contained.get(index).filter(|_| options.isolation.is_some()) else { return };
    let own =
        found.keys().filter(|it| it.kind == SECRETS.kind && it.namespace.as_ref() == Some(&root.namespace));
    let mut pending = Vec::from_iter(own.map(|it| ObjectKey::new(&root.namespace, &it.name)));
    pending.push(root.clone());

    let mut subscribers = BTreeSet::new();
    while let Some(source) = pending.pop() {
        let mirrors = scan.mirrors.get(&source).into_iter().flatten().map(|(target, _)| target);
        let readers = remote::through_api(inventory, &source).into_iter().map(|it| it.target);
        pending.extend(mirrors.chain(readers).filter(|it| subscribers.insert(secret(it))).cloned());
    }
    options.copies.subscribers.lock().extend(subscribers);
    scan.retain(index, |object| options.may_compare(object));
}

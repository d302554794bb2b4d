//! The objects whose values a search may compare on behalf of an isolated namespace. Pure.
//!
//! The namespace chooses the values that are searched for, so each comparison tests a guess. It can also make any Secret
//! look like its copy, with a PushSecret, a store or a record. So an object elsewhere is searched only if it names its
//! source itself, and has no other. Any other declared copy is evaluated by the times of its changes. Of the remaining
//! objects, only whole values are compared (see `values::whole`), and those that have one are [`HiddenCopies`].
//!
//! | Object in another namespace | Blocks the rotation of an isolated namespace |
//! |---|---|
//! | A mirror that names its source, or a reader through the `kubernetes` provider that has no other source | Until it and its pods have the new value |
//! | Another declared copy that an ExternalSecret or a PushSecret writes | Until that has synced since the change or its push, and the pods are current. With a pinned version, until you acknowledge it. |
//! | Another mirror, or a Secret that this rotation has named before | Until the rotated keys have changed in it, or any key if it has other names, and its pods are current |
//! | An object that refers to the Secret by name | Until you acknowledge it |
//! | A Secret, a ConfigMap or a pod spec with a whole value, also as a credential inside a URL or a file | Until it has lost the earlier value, and its pods are current |
//! | A hand-made copy of a short value, an encoded one, or one in a text that does not mark it as a credential | Never, so it loses its credential. |
//!
//! At most four whole values are compared for each credential, first those whose keys name a credential, and those of
//! at most eight earlier credentials. A deadline or an emergency overrides the wait.

use std::collections::{BTreeMap, BTreeSet};

use coffer_inventory::cluster::Inventory;
use coffer_inventory::external::External;
use coffer_inventory::secret::Timeline;
use coffer_model::ObjectRef;
use coffer_resolver::stores::WINDOW;
use coffer_runtime::api::{ObjectKey, SECRETS};
use coffer_types::SecretBytes;

use super::remote;
use super::scan::Scan;
use super::values::whole::CopiedValue;
use crate::search::options::Options;

/// Limits a search for copies on behalf of an isolated namespace. That namespace chooses the searched values, so it
/// must learn no more than whether another namespace has a whole, long one.
#[derive(Debug, Clone)]
pub struct Isolation {
    pub(crate) namespace: String,
    /// The Secrets that the namespace's records name as copies.
    pub known: Vec<ObjectKey>,
    /// The hand-made passwords that the rotation ends. One that cannot be compared with the values of other namespaces
    /// needs an acknowledgement.
    pub hand_made: Vec<SecretBytes>,
}

impl Isolation {
    /// Creates the settings for a search on behalf of `namespace`, without any known copies.
    pub fn new(namespace: &str) -> Self {
        Self { namespace: namespace.to_owned(), known: Vec::new(), hand_made: Vec::new() }
    }
}

/// The objects of other namespaces that have a whole value of an isolated Secret. They are in no other part of a report,
/// because that namespace must not learn their names.
pub type HiddenCopies = BTreeMap<ObjectRef, CopiedValue>;

/// What shows that a copy has received a change, if its values may not be compared. Times are Unix seconds.
#[derive(Clone)]
pub(super) enum Arrival {
    /// The status of the object that writes the copy shows whether the change has arrived.
    Reported(bool),
    /// The copy must have changed at or after `since`: in these keys, or in any if it has none of them.
    Changed { since: Option<i64>, keys: Vec<String> },
    /// The copy's ExternalSecret must have read the store after the push.
    Read { pushed: i64, synced: i64 },
}

impl Arrival {
    /// Returns what shows that a direct copy has received the latest change of `source`: the same keys must have
    /// changed since.
    pub(super) fn of_change(source: Option<&Timeline>) -> Self {
        let since = source.and_then(Timeline::last_change);
        let latest = source.into_iter().flat_map(Timeline::changes).filter(|it| Some(it.1) == since);
        Self::Changed { since, keys: latest.map(|it| it.0.clone()).collect() }
    }

    /// Returns what shows that the ExternalSecret `reader` has received a change that its store has had since `pushed`.
    pub(super) fn of_reader(reader: &External, pushed: Option<i64>) -> Self {
        match pushed.zip(reader.refreshed()) {
            Some((pushed, synced)) if follows_store(reader) => Self::Read { pushed, synced },
            _ => Self::Reported(false),
        }
    }

    pub(super) fn is_shown_by(&self, copy: &Timeline) -> bool {
        match self {
            Self::Reported(has_arrived) => *has_arrived,
            Self::Changed { since, keys } => {
                let times = BTreeMap::from_iter(copy.changes());
                let common = keys.iter().filter(|key| copy.keys.contains(*key));
                let oldest = common.map(|key| times.get(key).copied()).min();
                since.is_some() && *since <= oldest.unwrap_or(copy.last_change())
            }
            // An earlier sync can have shared a read from before the push, and an immutable Secret ignores any.
            Self::Read { pushed, synced } => {
                pushed.saturating_add_unsigned(WINDOW.as_secs()) < *synced
                    && (!copy.immutable || Some(*pushed) <= copy.last_change())
            }
        }
    }
}

/// Whether the last sync of `reader` has delivered what its store had then: it is ready, and pins no version.
pub(super) fn follows_store(reader: &External) -> bool {
    reader.source.ready && reader.source.entries.iter().all(|it| !it.pinned)
}

impl Options {
    /// Whether the search may compare the values of `object`. For an isolated namespace, that is true only of its own
    /// objects and of those that name one of its Secrets as their source.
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

/// For an isolated namespace, removes from `scan` the matches in other namespaces, except in Secrets that name `root`
/// or a copy as their source. Returns the removed ones that are whole values. `index` selects the results for `root` in
/// the scan.
pub(crate) fn restrict(
    scan: &mut Scan,
    index: usize,
    root: &ObjectKey,
    inventory: &Inventory,
    options: &Options,
) -> HiddenCopies {
    let Some(found) = scan.contained.get(index).filter(|_| options.isolation.is_some()) else {
        return HiddenCopies::new();
    };
    let own =
        found.keys().filter(|it| it.kind == SECRETS.kind && it.namespace.as_ref() == Some(&root.namespace));
    let mut pending = Vec::from_iter(own.map(|it| ObjectKey::new(&root.namespace, &it.name)));
    pending.push(root.clone());

    let mut subscribers = BTreeSet::new();
    while let Some(source) = pending.pop() {
        let mirrors = scan.mirrors.get(&source).into_iter().flatten().map(|(target, _)| target);
        let readers = remote::through_api(inventory, &source).into_iter().map(|it| it.target);
        let readers = readers.filter(|it| remote::reads_only(inventory, it, &source, &root.namespace));
        pending.extend(mirrors.chain(readers).filter(|it| subscribers.insert(secret(it))).cloned());
    }
    options.copies.subscribers.lock().extend(subscribers);
    scan.retain(index, |object| options.may_compare(object));

    let hidden =
        scan.whole.iter().filter(|((item, object), _)| *item == index && !options.may_compare(object));
    hidden.map(|((_, object), value)| (object.clone(), *value)).collect()
}

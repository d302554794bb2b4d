//! Finds the references that only an object's author can interpret: fields of custom resources, container
//! arguments, RBAC rules and conventions. Only the names of wanted Secrets are kept.
//!
//! `lists` makes the requests. `fields`, `arguments` and `rbac` interpret the objects, with the special cases of
//! `table`. `mentions` finds vaguer references, and `literals` values instead of names.
//! `unchecked` reports the objects that may hold the value.
//!
//! A field or annotation of a custom resource matches if its value is the Secret's `NAME` or `NAMESPACE/NAME`, or has
//! the word "secret" and `NAMESPACE/NAME`, as in `${secrets:NAMESPACE/NAME:KEY}`. A name without its namespace inside a
//! longer text is found only with `--old-value-file`, and beside the word "secret" or "credential". At most 10,000
//! matching strings of one object are examined.
//!
//! The confidence of a match:
//!
//! - **certain.** The reference states `kind: Secret`, the object is the owner, or the table has the field.
//! - **likely.** The name says so, as in `secretRef` or `--secret-name`; the schema's description confirms a weaker
//!   name; or RBAC or a convention connects them.
//! - **possible.** There is only a weak name such as `credentials`, the shape `{name, key}`, a description, or a part
//!   of a longer text; or the Secret can be in any namespace.

mod arguments;
mod fields;
mod lists;
pub(crate) mod literals;
mod mentions;
#[cfg(test)]
mod platforms;
mod rbac;
pub(crate) mod table;
pub(crate) mod unchecked;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use coffer_inventory::kinds::EXTERNAL_SECRETS;
use coffer_inventory::list::Search;
use coffer_inventory::references::Reference;
use coffer_inventory::secret::{Owner, Secret};
use coffer_inventory::words::Confidence;
use coffer_model::ObjectRef;
use coffer_runtime::api::{NAMESPACES, ObjectKey};

pub(crate) use self::lists::{each_custom, search};
use self::table::ReferenceTable;

/// An object that seems to refer to a Secret.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Match {
    pub(crate) object: ObjectRef,
    pub(crate) usage: String,
    pub(crate) confidence: Confidence,
    pub(crate) holds: Holds,
}

/// What a reference or value that the search has found means for a revocation, from least to most serious: whether
/// something other than a pod's variables and files may have the old value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Holds {
    /// The object writes or owns the Secret, or only its pods get the value.
    Nothing,
    /// A deployment tool passes the name on to the objects that it creates.
    Passed,
    /// An old value was found where normally nothing reads it.
    Record,
    /// A controller may have read the value, and trace cannot see which one it has.
    Possibly,
    /// A deployment tool reads it at each run, and writes the values into other objects of this cluster.
    Rendered,
    /// A running container may have an old value, because of something that has happened since its start.
    Doubted,
    /// An old value was found.
    OldValue,
}

impl From<&Match> for Reference {
    fn from(found: &Match) -> Self {
        Self {
            object: found.object.to_string(),
            namespace: found.object.namespace.clone().unwrap_or_default(),
            usage: format!("{} ({})", found.usage, found.confidence),
            missing: String::new(),
        }
    }
}

/// The Secrets whose references are searched for.
#[derive(Default)]
pub(crate) struct Wanted {
    /// The namespaces of the wanted Secrets, by name.
    named: HashMap<String, BTreeSet<String>>,
}

impl FromIterator<ObjectKey> for Wanted {
    fn from_iter<T: IntoIterator<Item = ObjectKey>>(keys: T) -> Self {
        let mut wanted = Self::default();
        for key in keys {
            wanted.named.entry(key.name).or_default().insert(key.namespace);
        }
        wanted
    }
}

impl Wanted {
    fn has(&self, name: &str) -> bool {
        self.named.contains_key(name)
    }

    /// The wanted Secrets of this name. An empty `namespace` stands for all.
    fn named(&self, namespace: &str, name: &str) -> Vec<ObjectKey> {
        let Some(namespaces) = self.named.get(name) else { return Vec::new() };
        match namespace {
            "" => namespaces.iter().map(|it| ObjectKey::new(it, name)).collect(),
            _ => namespaces.get(namespace).map(|it| ObjectKey::new(it, name)).into_iter().collect(),
        }
    }
}

/// The references and old values that [`search`] has found for each Secret, and what it could not search.
#[derive(Default)]
pub(crate) struct Matches {
    by_secret: BTreeMap<ObjectKey, BTreeSet<Match>>,
    pub(crate) searched: Vec<Search>,
    /// The groups of objects that were not searched completely.
    pub(crate) gaps: Vec<String>,
    /// Since when each API group has been unavailable in all its versions, in Unix seconds.
    pub(crate) outages: BTreeMap<String, i64>,
}

impl Matches {
    /// Adds a match for the wanted Secrets of this name. An empty `namespace` stands for all, and lowers the
    /// confidence to possible.
    fn add(&mut self, wanted: &Wanted, namespace: &str, name: &str, mut found: Match) {
        if namespace.is_empty() {
            found.confidence = Confidence::Possible;
        }
        for key in wanted.named(namespace, name) {
            self.by_secret.entry(key).or_default().insert(found.clone());
        }
    }

    /// Adds the objects that only mention a Secret, unless a better match makes them holders.
    fn add_mentions(&mut self, mentions: BTreeSet<(ObjectKey, ObjectRef)>) {
        for (key, object) in mentions {
            let known = self.by_secret.entry(key).or_default();
            if !known.iter().any(|it| it.object == object && Holds::Possibly <= it.holds) {
                let usage = mentions::USAGE.to_owned();
                known.insert(Match {
                    object,
                    usage,
                    confidence: Confidence::Possible,
                    holds: Holds::Possibly,
                });
            }
        }
    }

    /// Returns the objects that seem to refer to the Secret `key`, sorted, including the `implied` ones that its own
    /// metadata shows.
    ///
    /// `is_used` says whether the inventory has a consumer. If it has none and no other match is a holder, a tool that
    /// passes the name on counts as one, since it may have passed it to a consumer that is not seen.
    pub(crate) fn of(&self, key: &ObjectKey, implied: Vec<Match>, is_used: bool) -> Vec<Match> {
        let found = self.by_secret.get(key).into_iter().flatten().cloned();
        let mut all = Vec::from_iter(BTreeSet::from_iter(found.chain(implied)));
        if !is_used && all.iter().all(|it| it.holds < Holds::Possibly) {
            all.iter_mut().filter(|it| it.holds == Holds::Passed).for_each(|it| it.holds = Holds::Possibly);
        }
        all
    }
}

/// The references that a Secret's own metadata shows: its owner, and the controllers that find it by a convention.
pub(crate) fn implied(secret: &Secret, table: &ReferenceTable) -> Vec<Match> {
    // An owner that is only named by an annotation may be gone. A namespace that owns a Secret does not use it.
    let has_reference = secret.metadata.owner_references.as_ref().is_some_and(|it| !it.is_empty());
    let is_user = |it: &Owner| ![EXTERNAL_SECRETS.kind, NAMESPACES.kind].contains(&it.object.kind.as_str());
    let owner = secret.owner().filter(|it| has_reference && is_user(it)).map(
        |Owner { mut object, custom_api, .. }| {
            object.kind.extend(custom_api.map(|(group, _)| format!(".{group}")));
            object
        },
    );
    let owner = owner.or_else(|| table.labelled_owner(secret));
    let owner = owner.map(|object| Match {
        object,
        usage: "owns it".to_owned(),
        confidence: Confidence::Certain,
        holds: Holds::Nothing,
    });
    table.conventions(secret).into_iter().chain(owner).collect()
}

//! The documents that several entries of one refresh read.
//!
//! Each read of a lease issues another credential, and a value can change between two reads. The properties of one
//! remote key must therefore come from one read.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use coffer_model::eso::store::StoreKey;
use coffer_providers::budget::Budget;
use coffer_providers::contract::RemoteKey;
use coffer_providers::property::Outline;
use coffer_template::limits;

use crate::spec::{Source, Spec};

/// The bytes of remote secrets that a refresh always caches for its later entries. Any more must fit into its memory
/// limit.
const ALWAYS_KEPT: usize = 256 << 10;

pub(super) struct Repeated<'a> {
    /// The remote keys that more than one entry reads.
    keys: HashSet<&'a RemoteKey>,
    documents: HashMap<(StoreKey, RemoteKey), Arc<Outline>>,
    bytes: usize,
}

impl<'a> Repeated<'a> {
    pub(super) fn of(spec: &'a Spec) -> Self {
        let extracted = spec.data_from.iter().filter_map(|entry| match &entry.source {
            Source::Extract(remote) => Some(&remote.remote),
            _ => None,
        });
        let all = spec.data.iter().map(|entry| &entry.remote.remote).chain(extracted);
        let mut seen = HashSet::new();
        Self { keys: all.filter(|key| !seen.insert(*key)).collect(), documents: HashMap::new(), bytes: 0 }
    }

    pub(super) fn get(&self, location: &(StoreKey, RemoteKey)) -> Option<Arc<Outline>> {
        self.documents.get(location).cloned()
    }

    pub(super) fn clear(&mut self) {
        self.documents.clear();
        self.bytes = 0;
    }

    /// Caches a remote secret if several entries read it and it fits into memory, so that all their properties come
    /// from one read.
    pub(super) fn keep(&mut self, location: (StoreKey, RemoteKey), outline: &Arc<Outline>, budget: &Budget) {
        let bytes = self.bytes + outline.document().content.len();
        let fits = || bytes <= ALWAYS_KEPT || bytes <= limits::DATA && budget.try_hold(bytes);
        if self.keys.contains(&location.1) && fits() {
            self.bytes = bytes;
            self.documents.insert(location, outline.clone());
        }
    }
}

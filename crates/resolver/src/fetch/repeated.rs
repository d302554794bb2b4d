//! The documents that several entries of one refresh read. Pure.
//!
//! Each read of a lease issues another credential, and a value can change between two reads. The properties of one
//! remote key must therefore come from one read.

use std::collections::{HashMap, HashSet};

use coffer_model::eso::store::StoreKey;
use coffer_providers::contract::{Document, RemoteKey};

use crate::spec::{Source, Spec};

/// The most bytes that one refresh keeps for its later entries.
const LIMIT: usize = 256 << 10;

pub(super) struct Repeated<'a> {
    keys: HashSet<&'a RemoteKey>,
    documents: HashMap<(StoreKey, RemoteKey), Document>,
    bytes: usize,
}

impl<'a> Repeated<'a> {
    pub(super) fn of(spec: &'a Spec) -> Self {
        let extracted = spec.data_from.iter().filter_map(|entry| match &entry.source {
            Source::Extract(remote) => Some(&remote.remote),
            _ => None,
        });
        let (all, mut seen) =
            (spec.data.iter().map(|entry| &entry.remote.remote).chain(extracted), HashSet::new());
        Self { keys: all.filter(|key| !seen.insert(*key)).collect(), documents: HashMap::new(), bytes: 0 }
    }

    pub(super) fn get(&self, place: &(StoreKey, RemoteKey)) -> Option<Document> {
        self.documents.get(place).cloned()
    }

    pub(super) fn keep(&mut self, place: (StoreKey, RemoteKey), document: &Document) {
        if self.keys.contains(&place.1) && self.bytes + document.content.len() <= LIMIT {
            self.bytes += document.content.len();
            self.documents.insert(place, document.clone());
        }
    }
}

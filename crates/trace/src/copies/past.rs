//! Which of the absent objects that pods mount have existed, as far as the API server's history shows.

use std::collections::{BTreeSet, HashMap, HashSet};

use kube::Client;
use parking_lot::Mutex;

use super::drift::Drift;
use super::ledger::Name;
use crate::secret::Secret;

/// The revisions that are read besides that of a pod. Each is half as far back as the one before.
const SAMPLES: u32 = 9;

/// A wait keeps each result, which a compaction would otherwise change.
#[derive(Default)]
pub(crate) struct Past(Mutex<HashMap<Name, bool>>);

impl Past {
    pub(crate) async fn deleted(&self, client: &Client, drift: &Drift) -> HashSet<Name> {
        let (latest, mut first, mut unknown) = (drift.last_revision(), None, Vec::new());
        for (name @ (kind, key), pod) in &drift.absent_volumes() {
            if self.0.lock().contains_key(name) {
                continue;
            }
            let oldest = match first {
                Some(oldest) => oldest,
                None => *first.insert(Secret::oldest_revision(client, *kind, key, latest).await),
            };
            let samples = (0..SAMPLES).map(|it| latest - ((latest - oldest) >> it));
            let revisions = BTreeSet::from_iter(samples.chain(*pod));
            match Secret::existed(client, *kind, key, &revisions).await {
                Some(existed) => drop(self.0.lock().insert(name.clone(), existed)),
                None => unknown.push(name.clone()),
            }
        }
        self.0
            .lock()
            .iter()
            .filter(|(_, existed)| **existed)
            .map(|(name, _)| name.clone())
            .chain(unknown)
            .collect()
    }
}

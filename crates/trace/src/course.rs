//! Follows the targets of a wait from one Secret to the next, as in a rotation by renaming.

use std::collections::{BTreeMap, BTreeSet};

use coffer_inventory::input::{Input, InputKind};
use coffer_inventory::target::Target;
use coffer_runtime::api::ObjectKey;
use kube::{Client, Error};
use parking_lot::Mutex;

use crate::search::options::Options;

/// Every Secret and ConfigMap that some targets have stood for.
pub struct Course {
    namespace: String,
    tracks: Vec<(Target, Mutex<Track>)>,
}

/// The Secrets of one target.
#[derive(Default)]
struct Track {
    /// Each one so far, with those that a pod spec has had beside it.
    companions: BTreeMap<String, BTreeSet<String>>,
    present: BTreeSet<String>,
}

impl Course {
    /// Reads what the targets stand for now.
    ///
    /// # Errors
    /// If an object other than a Secret or ConfigMap cannot be read, or a workload's pods cannot be listed.
    pub async fn start(client: &Client, namespace: &str, targets: &[Target]) -> Result<Self, Error> {
        let mut tracks = Vec::new();
        for target in targets {
            let mut track = Track::default();
            track.note(&target.secret_groups(client, namespace).await?);
            tracks.push((target.clone(), Mutex::new(track)));
        }
        Ok(Self { namespace: namespace.to_owned(), tracks })
    }

    /// Reads the targets again, and notes in `options` the Secrets that they have left.
    ///
    /// # Errors
    /// As [`Self::start`], except for a target that has been deleted.
    pub async fn follow(&self, client: &Client, options: &mut Options) -> Result<(), Error> {
        for (target, track) in &self.tracks {
            let groups = match target.secret_groups(client, &self.namespace).await {
                Err(Error::Api(status)) if status.code == 404 => Vec::new(),
                groups => groups?,
            };
            track.lock().note(&groups);
        }
        let tracks = Vec::from_iter(self.tracks.iter().map(|(_, track)| track.lock()));
        options.departed.clear();
        for (name, successors) in tracks.iter().flat_map(|track| track.departed()) {
            if !tracks.iter().any(|track| track.present.contains(name)) {
                options.departed.entry(ObjectKey::new(&self.namespace, name)).or_default().extend(successors);
            }
        }
        Ok(())
    }

    /// All of them, sorted.
    pub fn inputs(&self) -> Vec<Input> {
        let mut all = BTreeSet::new();
        for (target, track) in &self.tracks {
            all.extend(target.input());
            all.extend(track.lock().companions.keys().map(|name| Input::new(InputKind::Secret, name)));
        }
        all.into_iter().collect()
    }
}

impl Track {
    fn note(&mut self, groups: &[BTreeSet<String>]) {
        self.present = groups.iter().flatten().cloned().collect();
        for (name, group) in groups.iter().flat_map(|group| group.iter().map(move |name| (name, group))) {
            self.companions.entry(name.clone()).or_default().extend(group.iter().cloned());
        }
    }

    /// A Secret that was used beside another one has not replaced it.
    fn departed(&self) -> impl Iterator<Item = (&String, impl Iterator<Item = String>)> {
        let left = self.companions.iter().filter(|(name, _)| !self.present.contains(*name));
        left.map(|(name, companions)| (name, self.present.difference(companions).cloned()))
    }
}

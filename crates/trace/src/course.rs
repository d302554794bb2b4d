//! Follows the targets of a wait from one Secret to the next, as in a rotation by renaming.

use std::collections::{BTreeMap, BTreeSet};

use coffer_inventory::input::{Input, InputKind};
use coffer_inventory::target::Target;
use coffer_runtime::api::ObjectKey;
use kube::{Client, Error};
use parking_lot::Mutex;

use crate::search::options::Options;

/// Tracks every Secret and ConfigMap that the objects named in `coffer trace --wait` have used since the wait began. A
/// workload may move to a Secret with a new name, and the old one still has to be checked.
pub struct Course {
    namespace: String,
    tracks: Vec<(Target, Mutex<Track>)>,
}

/// The Secrets that one target has used.
#[derive(Default)]
struct Track {
    /// Each Secret that the target has used so far, with the Secrets that were in the same pod spec.
    used_with: BTreeMap<String, BTreeSet<String>>,
    /// The Secrets that the target uses now.
    present: BTreeSet<String>,
}

impl Course {
    /// Reads the Secrets that each of the `targets` uses now.
    ///
    /// # Errors
    /// If an object other than a Secret or ConfigMap cannot be read, or a workload's pods cannot be listed.
    pub async fn start(client: &Client, namespace: &str, targets: &[Target]) -> Result<Self, Error> {
        let mut tracks = Vec::new();
        for target in targets {
            let mut track = Track::default();
            track.record(&target.secret_groups(client, namespace).await?);
            tracks.push((target.clone(), Mutex::new(track)));
        }
        Ok(Self { namespace: namespace.to_owned(), tracks })
    }

    /// Reads the targets again, and sets `options.departed` to the Secrets that none of them uses any more.
    ///
    /// # Errors
    /// As [`Self::start`], except for a target that has been deleted.
    pub async fn follow(&self, client: &Client, options: &mut Options) -> Result<(), Error> {
        for (target, track) in &self.tracks {
            let groups = match target.secret_groups(client, &self.namespace).await {
                Err(Error::Api(status)) if status.code == 404 => Vec::new(),
                groups => groups?,
            };
            track.lock().record(&groups);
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

    /// Returns every Secret and ConfigMap that a target has used so far, sorted.
    pub fn inputs(&self) -> Vec<Input> {
        let mut all = BTreeSet::new();
        for (target, track) in &self.tracks {
            all.extend(target.input());
            all.extend(track.lock().used_with.keys().map(|name| Input::new(InputKind::Secret, name)));
        }
        all.into_iter().collect()
    }
}

impl Track {
    fn record(&mut self, groups: &[BTreeSet<String>]) {
        self.present = groups.iter().flatten().cloned().collect();
        for (name, group) in groups.iter().flat_map(|group| group.iter().map(move |name| (name, group))) {
            self.used_with.entry(name.clone()).or_default().extend(group.iter().cloned());
        }
    }

    /// Returns each Secret that the target no longer uses, with its possible successors. A Secret that was used
    /// alongside it has not replaced it.
    fn departed(&self) -> impl Iterator<Item = (&String, impl Iterator<Item = String>)> {
        let left = self.used_with.iter().filter(|(name, _)| !self.present.contains(*name));
        left.map(|(name, used_with)| (name, self.present.difference(used_with).cloned()))
    }
}

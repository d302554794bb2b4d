//! Collects the keys that a backup may need, and stores them in one file outside the cluster.

mod cluster;

pub use crate::escrow::{Collection, Identities, Listed, Protection, Recipient, Recipients, Written};
pub use cluster::{Coverage, Missing, record};

use super::recover::Sources;

impl Collection {
    /// Converts the collected keys into the input for recovering a backup whose etcd keys start with `prefix`.
    pub fn into_sources(mut self, prefix: String) -> Sources {
        self.keys.merge(self.unverified);
        Sources { roots: self.roots, keys: self.keys, prefix }
    }
}

//! The replicated keys that only the target has, such as those that the Active deleted during a long outage.
//!
//! They are not deleted without approval, because a restored Active looks the same. But a revoked permission would
//! return at a failover, so they are a problem until they are gone.

use std::collections::BTreeSet;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::diff::Entry;
use super::rules::BUNDLES;
use super::{Error, Link, Rules, Side, printable};
use crate::pair::{Problem, Reason};

/// The JSON field in the Standby's marker ConfigMap that lists the keys which only the Standby has. They need a field
/// of their own, because a more urgent problem can hide [`Reason::SurplusKeys`].
pub(super) const FIELD: &str = "surplus";
/// How many of the keys that only the Standby has are named in messages.
const MAX_NAMED: usize = 10;

/// The etcd keys that only the Standby has, as found before the last full copy, without those resolved since.
#[derive(Default)]
pub(super) struct Surplus(Mutex<BTreeSet<Bytes>>);

/// The number of etcd keys that only the Standby has, and the first few.
#[derive(Serialize, Deserialize)]
pub(super) struct Summary {
    count: usize,
    keys: Vec<String>,
}

/// Whether only the target has the key, and neither its controllers nor its backups need it.
pub(super) fn is_surplus(link: &Link, rules: &Rules, entry: &Entry) -> bool {
    matches!(entry, Entry::Surplus(_))
        && !entry.key().starts_with(&link.key(BUNDLES))
        && !rules.left_to_controllers(entry)
}

impl Surplus {
    pub(super) fn replace(&self, keys: BTreeSet<Bytes>) {
        *self.0.lock() = keys;
    }

    pub(super) fn summary(&self) -> Option<Summary> {
        let keys = self.0.lock();
        let named = keys.iter().take(MAX_NAMED).map(|key| printable(key)).collect();
        (!keys.is_empty()).then_some(Summary { count: keys.len(), keys: named })
    }

    /// Drops the keys that the Standby has lost or the Active has gained. It stops once it has confirmed as many keys
    /// as messages name.
    pub(super) async fn recheck(&self, link: &Link, rules: &Rules) -> Result<(), Error> {
        let mut confirmed = 0;
        while confirmed < MAX_NAMED {
            let Some(key) = self.0.lock().iter().nth(confirmed).cloned() else { break };
            let (source, target) =
                futures::try_join!(link.get(Side::Source, key.clone()), link.get(Side::Target, key.clone()))?;
            if source.is_none() && target.is_some_and(|item| is_surplus(link, rules, &Entry::Surplus(item))) {
                confirmed += 1;
            } else {
                self.0.lock().remove(&key);
            }
        }
        Ok(())
    }
}

impl Summary {
    pub(super) fn problem(&self) -> Problem {
        let message = format!(
            "only the Standby has {}, so a failover would undo any deletion on the Active; delete or ignore such \
             keys on the Standby, or review `coffer sync plan --prune`",
            self.names()
        );
        Problem { reason: Reason::SurplusKeys, message }
    }

    /// Returns the warning that is shown before a promotion without the Active.
    pub(super) fn warning(&self) -> String {
        format!("The Standby has surplus keys, which the Active may have deleted: {}", self.names())
    }

    fn names(&self) -> String {
        match self.count.saturating_sub(self.keys.len()) {
            0 => self.keys.join(", "),
            more => format!("{} and {more} more", self.keys.join(", ")),
        }
    }
}

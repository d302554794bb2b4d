//! The etcd replicator of a disaster-recovery pair.
//!
//! It runs on the Standby and copies stored bytes one way: a full copy at one revision of the source, then a
//! watch. Keys keep their names, because ciphertext is bound to them. The source is only read.
//!
//! | Term | Meaning |
//! |---|---|
//! | source, target | The Active's etcd and the Standby's. |
//! | marker | The ConfigMap `kube-public/etcd-sync`, whose presence makes a cluster a Standby. |
//! | checkpoint | The record in the target of the source's revision that it has reached. |
//! | scope | The rules under which a checkpoint was written, as the target records them. |
//! | claim | A replicator's exclusive right to write to the target. Next to volumes, a PersistentVolumeClaim. |
//! | survey | The read-only comparison before a full copy, which finds the keys that need approval. |
//! | gate | The check that holds a value back until the Standby can decrypt it. |
//! | fence | The admission policy that keeps a Standby from running Jobs. |
//! | first release | The earliest replicator, whose checkpoints have no scope and no evidence for later copies. |
//!
//! The replicator reads pages of about 2 MiB, but one can have up to 2,000 large values. A full copy keeps changed
//! volumes and the names of differing keys in memory, and a check the target's UIDs and owner references.
//!
//! Unlike Alauda's synchronizer, Coffer compares values, never recopies on a timer, and keeps its Lease
//! `etcd-sync-mirror` in `kube-system`. The precedence of rules is Coffer's own.

mod batch;
mod check;
mod checkpoint;
mod cluster;
mod copy;
mod diff;
mod evidence;
mod follow;
mod gate;
mod history;
mod kms_gate;
mod kms_probe;
mod metrics;
mod monitor;
mod namesakes;
mod object;
mod owners;
mod plan;
pub mod procedure;
mod promotion;
mod readability;
mod replicator;
mod report;
mod restored;
mod rule_maps;
mod rules;
mod stall;
mod surplus;
mod survey;
mod volumes;
mod withheld;
mod writer;

use std::sync::Arc;

use bytes::Bytes;
use coffer_runtime::api::ApiError;
use coffer_store::kv::{KeyValue, Kv, KvError, RangeRequest, RangeResponse, Revision};
use coffer_types::time::Clock;

pub use check::{Differences, Finding};
pub use cluster::{Standby, verify_target};
pub use gate::KeyProof;
pub use monitor::Monitor;
pub use plan::{Harm, Plan, PlanId, plan};
pub use replicator::{Options, Replicator};
pub use report::check;
pub use rule_maps::load_rules;
pub use rules::{Decision, LOCAL_NAMESPACES, MarkerSettings, Preset, Rule, RuleKind, Rules};

/// The connections to the etcd of both sites, with the settings that all replication code shares.
#[derive(Clone)]
pub struct Link {
    /// The Active's store.
    pub source: Arc<dyn Kv>,
    /// The Standby's store.
    pub target: Arc<dyn Kv>,
    /// The `--etcd-prefix` of both sites, with a final slash, such as `/registry/`.
    pub root: String,
    /// The evidence that the Standby can decrypt a value.
    pub proof: KeyProof,
    /// The clock for intervals and deadlines.
    pub clock: Arc<dyn Clock>,
}

/// Why replication or a check stopped. Never contains a value.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request to the source failed.
    #[error("the source etcd failed: {0}")]
    Source(KvError),
    /// A request to the target failed.
    #[error("the target etcd failed: {0}")]
    Target(KvError),
    /// A request to an API server failed.
    #[error("an API request failed: {0}")]
    Api(#[from] ApiError),
    /// The rules that select which keys are replicated cannot be used.
    #[error("RulesInvalid: {0}")]
    Rules(String),
    /// The stores or kubeconfigs do not form a pair.
    #[error("{0}")]
    Misconfigured(String),
    /// The source was replaced or restored, or the target was promoted, since the last run. Copying could overwrite
    /// newer data.
    #[error(
        "{0}; to overwrite the target from this source, review `coffer sync plan` and run once with --accept-new-source"
    )]
    NewSource(String),
    /// A full copy would overwrite or delete keys of the Standby that are not proven to have come from the Active.
    #[error("the copy needs approval\n{0}")]
    Unapproved(Box<Plan>),
    /// Another replicator has taken over.
    #[error("another replicator has taken over the target")]
    Displaced,
    /// The replicator has lost its Lease because the target's etcd has exceeded its quota.
    #[error(
        "the target etcd is out of space (NOSPACE) and rejects all writes; compact and defragment it or raise its \
         --quota-backend-bytes, and then run `etcdctl alarm disarm`"
    )]
    TargetFull,
    /// `coffer sync failover` has promoted the target.
    #[error("the target was promoted; to make it a Standby again, run `coffer sync pair`")]
    Promoted,
}

impl Error {
    /// Whether a retry may succeed. API servers restart during a rotation, and other writers race with requests.
    fn is_transient(&self) -> bool {
        match self {
            Self::Api(error) => matches!(error.code, 0 | 409 | 429 | 500..),
            Self::Source(_) | Self::Target(_) => true,
            _ => false,
        }
    }
}

/// One of the two stores of a [`Link`].
#[derive(Clone, Copy)]
enum Side {
    Source,
    Target,
}

impl Link {
    async fn range(&self, side: Side, request: RangeRequest) -> Result<RangeResponse, Error> {
        match side {
            Side::Source => self.source.range(request).await.map_err(Error::Source),
            Side::Target => self.target.range(request).await.map_err(Error::Target),
        }
    }

    async fn get(&self, side: Side, key: Bytes) -> Result<Option<KeyValue>, Error> {
        Ok(self.range(side, RangeRequest { start: key, ..RangeRequest::default() }).await?.items.pop())
    }

    /// Returns the source's latest revision. Fails if the source cannot be read at revision `at`, unless that is 0.
    async fn source_revision(&self, at: Revision) -> Result<Revision, Error> {
        let request = RangeRequest { start: self.key(""), revision: at, ..RangeRequest::default() };
        Ok(self.range(Side::Source, request).await?.revision)
    }

    async fn target_revision(&self) -> Result<Revision, Error> {
        let request = RangeRequest { start: self.key(""), ..RangeRequest::default() };
        Ok(self.range(Side::Target, request).await?.revision)
    }

    /// Returns the etcd key for a path below the API servers' prefix, such as `/registry/`.
    fn key(&self, path: &str) -> Bytes {
        format!("{}{path}", self.root).into()
    }
}

/// Formats an etcd key as one line, with control characters escaped. Checkpoints store this form, so it must not change.
fn printable(key: &[u8]) -> String {
    String::from_utf8_lossy(key).escape_debug().to_string()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_key_is_written_as_stored_checkpoints_have_it() {
        assert_eq!(super::printable(b"/registry/roles/a/it's\n"), r"/registry/roles/a/it\'s\n");
    }
}

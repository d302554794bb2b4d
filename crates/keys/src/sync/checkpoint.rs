//! The replicator's own keys in the target, and the checks before it writes anything else.

use std::collections::BTreeSet;

use bytes::Bytes;
use coffer_store::kv::{
    Compare, KeyValue, KvError, Op, RangeRequest, Revision, SharedValue, Txn, prefix_end,
};
use serde::{Deserialize, Serialize};

use super::history::{History, Witnesses};
use super::owners::Lineage;
use super::rules::{IDENTITY, MARKER, Scope};
use super::{Error, Link, Side, restored};

/// The record in the Standby's etcd of how far replication has come. It is written together with the data.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    /// The UID of the source's `kube-system` namespace; empty if it has none in plaintext.
    pub(super) source: String,
    /// The source's revision that the target has, or is receiving.
    pub(super) revision: Revision,
    /// Whether the full copy has finished, so that the watch can continue after `revision`.
    pub(super) complete: bool,
    /// Whether the target had the Standby's marker ConfigMap. If that is gone now, the target has been promoted to
    /// Active.
    pub(super) marked: bool,
    /// What a later full copy needs to tell replicated values from local edits; `None` if Coffer's first release wrote
    /// the checkpoint.
    pub(super) record: Option<CopyRecord>,
    /// The target's revision of the stored checkpoint; 0 for a new one.
    #[serde(skip)]
    pub(super) stored_at: Revision,
}

/// The part of a checkpoint from which a later full copy proves that a value on the Standby came from the Active, and
/// so may be overwritten without approval.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct CopyRecord {
    /// The last changes that were replicated. A source that no longer shows them has been restored.
    pub(super) witnesses: Witnesses,
    /// The source's revision of the last full copy. Later changes were written in their order.
    pub(super) copied: Revision,
    /// During a full copy: how far earlier runs had come, so that their values are recognized as replicas.
    pub(super) marks: Vec<Mark>,
    /// During a full copy: keys that only the target has may be deleted if they were written up to this revision of it.
    pub(super) prunable: Revision,
    /// The etcd keys, in printable form, that are out of date because the target rejected their values as too large.
    pub(super) oversized: BTreeSet<String>,
    /// How often a user has approved a destructive copy to this target. It keeps a plan's ID from being used twice.
    pub(super) approvals: u64,
    /// The revision at which the source stored its own checkpoint, in its time as a Standby; 0 if it has none. A later
    /// one shows that data has since flowed the other way.
    pub(super) peer_at: Revision,
    /// Whether the user chose not to inherit the replication rules that the source had as a Standby.
    pub(super) dropped_rules: bool,
}

/// Lets a full copy overwrite a value without approval: a change after revision `source` replaces a value that the
/// target had at revision `target`, just as the watch would have replaced it.
///
/// An approved plan is recorded as a mark whose `source` is 0.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Mark {
    pub(super) source: Revision,
    pub(super) target: Revision,
}

impl Checkpoint {
    pub(super) fn key(link: &Link) -> Bytes {
        format!("coffer-sync{}checkpoint", link.root).into()
    }

    /// Reads the target's checkpoint, and returns it with the target's current revision.
    pub(super) async fn read(link: &Link) -> Result<(Option<Self>, Revision), Error> {
        Self::read_from(link, Side::Target).await
    }

    /// Reads the checkpoint of `side`, and treats a damaged one as absent.
    pub(super) async fn read_if_intact(link: &Link, side: Side) -> Result<Option<Self>, Error> {
        match Self::read_from(link, side).await {
            Err(Error::NewSource(_)) => Ok(None),
            other => Ok(other?.0),
        }
    }

    async fn read_from(link: &Link, side: Side) -> Result<(Option<Self>, Revision), Error> {
        let request = RangeRequest { start: Self::key(link), ..RangeRequest::default() };
        let found = link.range(side, request).await?;
        let Some(item) = found.items.first() else { return Ok((None, found.revision)) };

        let stored = serde_json::from_slice::<Self>(&item.value)
            .map_err(|_| Error::NewSource("the checkpoint is damaged".to_owned()))?;
        Ok((Some(Self { stored_at: item.mod_revision, ..stored }), found.revision))
    }

    pub(super) fn put(&self, link: &Link) -> Op {
        let value = serde_json::json!(self).to_string();
        Op::Put { key: Self::key(link), value: SharedValue(value.into()), lease: 0 }
    }

    /// Reads the replication rules under which this checkpoint of `side` was written.
    ///
    /// Returns `None` for a checkpoint of Coffer's first release, which does not update the stored rules.
    pub(super) async fn scope(&self, link: &Link, side: Side) -> Result<Option<Scope>, Error> {
        let Some(item) = link.get(side, scope_key(link)).await?.filter(|_| self.record.is_some()) else {
            return Ok(None);
        };
        Ok(serde_json::from_slice(&item.value).ok())
    }

    /// Returns the pairs of revisions that show which values earlier runs have replicated: those of interrupted copies,
    /// followed by this checkpoint's own.
    pub(super) fn marks(&self) -> impl Iterator<Item = Mark> {
        // The first release did not write the checkpoint with each part of a full copy.
        let target = if self.complete || self.record.is_some() { self.stored_at } else { Revision::MAX };
        let earlier = self.record.iter().flat_map(|record| record.marks.iter().copied());
        earlier.chain([Mark { source: self.revision, target }])
    }

    pub(super) fn record_mut(&mut self) -> &mut CopyRecord {
        self.record.get_or_insert_default()
    }

    /// Whether the target was promoted to Active after this checkpoint was stored: its marker ConfigMap was deleted,
    /// even if it exists again.
    pub(super) async fn precedes_promotion(&self, link: &Link) -> Result<bool, Error> {
        let marker = link.get(Side::Target, link.key(MARKER)).await?;
        Ok(self.marked && marker.is_none_or(|marker| self.stored_at < marker.create_revision))
    }

    /// Fails with [`Error::NewSource`] if the source was replaced or restored since this checkpoint was written.
    pub(super) async fn verify(&self, link: &Link) -> Result<History, Error> {
        let source = cluster_id(link, Side::Source).await?;
        let latest = link.source_revision(0).await?;

        let cause = if !self.source.is_empty() && source != self.source {
            format!("the source is cluster {source:?}, but the target was copied from {:?}", self.source)
        } else if let Some(cause) = restored::read(link, self.stored_at).await? {
            cause
        } else if latest < self.revision {
            format!("the source is at revision {latest}, before the checkpoint {}", self.revision)
        } else {
            let witnesses = self.record.as_ref().map(|record| record.witnesses.clone()).unwrap_or_default();
            return witnesses.verify(link, self.revision, latest).await;
        };
        Err(Error::NewSource(cause))
    }
}

/// The target's key for the recorded rules. They are too large to be written with every checkpoint.
pub(super) fn scope_key(link: &Link) -> Bytes {
    format!("coffer-sync{}scope", link.root).into()
}

/// Returns the UID of a site's `kube-system` namespace, or an empty string if that is absent or encrypted.
pub(super) async fn cluster_id(link: &Link, side: Side) -> Result<String, Error> {
    uid(link, side, IDENTITY).await
}

/// Returns the UID of the object at `path` below the root, or an empty string if it is absent or encrypted.
pub(super) async fn uid(link: &Link, side: Side, path: &str) -> Result<String, Error> {
    let object = link.get(side, link.key(path)).await?;
    Ok(object.and_then(|item| Lineage::of(&item.value)).unwrap_or_default().uid)
}

pub(super) async fn has_marker(link: &Link, side: Side) -> Result<bool, Error> {
    Ok(link.get(side, link.key(MARKER)).await?.is_some())
}

/// Rejects a source that is empty, which usually means a wrong address or prefix.
pub(super) async fn require_data(link: &Link) -> Result<(), Error> {
    let start = link.key("");
    let end = prefix_end(link.root.as_bytes());
    let request = RangeRequest { start, end, count_only: true, ..RangeRequest::default() };
    if link.range(Side::Source, request).await?.count > 0 {
        return Ok(());
    }
    Err(Error::Misconfigured(format!(
        "the source has no key below {}; check --source-etcd-servers and --etcd-prefix",
        link.root
    )))
}

/// Fails if the source has the marker ConfigMap, and so is itself a Standby. Replicating from it could form a loop.
pub(super) async fn require_active(link: &Link) -> Result<(), Error> {
    if !has_marker(link, Side::Source).await? {
        return Ok(());
    }
    let message = "the source is a Standby: it has the ConfigMap kube-public/etcd-sync; check the direction, \
                   or promote the source first";
    Err(Error::Misconfigured(message.to_owned()))
}

/// The target's key that names the replicator which may write.
///
/// Every write compares this key's revision, so requests of an earlier claim fail even if they arrive late.
pub(super) fn owner_key(link: &Link) -> Bytes {
    format!("coffer-sync{}owner", link.root).into()
}

/// Returns the error for a replicator that registered as the target's only writer at revision `claim`, and now finds
/// `owner` in that key: another replicator has taken over, or the target was restored.
pub(super) fn lost_claim(owner: Option<&KeyValue>, claim: Revision) -> Error {
    if owner.is_some_and(|owner| claim < owner.mod_revision) {
        return Error::Displaced;
    }
    let message = "the target no longer has this replicator's claim, so it was probably restored from an earlier \
                   snapshot; check which site is the Active, and review `coffer sync plan` before you restart";
    Error::Misconfigured(message.to_owned())
}

/// Whether the target has raised its NOSPACE alarm. etcd then rejects any transaction with a write, even this one,
/// whose condition never holds.
pub(super) async fn is_target_full(link: &Link) -> bool {
    let compare = vec![Compare::ModRevision(owner_key(link), Revision::MAX)];
    let put = Op::Put { key: owner_key(link), value: SharedValue(Bytes::new()), lease: 0 };
    let result = link.target.txn(Txn { compare, success: vec![put], failure: Vec::new() }).await;
    matches!(result, Err(KvError::Refused(cause)) if cause.contains("database space exceeded"))
}

/// Makes `identity` the only replicator that may write to the target, and returns the revision of the claim.
pub(super) async fn claim(link: &Link, identity: &str) -> Result<Revision, Error> {
    require_active(link).await?;

    let value = Bytes::from(identity.to_owned());
    let put = Op::Put { key: owner_key(link), value: SharedValue(value.clone()), lease: 0 };
    let claimed =
        link.target.txn(Txn { success: vec![put], ..Txn::default() }).await.map_err(Error::Target)?;

    let echo = link.get(Side::Source, owner_key(link)).await?;
    if echo.is_some_and(|echo| echo.value == value && echo.mod_revision == claimed.revision) {
        return Err(Error::Misconfigured("the source and the target are the same etcd".to_owned()));
    }
    Ok(claimed.revision)
}

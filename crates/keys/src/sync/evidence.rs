//! What the checkpoints of both sites prove about the direction of a pair and about its rules.

use coffer_store::kv::{KeyValue, Revision};

use super::checkpoint::{self, Checkpoint, CopyRecord, cluster_id, uid};
use super::history::History;
use super::rules::Scope;
use super::volumes::is_volume;
use super::{Error, Link, Rules, Side, printable, restored};

/// A replication checkpoint that has been verified: since it was written, the source has not been replaced or restored,
/// and the target has not been promoted.
pub(super) struct Established {
    pub(super) checkpoint: Checkpoint,
    pub(super) history: History,
    /// The replication rules under which the checkpoint was written; `None` if Coffer's first release wrote it.
    pub(super) scope: Option<Scope>,
}

/// What both sites have recorded about earlier replication between them. It is read before a full copy, to detect
/// swapped, replaced or restored sites.
pub(super) struct PairEvidence {
    /// The target's checkpoint, if it applies to this source.
    pub(super) established: Option<Established>,
    /// Why the target's checkpoint does not apply.
    pub(super) rejected: Option<String>,
    /// Whether the checkpoint was rejected although it names this source, which has therefore been restored.
    is_restored: bool,
    /// The given rules, together with those that are inherited from the source's time as a Standby.
    pub(super) rules: Rules,
    /// The rules under which the source received data when it was a Standby.
    source_scope: Option<Scope>,
    /// Before data is copied back to a former Active: the checkpoint that the source wrote as its Standby, if the
    /// target's history confirms it.
    received: Option<Checkpoint>,
    /// The UID of the source's `kube-system` namespace.
    pub(super) source: String,
    /// The UID of the target's `kube-system` namespace.
    pub(super) target: String,
    pub(super) target_revision: Revision,
    /// The target's revision of its checkpoint, even a rejected one; 0 if there is none.
    pub(super) stored_at: Revision,
    /// Whether the target has the marker ConfigMap that makes it a Standby.
    pub(super) marked: bool,
    /// Whether the source has been a replica of the target.
    pub(super) reversed: bool,
    /// Whether the source was a Standby whose rules were not recorded.
    pub(super) rules_unknown: bool,
    /// The namespaces and key patterns that the previous replicator's flags selected, and this one's do not.
    /// [`Self::compare_flags`] fills it in.
    pub(super) dropped: Vec<String>,
    /// The flags with which the previous replicator ran, as `coffer sync plan` prints them.
    pub(super) last_flags: String,
    /// The fields that a new checkpoint takes over from the stored one, even if that was rejected.
    pub(super) carried: CopyRecord,
}

impl PairEvidence {
    /// Reads each site's checkpoint, which records how far replication to it has come, and works out whether the
    /// target's still applies. With `drop_inherited`, the rules that the source had as a Standby are not added to
    /// `rules`.
    ///
    /// The source is the Active's etcd, and the target the Standby's. The rules say which etcd keys are replicated.
    pub(super) async fn read(link: &Link, rules: &Rules, drop_inherited: bool) -> Result<Self, Error> {
        // Read both checkpoints and cluster IDs. `rejected` will say why the target's checkpoint does not apply.
        let (stored, target_revision, mut rejected) = match Checkpoint::read(link).await {
            Ok((stored, revision)) => (stored, revision, None),
            Err(Error::NewSource(cause)) => (None, link.target_revision().await?, Some(cause)),
            Err(error) => return Err(error),
        };
        let peer = Checkpoint::read_if_intact(link, Side::Source).await?;
        let source = cluster_id(link, Side::Source).await?;
        let target = cluster_id(link, Side::Target).await?;

        // `peer` is the source's own checkpoint, from its time as a Standby, and `reversed` says that it was the
        // target's Standby. The target's checkpoint records the revision of `peer` that it saw (`peer_at`), so a later
        // `peer` shows that data has since flowed the other way.
        let reversed = peer.as_ref().is_some_and(|peer| !target.is_empty() && peer.source == target);
        let peer_at = peer.as_ref().map_or(0, |peer| peer.stored_at);
        let record = stored.as_ref().and_then(|stored| stored.record.as_ref());
        let has_dropped_rules =
            record.is_some_and(|record| record.dropped_rules && record.peer_at == peer_at);
        // These fields go into the next checkpoint, even if the stored one is rejected.
        let carried = CopyRecord {
            approvals: record.map_or(0, |record| record.approvals),
            dropped_rules: drop_inherited || has_dropped_rules,
            peer_at,
            ..CopyRecord::default()
        };
        let was_active_since = reversed && record.is_some_and(|record| record.peer_at < peer_at);
        let stored_at = stored.as_ref().map_or(0, |stored| stored.stored_at);

        // The target's checkpoint applies, and becomes `established`, unless the source was replaced or restored, or
        // the target was promoted.
        let mut established = None;
        let mut is_restored = false;
        if let Some(checkpoint) = stored {
            let is_own_source = checkpoint.source == source;
            match Established::prove(link, checkpoint, was_active_since).await {
                Ok(None) => rejected = Some("the target was promoted after the last run".to_owned()),
                Ok(proven) => established = proven,
                Err(Error::NewSource(cause)) => {
                    is_restored = is_own_source;
                    rejected = Some(cause);
                }
                Err(error) => return Err(error),
            }
        }

        // The rules that the source had as a Standby (its scope) are inherited, unless the user has dropped them.
        let source_scope = match &peer {
            Some(peer) => peer.scope(link, Side::Source).await?,
            None => None,
        };
        let rules_unknown = peer.is_some() && source_scope.is_none() && !carried.dropped_rules;
        let effective = match source_scope.as_ref().filter(|_| !carried.dropped_rules) {
            Some(scope) => rules.clone().inheriting(scope, &source, &target),
            None => rules.clone(),
        };

        // In a failback, which copies data back to the former Active, the source's checkpoint shows which of the
        // target's values it had received.
        let received = match peer.filter(|peer| reversed && peer.complete && established.is_none()) {
            Some(peer) => verify_opposite(link, peer).await?,
            None => None,
        };

        Ok(Self {
            source_scope,
            received,
            rules: effective,
            rules_unknown,
            dropped: Vec::new(),
            last_flags: String::new(),
            marked: checkpoint::has_marker(link, Side::Target).await?,
            established,
            rejected,
            is_restored,
            source,
            target,
            target_revision,
            stored_at,
            reversed,
            carried,
        })
    }

    /// Finds what the previous replicator's flags selected and this process's do not, since a flag may have been
    /// omitted by mistake. This includes a replicator that ran before a promotion.
    pub(super) async fn compare_flags(mut self, link: &Link) -> Result<Self, Error> {
        let Some(stored) = Checkpoint::read_if_intact(link, Side::Target).await? else { return Ok(self) };
        if let Some(scope) = stored.scope(link, Side::Target).await? {
            self.dropped = self.rules.dropped_since(&scope);
            self.last_flags = scope.rules().describe_flags();
        } else if self.established.is_some() {
            // The first release records no flags, but a Namespace that it copied has one UID on both sites.
            for path in self.rules.local_by_default().map(|name| format!("namespaces/{name}")) {
                let copied = uid(link, Side::Target, &path).await?;
                let is_left_out = !self.rules.copies(&link.key(&path));
                if is_left_out && !copied.is_empty() && copied == uid(link, Side::Source, &path).await? {
                    self.dropped.push(format!("{}{path}", link.root));
                }
            }
            self.last_flags = "a --local-namespaces without these".to_owned();
        }
        Ok(self)
    }

    /// Notes in the target that the source was restored, if it was. Later writes to the source could hide that.
    pub(super) async fn record_restore(&self, link: &Link) -> Result<(), Error> {
        match self.rejected.as_ref().filter(|_| self.is_restored) {
            Some(cause) => restored::record(link, self.stored_at, cause).await,
            None => Ok(()),
        }
    }

    /// Whether copying back to a former Active is expected to replace this item of it: the source received the item
    /// before the failover, or it is a run of a CronJob.
    pub(super) fn is_outdated(&self, link: &Link, item: &KeyValue) -> bool {
        let (Some(received), Some(scope)) = (&self.received, &self.source_scope) else { return false };

        // A former Active continues to write the status of its Jobs.
        let is_job = item.key.starts_with(&link.key("jobs/"));
        let written = if is_job { item.create_revision } else { item.mod_revision };
        let was_oversized = |record: &CopyRecord| record.oversized.contains(&printable(&item.key));
        let may_lag = is_volume(link, &item.key) || received.record.as_ref().is_some_and(was_oversized);

        let was_received = written <= received.revision && scope.copies(&item.key) && !may_lag;
        was_received || self.rules.is_scheduled_job(item)
    }

    /// Describes what the source received as a Standby, but the rules leave out.
    pub(super) fn no_longer_replicated(&self) -> Vec<String> {
        self.source_scope.iter().flat_map(|scope| self.rules.lost_since(scope, &self.target)).collect()
    }
}

/// Returns the source's own checkpoint, from its time as a Standby, if it still applies to the target's history.
async fn verify_opposite(link: &Link, peer: Checkpoint) -> Result<Option<Checkpoint>, Error> {
    let opposite = Link { source: link.target.clone(), target: link.source.clone(), ..link.clone() };
    match peer.verify(&opposite).await {
        Ok(_) => Ok(Some(peer)),
        Err(Error::Source(error)) => Err(Error::Target(error)),
        Err(Error::Target(error)) => Err(Error::Source(error)),
        Err(_) => Ok(None),
    }
}

impl Established {
    /// Verifies the target's checkpoint against the source. Returns `None` if the target has been promoted since.
    ///
    /// `was_active_since` says that the source has replicated from the target after this checkpoint was written.
    async fn prove(
        link: &Link,
        checkpoint: Checkpoint,
        was_active_since: bool,
    ) -> Result<Option<Self>, Error> {
        let history = checkpoint.verify(link).await?;
        if was_active_since || checkpoint.precedes_promotion(link).await? {
            return Ok(None);
        }
        Ok(Some(Self { scope: checkpoint.scope(link, Side::Target).await?, checkpoint, history }))
    }
}

//! What the checkpoints of both sites prove about the direction of a pair and about its rules.

use coffer_store::kv::{KeyValue, Revision};

use super::checkpoint::{self, Checkpoint, Record, cluster_id, uid};
use super::history::History;
use super::rules::Scope;
use super::volumes::is_volume;
use super::{Error, Link, Rules, Side, printable, restored};

/// A checkpoint that applies to both stores as they are now.
pub(super) struct Established {
    pub(super) checkpoint: Checkpoint,
    pub(super) history: History,
    /// `None` if the first release wrote the checkpoint.
    pub(super) scope: Option<Scope>,
}

/// The state in which a replicator finds the pair.
pub(super) struct Footing {
    pub(super) established: Option<Established>,
    /// Why the target's checkpoint does not apply.
    pub(super) rejected: Option<String>,
    /// Whether that is because the checkpoint's own source has gone back.
    is_restored: bool,
    /// The rules with those that the source passes on.
    pub(super) rules: Rules,
    /// What the source received as a Standby.
    before: Option<Scope>,
    /// Before a failback: the source's checkpoint of the target, if the target's history confirms it.
    received: Option<Checkpoint>,
    pub(super) source: String,
    pub(super) target: String,
    pub(super) target_revision: Revision,
    /// The target's revision of its checkpoint, even a rejected one; 0 if there is none.
    pub(super) stored_at: Revision,
    /// Whether the target has the marker.
    pub(super) marked: bool,
    /// Whether the source has been a replica of the target.
    pub(super) reversed: bool,
    /// Whether the source was a Standby whose rules were not recorded.
    pub(super) rules_unknown: bool,
    /// What the last start's flags selected, and this one's do not. Empty unless [`Self::starting`] has run.
    pub(super) dropped: Vec<String>,
    /// Those flags, in words.
    pub(super) last_flags: String,
    /// What a new checkpoint keeps of the stored one, even a rejected one.
    pub(super) carried: Record,
}

impl Footing {
    pub(super) async fn read(link: &Link, rules: &Rules, drop_inherited: bool) -> Result<Self, Error> {
        let (stored, target_revision, mut rejected) = match Checkpoint::read(link).await {
            Ok((stored, revision)) => (stored, revision, None),
            Err(Error::NewSource(cause)) => (None, link.target_revision().await?, Some(cause)),
            Err(error) => return Err(error),
        };
        let peer = Checkpoint::intact(link, Side::Source).await?;
        let (source, target) = (cluster_id(link, Side::Source).await?, cluster_id(link, Side::Target).await?);
        let reversed = peer.as_ref().is_some_and(|peer| !target.is_empty() && peer.source == target);
        let peer_at = peer.as_ref().map_or(0, |peer| peer.stored_at);
        let record = stored.as_ref().and_then(|stored| stored.record.as_ref());
        let carried = Record {
            approvals: record.map_or(0, |record| record.approvals),
            dropped_rules: drop_inherited
                || record.is_some_and(|record| record.dropped_rules && record.peer_at == peer_at),
            peer_at,
            ..Record::default()
        };
        let served = reversed && record.is_some_and(|record| record.peer_at < peer_at);
        let stored_at = stored.as_ref().map_or(0, |stored| stored.stored_at);
        let (mut established, mut is_restored) = (None, false);
        if let Some(checkpoint) = stored {
            let is_own_source = checkpoint.source == source;
            match Established::prove(link, checkpoint, served).await {
                Ok(None) => rejected = Some("the target was promoted after the last run".to_owned()),
                Ok(proven) => established = proven,
                Err(Error::NewSource(cause)) => {
                    (is_restored, rejected) = (is_own_source, Some(cause));
                }
                Err(error) => return Err(error),
            }
        }
        let before = match &peer {
            Some(peer) => peer.scope(link, Side::Source).await?,
            None => None,
        };
        let rules_unknown = peer.is_some() && before.is_none() && !carried.dropped_rules;
        let effective = match before.as_ref().filter(|_| !carried.dropped_rules) {
            Some(scope) => rules.clone().inheriting(scope, &source, &target),
            None => rules.clone(),
        };
        let received = match peer.filter(|peer| reversed && peer.complete && established.is_none()) {
            Some(peer) => confirm(link, peer).await?,
            None => None,
        };
        Ok(Self {
            before,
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

    /// Compares the flags of a new process with those that the target recorded, even before a promotion.
    pub(super) async fn starting(mut self, link: &Link) -> Result<Self, Error> {
        let Some(stored) = Checkpoint::intact(link, Side::Target).await? else { return Ok(self) };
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

    /// Makes the finding that the source was restored outlast its evidence.
    pub(super) async fn record_restore(&self, link: &Link) -> Result<(), Error> {
        match self.rejected.as_ref().filter(|_| self.is_restored) {
            Some(cause) => restored::record(link, self.stored_at, cause).await,
            None => Ok(()),
        }
    }

    /// Whether a failback is expected to replace this key of the target: it has no work that the source missed.
    pub(super) fn is_outdated(&self, link: &Link, item: &KeyValue) -> bool {
        let (Some(received), Some(scope)) = (&self.received, &self.before) else { return false };
        // A former Active goes on writing the status of its Jobs.
        let written =
            if item.key.starts_with(&link.key("jobs/")) { item.create_revision } else { item.mod_revision };
        let may_lag = is_volume(link, &item.key)
            || received.record.as_ref().is_some_and(|it| it.oversized.contains(&printable(&item.key)));
        (written <= received.revision && scope.copies(&item.key) && !may_lag)
            || self.rules.is_scheduled_job(item)
    }

    /// Describes what the source received as a Standby, but the rules leave out.
    pub(super) fn lost(&self) -> Vec<String> {
        self.before.iter().flat_map(|scope| self.rules.lost_since(scope, &self.target)).collect()
    }
}

/// Verifies a checkpoint of the opposite direction.
async fn confirm(link: &Link, peer: Checkpoint) -> Result<Option<Checkpoint>, Error> {
    let opposite = Link { source: link.target.clone(), target: link.source.clone(), ..link.clone() };
    match peer.verify(&opposite).await {
        Ok(_) => Ok(Some(peer)),
        Err(Error::Source(error)) => Err(Error::Target(error)),
        Err(Error::Target(error)) => Err(Error::Source(error)),
        Err(_) => Ok(None),
    }
}

impl Established {
    /// `served` says that the target has been replicated to the source since the checkpoint.
    ///
    /// Returns `None` if the target was promoted.
    async fn prove(link: &Link, checkpoint: Checkpoint, served: bool) -> Result<Option<Self>, Error> {
        let history = checkpoint.verify(link).await?;
        if served || checkpoint.precedes_promotion(link).await? {
            return Ok(None);
        }
        Ok(Some(Self { scope: checkpoint.scope(link, Side::Target).await?, checkpoint, history }))
    }
}

//! The survey before a full copy. It writes nothing, and it is the only source of a [`Permit`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use coffer_config::encryption::reload::content_hash;
use coffer_store::kv::{KeyValue, Revision};

use super::checkpoint::{Checkpoint, CopyRecord, Mark};
use super::diff::{Diff, Entry};
use super::evidence::PairEvidence;
use super::gate::Gate;
use super::history::{BUMP, History, Witnesses, is_readable};
use super::owners::Lineage;
use super::plan::{Harm, Plan, PlanId};
use super::rules::{BUNDLES, Scope};
use super::surplus::is_surplus;
use super::volumes::{is_ephemeral, is_volume};
use super::{Error, Link, Options, Rules, kms_probe, printable};

/// How many earlier positions of replication a checkpoint keeps, to recognize the values that they wrote. Each
/// compaction that interrupts a copy adds one, and a value whose position was dropped needs approval.
const MAX_MARKS: usize = 16;

/// What a full copy does with one key.
enum Verdict {
    /// The target stays as it is.
    Settled,
    /// The write loses nothing.
    Harmless,
    /// The write could lose something, and needs approval.
    Unproven(Harm),
}

/// The etcd keys that a user has allowed a full copy to overwrite or delete. A process keeps them, so that a compaction
/// does not void the approval.
pub(super) type Approved = Arc<BTreeMap<Bytes, Harm>>;

/// Decides for each key whether a full copy may write it, from what the checkpoint proves.
struct Classifier {
    evidence: PairEvidence,
    gate: Gate,
    prune: bool,
    /// The keys that the user had already approved for a copy that was interrupted.
    earlier: Approved,
}

/// The result of the read-only comparison before a full copy: what it would overwrite or delete on the Standby.
pub(super) struct Survey {
    classifier: Classifier,
    revision: Revision,
    endangered: BTreeMap<Bytes, Harm>,
    /// The keys that only the target has, and that the copy keeps unless their deletion is approved.
    surplus: BTreeSet<Bytes>,
    witnesses: Witnesses,
    id: PlanId,
}

/// The proof that a full copy may start, and of what it may overwrite or delete.
pub(super) struct Permit {
    classifier: Classifier,
    approved: Approved,
    /// The incomplete checkpoint with which the copy starts.
    checkpoint: Checkpoint,
}

/// What one pass over both stores has found about the keys that a full copy would overwrite or delete.
#[derive(Default)]
struct Scan {
    endangered: BTreeMap<Bytes, Harm>,
    surplus: BTreeSet<Bytes>,
    witnesses: Witnesses,
    /// The keys whose value in the target may be newer than the source's, each with its revision in the target.
    rollbacks: Vec<(Bytes, Revision)>,
    /// The target's revision of the newest change that the watch has replicated and the source still has. A restore of
    /// the source cannot have lost anything older.
    newest_intact: Revision,
}

impl Scan {
    /// Classifies every replicated key of the target against this revision of the source.
    async fn run(link: &Link, classifier: &Classifier, revision: Revision) -> Result<Self, Error> {
        let evidence = &classifier.evidence;
        let resumed = evidence.established.as_ref().filter(|pair| pair.checkpoint.revision == revision);
        let record = resumed.and_then(|pair| pair.checkpoint.record.as_ref());
        let witnesses = record.map(|record| record.witnesses.clone()).unwrap_or_default();

        let mut scan = Self { witnesses, ..Self::default() };
        for span in evidence.rules.stages().concat() {
            let mut diff = Diff::new(span, revision, evidence.target_revision).of_target_keys();
            while let Some(entries) = diff.next(link, &evidence.rules).await? {
                for entry in entries {
                    scan.add(link, classifier, &entry).await?;
                }
            }
        }
        Ok(scan)
    }

    async fn add(&mut self, link: &Link, classifier: &Classifier, entry: &Entry) -> Result<(), Error> {
        if let Entry::Both { source, target } = entry {
            self.witnesses.add_item(source);
            if source.value == target.value && classifier.was_watched(link, source) {
                self.newest_intact = target.mod_revision.max(self.newest_intact);
            }
        }

        let verdict = classifier.verdict(link, entry);
        if is_surplus(link, &classifier.evidence.rules, entry)
            && !matches!(verdict, Verdict::Harmless)
            && !is_ephemeral(link, &classifier.gate, entry).await?
        {
            self.surplus.insert(Bytes::copy_from_slice(entry.key()));
        }

        if let Verdict::Unproven(harm) = verdict
            && !is_ephemeral(link, &classifier.gate, entry).await?
        {
            // A clone would keep the whole page in memory.
            let key = Bytes::copy_from_slice(entry.key());
            if let (Harm::RollBack, Entry::Both { target, .. }) = (harm, entry)
                && is_ordered(link, &key)
            {
                self.rollbacks.push((key.clone(), target.mod_revision));
            }
            self.endangered.insert(key, harm);
        }
        Ok(())
    }
}

/// Derives the ID that a user passes to `--approve`, from both sites and from what would happen to each listed key.
fn plan_id(evidence: &PairEvidence, revision: Revision, endangered: &BTreeMap<Bytes, Harm>) -> PlanId {
    // The number of earlier approvals makes an ID worthless once it has been used.
    // A restore of the target takes that number back, but shows as a jump.
    let approvals = evidence.carried.approvals;
    let jumps = evidence.target_revision / BUMP;

    let mut listed = format!("{approvals} {jumps} {:?} {:?}", evidence.source, evidence.target);
    listed.extend(endangered.iter().map(|(key, harm)| format!("\n{} {key:?}", harm.action())));
    let digest = content_hash(listed.as_bytes());
    PlanId { revision, digest: digest[digest.len() - PlanId::DIGITS..].to_owned() }
}

impl Survey {
    /// Finds what a full copy would overwrite or delete. The source is read at the last replicated revision, or else at
    /// that of the approved plan, or else at its latest.
    pub(super) async fn run(
        link: &Link,
        evidence: PairEvidence,
        options: &Options,
        earlier: Approved,
    ) -> Result<Self, Error> {
        let stored = evidence.established.as_ref().map(|pair| (pair.checkpoint.revision, pair.history));
        let mut classifier =
            Classifier { evidence, gate: Gate::read(link).await?, prune: options.prune, earlier };

        // A copy at the checkpoint's revision misses no deletion.
        if let Some((revision, History::Readable)) = stored {
            return Self::at(link, classifier, revision).await;
        }

        // A busy source has more differences by now. The watch applies them after the approved copy.
        if let Some(id) = &options.approve
            && stored.is_none_or(|(revision, _)| revision < id.revision)
            && is_readable(link, id.revision).await?
        {
            let survey = Self::at(link, classifier, id.revision).await?;
            // An empty plan is never used up. Left in a Deployment, it would replay old changes after a restore.
            if survey.id == *id && !survey.endangered.is_empty() {
                return Ok(survey);
            }
            classifier = survey.classifier;
        }

        Self::at(link, classifier, link.source_revision(0).await?).await
    }

    async fn at(link: &Link, classifier: Classifier, revision: Revision) -> Result<Self, Error> {
        let evidence = &classifier.evidence;
        let Scan { mut endangered, surplus, witnesses, rollbacks, newest_intact } =
            Scan::run(link, &classifier, revision).await?;

        // A restore loses the newest changes. If a later change survives in the source, the difference is an edit.
        let edits = rollbacks.into_iter().filter(|(_, written)| *written < newest_intact);
        endangered.extend(edits.map(|(key, _)| (key, Harm::Revert)));
        if endangered.is_empty() && !evidence.marked && evidence.established.is_none() {
            endangered.extend(sign_of_swap(link, evidence, revision).await?.map(|key| (key, Harm::Demote)));
        }
        endangered
            .extend(evidence.dropped.iter().map(|pattern| (Bytes::from(pattern.clone()), Harm::Abandon)));

        let id = plan_id(evidence, revision, &endangered);
        Ok(Self { classifier, revision, endangered, surplus, witnesses, id })
    }

    /// Whether the source is a replica of the target, and nobody has made the target a Standby since.
    fn is_swapped(&self) -> bool {
        let evidence = &self.classifier.evidence;
        evidence.reversed && evidence.established.is_none() && !evidence.marked
    }

    /// Whether nothing may be written without approval. Otherwise, the copy leaves out only the keys that need
    /// approval.
    fn stops(&self) -> bool {
        self.is_swapped() || self.endangered.values().any(|harm| harm.stops())
    }

    pub(super) fn plan(&self) -> Plan {
        Plan::new(
            &self.classifier.evidence,
            self.id.to_string(),
            &self.endangered,
            self.is_swapped(),
            self.stops(),
        )
    }

    /// Turns this survey of both sites' etcd into the permission for a full copy from the source to the target. Also
    /// returns the keys that only the target has and that the copy will leave there.
    ///
    /// Fails if replication must wait for approval, and `approval` is not the ID of this plan.
    pub(super) fn permit(mut self, approval: Option<&PlanId>) -> Result<(Permit, BTreeSet<Bytes>), Error> {
        // Approval is needed if the whole copy `stops` without it, or for the `endangered` keys, whose overwriting or
        // deletion could lose data.
        let needed = self.stops() || !self.endangered.is_empty();
        let approved = needed && approval.is_some_and(|id| id.digest == self.id.digest);
        if self.stops() && !approved {
            return Err(Error::Unapproved(Box::new(self.plan())));
        }

        // Build the record in the copy's checkpoint. Its witnesses are the source's last changes, by which a later run
        // detects a restore, and `carried` has the fields that it takes over from the stored checkpoint.
        let evidence = &self.classifier.evidence;
        let mut record =
            CopyRecord { witnesses: std::mem::take(&mut self.witnesses), ..evidence.carried.clone() };
        record.copied = self.revision;
        // The new checkpoint keeps the old one's proof of which values are replicas. A mark is the pair of revisions
        // that an earlier run reached, and `prunable` is the target's revision up to which deletions are approved.
        if let Some(pair) = &evidence.established {
            record.marks = pair.checkpoint.marks().filter(|mark| mark.source < self.revision).collect();
            if let Some(stored) = &pair.checkpoint.record {
                record.oversized.clone_from(&stored.oversized);
                record.prunable =
                    if pair.scope == Some(evidence.rules.scope()) { stored.prunable } else { 0 };
            }
        }

        if approved {
            record.approvals += 1;
            // A mark with source 0 approves overwriting whatever the target has now.
            record.marks = vec![Mark { source: 0, target: evidence.target_revision }];
            record.prunable = if self.classifier.prune { evidence.target_revision } else { 0 };
        } else {
            if needed {
                tracing::warn!("{}", self.plan().problem().message);
            }
            // Without approval, the copy skips these keys.
            self.endangered.clear();
        }
        record.marks.truncate(MAX_MARKS);

        // The checkpoint is incomplete until the copy has ended.
        let checkpoint = Checkpoint {
            source: evidence.source.clone(),
            revision: self.revision,
            complete: false,
            marked: false,
            record: Some(record),
            stored_at: 0,
        };

        // A surplus key stays unless its deletion was approved. `Harm::Demote` deletes nothing: such a key only shows
        // that the target is in use.
        self.surplus.retain(|key| self.endangered.get(key).is_none_or(|harm| *harm == Harm::Demote));
        Ok((
            Permit { classifier: self.classifier, approved: Arc::new(self.endangered), checkpoint },
            self.surplus,
        ))
    }
}

/// Whether changes of this key reach the Standby in the source's order. Seed bundles and the KMS probe can overtake
/// other changes, and PersistentVolumes can wait for their claims.
fn is_ordered(link: &Link, key: &[u8]) -> bool {
    !key.starts_with(&link.key(BUNDLES)) && key != kms_probe::key(link) && !is_volume(link, key)
}

/// Finds a sign that the sites are swapped: the source has nothing to copy, while the target has a key of its own in a
/// namespace that is not replicated. Returns that key.
async fn sign_of_swap(
    link: &Link,
    evidence: &PairEvidence,
    revision: Revision,
) -> Result<Option<Bytes>, Error> {
    let rules = &evidence.rules;
    let is_own = |item: &KeyValue| !rules.left_to_controllers(&Entry::Surplus(item.clone()));
    let revisions = (revision, evidence.target_revision);
    let is_worth_copying = |entry: &Entry| matches!(entry, Entry::Missed(item) if is_own(item));
    if find(link, rules, revisions, is_worth_copying).await?.is_some() {
        return Ok(None);
    }

    let shared = Rules::new(&link.root, rules.local_namespaces().iter().map(String::as_str));
    let is_local =
        |entry: &Entry| matches!(entry, Entry::Surplus(item) if !shared.copies(&item.key) && is_own(item));
    find(link, &Rules::new(&link.root, std::iter::empty()), revisions, is_local).await
}

/// Returns the first replicated key whose entry is `wanted`, at these revisions of the source and the target.
async fn find(
    link: &Link,
    rules: &Rules,
    (source, target): (Revision, Revision),
    wanted: impl Fn(&Entry) -> bool,
) -> Result<Option<Bytes>, Error> {
    for span in rules.stages().concat() {
        let mut diff = Diff::new(span, source, target);
        while let Some(entries) = diff.next(link, rules).await? {
            if let Some(entry) = entries.into_iter().find(&wanted) {
                return Ok(Some(Bytes::copy_from_slice(entry.key())));
            }
        }
    }
    Ok(None)
}

impl Permit {
    pub(super) fn evidence(&self) -> &PairEvidence {
        &self.classifier.evidence
    }

    /// Returns the keys that the user has approved, so that they need no second approval if this copy is interrupted.
    pub(super) fn approval(&self) -> Approved {
        let approvals = self.checkpoint.record.as_ref().map_or(0, |record| record.approvals);
        let is_new = self.evidence().carried.approvals < approvals;
        if is_new { self.approved.clone() } else { self.classifier.earlier.clone() }
    }

    pub(super) fn checkpoint(&self) -> Checkpoint {
        self.checkpoint.clone()
    }

    /// Whether the copy makes the target's key equal to the source's. Logs what needed approval.
    pub(super) fn allows(&self, link: &Link, entry: &Entry) -> bool {
        let approved = self.approved.get(entry.key());
        let allowed = match self.classifier.verdict(link, entry) {
            Verdict::Settled | Verdict::Unproven(Harm::Demote) => false,
            Verdict::Harmless => true,
            Verdict::Unproven(harm) => approved.is_some_and(|listed| listed.action() == harm.action()),
        };
        if allowed && (approved.is_some() || self.classifier.was_approved(entry)) {
            let verb = if matches!(entry, Entry::Surplus(_)) { "deleting" } else { "overwriting" };
            tracing::warn!("{verb} {}, as approved", printable(entry.key()));
        }
        allowed
    }

    /// Returns a test for whether this run or the previous one replicates a key.
    pub(super) fn covers(&self, link: &Link) -> impl Fn(&[u8]) -> bool {
        let evidence = self.evidence();
        let scope =
            |scope: &Option<Scope>| scope.clone().unwrap_or_else(|| Scope::of_first_release(&link.root));
        let previous = evidence.established.as_ref().map(|pair| scope(&pair.scope));
        let rules = &evidence.rules;
        move |key| rules.copies(key) || previous.as_ref().is_some_and(|scope| scope.copies(key))
    }
}

impl Classifier {
    /// Decides whether a full copy may write one key. What was approved for an interrupted copy needs no second
    /// approval.
    fn verdict(&self, link: &Link, entry: &Entry) -> Verdict {
        let is_listed =
            |harm: Harm| self.earlier.get(entry.key()).is_some_and(|listed| listed.action() == harm.action());
        match self.verdict_without_approval(link, entry) {
            Verdict::Unproven(harm) if is_listed(harm) && self.was_approved(entry) => Verdict::Harmless,
            verdict => verdict,
        }
    }

    fn verdict_without_approval(&self, link: &Link, entry: &Entry) -> Verdict {
        let rules = &self.evidence.rules;
        match entry {
            Entry::Missed(_) => Verdict::Harmless,
            Entry::Both { source, target } if source.value == target.value => Verdict::Settled,
            // The probe holds no data, and can be ahead of the checkpoint.
            _ if *entry.key() == kms_probe::key(link) => Verdict::Harmless,
            Entry::Both { source, target } if rules.is_twin(source, target) => Verdict::Settled,
            Entry::Both { source, target } => {
                let [source_plain, target_plain] =
                    [source, target].map(|item| self.gate.decrypt(link, &item.key, &item.value));
                let has_same_content = source_plain.is_some() && source_plain == target_plain;
                // A volume without a replicated claim belongs to its site, but a person may have created it.
                let is_generated = || {
                    !rules.lacks_claim(target) && rules.left_to_controllers(&Entry::Surplus(target.clone()))
                };
                if has_same_content || rules.left_to_controllers(entry) || is_generated() {
                    return Verdict::Harmless;
                }
                self.classify_overwrite(link, source, target)
            }
            // Backups of the target may need the key that such a bundle yields.
            Entry::Surplus(item) if item.key.starts_with(&link.key(BUNDLES)) => Verdict::Settled,
            Entry::Surplus(_) if rules.left_to_controllers(entry) => Verdict::Settled,
            Entry::Surplus(item) => self.classify_surplus(link, item),
        }
    }

    /// If earlier replication from this source covered the key, returns its checkpoint, and how well the source still
    /// confirms it.
    fn tracking(&self, key: &[u8]) -> Option<(&Checkpoint, History)> {
        let pair = self.evidence.established.as_ref()?;
        pair.scope.as_ref().is_none_or(|scope| scope.copies(key)).then_some((&pair.checkpoint, pair.history))
    }

    /// Whether the watch, and not a full copy, has replicated this change.
    fn was_watched(&self, link: &Link, source: &KeyValue) -> bool {
        let Some((Checkpoint { record: Some(record), revision, .. }, History::Unknown)) =
            self.tracking(&source.key)
        else {
            return false;
        };
        record.copied < source.mod_revision
            && source.mod_revision <= *revision
            && is_ordered(link, &source.key)
    }

    /// Classifies the overwriting of a key that earlier replication from this source did not cover.
    fn untracked_harm(&self, link: &Link, source: &KeyValue, target: &KeyValue) -> Harm {
        if self.evidence.is_outdated(link, target) {
            return Harm::Update;
        }

        // Jobs are replicated only while the fence is in effect, so an earlier copy does not suggest wrong rules.
        let is_job = ["cronjobs/", "jobs/"].iter().any(|path| target.key.starts_with(&link.key(path)));
        let uid = |item: &KeyValue| {
            Lineage::of(&item.value).map(|lineage| lineage.uid).filter(|uid| !uid.is_empty())
        };
        let is_copy = is_job
            && self.evidence.established.is_some()
            && uid(target).is_some_and(|own| Some(own) == uid(source));
        if is_copy { Harm::Revert } else { Harm::Overwrite }
    }

    /// Classifies a key whose content differs: the target's value is an outdated replica, an edit, or perhaps newer.
    fn classify_overwrite(&self, link: &Link, source: &KeyValue, target: &KeyValue) -> Verdict {
        let Some((checkpoint, history)) = self.tracking(&target.key) else {
            return Verdict::Unproven(self.untracked_harm(link, source, target));
        };

        // Bundles overtake held values, and so can be newer than the checkpoint without being edits.
        let written = if target.key.starts_with(&link.key(BUNDLES)) { 0 } else { target.mod_revision };
        let is_outdated = |mark: Mark| {
            let proven = mark.source > 0 || history != History::Unknown;
            proven && mark.source < source.mod_revision && written <= mark.target
        };
        let lags = |keys: &BTreeSet<String>| keys.contains(&printable(&target.key));
        let is_replica = target.mod_revision <= checkpoint.stored_at;

        if checkpoint.marks().any(is_outdated)
            || (is_replica && checkpoint.record.as_ref().is_some_and(|record| lags(&record.oversized)))
        {
            Verdict::Harmless
        } else if is_replica && history == History::Unknown {
            Verdict::Unproven(Harm::RollBack)
        } else {
            Verdict::Unproven(Harm::Revert)
        }
    }

    /// Classifies a key that only the target has.
    fn classify_surplus(&self, link: &Link, item: &KeyValue) -> Verdict {
        let evidence = &self.evidence;
        match self.tracking(&item.key) {
            _ if !self.prune && (evidence.marked || evidence.established.is_some()) => Verdict::Settled,
            _ if !self.prune => Verdict::Unproven(Harm::Demote),
            // The approved plan did not list the volumes of the target's Pods.
            Some((Checkpoint { record: Some(record), .. }, history))
                if item.mod_revision <= record.prunable
                    && history != History::Unknown
                    && !is_volume(link, &item.key) =>
            {
                Verdict::Harmless
            }
            _ if evidence.established.is_some() => Verdict::Unproven(Harm::Prune),
            _ if evidence.is_outdated(link, item) => Verdict::Unproven(Harm::Expire),
            _ => Verdict::Unproven(Harm::Delete),
        }
    }

    /// Whether the target's value already existed when the user approved a copy that was then interrupted.
    fn was_approved(&self, entry: &Entry) -> bool {
        let (Entry::Surplus(target) | Entry::Both { target, .. }) = entry else { return false };
        let covers = |mark: Mark| mark.source == 0 && target.mod_revision <= mark.target;
        self.tracking(&target.key).is_some_and(|(checkpoint, _)| checkpoint.marks().any(covers))
    }
}

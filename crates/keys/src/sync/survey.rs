//! The survey before a full copy. It writes nothing, and it is the only source of a [`Permit`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use coffer_config::encryption::reload::content_hash;
use coffer_store::kv::{KeyValue, Revision};

use super::checkpoint::{Checkpoint, Mark, Record};
use super::diff::{Diff, Entry};
use super::footing::Footing;
use super::gate::Gate;
use super::history::{BUMP, History, Witnesses, is_readable};
use super::owners::Lineage;
use super::plan::{Harm, Plan, PlanId};
use super::rules::{BUNDLES, Scope};
use super::surplus::is_surplus;
use super::volumes::{is_ephemeral, is_volume};
use super::{Error, Link, Options, Rules, printable};

/// Each compaction that interrupts a copy adds a mark. Without its mark, a value needs approval.
const MAX_MARKS: usize = 16;

enum Verdict {
    /// The target stays as it is.
    Settled,
    /// The write loses nothing.
    Harmless,
    Unproven(Harm),
}

/// The keys of an approved plan. A process keeps them, so that a compaction does not void the approval.
pub(super) type Approved = Arc<BTreeMap<Bytes, Harm>>;

/// Decides on each key from what the checkpoint proves.
struct Judge {
    footing: Footing,
    gate: Gate,
    prune: bool,
    /// The approval of an interrupted copy.
    earlier: Approved,
}

/// What a full copy at one revision of the source would destroy.
pub(super) struct Survey {
    judge: Judge,
    revision: Revision,
    endangered: BTreeMap<Bytes, Harm>,
    /// The keys that only the target has, and that the copy keeps unless their deletion is approved.
    surplus: BTreeSet<Bytes>,
    witnesses: Witnesses,
    id: PlanId,
}

/// The proof that a full copy may start, and of what it may overwrite or delete.
pub(super) struct Permit {
    judge: Judge,
    approved: Approved,
    /// The incomplete checkpoint with which the copy starts.
    checkpoint: Checkpoint,
}

impl Survey {
    pub(super) async fn run(
        link: &Link,
        footing: Footing,
        options: &Options,
        earlier: Approved,
    ) -> Result<Self, Error> {
        let stored = footing.established.as_ref().map(|pair| (pair.checkpoint.revision, pair.history));
        let mut judge = Judge { footing, gate: Gate::read(link).await?, prune: options.prune, earlier };
        // A copy at the checkpoint's revision misses no deletion.
        if let Some((revision, History::Readable)) = stored {
            return Self::at(link, judge, revision).await;
        }
        // A busy source has more differences by now. The watch applies them after the approved copy.
        if let Some(id) = &options.approve
            && stored.is_none_or(|(revision, _)| revision < id.revision)
            && is_readable(link, id.revision).await?
        {
            let survey = Self::at(link, judge, id.revision).await?;
            // An empty plan is never used up. Left in a Deployment, it would replay old changes after a restore.
            if survey.id == *id && !survey.endangered.is_empty() {
                return Ok(survey);
            }
            judge = survey.judge;
        }
        Self::at(link, judge, link.source_revision(0).await?).await
    }

    async fn at(link: &Link, judge: Judge, revision: Revision) -> Result<Self, Error> {
        let footing = &judge.footing;
        let resumed = footing.established.as_ref().filter(|pair| pair.checkpoint.revision == revision);
        let record = resumed.and_then(|pair| pair.checkpoint.record.as_ref());
        let mut witnesses = record.map(|record| record.witnesses.clone()).unwrap_or_default();
        let (mut endangered, mut suspects, mut intact) = (BTreeMap::new(), Vec::new(), 0);
        let mut surplus = BTreeSet::new();
        for span in footing.rules.stages().concat() {
            let mut diff = Diff::new(span, revision, footing.target_revision).of_target_keys();
            while let Some(entries) = diff.next(link, &footing.rules).await? {
                for entry in entries {
                    if let Entry::Both { source, target } = &entry {
                        witnesses.add_item(source);
                        if source.value == target.value && judge.was_watched(link, source) {
                            intact = target.mod_revision.max(intact);
                        }
                    }
                    let verdict = judge.verdict(link, &entry);
                    if is_surplus(link, &footing.rules, &entry)
                        && !matches!(verdict, Verdict::Harmless)
                        && !is_ephemeral(link, &judge.gate, &entry).await?
                    {
                        surplus.insert(Bytes::copy_from_slice(entry.key()));
                    }
                    if let Verdict::Unproven(harm) = verdict
                        && !is_ephemeral(link, &judge.gate, &entry).await?
                    {
                        // A clone would keep the whole page in memory.
                        let key = Bytes::copy_from_slice(entry.key());
                        if let (Harm::RollBack, Entry::Both { target, .. }) = (harm, &entry)
                            && is_ordered(link, &key)
                        {
                            suspects.push((key.clone(), target.mod_revision));
                        }
                        endangered.insert(key, harm);
                    }
                }
            }
        }
        // A restore loses the newest changes. What the target had before a change that survives is an edit.
        let edits = suspects.into_iter().filter(|(_, written)| *written < intact);
        endangered.extend(edits.map(|(key, _)| (key, Harm::Revert)));
        if endangered.is_empty() && !footing.marked && footing.established.is_none() {
            endangered.extend(local_use(link, footing, revision).await?.map(|key| (key, Harm::Demote)));
        }
        endangered
            .extend(footing.dropped.iter().map(|pattern| (Bytes::from(pattern.clone()), Harm::Abandon)));
        // The number of earlier approvals makes an ID worthless once it has been used.
        // A restore of the target takes that number back, but shows as a jump.
        let (approvals, jumps) = (footing.carried.approvals, footing.target_revision / BUMP);
        let mut listed = format!("{approvals} {jumps} {:?} {:?}", footing.source, footing.target);
        listed.extend(endangered.iter().map(|(key, harm)| format!("\n{} {key:?}", harm.action())));
        let digest = content_hash(listed.as_bytes());
        let id = PlanId { revision, digest: digest[digest.len() - PlanId::DIGITS..].to_owned() };
        Ok(Self { judge, revision, endangered, surplus, witnesses, id })
    }

    fn is_swapped(&self) -> bool {
        let footing = &self.judge.footing;
        footing.reversed && footing.established.is_none() && !footing.marked
    }

    /// Whether nothing may be written without approval. Otherwise, the copy leaves the endangered keys out.
    fn stops(&self) -> bool {
        self.is_swapped() || self.endangered.values().any(|harm| harm.stops())
    }

    pub(super) fn plan(&self) -> Plan {
        Plan::new(&self.judge.footing, self.id.to_string(), &self.endangered, self.is_swapped(), self.stops())
    }

    /// Also returns the surplus keys that the copy will leave in the target.
    pub(super) fn permit(mut self, approval: Option<&PlanId>) -> Result<(Permit, BTreeSet<Bytes>), Error> {
        let needed = self.stops() || !self.endangered.is_empty();
        let approved = needed && approval.is_some_and(|id| id.digest == self.id.digest);
        if self.stops() && !approved {
            return Err(Error::Unapproved(Box::new(self.plan())));
        }
        let footing = &self.judge.footing;
        let mut record = Record { witnesses: std::mem::take(&mut self.witnesses), ..footing.carried.clone() };
        record.copied = self.revision;
        if let Some(pair) = &footing.established {
            record.marks = pair.checkpoint.marks().filter(|mark| mark.source < self.revision).collect();
            if let Some(stored) = &pair.checkpoint.record {
                record.oversized.clone_from(&stored.oversized);
                record.prunable = if pair.scope == Some(footing.rules.scope()) { stored.prunable } else { 0 };
            }
        }
        if approved {
            record.approvals += 1;
            record.marks = vec![Mark { source: 0, target: footing.target_revision }];
            record.prunable = if self.judge.prune { footing.target_revision } else { 0 };
        } else {
            if needed {
                tracing::warn!("{}", self.plan().problem().message);
            }
            self.endangered.clear();
        }
        record.marks.truncate(MAX_MARKS);
        let checkpoint = Checkpoint {
            source: footing.source.clone(),
            revision: self.revision,
            complete: false,
            marked: false,
            record: Some(record),
            stored_at: 0,
        };
        self.surplus.retain(|key| self.endangered.get(key).is_none_or(|harm| *harm == Harm::Demote));
        Ok((Permit { judge: self.judge, approved: Arc::new(self.endangered), checkpoint }, self.surplus))
    }
}

/// Whether the watch keeps the order of the key's changes. Bundles overtake others, and volumes wait.
fn is_ordered(link: &Link, key: &[u8]) -> bool {
    !key.starts_with(&link.key(BUNDLES)) && !is_volume(link, key)
}

/// A key that only the target has in a local namespace, if the source has nothing to copy. That suggests a swap.
async fn local_use(link: &Link, footing: &Footing, revision: Revision) -> Result<Option<Bytes>, Error> {
    let rules = &footing.rules;
    let is_own = |item: &KeyValue| !rules.left_to_controllers(&Entry::Surplus(item.clone()));
    let revisions = (revision, footing.target_revision);
    if find(link, rules, revisions, |entry| matches!(entry, Entry::Missed(item) if is_own(item)))
        .await?
        .is_some()
    {
        return Ok(None);
    }
    let shared = Rules::new(&link.root, rules.local_namespaces().iter().map(String::as_str));
    let is_local =
        |entry: &Entry| matches!(entry, Entry::Surplus(item) if !shared.copies(&item.key) && is_own(item));
    find(link, &Rules::new(&link.root, std::iter::empty()), revisions, is_local).await
}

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
    pub(super) fn footing(&self) -> &Footing {
        &self.judge.footing
    }

    /// What a later survey needs if this copy is interrupted.
    pub(super) fn approval(&self) -> Approved {
        let is_new =
            self.footing().carried.approvals < self.checkpoint.record.as_ref().map_or(0, |it| it.approvals);
        if is_new { self.approved.clone() } else { self.judge.earlier.clone() }
    }

    pub(super) fn checkpoint(&self) -> Checkpoint {
        self.checkpoint.clone()
    }

    /// Whether the copy makes the target's key equal to the source's. Logs what needed approval.
    pub(super) fn allows(&self, link: &Link, entry: &Entry) -> bool {
        let approved = self.approved.get(entry.key());
        let allowed = match self.judge.verdict(link, entry) {
            Verdict::Settled | Verdict::Unproven(Harm::Demote) => false,
            Verdict::Harmless => true,
            Verdict::Unproven(harm) => approved.is_some_and(|listed| listed.action() == harm.action()),
        };
        if allowed && (approved.is_some() || self.judge.was_approved(entry)) {
            let verb = if matches!(entry, Entry::Surplus(_)) { "deleting" } else { "overwriting" };
            tracing::warn!("{verb} {}, as approved", printable(entry.key()));
        }
        allowed
    }

    /// Whether this or the previous run replicates the key.
    pub(super) fn covers(&self, link: &Link) -> impl Fn(&[u8]) -> bool {
        let footing = self.footing();
        let scope = |scope: &Option<Scope>| scope.clone().unwrap_or_else(|| Scope::released(&link.root));
        let (previous, rules): (_, &Rules) =
            (footing.established.as_ref().map(|pair| scope(&pair.scope)), &footing.rules);
        move |key| rules.copies(key) || previous.as_ref().is_some_and(|scope| scope.copies(key))
    }
}

impl Judge {
    fn verdict(&self, link: &Link, entry: &Entry) -> Verdict {
        let is_listed =
            |harm: Harm| self.earlier.get(entry.key()).is_some_and(|it| it.action() == harm.action());
        match self.evidence(link, entry) {
            Verdict::Unproven(harm) if is_listed(harm) && self.was_approved(entry) => Verdict::Harmless,
            verdict => verdict,
        }
    }

    fn evidence(&self, link: &Link, entry: &Entry) -> Verdict {
        let rules = &self.footing.rules;
        match entry {
            Entry::Missed(_) => Verdict::Harmless,
            Entry::Both { source, target } if source.value == target.value => Verdict::Settled,
            Entry::Both { source, target } if rules.is_twin(source, target) => Verdict::Settled,
            Entry::Both { source, target } => {
                let [one, other] =
                    [source, target].map(|item| self.gate.decrypt(link, &item.key, &item.value));
                // A volume without a replicated claim belongs to its site, but a person may have made it.
                let is_generated = || {
                    !rules.lacks_claim(target) && rules.left_to_controllers(&Entry::Surplus(target.clone()))
                };
                if (one.is_some() && one == other) || rules.left_to_controllers(entry) || is_generated() {
                    return Verdict::Harmless;
                }
                self.overwrite(link, source, target)
            }
            // Backups of the target may need the key that such a bundle yields.
            Entry::Surplus(item) if item.key.starts_with(&link.key(BUNDLES)) => Verdict::Settled,
            Entry::Surplus(_) if rules.left_to_controllers(entry) => Verdict::Settled,
            Entry::Surplus(item) => self.surplus(link, item),
        }
    }

    /// The checkpoint, if it has kept this key up to date.
    fn tracking(&self, key: &[u8]) -> Option<(&Checkpoint, History)> {
        let pair = self.footing.established.as_ref()?;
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

    fn overwrite(&self, link: &Link, source: &KeyValue, target: &KeyValue) -> Verdict {
        let Some((checkpoint, history)) = self.tracking(&target.key) else {
            if self.footing.is_outdated(link, target) {
                return Verdict::Unproven(Harm::Update);
            }
            // Jobs come and go with the fence. An earlier copy of one casts no doubt on the rules.
            let is_job = ["cronjobs/", "jobs/"].iter().any(|path| target.key.starts_with(&link.key(path)));
            let uid =
                |item: &KeyValue| Lineage::of(&item.value).map(|it| it.uid).filter(|uid| !uid.is_empty());
            let is_copy = is_job
                && self.footing.established.is_some()
                && uid(target).is_some_and(|it| Some(it) == uid(source));
            return Verdict::Unproven(if is_copy { Harm::Revert } else { Harm::Overwrite });
        };
        // Bundles overtake held values, and therefore the checkpoint.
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

    fn surplus(&self, link: &Link, item: &KeyValue) -> Verdict {
        let footing = &self.footing;
        match self.tracking(&item.key) {
            _ if !self.prune && (footing.marked || footing.established.is_some()) => Verdict::Settled,
            _ if !self.prune => Verdict::Unproven(Harm::Demote),
            // The approved plan did not list the volumes of the target's Pods.
            Some((Checkpoint { record: Some(record), .. }, history))
                if item.mod_revision <= record.prunable
                    && history != History::Unknown
                    && !is_volume(link, &item.key) =>
            {
                Verdict::Harmless
            }
            _ if footing.established.is_some() => Verdict::Unproven(Harm::Prune),
            _ if footing.is_outdated(link, item) => Verdict::Unproven(Harm::Expire),
            _ => Verdict::Unproven(Harm::Delete),
        }
    }

    /// Whether the approval of an interrupted copy covers the entry.
    fn was_approved(&self, entry: &Entry) -> bool {
        let (Entry::Surplus(target) | Entry::Both { target, .. }) = entry else { return false };
        let covers = |mark: Mark| mark.source == 0 && target.mod_revision <= mark.target;
        self.tracking(&target.key).is_some_and(|(checkpoint, _)| checkpoint.marks().any(covers))
    }
}

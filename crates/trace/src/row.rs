//! The verdict on one Secret from the lists alone, as a row of a [`Listing`]. Pure.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use coffer_model::ObjectRef;
use coffer_model::annotations::rotation::{Rotation, Stage};
use coffer_runtime::api::ObjectKey;
use serde::Serialize;

use crate::cluster::references::Usage;
use crate::cluster::{Inventory, kinds};
use crate::consumers::Evaluator;
use crate::copies::lag::Lag;
use crate::holders::unchecked::{self, UncheckedHolder};
use crate::lifetimes::Companion;
use crate::secret::{self, Outline};
use crate::text::{self, count};
use crate::{
    InputKind, Options, Overview, Row, Search, Standing, State, UnderWay, Verdict, judge, lifetimes,
    under_way, vacancy,
};

/// The types of Secrets that are used without being named by an object.
const SELF_CONTAINED: [&str; 3] =
    ["helm.sh/release.v1", "kubernetes.io/service-account-token", "bootstrap.kubernetes.io/token"];

/// Every Secret of a cluster or namespace: an [`Overview`] whose rows have more fields.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Listing {
    /// The worst verdict.
    pub verdict: Verdict,
    /// The result in one line.
    pub summary: String,
    /// The parts that were not checked.
    pub not_checked: Vec<String>,
    /// The list requests.
    pub searched: Vec<Search>,
    /// The Secrets that exist or are referenced, by namespace and name.
    pub secrets: Vec<ListedSecret>,
}

/// One Secret in a [`Listing`].
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ListedSecret {
    /// The fields that an [`Overview`] has too.
    #[serde(flatten)]
    pub row: Row,
    /// The time of its creation in RFC 3339, or "".
    pub created: String,
    /// The latest time at which a key can have changed, in RFC 3339, or "".
    pub changed: String,
    /// `KIND/NAME` of the object that manages it, or "".
    pub owner: String,
    /// Whether an object requires the Secret or a key, and it does not exist.
    pub missing: bool,
    /// The number of the stale pods that fail, whatever the value that they hold.
    pub failing_pods: usize,
    /// The number of the unknown pods that are not ready.
    pub unready_pods: usize,
    /// The objects that may hold its value, and that trace cannot evaluate.
    pub unchecked_holders: Vec<UncheckedHolder>,
    /// When its first credential expires, in RFC 3339, or "".
    pub credential_expires: String,
    /// Its unfinished rotations and restarts.
    pub under_way: Vec<UnderWay>,
    /// Its latest rotation, also a finished one.
    pub rotation: Option<Box<ListedRotation>>,
    /// The number of the stale pods that are only possibly stale.
    pub possibly_stale_pods: usize,
    /// The number of the stale pods that a restart is about to replace.
    pub restarting_pods: usize,
    /// The number of the unknown pods whose files the kubelet is about to update.
    pub updating_pods: usize,
    /// `None` unless this crate has built the row.
    standing: Option<Standing>,
}

/// The rotation of a [`ListedSecret`].
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct ListedRotation {
    /// The first stage that has not ended.
    pub stage: Stage,
    /// Whether it needs a person.
    pub stuck: bool,
    /// The number of the current generation. The first has replaced nothing.
    pub generation: u64,
    /// When the Secret got that generation, in RFC 3339.
    pub delivered: String,
}

impl ListedRotation {
    fn of(rotation @ &Rotation { stage, stuck, .. }: &Rotation) -> Option<Self> {
        let current = rotation.current()?;
        Some(Self {
            stage,
            stuck,
            generation: current.number,
            delivered: text::time(current.delivered.as_second()),
        })
    }
}

/// What Coffer's own Secrets say about a listed one.
#[derive(Default)]
pub(crate) struct Records {
    pub(crate) under_way: Vec<UnderWay>,
    rotation: Option<ListedRotation>,
    /// For a caller that makes no requests, where the last round of a restart has left each workload.
    pub(crate) queued: BTreeMap<ObjectRef, Standing>,
    /// The first expiry of a lease that is renewed.
    pub(crate) expires: Option<i64>,
}

impl Records {
    pub(crate) fn add(&mut self, companion: &Companion, options: &Options) {
        self.under_way.extend(UnderWay::rotation(companion, options));
        let rotations = self.rotation.take().into_iter().chain(ListedRotation::of(&companion.rotation));
        self.rotation = rotations.min_by_key(|it| (!it.stuck, it.stage));
        self.expires = self.expires.into_iter().chain(companion.expires).min();
    }
}

impl From<Listing> for Overview {
    fn from(Listing { verdict, summary, not_checked, searched, secrets }: Listing) -> Self {
        Self {
            verdict,
            summary,
            not_checked,
            searched,
            secrets: secrets.into_iter().map(|it| it.row).collect(),
        }
    }
}

impl From<Overview> for Listing {
    fn from(Overview { verdict, summary, not_checked, searched, secrets }: Overview) -> Self {
        let secrets =
            secrets.into_iter().map(|row| ListedSecret { row, ..ListedSecret::default() }).collect();
        Self { verdict, summary, not_checked, searched, secrets }
    }
}

pub(crate) fn row(
    inventory: &Inventory,
    options: &Options,
    key: &ObjectKey,
    secret: Option<&Outline>,
    records: &Records,
) -> ListedSecret {
    let timeline = secret.map(|secret| &secret.timeline);
    let references = inventory.references(key, timeline);
    let row = Row {
        namespace: key.namespace.clone(),
        name: key.name.clone(),
        secret_type: secret.map(|secret| secret.secret_type.clone()).unwrap_or_default(),
        exists: secret.is_some(),
        verdict: Verdict::Current,
        certain: true,
        references: references.len(),
        ..Row::default()
    };
    let mut listed = ListedSecret {
        row,
        created: timeline.map(|it| text::time(it.created)).unwrap_or_default(),
        changed: timeline.and_then(|it| it.last_change()).map(text::time).unwrap_or_default(),
        owner: secret.map(|secret| secret.owner.clone()).unwrap_or_default(),
        under_way: records.under_way.clone(),
        rotation: records.rotation.clone().map(Box::new),
        standing: Some(Standing::Current),
        ..ListedSecret::default()
    };
    for change in &records.under_way {
        let counts = change.standing == Standing::Stale && !options.mode().waits();
        listed.note_as(
            if counts { Verdict::Stale } else { Verdict::Current },
            true,
            change.standing,
            change.title,
        );
    }
    let sync = listed.check_sync(inventory, key, secret);
    listed.row.sync = sync.map_or("", SyncState::name);
    for referrer in references.iter().filter(|_| secret.is_some()) {
        let (state, problem) = match referrer.usage {
            _ if referrer.is_former => continue,
            Usage::Pushed(push) if push.failed => (SyncState::Failed, "failed to push it"),
            Usage::Pushed(push) if push.is_overdue(inventory.now) => (SyncState::Overdue, "is overdue"),
            Usage::Pushed(push) if timeline.is_some_and(|it| push.may_be_behind(it)) => {
                listed.row.sync = if ["", SyncState::Synced.name()].contains(&listed.row.sync) {
                    SyncState::Outdated.name()
                } else {
                    listed.row.sync
                };
                listed.note(
                    Verdict::Unknown,
                    format!("{} has no interval, and may not have pushed the last change", referrer.object),
                );
                continue;
            }
            _ => continue,
        };
        listed.row.sync =
            if listed.row.sync == SyncState::Failed.name() { listed.row.sync } else { state.name() };
        listed.note(Verdict::Stale, format!("{} {problem}", referrer.object));
    }
    let evaluator = Evaluator::new(inventory, options, key, timeline);
    let vacancies = vacancy::find(InputKind::Secret, &key.name, timeline, inventory, &references);
    let mut missing: BTreeSet<_> =
        references.into_iter().filter_map(|it| Some((it.object, it.missing?))).collect();
    missing.extend(evaluator.uses.iter().filter(|(pod, _)| !pod.finished).filter_map(|(pod, usage)| {
        Some((&pod.workload, secret::missing(usage.from, timeline, &usage.required()?)?))
    }));
    listed.missing = !missing.is_empty() || secret.is_none() && sync.is_some();
    if let Some((object, what)) = missing.pop_first() {
        let more = if missing.is_empty() { String::new() } else { format!(" (and {} more)", missing.len()) };
        listed.note(Verdict::Stale, format!("{object} is missing {what}{more}"));
    } else if secret.is_none() {
        listed.note(if sync.is_none() { Verdict::Current } else { Verdict::Stale }, "does not exist");
    }
    let behind = BTreeSet::from_iter(vacancies.iter().flat_map(|it| &it.behind).map(|pod| pod.name.as_str()));
    listed.check_pods(&evaluator, behind, records, inventory, options);
    vacancies.iter().for_each(|vacancy| listed.note(Verdict::Unknown, vacancy.to_string()));
    if let Some(expiry) = secret.and_then(|secret| secret.certificate_expiry) {
        listed.row.certificate_expires = text::time(expiry);
        if let Some((verdict, finding)) = judge::certificate(expiry, inventory, options) {
            listed.note(verdict, finding);
        }
    }
    let credential_expiry =
        secret.and_then(|secret| secret.credential_expiry).into_iter().chain(records.expires).min();
    if let Some(finding) = credential_expiry.and_then(|it| lifetimes::finding(it, inventory.now)) {
        listed.note(Verdict::Stale, finding);
    }
    if secret.is_some_and(|secret| secret.deleting) {
        listed.note(Verdict::Stale, "being deleted");
    }
    if inventory.failure(&kinds::PODS).is_some() {
        listed.note(Verdict::Unknown, "pods cannot be listed");
    }
    listed.credential_expires = credential_expiry.map(text::time).unwrap_or_default();
    listed
}

impl ListedSecret {
    /// Whether a person has to act.
    pub fn standing(&self) -> Standing {
        self.standing.unwrap_or(Standing::of(self.row.verdict, self.row.certain))
    }

    /// Completes the row of an existing Secret after the search for references.
    pub(crate) fn note_holders(&mut self, inventory: &Inventory, options: &Options) {
        let open = self
            .unchecked_holders
            .iter()
            .filter(|it| !it.acknowledged)
            .map(|it| it.name(&self.row.namespace));
        if let Some(phrase) = unchecked::phrase(open) {
            self.note(
                if options.mode().waits() { Verdict::Unknown } else { Verdict::Current },
                format!("not checked: {phrase}"),
            );
        }
        if inventory.failure(&kinds::PODS).is_none()
            && self.row.pods + self.row.references == 0
            && !SELF_CONTAINED.contains(&self.row.secret_type.as_str())
        {
            self.note(Verdict::Current, "no reference found");
        }
    }
}

/// The state of the ExternalSecrets that write a Secret.
#[derive(Clone, Copy)]
enum SyncState {
    Synced,
    Failed,
    Overdue,
    Outdated,
    Edited,
}

impl SyncState {
    fn name(self) -> &'static str {
        match self {
            Self::Synced => "synced",
            Self::Failed => "failed",
            Self::Overdue => "overdue",
            Self::Outdated => "outdated",
            Self::Edited => "edited",
        }
    }
}

impl ListedSecret {
    fn note(&mut self, verdict: Verdict, finding: impl Into<String>) {
        self.note_as(verdict, verdict != Verdict::Unknown, Standing::of(verdict, true), finding);
    }

    fn note_as(&mut self, verdict: Verdict, certain: bool, standing: Standing, finding: impl Into<String>) {
        let row = &mut self.row;
        (row.verdict, row.certain) = (row.verdict, row.certain).max((verdict, certain));
        row.findings.push(finding.into());
        self.standing = self.standing.max(Some(standing));
    }

    /// Returns `None` without an ExternalSecret.
    fn check_sync(
        &mut self,
        inventory: &Inventory,
        key: &ObjectKey,
        secret: Option<&Outline>,
    ) -> Option<SyncState> {
        let mut sync = None;
        for external in inventory.writers(key) {
            let source = &external.source;
            let problems = [
                (!source.ready, SyncState::Failed, "failed to sync"),
                (external.is_overdue(inventory.now), SyncState::Overdue, "is overdue"),
                (source.outdated, SyncState::Outdated, "was changed after its last sync"),
                (external.is_frozen(), SyncState::Outdated, "has other values than its immutable Secret"),
                (external.was_edited(secret), SyncState::Edited, "wrote other data"),
            ];
            match problems.into_iter().find(|(applies, ..)| *applies) {
                Some((_, state, problem)) => {
                    sync = Some(state);
                    self.note(Verdict::Stale, format!("{} {problem}", external.object));
                }
                None => {
                    sync = sync.or(Some(SyncState::Synced));
                    if external.may_hide_edit(secret) {
                        let finding = format!(
                            "changed since {} merged into it; its values were not checked",
                            external.object
                        );
                        self.note(Verdict::Current, finding);
                    }
                }
            }
        }
        if sync.is_none() && secret.is_some_and(|secret| secret.edited.is_some()) {
            self.note(Verdict::Unknown, "its ExternalSecret is gone or cannot be listed");
        }
        sync
    }

    pub(crate) fn note_lag(&mut self, lag: &Lag) {
        if ["", SyncState::Synced.name()].contains(&self.row.sync) {
            self.row.sync = SyncState::Outdated.name();
        }
        match lag {
            Lag::Older(source) => {
                self.note_as(
                    Verdict::Stale,
                    false,
                    Standing::PossiblyStale,
                    format!("it mirrors {source}, which may have changed since"),
                );
            }
            Lag::Orphaned(source) => {
                self.note(Verdict::Unknown, format!("it mirrors {source}, which does not exist"))
            }
        }
    }

    /// The pods that are `behind` their template count as unknown, unless they have a verdict of their own.
    fn check_pods(
        &mut self,
        evaluator: &Evaluator<'_, '_>,
        mut behind: BTreeSet<&str>,
        records: &Records,
        inventory: &Inventory,
        options: &Options,
    ) {
        // The number of pods and whether all are certain, by standing, verdict and the label of their health.
        let mut groups = BTreeMap::new();
        for uses in evaluator.uses.chunk_by(|one, other| one.0.name == other.0.name) {
            let holders = Vec::from_iter(uses.iter().map(|(pod, usage)| evaluator.infer(pod, usage)));
            let is_failing = holders.iter().any(|it| it.is_failing(inventory, options));
            let workload = &uses[0].0.workload;
            let restart = under_way::restart_of(&records.under_way, workload)
                .max(records.queued.get(workload).copied());
            let holders =
                holders.into_iter().map(|it| it.with_mark(inventory).with_health(inventory, options));
            let rated = holders.map(|it| (it.standing(restart), it.consumer));
            let Some((standing, worst)) =
                rated.max_by_key(|(standing, it)| (it.verdict, *standing, it.certain))
            else {
                continue;
            };
            if worst.verdict == Verdict::Current && behind.contains(worst.pod.as_str()) {
                continue;
            }
            behind.remove(worst.pod.as_str());
            self.row.pods += 1;
            self.row.stale_pods += usize::from(worst.verdict == Verdict::Stale);
            self.row.unknown_pods += usize::from(worst.verdict == Verdict::Unknown);
            match (worst.verdict, standing) {
                _ if is_failing => self.failing_pods += 1,
                (Verdict::Unknown, _) if worst.is_unhealthy() => self.unready_pods += 1,
                (Verdict::Unknown, Standing::InProgress) => self.updating_pods += 1,
                (_, Standing::InProgress) => self.restarting_pods += 1,
                (_, Standing::PossiblyStale) => self.possibly_stale_pods += 1,
                _ => {}
            }
            let standing = if is_failing { Standing::Stale } else { standing };
            let is_noted = worst.state == State::Missing && self.row.verdict == Verdict::Stale;
            if worst.verdict != Verdict::Current && !is_noted {
                let health = is_failing.then_some("failing").or(worst.is_unhealthy().then(|| worst.label()));
                let group = groups.entry((Reverse(standing), worst.verdict, health)).or_insert((0, true));
                *group = (group.0 + 1, group.1 && worst.certain);
            }
        }
        self.row.pods += behind.len();
        self.row.unknown_pods += behind.len();
        for ((Reverse(standing), verdict, health), (number, certain)) in groups {
            let certain = certain && verdict == Verdict::Stale;
            let label = health.unwrap_or(standing.label());
            self.note_as(verdict, certain, standing, format!("{} {label}", count(number, "pod")));
        }
    }
}

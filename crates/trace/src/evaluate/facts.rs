//! The typed evidence about one Secret, and the one place where it becomes a report. Pure.
//!
//! The report types describe objects and kinds as strings. Decisions use the types here instead.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use coffer_inventory::consumers::starts::{self, PodStart};
use coffer_inventory::consumers::{Consumer, Holder};
use coffer_inventory::external::{External, Source};
use coffer_inventory::input::{Input, InputKind};
use coffer_inventory::list::Search;
use coffer_inventory::pod::Pod;
use coffer_inventory::pod::uses::UseKind;
use coffer_inventory::references::{Referrer, Usage};
use coffer_inventory::secret::{Owner, Subject, Timeline};
use coffer_inventory::verdict::Verdict;
use coffer_model::ObjectRef;
use coffer_model::annotations::rotation::Rotation;
use coffer_restart::Action;
use coffer_restart::advice::Decision;
use serde::Serialize;

use super::under_way::{self, UnderWay};
use crate::csi::Mount;
use crate::output::standing::{Outlook, Standing};
use crate::output::summary::{OLD_VALUE_NOT_FOUND, Summary};
use crate::output::waiver::Waiver;
use crate::output::{AtRest, Finding, Life, SecretFacts, Severity, Workload};
use crate::search::copies::values::ValueSearch;
use crate::search::copies::{OtherCopy, TracedCopy};
use crate::search::holders::Match;
use crate::search::holders::unchecked::{Acknowledged, UncheckedHolder};
use crate::search::losses::Loss;
use crate::search::owner::{OwnerCondition, OwnerStatus};
use crate::search::vacancy::Vacancy;

/// Everything that was gathered about one Secret.
#[derive(Default)]
pub(crate) struct Facts<'a> {
    pub(crate) secret: Option<SecretFacts>,
    /// Whether the Secret does not exist, and no pod or other object needs it.
    pub(crate) dispensable: bool,
    pub(crate) owner: Option<Owner>,
    /// The status of an owner that is a custom resource other than an ExternalSecret, if it could be read.
    pub(crate) owner_status: Option<OwnerStatus>,
    /// The ExternalSecrets that write the Secret, its owner first.
    pub(crate) sources: Vec<(&'a External, Source)>,
    pub(crate) at_rest: AtRest,
    pub(crate) holders: Vec<Holder<'a>>,
    /// `KIND/NAME` of the workloads that were failing before a rotation. They neither delay it nor prove that its
    /// value works.
    pub(crate) broken: BTreeSet<String>,
    /// The restart decision for each workload of `holders`, sorted by workload.
    pub(crate) decisions: Vec<Decision<'a>>,
    pub(crate) under_way: Vec<UnderWay>,
    pub(crate) vacancies: Vec<Vacancy<'a>>,
    /// Whether the Secret is examined as a copy, for the report on another Secret.
    pub(crate) is_copy: bool,
    /// The keys whose last change has lost all or part of their value.
    pub(crate) losses: BTreeMap<String, Loss>,
    pub(crate) referrers: Vec<Referrer<'a>>,
    /// The references that a search of arbitrary fields has found, as opposed to those in fields with a known meaning.
    pub(crate) matches: Vec<Match>,
    pub(crate) acknowledged: Acknowledged,
    pub(crate) unchecked: Vec<UncheckedHolder>,
    /// In a rotation, whether a deployment tool such as Flux writes the Secret's values into other objects.
    pub(crate) is_rendered: bool,
    /// The objects that have an old value only where normally nothing reads it, such as in their status.
    pub(crate) records: Vec<Match>,
    pub(crate) copies: Vec<OtherCopy>,
    /// If this Secret is copied from another one that is not known to be current, the verdict on that and its reason.
    pub(crate) origin: Option<(Verdict, String)>,
    /// The list requests of the searches for references and copies.
    pub(crate) searched_widely: Vec<Search>,
    pub(crate) searched: Vec<Search>,
    /// The parts that could not be checked while the facts were gathered, as phrases for the report.
    pub(crate) not_checked: Vec<String>,
    /// Whether an old value from `--old-value-file` has been found nowhere, which may mean that the file is wrong.
    pub(crate) has_unfound_value: bool,
    /// Whether the caller has requested that the values in containers be read, even if none could be.
    pub(crate) verify: bool,
}

impl Facts<'_> {
    pub(crate) fn was_broken(&self, pod: &Pod) -> bool {
        self.broken.contains(&pod.workload.to_string())
    }

    /// Whether a restart would help `workload`, and which command does it.
    pub(crate) fn decision_on(&self, workload: &ObjectRef) -> Option<&Decision<'_>> {
        let index = self.decisions.binary_search_by(|it| it.workload.cmp(workload)).ok()?;
        Some(&self.decisions[index])
    }

    /// Returns `InProgress` if the stale pods of `workload` are being replaced or wait for their turn, and `Stale` if
    /// their restart is withheld. In both cases, nobody is advised to restart it.
    pub(crate) fn restart_of(&self, workload: &ObjectRef) -> Option<Standing> {
        let is_rolling = |it: &Decision<'_>| it.action == Action::InProgress && it.obstacle.is_none();
        under_way::restart_of(&self.under_way, workload)
            .or_else(|| is_rolling(self.decision_on(workload)?).then_some(Standing::InProgress))
    }
}

/// The result of evaluating the [`Facts`].
#[derive(Default)]
pub(crate) struct Conclusion {
    pub(crate) standing: Standing,
    pub(crate) finding_standings: Vec<Standing>,
    pub(crate) findings: Vec<Finding>,
    pub(crate) details: Vec<FindingDetail>,
    pub(crate) outlooks: Vec<Outlook>,
    pub(crate) copies: Vec<TracedCopy>,
    pub(crate) not_checked: Vec<String>,
    pub(crate) has_unread_source: bool,
    pub(crate) verdict: Verdict,
    pub(crate) result: String,
}

/// Typed facts about a [`Finding`], so that a caller need not parse its message.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct FindingDetail {
    /// What the finding is about.
    pub kind: FindingKind,
    /// What a person can give to `--acknowledge` so that the finding no longer blocks `--wait`, if anything.
    #[serde(skip)]
    pub waiver: Option<Waiver>,
}

/// The kinds of finding that reports display specially.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum FindingKind {
    /// The finding repeats an item of [`Trace::under_way`] that needs a person.
    StuckChange,
    /// A pod holds an older value, or may.
    OldValue,
    /// Any other finding.
    #[default]
    Other,
}

/// The report on one Secret or ConfigMap: a [`Life`], and the typed facts for which that has no field.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct Trace {
    /// The kind of the traced object.
    pub kind: InputKind,
    /// The part of the report that the JSON output documents.
    #[serde(flatten)]
    pub life: Life,
    /// Whether a person has to act.
    pub standing: Standing,
    /// How urgent each item of `life.findings` is. A mere warning has `Current`.
    #[serde(rename = "findingStandings")]
    pub finding_standings: Vec<Standing>,
    /// For each item of `life.findings`, whether it will end without a person.
    #[serde(skip)]
    pub outlooks: Vec<Outlook>,
    /// The typed facts about each item of `life.findings`.
    #[serde(rename = "findingDetails")]
    pub details: Vec<FindingDetail>,
    /// The start of `life.summary`, without the parts that were not checked.
    pub result: String,
    /// The unfinished rotations and restarts that concern the traced object.
    #[serde(rename = "underWay")]
    pub under_way: Vec<UnderWay>,
    /// When each unfinished pod that uses the Secret started, ordered by the pod's name.
    pub starts: Vec<PodStart>,
    /// The conditions of `life.owner`, if that is a custom resource other than an ExternalSecret.
    #[serde(rename = "ownerConditions")]
    pub owner_conditions: Vec<OwnerCondition>,
    /// The objects that may hold the value, and that trace cannot evaluate.
    #[serde(rename = "uncheckedHolders")]
    pub unchecked_holders: Vec<UncheckedHolder>,
    /// When the Secret's first credential expires unless it is renewed, in RFC 3339, or "".
    #[serde(rename = "credentialExpires")]
    pub credential_expires: String,
    /// The latest rotation of each ExternalSecret that keeps a rotation record in a companion Secret.
    pub rotations: Vec<Rotation>,
    /// Whether no pod has tried the value (see `is_in_use`), and the pod template of a workload without a working pod
    /// names the Secret.
    #[serde(skip)]
    pub is_untried: bool,
    /// Whether a pod has tried the new value: it uses a changed key, and has either succeeded since the change or is
    /// running outside a Job.
    #[serde(skip)]
    pub is_in_use: bool,
    /// For each use that is not current, the Unix times between which its pod has read the Secret. `None` unless all
    /// of them are stale variables, because a file can have been read at any time.
    #[serde(skip)]
    pub stale_reads: Option<Vec<RangeInclusive<i64>>>,
    /// For each item of `life.copies`, the facts about that copy in a form that needs no parsing.
    #[serde(skip)]
    pub copies: Vec<TracedCopy>,
    /// Whether a deployment tool such as Flux writes the Secret's values into other objects. Only a trace for a
    /// rotation sets it.
    #[serde(skip)]
    pub is_rendered: bool,
    /// The kind of each item of `life.consumers`.
    #[serde(skip)]
    kinds: Vec<UseKind>,
    #[serde(skip)]
    verify: bool,
    /// Whether the Secret has a source whose value was not compared with it.
    #[serde(skip)]
    pub(crate) has_unread_source: bool,
    /// Whether an old value from `--old-value-file` has been found nowhere, which may mean that the file is wrong.
    #[serde(skip)]
    pub(super) has_unfound_value: bool,
}

impl Trace {
    /// Builds the report on a Secret or ConfigMap from the gathered `facts` and the `conclusion` drawn from them. It
    /// judges nothing itself, and mostly moves their fields into place.
    pub(crate) fn new(
        Subject { kind, key, secret, timeline, .. }: &Subject,
        facts: Facts<'_>,
        conclusion: Conclusion,
    ) -> Self {
        let Conclusion {
            findings,
            finding_standings,
            outlooks,
            details,
            copies,
            not_checked,
            has_unread_source,
            verdict,
            standing,
            result,
        } = conclusion;

        // Derive what has to borrow the facts, before they are moved into the report.
        let summary = Summary::new(&result, &not_checked).to_string();
        let restarts = Vec::from_iter(facts.decisions.iter().map(|it| facts.restart_of(it.workload)));
        let lines = |severity: Severity| {
            findings.iter().filter(|it| it.severity == severity).map(ToString::to_string).collect()
        };
        // `holders` are the uses by pods, and `kinds` says of each whether it is a variable, a volume and so on.
        let kinds = facts.holders.iter().map(|holder| holder.kind).collect();
        let starts = starts::of(&facts.holders);
        let stale_reads = starts::stale_reads(&facts.holders);
        // Whether pods have tried the latest value.
        let Adoption { is_in_use, is_untried } = Adoption::of(&facts, timeline.as_ref());

        let mut sources = facts.sources.into_iter().map(|(_, source)| source);
        // `Life` is the part of the report that is documented and printed. `sources` are the ExternalSecrets that write
        // the Secret, `vacancies` the workloads that lack pods with it, and `searched` the list requests that were
        // sent.
        #[expect(deprecated, reason = "released fields stay filled")]
        let life = Life {
            namespace: key.namespace.clone(),
            name: key.name.clone(),
            secret: facts.secret,
            source: sources.next(),
            other_sources: sources.collect(),
            owner: facts.owner.map(|owner| owner.object.to_string()).unwrap_or_default(),
            at_rest: facts.at_rest,
            consumers: facts.holders.into_iter().map(|holder| holder.consumer).collect(),
            broken: lines(Severity::Problem),
            undetermined: lines(Severity::Undetermined),
            warnings: lines(Severity::Warning),
            findings,
            not_checked,
            workloads: workloads(facts.decisions, restarts, &facts.vacancies),
            references: facts
                .referrers
                .iter()
                .map(Into::into)
                .chain(facts.matches.iter().map(Into::into))
                .collect(),
            copies: facts.copies.into_iter().map(Into::into).collect(),
            searched: [facts.searched, facts.searched_widely].concat(),
            verdict,
            summary,
        };

        // Add the facts for which `Life` has no field. A standing says how urgently a person is needed, an outlook
        // whether a finding will end by itself, and `under_way` has the unfinished rotations and restarts.
        let owner_conditions = facts.owner_status.map(|status| status.conditions).unwrap_or_default();
        let lifetimes = secret.as_ref().map(|secret| &secret.lifetimes);
        Self {
            kind: *kind,
            standing,
            finding_standings,
            outlooks,
            details,
            result,
            has_unread_source,
            under_way: facts.under_way,
            stale_reads,
            copies,
            is_rendered: facts.is_rendered,
            is_untried,
            is_in_use,
            credential_expires: lifetimes
                .and_then(|it| it.expires)
                .map(coffer_inventory::text::time)
                .unwrap_or_default(),
            rotations: lifetimes.iter().flat_map(|it| &it.companions).map(|it| it.rotation.clone()).collect(),
            life,
            starts,
            owner_conditions,
            unchecked_holders: facts.unchecked,
            kinds,
            verify: facts.verify,
            has_unfound_value: facts.has_unfound_value,
        }
    }

    /// Hides the names of keys that contain a searched value, in every field that can quote one.
    pub(crate) fn concealed(mut self, search: Option<&ValueSearch>) -> Self {
        let Some(search) = search else { return self };
        let life = &mut self.life;

        #[expect(deprecated, reason = "released fields stay filled")]
        let lists = [&mut life.broken, &mut life.undetermined, &mut life.warnings, &mut life.not_checked];
        let mut texts =
            Vec::from_iter(lists.into_iter().flatten().chain([&mut life.summary, &mut self.result]));
        texts.extend(life.findings.iter_mut().flat_map(|it| [&mut it.message, &mut it.fix]));
        texts.extend(life.references.iter_mut().flat_map(|it| [&mut it.usage, &mut it.missing]));
        texts.extend(self.details.iter_mut().filter_map(|it| Some(&mut it.waiver.as_mut()?.name)));
        texts.extend(self.under_way.iter_mut().flat_map(|it| [&mut it.message, &mut it.obstacle]));
        texts.extend(self.unchecked_holders.iter_mut().map(|it| &mut it.usage));
        for copy in &mut life.copies {
            texts.extend(copy.keys.iter_mut().chain([&mut copy.message, &mut copy.fix]));
        }
        for Consumer { keys, message, place, path, .. } in &mut life.consumers {
            texts.extend(keys.iter_mut().chain([message, place, path]));
        }
        for source in life.source.iter_mut().chain(&mut life.other_sources) {
            texts.extend(&mut source.differing_keys);
            texts.extend([&mut source.message, &mut source.evidence, &mut source.not_asked]);
            texts.extend(source.entries.iter_mut().flat_map(|it| [&mut it.key, &mut it.remote]));
        }
        search.conceal(texts);

        if let Some(SecretFacts { keys, changed, .. }) = &mut life.secret {
            let mut times = Vec::from_iter(std::mem::take(changed));
            search.conceal(keys.iter_mut().chain(times.iter_mut().map(|(key, _)| key)));
            changed.extend(times);
        }
        self
    }

    /// Returns the kind and name of the traced object.
    pub fn input(&self) -> Input {
        Input::new(self.kind, &self.life.name)
    }

    /// Returns the consumers whose use of the Secret has this `kind`, such as a variable or a file.
    pub fn consumers_of(&self, kind: UseKind) -> impl Iterator<Item = &Consumer> {
        let consumers = self.life.consumers.iter().zip(&self.kinds);
        consumers.filter(move |(_, found)| **found == kind).map(|(consumer, _)| consumer)
    }

    /// Whether `--verify`, which reads the values in containers, could settle a doubt: a consumer is unknown or
    /// possibly stale, no change is under way, and it was not requested yet.
    pub fn needs_verification(&self) -> bool {
        let is_open = |it: &Consumer| !it.certain && it.verdict != Verdict::Current && !it.is_unhealthy();
        let is_changing = self.under_way.iter().any(UnderWay::is_unfinished);
        !self.verify && !is_changing && self.life.consumers.iter().any(is_open)
    }
}

/// Whether pods have tried a Secret's latest value. See [`Trace::is_in_use`] and [`Trace::is_untried`].
struct Adoption {
    is_in_use: bool,
    is_untried: bool,
}

impl Adoption {
    fn of(facts: &Facts<'_>, timeline: Option<&Timeline>) -> Self {
        let changed = timeline.and_then(|it| it.last_change());
        let has_tried = |holder: &Holder<'_>| {
            let pod = holder.pod;
            // A running Job may be retrying its login, or may not have reached it yet.
            let is_serving = !(pod.finished || pod.terminating || pod.is_batch() || facts.was_broken(pod));
            let has_succeeded_since = pod.succeeded && changed < Some(pod.created);
            is_serving && pod.health.has_images() || has_succeeded_since
        };

        let rotated = Vec::from_iter(timeline.iter().flat_map(|it| it.proven_changes()).map(|(key, _)| key));
        let uses_changed_key = |holder: &Holder<'_>| {
            rotated.is_empty() || holder.consumer.keys.iter().any(|key| rotated.contains(&key))
        };
        let is_in_use = facts.holders.iter().any(|it| has_tried(it) && uses_changed_key(it));

        let is_idle = |workload: &ObjectRef| {
            let mut pods = facts.holders.iter().filter(|it| has_tried(it)).map(|it| it.pod);
            !pods.any(|pod| pod.workload == *workload || pod.deployment.as_ref() == Some(workload))
        };
        let is_idle_template = |referrer: &Referrer<'_>| {
            matches!(referrer.usage, Usage::PodTemplate(..)) && is_idle(referrer.object)
        };
        Self { is_in_use, is_untried: !is_in_use && facts.referrers.iter().any(is_idle_template) }
    }
}

/// Wraps a report that has only the documented fields. The fields that cannot be derived from those stay empty.
impl From<Life> for Trace {
    fn from(life: Life) -> Self {
        use UseKind::{File, PullCredential, SubPath, VolumeCredential};
        let kind = |it: &Consumer| {
            [File, SubPath, PullCredential, VolumeCredential].into_iter().find(|kind| kind.name() == it.kind)
        };
        let kinds = life.consumers.iter().map(|it| kind(it).unwrap_or(UseKind::Environment)).collect();
        let finding_standings = life.findings.iter().map(|it| it.severity.into()).collect();

        // A `Life` has only the sentences.
        let waivers = life.findings.iter().map(|it| Waiver::from_flag(&it.fix));
        let details = waivers.map(|waiver| FindingDetail { waiver, ..FindingDetail::default() }).collect();
        let has_unfound_value = life.findings.iter().any(|it| it.message.starts_with(OLD_VALUE_NOT_FOUND));
        Self {
            standing: Standing::of(life.verdict, true),
            finding_standings,
            details,
            result: life.summary.trim_end_matches('.').to_owned(),
            has_unfound_value,
            life,
            kinds,
            ..Self::default()
        }
    }
}

/// Builds the report's list of workloads, including the `vacancies`, which lack pods. `restarts` has the state of the
/// pending restart, if any, for each of the `decisions`.
fn workloads(
    decisions: Vec<Decision<'_>>,
    restarts: Vec<Option<Standing>>,
    vacancies: &[Vacancy<'_>],
) -> Vec<Workload> {
    let mut all = BTreeMap::new();
    for (decision, restart) in decisions.into_iter().zip(restarts) {
        let listed: &mut Workload = all.entry(decision.workload).or_insert(decision.into());
        if let Some(restart) = restart {
            listed.fix.clear();
            listed.restarting = restart == Standing::InProgress && listed.verdict != Verdict::Current;
        }
    }

    for Vacancy { workload, .. } in vacancies {
        let listed = all
            .entry(*workload)
            .or_insert_with(|| Workload { name: workload.to_string(), ..Workload::default() });
        listed.verdict = listed.verdict.max(Verdict::Unknown);
    }
    all.into_values().collect()
}

/// The reports on several Secrets and ConfigMaps.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Traces {
    /// The worst verdict, or current if there are no Secrets.
    pub verdict: Verdict,
    /// One report for each Secret and ConfigMap.
    pub items: Vec<Trace>,
    /// The values that the traced workloads mount without a Secret.
    #[serde(rename = "csiMounts", skip_serializing_if = "Vec::is_empty")]
    pub csi_mounts: Vec<Mount>,
}

impl Traces {
    pub(crate) fn new(items: Vec<Trace>) -> Self {
        let verdict = items.iter().map(|it| it.life.verdict).max().unwrap_or(Verdict::Current);
        Self { verdict, items, csi_mounts: Vec::new() }
    }

    /// Adds the verdicts on the volumes of the Secrets Store CSI driver, which count towards the overall verdict.
    pub fn add_csi_mounts(&mut self, mounts: Vec<Mount>) {
        self.verdict = mounts.iter().map(|it| it.verdict).fold(self.verdict, Verdict::max);
        self.csi_mounts.extend(mounts);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::absent_secret;

    #[test]
    fn verification_is_not_suggested_once_it_was_requested() {
        for verify in [false, true] {
            let conclusion = Conclusion::default();
            let mut trace = Trace::new(&absent_secret(), Facts { verify, ..Facts::default() }, conclusion);
            trace.life.consumers.push(Consumer {
                verdict: Verdict::Unknown,
                certain: false,
                ..Consumer::default()
            });
            assert_eq!(trace.needs_verification(), !verify);
        }
    }
}

//! The typed evidence about one Secret, and the one place where it becomes a report. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use coffer_inventory::consumers::starts::{self, PodStart};
use coffer_inventory::consumers::{Consumer, Holder};
use coffer_inventory::external::{External, Source};
use coffer_inventory::input::{Input, InputKind};
use coffer_inventory::list::Search;
use coffer_inventory::pod::Pod;
use coffer_inventory::pod::uses::UseKind;
use coffer_inventory::references::{Reference, Referrer, Usage};
use coffer_inventory::secret::{Owner, Subject, Timeline};
use coffer_inventory::verdict::{Evidence, State, Verdict};
use coffer_model::ObjectRef;
use coffer_model::annotations::rotation::Rotation;
use coffer_restart::Action;
use coffer_restart::advice::Decision;
use serde::Serialize;

use super::under_way::{self, UnderWay};
use crate::csi::Mount;
use crate::output::finding::{self, Finding, Severity};
use crate::output::standing::Standing;
use crate::output::summary::Summary;
use crate::output::{AtRest, SecretFacts, ValueCopy, Workload};
use crate::search::copies::OtherCopy;
use crate::search::copies::isolation::HiddenCopies;
use crate::search::copies::values::ValueSearch;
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
    pub(crate) hidden_copies: HiddenCopies,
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
    pub(crate) findings: Vec<Finding>,
    pub(crate) not_checked: Vec<String>,
    pub(crate) has_unread_source: bool,
    pub(crate) verdict: Verdict,
    pub(crate) result: String,
}

/// The report on one Secret or ConfigMap, from its source to its consumers. It contains no value, and no digest of one.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Trace {
    /// The kind of the traced object.
    pub kind: InputKind,
    /// The Secret's namespace.
    pub namespace: String,
    /// The Secret's name.
    pub name: String,
    /// The Secret's metadata, or `None` if it does not exist.
    pub secret: Option<SecretFacts>,
    /// The ExternalSecret that writes it, if one was found.
    pub source: Option<Source>,
    /// Further ExternalSecrets that write it.
    pub other_sources: Vec<Source>,
    /// `KIND/NAME` of the object that manages it, or "".
    pub owner: String,
    /// Encryption of the stored copy.
    pub at_rest: AtRest,
    /// Each use by a pod.
    pub consumers: Vec<Consumer>,
    /// Everything that needs attention, from source to consumer.
    #[serde(flatten, serialize_with = "finding::serialize_for_report")]
    pub findings: Vec<Finding>,
    /// The parts that were not checked.
    pub not_checked: Vec<String>,
    /// The consuming pods, by controller.
    pub workloads: Vec<Workload>,
    /// The objects other than pods that refer to the Secret.
    pub references: Vec<Reference>,
    /// Other locations of the Secret's values.
    pub copies: Vec<ValueCopy>,
    /// The list requests that the report is based on, each with whether it succeeded.
    pub searched: Vec<Search>,
    /// Stale if a finding is a problem, otherwise unknown if one is undetermined.
    pub verdict: Verdict,
    /// The result in one line.
    pub summary: String,
    /// Whether a person has to act.
    pub standing: Standing,
    /// The start of `summary`, without the parts that were not checked.
    pub result: String,
    /// The unfinished rotations and restarts that concern the traced object.
    pub under_way: Vec<UnderWay>,
    /// When each unfinished pod that uses the Secret started, ordered by the pod's name.
    pub starts: Vec<PodStart>,
    /// The conditions of `owner`, if that is a custom resource other than an ExternalSecret.
    pub owner_conditions: Vec<OwnerCondition>,
    /// The objects that may hold the value, and that trace cannot evaluate.
    pub unchecked_holders: Vec<UncheckedHolder>,
    /// When the Secret's first credential expires unless it is renewed, in RFC 3339, or "".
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
    /// Whether a deployment tool such as Flux writes the Secret's values into other objects. Only a trace for a
    /// rotation sets it.
    #[serde(skip)]
    pub is_rendered: bool,
    /// For an isolated namespace, the objects elsewhere that have a whole value. They do not count towards `verdict`.
    #[serde(skip)]
    pub hidden_copies: HiddenCopies,
    #[serde(skip)]
    pub(crate) verify: bool,
    /// Whether the Secret has a source whose value was not compared with it.
    #[serde(skip)]
    pub(crate) has_unread_source: bool,
    /// Whether an old value from `--old-value-file` has been found nowhere, which may mean that the file is wrong.
    #[serde(skip)]
    pub(crate) has_unfound_value: bool,
}

impl Trace {
    /// Builds the report on a Secret or ConfigMap from the gathered `facts` and the `conclusion` drawn from them. It
    /// judges nothing itself, and mostly moves their fields into place.
    pub(crate) fn new(
        Subject { kind, key, secret, timeline, .. }: &Subject,
        facts: Facts<'_>,
        conclusion: Conclusion,
    ) -> Self {
        let Conclusion { findings, not_checked, has_unread_source, verdict, standing, result } = conclusion;

        // Derive what has to borrow the facts, before they are moved into the report.
        let summary = Summary::new(&result, &not_checked).to_string();
        let restarts = Vec::from_iter(facts.decisions.iter().map(|it| facts.restart_of(it.workload)));
        let starts = starts::of(&facts.holders);
        let stale_reads = starts::stale_reads(&facts.holders);
        // Whether pods have tried the latest value.
        let Adoption { is_in_use, is_untried } = Adoption::of(&facts, timeline.as_ref());

        let mut sources = facts.sources.into_iter().map(|(_, source)| source);
        let owner_conditions = facts.owner_status.map(|status| status.conditions).unwrap_or_default();
        let lifetimes = secret.as_ref().map(|secret| &secret.lifetimes);
        Self {
            namespace: key.namespace.clone(),
            name: key.name.clone(),
            secret: facts.secret,
            source: sources.next(),
            other_sources: sources.collect(),
            owner: facts.owner.map(|owner| owner.object.to_string()).unwrap_or_default(),
            at_rest: facts.at_rest,
            consumers: facts.holders.into_iter().map(|holder| holder.consumer).collect(),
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
            kind: *kind,
            standing,
            result,
            has_unread_source,
            under_way: facts.under_way,
            stale_reads,
            is_rendered: facts.is_rendered,
            hidden_copies: facts.hidden_copies,
            is_untried,
            is_in_use,
            credential_expires: lifetimes
                .and_then(|it| it.expires)
                .map(coffer_inventory::text::time)
                .unwrap_or_default(),
            rotations: lifetimes.iter().flat_map(|it| &it.companions).map(|it| it.rotation.clone()).collect(),
            starts,
            owner_conditions,
            unchecked_holders: facts.unchecked,
            verify: facts.verify,
            has_unfound_value: facts.has_unfound_value,
        }
    }

    /// Hides the names of keys that contain a searched value, in every field that can quote one.
    pub(crate) fn concealed(mut self, search: Option<&ValueSearch>) -> Self {
        let Some(search) = search else { return self };

        let mut texts =
            Vec::from_iter(self.not_checked.iter_mut().chain([&mut self.summary, &mut self.result]));
        for Finding { message, fix, waiver, .. } in &mut self.findings {
            texts.extend([message, fix].into_iter().chain(waiver.as_mut().map(|it| &mut it.name)));
        }
        texts.extend(self.references.iter_mut().flat_map(|it| [&mut it.usage, &mut it.missing]));
        texts.extend(self.under_way.iter_mut().flat_map(|it| [&mut it.message, &mut it.obstacle]));
        texts.extend(self.unchecked_holders.iter_mut().map(|it| &mut it.usage));
        for copy in &mut self.copies {
            texts.extend(copy.keys.iter_mut().chain([&mut copy.message, &mut copy.fix]));
        }
        for Consumer { keys, message, place, path, .. } in &mut self.consumers {
            texts.extend(keys.iter_mut().chain([message, place, path]));
        }
        for source in self.source.iter_mut().chain(&mut self.other_sources) {
            texts.extend(&mut source.differing_keys);
            texts.extend([&mut source.message, &mut source.evidence, &mut source.not_asked]);
            texts.extend(source.entries.iter_mut().flat_map(|it| [&mut it.key, &mut it.remote]));
        }
        search.conceal(texts);

        if let Some(SecretFacts { keys, changed, .. }) = &mut self.secret {
            let mut times = Vec::from_iter(std::mem::take(changed));
            search.conceal(keys.iter_mut().chain(times.iter_mut().map(|(key, _)| key)));
            changed.extend(times);
        }
        self
    }

    /// Every ExternalSecret that writes the Secret.
    pub fn sources(&self) -> impl Iterator<Item = &Source> {
        self.source.iter().chain(&self.other_sources)
    }

    /// The findings of one severity, from source to consumer.
    pub fn findings_of(&self, severity: Severity) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(move |finding| finding.severity == severity)
    }

    /// The first problem, or else the first undetermined check.
    pub(crate) fn obstacle(&self) -> Option<&Finding> {
        self.findings_of(Severity::Problem).chain(self.findings_of(Severity::Undetermined)).next()
    }

    /// Returns the kind and name of the traced object.
    pub fn input(&self) -> Input {
        Input::new(self.kind, &self.name)
    }

    /// Returns the consumers whose use of the Secret has this `kind`, such as a variable or a file.
    pub fn consumers_of(&self, kind: UseKind) -> impl Iterator<Item = &Consumer> {
        self.consumers.iter().filter(move |consumer| consumer.kind == kind)
    }

    /// [`Consumer::label`], or "in progress" for a use that a restart or the kubelet is about to update.
    pub fn label_of(&self, consumer: &Consumer) -> &'static str {
        if self.is_updating(consumer) { Standing::InProgress.label() } else { consumer.label() }
    }

    /// Whether a restart or the kubelet is about to give `consumer` the current value.
    pub fn is_updating(&self, consumer: &Consumer) -> bool {
        match consumer.state {
            State::Stale => self.workloads.iter().any(|it| it.restarting && it.name == consumer.workload),
            state => state == State::Unknown && consumer.evidence == Evidence::SyncPeriod,
        }
    }

    /// Whether `--verify`, which reads the values in containers, could settle a doubt: a consumer is unknown or
    /// possibly stale, no change is under way, and it was not requested yet.
    pub fn needs_verification(&self) -> bool {
        let is_open = |it: &Consumer| !it.certain && it.verdict != Verdict::Current && !it.is_unhealthy();
        let is_changing = self.under_way.iter().any(UnderWay::is_unfinished);
        !self.verify && !is_changing && self.consumers.iter().any(is_open)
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
        let verdict = items.iter().map(|it| it.verdict).max().unwrap_or(Verdict::Current);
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
            trace.consumers.push(Consumer {
                verdict: Verdict::Unknown,
                certain: false,
                ..Consumer::default()
            });
            assert_eq!(trace.needs_verification(), !verify);
        }
    }
}

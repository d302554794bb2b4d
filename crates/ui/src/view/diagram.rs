//! The state of each object on the way from the store to the pods.
//!
//! Whether an object works is kept apart from whether it has the current value. A verdict is the worse of the two, so
//! it cannot show which workload has halted a change, and which ones that halt protects.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use coffer_inventory::consumers::Consumer;
use coffer_inventory::external::Source;
use coffer_inventory::verdict::{Evidence, State, Verdict};
use coffer_trace::{AtRest, ChangeKind, FindingKind, Part, Severity, Standing, Trace};
use serde::Serialize;

use super::{Badge, Tone};

/// One object of the diagram.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Link<'a> {
    part: Part,
    /// `KIND/NAME`; for a pod its name, and for the stored copy "".
    object: String,
    /// The ExternalSecret of a store, the workload of a pod, or "".
    parent: &'a str,
    /// The more urgent of `value` and `health`.
    #[serde(flatten)]
    badge: Badge,
    value: Badge,
    /// The symptom of an object that does not work.
    health: Option<Badge>,
    /// Whether it is a workload that should have pods, and has none.
    is_vacant: bool,
    #[serde(skip)]
    certainty: Certainty,
}

/// How a current value is known, from the least to the most doubtful.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Certainty {
    Unused,
    #[default]
    Proven,
    Presumed,
}

impl Certainty {
    fn of(consumer: &Consumer) -> Self {
        match consumer.certain {
            _ if consumer.is_unused() => Self::Unused,
            true => Self::Proven,
            false => Self::Presumed,
        }
    }
}

impl<'a> Link<'a> {
    fn new(part: Part, object: &str, parent: &'a str, value: Badge, health: Option<Badge>) -> Self {
        let badge = health.filter(|it| value.tone <= it.tone).unwrap_or(value);
        Self { part, object: object.to_owned(), parent, badge, value, health, ..Self::default() }
    }
}

pub(super) struct Diagram<'a>(pub(super) &'a Trace);

impl<'a> Diagram<'a> {
    /// The stores, ExternalSecrets, the Secret, its stored copy, the workloads and the pods. The last two are ordered
    /// from the most urgent.
    pub(super) fn links(&self) -> Vec<Link<'a>> {
        let trace = self.0;
        let mut links = self.writers();
        let failure = self.has_value_failed().then_some(Tone::Stale.badge("value failed"));
        links.push(Link::new(Part::Secret, &format!("Secret/{}", trace.name), "", self.secret(), failure));
        links.push(Link::new(Part::AtRest, "", "", at_rest(&trace.at_rest), None));

        let mut workloads = BTreeMap::<&str, Vec<&Consumer>>::new();
        let mut pods = BTreeMap::<(&str, &str), Vec<&Consumer>>::new();
        for consumer in &trace.consumers {
            workloads.entry(&consumer.workload).or_default().push(consumer);
            pods.entry((&consumer.pod, &consumer.workload)).or_default().push(consumer);
        }

        let mut users = BTreeMap::from_iter(
            workloads.iter().map(|(name, uses)| (*name, self.user(Part::Workload, name, "", uses))),
        );
        for workload in trace.workloads.iter().filter(|it| it.verdict == Verdict::Unknown) {
            if users.get(workload.name.as_str()).is_none_or(|it| it.badge.tone == Tone::Current) {
                let tone = if self.is_rolling() { Tone::InProgress } else { Tone::Unknown };
                let link = Link::new(
                    Part::Workload,
                    &workload.name,
                    "",
                    tone.badge("no pod runs"),
                    self.halt(&workload.name),
                );
                users.insert(&workload.name, Link { is_vacant: true, ..link });
            }
        }

        let pods = pods.iter().map(|((name, workload), uses)| self.user(Part::Pod, name, workload, uses));
        for mut users in [Vec::from_iter(users.into_values()), pods.collect()] {
            // The page shows the first of the current workloads for all of them, so that is the least certain one.
            users.sort_by_key(|it| Reverse((it.badge.tone, it.certainty)));
            links.extend(users);
        }
        links
    }

    /// The one state that describes a use best.
    pub(super) fn state_of(&self, consumer: &Consumer) -> Badge {
        self.health(consumer).unwrap_or_else(|| self.value(consumer))
    }

    /// Each ExternalSecret after its stores. Without one, the Secret's owner is shown if a finding concerns that.
    fn writers(&self) -> Vec<Link<'a>> {
        let mut links = Vec::new();
        for source in self.0.sources() {
            let mut stores = Vec::from_iter(source.entries.iter().map(|entry| entry.store.as_str()));
            stores.sort_unstable();
            stores.dedup();
            let external = &source.external_secret;
            links.extend(
                stores.into_iter().map(|it| Link::new(Part::Store, it, external, store(source, it), None)),
            );
            let pause = source.paused.then_some(Tone::Warning.badge("paused"));
            links.push(Link::new(Part::Sync, external, "", sync(source), pause));
        }

        let owner = match () {
            () if self.0.source.is_some() => None,
            () if self.has(Part::Sync, Severity::Problem) => Some(Tone::Stale.badge("failed")),
            () if self.has(Part::Sync, Severity::Undetermined) => {
                Some(Tone::Unknown.badge("source not checked"))
            }
            () => (!self.0.owner.is_empty()).then_some(Tone::Neutral.badge("manages it")),
        };
        links.extend(owner.map(|it| Link::new(Part::Sync, &self.0.owner, "", it, None)));
        links
    }

    fn secret(&self) -> Badge {
        let source = self.0.sources().map(|source| source.verdict).max();
        let is_found = |kind| self.0.findings.iter().any(|it| it.kind == kind);

        match (&self.0.secret, source) {
            (None, _) if is_found(FindingKind::Departed) => Tone::Current.badge("deleted"),
            (None, _) if self.has(Part::Secret, Severity::Warning) => Tone::Current.badge("optional"),
            (None, _) if self.0.at_rest == AtRest::default() => Tone::Stale.badge("missing"),
            (None, _) => Tone::Stale.badge("unreadable"),
            (Some(secret), _) if secret.deleting => Tone::Stale.badge("being deleted"),
            _ if is_found(FindingKind::ExpiredCertificate) => Tone::Stale.badge("certificate expired"),
            _ if self.has(Part::Secret, Severity::Problem) => Tone::Stale.badge("expired"),
            (_, Some(Verdict::Stale)) => Tone::Behind.badge("stale"),
            (_, Some(verdict)) => Tone::from(verdict).badge(verdict.label(true)),
            _ if self.has(Part::Sync, Severity::Undetermined) => Tone::Unknown.badge("unknown"),
            (_, None) => Tone::Current.badge("exists"),
        }
    }

    /// A workload or a pod, with the most urgent value and health of its `uses`.
    fn user(&self, part: Part, name: &str, parent: &'a str, uses: &[&Consumer]) -> Link<'a> {
        let values = uses.iter().map(|it| {
            let value =
                if self.awaits_sync(it) { Tone::Behind.badge("awaits the sync") } else { self.value(it) };
            (value, Certainty::of(it))
        });
        let (value, certainty) =
            values.max_by_key(|(value, certainty)| (value.tone, *certainty)).unwrap_or_default();
        let health = uses.iter().filter_map(|it| self.health(it)).max_by_key(|it| it.tone);
        // The pod that has failed may be gone.
        let halt = self.halt(name).filter(|_| part == Part::Workload);
        Link { certainty, ..Link::new(part, name, parent, value, halt.or(health)) }
    }

    /// Whether a use matches a key of the Secret that differs from its store.
    fn awaits_sync(&self, consumer: &Consumer) -> bool {
        let mut differing = self.0.sources().flat_map(|source| &source.differing_keys);
        consumer.verdict == Verdict::Current
            && consumer.evidence != Evidence::Pod
            && differing.any(|key| consumer.keys.contains(key))
    }

    fn value(&self, consumer: &Consumer) -> Badge {
        match consumer.state {
            State::Missing => Tone::Stale.badge("missing"),
            State::Current | State::FileUpdated if consumer.is_unhealthy() => Tone::Current.badge("current"),
            State::Current => Tone::Current.badge(consumer.label()),
            State::FileUpdated => Tone::Warning.badge(consumer.label()),
            _ if self.0.is_updating(consumer) => Standing::InProgress.into(),
            State::Unknown | State::Silent => Standing::Unknown.into(),
            State::Stale if !consumer.certain => Standing::PossiblyStale.into(),
            State::Stale => Tone::Behind.badge(if self.is_halted() { "held back" } else { "stale" }),
        }
    }

    /// The symptom of a use's pod, if its health has made the verdict worse than the state of the value.
    fn health(&self, consumer: &Consumer) -> Option<Badge> {
        consumer.is_unhealthy().then(|| match consumer.verdict {
            Verdict::Stale => Tone::Stale.badge("failing"),
            _ if self.halt(&consumer.workload).is_some() => Tone::Stale.badge("not ready"),
            _ if self.is_rolling() => Tone::InProgress.badge("starting"),
            _ => Tone::Unknown.badge("not ready"),
        })
    }

    /// The health of a workload whose failure has halted a change.
    fn halt(&self, workload: &str) -> Option<Badge> {
        let mut failed = self.0.under_way.iter().flat_map(|change| &change.failed_workloads);
        failed.any(|it| it == workload).then_some(Tone::Stale.badge("failing"))
    }

    fn is_halted(&self) -> bool {
        self.0.rotations.iter().any(|it| !it.halt.is_empty())
            || self.0.under_way.iter().any(|it| it.kind == ChangeKind::RestartHalted)
    }

    fn has_value_failed(&self) -> bool {
        match self.0.rotations.iter().find(|it| !it.halt.is_empty()) {
            Some(halted) => halted.current().is_some_and(|it| it.failed),
            None => self.is_halted(),
        }
    }

    /// Whether a change is under way, and explains everything that is not current.
    fn is_rolling(&self) -> bool {
        self.0.standing == Standing::InProgress
    }

    fn has(&self, part: Part, severity: Severity) -> bool {
        self.0.findings_of(severity).any(|finding| finding.part == part)
    }
}

fn store(source: &Source, name: &str) -> Badge {
    let entries = || source.entries.iter().filter(|entry| entry.store == name);
    if entries().all(|entry| entry.generated) {
        Tone::Neutral.badge("generator")
    } else if source.lacks_store() && source.store == name {
        Tone::Stale.badge("not found")
    } else if !source.not_asked.is_empty() {
        Tone::Unknown.badge("no value read")
    } else if entries().any(|entry| entry.gone) {
        Tone::Stale.badge("value deleted")
    } else {
        Tone::Current.badge("readable")
    }
}

fn sync(source: &Source) -> Badge {
    let states = [
        (!source.ready, Tone::Stale.badge("failed")),
        (source.overdue, Tone::Stale.badge("overdue")),
        (source.outdated, Tone::Stale.badge("outdated")),
        (source.edited, Tone::Stale.badge("Secret edited")),
        (source.verdict == Verdict::Stale, Tone::Behind.badge("not refreshed")),
        (source.verdict == Verdict::Unknown, Tone::Unknown.badge("not compared")),
    ];
    states.into_iter().find(|(applies, _)| *applies).map_or(Tone::Current.badge("synced"), |(_, badge)| badge)
}

fn at_rest(copy: &AtRest) -> Badge {
    match copy {
        AtRest::Encrypted { readable: false, .. } => Tone::Stale.badge("undecryptable"),
        AtRest::Encrypted { only_in_memory: true, .. } => Tone::Stale.badge("key only in memory"),
        AtRest::Encrypted { stale: true, .. } => Tone::Stale.badge("old key"),
        AtRest::Encrypted { .. } => Tone::Current.badge("encrypted"),
        AtRest::Plaintext => Tone::Stale.badge("plaintext"),
        AtRest::Unverified { .. } => Tone::Unknown.badge("not decrypted"),
        AtRest::Unknown { .. } => Tone::Neutral.badge("not checked"),
    }
}

#[cfg(test)]
mod tests {
    use coffer_inventory::external::Entry;
    use coffer_trace::{Finding, SecretFacts, Workload};

    use super::*;

    fn labels(change: impl FnOnce(&mut Trace)) -> Vec<String> {
        let mut trace = Trace::default();
        change(&mut trace);
        Diagram(&trace).links().iter().map(|link| format!("{}: {}", link.object, link.badge.label)).collect()
    }

    fn consumer(pod: &str, state: State, certain: bool) -> Consumer {
        let workload = pod[..1].to_owned();
        Consumer {
            workload,
            pod: pod.to_owned(),
            state,
            verdict: state.verdict(),
            certain,
            ..Consumer::default()
        }
    }

    #[test]
    fn workloads_and_pods_have_their_worst_use_and_come_worst_first() {
        let consumers = vec![
            consumer("a-1", State::Current, false),
            consumer("a-1", State::Current, true),
            consumer("b-1", State::Unknown, false),
            consumer("b-2", State::Current, true),
            consumer("b-2", State::Stale, false),
        ];
        let expected = [
            "Secret/: missing",
            ": not checked",
            "b: possibly stale",
            "a: presumed current",
            "b-2: possibly stale",
            "b-1: unknown",
            "a-1: presumed current",
        ];
        assert_eq!(labels(|trace| trace.consumers = consumers), expected);
    }

    #[test]
    fn an_absent_secret_that_nothing_needs_is_not_called_missing() {
        let label = |kind| labels(|it| it.findings.push(Finding::new(Severity::Warning, kind, ""))).remove(0);
        assert_eq!(label(FindingKind::Departed), "Secret/: deleted");
        assert_eq!(label(FindingKind::Other), "Secret/: optional");
    }

    #[test]
    fn unhealthy_pods_and_workloads_without_pods_are_not_current() {
        let found = labels(|trace| {
            for (pod, verdict) in [("a-1", Verdict::Stale), ("a-2", Verdict::Unknown)] {
                let current = consumer(pod, State::Current, false);
                trace.consumers.push(Consumer { evidence: Evidence::Pod, verdict, ..current });
            }
            trace.workloads.push(Workload {
                name: "b".to_owned(),
                verdict: Verdict::Unknown,
                ..Workload::default()
            });
        });
        assert_eq!(found[2..], ["a: failing", "b: no pod runs", "a-1: failing", "a-2: not ready"]);
    }

    #[test]
    fn an_owner_whose_source_is_undetermined_is_not_called_unreadable() {
        let found = labels(|trace| {
            trace.owner = "SealedSecret/db".to_owned();
            trace.findings.push(Finding {
                severity: Severity::Undetermined,
                part: Part::Sync,
                ..Finding::default()
            });
        });
        assert_eq!(found[0], "SealedSecret/db: source not checked");
    }

    #[test]
    fn a_store_that_was_not_read_leaves_the_secret_unknown() {
        let with = |kind: Option<FindingKind>| {
            labels(|trace| {
                trace.secret = Some(SecretFacts::default());
                trace.source = Some(Source {
                    external_secret: "es".to_owned(),
                    entries: vec![Entry { store: "vault".to_owned(), ..Entry::default() }; 2],
                    ready: true,
                    not_asked: "sealed".to_owned(),
                    ..Source::default()
                });
                trace.findings.extend(kind.map(|it| Finding::new(Severity::Problem, it, "")));
            })
        };
        assert_eq!(with(None)[..3], ["vault: no value read", "es: not compared", "Secret/: unknown"]);
        // An expiry is known without the store.
        assert_eq!(with(Some(FindingKind::Other))[2], "Secret/: expired");
        assert_eq!(with(Some(FindingKind::ExpiredCertificate))[2], "Secret/: certificate expired");
    }
}

//! The state of each object on the way from the store to the pods, for diagrams. Pure.

use std::collections::BTreeMap;

use coffer_inventory::consumers::Consumer;
use coffer_inventory::external::Source;
use coffer_inventory::verdict::{Evidence, State, Verdict};
use serde::Serialize;

use super::facts::Trace;
use crate::output::AtRest;
use crate::output::finding::{FindingKind, Part, Severity};
use crate::output::standing::Standing;

/// One object on a value's way from the store to the pods, with its state, for a diagram.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Link {
    /// The object's position on that way.
    pub part: Part,
    /// `KIND/NAME`; for a pod its name, and for the stored copy "".
    pub object: String,
    /// The ExternalSecret of a store, the workload of a pod, or "".
    pub parent: String,
    /// The verdict on the object itself.
    pub verdict: Verdict,
    /// The object's state for display, such as "synced" or "not found".
    pub label: &'static str,
}

type Status = (Verdict, &'static str);

/// How urgent the state of a use is, from least to most. A workload or pod shows its most urgent use.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    Current,
    PresumedCurrent,
    Unknown,
    AwaitsSync,
    PossiblyStale,
    Stale,
    Missing,
}

fn link(part: Part, object: &str, parent: &str, (verdict, label): Status) -> Link {
    Link { part, object: object.to_owned(), parent: parent.to_owned(), verdict, label }
}

impl Trace {
    /// Returns the links of the chain from the stores to the pods, for a diagram. Each link is one object with its
    /// state: the stores, ExternalSecrets, Secret, its copy in etcd, workloads and pods. Workloads and pods are ordered
    /// worst first.
    pub fn links(&self) -> Vec<Link> {
        let mut links = Vec::new();
        // Each source is an ExternalSecret that writes the Secret. Add its stores, and then itself.
        for source in self.sources() {
            let mut stores: Vec<&str> = source.entries.iter().map(|entry| entry.store.as_str()).collect();
            stores.sort_unstable();
            stores.dedup();
            let external = &source.external_secret;
            links.extend(stores.into_iter().map(|it| link(Part::Store, it, external, store(source, it))));
            links.push(link(Part::Sync, external, "", sync(source)));
        }
        // Without an ExternalSecret, the Secret's owner is shown as its writer if a finding concerns that.
        if self.source.is_none() && self.has(Part::Sync, Severity::Problem) {
            links.push(link(Part::Sync, &self.owner, "", (Verdict::Stale, "failed")));
        } else if self.source.is_none() && self.has(Part::Sync, Severity::Undetermined) {
            links.push(link(Part::Sync, &self.owner, "", (Verdict::Unknown, "source not checked")));
        }

        links.push(link(Part::Secret, &format!("Secret/{}", self.name), "", self.secret_status()));
        links.push(link(Part::AtRest, "", "", at_rest(&self.at_rest)));

        // Each workload, and then each pod, gets the state of its most urgent use of the Secret. `name` returns the
        // object's name and that of its parent in the diagram.
        for (part, name) in [(Part::Workload, workload as fn(&Consumer) -> (&str, &str)), (Part::Pod, pod)] {
            let mut worst = BTreeMap::new();
            for consumer in &self.consumers {
                let ranked = self.rank(consumer);
                let known = worst.entry(name(consumer)).or_insert(ranked);
                *known = ranked.max(*known);
            }

            // A workload without live pods has the verdict unknown. Show that, unless one of its uses is at least as
            // urgent.
            let unknown = self.workloads.iter().filter(|it| it.verdict == Verdict::Unknown);
            for workload in unknown.filter(|_| part == Part::Workload) {
                let vacant = (Urgency::Unknown, (Verdict::Unknown, "no pod runs"));
                let known = worst.entry((workload.name.as_str(), "")).or_insert(vacant);
                if known.0 < vacant.0 {
                    *known = vacant;
                }
            }

            let mut worst = Vec::from_iter(worst);
            worst.sort_by_key(|(_, ranked)| std::cmp::Reverse(*ranked));
            links.extend(worst.into_iter().map(|((object, parent), (_, it))| link(part, object, parent, it)));
        }
        links
    }

    /// Returns the urgency and the state of a use. A use that matches a stale key of the Secret is stale too.
    fn rank(&self, consumer: &Consumer) -> (Urgency, Status) {
        let mut differing = self.sources().flat_map(|source| &source.differing_keys);
        let holds_nothing = consumer.evidence == Evidence::Pod;
        let urgency = match (consumer.verdict, consumer.certain) {
            (Verdict::Current, _) if !holds_nothing && differing.any(|key| consumer.keys.contains(key)) => {
                return (Urgency::AwaitsSync, (Verdict::Stale, "awaits the sync"));
            }
            (Verdict::Current, true) => Urgency::Current,
            (Verdict::Current, false) => Urgency::PresumedCurrent,
            (Verdict::Unknown, _) => Urgency::Unknown,
            (Verdict::Stale, _) if consumer.state == State::Missing => Urgency::Missing,
            (Verdict::Stale, false) => Urgency::PossiblyStale,
            (Verdict::Stale, true) => Urgency::Stale,
        };
        (urgency, (consumer.verdict, self.label_of(consumer)))
    }

    /// [`Consumer::label`], or "in progress" for a use that a restart or the kubelet is about to update.
    pub fn label_of(&self, consumer: &Consumer) -> &'static str {
        let is_in_progress = match consumer.state {
            State::Stale => self.workloads.iter().any(|it| it.restarting && it.name == consumer.workload),
            state => state == State::Unknown && consumer.evidence == Evidence::SyncPeriod,
        };
        if is_in_progress { Standing::InProgress.label() } else { consumer.label() }
    }

    fn has(&self, part: Part, severity: Severity) -> bool {
        self.findings_of(severity).any(|finding| finding.part == part)
    }

    /// Returns the state of the Secret itself.
    fn secret_status(&self) -> Status {
        let source = self.sources().map(|source| source.verdict).max();
        let is_found = |kind| self.findings.iter().any(|it| it.kind == kind);

        match (&self.secret, source) {
            (None, _) if is_found(FindingKind::Departed) => (Verdict::Current, "deleted"),
            (None, _) if self.has(Part::Secret, Severity::Warning) => (Verdict::Current, "optional"),
            (None, _) if self.at_rest == AtRest::default() => (Verdict::Stale, "missing"),
            (None, _) => (Verdict::Stale, "unreadable"),
            (Some(secret), _) if secret.deleting => (Verdict::Stale, "being deleted"),
            _ if is_found(FindingKind::ExpiredCertificate) => (Verdict::Stale, "certificate expired"),
            _ if self.has(Part::Secret, Severity::Problem) => (Verdict::Stale, "expired"),
            (_, Some(verdict)) => (verdict, verdict.label(true)),
            _ if self.has(Part::Sync, Severity::Undetermined) => (Verdict::Unknown, "unknown"),
            (_, None) => (Verdict::Current, "exists"),
        }
    }
}

fn workload(consumer: &Consumer) -> (&str, &str) {
    (&consumer.workload, "")
}

fn pod(consumer: &Consumer) -> (&str, &str) {
    (&consumer.pod, &consumer.workload)
}

fn store(source: &Source, name: &str) -> Status {
    let entries = || source.entries.iter().filter(|entry| entry.store == name);
    if entries().all(|entry| entry.generated) {
        (Verdict::Unknown, "not checked")
    } else if source.lacks_store() && source.store == name {
        (Verdict::Stale, "not found")
    } else if !source.not_asked.is_empty() {
        (Verdict::Unknown, "no value read")
    } else if entries().any(|entry| entry.gone) {
        (Verdict::Stale, "value deleted")
    } else {
        (Verdict::Current, "readable")
    }
}

fn sync(source: &Source) -> Status {
    let problems = [
        (!source.ready, "failed"),
        (source.overdue, "overdue"),
        (source.outdated, "outdated"),
        (source.edited, "Secret edited"),
        (source.verdict == Verdict::Stale, "not refreshed"),
    ];
    match problems.into_iter().find(|(applies, _)| *applies) {
        Some((_, label)) => (Verdict::Stale, label),
        None if source.verdict == Verdict::Unknown => (Verdict::Unknown, "not compared"),
        None => (Verdict::Current, "synced"),
    }
}

fn at_rest(copy: &AtRest) -> Status {
    match copy {
        AtRest::Encrypted { readable: false, .. } => (Verdict::Stale, "undecryptable"),
        AtRest::Encrypted { only_in_memory: true, .. } => (Verdict::Stale, "key only in memory"),
        AtRest::Encrypted { stale: true, .. } => (Verdict::Stale, "old key"),
        AtRest::Encrypted { .. } => (Verdict::Current, "encrypted"),
        AtRest::Plaintext => (Verdict::Stale, "plaintext"),
        AtRest::Unverified { .. } => (Verdict::Unknown, "not decrypted"),
        AtRest::Unknown { .. } => (Verdict::Unknown, "not checked"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::finding::Finding;
    use crate::output::{SecretFacts, Workload};
    use coffer_inventory::external::Entry;

    fn labels(trace: &Trace) -> Vec<String> {
        trace.links().iter().map(|link| format!("{}: {}", link.object, link.label)).collect()
    }

    fn with_secret_finding(trace: &Trace, severity: Severity, kind: FindingKind) -> Trace {
        Trace { findings: vec![Finding::new(severity, kind, "")], ..trace.clone() }
    }

    #[test]
    fn workloads_and_pods_have_their_worst_use_and_come_worst_first() {
        let uses = [
            ("a", "a-1", Verdict::Current, true),
            ("a", "a-1", Verdict::Current, false),
            ("b", "b-1", Verdict::Unknown, false),
            ("b", "b-2", Verdict::Current, true),
            ("b", "b-2", Verdict::Stale, false),
        ];
        let consumers = uses.map(|(workload, pod, verdict, certain)| Consumer {
            workload: workload.to_owned(),
            pod: pod.to_owned(),
            verdict,
            certain,
            ..Consumer::default()
        });
        let expected = [
            "Secret/: missing",
            ": not checked",
            "b: possibly stale",
            "a: presumed current",
            "b-2: possibly stale",
            "b-1: unknown",
            "a-1: presumed current",
        ];
        assert_eq!(labels(&Trace { consumers: consumers.to_vec(), ..Trace::default() }), expected);

        // An absent Secret that nothing needs is not called missing.
        let label = |kind| labels(&with_secret_finding(&Trace::default(), Severity::Warning, kind)).remove(0);
        assert_eq!(label(FindingKind::Departed), "Secret/: deleted");
        assert_eq!(label(FindingKind::Other), "Secret/: optional");
    }

    #[test]
    fn unhealthy_pods_and_workloads_without_pods_are_not_current() {
        let consumers = [("a-1", Verdict::Stale), ("a-2", Verdict::Unknown)].map(|(pod, verdict)| Consumer {
            workload: "a".to_owned(),
            pod: pod.to_owned(),
            state: State::Current,
            evidence: Evidence::Pod,
            verdict,
            ..Consumer::default()
        });
        let workloads =
            vec![Workload { name: "b".to_owned(), verdict: Verdict::Unknown, ..Workload::default() }];
        let trace = Trace { consumers: consumers.to_vec(), workloads, ..Trace::default() };
        assert_eq!(labels(&trace)[2..], ["a: failing", "b: no pod runs", "a-1: failing", "a-2: not ready"]);
    }

    #[test]
    fn an_owner_whose_source_is_undetermined_is_not_called_unreadable() {
        let finding = Finding { severity: Severity::Undetermined, part: Part::Sync, ..Finding::default() };
        let trace =
            Trace { owner: "SealedSecret/db".to_owned(), findings: vec![finding], ..Trace::default() };
        assert_eq!(labels(&trace)[0], "SealedSecret/db: source not checked");
    }

    #[test]
    fn a_store_that_was_not_read_leaves_the_secret_unknown() {
        let entry = Entry { store: "vault".to_owned(), ..Entry::default() };
        let source = Source {
            external_secret: "es".to_owned(),
            entries: vec![entry; 2],
            ready: true,
            not_asked: "sealed".to_owned(),
            ..Source::default()
        };
        let trace = Trace { secret: Some(SecretFacts::default()), source: Some(source), ..Trace::default() };
        assert_eq!(labels(&trace)[..3], ["vault: no value read", "es: not compared", "Secret/: unknown"]);

        // An expiry is known without the store.
        let label = |kind| labels(&with_secret_finding(&trace, Severity::Problem, kind)).remove(2);
        assert_eq!(label(FindingKind::Other), "Secret/: expired");
        assert_eq!(label(FindingKind::ExpiredCertificate), "Secret/: certificate expired");
    }
}

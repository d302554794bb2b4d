//! Searches running containers for an old value that no object has any more.
//!
//! A container that has the value is stale, wherever it got it. One that cannot be read counts only if it uses the
//! traced Secret or a copy. A workload that names that Secret in `coffer.dev/ignored-secrets` may keep its old values.
//!
//! A wait does not pass after a failed exec if the pod is older than the last change of the traced or copied Secret
//! that it uses, because the entrypoint may have kept the value. A strict wait does not pass after a denied read
//! either. Any other container that cannot be read passes, such as one without `cat`. If that change has left no time,
//! a strict wait needs a restart or an acknowledgement of each such workload that it has not read.

use std::collections::{BTreeMap, BTreeSet};

use coffer_inventory::consumers::verify::{Container, ENTRYPOINT, ENVIRONMENT, Sighting};
use coffer_inventory::input::InputKind;
use coffer_inventory::pod::uses::{Use, UseKind};
use coffer_inventory::pod::{Pod, Run};
use coffer_inventory::secret::{Secret, Subject, Timeline};
use coffer_inventory::words::Confidence;
use coffer_model::ObjectRef;
use futures::{FutureExt as _, StreamExt as _};
use kube::Client;

use super::OtherCopy;
use super::scan::Scan;
use super::values::Needles;
use crate::search::holders::unchecked::Acknowledged;
use crate::search::holders::{Holds, Match};
use crate::search::mode::Mode;
use crate::search::options::Options;

/// The most containers that are read at once.
const CONCURRENT: usize = 8;
/// Every pod mounts this ConfigMap, which has only the cluster's certificate.
const ROOT_CA: &str = "kube-root-ca.crt";

/// The last write of a Secret or ConfigMap.
pub(super) struct LastWrite {
    revision: Option<u64>,
    /// The time of the last dated write. A write that only removes fields does not move it.
    time: i64,
    is_immutable: bool,
}

impl LastWrite {
    pub(super) fn of(object: &Secret) -> Self {
        Self {
            revision: object.version().parse().ok(),
            time: object.written().unwrap_or_else(|| object.created()),
            is_immutable: object.immutable == Some(true),
        }
    }

    fn may_be_missed_by(&self, pod: &Pod) -> bool {
        self.is_immutable || pod.created <= self.time || pod.revision < self.revision
    }
}

/// The search of running containers for the old values of one Secret.
pub(crate) struct Containers<'a> {
    pub(crate) options: &'a Options,
    pub(crate) scan: &'a Scan,
    pub(crate) namespace: &'a str,
    /// The Secret and its copies, each with its versions if those were read.
    pub(crate) tracked: &'a BTreeMap<ObjectRef, Option<&'a Subject>>,
    pub(crate) acknowledged: &'a Acknowledged,
}

/// One container to read.
struct Candidate<'a> {
    pod: &'a Pod,
    name: &'a str,
    paths: BTreeSet<String>,
    /// The worst result of the read that is not reported, with the Secret or ConfigMap whose use sets that limit.
    tolerated: (Sighting, ObjectRef),
}

impl Containers<'_> {
    /// Returns the workloads in which an old value was read, and those that had to be read and could not be.
    pub(crate) async fn search(&self, client: &Client, needles: &Needles) -> (Vec<OtherCopy>, Vec<Match>) {
        let candidates = self.candidates();
        let retired = needles.retired();
        let reads = Vec::from_iter(candidates.iter().map(|it| self.read(client, it, &retired).boxed()));
        let sightings: Vec<_> = futures::stream::iter(reads).buffered(CONCURRENT).collect().await;

        let mut stale = BTreeMap::new();
        let mut unread = Vec::new();
        for (Candidate { pod, name, tolerated: (tolerated, object), .. }, sighting) in
            candidates.iter().zip(sightings)
        {
            let obstacle = match sighting {
                _ if sighting <= *tolerated => continue,
                Sighting::Found => {
                    let message = format!("pod {} has an old value in container {name}", pod.name);
                    stale.insert(&pod.workload, OtherCopy::in_container(pod.workload.clone(), message));
                    continue;
                }
                Sighting::Failed => "exec failed",
                Sighting::Denied => "cat may not read process 1 or a file",
                _ if self.options.verify => "its container cannot be read",
                _ => "its container is read only with --verify",
            };
            unread.push(Match {
                object: pod.workload.clone(),
                usage: format!("it is older than the last write of {object}, and {obstacle}; restart it"),
                confidence: Confidence::Possible,
                holds: Holds::Doubted,
            });
        }
        (stale.into_values().collect(), unread)
    }

    fn candidates(&self) -> Vec<Candidate<'_>> {
        let mut all = BTreeMap::new();
        for (pod, usage) in self.scan.pods.iter().flat_map(|pod| pod.uses.iter().map(move |it| (pod, it))) {
            let object = usage.object(&pod.namespace);
            let name = usage.container.as_str();
            let Some(tolerated) = self.tolerated(pod, usage, &object) else { continue };

            let candidate = all.entry((&pod.namespace, &pod.name, name)).or_insert_with(|| Candidate {
                pod,
                name,
                paths: ENTRYPOINT.map(str::to_owned).into(),
                tolerated: (tolerated, object.clone()),
            });
            candidate.tolerated = candidate.tolerated.clone().min((tolerated, object));
            candidate.paths.extend(match usage.kind {
                UseKind::Environment => Some(ENVIRONMENT.to_owned()),
                UseKind::SubPath => Some(format!("/{}", usage.mount_path.trim_start_matches('/'))),
                _ => None,
            });
        }
        all.into_values().collect()
    }

    /// Returns the worst acceptable result of reading the container for one use of `object`, or `None` if that use is
    /// no reason to read it.
    fn tolerated(&self, pod: &Pod, usage: &Use, object: &ObjectRef) -> Option<Sighting> {
        let Some(Run::Running(started)) = pod.run(&usage.container) else { return None };
        if pod.ignores(usage) {
            return None;
        }

        let revokes = self.options.mode() == Mode::Revoke;
        let Some(subject) = self.tracked.get(object) else {
            let is_worth_reading = (revokes || pod.namespace == self.namespace)
                && !(usage.is_of(InputKind::ConfigMap, ROOT_CA) || self.acknowledged.ignores(object))
                && !self.may_keep_old_values(pod)
                && !self.scan.companions.contains(object)
                && self.scan.writes.get(object).is_none_or(|it| it.may_be_missed_by(pod));
            return is_worth_reading.then_some(Sighting::Failed);
        };

        let is_fixed = usage.kind != UseKind::File || self.options.file_reads.is_once();
        let changed = subject.and_then(|it| it.timeline.as_ref()).and_then(Timeline::last_change);
        // The entrypoint of an older pod may have passed on an earlier value.
        Some(match (revokes, Some(pod.created) < changed) {
            (true, _) if is_fixed && subject.is_some_and(|it| has_undated_write(it, pod, started)) => {
                Sighting::Absent
            }
            (true, true) => Sighting::Unreadable,
            (false, true) => Sighting::Denied,
            (_, false) => Sighting::Failed,
        })
    }

    /// Whether `pod` lists the traced Secret or a copy in `coffer.dev/ignored-secrets`, and so may keep its old values.
    /// Reading its container for any other object would find those.
    fn may_keep_old_values(&self, pod: &Pod) -> bool {
        pod.uses.iter().any(|it| pod.ignores(it) && self.tracked.contains_key(&it.object(&pod.namespace)))
    }

    async fn read(&self, client: &Client, candidate: &Candidate<'_>, needles: &Needles) -> Sighting {
        if !(self.options.verify && needles.knows_old_value()) {
            return Sighting::Unreadable;
        }
        let container = Container {
            client,
            settings: self.options.for_consumers(),
            pod: candidate.pod,
            name: candidate.name,
        };
        let mut worst = Sighting::Absent;
        for path in &candidate.paths {
            worst = worst.max(container.search(path, &|text| needles.finds_old(text)).await);
        }
        worst
    }
}

/// Whether a write has followed `pod` that neither a time nor the history shows. A removal of a key leaves no time, and
/// server-side apply can erase one, so the pod would look current.
fn has_undated_write(Subject { secret, earlier, .. }: &Subject, pod: &Pod, started: i64) -> bool {
    secret.as_ref().is_some_and(|secret| {
        LastWrite::of(secret).time < started
            && pod.revision < LastWrite::of(earlier.last().unwrap_or(secret)).revision
    })
}

//! Searches running containers for an old value that no object has any more.

use std::collections::BTreeMap;

use coffer_model::ObjectRef;
use futures::{FutureExt as _, StreamExt as _};
use kube::Client;

use super::OtherCopy;
use super::drift::{Doubt, Suspicion, Write};
use super::scan::Scan;
use super::values::Needles;
use crate::consumers::pod::Pod;
use crate::consumers::uses::Use;
use crate::consumers::verify::{Container, Sighting};
use crate::gather::Subject;
use crate::holders::{Confidence, Match};
use crate::{Options, UseKind};

/// The containers that are read at once.
const CONCURRENT: usize = 8;

pub(crate) struct ContainerSearch<'a> {
    pub(crate) client: &'a Client,
    pub(crate) options: &'a Options,
    pub(crate) scan: &'a Scan,
    pub(crate) subject: &'a Subject,
    pub(crate) needles: &'a Needles,
}

#[derive(Default)]
pub(crate) struct Found {
    /// The workloads in which an old value was read.
    pub(crate) stale: Vec<OtherCopy>,
    /// Those that may have one.
    pub(crate) unverified: Vec<Match>,
    /// For the report's last line.
    pub(crate) gaps: Vec<&'static str>,
}

struct Candidate<'a> {
    pod: &'a Pod,
    usage: &'a Use,
    source: String,
    /// What it counts as whenever nothing shows that it lacks the value.
    holder: Option<Match>,
    /// Whether it uses the Secret or a followed copy, and so may have a value that has moved to another key.
    is_traced: bool,
}

impl ContainerSearch<'_> {
    /// Covers the subject's consumers among `pods`, and drifted pods. The consumers of the objects that are
    /// `followed` have verdicts of their own, so they count here only if the value is found.
    pub(crate) async fn run(
        &self,
        pods: Vec<&Pod>,
        followed: &[&ObjectRef],
        is_ignored: &(dyn Fn(&ObjectRef) -> bool + Sync),
    ) -> Found {
        let Self { client, options, scan, subject, needles } = *self;
        let suspicion = Suspicion {
            namespace: &subject.key.namespace,
            rotation: subject.secret.as_ref().map(Write::of),
            knows_old_value: needles.knows_old_value(),
            has_given_value: needles.has_given_value(),
        };
        let mut candidates = Vec::new();
        for pod in pods {
            let uses = pod.uses_of(subject.kind, &subject.key.name);
            candidates.extend(uses.into_iter().filter(|it| it.kind != UseKind::PullCredential).map(
                |usage| Candidate {
                    pod,
                    usage,
                    source: format!("{} {}", usage.from, usage.secret),
                    holder: None,
                    is_traced: true,
                },
            ));
        }
        let has_files = candidates.iter().any(|it| it.usage.kind == UseKind::File);
        let own = ObjectRef::new(subject.kind.resource().kind, &subject.key.namespace, &subject.key.name);
        let is_delivered = !candidates.is_empty();
        for (it, doubt) in scan.drift.suspects(&suspicion, &scan.searched) {
            let object = it.object();
            let is_followed = followed.contains(&&object);
            // The removal of a key leaves no trace in the Secret, so its own consumers may seem current.
            let counts = match object == own {
                true => is_delivered && doubt == Doubt::Strong && !it.sees_updates(options),
                false => !is_ignored(&object),
            };
            candidates.extend(counts.then(|| Candidate {
                pod: &it.pod,
                usage: &it.usage,
                source: it.source(),
                holder: (doubt == Doubt::Strong && !is_followed).then(|| it.holder()),
                is_traced: is_followed || object == own,
            }));
        }
        let (verifies, retired) = (options.verify && needles.knows_old_value(), needles.retired());
        let search = async |it: &Candidate<'_>| {
            let container = Container { client, clock: &*options.clock, pod: it.pod, usage: it.usage };
            if verifies {
                container.search(if it.is_traced { &retired } else { needles }).await
            } else {
                Sighting::Unreadable
            }
        };
        let checks = Vec::from_iter(candidates.iter().map(|it| search(it).boxed()));
        let sightings: Vec<_> = futures::stream::iter(checks).buffered(CONCURRENT).collect().await;
        let (mut stale, mut found) = (BTreeMap::new(), Found::default());
        for (it, sighting) in candidates.into_iter().zip(sightings) {
            let workload = &it.pod.workload;
            match sighting {
                Sighting::Found => {
                    let message =
                        format!("pod {} has an old value, and runs with {}", it.pod.name, it.source);
                    stale
                        .entry(workload)
                        .or_insert_with(|| OtherCopy::in_container(workload.clone(), message));
                }
                Sighting::Absent => {}
                Sighting::Failed if suspicion.rotation.is_none_or(|write| write.follows_start(it.pod)) => {
                    found.unverified.push(it.holder.unwrap_or_else(|| Match {
                        object: workload.clone(),
                        usage: format!("it runs with {}, and exec failed", it.source),
                        confidence: Confidence::Possible,
                        holds: true,
                    }));
                }
                Sighting::Failed | Sighting::Unreadable => found.unverified.extend(it.holder),
            }
        }
        found.gaps.push(match (needles.has_given_value(), verifies) {
            (true, true) => "the sources and unreadable pods of copies that were corrected before the wait",
            _ => "the pods and sources of copies that were changed or deleted before the wait",
        });
        found.gaps.extend(
            ((has_files || needles.has_given_value()) && !options.files_read_once)
                .then_some("what programs have kept from their files (--files-read-once)"),
        );
        Found { stale: stale.into_values().collect(), ..found }
    }
}

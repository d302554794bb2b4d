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
use crate::consumers::verify::Container;
use crate::gather::Subject;
use crate::holders::Match;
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
    /// What it counts as if it cannot be searched.
    holder: Option<Match>,
}

impl ContainerSearch<'_> {
    /// Covers the subject's consumers among `pods`, and the drifted pods of the objects that are not known otherwise.
    pub(crate) async fn run(&self, pods: Vec<&Pod>, is_known: &(dyn Fn(&ObjectRef) -> bool + Sync)) -> Found {
        let Self { client, options, scan, subject, needles } = *self;
        let suspicion = Suspicion {
            namespace: &subject.key.namespace,
            rotation: subject.secret.as_ref().map(Write::of),
            knows_old_value: needles.knows_old_value(),
            spans_namespaces: needles.has_given_value(),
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
                },
            ));
        }
        let has_files = candidates.iter().any(|it| it.usage.kind == UseKind::File);
        for (it, doubt) in
            scan.drift.suspects(&suspicion, &scan.searched).filter(|it| !is_known(&it.0.object()))
        {
            let holder = (doubt == Doubt::Strong).then(|| it.holder());
            candidates.push(Candidate { pod: &it.pod, usage: &it.usage, source: it.source(), holder });
        }
        let verifies = options.verify && needles.knows_old_value();
        let checks = Vec::from_iter(candidates.into_iter().map(|it| {
            let container = Container { client, clock: &*options.clock, pod: it.pod, usage: it.usage };
            async move { (it, if verifies { container.has_old_value(needles).await } else { None }) }.boxed()
        }));
        let (mut stale, mut found) = (BTreeMap::new(), Found::default());
        for (it, has_old_value) in
            futures::stream::iter(checks).buffered(CONCURRENT).collect::<Vec<_>>().await
        {
            match has_old_value {
                Some(true) => {
                    let message =
                        format!("pod {} has an old value, and runs with {}", it.pod.name, it.source);
                    stale.insert(&it.pod.workload, OtherCopy::in_container(it.pod.workload.clone(), message));
                }
                Some(false) => {}
                None => found.unverified.extend(it.holder),
            }
        }
        found.gaps.push(match (needles.has_given_value(), verifies) {
            (true, true) => "the sources and unreadable pods of copies that were corrected before the wait",
            _ => "the pods and sources of copies that were changed or deleted before the wait",
        });
        found.gaps.extend(
            (has_files && !options.files_read_once)
                .then_some("what programs have kept from their files (--files-read-once)"),
        );
        Found { stale: stale.into_values().collect(), ..found }
    }
}

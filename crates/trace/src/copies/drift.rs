//! Finds the pods that keep the values of a Secret or ConfigMap that has been changed or deleted. Pure. Times are
//! Unix seconds.
//!
//! No search finds an old value in such an object any more, but it may have been a copy.

use std::collections::HashMap;

use coffer_model::ObjectRef;
use coffer_runtime::api::ObjectKey;

use crate::consumers::pod::{Pod, Run};
use crate::consumers::uses::Use;
use crate::holders::{Confidence, Match};
use crate::secret::Secret;
use crate::{InputKind, Options, Search, SearchResult, UseKind};

/// How long before a rotation its copies in other namespaces are likely to have been corrected.
const LEAD: i64 = 3600;
/// Every pod mounts this ConfigMap, which has only the cluster's certificate.
const ROOT_CA: &str = "kube-root-ca.crt";

/// The last write of an object. One that only removes a key leaves no time.
#[derive(Clone, Copy)]
pub(crate) struct Write {
    time: Option<i64>,
    revision: Option<u64>,
}

impl Write {
    pub(crate) fn of(object: &Secret) -> Self {
        let created = object.metadata.creation_timestamp.as_ref().map(|time| time.0.as_second());
        Self { time: object.written().max(created), revision: object.version().parse().ok() }
    }

    pub(super) fn follows_start(self, pod: &Pod) -> bool {
        self.follows(Some(pod.created), pod.revision)
    }

    fn follows(self, time: Option<i64>, revision: Option<u64>) -> bool {
        time < self.time || revision.is_some_and(|it| Some(it) < self.revision)
    }
}

/// Receives all Secrets and ConfigMaps, and then all pods.
#[derive(Default)]
pub(crate) struct Drift {
    writes: HashMap<(InputKind, ObjectKey), Write>,
    found: Vec<Drifted>,
}

/// One use that has outlasted its object's values.
pub(crate) struct Drifted {
    /// With the name under which it is reported.
    pub(crate) pod: Pod,
    pub(crate) usage: Use,
    /// `None` if the object does not exist.
    write: Option<Write>,
}

/// What follows if the container cannot be searched for the old value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Doubt {
    /// It blocks a wait.
    Strong,
    /// The report names the gap. Most optional objects have never existed, and most changes are unrelated.
    Weak,
}

/// The objects that count as possible copies of one Secret.
pub(crate) struct Suspicion<'a> {
    pub(crate) namespace: &'a str,
    /// `None` if the Secret does not exist.
    pub(crate) rotation: Option<Write>,
    /// Whether changed objects count, besides deleted ones.
    pub(crate) knows_old_value: bool,
    /// Whether a person is about to revoke a value. Other namespaces count then, and changed objects block a wait.
    pub(crate) has_given_value: bool,
}

impl Drift {
    pub(super) fn add_object(&mut self, kind: InputKind, object: &Secret) {
        self.writes.insert((kind, object.key()), Write::of(object));
    }

    pub(super) fn add_pod(&mut self, pod: &Pod, options: &Options, now: i64) {
        if !pod.containers.iter().any(|(_, run)| matches!(run, Run::Running(_))) {
            return;
        }
        let lag = i64::try_from(options.kubelet_sync_period.as_secs().saturating_mul(2)).unwrap_or(i64::MAX);
        for usage in pod.uses.iter().filter(|it| it.kind != UseKind::PullCredential && it.secret != ROOT_CA) {
            let write =
                self.writes.get(&(usage.from, ObjectKey::new(&pod.namespace, &usage.secret))).copied();
            let has_drifted = match (write, pod.run(&usage.container)) {
                (None, _) => true,
                (Some(write), Some(Run::Running(_)))
                    if usage.kind == UseKind::File && !options.files_read_once =>
                {
                    write.follows(Some(pod.created.max(now.saturating_sub(lag))), None)
                }
                (Some(write), Some(Run::Running(started) | Run::Initialized(started))) => {
                    // A restarted container gets its subPath from the pod's volume.
                    let read = if usage.kind == UseKind::Environment {
                        started
                    } else {
                        pod.created.max(started.saturating_sub(lag))
                    };
                    write.follows(Some(read), pod.revision)
                }
                (Some(_), Some(Run::Stopped) | None) => false,
            };
            self.found.extend(has_drifted.then(|| Drifted { pod: pod.clone(), usage: usage.clone(), write }));
        }
    }

    /// `searched` are the lists that it has received. An object that a failed one lacks may still exist.
    pub(crate) fn suspects<'a>(
        &'a self,
        suspicion: &'a Suspicion<'_>,
        searched: &'a [Search],
    ) -> impl Iterator<Item = (&'a Drifted, Doubt)> {
        self.found.iter().filter_map(move |it @ Drifted { pod, usage, write }| {
            let is_home = suspicion.has_given_value && pod.namespace == suspicion.namespace;
            let (is_suspect, is_strong) = match (write, suspicion.rotation) {
                (None, _) => {
                    let is_absent = searched.iter().any(|it| {
                        it.resource == usage.from.resource().plural
                            && it.result == SearchResult::Searched
                            && ["", &pod.namespace].contains(&it.namespace.as_str())
                    });
                    let is_older = suspicion.rotation.is_none_or(|it| it.follows_start(pod));
                    (is_absent, is_home && is_older || usage.required().is_some())
                }
                (Some(write), rotation) => {
                    let is_near =
                        rotation.is_none_or(|it| write.follows(it.time.map(|it| it - LEAD), it.revision));
                    (suspicion.knows_old_value, is_home || suspicion.has_given_value && is_near)
                }
            };
            (is_suspect && (suspicion.has_given_value || pod.namespace == suspicion.namespace))
                .then_some((it, if is_strong { Doubt::Strong } else { Doubt::Weak }))
        })
    }
}

impl Drifted {
    /// Whether the kubelet brings it up to date without a restart.
    pub(crate) fn sees_updates(&self, options: &Options) -> bool {
        self.usage.kind == UseKind::File
            && !options.files_read_once
            && matches!(self.pod.run(&self.usage.container), Some(Run::Running(_)))
    }

    pub(crate) fn object(&self) -> ObjectRef {
        ObjectRef::new(self.usage.from.resource().kind, &self.pod.namespace, &self.usage.secret)
    }

    /// Names the object, with what has happened to it.
    pub(crate) fn source(&self) -> String {
        let event = match (self.write, self.usage.required()) {
            (Some(_), _) => "changed",
            (None, Some(_)) => "deleted",
            (None, None) => "absent",
        };
        format!("the {event} {} {}", self.usage.from, self.usage.secret)
    }

    pub(crate) fn holder(&self) -> Match {
        let earlier = if self.write.is_some() { "earlier " } else { "" };
        Match {
            object: self.pod.workload.clone(),
            usage: format!("it has the {earlier}values of {}, which may include the old one", self.source()),
            confidence: Confidence::Possible,
            holds: true,
        }
    }
}

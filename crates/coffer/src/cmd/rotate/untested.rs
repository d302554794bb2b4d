//! Finds out what else could test a new credential that no login check covers.

use std::collections::BTreeSet;

use coffer_model::Object;
use coffer_model::annotations::login::{CHECK, Checked};
use coffer_model::eso::generator::{OWN_GROUP, group_of};
use coffer_model::secret::Secret;
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_runtime::api::PODS;
use coffer_trace::gather;
use serde::Serialize;

use super::subject::Subject;
use crate::flags::Global;

/// The warning that no login check tests a new credential.
#[derive(Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Untested {
    /// The workloads without a readiness probe, which count as ready with any value. `None` if the pods cannot be read.
    pub(crate) without_probe: Option<Vec<String>>,
}

impl Untested {
    pub(super) async fn find(global: &Global, subject: &Subject) -> Self {
        Self { without_probe: without_probe(global, subject).await }
    }
}

/// Whether the operator will test the next values with a login. For a ClusterGenerator, that shows only in the result
/// of the last check, which is recorded on `target`.
pub(super) fn has_check(object: &ExternalSecret, spec: &Spec, target: &Secret) -> bool {
    let checks = |kind: &str| {
        group_of(kind) == OWN_GROUP || kind == "ClusterGenerator" && Checked::of(&target.metadata).is_some()
    };
    object.annotations.contains_key(CHECK) || spec.generators().any(|(_, it)| checks(&it.kind))
}

async fn without_probe(global: &Global, subject: &Subject) -> Option<Vec<String>> {
    let lacks_probe = |pod: &Object| {
        pod.spec["containers"].as_array().into_iter().flatten().all(|it| it["readinessProbe"].is_null())
    };
    let pods = subject.list(&PODS).await.ok()?.into_iter().filter(lacks_probe);
    let pods = BTreeSet::from_iter(pods.filter_map(|pod| pod.metadata.name));

    let key = subject.object.target();
    let traces =
        gather::report(&subject.server.client, &key.namespace, &[key.name], &global.trace_options()).await;
    let workloads = traces.ok()?.items.into_iter().flat_map(|it| it.workloads);
    Some(workloads.filter(|it| it.pods.iter().any(|pod| pods.contains(pod))).map(|it| it.name).collect())
}

//! ClusterExternalSecret and ClusterPushSecret: one parent object, and a child in each selected namespace.
//!
//! These are the smaller differences from ESO:
//!
//! - A child that cannot be written is retried with backoff. ESO waits for `refreshTime`.
//! - A ClusterExternalSecret has a finalizer, so that its children can pass to another parent. ESO 3.0 sets none.
//! - The condition metrics stay current for a failing parent, where ESO's are stale.
//!
//! A parent that selects no namespace is Ready, because its namespaces may come later.

mod child;
mod controller;
pub(crate) mod namespace_finalizers;
pub(crate) mod only_copy;
mod pace;
pub(crate) mod pending;
pub(crate) mod planned;
mod promotion;
mod removal;
mod report;
pub(crate) mod spec;
mod status;
mod succession;

use std::sync::Arc;

use coffer_model::eso::Condition;
use coffer_resolver::EXTERNAL_SECRETS;
use coffer_runtime::api::Resource;
use coffer_runtime::metrics::Registry;
use serde_json::Value as Json;

use self::controller::Controller;
use self::status::Status;
use crate::context::watches::Watches;
use crate::push_record::object::PUSH_SECRETS;

pub(crate) use promotion::make_way;

/// The resources of ClusterExternalSecret and ClusterPushSecret.
pub(crate) const PARENTS: [Resource; 2] = [CLUSTER_EXTERNAL_SECRET.parent, CLUSTER_PUSH_SECRET.parent];

/// The enabled controllers. An operator that is limited to one namespace has none.
pub(crate) fn controllers(watches: &Watches, registry: &Registry) -> Vec<Arc<Controller>> {
    let options = &watches.shared.settings;
    [
        (&CLUSTER_EXTERNAL_SECRET, options.cluster_external_secrets),
        (&CLUSTER_PUSH_SECRET, options.cluster_push_secrets),
    ]
    .into_iter()
    .filter(|(_, enabled)| *enabled && watches.namespace.is_empty())
    .map(|(kind, _)| Controller::new(kind, watches.shared.clone(), registry))
    .collect()
}

/// The differences between the two kinds.
struct Kind {
    /// The controller's name in metrics and probes.
    name: &'static str,
    parent: Resource,
    child: Resource,
    /// The child's kind in messages.
    noun: &'static str,
    /// The field that holds the children's name, for messages.
    name_field: &'static str,
    /// The finalizer that keeps a deleted parent until its children have passed to their successors.
    finalizer: &'static str,
    /// Names of the condition and duration metrics.
    metrics: (&'static str, &'static str),
    parse: fn(&Json) -> Result<spec::Spec, serde_json::Error>,
    decode_status: fn(&Json) -> Status,
    encode_status: fn(Status, Condition) -> Json,
}

const CLUSTER_EXTERNAL_SECRET: Kind = Kind {
    name: "clusterexternalsecret",
    parent: Resource::cluster("external-secrets.io", "v1", "clusterexternalsecrets", "ClusterExternalSecret"),
    child: EXTERNAL_SECRETS,
    noun: "external secret",
    name_field: "externalSecretName",
    finalizer: "externalsecrets.external-secrets.io/clusterexternalsecret-cleanup",
    metrics: ("clusterexternalsecret_status_condition", "clusterexternalsecret_reconcile_duration"),
    parse: spec::Spec::of_external_secrets,
    decode_status: Status::of_external_secrets,
    encode_status: Status::for_external_secrets,
};

const CLUSTER_PUSH_SECRET: Kind = Kind {
    name: "clusterpushsecret",
    parent: Resource::cluster("external-secrets.io", "v1alpha1", "clusterpushsecrets", "ClusterPushSecret"),
    child: PUSH_SECRETS,
    noun: "push secret",
    name_field: "pushSecretName",
    finalizer: "externalsecrets.external-secrets.io/coffer-succession",
    metrics: ("clusterpushsecret_status_condition", "clusterpushsecret_reconcile_duration"),
    parse: spec::Spec::of_push_secrets,
    decode_status: Status::of_push_secrets,
    encode_status: Status::for_push_secrets,
};

impl Kind {
    /// Whether this is ClusterExternalSecret. Only that kind forwards the force-sync annotation.
    fn is_external_secret(&self) -> bool {
        self.child == EXTERNAL_SECRETS
    }
}

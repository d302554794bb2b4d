//! Settings beyond [`crate::OperatorConfig`].

use std::sync::Arc;
use std::time::Duration;

use coffer_providers::contract::{Ambient, Generator};
use coffer_providers::registry;
use coffer_runtime::client::RateLimit;
use coffer_runtime::health::Health;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

/// Starts work that ends when the token is cancelled.
pub type LeaderTask = Arc<dyn Fn(CancellationToken) -> BoxFuture<'static, ()> + Send + Sync>;

/// Further settings for [`crate::run_with`]. Start from [`Options::default`], which has ESO's defaults.
#[derive(Clone)]
#[non_exhaustive]
pub struct Options {
    /// The network, variables and files that providers may use. `None` gives direct connections and no
    /// ambient credentials.
    pub ambient: Option<Ambient>,
    /// The generators; by default, all that are built in.
    pub generators: Vec<Arc<dyn Generator>>,
    /// `--enable-push-secret-reconciler`.
    pub push_secrets: bool,
    /// `--enable-cluster-push-secret-reconciler`.
    pub cluster_push_secrets: bool,
    /// `--enable-cluster-external-secret-reconciler`.
    pub cluster_external_secrets: bool,
    /// `--unsafe-allow-generic-targets`: let `spec.target.manifest` write objects of any kind.
    pub generic_targets: bool,
    /// `--enable-generator-state`.
    pub generator_state: bool,
    /// `--generator-gc-grace-period`: how long a superseded generated credential stays valid.
    pub generator_gc_grace_period: Duration,
    /// `--template-left-delimiter`.
    pub template_left_delimiter: String,
    /// `--template-right-delimiter`.
    pub template_right_delimiter: String,
    /// Whether updates of a Secret record when each key changed; see [`coffer_model::annotations::key_changes`].
    pub record_key_changes: bool,
    /// A further controller, which runs while this operator is the leader.
    pub leader_task: Option<LeaderTask>,
    /// The notification endpoint that this operator serves, whether or not it is the leader.
    pub notifications: Option<Arc<crate::notify::Endpoint>>,
    /// `--concurrent-total`: how many reconciles of one kind run at once over all stores; at least 4.
    pub concurrent_total: usize,
    /// `--client-qps` and `--client-burst`. Watches and the Lease are exempt.
    pub rate_limit: Option<RateLimit>,
    /// Receives the operator's liveness and readiness checks.
    pub health: Option<Arc<Health>>,
    /// Whether the built-in controllers idle while the ConfigMap `kube-public/etcd-sync` exists.
    pub idle_on_standby: bool,
    /// Whether a store may log in with the token of the pod that this process runs in.
    pub(crate) pod_token: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            ambient: None,
            generators: registry::generators().into_iter().map(|entry| entry.generator).collect(),
            push_secrets: true,
            cluster_push_secrets: true,
            cluster_external_secrets: true,
            generic_targets: false,
            generator_state: true,
            generator_gc_grace_period: Duration::from_secs(120),
            template_left_delimiter: "{{".to_owned(),
            template_right_delimiter: "}}".to_owned(),
            record_key_changes: false,
            leader_task: None,
            notifications: None,
            concurrent_total: 128,
            rate_limit: None,
            health: None,
            idle_on_standby: false,
            pod_token: true,
        }
    }
}

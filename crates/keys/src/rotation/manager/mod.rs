//! The manager: it observes the cluster, lets the state machine decide, and performs one step at a time.

mod audit;
mod bundle_states;
mod census;
mod conditions;
mod decryption;
mod escrow;
mod follow;
mod migration;
mod nodes;
mod observe;
mod permissions;
mod reconcile;
mod summary;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coffer_runtime::api::{Api, ApiError, ObjectKey};
use coffer_runtime::health::Health;
use coffer_runtime::lease::{DEFAULT_TIMES, Election, ElectionConfig};
use coffer_runtime::metrics::Registry;
use coffer_runtime::outage::{Cause, Outages};
use coffer_store::kv::Kv;
use coffer_types::random::Random;
use coffer_types::time::Clock;
use tokio_util::sync::CancellationToken;

use super::Error;
use super::deadline::{REQUEST_TIMEOUT, within};
use super::kinds::NAMESPACE;
use super::role::{self, Monitor, Role};
use reconcile::Leader;

const LEASE: &str = "etcd-encryption-manager";

/// The key manager, which rotates a cluster's encryption keys, with its settings.
pub struct Manager {
    /// The cluster.
    pub api: Api,
    /// The cluster's etcd and its key prefix, for audits. Without it, no key is pruned.
    pub store: Option<(Arc<dyn Kv>, String)>,
    /// This replica's name in the election. `None` for the only process of an embedded store.
    pub identity: Option<String>,
    /// The longest time between two observations.
    pub poll_interval: Duration,
    /// How long the site must keep a changed role, Active or Standby, before [`Manager::run`] returns.
    pub role_flip_delay: Duration,
    /// The source of time and of pauses.
    pub clock: Arc<dyn Clock>,
    /// The source of seeds and keys.
    pub random: Arc<dyn Random>,
    /// The registry to which the manager exports its metrics.
    pub metrics: Arc<Registry>,
}

impl Manager {
    /// Runs until `stop`, or until the role has changed. Returns the old and the new role in that case.
    pub async fn run(&self, health: &Health, stop: &CancellationToken) -> Option<(Role, Role)> {
        let role_check = Readiness::new(health, "role", &self.metrics, &self.clock);
        let reconcile_check = Readiness::new(health, "reconcile", &self.metrics, &self.clock);
        reconcile_check.record(None);

        let role = stop.run_until_cancelled(self.poll_role(&role_check, &mut |seen| seen)).await?;
        tracing::info!(?role, "the key manager has started");

        let resign = stop.child_token();
        // Every replica watches the marker, so that none can later lead with an outdated role.
        let watch = async {
            let mut monitor = Monitor::new(role, self.role_flip_delay);
            let mut flipped = |seen| monitor.observe(seen, self.clock.monotonic());
            let new = stop.run_until_cancelled(self.poll_role(&role_check, &mut flipped)).await;
            resign.cancel();
            new
        };
        let (new, ()) = tokio::join!(watch, self.campaign(role, &reconcile_check, &resign));
        Some((role, new?))
    }

    /// Reads the role at each poll interval until `accept` returns one. `accept` gets `None` for an unknown role.
    async fn poll_role(
        &self,
        role_check: &Readiness,
        accept: &mut (dyn FnMut(Option<Role>) -> Option<Role> + Send),
    ) -> Role {
        loop {
            let seen = within(&*self.clock, REQUEST_TIMEOUT, role::read(&self.api)).await.map_err(|error| {
                Error::Api(ApiError { message: format!("the role is unknown: {error}"), ..error })
            });
            role_check.record(seen.as_ref().err());
            if let Some(role) = accept(seen.ok().map(|(role, _)| role)) {
                return role;
            }
            self.clock.sleep(self.poll_interval).await;
        }
    }

    /// Takes part in the election until `resign`, and runs the leader's loop during each term.
    async fn campaign(&self, role: Role, reconcile_check: &Readiness, resign: &CancellationToken) {
        let lead = |stop: CancellationToken| async move {
            stop.run_until_cancelled(Box::pin(Leader::new(self, role).run(reconcile_check))).await;
        };
        // This cannot be the end of `lead`, because that future may be dropped when the term ends.
        let step_down = || {
            summary::export(&self.metrics, None);
            reconcile_check.mark_idle();
        };

        let Some(identity) = &self.identity else {
            lead(resign.clone()).await;
            return step_down();
        };

        let (lease_duration, renew_deadline, retry_period) = DEFAULT_TIMES;
        let lease = ObjectKey::new(NAMESPACE, LEASE);
        let config = ElectionConfig {
            lease,
            identity: identity.clone(),
            lease_duration,
            renew_deadline,
            retry_period,
        };
        let outages = Outages::new("lease", self.clock.clone()).exported(&self.metrics);
        while !resign.is_cancelled() {
            let election = Election::new(config.clone(), self.api.clone(), self.clock.clone());
            election.reported(outages.clone()).run(resign.clone(), lead).await;
            step_down();
        }
    }
}

/// A readiness check that reflects the last attempt of a loop, and reports its outages.
pub(super) struct Readiness {
    name: &'static str,
    passes: Arc<AtomicBool>,
    outages: Outages,
}

impl Readiness {
    pub(super) fn new(
        health: &Health,
        name: &'static str,
        metrics: &Registry,
        clock: &Arc<dyn Clock>,
    ) -> Self {
        let passes = Arc::new(AtomicBool::new(false));
        let probed = passes.clone();
        health.add(name, move || probed.load(Ordering::Relaxed));
        Self { name, passes, outages: Outages::new("key-rotation", clock.clone()).exported(metrics) }
    }

    /// Records the result of an attempt. A conflict, or a cluster without rotation, is not a failure.
    pub(super) fn record(&self, error: Option<&Error>) {
        let error = error.filter(|error| **error != Error::NotConfigured && !error.is_conflict());
        self.passes.store(error.is_none(), Ordering::Relaxed);
        match error {
            None => self.outages.succeeded(self.name),
            Some(Error::Api(error)) => self.outages.failed(self.name, error),
            Some(error) => self.outages.failed_with(self.name, Cause::Other, &error.to_string()),
        }
    }

    /// Makes the check pass after its loop has ended, without reporting a recovery.
    fn mark_idle(&self) {
        self.outages.forget(self.name);
        self.passes.store(true, Ordering::Relaxed);
    }
}

//! The replicator's use of the Kubernetes API: the election, the rules, the marker and the report to the Active.

use std::convert::Infallible;
use std::time::Duration;

use coffer_runtime::api::{Api, CONFIG_MAPS, NAMESPACES, ObjectKey};
use coffer_runtime::lease::{DEFAULT_TIMES, Election, ElectionConfig, Ended};
use coffer_runtime::outage::Cause;
use coffer_types::time::rfc3339;
use serde_json::{Value as Json, json};
use tokio_util::sync::CancellationToken;

use super::checkpoint::cluster_id;
use super::pair::{self, MarkerStatus, Problem, Reason, StandbyReport};
use super::promotion::Promotion;
use super::{Error, Link, Replicator, Rules, Side, load_rules};

const MANAGER: &str = "coffer-sync";
/// An unchanged report is renewed this often, so that the Active can tell that it is current.
const HEARTBEAT: Duration = Duration::from_secs(30);
/// Rules are read once in this many poll intervals.
const RULES_INTERVAL: u32 = 5;

/// A replicator as part of the Standby cluster.
pub struct Standby<'a> {
    /// Its initial rules are the base to which those of the ConfigMaps are added.
    pub replicator: &'a Replicator,
    /// The Standby's API server.
    pub api: Api,
    /// The Active's API server, if it is to receive reports.
    pub active: Option<Api>,
}

impl Standby<'_> {
    /// Joins the election and replicates as its leader, until `stop`. The marker stays.
    ///
    /// # Errors
    /// The configuration is wrong, or leadership was lost.
    pub async fn run(&self, stop: CancellationToken) -> Result<(), Error> {
        let replicator = self.replicator;
        let base = replicator.rules();
        verify_target(&replicator.link, &self.api).await?;
        // A replicator that is restarted must not take the Lease of an Active.
        self.require_unpromoted().await?;
        replicator.set_rules(load_rules(&self.api, Rules::clone(&base)).await?);
        let (lease_duration, renew_deadline, retry_period) = DEFAULT_TIMES;
        let (lease, identity) =
            (ObjectKey::new("kube-system", pair::LEASE), replicator.options.identity.clone());
        let config = ElectionConfig { lease, identity, lease_duration, renew_deadline, retry_period };
        let mut outcome = None;
        let slot = &mut outcome;
        let lead =
            |stop: CancellationToken| async move { *slot = stop.run_until_cancelled(self.lead()).await };
        let election = Election::new(config, self.api.clone(), replicator.link.clock.clone());
        let ended = tokio::select! {
            ended = election.reported(replicator.outages.clone()).run(stop, lead) => ended,
            never = self.reload_rules(&base) => match never {},
        };
        match (outcome, ended) {
            (Some(Err(error)), _) => Err(error),
            (_, Ended::Shutdown) => Ok(()),
            _ => Err(Error::Displaced),
        }
    }

    async fn lead(&self) -> Result<Infallible, Error> {
        tracing::info!("Acquired leader lease");
        self.require_unpromoted().await?;
        let start = self.replicator.prepare().await?;
        self.mark().await?;
        tokio::select! {
            error = self.replicator.run_from(start) => Err(error),
            error = self.keep_marker() => Err(error),
            never = self.keep_report() => match never {},
        }
    }

    async fn reload_rules(&self, base: &Rules) -> Infallible {
        let replicator = self.replicator;
        loop {
            replicator.link.clock.sleep(replicator.options.poll_interval * RULES_INTERVAL).await;
            let loaded = load_rules(&self.api, base.clone()).await.map(|rules| replicator.set_rules(rules));
            let mut invalid = replicator.invalid_rules.lock();
            match &loaded {
                Ok(()) => *invalid = None,
                Err(Error::Rules(cause)) => {
                    *invalid = Some(Problem { reason: Reason::RulesInvalid, message: cause.clone() })
                }
                Err(_) => {}
            }
            replicator.metrics.rules_invalid.set(&[], f64::from(invalid.is_some()));
            self.record("rules", "keeping the previous rules", loaded);
        }
    }

    fn record(&self, subject: &str, consequence: &str, result: Result<(), Error>) {
        let outages = &self.replicator.outages;
        match result {
            Ok(()) => outages.succeeded(subject),
            Err(error) => outages.failed_with(subject, Cause::Other, &format!("{consequence}: {error}")),
        }
    }

    async fn keep_marker(&self) -> Error {
        loop {
            self.replicator.pause().await;
            match self.mark().await {
                Err(Error::Promoted) => return Error::Promoted,
                result => self.record("marker", "cannot update the marker", result),
            }
        }
    }

    async fn require_unpromoted(&self) -> Result<(), Error> {
        Promotion::read(&self.api).await?.map_or(Ok(()), |_| Err(Error::Promoted))
    }

    async fn mark(&self) -> Result<(), Error> {
        self.require_unpromoted().await?;
        let observed = self.replicator.observed.lock().clone();
        let status = observed.gate.map(|gate| MarkerStatus {
            source: gate.active.clone(),
            problem: observed.problem,
            ..MarkerStatus::default()
        });
        publish(&self.api, pair::MARKER, status.map(|status| self.replicator.rules().published(status))).await
    }

    async fn keep_report(&self) -> Infallible {
        let Some(active) = &self.active else { return std::future::pending().await };
        let mut sent = None;
        loop {
            self.replicator.pause().await;
            self.record("report", "cannot report to the Active", self.report(active, &mut sent).await);
        }
    }

    async fn report(&self, active: &Api, sent: &mut Option<(StandbyReport, Duration)>) -> Result<(), Error> {
        let (observed, clock) = (self.replicator.observed.lock().clone(), &self.replicator.link.clock);
        let Some(gate) = observed.gate.filter(|_| observed.reachable) else { return Ok(()) };
        let keyring = gate.standby.clone().unwrap_or_default();
        let report = StandbyReport { keyring, problem: observed.problem, observed_at: String::new() };
        match sent {
            Some((last, at)) if *last == report && clock.monotonic() < *at + HEARTBEAT => return Ok(()),
            Some(_) => {}
            None => {
                verify(
                    &self.replicator.link,
                    active,
                    Side::Source,
                    "--source-kubeconfig and --source-etcd-servers",
                )
                .await?
            }
        }
        let dated = StandbyReport { observed_at: rfc3339(clock.now()), ..report.clone() };
        publish(active, pair::REPORT, Some(json!(dated))).await?;
        *sent = Some((report, clock.monotonic()));
        Ok(())
    }
}

/// Checks that `api` serves the target. A marker on the wrong cluster would demote the Active.
///
/// # Errors
/// It serves another store, or a request failed.
pub async fn verify_target(link: &Link, api: &Api) -> Result<(), Error> {
    verify(link, api, Side::Target, "--kubeconfig and --target-etcd-servers").await
}

pub(super) async fn verify(link: &Link, api: &Api, side: Side, flags: &str) -> Result<(), Error> {
    let namespace: Json = api.get(&NAMESPACES, &ObjectKey::new("", "kube-system")).await?.unwrap_or_default();
    let stored = link.get(side, link.key(super::rules::IDENTITY)).await?;
    // The revision is known even if namespaces are encrypted.
    let revision = stored.map(|stored| stored.mod_revision.to_string()).unwrap_or_default();
    let (uid, metadata) = (cluster_id(link, side).await?, &namespace["metadata"]);
    if metadata["uid"] == uid || (uid.is_empty() && metadata["resourceVersion"] == revision) {
        return Ok(());
    }
    Err(Error::Misconfigured(format!("{flags} select different clusters, or --etcd-prefix is wrong")))
}

/// Creates the ConfigMap if it is absent, and stores `status` in it if that is known and has changed.
async fn publish(api: &Api, name: &str, status: Option<Json>) -> Result<(), Error> {
    let key = ObjectKey::new(pair::NAMESPACE, name);
    let mut wanted = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}});
    if let Some(status) = &status {
        wanted["data"][pair::DATA_KEY] = status.to_string().into();
    }
    let _: Json = match api.get::<Json>(&CONFIG_MAPS, &key).await? {
        None => api.create(&CONFIG_MAPS, &key, "", &wanted, MANAGER).await?,
        Some(map) if status.is_none() || map["data"][pair::DATA_KEY] == wanted["data"][pair::DATA_KEY] => map,
        Some(_) => api.merge_patch(&CONFIG_MAPS, &key, "", &wanted, MANAGER).await?,
    };
    Ok(())
}

//! The replicator's use of the Kubernetes API: the election, the rules, the marker and the report to the Active.

use std::convert::Infallible;
use std::time::Duration;

use coffer_runtime::api::{Api, ApiError, CONFIG_MAPS, NAMESPACES, ObjectKey};
use coffer_runtime::lease::{DEFAULT_TIMES, Election, ElectionConfig, Ended};
use coffer_runtime::outage::Cause;
use coffer_types::time::{Timestamp, rfc3339};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use tokio_util::sync::CancellationToken;

use super::checkpoint::{cluster_id, is_target_full};
use super::kms_gate::KmsGate;
use super::promotion::Promotion;
use super::replicator::Progress;
use super::{Error, KeyProof, Link, Replicator, Rules, Side, kms_probe, load_rules, surplus};
use crate::pair::{self, KmsReport, MarkerStatus, Problem, Reason, StandbyReport};
use crate::rotation::KMS_HEALTHY;
use crate::rotation::report as rotation;
use crate::rotation::report::Report;

const MANAGER: &str = "coffer-sync";
/// An unchanged report is renewed this often, so that the Active can tell that it is current.
const HEARTBEAT: Duration = Duration::from_secs(30);
/// The replication rules and the status of the Standby's key rotation are read again once in this many poll intervals.
const RULES_INTERVAL: u32 = 5;
/// How long a node of the Standby may be unhealthy before the Active is notified. A restart takes less.
const NODE_TOLERANCE: Duration = Duration::from_secs(120);

/// How long the report of one Standby keeps another from starting.
const REPORT_VALIDITY: Duration = Duration::from_secs(300);
/// The deadline for the first report, after which a known Standby replicates without it.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(10);
const SOURCE_FLAGS: &str = "--source-kubeconfig and --source-etcd-servers";

/// The parts of the report to the Active that background tasks read from the Standby's API server.
#[derive(Default)]
struct StandbyFindings {
    /// Why the Standby's API servers would not load a new encryption key.
    not_ready: Mutex<Option<Problem>>,
    kms: Mutex<Option<KmsReport>>,
}

/// A replicator that runs in the Standby cluster, with leader election, rules from ConfigMaps, and status reports.
pub struct Standby<'a> {
    /// The replicator. The rules of the ConfigMaps are added to those that it was created with.
    pub replicator: &'a Replicator,
    /// The Standby's API server.
    pub api: Api,
    /// The Active's API server, if it is to receive reports.
    pub active: Option<Api>,
}

impl Standby<'_> {
    /// Joins the election and replicates whenever it leads, until `stop`. The marker stays.
    ///
    /// # Errors
    /// The configuration is wrong, or the target is full or has been promoted.
    pub async fn run(&self, stop: CancellationToken) -> Result<(), Error> {
        let replicator = self.replicator;
        let base = replicator.rules();
        verify_target(&replicator.link, &self.api).await?;
        // A replicator that is restarted must not take the Lease of an Active.
        self.require_unpromoted().await?;
        replicator.set_rules(load_rules(&self.api, Rules::clone(&base)).await?);

        let (lease_duration, renew_deadline, retry_period) = DEFAULT_TIMES;
        let config = ElectionConfig {
            lease: ObjectKey::new("kube-system", pair::LEASE),
            identity: replicator.options.identity.clone(),
            lease_duration,
            renew_deadline,
            retry_period,
        };

        tokio::select! {
            result = self.campaign(&config, &stop) => result,
            never = self.reload_rules(&base) => match never {},
        }
    }

    /// Leads for one term after another. A missed renewal of the Lease ends only the term.
    async fn campaign(&self, config: &ElectionConfig, stop: &CancellationToken) -> Result<(), Error> {
        let replicator = self.replicator;
        let mut progress = None;
        loop {
            let mut outcome = None;
            let lead = async |stop: CancellationToken| {
                outcome = stop.run_until_cancelled(self.lead(&mut progress)).await
            };
            let election = Election::new(config.clone(), self.api.clone(), replicator.link.clock.clone());
            let ended = election.reported(replicator.outages.clone()).run(stop.clone(), lead).await;
            replicator.step_down();

            match (outcome, ended) {
                // The outage that has ended a term may not be over when the next one begins.
                (Some(Err(error)), _) if progress.is_some() && error.is_transient() => {
                    tracing::warn!("cannot resume replication yet: {error}");
                    stop.run_until_cancelled(replicator.link.clock.sleep(config.retry_period)).await;
                }
                (Some(Err(error)), _) => return Err(error),
                (_, Ended::Shutdown) => return Ok(()),
                _ if is_target_full(&replicator.link).await => return Err(Error::TargetFull),
                _ => {}
            }
        }
    }

    /// Does the leader's work: marks the cluster as a Standby, replicates, and keeps the marker and the report current.
    /// `progress` is what an earlier term of this process has left, if there was one.
    async fn lead(&self, progress: &mut Option<Progress>) -> Result<Infallible, Error> {
        tracing::info!("Acquired leader lease");
        self.require_unpromoted().await?;
        let start = self.replicator.begin_term(progress).await?;
        let assumes_keys = matches!(self.replicator.link.proof, KeyProof::Assumed);
        if let Some(active) = self.active.as_ref().filter(|_| assumes_keys) {
            self.register(active).await?;
        }
        self.mark().await?;
        if assumes_keys {
            self.replicator.kms_gate.get_or_init(|| KmsGate::new(self.api.clone()));
            // The Standby gets an empty report of its own (`NO_REPORT`), which outlasts even a promotion by hand.
            publish(&self.api, pair::REPORT, Some(json!({}))).await?;
        }

        tokio::select! {
            error = self.replicator.run_from(start) => Err(error),
            error = self.keep_marker() => Err(error),
            never = self.keep_report() => match never {},
        }
    }

    /// Makes sure that the Active knows of this Standby before any value is copied unchecked, because only then do its
    /// migrations wait for this site's KMS. An outage of its API server does not stop a Standby that it knows.
    async fn register(&self, active: &Api) -> Result<(), Error> {
        let link = &self.replicator.link;
        let result = tokio::select! {
            biased;
            result = self.send_first_report(active) => result,
            () = link.clock.sleep(REGISTRATION_TIMEOUT) => Err(ApiError::unreachable("no response").into()),
        };
        let Err(Error::Api(error)) = result else { return result };

        let report = link.key(&format!("configmaps/{}/{}", pair::NAMESPACE, pair::REPORT));
        if !matches!(error.code, 401 | 403) && link.get(Side::Source, report).await?.is_some() {
            return Ok(());
        }
        let message = format!("cannot report to the Active through --source-kubeconfig: {error}");
        Err(ApiError { message, ..error }.into())
    }

    /// Writes a report unless this Standby has one. Fails if another does, because the Active tracks only one.
    async fn send_first_report(&self, active: &Api) -> Result<(), Error> {
        let link = &self.replicator.link;
        verify(link, active, Side::Source, SOURCE_FLAGS).await?;
        let stored: Option<Json> =
            active.get(&CONFIG_MAPS, &ObjectKey::new(pair::NAMESPACE, pair::REPORT)).await?;
        let payload = stored.as_ref().and_then(|map| map["data"][pair::DATA_KEY].as_str());
        let last: StandbyReport = serde_json::from_str(payload.unwrap_or_default()).unwrap_or_default();

        let cluster = cluster_id(link, Side::Target).await?;
        let now = link.clock.now();
        let age = last.observed_at.parse().ok().map(|at| now.duration_since(at).unsigned_abs());
        if age.is_some() && (last.cluster.is_empty() || last.cluster == cluster) {
            return Ok(());
        }
        if age.is_some_and(|age| age < REPORT_VALIDITY) {
            return Err(Error::Misconfigured(format!(
                "the Active already has the Standby {:?}, and can wait for the KMS of only one; if that one is gone, \
                 delete the ConfigMap {}/{} on the Active",
                last.cluster,
                pair::NAMESPACE,
                pair::REPORT
            )));
        }

        let report = StandbyReport { cluster, observed_at: rfc3339(now), ..StandbyReport::default() };
        publish(active, pair::REPORT, Some(json!(report))).await
    }

    /// Reloads the rule ConfigMaps periodically. If they are invalid or unreadable, the previous rules stay in effect.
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
            self.track_outage("rules", "keeping the previous rules", loaded);
        }
    }

    /// Records whether a background task, named by `subject`, has failed or works again. The message of a failure
    /// starts with its `consequence`.
    fn track_outage(&self, subject: &str, consequence: &str, result: Result<(), Error>) {
        let outages = &self.replicator.outages;
        match result {
            Ok(()) => outages.succeeded(subject),
            Err(error) => outages.failed_with(subject, Cause::Other, &format!("{consequence}: {error}")),
        }
    }

    /// Refreshes the status in the Standby's marker ConfigMap once in each poll interval, until a failover promotes it.
    async fn keep_marker(&self) -> Error {
        loop {
            self.replicator.pause().await;
            match self.mark().await {
                Err(Error::Promoted) => return Error::Promoted,
                result => self.track_outage("marker", "cannot update the marker", result),
            }
        }
    }

    async fn require_unpromoted(&self) -> Result<(), Error> {
        Promotion::read(&self.api).await?.map_or(Ok(()), |_| Err(Error::Promoted))
    }

    /// Creates the ConfigMap that marks the cluster as a Standby, and publishes the Active's keys and the replicator's
    /// current problem in it.
    async fn mark(&self) -> Result<(), Error> {
        self.require_unpromoted().await?;
        let observed = self.replicator.observed.lock().clone();
        let status = observed.gate.map(|gate| {
            let status = MarkerStatus {
                source: gate.active.clone(),
                problem: observed.problem,
                ..MarkerStatus::default()
            };
            let rules = self.replicator.rules();
            let mut status = rules.published(status);
            rules.publish_settings(&mut status);
            if let Some(summary) = self.replicator.surplus.summary() {
                status[surplus::FIELD] = json!(summary);
            }
            status
        });
        publish(&self.api, pair::MARKER, status).await
    }

    /// Keeps the Active informed of the Standby's keys and problems, through a ConfigMap on the Active. Without the
    /// Active's API server, it only waits forever.
    async fn keep_report(&self) -> Infallible {
        let Some(active) = &self.active else { std::future::pending::<!>().await };
        let findings = StandbyFindings::default();
        let send = async {
            let mut sent = None;
            loop {
                self.replicator.pause().await;
                let result = self.report(active, &findings, &mut sent).await;
                self.track_outage("report", "cannot report to the Active", result);
            }
        };
        tokio::select! {
            never = send => never,
            never = self.observe_readiness(&findings) => never,
            never = kms_probe::run(self.replicator, &self.api, &findings.kms) => never,
        }
    }

    async fn observe_readiness(&self, findings: &StandbyFindings) -> Infallible {
        let clock = &self.replicator.link.clock;
        loop {
            // An API server that does not respond ends the Lease, and with it the reports.
            if let Ok(status) = rotation::status(&self.api).await {
                *findings.not_ready.lock() = status.and_then(|status| not_ready(&status, clock.now()));
            }
            clock.sleep(self.replicator.options.poll_interval * RULES_INTERVAL).await;
        }
    }

    /// Sends the report to the Active if it has changed, or if a heartbeat is due.
    ///
    /// `sent` holds the last report without its timestamp, and the monotonic time at which it was sent.
    async fn report(
        &self,
        active: &Api,
        findings: &StandbyFindings,
        sent: &mut Option<(Json, Duration)>,
    ) -> Result<(), Error> {
        let clock = &self.replicator.link.clock;
        let observed = self.replicator.observed.lock().clone();
        let Some(gate) = observed.gate.filter(|_| observed.reachable) else { return Ok(()) };

        let keyring = gate.standby.clone().unwrap_or_default();
        // A key that is not loaded yet is usually no failure, and must not hide why it never will be.
        let problem = match (observed.problem, findings.not_ready.lock().clone()) {
            (Some(problem), Some(not_ready)) if problem.reason == Reason::KeyNotLoaded => Some(not_ready),
            (problem, not_ready) => problem.or(not_ready),
        };
        let mut report = json!(StandbyReport { keyring, problem, ..StandbyReport::default() });
        if let Some(kms) = &*findings.kms.lock() {
            report[KmsReport::FIELD] = json!(kms);
        }

        match sent {
            Some((last, at)) if *last == report && clock.monotonic() < *at + HEARTBEAT => return Ok(()),
            Some(_) => {}
            None => verify(&self.replicator.link, active, Side::Source, SOURCE_FLAGS).await?,
        }

        let mut dated = report.clone();
        dated["cluster"] = cluster_id(&self.replicator.link, Side::Target).await?.into();
        dated["observedAt"] = rfc3339(clock.now()).into();
        publish(active, pair::REPORT, Some(dated)).await?;
        *sent = Some((report, clock.monotonic()));
        Ok(())
    }
}

/// Returns a problem if the Standby's own status shows that it would not load a new key.
fn not_ready(status: &Report, now: Timestamp) -> Option<Problem> {
    let message = if status.is_current(now) {
        let mut conditions = status.conditions.iter();
        let unhealthy = conditions.find(|condition| {
            matches!(condition.kind.as_str(), "Deployed" | KMS_HEALTHY) && condition.status != "True"
        })?;
        let tolerated_until = unhealthy.last_transition_time.checked_add(NODE_TOLERANCE).ok()?;
        if now < tolerated_until {
            return None;
        }
        format!("the Standby reports {}: {}", unhealthy.reason, unhealthy.message)
    } else {
        "the Standby's key manager has not reported in the last 5 minutes; start `coffer keys run` there"
            .to_owned()
    };
    Some(Problem { reason: Reason::StandbyNotReady, message })
}

/// Checks that `api` is the API server of the Standby's etcd. Creating the marker ConfigMap on the wrong cluster would
/// demote the Active.
///
/// # Errors
/// It serves another store, or a request failed.
pub async fn verify_target(link: &Link, api: &Api) -> Result<(), Error> {
    verify(link, api, Side::Target, "--kubeconfig and --target-etcd-servers").await
}

/// Checks that `api` serves the store of `side`. `flags` names the two options that must agree, for the error.
pub(super) async fn verify(link: &Link, api: &Api, side: Side, flags: &str) -> Result<(), Error> {
    let namespace: Json = api.get(&NAMESPACES, &ObjectKey::new("", "kube-system")).await?.unwrap_or_default();
    let stored = link.get(side, link.key(super::rules::IDENTITY)).await?;
    // If namespaces are encrypted, the UID cannot be read from the store, but the revision can.
    let revision = stored.map(|stored| stored.mod_revision.to_string()).unwrap_or_default();
    let uid = cluster_id(link, side).await?;

    let metadata = &namespace["metadata"];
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

//! The agent of one control-plane node: it applies the plan to the file and proves that the server loaded it.
//!
//! It keeps no state of its own on disk, and removes keys only from the file that the manager audited.

mod access;
#[cfg(target_os = "linux")]
mod attributes;
mod decide;
mod disk;
mod proof;

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::api::{Api, ApiError};
use coffer_runtime::health::Health;
use coffer_runtime::metrics::Registry;
use coffer_types::time::Clock;
use serde_json::json;

pub use decide::{Layout, Orders, Scrape};
pub use disk::{NodeFile, create_private};
pub use proof::{Metrics, Proof};
pub(super) use proof::{SecretWrites, shows_kms};

pub use super::status::NodeStatus;
pub use crate::key_file::disk::read_bounded;

use super::Error;
use super::changes::Changes;
use super::deadline::{KEY_LIST_TIMEOUT, REQUEST_TIMEOUT, TIMEOUT_CODE, within};
use super::export::Recipients;
use super::kinds::{Config, get_request};
use super::layout::KeyId;
use super::manager::Readiness;
use super::material::KeySecret;
use super::status::{DeployState, HEARTBEAT, is_recent};
use crate::kms_health::KmsHealth;

/// The first pause between two checks for a reload. Coffer's server reloads within milliseconds.
const FIRST_CHECK: Duration = Duration::from_millis(20);
/// How long the agent waits for proof that the API server has loaded its file, before it appends an empty line to force
/// a reload. kube-apiserver reads its file once a minute. One that publishes no hash may have had the content all
/// along.
const PAD_AFTER: Duration = Duration::from_secs(90);

/// The agent of one control-plane node, which writes the key manager's changes to the node's EncryptionConfiguration
/// and reports what the API server has loaded.
pub struct Agent {
    /// Any API server of the cluster.
    pub api: Api,
    /// The API server that reads `file`. This must not be a load balancer.
    pub server: kube::Client,
    /// The name or an address of the node.
    pub node: String,
    /// The EncryptionConfiguration.
    pub file: PathBuf,
    /// The longest time between two checks.
    pub poll_interval: Duration,
    /// The time after which an unloaded file is reported as `RestartFailed`.
    pub reload_timeout: Duration,
    /// The source of time and of pauses.
    pub clock: Arc<dyn Clock>,
}

/// What one agent process knows beyond its stored report.
#[derive(Default)]
struct Memory {
    recipients: Recipients,
    /// The agent's last report on its node, even if it could not be stored.
    report: Option<NodeStatus>,
    /// The hash of a file that is not loaded yet, and the time at which that was first seen.
    unloaded: Option<(String, Duration)>,
}

impl Agent {
    /// Runs until the future is dropped. It also keeps the node's keys in its report, encrypted to `recipients`, so
    /// that backups of etcd contain them.
    pub async fn run(&self, recipients: Recipients, health: &Health, metrics: &Registry) -> Infallible {
        let readiness = Readiness::new(health, "report", metrics, &self.clock);
        let gauge = metrics.gauge(
            "coffer_keys_agent_loaded",
            "1 if this node's API server has loaded the current plan.",
            &[],
        );
        let mut changes = Changes::of_config(&self.api, &*self.clock);
        let mut memory = Memory { recipients, ..Memory::default() };

        loop {
            let result = self.reconcile(&mut memory).await;
            gauge.set(&[], f64::from(u8::from(result == Ok(true))));
            readiness.record(result.as_ref().err());

            // While a reload is pending, the pause doubles from `FIRST_CHECK` up to the poll interval.
            let pause = match &memory.unloaded {
                Some((_, since)) => self.clock.monotonic().saturating_sub(*since).max(FIRST_CHECK),
                None => self.poll_interval,
            };
            changes.wait(pause.min(self.poll_interval)).await;
        }
    }

    /// Applies the manager's plan to the node's encryption file, and stores the node's report if it has changed.
    /// Returns whether the API server has loaded the plan.
    async fn reconcile(&self, memory: &mut Memory) -> Result<bool, Error> {
        let config = within(&*self.clock, REQUEST_TIMEOUT, Config::get(&self.api)).await?;
        let orders = self.orders(&config);
        let is_heartbeat_due = !is_recent(orders.stored.observed_at, self.clock.now(), HEARTBEAT);
        let mut report = memory.report.take().unwrap_or_else(|| orders.stored.clone().resumed());

        let result = self.update(&config, &orders, &mut report, is_heartbeat_due, memory).await;
        report.conclude(result.is_ok().then_some(orders.plan.generation));
        (report.state, report.message) = match result {
            Ok(failure) => self.classify(&config, &report, failure, memory),
            Err(error) => (DeployState::UpdateFailed, error.to_string()),
        };

        let kms_works = if report.has_kms() { self.kms_works().await } else { None };
        report.evidence.get_or_insert_default().kms_works = kms_works;

        // The stored time is used for the comparison, so that the time alone does not count as a change.
        report.stamp(orders.stored.observed_at.unwrap_or_default());
        let must_store = is_heartbeat_due || report != orders.stored;
        let report = memory.report.insert(report);
        if must_store {
            if matches!(report.state, DeployState::UpdateFailed | DeployState::RestartFailed) {
                tracing::warn!(state = ?report.state, "{}", report.message);
            }
            report.stamp(self.clock.now());
            let patch = json!({"deployStatus": {&self.node: report}});
            within(&*self.clock, REQUEST_TIMEOUT, config.patch_status(&self.api, patch)).await?;
        }
        Ok(report.loaded_generation.is_some())
    }

    fn orders(&self, config: &Config) -> Orders {
        let (own, others): (Vec<_>, Vec<_>) =
            config.nodes().into_iter().partition(|(name, _)| *name == self.node);
        let promotions = config.status.history.iter().filter(|entry| entry.event == "Promoted");
        Orders {
            plan: config.status.rotation.plan.clone(),
            promoted: promotions.map(|entry| entry.keys.clone()).collect(),
            stored: own.into_iter().next().map(|(_, report)| report).unwrap_or_default(),
            other_writers: others.iter().flat_map(|(_, report)| report.writers()).cloned().collect(),
        }
    }

    /// Reads the node's encryption file and the API server's metrics, writes the key manager's plan to the file, and
    /// records it all in `report`. If only the request for the metrics fails, that error is returned inside `Ok`.
    ///
    /// The plan, in `orders`, says which keys the file should have. `memory` is what the agent keeps between updates.
    async fn update(
        &self,
        config: &Config,
        orders: &Orders,
        report: &mut NodeStatus,
        is_heartbeat_due: bool,
        memory: &Memory,
    ) -> Result<Option<ApiError>, Error> {
        let mut file = NodeFile::read(&self.file)?;
        let layout = file.layout();
        // The generation is the version of the plan. While it is 0, the file is only reported.
        let generation = orders.plan.generation;

        // Scrape the metrics, which show which file the server has loaded, unless the report already proves that and no
        // heartbeat is due. The challenge is a token of the manager's, which the report repeats to show that it is
        // fresh.
        let needs_scrape = is_heartbeat_due || !is_proof_current(config, report, &layout, generation);
        let (scrape, failure) = if needs_scrape { self.scrape().await } else { (None, None) };
        report.observe(&layout, scrape.as_ref(), &config.status.challenge);

        let now = self.clock.now();
        // Decide whether to pad the file: to append an empty line, which forces a reload. That is needed if the
        // server's last load was too close to the file's change to show which came first, or if a server that publishes
        // no hash is overdue to load it. While the manager follows a KMS, the file is the administrator's and is left
        // alone.
        let may_pad = !config.spec.follows_kms() && report.loaded_hash != layout.hash;
        let must_pad = match &scrape {
            Some(Scrape::Read(metrics)) if may_pad => {
                let is_overdue = memory.unloaded.as_ref().is_some_and(|(hash, since)| {
                    *hash == layout.hash && *since + PAD_AFTER <= self.clock.monotonic()
                });
                let proves_only_by_reload = metrics.hash.is_none() && metrics.has_configuration();
                metrics.is_ambiguous(layout.changed_at, now.as_second())
                    || (is_overdue && proves_only_by_reload && !file.is_padded())
            }
            _ => false,
        };

        // Fetch the planned keys that the node lacks, and write the file. A failed fetch matters only if the write
        // fails.
        let list_error = self.fetch_missing_keys(&mut file, &orders.plan.keys).await.err();
        let rules = report.next_rules(orders);
        let write = move || {
            let file = if generation == 0 { file } else { file.write(&rules, generation, now)? };
            if must_pad { file.pad() } else { Ok(file) }
        };
        let written = tokio::task::spawn_blocking(write).await.map_err(Error::rejected)?;
        let file = written.map_err(|error| explain_failed_write(error, list_error))?;

        report.describe(&file.layout());
        // The escrow is an encrypted copy of the node's keys, which travels with backups of etcd.
        let recipients = &memory.recipients;
        report.update_escrow(recipients.names(), |keys| recipients.encrypt(&file.keys, keys, now))?;
        Ok(failure)
    }

    /// Adds the `planned` keys to `file` from their Secrets, unless the file and its history have them all.
    async fn fetch_missing_keys(&self, file: &mut NodeFile, planned: &[KeyId]) -> Result<(), ApiError> {
        if planned.iter().all(|key| file.keys.has(key)) {
            return Ok(());
        }

        let secrets = within(&*self.clock, KEY_LIST_TIMEOUT, KeySecret::list(&self.api)).await?;
        for key in secrets.iter().filter(|key| planned.contains(&key.id)) {
            file.keys.add_revision(key.revision, &key.secret);
        }
        Ok(())
    }

    /// Requests the metrics of this node's server. Returns the outcome, and the error if the request failed.
    async fn scrape(&self) -> (Option<Scrape>, Option<ApiError>) {
        let text = async { Ok::<_, ApiError>(self.server.request_text(get_request("/metrics")?).await?) };
        match within(&*self.clock, REQUEST_TIMEOUT, text).await {
            Ok(text) => (Some(Scrape::Read(Metrics::parse(&text))), None),
            Err(error) if matches!(error.code, 0 | 429 | 500..) => (Some(Scrape::Unreachable), Some(error)),
            Err(error) => (Some(Scrape::Denied), Some(error)),
        }
    }

    /// Whether the KMS plugins of this node's server work. Returns `None` if the server does not say.
    async fn kms_works(&self) -> Option<bool> {
        match KmsHealth::read(&self.server, &*self.clock).await.ok()? {
            KmsHealth::Works => Some(true),
            KmsHealth::Fails => Some(false),
            KmsHealth::Absent => None,
        }
    }

    /// Chooses the state and the message of a report whose file is up to date, and times a pending reload.
    fn classify(
        &self,
        config: &Config,
        report: &NodeStatus,
        failure: Option<ApiError>,
        memory: &mut Memory,
    ) -> (DeployState, String) {
        let failure = failure.map(|error| format!("cannot read the API server's metrics: {error}"));
        if report.loaded_generation.is_some() {
            memory.unloaded = None;
            let failed_derivation = config
                .status
                .conditions
                .iter()
                .find(|condition| condition.kind == "Derived" && condition.status == "False");
            return match failed_derivation {
                Some(condition) => (DeployState::UpdateFailed, condition.message.clone()),
                None => (DeployState::Success, failure.unwrap_or_default()),
            };
        }

        let now = self.clock.monotonic();
        memory.unloaded.take_if(|(hash, _)| *hash != report.config_hash);
        let (_, since) = memory.unloaded.get_or_insert_with(|| (report.config_hash.clone(), now));
        let is_late = *since + self.reload_timeout <= now || report.is_unconfigured();
        let file = self.file.display().to_string();
        let message = match failure {
            Some(message) => message,
            None if is_late && config.spec.follows_kms() => report.advice_for_read_only(&file),
            None if is_late => report.advice(&file),
            None => "waiting for the API server to load the file".to_owned(),
        };
        (if is_late { DeployState::RestartFailed } else { DeployState::Updated }, message)
    }
}

/// Whether the report already proves that the API server has loaded this file, and repeats the manager's latest token.
/// The server's metrics then need not be read again.
fn is_proof_current(config: &Config, report: &NodeStatus, layout: &Layout, generation: u64) -> bool {
    // A server for which the manager has no report may be this one, after a restart.
    let knows_all_servers = config.status.missing_nodes.is_empty();
    let has_loaded_file = report.loaded_generation == Some(generation) && report.loaded_hash == layout.hash;
    let is_evidence_current = report.evidence.as_ref().is_some_and(|evidence| {
        evidence.responds
            && evidence.challenge == config.status.challenge
            && evidence.changed_at == layout.changed_at
    });
    knows_all_servers && has_loaded_file && is_evidence_current
}

/// Adds to the error of a write that the key Secrets could not be listed, which is then its likely cause.
fn explain_failed_write(error: Error, list_error: Option<ApiError>) -> Error {
    match list_error {
        Some(cause) if matches!(cause.code, 429 | 500 | TIMEOUT_CODE) => Error::Rejected(format!(
            "cannot list the key Secrets: {cause}; {error}. If this node's API server cannot decrypt them, \
             append another node's history file to this node's, or restart the agent with another server's \
             address in its kubeconfig and this node's server as --apiserver-url"
        )),
        Some(cause) => Error::Rejected(format!("cannot list the key Secrets: {cause}; {error}")),
        None => error,
    }
}

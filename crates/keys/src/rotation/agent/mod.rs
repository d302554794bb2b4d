//! The agent of one control-plane node: it applies the plan to the file and proves that the server loaded it.
//!
//! It keeps no state of its own on disk, and removes only the keys that the plan names.

mod disk;
mod proof;

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use coffer_config::encryption::reload::content_hash;
use coffer_runtime::api::{Api, ApiError};
use coffer_runtime::health::Health;
use coffer_runtime::metrics::Registry;
use coffer_types::time::Clock;
use serde_json::json;

pub use disk::{NodeFile, create_private, read_bounded};
pub use proof::Proof;

use super::Error;
use super::changes::Changes;
use super::kinds::{Config, get_request};
use super::layout::{KeyId, Rule};
use super::manager::Readiness;
use super::material::KeySecret;
use super::status::{DeployState, HEARTBEAT, NodeStatus, is_recent};

/// The first pause between two checks for a reload. Coffer's server reloads within milliseconds.
const FIRST_CHECK: Duration = Duration::from_millis(20);

/// An agent's settings.
pub struct Agent {
    /// Any API server of the cluster.
    pub api: Api,
    /// The API server that reads `file`. Never a load balancer.
    pub server: kube::Client,
    /// The name or an address of the node.
    pub node: String,
    /// The EncryptionConfiguration.
    pub file: PathBuf,
    /// The longest time between two checks.
    pub poll_interval: Duration,
    /// The time after which an unloaded file is reported as `RestartFailed`.
    pub reload_timeout: Duration,
    /// The clock.
    pub clock: Arc<dyn Clock>,
}

/// The hash of a file that is not loaded yet, and the time at which that was first seen.
type Unloaded = Option<(String, Duration)>;

impl Agent {
    /// Runs until the future is dropped.
    pub async fn run(&self, health: &Health, metrics: &Registry) -> Infallible {
        let readiness = Readiness::new(health, "report");
        let gauge = metrics.gauge(
            "coffer_keys_agent_loaded",
            "1 if this node's API server has loaded the current plan.",
            &[],
        );
        let (mut changes, mut unloaded) = (Changes::of_config(&self.api), None);
        loop {
            let result = self.reconcile(&mut unloaded).await;
            gauge.set(&[], f64::from(u8::from(result == Ok(true))));
            readiness.record(result.as_ref().err());
            let pause = match &unloaded {
                Some((_, since)) => self.clock.monotonic().saturating_sub(*since).max(FIRST_CHECK),
                None => self.poll_interval,
            };
            changes.wait(&*self.clock, pause.min(self.poll_interval)).await;
        }
    }

    /// Returns whether the server has loaded the plan.
    async fn reconcile(&self, unloaded: &mut Unloaded) -> Result<bool, Error> {
        let config = Config::get(&self.api).await?;
        let own = config.nodes().into_iter().find(|(name, _)| *name == self.node);
        let before = own.map(|(_, report)| report).unwrap_or_default();
        let due = !is_recent(before.observed_at, self.clock.now(), HEARTBEAT);
        let mut report = NodeStatus { loaded_generation: None, ..before.clone() };
        (report.state, report.message) = match self.update_file(&config).await {
            Ok(file) => {
                let failure = self.inspect(&file, &mut report, due).await.err();
                self.classify(&config, &mut report, failure, unloaded)
            }
            Err(error) => (DeployState::UpdateFailed, error.to_string()),
        };
        if due || report != before {
            if matches!(report.state, DeployState::UpdateFailed | DeployState::RestartFailed) {
                tracing::warn!(state = ?report.state, "{}", report.message);
            }
            report.observed_at = Some(self.clock.now());
            config.patch_status(&self.api, json!({"deployStatus": {&self.node: report}})).await?;
        }
        Ok(report.loaded_generation.is_some())
    }

    async fn update_file(&self, config: &Config) -> Result<NodeFile, Error> {
        let plan = &config.status.rotation.plan;
        let mut file = NodeFile::read(&self.file)?;
        if plan.generation == 0 {
            return Ok(file);
        }
        if !plan.keys.iter().all(|key| file.keys.has(key)) {
            for key in KeySecret::list(&self.api).await? {
                file.keys.add_revision(key.revision, &key.secret);
            }
        }
        let rules = plan.apply(&file.keys.rules);
        let has = |rules: &[Rule], key: &KeyId| rules.iter().any(|rule| rule.keys.contains(key));
        for (name, peer) in config.nodes().iter().filter(|(name, _)| *name != self.node) {
            let mut writers = peer.rules.iter().filter_map(|rule| rule.keys.first());
            if let Some(key) = writers.find(|key| has(&file.keys.rules, key) && !has(&rules, key)) {
                return Err(Error::Rejected(format!(
                    "the plan removes {key}, which is the write key of {name}"
                )));
            }
        }
        let (generation, now) = (plan.generation, self.clock.now());
        tokio::task::spawn_blocking(move || file.write(&rules, generation, now))
            .await
            .map_err(Error::rejected)?
    }

    /// Describes the file and asks the server for proof. An earlier proof stands while the server is down.
    async fn inspect(&self, file: &NodeFile, report: &mut NodeStatus, recheck: bool) -> Result<(), ApiError> {
        report.config_hash = content_hash(file.content.expose());
        report.rules.clone_from(&file.keys.rules);
        report.revision =
            report.rules.iter().filter_map(|rule| rule.keys.first()?.revision()).max().unwrap_or(0);
        report.highest_revision = file.keys.keys().filter_map(KeyId::revision).max().unwrap_or(0);
        if recheck || report.loaded_hash != report.config_hash {
            let metrics = self.server.request_text(get_request("/metrics")?).await?;
            let proof = Proof::read(&metrics, &report.config_hash, file.changed_at());
            if !proof.loaded_hash.is_empty() {
                (report.loaded_hash, report.server) = (proof.loaded_hash, proof.server);
            }
        }
        Ok(())
    }

    fn classify(
        &self,
        config: &Config,
        report: &mut NodeStatus,
        failure: Option<ApiError>,
        unloaded: &mut Unloaded,
    ) -> (DeployState, String) {
        if report.loaded_hash == report.config_hash {
            *unloaded = None;
            report.loaded_generation = Some(config.status.rotation.plan.generation);
            let mut conditions = config.status.conditions.iter();
            return match conditions
                .find(|condition| condition.kind == "Derived" && condition.status == "False")
            {
                Some(condition) => (DeployState::UpdateFailed, condition.message.clone()),
                None => (DeployState::Success, String::new()),
            };
        }
        let now = self.clock.monotonic();
        unloaded.take_if(|(hash, _)| *hash != report.config_hash);
        let (_, since) = unloaded.get_or_insert_with(|| (report.config_hash.clone(), now));
        let late = *since + self.reload_timeout <= now;
        let message = match failure {
            Some(error) => format!("cannot read the API server's metrics: {error}"),
            None if late => format!(
                "the API server has not loaded {}; restart it, or run it with \
                 --encryption-provider-config-automatic-reload and the file's directory mounted",
                self.file.display()
            ),
            None => "waiting for the API server to load the file".to_owned(),
        };
        (if late { DeployState::RestartFailed } else { DeployState::Updated }, message)
    }
}

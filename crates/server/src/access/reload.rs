//! Applies a file whenever it changes. A file that fails is reported once and retried, because the cause
//! may lie elsewhere: a kubeconfig that is written later, or an issuer that is down.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coffer_config::encryption::reload::content_hash;
use coffer_runtime::metrics::Family;
use coffer_types::SecretBytes;
use coffer_types::time::{Clock, Timestamp};

use super::Services;
use crate::encryption::{ConfigFile, SETTLE};

/// The interval at which a watched file is read again, for changes that cause no notification.
const POLL: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_secs(10);
/// The value of the metric label `apiserver_id_hash`, by which upstream tells servers apart. Coffer leaves it empty.
const SERVER: &str = "";

pub(super) const AUTHENTICATION_METRICS: [&str; 3] = [
    "apiserver_authentication_config_controller_automatic_reloads_total",
    "apiserver_authentication_config_controller_automatic_reload_last_timestamp_seconds",
    "apiserver_authentication_config_controller_last_config_info",
];
pub(super) const AUTHORIZATION_METRICS: [&str; 3] = [
    "apiserver_authorization_config_controller_automatic_reloads_total",
    "apiserver_authorization_config_controller_automatic_reload_last_timestamp_seconds",
    "apiserver_authorization_config_controller_last_config_info",
];

/// A watched file and the content that is in use.
pub struct LoadedFile {
    /// The path, for logs.
    pub name: String,
    /// Reads the file and reports changes.
    pub source: Box<dyn ConfigFile>,
    /// The content that is in use.
    pub content: SecretBytes,
}

/// The part of the server that a reloadable file configures, such as the authorizers.
#[async_trait]
pub(super) trait Target: Send + Sync + 'static {
    /// Puts new content of the file into effect. An error leaves the previous content in use.
    async fn apply(&self, content: &[u8]) -> Result<(), String>;
}

pub(super) struct Reloader {
    file: LoadedFile,
    target: Box<dyn Target>,
    metrics: Option<Metrics>,
}

struct Metrics {
    reloads: Arc<Family>,
    last_reload: Arc<Family>,
    info: Arc<Family>,
}

impl Reloader {
    pub(super) fn new(file: LoadedFile, target: impl Target) -> Self {
        Self { file, target: Box::new(target), metrics: None }
    }

    pub(super) fn with_metrics(
        self,
        [reloads, last_reload, info]: [&'static str; 3],
        services: &Services,
    ) -> Self {
        let registry = &services.metrics;
        let by_status = &["status", "apiserver_id_hash"];
        let metrics = Metrics {
            reloads: registry.counter(reloads, "Reloads of the file, by result.", by_status),
            last_reload: registry.gauge(last_reload, "Time of the last reload, by result.", by_status),
            info: registry.gauge(
                info,
                "The hash of the file that is in use.",
                &["apiserver_id_hash", "hash"],
            ),
        };
        metrics.set_in_use(&self.file.content);
        Self { metrics: Some(metrics), ..self }
    }

    /// Applies the file after each change, until the future is dropped.
    pub(super) async fn run(mut self, clock: Arc<dyn Clock>) {
        // The content or read error of the last attempt, if that failed. The same failure is logged only once.
        let mut last_failure = None;
        loop {
            tokio::select! {
                () = clock.sleep(if last_failure.is_some() { RETRY } else { POLL }) => {}
                () = self.file.source.changed() => clock.sleep(SETTLE).await,
            }

            let read = self.file.source.read().await;
            let result = match &read {
                Ok(content) => self.apply(content, &*clock).await,
                Err(error) => Err(error.clone()),
            };

            if let Err(error) = &result
                && last_failure.as_ref() != Some(&read)
            {
                tracing::error!(
                    file = self.file.name,
                    error,
                    "cannot reload the file; its previous content stays in use"
                );
                self.count("failure", clock.now());
            }
            if result.is_ok() && last_failure.is_some() {
                // This is a warning so that it is visible at the default level, and the error is not the last line
                // about this file.
                tracing::warn!(file = self.file.name, "the file is valid again and in use");
            }
            last_failure = result.is_err().then_some(read);
        }
    }

    async fn apply(&mut self, content: &SecretBytes, clock: &dyn Clock) -> Result<(), String> {
        if *content != self.file.content {
            self.target.apply(content.expose()).await?;
            self.file.content = content.clone();
            tracing::info!(file = self.file.name, "reloaded the file");
            self.count("success", clock.now());
        }
        Ok(())
    }

    fn count(&self, status: &str, now: Timestamp) {
        let Some(metrics) = &self.metrics else { return };
        metrics.set_in_use(&self.file.content);
        metrics.last_reload.set(&[status, SERVER], now.as_second() as f64);
        metrics.reloads.increment(&[status, SERVER]);
    }
}

impl Metrics {
    fn set_in_use(&self, content: &SecretBytes) {
        self.info.remove(|_| true);
        self.info.set(&[SERVER, &content_hash(content.expose())], 1.0);
    }
}

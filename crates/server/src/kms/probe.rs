//! Probes KMS plugins, for health checks and because the status of a v2 plugin can rotate the write key.

use std::sync::Arc;

use async_trait::async_trait;
use coffer_crypto::kms::poll::{self, LastAnswer};
use coffer_crypto::kms::{KmsV1Service, KmsV2};
use coffer_types::SecretBytes;
use coffer_types::time::Clock;
use parking_lot::Mutex;

use super::client::ClientV1;
use crate::health::HealthCheck;

/// The plaintext that a v1 plugin encrypts and decrypts in a probe. The result is not compared with it.
const PING: &[u8] = b"ping";

/// The KMS plugin that a health probe calls.
pub(super) enum Probed {
    V1 { name: String, service: Arc<ClientV1> },
    V2(Arc<KmsV2>),
}

/// A KMS plugin with the cached result of its last health probe.
pub(super) struct Probe {
    probed: Probed,
    clock: Arc<dyn Clock>,
    /// Locked during a probe, so that concurrent callers wait and then share its result.
    last: Mutex<LastAnswer>,
}

impl Probe {
    pub(super) fn new(probed: Probed, clock: Arc<dyn Clock>) -> Self {
        Self { probed, clock, last: Mutex::new(LastAnswer::default()) }
    }

    pub(super) fn name(&self) -> &str {
        match &self.probed {
            Probed::V1 { name, .. } => name,
            Probed::V2(provider) => provider.name(),
        }
    }

    /// Whether a probe can change the key that encrypts new writes, which is so for KMS v2. Such a plugin is polled.
    pub(super) fn has_state(&self) -> bool {
        matches!(self.probed, Probed::V2(_))
    }

    /// Probes the plugin, unless the cached result is still fresh. Blocks until the plugin responds or times out.
    pub(super) fn check(&self) -> Result<(), String> {
        let mut last = self.last.lock();
        if let Some(result) = last.fresh(self.clock.monotonic()) {
            return result;
        }
        // As upstream, this caller gets the full message, and later ones get the cached bare error.
        let (returned, cached) = match self.call_plugin() {
            Ok(()) => (Ok(()), Ok(())),
            Err((returned, cached)) => (Err(returned), Err(cached)),
        };
        last.keep(cached, self.clock.monotonic());
        returned
    }

    /// Probes the KMS plugin. An error has two messages: the full one for this caller, and a shorter one that is cached
    /// for later callers.
    fn call_plugin(&self) -> Result<(), (String, String)> {
        match &self.probed {
            Probed::V2(provider) => provider.probe().map_err(|error| (error.text, error.remembered)),
            Probed::V1 { name, service } => {
                let failed = |section: &str, error: &dyn std::fmt::Display| {
                    let text = format!(
                        "failed to perform {section} section of the healthz check for KMS Provider {name}, error: \
                         {error}"
                    );
                    (text, error.to_string())
                };
                let encrypted = service
                    .encrypt(&SecretBytes::new(PING.to_vec()))
                    .map_err(|error| failed("encrypt", &error))?;
                service.decrypt(&encrypted).map(drop).map_err(|error| failed("decrypt", &error))
            }
        }
    }
}

/// Runs [`Probe::check`] in a thread of its own, for which the process does not wait at exit.
async fn check(probe: &Arc<Probe>) -> Result<(), String> {
    let probe = Arc::clone(probe);
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let started = std::thread::Builder::new().name("kms-plugin-check".to_owned()).spawn(move || {
        // The caller may have been cancelled.
        let _ = sender.send(probe.check());
    });
    started.map_err(|error| format!("cannot start a thread: {error}"))?;
    receiver.await.unwrap_or_else(|_| Err("the check was interrupted".to_owned()))
}

/// Probes a plugin for ever, at an interval that depends on whether it was last healthy.
pub(super) async fn poll(probe: Arc<Probe>, clock: Arc<dyn Clock>) {
    // The plugin was already probed when the configuration was loaded.
    let mut was_healthy = probe.last.lock().fresh(clock.monotonic()).is_some_and(|result| result.is_ok());
    loop {
        clock.sleep(poll::next(was_healthy)).await;
        let checked = check(&probe).await;
        match &checked {
            Err(error) => tracing::warn!(provider = probe.name(), error, "the KMS plugin is unhealthy"),
            Ok(()) if !was_healthy => {
                tracing::info!(provider = probe.name(), "the KMS plugin is healthy again")
            }
            Ok(()) => {}
        }
        was_healthy = checked.is_ok();
    }
}

/// The health check of one plugin, named after its position in the configuration.
pub(super) struct PluginCheck {
    name: String,
    probe: Arc<Probe>,
}

impl PluginCheck {
    pub(super) fn new(index: usize, probe: &Arc<Probe>) -> Self {
        Self { name: format!("kms-provider-{index}"), probe: Arc::clone(probe) }
    }
}

#[async_trait]
impl HealthCheck for PluginCheck {
    fn name(&self) -> &str {
        &self.name
    }

    async fn check(&self) -> Result<(), String> {
        check(&self.probe).await
    }

    fn live(&self) -> bool {
        false
    }
}

/// The health check that covers all plugins.
pub(super) struct AllPluginsCheck(Vec<Arc<Probe>>);

impl AllPluginsCheck {
    pub(super) fn new(probes: Vec<Arc<Probe>>) -> Self {
        Self(probes)
    }
}

#[async_trait]
impl HealthCheck for AllPluginsCheck {
    fn name(&self) -> &str {
        "kms-providers"
    }

    /// Probes the plugins one after the other, as upstream does.
    async fn check(&self) -> Result<(), String> {
        let mut errors = Vec::new();
        for (index, probe) in self.0.iter().enumerate() {
            if let Err(error) = check(probe).await {
                errors.push(format!("kms-provider-{index}: {error}"));
            }
        }
        match errors.as_slice() {
            [] => Ok(()),
            [single] => Err(single.clone()),
            several => Err(format!("[{}]", several.join(", "))),
        }
    }

    fn live(&self) -> bool {
        false
    }
}

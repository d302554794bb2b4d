//! The KMS plugins of an encryption configuration: connections, health checks and polling.
//!
//! `coffer_crypto::kms` defines the stored format and chooses the write key. This module has the calls, the timers
//! and the metrics.

mod calls;
mod client;
mod endpoint;
mod metrics;
mod probe;

use std::sync::Arc;
use std::time::Duration;

use coffer_config::encryption::{KMS_V1_DEPRECATED, Kms, KmsPlugins};
use coffer_crypto::Layer;
use coffer_crypto::kms::{KmsV1, KmsV2, KmsV2Parts};
use coffer_runtime::metrics::Registry;
use coffer_types::random::Random;
use coffer_types::time::Clock;
use futures::future::join_all;

use crate::health::HealthCheck;
use calls::CallThread;
use client::{ClientV1, ClientV2, Connection};
use metrics::Metrics;
use probe::{Probe, Probed};

pub use endpoint::socket_name;

/// The dependencies with which KMS plugins are connected.
pub struct PluginParts {
    /// The clock for the timeouts of calls, for polling and for metrics.
    pub clock: Arc<dyn Clock>,
    /// The source of seeds, nonces and the UIDs of calls.
    pub random: Arc<dyn Random>,
    /// The metrics in which the plugins' calls and keys are recorded.
    pub metrics: PluginMetrics,
    /// The feature gate `KMSv1`: whether providers of the deprecated KMS v1 API are accepted.
    pub allow_v1: bool,
}

/// The metrics of KMS plugins. One instance is shared by all loads of a configuration.
#[derive(Clone)]
pub struct PluginMetrics(Arc<Metrics>);

impl PluginMetrics {
    /// Registers the metrics in `registry`.
    pub fn new(registry: &Registry, clock: Arc<dyn Clock>) -> Self {
        Self(Arc::new(Metrics::new(registry, clock)))
    }
}

/// The KMS plugins of one loaded encryption configuration.
pub struct Plugins {
    parts: PluginParts,
    metrics: Arc<Metrics>,
    calls: Arc<CallThread>,
    probes: Vec<Arc<Probe>>,
    /// The sum of the plugins' timeouts, from which [`Self::close_grace_period`] follows.
    timeouts: Duration,
    has_v1: bool,
}

impl Plugins {
    /// Creates an empty set. Plugins are added while the configuration's transformers are built.
    ///
    /// # Errors
    /// When the thread that makes the calls cannot be started.
    pub fn new(parts: PluginParts) -> std::io::Result<Self> {
        Ok(Self {
            metrics: Arc::clone(&parts.metrics.0),
            calls: Arc::new(CallThread::start()?),
            parts,
            probes: Vec::new(),
            timeouts: Duration::ZERO,
            has_v1: false,
        })
    }

    /// Probes every plugin once. An unhealthy one is only logged, because it is probed again later.
    ///
    /// This blocks until every plugin has responded or timed out.
    pub fn ask_once(&self) {
        for probe in &self.probes {
            if let Err(error) = probe.check() {
                tracing::info!(provider = probe.name(), error, "kms plugin failed health check probe");
            }
        }
    }

    /// Returns a future that polls the status of the KMS v2 plugins for ever, because a new key ID in it changes the
    /// key that encrypts new writes. Only health checks probe the v1 plugins.
    pub fn poll(&self) -> impl Future<Output = ()> + Send + 'static {
        let clock = Arc::clone(&self.parts.clock);
        let polled = self.probes.iter().filter(|probe| probe.has_state());
        let loops: Vec<_> = polled.map(|probe| probe::poll(Arc::clone(probe), Arc::clone(&clock))).collect();
        async move {
            join_all(loops).await;
        }
    }

    /// Returns the plugins' health checks under upstream's names. Each plugin gets its own if one of them is v1 and
    /// the configuration is not `reloaded`. Otherwise one check covers them all.
    pub fn health_checks(&self, reloaded: bool) -> Vec<Arc<dyn HealthCheck>> {
        if reloaded || !self.has_v1 {
            if self.probes.is_empty() && !reloaded {
                return Vec::new();
            }
            return vec![Arc::new(probe::AllPluginsCheck::new(self.probes.clone()))];
        }
        let each = self.probes.iter().enumerate();
        each.map(|(index, probe)| Arc::new(probe::PluginCheck::new(index, probe)) as Arc<dyn HealthCheck>)
            .collect()
    }

    /// How long these plugins stay connected after a reload has replaced them, so that calls in flight can finish.
    pub fn close_grace_period(&self) -> Duration {
        self.timeouts * 2
    }
}

impl KmsPlugins for Plugins {
    /// Creates the client of one KMS provider, adds it to the plugins whose health is probed, and returns the
    /// transformer that encrypts with it.
    fn connect(&mut self, kms: &Kms) -> Result<Arc<dyn Layer>, String> {
        let v1 = kms.api_version == "v1";
        if v1 && !self.parts.allow_v1 {
            return Err(KMS_V1_DEPRECATED.to_owned());
        }

        let timeout = Duration::from_nanos(u64::try_from(kms.timeout).unwrap_or_default());
        let connection = Connection::new(&kms.name, &kms.endpoint, timeout, &self.parts.clock, &self.calls)
            .map_err(|error| {
            let version = if v1 { "KMSv1" } else { "KMSv2" };
            format!("could not configure {version}-Plugin's probe {:?}, error: {error}", kms.name)
        })?;

        // `probed` is what health checks call, and `layer` encrypts and decrypts. The sum in `timeouts` sets how long
        // the plugins stay connected after a reload.
        let (probed, layer): (Probed, Arc<dyn Layer>) = if v1 {
            let service = Arc::new(ClientV1::new(connection));
            let size = kms.cache_size.unwrap_or_default();
            let clock = Arc::clone(&self.parts.clock);
            let random = Arc::clone(&self.parts.random);
            let layer = KmsV1::new(service.clone(), size, clock, random, self.metrics.clone());
            // The health check of a v1 plugin makes two calls.
            self.timeouts += timeout * 2;
            self.has_v1 = true;
            tracing::warn!(
                provider = kms.name,
                "KMSv1 is deprecated and will only receive security updates going forward. Use KMSv2 instead."
            );
            (Probed::V1 { name: kms.name.clone(), service }, Arc::new(layer))
        } else {
            let provider = Arc::new(KmsV2::new(KmsV2Parts {
                name: kms.name.clone(),
                service: Arc::new(ClientV2::new(connection, self.metrics.clone())),
                clock: Arc::clone(&self.parts.clock),
                random: Arc::clone(&self.parts.random),
                observer: self.metrics.clone(),
            }));
            self.timeouts += timeout;
            (Probed::V2(provider.clone()), provider)
        };

        self.probes.push(Arc::new(Probe::new(probed, Arc::clone(&self.parts.clock))));
        Ok(layer)
    }
}

impl std::fmt::Debug for Plugins {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_list().entries(self.probes.iter().map(|probe| probe.name())).finish()
    }
}

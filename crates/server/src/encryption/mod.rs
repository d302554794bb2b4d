//! Loads the encryption configuration, reports on it, and replaces it while the server runs.
//!
//! [`coffer_config::encryption::reload`] decides when a new file takes effect, and [`crate::kms`] calls the plugins.
//! Absent on purpose: file I/O, which the caller provides as a [`ConfigFile`].

mod health;
mod loader;
mod metrics;
mod reloader;
pub(crate) mod transform_metrics;

use std::sync::Arc;

use arc_swap::ArcSwap;
use async_trait::async_trait;
use coffer_config::encryption::{Reload, ShownRule, Transformers};
use coffer_types::SecretBytes;
use parking_lot::Mutex;

use crate::health::HealthCheck;
use crate::kms::Plugins;
use metrics::Metrics;

pub use loader::{LoadError, Loader, LoaderParts};
pub use reloader::{Reloader, SETTLE, Vet};

/// A configuration file that can be read and watched for changes.
#[async_trait]
pub trait ConfigFile: Send + Sync + 'static {
    /// Reads the whole file. An error message must not quote its content.
    async fn read(&self) -> Result<SecretBytes, String>;

    /// Completes when the file may have changed since it was last read. Missing a change is tolerable, because the file
    /// is also read every minute.
    async fn changed(&self);
}

/// A loaded encryption configuration, with its transformers and KMS plugins.
pub struct InUse {
    transformers: Arc<Transformers>,
    plugins: Option<Plugins>,
    /// The task that polls the plugins. It is aborted when the configuration is dropped.
    polling: Option<tokio::task::AbortHandle>,
    hash: String,
    rules: Vec<ShownRule>,
    /// The loader's settings and the file's content, which [`Self::afresh`] loads again.
    source: Option<(LoaderParts, SecretBytes)>,
}

impl InUse {
    /// Returns the configuration of a server without a file, which encrypts nothing.
    fn none() -> Self {
        Self {
            transformers: Arc::new(Transformers::identity()),
            plugins: None,
            polling: None,
            hash: String::new(),
            rules: Vec::new(),
            source: None,
        }
    }

    /// The transformers that encrypt and decrypt stored values.
    pub fn transformers(&self) -> Arc<Transformers> {
        Arc::clone(&self.transformers)
    }

    /// The hash of the file from which this was loaded, or "" if there is none.
    pub fn hash(&self) -> &str {
        &self.hash
    }

    /// The configuration's resources and providers, for reports. Each key appears only as a fingerprint.
    pub fn rules(&self) -> &[ShownRule] {
        &self.rules
    }

    /// Loads the same configuration again, as a server that started now would have it. A running server caches data
    /// keys that its plugins may no longer be able to decrypt, and learns of their new keys only at the next poll.
    ///
    /// # Errors
    /// When the plugins cannot be set up again.
    pub async fn afresh(&self) -> Result<Self, LoadError> {
        let Some((parts, bytes)) = &self.source else { return Ok(Self::none()) };
        Loader::new(LoaderParts { metrics: Arc::default(), ..parts.clone() }).load(bytes.expose()).await
    }

    /// Checks that all KMS plugins of the configuration are healthy.
    ///
    /// # Errors
    /// The health check's message about the unhealthy plugins.
    pub async fn check_plugins(&self) -> Result<(), String> {
        match self.plugins_check() {
            Some(check) => check.check().await,
            None => Ok(()),
        }
    }

    /// Returns one health check for all plugins, or `None` for a server without a configuration.
    fn plugins_check(&self) -> Option<Arc<dyn HealthCheck>> {
        self.plugins.as_ref()?.health_checks(true).into_iter().next()
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        if let Some(polling) = &self.polling {
            polling.abort();
        }
    }
}

/// Whether the encryption configuration file matches the configuration that the server uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OnDisk {
    /// The file holds the configuration that is in use.
    InUse,
    /// The file holds another configuration, or cannot be read.
    Other {
        /// Why the file is not in use, for the log and for administrators.
        why: String,
    },
}

/// The server's current encryption configuration, and the source of its health checks and metrics.
pub struct Encryption {
    current: ArcSwap<InUse>,
    reload: Reload,
    on_disk: Mutex<OnDisk>,
    /// The metrics of the configuration, or `None` if the server has no configuration file.
    metrics: Option<Metrics>,
}

impl Encryption {
    /// Returns the state of a server without a configuration file, which encrypts nothing.
    pub fn none() -> Arc<Self> {
        Arc::new(Self {
            current: ArcSwap::from_pointee(InUse::none()),
            reload: Reload::Never,
            on_disk: Mutex::new(OnDisk::InUse),
            metrics: None,
        })
    }

    /// Starts with the configuration that `loader` has `loaded` at startup.
    pub fn start(loader: &Loader, loaded: InUse) -> Arc<Self> {
        let metrics = Metrics::new(loader);
        metrics.in_use(&loaded);
        metrics.on_disk(&OnDisk::InUse);
        Arc::new(Self {
            current: ArcSwap::from_pointee(loaded),
            reload: loader.reload(),
            on_disk: Mutex::new(OnDisk::InUse),
            metrics: Some(metrics),
        })
    }

    /// Returns the current configuration. It stays usable for as long as the caller holds it, even after a reload.
    pub fn current(&self) -> Arc<InUse> {
        self.current.load_full()
    }

    /// Whether the file matched the configuration in use when it was last read.
    pub fn on_disk(&self) -> OnDisk {
        self.on_disk.lock().clone()
    }

    /// The health checks that a server with this configuration has.
    pub fn health_checks(self: &Arc<Self>) -> Vec<Arc<dyn HealthCheck>> {
        if self.metrics.is_none() {
            return Vec::new();
        }
        let mut checks = match self.reload {
            Reload::Automatic => health::reloaded(self),
            Reload::Never => self
                .current()
                .plugins
                .as_ref()
                .map(|plugins| plugins.health_checks(false))
                .unwrap_or_default(),
        };
        checks.push(health::on_disk(self));
        checks
    }

    fn replace(&self, new: Arc<InUse>) -> Arc<InUse> {
        if let Some(metrics) = &self.metrics {
            metrics.in_use(&new);
        }
        self.current.swap(new)
    }

    fn count(&self, success: bool) {
        if let Some(metrics) = &self.metrics {
            metrics.reloaded(success);
        }
    }

    /// Records whether the file matches, and returns whether that differs from the last record.
    fn note_on_disk(&self, now: OnDisk) -> bool {
        if let Some(metrics) = &self.metrics {
            metrics.on_disk(&now);
        }
        let mut last = self.on_disk.lock();
        let is_changed = *last != now;
        *last = now;
        is_changed
    }
}

//! Turns the content of an encryption configuration file into transformers and connected plugins.

use std::sync::Arc;

use coffer_config::ConfigError;
use coffer_config::encryption::reload::content_hash;
use coffer_config::encryption::{self, Reload, Transformers};
use coffer_runtime::metrics::Registry;
use coffer_types::SecretBytes;
use coffer_types::random::Random;
use coffer_types::time::Clock;

use super::InUse;
use super::transform_metrics::TransformMetrics;
use crate::kms::{PluginMetrics, PluginParts, Plugins};

/// The settings and dependencies with which encryption configurations are loaded.
#[derive(Clone)]
pub struct LoaderParts {
    /// The file's name in error messages.
    pub file: String,
    /// Whether the file takes effect whenever it changes.
    pub reload: Reload,
    /// The clock for timeouts, polling and metrics.
    pub clock: Arc<dyn Clock>,
    /// The source of nonces and seeds.
    pub random: Arc<dyn Random>,
    /// The registry for the metrics of transformers and plugins.
    pub metrics: Arc<Registry>,
    /// The feature gate `KMSv1`: whether providers of the deprecated KMS v1 API are accepted.
    pub allow_kms_v1: bool,
}

/// Loads the encryption configuration, at start and after each change of its file.
pub struct Loader {
    parts: LoaderParts,
    /// The metrics of KMS plugins. All loads share them, so that the limit on their series holds across reloads.
    plugin_metrics: PluginMetrics,
    transform_metrics: Arc<TransformMetrics>,
}

/// Why an encryption configuration cannot be loaded. No message holds bytes of a key.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The file is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The thread that calls KMS plugins cannot be started.
    #[error("cannot start a thread: {0}")]
    Thread(std::io::Error),
    /// The task that first probes the KMS plugins panicked or was cancelled.
    #[error("a KMS plugin call failed")]
    Asking,
}

impl Loader {
    /// Creates a loader and registers its metrics. Nothing is read yet.
    pub fn new(parts: LoaderParts) -> Self {
        Self {
            plugin_metrics: PluginMetrics::new(&parts.metrics, Arc::clone(&parts.clock)),
            transform_metrics: Arc::new(TransformMetrics::new(&parts.metrics)),
            parts,
        }
    }

    /// The file's name in error messages.
    pub fn file(&self) -> &str {
        &self.parts.file
    }

    /// The registry in which the loader records its metrics.
    pub fn metrics(&self) -> &Arc<Registry> {
        &self.parts.metrics
    }

    pub(super) fn reload(&self) -> Reload {
        self.parts.reload
    }

    pub(super) fn clock(&self) -> &Arc<dyn Clock> {
        &self.parts.clock
    }

    /// Parses the file's content and builds its transformers. Each KMS plugin is probed once, and those of v2 are
    /// polled from then on. A plugin that does not respond is not an error, because it may start later.
    ///
    /// # Errors
    /// When the file is invalid, or the plugins' thread cannot run.
    pub async fn load(&self, bytes: &[u8]) -> Result<InUse, LoadError> {
        let LoaderParts { file, reload, clock, random, allow_kms_v1, .. } = &self.parts;
        let config = encryption::parse(file, bytes, *reload)?;

        let mut plugins = Plugins::new(PluginParts {
            clock: Arc::clone(clock),
            random: Arc::clone(random),
            metrics: self.plugin_metrics.clone(),
            allow_v1: *allow_kms_v1,
        })
        .map_err(LoadError::Thread)?;
        let transformers = Transformers::build(file, &config, Arc::clone(random), &mut plugins)?
            .observed(Arc::clone(clock), self.transform_metrics.clone());

        let plugins = tokio::task::spawn_blocking(move || {
            plugins.ask_once();
            plugins
        })
        .await
        .map_err(|_| LoadError::Asking)?;

        Ok(InUse {
            transformers: Arc::new(transformers),
            polling: Some(tokio::spawn(plugins.poll()).abort_handle()),
            plugins: Some(plugins),
            hash: content_hash(bytes),
            rules: config.shown(),
            source: Some((self.parts.clone(), SecretBytes::new(bytes.to_vec()))),
        })
    }
}

//! Chooses the encryption keys of `coffer apiserver`, and checks them against its store.

use std::path::Path;
use std::sync::Arc;

use coffer_config::encryption::Reload;
use coffer_control_plane::encryption::{Configured, EncryptionSettings};
use coffer_control_plane::{Error, ErrorKind, own_encryption};
use coffer_runtime::metrics::Registry;
use coffer_server::flags::Review;
use coffer_store::clusters::Clusters;
use coffer_store::stored_resource::StoredResource;
use coffer_types::random::Random;
use coffer_types::time::Clock;

use super::flags::Apiserver;
use crate::flags::feature_gates::FeatureGates;

/// Loads the server's keys: those of `--encryption-provider-config`, or else those of `--data-dir`.
pub(super) struct Keys<'a> {
    flags: &'a Apiserver,
    gates: FeatureGates,
    clock: &'a Arc<dyn Clock>,
    random: &'a Arc<dyn Random>,
}

impl<'a> Keys<'a> {
    pub(super) fn new(
        flags: &'a Apiserver,
        gates: FeatureGates,
        clock: &'a Arc<dyn Clock>,
        random: &'a Arc<dyn Random>,
    ) -> Self {
        Self { flags, gates, clock, random }
    }

    /// Loads `--encryption-provider-config`. Without that flag, the result encrypts nothing.
    pub(super) async fn given(&self) -> Result<Configured, Error> {
        let Some(file) = &self.flags.encryption_provider_config else { return Ok(Configured::none()) };
        let is_reloaded = self.flags.encryption_provider_config_automatic_reload;
        self.load(file, if is_reloaded { Reload::Automatic } else { Reload::Never }, Arc::default()).await
    }

    /// Returns the keys with which to serve the open store, and fails if they do not fit its Secrets. Warnings go to
    /// `review`.
    pub(super) async fn for_store(
        &self,
        given: Configured,
        clusters: &Clusters,
        review: &mut Review,
    ) -> Result<Configured, Error> {
        let flags = self.flags;
        let kv = &**clusters.of(StoredResource::SECRETS);
        let mut keys = given;
        if let (None, Some(directory)) = (&flags.encryption_provider_config, &flags.data_dir)
            && let Some(file) = own_encryption(directory, kv, &**self.random).await?
        {
            keys = self.load(&file, Reload::Automatic, keys.metrics.clone()).await?;
        }

        // A plugin may start after the server. On etcd, a key agent can repair a file that is reloaded, but it reads
        // its orders through the server.
        let can_be_repaired = flags.data_dir.is_none() && flags.encryption_provider_config_automatic_reload;
        if let Err(error) = keys.check_stored_secrets(kv, &flags.etcd.etcd_prefix).await {
            match error.kind() {
                ErrorKind::PluginUnhealthy => {}
                ErrorKind::ForeignSecrets | ErrorKind::KeyConflict if can_be_repaired => {}
                _ => return Err(error),
            }
            review.ignored.push(format!("warning: {error}"));
        }

        if !keys.encrypts_secrets() {
            let remedy = match (&flags.encryption_provider_config, &flags.data_dir) {
                (None, None) => "to encrypt them, specify --encryption-provider-config",
                _ => {
                    "to encrypt them, make a key the first provider of an EncryptionConfiguration, and migrate"
                }
            };
            review.ignored.push(format!("warning: Secrets are stored in plaintext; {remedy}"));
        }
        Ok(keys)
    }

    async fn load(&self, file: &Path, reload: Reload, metrics: Arc<Registry>) -> Result<Configured, Error> {
        let settings = EncryptionSettings {
            kms_v1: self.gates.kms_v1,
            metrics,
            ..EncryptionSettings::new(file, reload)
        };
        Configured::load(&settings, self.clock, self.random).await
    }
}

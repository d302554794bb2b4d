//! The health checks of the encryption configuration.

use std::sync::{Arc, Weak};

use async_trait::async_trait;

use super::{Encryption, OnDisk};
use crate::health::{FnCheck, HealthCheck};

/// Returns the health checks of an encryption configuration that is reloaded automatically. They probe whichever KMS
/// plugins are in use at the time.
pub(super) fn reloaded(encryption: &Arc<Encryption>) -> Vec<Arc<dyn HealthCheck>> {
    vec![
        Arc::new(Providers(Arc::downgrade(encryption))),
        // This always passes, because the server handles no request before the reloader has started.
        Arc::new(FnCheck {
            name: "poststarthook/start-encryption-provider-config-automatic-reload",
            ready_only: false,
            check: Box::new(|| Ok(())),
        }),
    ]
}

/// Returns the health check that reports when the encryption configuration file differs from the one in use.
pub(super) fn on_disk(encryption: &Arc<Encryption>) -> Arc<dyn HealthCheck> {
    Arc::new(FileMatches(Arc::downgrade(encryption)))
}

/// The check `kms-providers`, which probes the plugins of the current configuration.
struct Providers(Weak<Encryption>);

#[async_trait]
impl HealthCheck for Providers {
    fn name(&self) -> &str {
        "kms-providers"
    }

    async fn check(&self) -> Result<(), String> {
        let check = self.0.upgrade().and_then(|encryption| encryption.current().plugins_check());
        match check {
            Some(check) => check.check().await,
            None => Ok(()),
        }
    }

    fn live(&self) -> bool {
        false
    }
}

/// The health check that notes when the encryption configuration file differs from the one in use. It never fails,
/// because that configuration still works. The reason is only logged, because anyone may read health checks.
struct FileMatches(Weak<Encryption>);

#[async_trait]
impl HealthCheck for FileMatches {
    fn name(&self) -> &str {
        "encryption-config"
    }

    async fn check(&self) -> Result<(), String> {
        Ok(())
    }

    fn detail(&self) -> Option<String> {
        match self.0.upgrade()?.on_disk() {
            OnDisk::InUse => None,
            OnDisk::Other { .. } => Some("the file is not the configuration that is in use".to_owned()),
        }
    }

    fn ready_only(&self) -> bool {
        true
    }
}

//! Opens the store that the flags name.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use coffer_config::encryption::Transformers;
use coffer_keys::at_rest::{AtRestError, foreign_copy, lost_copy};
use coffer_server::api::Writing;
use coffer_server::encryption::{Encryption, Vet};
use coffer_store::clusters::{Clusters, Override};
use coffer_store::compactor::DEFAULT_INTERVAL;
use coffer_store::embedded::{Embedded, EmbeddedOptions};
use coffer_store::etcd::{ConnectError, EtcdConfig, EtcdKv};
use coffer_store::kv::Kv;
use coffer_store::registry::REUSE_DURATION;
use coffer_types::SecretBytes;
use coffer_types::time::Clock;

use super::policy::CheckTimeouts;
use crate::cli::{EtcdFlags, StorageFlags};
use crate::exit::Failure;

/// How a server uses its store.
pub(crate) struct Settings {
    pub(crate) writing: Writing,
    pub(crate) compaction_interval: Duration,
    pub(crate) lease_reuse: Duration,
    pub(crate) timeouts: CheckTimeouts,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            writing: Writing::default(),
            compaction_interval: DEFAULT_INTERVAL,
            lease_reuse: REUSE_DURATION,
            timeouts: CheckTimeouts::default(),
        }
    }
}

impl From<&StorageFlags> for Settings {
    fn from(flags: &StorageFlags) -> Self {
        Self {
            writing: Writing { media: flags.storage_media_type, event_ttl: flags.event_ttl },
            compaction_interval: flags.etcd_compaction_interval,
            lease_reuse: Duration::from_secs(flags.lease_reuse_duration_seconds),
            timeouts: CheckTimeouts::new(flags.etcd_healthcheck_timeout, flags.etcd_readycheck_timeout),
        }
    }
}

/// etcd, or the embedded store in `directory`.
pub(crate) async fn open(
    etcd: &EtcdFlags,
    directory: &Path,
    clock: &Arc<dyn Clock>,
) -> Result<Arc<dyn Kv>, Failure> {
    if etcd.etcd_servers.is_empty() {
        let store =
            Embedded::open(directory, EmbeddedOptions::new(clock.clone())).await.map_err(Failure::problem)?;
        return Ok(Arc::new(store));
    }
    connect(etcd, &etcd.etcd_servers, clock).await
}

/// The same, and the etcds of `overrides`, which are reached with the same certificates.
pub(crate) async fn open_all(
    etcd: &EtcdFlags,
    overrides: &[Override],
    directory: &Path,
    clock: &Arc<dyn Clock>,
) -> Result<Clusters, Failure> {
    let mut clusters = Clusters::one(open(etcd, directory, clock).await?);
    for wanted in overrides {
        let added = clusters.add(wanted.clone(), async |servers| connect(etcd, servers, clock).await).await;
        added.map_err(|failure| {
            failure.next("start that etcd, or correct its URLs in --etcd-servers-overrides")
        })?;
    }
    Ok(clusters)
}

async fn connect(
    etcd: &EtcdFlags,
    servers: &[String],
    clock: &Arc<dyn Clock>,
) -> Result<Arc<dyn Kv>, Failure> {
    let mut config = EtcdConfig::new(servers.to_vec(), clock.clone());
    config.ca = etcd.etcd_cafile.as_deref().map(|file| read("--etcd-cafile", file)).transpose()?;
    if let (Some(certificate), Some(key)) = (&etcd.etcd_certfile, &etcd.etcd_keyfile) {
        config.identity =
            Some((read("--etcd-certfile", certificate)?, SecretBytes::new(read("--etcd-keyfile", key)?)));
    }
    let store = EtcdKv::connect(config).await.map_err(|error| match &error {
        ConnectError::Unreachable(_) => Failure::unreachable(&error).next(
            "start etcd, or specify its client URLs with --etcd-servers; without the flag the store is embedded",
        ),
        _ => Failure::usage(&error).next("write it as: --etcd-servers http://HOST:2379,https://HOST:2379"),
    })?;
    Ok(Arc::new(store))
}

/// Stops before anything is written under keys that do not open what is stored.
pub(crate) async fn refuse_foreign_secrets(
    kv: &dyn Kv,
    transformers: &Transformers,
    prefix: &str,
    file: &Path,
) -> Result<(), Failure> {
    match foreign_copy(kv, transformers, prefix, "secrets").await {
        Ok(None) => Ok(()),
        Ok(Some(key)) => Err(Failure::problem(format!(
            "the store contains Secrets that no key of {} decrypts, such as {key}",
            file.display()
        ))
        .next("restore the keys that they were written under from a backup, or specify another store")),
        Err(AtRestError::Key(error)) => Err(Failure::usage(format!("--etcd-prefix: {error}"))),
        Err(error @ AtRestError::Store(_)) => Err(Failure::unreachable(error)),
    }
}

/// Refuses each later configuration under which something could not be read that can be read now.
pub(crate) fn refuse_losses(kv: &Arc<dyn Kv>, prefix: &str, encryption: Arc<Encryption>) -> Vet {
    let (kv, prefix) = (kv.clone(), prefix.to_owned());
    Box::new(move |next| {
        let (kv, prefix, present) = (kv.clone(), prefix.clone(), encryption.current().transformers());
        Box::pin(async move {
            match lost_copy(&*kv, &present, &next, &prefix).await.map_err(|error| error.to_string())? {
                None => Ok(()),
                Some(key) => Err(format!(
                    "no provider in the file decrypts {key}: keep the one that it is stored under (identity, for \
                     plaintext) after the new one until `coffer keys migrate` has finished"
                )),
            }
        })
    })
}

/// A file that `flag` names.
pub(crate) fn read(flag: &str, file: &Path) -> Result<Vec<u8>, Failure> {
    std::fs::read(file).map_err(|error| {
        Failure::unreachable(format!("cannot read {}: {error}", file.display()))
            .next(format!("specify a readable file with {flag}"))
    })
}

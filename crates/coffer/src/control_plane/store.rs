//! Opens the store that the flags name.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use coffer_config::encryption::Transformers;
use coffer_keys::at_rest::{AtRestError, foreign_copy, lost_copy};
use coffer_keys::audit::key_guard::KeyGuard;
use coffer_server::api::Writing;
use coffer_server::encryption::{Encryption, Vet};
use coffer_store::clusters::{Clusters, Override};
use coffer_store::compactor::DEFAULT_INTERVAL;
use coffer_store::embedded::{DATA_FILE, Embedded, EmbeddedOptions};
use coffer_store::etcd::{ConnectError, EtcdConfig, EtcdKv, Reconnect};
use coffer_store::kv::Kv;
use coffer_store::registry::REUSE_DURATION;
use coffer_types::SecretBytes;
use coffer_types::time::Clock;
use parking_lot::Mutex;

use super::policy::CheckTimeouts;
use crate::cli::{EtcdFlags, StorageFlags};
use crate::exit::Failure;

/// How long a server waits for etcd, at startup and in each request: kube-apiserver's dial timeout.
const ETCD_WAIT: Duration = Duration::from_secs(20);

/// The embedded stores of this process. Background tasks share them until the exit, so they are never dropped.
static EMBEDDED: Mutex<Vec<Weak<Embedded>>> = Mutex::new(Vec::new());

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
        let directory = find_embedded(directory).unwrap_or_else(|| directory.to_owned());
        let store = Embedded::open(&directory, EmbeddedOptions::new(clock.clone())).await;
        let store = Arc::new(store.map_err(Failure::problem)?);
        EMBEDDED.lock().push(Arc::downgrade(&store));
        return Ok(store);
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

/// The directory with the data file: `directory` itself, or its `store` as `up` and a restore create it.
pub(crate) fn find_embedded(directory: &Path) -> Option<PathBuf> {
    [directory.to_owned(), directory.join("store")].into_iter().find(|found| found.join(DATA_FILE).is_file())
}

/// Closes the embedded stores, so that the next start does not treat damage as an unfinished commit.
pub(crate) async fn close_embedded() {
    let stores = std::mem::take(&mut *EMBEDDED.lock());
    for store in stores.iter().filter_map(Weak::upgrade) {
        store.close().await;
    }
}

/// Connects a server: it waits for etcd and uses renewed certificates.
async fn connect(
    etcd: &EtcdFlags,
    servers: &[String],
    clock: &Arc<dyn Clock>,
) -> Result<Arc<dyn Kv>, Failure> {
    let (etcd, clock) = (EtcdFlags { etcd_servers: servers.to_vec(), ..etcd.clone() }, clock.clone());
    let config = etcd_config(&etcd, &clock)?;
    let reload = Arc::new(move || etcd_config(&etcd, &clock).map_err(|failure| failure.message));
    connect_with(config, Reconnect { wait: ETCD_WAIT, reload: Some(reload) }).await
}

/// Connects a short command, which fails immediately if etcd is down.
pub(crate) async fn connect_once(etcd: &EtcdFlags, clock: &Arc<dyn Clock>) -> Result<Arc<dyn Kv>, Failure> {
    connect_with(etcd_config(etcd, clock)?, Reconnect::default()).await
}

fn etcd_config(etcd: &EtcdFlags, clock: &Arc<dyn Clock>) -> Result<EtcdConfig, Failure> {
    let mut config = EtcdConfig::new(etcd.etcd_servers.clone(), clock.clone());
    config.ca = etcd.etcd_cafile.as_deref().map(|file| read("--etcd-cafile", file)).transpose()?;
    if let (Some(certificate), Some(key)) = (&etcd.etcd_certfile, &etcd.etcd_keyfile) {
        config.identity =
            Some((read("--etcd-certfile", certificate)?, SecretBytes::new(read("--etcd-keyfile", key)?)));
    }
    Ok(config)
}

async fn connect_with(config: EtcdConfig, reconnect: Reconnect) -> Result<Arc<dyn Kv>, Failure> {
    let store = EtcdKv::connect_with(config, reconnect).await.map_err(|error| match &error {
        ConnectError::Unreachable(cause) => Failure::unreachable(&error).next(hint(cause)),
        _ => Failure::usage(&error).next("write it as: --etcd-servers http://HOST:2379,https://HOST:2379"),
    })?;
    Ok(Arc::new(store))
}

fn hint(cause: &str) -> &'static str {
    let down = ["refused", "timed out", "lookup", "No such file", "unreachable", "No route"];
    if cause.contains("invalid peer certificate") {
        "specify etcd's CA with --etcd-cafile, and a client certificate with --etcd-certfile and --etcd-keyfile"
    } else if down.iter().any(|text| cause.contains(text)) {
        "start etcd, or specify its client URLs with --etcd-servers"
    } else {
        // With TLS 1.3, a rejected client certificate often shows only as a closed connection.
        "check the URL's scheme; if etcd requires a client certificate, specify --etcd-certfile and --etcd-keyfile"
    }
}

/// Stops before anything is written under keys that do not open what is stored.
pub(crate) async fn refuse_foreign_secrets(
    kv: &dyn Kv,
    transformers: &Transformers,
    prefix: &str,
    file: &Path,
) -> Result<(), Failure> {
    match foreign_copy(kv, transformers, prefix, "secrets").await {
        Ok(None) => {
            let guard = KeyGuard::new(transformers.transformer_for("", "secrets"));
            let conflict = guard.check(kv, prefix).await.map_err(Failure::unreachable)?;
            conflict
                .map_or(Ok(()), |conflict| Err(Failure::problem(format!("{}: {conflict}", file.display()))))
        }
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

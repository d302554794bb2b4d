//! Opens etcd or the embedded store.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use coffer_server::api::Writing;
use coffer_store::clusters::{Clusters, Override};
use coffer_store::compactor::DEFAULT_INTERVAL;
use coffer_store::embedded::{DATA_FILE, Embedded, EmbeddedOptions};
use coffer_store::etcd::{ConnectError, EtcdConfig, EtcdKv};
use coffer_store::health::DEFAULT_TIMEOUT;
use coffer_store::kv::Kv;
use coffer_store::registry::REUSE_DURATION;
use coffer_types::SecretBytes;
use coffer_types::time::Clock;
use parking_lot::Mutex;

use crate::error::{Error, ErrorKind, InputFile};

/// How long a server waits for etcd, at startup and in each request: kube-apiserver's dial timeout.
const ETCD_WAIT: Duration = Duration::from_secs(20);

/// The embedded stores of this process. Background tasks share them until the exit, so they are never dropped.
static EMBEDDED: Mutex<Vec<Weak<Embedded>>> = Mutex::new(Vec::new());

/// The addresses and TLS files for connecting to etcd.
#[derive(Debug, Clone, Default)]
pub struct EtcdSettings {
    /// The client URLs. Without any, [`open`] uses the embedded store.
    pub servers: Vec<String>,
    /// The file of the certificate authority that has signed etcd's certificate.
    pub ca_file: Option<PathBuf>,
    /// The files of the client certificate and of its key.
    pub identity: Option<(PathBuf, PathBuf)>,
}

/// How a server uses its store.
pub struct StorageSettings {
    /// The storage encoding and the lifetime of Events.
    pub writing: Writing,
    /// The interval between compactions; zero disables them.
    pub compaction_interval: Duration,
    /// For how long new Events share one etcd lease for their expiry, instead of each getting its own.
    pub lease_reuse: Duration,
    /// The timeout of the health check; zero means the default.
    pub health_timeout: Duration,
    /// The timeout of the readiness check; zero means the default.
    pub ready_timeout: Duration,
}

impl Default for StorageSettings {
    fn default() -> Self {
        Self {
            writing: Writing::default(),
            compaction_interval: DEFAULT_INTERVAL,
            lease_reuse: REUSE_DURATION,
            health_timeout: DEFAULT_TIMEOUT,
            ready_timeout: DEFAULT_TIMEOUT,
        }
    }
}

/// Connects to etcd if `etcd` names a server, and otherwise opens the embedded store in `directory`.
pub async fn open(
    etcd: &EtcdSettings,
    directory: &Path,
    clock: &Arc<dyn Clock>,
) -> Result<Arc<dyn Kv>, Error> {
    if etcd.servers.is_empty() {
        let directory = find_embedded(directory).unwrap_or_else(|| directory.to_owned());
        let store = Embedded::open(&directory, EmbeddedOptions::new(clock.clone())).await;
        let store = Arc::new(store.map_err(|error| Error::from_source(ErrorKind::NotOpened, error))?);
        EMBEDDED.lock().push(Arc::downgrade(&store));
        return Ok(store);
    }
    connect(etcd, &etcd.servers, clock).await
}

/// Opens the main store as [`open`] does, and also connects to the etcd clusters that `overrides` name for certain
/// resources, with the same certificates.
pub async fn open_all(
    etcd: &EtcdSettings,
    overrides: &[Override],
    directory: &Path,
    clock: &Arc<dyn Clock>,
) -> Result<Clusters, Error> {
    let mut clusters = Clusters::one(open(etcd, directory, clock).await?);
    for wanted in overrides {
        let added = clusters.add(wanted.clone(), async |servers| connect(etcd, servers, clock).await).await;
        added.map_err(|error| match error.kind() {
            ErrorKind::InvalidEtcd => error.with_kind(ErrorKind::InvalidOverride),
            _ => error.with_kind(ErrorKind::OverrideUnreachable),
        })?;
    }
    Ok(clusters)
}

/// Finds the directory with the embedded store's data file: `directory` itself, or the subdirectory `store` that
/// `coffer up` and a restore create.
pub fn find_embedded(directory: &Path) -> Option<PathBuf> {
    [directory.to_owned(), directory.join("store")].into_iter().find(|found| found.join(DATA_FILE).is_file())
}

/// Closes the embedded stores, so that the next start does not treat damage as an unfinished commit.
pub async fn close_embedded() {
    let stores = std::mem::take(&mut *EMBEDDED.lock());
    for store in stores.iter().filter_map(Weak::upgrade) {
        store.close().await;
    }
}

/// Connects a long-running server to etcd. The connection waits for an etcd that is down, and picks up renewed
/// certificates.
async fn connect(
    etcd: &EtcdSettings,
    servers: &[String],
    clock: &Arc<dyn Clock>,
) -> Result<Arc<dyn Kv>, Error> {
    let etcd = EtcdSettings { servers: servers.to_vec(), ..etcd.clone() };
    let clock = clock.clone();
    let config = etcd_config(&etcd, &clock)?;
    let reload = Arc::new(move || etcd_config(&etcd, &clock).map_err(|error| error.to_string()));
    open_etcd(EtcdConfig { wait: ETCD_WAIT, reload: Some(reload), ..config }).await
}

/// Connects a short-lived command to etcd. It fails immediately if etcd is down.
pub async fn connect_once(etcd: &EtcdSettings, clock: &Arc<dyn Clock>) -> Result<Arc<dyn Kv>, Error> {
    let mut config = etcd_config(etcd, clock)?;
    if config.endpoints.len() == 1 {
        // Neither another endpoint nor a second attempt follows, so a busy etcd gets as long as a server gives it.
        config.dial_timeout = ETCD_WAIT;
        config.request_timeout = ETCD_WAIT;
    }
    open_etcd(config).await
}

fn etcd_config(etcd: &EtcdSettings, clock: &Arc<dyn Clock>) -> Result<EtcdConfig, Error> {
    let mut config = EtcdConfig::new(etcd.servers.clone(), clock.clone());
    config.ca = etcd.ca_file.as_deref().map(|file| InputFile::EtcdCa.read(file)).transpose()?;
    if let Some((certificate, key)) = &etcd.identity {
        config.identity = Some((
            InputFile::EtcdCertificate.read(certificate)?,
            SecretBytes::new(InputFile::EtcdKey.read(key)?),
        ));
    }
    Ok(config)
}

async fn open_etcd(config: EtcdConfig) -> Result<Arc<dyn Kv>, Error> {
    let store =
        EtcdKv::connect(config).await.map_err(|error| Error::from_source(connect_kind(&error), error))?;
    Ok(Arc::new(store))
}

/// Classifies a connection error by its cause, which is only available as a message of the operating system or the TLS
/// library.
fn connect_kind(error: &ConnectError) -> ErrorKind {
    let ConnectError::Unreachable(cause) = error else { return ErrorKind::InvalidEtcd };
    let signs_of_outage = ["refused", "timed out", "lookup", "No such file", "unreachable", "No route"];
    if cause.contains("invalid peer certificate") {
        ErrorKind::EtcdUntrusted
    } else if signs_of_outage.iter().any(|text| cause.contains(text)) {
        ErrorKind::EtcdDown
    } else {
        // With TLS 1.3, a rejected client certificate often shows only as a closed connection.
        ErrorKind::EtcdConnection
    }
}

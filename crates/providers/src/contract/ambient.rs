//! The network, environment variables and files of the process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::{fmt, io};

use async_trait::async_trait;
use coffer_http::{Network, Proxies, SystemNetwork};
use coffer_types::SecretBytes;
use coffer_types::time::Clock;
use tokio::io::AsyncReadExt as _;

/// The largest credential file, equal to the largest Secret.
const FILE_LIMIT: u64 = 1024 * 1024;

/// While this variable is `true`, no provider uses a cloud's instance metadata service.
pub(crate) const METADATA_DISABLED: &str = "COFFER_METADATA_DISABLED";
/// The error of a login that needs the machine's cloud identity, when a command has not been allowed to use it.
pub const METADATA_DISABLED_ERROR: &str =
    "the store uses this machine's cloud identity, which needs --ambient-credentials";

/// What providers may use of the process they run in.
#[derive(Clone)]
pub struct Ambient {
    /// Creates HTTP transports.
    pub network: Arc<dyn Network>,
    /// Supplies workload identity settings and token files.
    pub environment: Arc<dyn Environment>,
}

impl Ambient {
    /// The real network and files. Proxies are taken from `variables`.
    pub fn system(variables: BTreeMap<String, String>, clock: Arc<dyn Clock>) -> Self {
        let proxies = Proxies::from_variables(|name| variables.get(name).cloned());
        let network = Arc::new(SystemNetwork::new(proxies, clock));
        Self { network, environment: Arc::new(ProcessEnvironment { variables }) }
    }

    /// The real network, without proxies, variables or files.
    pub fn direct(clock: Arc<dyn Clock>) -> Self {
        let network = Arc::new(SystemNetwork::new(Proxies::default(), clock));
        Self { network, environment: Arc::new(StaticEnvironment::default()) }
    }
}

impl fmt::Debug for Ambient {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Ambient").finish_non_exhaustive()
    }
}

/// Environment variables and credential files.
#[async_trait]
pub trait Environment: Send + Sync {
    /// Returns all environment variables by name.
    fn variables(&self) -> &BTreeMap<String, String>;

    /// The current content of a file.
    async fn read_file(&self, path: &str) -> io::Result<SecretBytes>;

    /// The content of a file that may be larger than a credential, up to `limit` bytes.
    async fn read_large_file(&self, path: &str, limit: u64) -> io::Result<SecretBytes> {
        let content = self.read_file(path).await?;
        if content.len() as u64 > limit { Err(io::ErrorKind::FileTooLarge.into()) } else { Ok(content) }
    }
}

/// An [`Environment`] with the given variables and the real file system.
pub struct ProcessEnvironment {
    /// The environment variables by name.
    pub variables: BTreeMap<String, String>,
}

#[async_trait]
impl Environment for ProcessEnvironment {
    fn variables(&self) -> &BTreeMap<String, String> {
        &self.variables
    }

    async fn read_file(&self, path: &str) -> io::Result<SecretBytes> {
        self.read_large_file(path, FILE_LIMIT).await
    }

    async fn read_large_file(&self, path: &str, limit: u64) -> io::Result<SecretBytes> {
        let mut content = Vec::new();
        let mut file = tokio::fs::File::open(path).await?.take(limit.saturating_add(1));
        file.read_to_end(&mut content).await?;
        let content = SecretBytes::new(content);
        if file.limit() == 0 { Err(io::ErrorKind::FileTooLarge.into()) } else { Ok(content) }
    }
}

/// Variables and files held in memory.
#[derive(Clone, Default)]
pub struct StaticEnvironment {
    /// The environment variables by name.
    pub variables: BTreeMap<String, String>,
    /// File contents by path.
    pub files: BTreeMap<String, SecretBytes>,
}

impl StaticEnvironment {
    /// An environment in which a store cannot obtain the cloud identity of the user or the machine.
    pub fn without_identity() -> Self {
        Self { variables: [(METADATA_DISABLED.to_owned(), "true".to_owned())].into(), ..Self::default() }
    }
}

#[async_trait]
impl Environment for StaticEnvironment {
    fn variables(&self) -> &BTreeMap<String, String> {
        &self.variables
    }

    async fn read_file(&self, path: &str) -> io::Result<SecretBytes> {
        self.files.get(path).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

//! The error of this crate.

use std::fmt;
use std::path::Path;

type Source = Box<dyn std::error::Error + Send + Sync>;

/// Why a store, key or server cannot be used. The message includes that of the source, and never a secret.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    kind: ErrorKind,
    message: String,
    source: Option<Source>,
}

/// The category of an [`Error`]. Failures that need different remedies have different kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// A file that the settings name cannot be read.
    Unreadable(InputFile),
    /// The prefix of the store's keys is invalid.
    InvalidPrefix,
    /// Keys, certificates or tokens are unusable. The source is a [`coffer_server::security::SecurityError`].
    Security,
    /// The serving certificate or its key is invalid.
    InvalidCertificate,
    /// The server did not become ready in time: its watch caches were not filled, or the default roles or namespaces
    /// are missing.
    NotReady,

    /// A file is where the data directory should be.
    DataDirBlocked,
    /// The data directory cannot be created for another reason.
    DataDirNotCreated,
    /// A directory in the data directory cannot be created.
    SubdirectoryNotCreated,
    /// A file in the data directory cannot be read.
    DataUnreadable,
    /// A file in the data directory cannot be written.
    DataUnwritable,
    /// The data directory has been used, but its store is missing.
    StoreMissing,
    /// The data directory has the store of `coffer apiserver`.
    DirectoryOfApiserver,
    /// The data directory has a store, but no encryption configuration.
    KeysMissing,
    /// The data directory's keys or certificates cannot be generated or renewed.
    Generation,
    /// The data directory or the embedded store is locked, damaged or otherwise cannot be opened.
    NotOpened,

    /// The URLs or TLS files of etcd are invalid.
    InvalidEtcd,
    /// Nothing responds at etcd's URLs.
    EtcdDown,
    /// etcd's certificate is not trusted.
    EtcdUntrusted,
    /// The connection to etcd failed for another reason, such as a wrong scheme or a rejected client certificate.
    EtcdConnection,
    /// The URLs of an etcd that stores only certain resources (`--etcd-servers-overrides`) are invalid.
    InvalidOverride,
    /// An etcd that stores only certain resources (`--etcd-servers-overrides`) cannot be reached.
    OverrideUnreachable,
    /// A request to the store failed.
    StoreRequest,

    /// The encryption configuration is invalid.
    InvalidEncryption,
    /// A KMS plugin is unhealthy.
    PluginUnhealthy,
    /// The store contains Secrets that no configured key decrypts.
    ForeignSecrets,
    /// The store contains encrypted Secrets, and the server has no encryption configuration.
    NotConfigured,
    /// Stored Secrets were encrypted with a key that has the same name as the key for new writes, but differs from it.
    KeyConflict,
}

/// A file that this crate reads on behalf of its caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InputFile {
    /// etcd's certificate authority.
    EtcdCa,
    /// The client certificate for etcd.
    EtcdCertificate,
    /// The private key of the client certificate for etcd.
    EtcdKey,
    /// The encryption configuration of a server.
    ServerKeys,
    /// The encryption configuration of a command that only decrypts, as [`crate::encryption::readers`] loads it.
    ReaderKeys,
}

impl Error {
    /// Returns the category of the failure, by which a caller can choose its advice.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), source: None }
    }

    /// An error with the message of its source.
    pub(crate) fn from_source(kind: ErrorKind, source: impl Into<Source>) -> Self {
        let source = source.into();
        Self { kind, message: source.to_string(), source: Some(source) }
    }

    /// An error with the message `CONTEXT: SOURCE`.
    pub(crate) fn with_context(
        kind: ErrorKind,
        context: impl fmt::Display,
        source: impl Into<Source>,
    ) -> Self {
        let source = source.into();
        Self { kind, message: format!("{context}: {source}"), source: Some(source) }
    }

    pub(crate) fn with_kind(self, kind: ErrorKind) -> Self {
        Self { kind, ..self }
    }
}

impl InputFile {
    pub(crate) fn read(self, path: &Path) -> Result<Vec<u8>, Error> {
        std::fs::read(path).map_err(|error| {
            Error::with_context(ErrorKind::Unreadable(self), format!("cannot read {}", path.display()), error)
        })
    }
}

//! Automatic key rotation.
//!
//! The [`manager`] runs the pure state [`machine`] and publishes a [`layout::Plan`] in the status of the
//! EtcdEncryptionConfig. An [`agent`] next to each API server applies the plan to its file and reports what
//! the server has loaded. Keys travel only in Secrets; plans and reports contain check values.

pub mod agent;
mod changes;
mod confirm;
pub mod control;
pub mod doctor;
mod effects;
pub mod export;
pub mod file;
mod identity;
mod kinds;
pub mod layout;
pub mod machine;
pub mod manager;
mod material;
pub mod recover;
pub mod report;
pub mod role;
mod spec;
mod status;

use coffer_runtime::api::ApiError;

pub use changes::crds_installed;
pub use identity::Identity;
pub use kinds::{CRDS, ROOT_SECRET};
pub use material::generate;
pub use status::{Condition, DeployState, HistoryEntry};

/// The failure of an operation. It never contains a key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A request to the API server failed.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// There is no EtcdEncryptionConfig named `default`.
    #[error("key rotation is not set up on this cluster")]
    NotConfigured,
    /// The input or the cluster's state does not allow the operation.
    #[error("{0}")]
    Rejected(String),
}

impl Error {
    fn rejected(cause: impl std::fmt::Display) -> Self {
        Self::Rejected(cause.to_string())
    }

    fn is_conflict(&self) -> bool {
        matches!(self, Self::Api(error) if error.is_conflict())
    }
}

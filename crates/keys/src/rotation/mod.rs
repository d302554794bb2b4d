//! Automatic key rotation.
//!
//! The [`manager`] runs the pure state [`machine`] and publishes a [`layout::Plan`] in the status of the
//! EtcdEncryptionConfig. An [`agent`] next to each API server applies the plan to its file and reports what
//! the server has loaded. Keys travel only in Secrets; plans and reports contain check values.
//! A manager that follows a KMS publishes no plan, and takes its decisions from `kms` instead.

pub mod agent;
mod changes;
mod confirm;
pub mod control;
mod deadline;
pub mod doctor;
mod effects;
pub mod export;
pub mod file;
mod identity;
mod kinds;
mod kms;
pub mod layout;
pub mod machine;
pub mod manager;
mod material;
pub mod recover;
pub mod report;
pub mod role;
mod spec;
mod status;

pub use crate::error::Error;
pub use changes::crds_installed;
pub use identity::Identity;
pub use kinds::{CRDS, ROOT_SECRET};
pub use material::generate;
pub use status::{Condition, DeployState, HistoryEntry};

//! Automatic key rotation.
//!
//! The [`manager`] runs the pure state [`machine`] and publishes a [`layout::Plan`] in the status of the
//! EtcdEncryptionConfig. An [`agent`] next to each API server applies the plan to its file and reports what
//! the server has loaded. Keys travel only in Secrets; plans and reports contain check values.
//! A manager that follows a KMS publishes no plan, and takes its decisions from `kms` instead.
//!
//! | Term | Meaning |
//! |---|---|
//! | revision | The number in a managed key's name, such as 3 for `key_3`. |
//! | generation | The version of the plan. An agent reports the generation that its server has loaded. |
//! | serial | The version of the machine's whole state, which includes the plan. |
//! | target | The key that a rotation or rollback is about to make the write key. |
//! | adopted key | A key that was in a node's file before rotation was set up. |
//! | root, bundle | The secret that both sites share, and the public seed from which each derives one key with it. |
//! | keyring | The names and check values of a site's keys, which it publishes for the other site. |
//!
//! A rotation keeps three invariants:
//!
//! 1. A key becomes the write key only after every server has proven that it can decrypt with it, because one
//!    unreadable Secret makes every list of Secrets fail.
//! 2. A key leaves the files only after two audits of etcd find it unused. It stays in each node's history, from which
//!    the manager restores it if a value needs it again.
//! 3. Any process may be killed at any step.
//!
//! The kinds and file names follow the description of Alauda's etcd Encryption Manager. Ready approval, check values,
//! conditions and `type: identity` are Coffer's additions, and `deployStatus` is keyed by `--node-name`.

pub mod agent;
mod changes;
mod confirm;
pub mod control;
mod deadline;
pub mod doctor;
mod effects;
mod encryption_probe;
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
pub mod saved_keys;
mod spec;
pub mod standby_proof;
mod status;

pub use crate::error::Error;
pub use changes::crds_installed;
pub use identity::Identity;
pub use kinds::{CRDS, ROOT_SECRET};
pub use material::generate;
pub use spec::ActivationPolicy;
pub(crate) use status::KMS_HEALTHY;
pub use status::{Condition, DeployState, HistoryEntry};

//! The kubelet's Secret side: managers, volumes, environment, pull credentials.
//!
//! The crate has no eviction, devices, CSI or resource managers, and does not depend on Coffer's API server.
//! It never writes a Secret's volume to a disk. By default no timer stands between a change and its file:
//! the watch event updates the file, and a periodic pass only repairs what lost events have missed.
//!
//! This example turns a Secret into the files of a volume.
//!
//! ```
//! use coffer_node::{data_object::DataObject, volume::payload::secret_payload};
//! use k8s_openapi::api::core::v1::{Secret, SecretVolumeSource};
//!
//! let data = [("password".to_owned(), k8s_openapi::ByteString(b"hunter2".to_vec()))].into();
//! let secret = Secret { data: Some(data), ..Secret::default() };
//! let secret = DataObject::from_secret(secret, std::time::Duration::ZERO);
//! let volume = SecretVolumeSource { default_mode: Some(0o400), ..SecretVolumeSource::default() };
//! let files = secret_payload(&volume, Some(&secret))?;
//!
//! assert_eq!(files["password"].content.expose(), b"hunter2");
//! assert_eq!(files["password"].mode, 0o400);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod agent;
mod containers;
mod cri;
pub mod data_object;
mod digest;
pub mod env;
pub mod files;
mod machine;
pub mod manager;
mod metrics;
pub mod pod_warnings;
pub mod process;
pub mod pull;
pub mod references;
pub mod server;
pub mod settings;
pub mod volume;

pub use agent::{NodeConfig, NodeError, run};
pub use containers::{HiddenMounts, Runtime};
pub use machine::default_address;

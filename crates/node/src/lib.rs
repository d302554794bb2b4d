//! The kubelet's Secret side: managers, volumes, environment, pull credentials.
//!
//! Absent on purpose: eviction, devices, CSI, resource managers, any use of the server,
//! a disk for secret bytes, and a timer between a change and its file: the watch
//! event moves it, and a periodic pass only makes up for events that were lost.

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

pub use agent::{NodeConfig, NodeError, run, run_with};
pub use coffer_model::annotations::report;
pub use containers::Runtime;
pub use machine::default_address;

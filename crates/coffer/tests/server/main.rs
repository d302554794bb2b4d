//! The API server and the node of the built binary, mostly compared with kube-apiserver.
//!
//! The peers come from the cache that `cargo xtask peers` fills. A missing one fails the test; nothing is skipped.

#[path = "../support/binary.rs"]
mod binary;

mod access;
mod admission_config;
mod apiserver_flags;
mod audit_log;
mod bootstrap;
mod client_certificates;
mod clients;
mod config_errors;
mod custom_resources;
mod differential;
mod edge_cases;
mod helm;
mod interchange;
mod kubeadm;
mod kubectl;
mod masks;
mod metrics;
mod no_runtime;
mod openapi;
mod policies;
mod python;
mod readiness;
mod replacement;
mod requests;
mod storage_flags;
mod upstream;
mod webhook;
mod webhooks;
mod websocket;

use binary::{loud, quiet};

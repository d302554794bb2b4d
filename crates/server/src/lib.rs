//! The API server: HTTP, discovery, authentication, authorization, admission, resource strategies and in-process controllers.
//!
//! Absent on purpose: printing, arguments, environment, and any use of `node`, `keys` or `operator`.

pub mod access;
pub mod api;
pub mod audit_file;
pub mod audit_log;
pub mod body;
pub mod controllers;
mod conversion;
mod discovery;
pub mod encryption;
pub mod endpoints;
pub mod flags;
mod gzip;
mod handlers;
pub mod health;
pub mod kms;
pub mod kubelet;
mod list_body;
mod metrics;
mod negotiate;
mod openapi;
mod query;
mod resources;
mod respond;
mod route;
pub mod security;
pub mod serve;
pub mod service_addresses;
mod standard_checks;
mod state;
mod wire;

pub use coffer_admission as admission;
pub use coffer_auth::{authn, authz, pki, pod_references, ports, tokens, virtual_resources};
pub use coffer_crd as crd;
pub(crate) use coffer_types::validation::field::go_quote as quote;

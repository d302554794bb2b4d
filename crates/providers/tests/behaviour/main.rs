//! One behaviour suite for all stores, and each provider's own tests.

#![expect(clippy::unwrap_used, reason = "a test that cannot continue fails at that line")]

mod bitwarden;
#[cfg(feature = "peers")]
mod cloud;
mod contract;
mod docs;
mod doppler;
mod fake;
mod github;
#[cfg(feature = "peers")]
mod kubernetes;
mod local_generators;
mod network;
mod onepassword;
mod subject;
mod suite;
#[cfg(feature = "peers")]
mod vault;
mod vault_requests;
mod webhook;
mod world;

/// The server of the `vault` tests. The conformance binary runs them against Vault itself.
#[cfg(feature = "peers")]
const VAULT_PROGRAM: &str = "bao";

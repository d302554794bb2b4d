//! One behaviour suite for all stores, and each provider's own tests.

#![expect(clippy::unwrap_used, reason = "a test that cannot continue fails at that line")]

mod bitwarden;
mod doppler;
mod github;
mod local_generators;
mod network;
mod onepassword;
mod subject;
mod suite;
mod webhook;
mod world;

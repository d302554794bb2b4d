//! One behaviour suite for all stores, and each provider's own tests.

#![expect(clippy::unwrap_used, reason = "a test that cannot continue fails at that line")]

mod local_generators;
mod network;
mod subject;
mod suite;
mod world;

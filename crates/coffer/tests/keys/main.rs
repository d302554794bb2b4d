//! Stored data and its keys: audits, backups, key rotation, KMS plugins, replication and earlier releases.
//!
//! The peers come from the cache that `cargo xtask peers` fills. A missing one fails the test; nothing is skipped.

#[path = "../support/binary.rs"]
mod binary;

mod at_rest;
mod audit;
mod dr;
mod kms;
mod migrate;
mod release;
mod reload;
mod rotation;
mod stored_forms;

use binary::{loud, quiet};

//! Tests of the command line: replayed transcripts, and the behaviour that scripts rely on.
#![allow(missing_docs, reason = "tests")]

mod check_files;
// The reference includes the flags of every feature.
#[cfg(feature = "pkcs11")]
mod command_reference;
mod config;
mod credentials;
mod deep_rules;
mod deterministic_keys;
mod fixture;
mod foreign_keys;
mod help;
mod import;
mod key_escrow;
mod key_export;
mod keys;
mod kms_plugin;
mod operator;
mod output;
mod pages;
mod project;
mod run;
mod running;
mod signals;
mod store_pages;
mod template;
mod transcripts;
mod up;
mod watch;

//! Tests of the built binary with real peers: kubectl, kube-apiserver, etcd and OpenBao.
//!
//! The peers come from the cache that `cargo xtask peers` fills. A missing one fails the test; nothing is skipped.

mod access;
mod admission_config;
mod apiserver_flags;
mod at_rest;
mod audit;
mod audit_log;
mod bootstrap;
mod canary;
mod chart;
mod check;
mod client_certificates;
mod clients;
mod config_errors;
mod config_maps;
mod console;
mod custom_resources;
mod detach;
mod differential;
mod dr;
mod edge_cases;
mod eso_chart;
mod everyday_examples;
mod expiry;
mod guides;
mod hand_back;
mod helm;
mod interchange;
mod isolation;
mod kms;
mod kubeadm;
mod kubectl;
mod manual;
mod masks;
mod memory;
mod metrics;
mod migrate;
mod no_runtime;
mod openapi;
mod plan;
mod policies;
mod python;
mod readiness;
mod release;
mod reload;
mod replacement;
mod requests;
mod restart;
mod roles;
mod rotation;
mod shutdown;
mod storage_flags;
mod stored_forms;
mod stores;
mod story;
mod trace;
mod trip;
mod upstream;
mod webhook;
mod webhooks;
mod websocket;

use std::process::Command;

/// A command for the binary under test, with its default logging.
fn quiet() -> Command {
    let mut command =
        Command::new(std::env::var_os("COFFER_BINARY").unwrap_or(env!("CARGO_BIN_EXE_coffer").into()));
    command.env_remove("KUBECONFIG");
    command
}

/// A command for the binary under test that logs at the finest level, libraries included, for tests that search the
/// log.
fn loud() -> Command {
    let mut command = quiet();
    command.env("COFFER_LOG", "trace").env("RUST_BACKTRACE", "1").env("NO_COLOR", "1");
    command
}

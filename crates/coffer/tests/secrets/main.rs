//! The operator, rotations, restarts, traces, the console and the chart, with kube-apiserver and real stores.
//!
//! The peers come from the cache that `cargo xtask peers` fills. A missing one fails the test; nothing is skipped.

#[path = "../support/binary.rs"]
mod binary;

mod canary;
mod chart;
mod check;
mod config_maps;
mod console;
mod detach;
mod eso_chart;
mod everyday_examples;
mod expiry;
mod guides;
mod hand_back;
mod isolation;
mod manual;
mod memory;
mod plan;
mod restart;
mod roles;
mod shutdown;
mod stores;
mod story;
mod trace;
mod trip;

use binary::{loud, quiet};

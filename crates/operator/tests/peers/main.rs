//! Tests the operator on a real kube-apiserver and etcd, with a real OpenBao.
//!
//! `COFFER_PEERS` names the folder with those programs.

#![expect(clippy::unwrap_used, reason = "a test that cannot continue fails at that line")]

mod cluster;
mod lead;
mod plane;
mod policies;
mod push;
mod sharing;
mod trip;
mod world;

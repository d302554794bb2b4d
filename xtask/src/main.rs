//! The project's own tasks: `cargo xtask TASK`.

mod arrows;
mod bench;
mod binaries;
mod chart;
mod citations;
mod clippy;
mod cluster;
mod conformance;
mod control_plane;
mod crds;
mod cycles;
mod deny;
mod dist;
mod envtest;
mod fabric8;
mod files;
mod fuzz;
mod generate;
mod gitops;
mod keys;
mod kms;
mod kubernetes;
mod layers;
mod lint;
mod node;
mod outages;
mod peers;
mod pki;
// A link to the file in coffer-sim: a dependency on that crate would build the store before any task could start.
mod port;
mod restart;
mod rotate;
mod site;
mod suites;
mod tasks;
mod templates;
mod test;
mod trace;

use std::process::ExitCode;

use clap::Parser as _;

fn main() -> ExitCode {
    match tasks::Task::parse().run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

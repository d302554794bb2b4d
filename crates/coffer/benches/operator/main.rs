//! `cargo xtask bench operator [SIZE ...]`: the first sync of many ExternalSecrets, by ESO and by Coffer.
//!
//! Each operator gets a new kube-apiserver and etcd with ESO's CRDs and the same objects, and runs with its default
//! flags. `COFFER_ESO` names another binary of ESO.
//! Idle memory is read after a single ExternalSecret, whose sync shows that the operator has started.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a benchmark's output is what it prints")]

mod cluster;
#[allow(dead_code, reason = "shared with the benchmarks of servers, which use the rest of it")]
#[path = "../servers/mod.rs"]
mod servers;

use std::process::Command;
use std::time::Instant;

use coffer_sim::peers::{Eso, Process};

use cluster::Cluster;

const DEFAULT_SIZES: [u32; 2] = [1_000, 10_000];
/// By what factor the CPU time per object may grow from the smallest size to the largest.
const FLAT: f64 = 1.25;

struct Figures {
    cpu_ms_per_object: f64,
    peak_mib: f64,
    resident_mib: f64,
    seconds: f64,
    events: usize,
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    // `cargo test --all-targets` builds and runs benchmarks too: only a named run measures.
    if !std::env::args().any(|argument| argument == "operator") {
        return;
    }
    let mut sizes: Vec<u32> = std::env::args().filter_map(|argument| argument.parse().ok()).collect();
    if sizes.is_empty() {
        sizes.extend(DEFAULT_SIZES);
    }
    sizes.sort_unstable();
    servers::print_machine();
    let (theirs, ours) = compare("idle", 1).await;
    print_row("resident memory (MiB)", theirs.resident_mib, ours.resident_mib, 4.0);
    let mut costs = Vec::new();
    for &size in &sizes {
        let (theirs, ours) = compare(&format!("{size} ExternalSecrets"), size).await;
        print_row("CPU per object (ms)", theirs.cpu_ms_per_object, ours.cpu_ms_per_object, 8.0);
        print_row("peak memory (MiB)", theirs.peak_mib, ours.peak_mib, 5.0);
        print_row("start to all ready (s)", theirs.seconds, ours.seconds, 5.0);
        costs.push(ours.cpu_ms_per_object);
    }
    if let [first, .., last] = costs[..] {
        let growth = last / first;
        println!(
            "Coffer's CPU per object, largest size to smallest: {growth:.2}x  <= {FLAT}x {}",
            verdict(growth <= FLAT)
        );
    }
}

/// ESO's figures and Coffer's. Prints the heading of their table.
async fn compare(title: &str, size: u32) -> (Figures, Figures) {
    let ours = measure("coffer", servers::coffer().args(["operator", "--live-addr=0"]), size).await;
    assert_eq!(ours.events, size as usize, "Coffer dropped events");
    let theirs = measure("external-secrets", &mut Eso::find().command(), size).await;
    println!("{title:<28}{:>10}{:>10}{:>8}  target", "ESO", "coffer", "factor");
    (theirs, ours)
}

fn print_row(what: &str, theirs: f64, ours: f64, target: f64) {
    let factor = theirs / ours;
    println!(
        "  {what:<26}{theirs:>10.2}{ours:>10.2}{factor:>8.1}  >= {target}x {}",
        verdict(target <= factor)
    );
}

fn verdict(holds: bool) -> &'static str {
    if holds { "holds" } else { "MISSED" }
}

async fn measure(name: &str, command: &mut Command, size: u32) -> Figures {
    eprintln!("measuring {name} with {size} ExternalSecrets");
    let cluster = Cluster::start(size).await;
    let directory = tempfile::tempdir().expect("a directory");
    command.env_clear().env("KUBECONFIG", cluster.server.kubeconfig()).arg("--metrics-addr=0");
    let (started, server_before) = (Instant::now(), cpu_seconds(cluster.server.id()));
    let operator = Process::start(name, command, directory.path());
    assert!(cluster.wait_until_ready().await, "{name} makes no progress:\n{}", operator.log());
    let seconds = started.elapsed().as_secs_f64();
    let events = cluster.wait_for_events().await;
    let cpu_ms_per_object = cpu_seconds(operator.id()) * 1000.0 / f64::from(size);
    let peak_mib = servers::memory(operator.id(), "VmHWM:");
    let resident_mib = servers::memory(operator.id(), "VmRSS:");
    let server = cpu_seconds(cluster.server.id()) - server_before;
    eprintln!("  kube-apiserver used {server:.1} CPU s and stored {events} events of created Secrets");
    cluster.verify().await;
    Figures { cpu_ms_per_object, peak_mib, resident_mib, seconds, events }
}

/// User and system time. Linux reports both in hundredths of a second.
fn cpu_seconds(process: u32) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).expect("the process runs");
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    fields.skip(11).take(2).map(|ticks| ticks.parse::<f64>().expect("a number")).sum::<f64>() / 100.0
}

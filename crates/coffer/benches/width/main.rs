//! `cargo xtask bench width [SEED]`: the CPU time of every verb, subresource, document and controller, compared with
//! kube-apiserver and its controller manager, at a usual size and at ten times that.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a benchmark's output is what it prints")]

mod cluster;
mod inputs;
mod rows;
#[allow(dead_code, reason = "shared with the other benchmarks of servers, which use the rest of it")]
#[path = "../servers/mod.rs"]
mod servers;

use std::path::Path;

use coffer_sim::peers::{ApiserverOptions, Coffer, Etcd, KubeApiserver, KubeControllerManager, Pki};

use self::cluster::Cluster;
use self::inputs::Inputs;
use self::rows::Cost;

/// The factors by which the usual size is multiplied.
const SCALES: [usize; 2] = [1, 10];
/// The largest share of upstream's CPU time that a row may take.
const SHARE: f64 = 0.5;
/// By what factor the cost per object may grow at ten times the size.
const GROWTH: f64 = 1.5;

/// The controller manager runs only the loops that Coffer has too, without its limit on requests.
const CONTROLLER_FLAGS: &[&str] = &[
    "--controllers=clusterrole-aggregation,garbagecollector,namespace,nodelifecycle,resourcequota,\
     root-ca-cert-publisher,serviceaccount,serviceaccount-token,validatingadmissionpolicy-status-controller",
    "--kube-api-qps=5000",
    "--kube-api-burst=5000",
    "--node-monitor-grace-period=1h",
];

fn main() {
    // `cargo test --all-targets` builds and runs benchmarks too: only a named run measures.
    if !std::env::args().any(|argument| argument == "width") {
        return;
    }
    let seed = std::env::args().find_map(|argument| argument.parse().ok()).expect("a seed");
    servers::print_machine();

    eprintln!("measuring kube-apiserver");
    let theirs = {
        let etcd = Etcd::start();
        let server = KubeApiserver::start(&etcd, &ApiserverOptions::default());
        let _controllers = KubeControllerManager::start_with(&server, CONTROLLER_FLAGS);
        measure(server.kubeconfig(), &etcd, seed)
    };

    eprintln!("measuring coffer");
    let etcd = Etcd::start();
    let directory = tempfile::tempdir().expect("a directory");
    let pki = Pki::create(&directory.path().join("pki"));
    // `KubeApiserver::start` adds the same flags.
    let more = ["--service-cluster-ip-range=10.96.0.0/16", "--disable-admission-plugins=ServiceAccount"]
        .map(str::to_owned);
    let options = ApiserverOptions { more: &more, ..ApiserverOptions::default() };
    let server = Coffer::apiserver(servers::coffer, &etcd, &pki, &options);
    let ours = measure(server.kubeconfig(), &etcd, seed);

    servers::print_machine();
    print_table(seed, &theirs, &ours);
}

/// Grows a cluster to each size, and returns the costs of all rows at each.
fn measure(kubeconfig: &Path, etcd: &Etcd, seed: u64) -> [Vec<Cost>; 2] {
    let mut cluster = Cluster::connect(kubeconfig, etcd.id());
    let inputs = Inputs::new(seed);
    let mut before = 0;
    SCALES.map(|scale| {
        inputs.populate(&cluster, std::mem::replace(&mut before, scale)..scale);
        cluster.measure_idle();
        rows::measure(&cluster, &inputs, scale)
    })
}

fn print_table(seed: u64, theirs: &[Vec<Cost>; 2], ours: &[Vec<Cost>; 2]) {
    let title = format!("CPU µs per object, seed {seed}");
    println!(
        "{title:<44}{:>11}{:>11}{:>7}{:>14}{:>12}{:>7}{:>8}",
        "upstream", "coffer", "ratio", "upstream x10", "coffer x10", "ratio", "growth"
    );

    let mut missed = 0;
    for (index, Cost { what, .. }) in ours[0].iter().enumerate() {
        let [their_small, their_large] = theirs.each_ref().map(|costs| costs[index].microseconds);
        let [small, large] = ours.each_ref().map(|costs| costs[index].microseconds);
        let [small_ratio, large_ratio, growth] = [small / their_small, large / their_large, large / small];
        let holds = small_ratio <= SHARE && large_ratio <= SHARE && growth <= GROWTH;
        missed += usize::from(!holds);
        println!(
            "{what:<44}{their_small:>11.1}{small:>11.1}{small_ratio:>7.2}{their_large:>14.1}{large:>12.1}\
             {large_ratio:>7.2}{growth:>8.2}  {}",
            if holds { "holds" } else { "MISSING" }
        );
    }
    println!("{missed} rows miss a target: a ratio of at most {SHARE}, and a growth of at most {GROWTH}");
}

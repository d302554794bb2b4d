//! `cargo xtask bench operator [SIZE ...]`: the first sync of many ExternalSecrets, a restart and unchanged refreshes,
//! by a tuned ESO and by Coffer.
//!
//! Each operator gets a new kube-apiserver, etcd and remote store, with ESO's CRDs and the same objects. Both run 16
//! workers; ESO also has its Vault token cache and no client rate limit. `COFFER_ESO` and `COFFER_BINARY` name other
//! binaries. Idle memory is read after a single ExternalSecret, whose sync shows that the operator has started.
//!
//! For profiling, run this executable with `operator coffer-only SIZE`, which skips ESO and the idle memory.
//!
//! A last part gives Coffer the costliest manifests that a tenant can write. `coffer-only` skips that part too, and
//! `operator costly-only [COUNT]` runs nothing else, for the first COUNT manifests.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a benchmark's output is what it prints")]

#[allow(dead_code, reason = "shared with a test of the operator, which also counts requests")]
mod cases;
mod cluster;
mod costly;
mod process;
#[allow(dead_code, reason = "shared with the benchmarks of servers, which use the rest of it")]
#[path = "../servers/mod.rs"]
mod servers;
mod vault;

use std::process::Command;
use std::time::Instant;

use coffer_sim::peers::{Controller, Eso, Release, run};
use futures::StreamExt as _;

use cluster::{Cluster, STALL};
use process::{Operator, cpu_seconds};
use vault::Vault;

const COFFER: &str = "coffer";
const DEFAULT_SIZES: [u32; 2] = [1_000, 10_000];
/// The factor by which the CPU time per object may grow from the smallest size to the largest.
const MAX_GROWTH: f64 = 1.25;
/// client-go drops events while this many wait for its single writer. No flag of ESO changes that.
const ESO_EVENT_QUEUE: u32 = 1_000;

/// Refreshes are measured at this size, with an interval that both operators can keep.
const REFRESHED_SIZE: u32 = 1_000;
const SHORT_INTERVAL: &str = "30s";

/// The CPU time for one refresh that finds the same values.
#[derive(Default)]
struct Refresh {
    operator_ms: f64,
    server_ms: f64,
}

struct Figures {
    refresh: Refresh,
    cpu_ms_per_object: f64,
    peak_mib: f64,
    resident_mib: f64,
    restart_cpu_ms: f64,
    seconds: f64,
    requests: usize,
    logins: usize,
    restart_requests: usize,
    events: usize,
}

// The worker delays the store's responses even while the main thread blocks.
#[tokio::main(worker_threads = 1)]
async fn main() {
    let has_argument = |word: &str| std::env::args().any(|argument| argument == word);
    // `cargo test --all-targets` builds and runs benchmarks too: only a named run measures.
    if !has_argument("operator") {
        return;
    }

    let mut sizes: Vec<u32> = std::env::args().filter_map(|argument| argument.parse().ok()).collect();
    servers::print_machine();
    if has_argument("costly-only") {
        return costly::measure(sizes.first().map_or(usize::MAX, |count| *count as usize)).await;
    }

    if sizes.is_empty() {
        sizes.extend(DEFAULT_SIZES);
    }
    sizes.sort_unstable();

    let eso = (!has_argument("coffer-only")).then(tuned_eso);
    if eso.is_some() {
        let table = Table::measure("idle", eso.as_ref(), 1).await;
        table.print_row("resident memory (MiB)", |side| side.resident_mib, None);
    }

    let mut costs = Vec::new();
    for &size in &sizes {
        let table = Table::measure(&format!("{size} ExternalSecrets"), eso.as_ref(), size).await;
        let target = |at: u32, factor: f64| (size == at).then_some(factor);
        table.print_row("CPU per object (ms)", |side| side.cpu_ms_per_object, target(1_000, 4.0));
        table.print_row("peak memory (MiB)", |side| side.peak_mib, target(10_000, 5.0));
        table.print_row("CPU for a restart (ms)", |side| side.restart_cpu_ms, target(1_000, 5.0));
        if size == REFRESHED_SIZE {
            table.print_row("CPU per refresh (ms)", |side| side.refresh.operator_ms, Some(8.0));
            table.print_row("the API server's for it (ms)", |side| side.refresh.server_ms, None);
        }
        table.print_row("start to all ready (s)", |side| side.seconds, None);
        table.print_count("store requests", |side| side.requests);
        table.print_count("logins among them", |side| side.logins);
        table.print_count("store requests in a restart", |side| side.restart_requests);
        table.print_count("events of created Secrets", |side| side.events);
        costs.push(table.ours.cpu_ms_per_object);
    }

    if let [first, .., last] = costs[..] {
        let growth = last / first;
        println!(
            "Coffer's CPU per object, largest size to smallest: {growth:.2}x  <= {MAX_GROWTH}x {}",
            verdict(growth <= MAX_GROWTH)
        );
    }
    if eso.is_some() {
        costly::measure(usize::MAX).await;
    }
}

fn tuned_eso() -> Command {
    const TOKEN_CACHE: &str = "--enable-vault-token-cache";
    let eso = Eso::find();
    let is_stable = run(Command::new(&eso.path).arg("--help")).stdout.contains(TOKEN_CACHE);
    let mut command = eso.command();
    command.arg(if is_stable { TOKEN_CACHE } else { "--experimental-enable-vault-token-cache" });
    // With a negative rate, client-go creates no rate limiter.
    command.arg("--client-qps=-1");
    command
}

/// The figures of ESO and of Coffer for one number of ExternalSecrets.
struct Table {
    theirs: Option<Figures>,
    ours: Figures,
}

impl Table {
    /// Measures Coffer and then ESO, and prints the heading.
    async fn measure(title: &str, eso: Option<&Command>, size: u32) -> Self {
        let arguments = ["operator", "--live-addr=0", "--trusted-namespaces=*"];
        let ours = measure(COFFER, servers::coffer().args(arguments), size).await;
        assert_eq!(ours.events, size as usize, "Coffer did not write an event for every created Secret");

        let mut theirs = None;
        if let Some(eso) = eso {
            let events = theirs.insert(measure("external-secrets", eso, size).await).events;
            if size <= ESO_EVENT_QUEUE {
                assert_eq!(events, size as usize, "ESO did not write an event for every created Secret");
            }
        }

        println!("{title:<30}{:>10}{:>10}{:>8}  target", "ESO", "coffer", "factor");
        Self { theirs, ours }
    }

    fn print_row(&self, what: &str, figure: fn(&Figures) -> f64, target: Option<f64>) {
        let ours = figure(&self.ours);
        let Some(theirs) = self.theirs.as_ref().map(figure) else {
            return println!("  {what:<28}{:>10}{ours:>10.2}", "-");
        };
        let factor = theirs / ours;
        let target = target.map(|target| format!("  >= {target}x {}", verdict(target <= factor)));
        println!("  {what:<28}{theirs:>10.2}{ours:>10.2}{factor:>8.1}{}", target.unwrap_or_default());
    }

    fn print_count(&self, what: &str, count: fn(&Figures) -> usize) {
        let theirs = self.theirs.as_ref().map_or("-".to_owned(), |side| count(side).to_string());
        println!("  {what:<28}{theirs:>10}{:>10}", count(&self.ours));
    }
}

fn verdict(holds: bool) -> &'static str {
    if holds { "holds" } else { "MISSED" }
}

/// Measures one operator on a new cluster: the first sync of `size` ExternalSecrets, a restart, and refreshes.
async fn measure(name: &str, command: &Command, size: u32) -> Figures {
    eprintln!("measuring {name} with {size} ExternalSecrets");
    let vault = Vault::start().await;
    let cluster = Cluster::start(size, &vault.url).await;
    let kubeconfig = match name {
        COFFER => cluster.server.install(&Release::of(Controller::Operator)).kubeconfig,
        _ => cluster.server.kubeconfig().to_owned(),
    };

    let started = Instant::now();
    let server_before = cpu_seconds(cluster.server.id());
    let mut operator = Operator::start(name, command, &kubeconfig);
    eprintln!("  first sync by process {}", operator.process.id());
    assert!(cluster.wait_until_ready().await, "{name} makes no progress:\n{}", operator.process.log());
    let seconds = started.elapsed().as_secs_f64();

    let events = cluster.wait_for_events().await;
    let cpu_ms_per_object = operator.wait_until_quiet().await * 1000.0 / f64::from(size);
    let peak_mib = servers::memory(operator.process.id(), "VmHWM:");
    let resident_mib = servers::memory(operator.process.id(), "VmRSS:");
    let requests = vault.requests();
    let logins = vault.logins();
    eprintln!("  kube-apiserver used {:.1} CPU s", cpu_seconds(cluster.server.id()) - server_before);
    let secrets = cluster.verified_secrets().await;

    operator.process.terminate();
    let requests_before = vault.requests();
    let mut operator = Operator::start(name, command, &kubeconfig);
    eprintln!("  restart as process {}", operator.process.id());
    let restart_cpu_ms = operator.wait_until_reconciled(size).await * 1000.0;
    let restart_requests = vault.requests() - requests_before;
    assert!(cluster.verified_secrets().await == secrets, "the restart of {name} changed a Secret");

    let refresh = match size {
        REFRESHED_SIZE => measure_refresh(&cluster, &operator).await,
        _ => Refresh::default(),
    };
    Figures {
        refresh,
        cpu_ms_per_object,
        peak_mib,
        resident_mib,
        restart_cpu_ms,
        seconds,
        requests,
        logins,
        restart_requests,
        events,
    }
}

/// Measures the second round of refreshes, because the first one may include those for the edit of the interval.
async fn measure_refresh(cluster: &Cluster, operator: &Operator) -> Refresh {
    cluster.set_interval(SHORT_INTERVAL).await;
    let mut refreshes = cluster.refreshes();
    let mut round = async || {
        let all = refreshes.by_ref().take(REFRESHED_SIZE as usize).count();
        tokio::time::timeout(STALL, all).await.expect("a round of refreshes");
        [operator.process.id(), cluster.server.id()]
            .map(|it| cpu_seconds(it) * 1000.0 / f64::from(REFRESHED_SIZE))
    };
    let [operator_before, server_before] = round().await;
    eprintln!("  refreshes by process {}", operator.process.id());
    let [operator_after, server_after] = round().await;
    cluster.verified_secrets().await;
    Refresh { operator_ms: operator_after - operator_before, server_ms: server_after - server_before }
}

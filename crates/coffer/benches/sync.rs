//! `cargo xtask bench sync [KEYS ...]`: `coffer sync run` and `etcdctl make-mirror` between two local etcds.
//!
//! Each gets new etcds with the same 1 KiB values. Coffer checks every value against published keys.
//! make-mirror runs at the smallest size only. `COFFER_BINARY` selects another executable.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a benchmark's output is what it prints")]

#[allow(dead_code, reason = "shared with the benchmarks of servers, which use the rest of it")]
mod servers;

use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use coffer_runtime::clock::SystemClock;
use coffer_sim::peers::{Etcd, Process, program};
use coffer_store::etcd::{EtcdConfig, EtcdKv};
use coffer_store::kv::{Kv as _, Op, RangeRequest, SharedValue, Txn, prefix_end};
use futures::{StreamExt as _, stream};
use rustix::process::Signal;
use serde_json::json;

const SECRETS: &str = "/registry/secrets/";
const KEY: &str = "k8s:enc:aesgcm:v1:key_1:";
const WRITERS: usize = 256;
const UPDATES: u32 = 20_000;
const MEMORY_MIB: f64 = 64.0;
const TIMEOUT: Duration = Duration::from_secs(300);

struct Figures {
    /// Keys per second from the start of the process.
    copy: f64,
    /// Updates per second from the first write until the target has the last.
    steady: f64,
    /// Updates per second that the source accepted meanwhile, which limits `steady`.
    offered: f64,
    /// Updates per second after the replicator was suspended during the writes.
    backlog: f64,
    peak_mib: f64,
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    if !std::env::args().any(|argument| argument == "sync") {
        return;
    }

    let mut sizes: Vec<u32> = std::env::args().filter_map(|argument| argument.parse().ok()).collect();
    if sizes.is_empty() {
        sizes = vec![20_000, 200_000];
    }
    sizes.sort_unstable();

    servers::print_machine();
    println!(
        "{:<12}{:>8}{:>9}{:>10}{:>11}{:>11}{:>10}",
        "", "keys", "copy/s", "steady/s", "offered/s", "backlog/s", "peak MiB"
    );

    let theirs = measure("make-mirror", make_mirror, sizes[0]).await;
    let mut ours = Vec::new();
    for size in sizes {
        ours.push(measure("coffer", coffer, size).await);
    }

    let verdict = |holds| if holds { "holds" } else { "MISSED" };
    for (what, factor, target) in [
        ("initial copy", ours[0].copy / theirs.copy, 10.0),
        ("steady rate", ours[0].steady / theirs.steady, 5.0),
        ("backlog", ours[0].backlog / theirs.backlog, 5.0),
    ] {
        println!("{what}: {factor:.1}x  >= {target}x {}", verdict(factor >= target));
    }
    println!("memory < {MEMORY_MIB} MiB {}", verdict(ours.iter().all(|run| run.peak_mib < MEMORY_MIB)));
}

fn make_mirror(source: &str, target: &str) -> Command {
    let mut command = Command::new(program("etcdctl"));
    command.args(["make-mirror", "--prefix", SECRETS, "--endpoints", source, target]);
    command
}

fn coffer(source: &str, target: &str) -> Command {
    let mut command = servers::coffer();
    command.args([
        "sync",
        "run",
        "--no-api-server",
        "--source-etcd-servers",
        source,
        "--target-etcd-servers",
        target,
    ]);
    command
}

async fn measure(name: &str, command: fn(&str, &str) -> Command, size: u32) -> Figures {
    let source = Store::start().await;
    let target = Store::start().await;
    source.write(size, 100, 0).await;

    let updates = size.min(UPDATES);
    let started = Instant::now();
    let mut process =
        Process::start(name, &mut command(source.etcd.url(), target.etcd.url()), target.etcd.directory());
    let rate = |count: u32, since: Instant| f64::from(count) / since.elapsed().as_secs_f64();
    target.wait_for(&mut process, size, size, 0).await;
    let copy = rate(size, started);

    let started = Instant::now();
    source.write(updates, 1, 1).await;
    let offered = rate(updates, started);
    target.wait_for(&mut process, size, updates, 1).await;
    let steady = rate(updates, started);

    process.signal(Signal::STOP);
    source.write(updates, 1, 2).await;
    let started = Instant::now();
    process.signal(Signal::CONT);
    target.wait_for(&mut process, size, updates, 2).await;
    let backlog = rate(updates, started);

    let figures =
        Figures { copy, steady, offered, backlog, peak_mib: servers::memory(process.id(), "VmHWM:") };
    target.verify(size, updates).await;
    println!(
        "{name:<12}{size:>8}{copy:>9.0}{steady:>10.0}{:>11.0}{backlog:>11.0}{:>10.1}",
        figures.offered, figures.peak_mib
    );
    figures
}

fn key(number: u32) -> Bytes {
    format!("{SECRETS}shop/secret-{number:010}").into()
}

fn value(number: u32, round: u8) -> Bytes {
    let mut value = format!("{KEY}{number}").into_bytes();
    value.resize(1024, round);
    value.into()
}

struct Store {
    etcd: Etcd,
    kv: EtcdKv,
}

impl Store {
    async fn start() -> Self {
        let etcd = Etcd::start();
        let keyring =
            json!({"resources": ["secrets"], "keys": [{"prefix": KEY, "checkValue": "0", "loaded": true}]});
        let config = json!({"status": {"keyring": keyring}}).to_string();
        etcd.put("/registry/cluster.alauda.io/etcdencryptionconfigs/default", config.as_bytes());
        let kv =
            EtcdKv::connect(EtcdConfig::new(vec![etcd.url().to_owned()], Arc::new(SystemClock::new()))).await;
        Self { etcd, kv: kv.expect("connected") }
    }

    /// Writes the first `count` keys. The last of them is written after all others.
    async fn write(&self, count: u32, per_transaction: usize, round: u8) {
        let put = |number| Op::Put { key: key(number), value: SharedValue(value(number, round)), lease: 0 };
        let commit = |success| async move {
            self.kv.txn(Txn { success, ..Txn::default() }).await.expect("written");
        };
        let transactions = stream::iter(0..count - 1).map(put).chunks(per_transaction);
        transactions.for_each_concurrent(WRITERS / per_transaction, commit).await;
        commit(vec![put(count - 1)]).await;
    }

    /// Waits until the last of `written` keys has this round's value, and all `size` keys exist.
    async fn wait_for(&self, process: &mut Process, size: u32, written: u32, round: u8) {
        let end = prefix_end(SECRETS.as_bytes());
        let count = RangeRequest { start: key(0), end, count_only: true, ..RangeRequest::default() };
        let started = Instant::now();
        while self.values(written - 1, written).await != [value(written - 1, round)]
            || self.kv.range(count.clone()).await.expect("counted").count != i64::from(size)
        {
            assert!(process.ended().is_none() && started.elapsed() < TIMEOUT, "{}", process.log());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn values(&self, first: u32, end: u32) -> Vec<Bytes> {
        let found =
            self.kv.range(RangeRequest { start: key(first), end: key(end), ..RangeRequest::default() }).await;
        found.expect("read").items.into_iter().map(|item| item.value).collect()
    }

    async fn verify(&self, size: u32, updates: u32) {
        for first in (0..size).step_by(5000) {
            let end = size.min(first + 5000);
            let expected = (first..end).map(|number| value(number, if number < updates { 2 } else { 0 }));
            assert!(expected.eq(self.values(first, end).await), "the target differs from key {first} on");
        }
    }
}

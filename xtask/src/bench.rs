//! `cargo xtask bench`: us and a peer side by side in one run, or us against a limit.

use std::io::{BufRead, BufReader};
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context;

use crate::clippy::linting_cargo;
use crate::control_plane::{BINARY, coffer};
use crate::dist;
use crate::peers::{cache, cargo, install, install_eso, run};

/// How long the demo may take until its first file.
const FIRST_FILE: Duration = Duration::from_secs(5);
/// How much memory the demo may have used at most, in kB of 1,024 bytes.
const DEMO_MEMORY: u64 = 55 * 1024;
/// How long `coffer check -f` may take for [`MANIFESTS`].
const CHECK_TIME: Duration = Duration::from_secs(5);
const MANIFESTS: usize = 10_000;
/// How long a quick build from nothing may take, on 2 cores that do nothing else.
const COLD_BUILD: Duration = Duration::from_secs(6 * 60);

/// The whole API path beside kube-apiserver.
pub(crate) fn trip() -> anyhow::Result<()> {
    install(&["etcd", "kube-apiserver", "kubectl", "load"])?;
    measure_process("trip", &[])
}

/// Reads, writes, memory and readiness beside kube-apiserver, against their targets.
pub(crate) fn store() -> anyhow::Result<()> {
    install(&["etcd", "kube-apiserver", "kubectl", "load"])?;
    measure_process("store", &[])
}

/// Replication between two etcds, compared with `etcdctl make-mirror`.
pub(crate) fn sync(sizes: &[NonZeroU32]) -> anyhow::Result<()> {
    install(&["etcd", "etcdctl"])?;
    measure_process("sync", sizes)
}

/// Many watches, server-side apply and their memory beside kube-apiserver, against their targets.
pub(crate) fn clients() -> anyhow::Result<()> {
    install(&["etcd", "kube-apiserver", "kubectl", "load"])?;
    measure_process("clients", &[])
}

/// ExternalSecrets beside kube-apiserver and beside Secrets, against their targets.
pub(crate) fn custom(objects: NonZeroU32) -> anyhow::Result<()> {
    install(&["etcd", "kube-apiserver", "kubectl", "load"])?;
    measure_process("custom", &[objects])
}

/// Every verb, subresource, document and controller, compared with kube-apiserver and its controller manager.
pub(crate) fn width(seed: NonZeroU32) -> anyhow::Result<()> {
    install(&["etcd", "kube-apiserver", "kube-controller-manager", "kubectl"])?;
    measure_process("width", &[seed])
}

/// Writes under many policies beside kube-apiserver, and hostile rules on each path that evaluates CEL.
pub(crate) fn admission() -> anyhow::Result<()> {
    install(&["etcd", "kube-apiserver", "kubectl", "load"])?;
    measure_process("admission", &[])
}

/// A tenant's reads under many bindings and a cached webhook, compared with kube-apiserver.
pub(crate) fn authorization(bindings: NonZeroU32) -> anyhow::Result<()> {
    install(&["etcd", "kube-apiserver", "kubectl", "load"])?;
    measure_process("authorization", &[bindings])
}

/// Values on their way to and from storage beside the code of kube-apiserver, against their targets.
pub(crate) fn transform() -> anyhow::Result<()> {
    install(&["kms", "transform"])?;
    measure_library(&["--bench", "transform", "--", "transform"])
}

/// CEL beside the environment of kube-apiserver against its targets, and hostile expressions against limits.
pub(crate) fn cel() -> anyhow::Result<()> {
    install(&["cel"])?;
    measure_library(&["--bench", "cel", "--bench", "hostile", "--", "cel"])
}

/// A snapshot's audit beside etcdutl.
pub(crate) fn audit() -> anyhow::Result<()> {
    install(&["etcd", "etcdctl", "etcdutl"])?;
    measure_process("audit", &[])
}

/// The first sync of many ExternalSecrets beside the External Secrets Operator.
pub(crate) fn operator(sizes: &[NonZeroU32]) -> anyhow::Result<()> {
    install_eso()?;
    install(&["etcd", "helm", "kube-apiserver", "kubectl"])?;
    measure_process("operator", sizes)
}

/// The executable in [`BINARY`], or else the one that `cargo install` gives.
pub(crate) fn binary() -> anyhow::Result<PathBuf> {
    if std::env::var_os(BINARY).is_some() { coffer() } else { dist::build_with(&[]) }
}

/// Runs a benchmark that measures other processes, and so needs no optimized build itself.
fn measure_process(name: &str, sizes: &[NonZeroU32]) -> anyhow::Result<()> {
    run(linting_cargo()
        .args(["test", "--workspace", "--all-features", "--bench", name, "--", name])
        .args(sizes.iter().map(ToString::to_string))
        .env(BINARY, binary()?)
        .env("COFFER_PEERS", cache()?))
}

/// Runs benchmarks that measure their own process. Selecting the whole workspace gives the dependencies the features
/// that they have in the release build, so they are not compiled again.
pub(crate) fn measure_library(arguments: &[&str]) -> anyhow::Result<()> {
    run(cargo()
        .args([
            "bench",
            "--profile=release",
            "--workspace",
            "--features=coffer-lang/peers,coffer-server/peers",
        ])
        .args(arguments)
        .env("COFFER_PEERS", cache()?))
}

/// A release build of `coffer demo --once`: its first file, and its memory at its highest.
pub(crate) fn demo() -> anyhow::Result<()> {
    let coffer = binary()?;
    let directory = Scratch::make("demo")?;
    let started = Instant::now();
    let mut child = Command::new(coffer)
        .args(["demo", "--once", "--data-dir"])
        .arg(directory.0.join("data"))
        .env("TMPDIR", &directory.0)
        .stdout(Stdio::piped())
        .spawn()
        .context("the demo does not start")?;
    let status = PathBuf::from(format!("/proc/{}/status", child.id()));
    let output = child.stdout.take().context("a pipe")?;
    let mut first_file = None;
    let mut highest = None;
    let mut steps_held = false;
    for line in BufReader::new(output).lines() {
        let line = line?;
        if line.contains("s after the start") {
            first_file = Some(started.elapsed());
        }
        steps_held |= line.contains("All steps succeeded.");
        // The kernel keeps the maximum; after the last line the process may be gone.
        highest = high_water(&status).max(highest);
    }
    let ended = child.wait()?;
    anyhow::ensure!(ended.success() && steps_held, "the demo ended with {ended}");
    let first_file = first_file.context("the demo told of no file")?;
    let highest = highest.context("the demo's memory could not be read")?;
    println!("first file   {:>6.2} s    limit {} s", first_file.as_secs_f64(), FIRST_FILE.as_secs());
    println!("VmHWM        {:>6.1} MiB  limit {} MiB", highest as f64 / 1024.0, DEMO_MEMORY / 1024);
    anyhow::ensure!(first_file <= FIRST_FILE, "the first file came too late");
    anyhow::ensure!(highest <= DEMO_MEMORY, "the demo used too much memory");
    Ok(())
}

/// `coffer check -f` on many ExternalSecrets, in a file each and in one stream. Every tenth has a mistyped annotation.
pub(crate) fn check() -> anyhow::Result<()> {
    let coffer = binary()?;
    let directory = Scratch::make("check")?;
    let folder = directory.0.join("folder");
    let stream = directory.0.join("stream.yaml");
    let manifests = Vec::from_iter((0..MANIFESTS).map(external_secret));
    std::fs::create_dir(&folder)?;
    for (index, manifest) in manifests.iter().enumerate() {
        std::fs::write(folder.join(format!("{index}.yaml")), manifest)?;
    }
    std::fs::write(&stream, manifests.join("---\n"))?;

    let expected = format!(
        "Checked {MANIFESTS} manifests and 0 other documents: 0 errors, {} warnings.",
        MANIFESTS / 10
    );
    let mut slowest = Duration::ZERO;
    for (name, input) in [("folder", folder), ("one stream", stream)] {
        let started = Instant::now();
        let output = Command::new(&coffer).args(["check", "-f"]).arg(input).output()?;
        let took = started.elapsed();
        let printed = String::from_utf8_lossy(&output.stdout);
        let summary = printed.lines().last().unwrap_or_default();
        anyhow::ensure!(summary == expected, "the check ended with {}: {summary}", output.status);
        println!("{name:<12} {:>6.2} s    limit {} s", took.as_secs_f64(), CHECK_TIME.as_secs());
        slowest = slowest.max(took);
    }
    anyhow::ensure!(slowest <= CHECK_TIME, "the check took too long");
    Ok(())
}

fn external_secret(index: usize) -> String {
    let setting = if index.is_multiple_of(10) { "keepfor" } else { "keep-for" };
    format!(
        r#"apiVersion: external-secrets.io/v1
kind: ExternalSecret
metadata:
  name: db-{index}
  namespace: team-{team}
  annotations:
    coffer.dev/retire: when-unused
    coffer.dev/{setting}: 7d
spec:
  refreshInterval: 1h
  secretStoreRef:
    kind: ClusterSecretStore
    name: vault
  target:
    template:
      data:
        url: "postgres://{{{{ .username }}}}:{{{{ .password | urlquery }}}}@db/shop"
  data:
    - secretKey: username
      remoteRef: {{key: db/{index}, property: username}}
    - secretKey: password
      remoteRef: {{key: db/{index}, property: password}}
"#,
        team = index % 100
    )
}

/// The most memory that a process has used, in kB.
pub(crate) fn high_water(status: &Path) -> Option<u64> {
    let text = std::fs::read_to_string(status).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    line.trim().strip_suffix(" kB")?.trim().parse().ok()
}

/// A quick build of the program with nothing built before; sources of dependencies are there already.
pub(crate) fn build() -> anyhow::Result<()> {
    run(cargo().args(["fetch", "--locked"]))?;
    let directory = Scratch::make("build")?;
    let started = Instant::now();
    run(cargo()
        .args(["build", "--profile=quick", "--locked", "--package", "coffer"])
        .env("CARGO_TARGET_DIR", &directory.0))?;
    let took = started.elapsed();
    println!("cold build   {:>6.0} s    limit {} s", took.as_secs_f64(), COLD_BUILD.as_secs());
    anyhow::ensure!(took <= COLD_BUILD, "the build took too long");
    Ok(())
}

/// A directory that goes when it is dropped.
struct Scratch(PathBuf);

impl Scratch {
    fn make(name: &str) -> anyhow::Result<Self> {
        let path = std::env::temp_dir().join(format!("coffer-bench-{name}-{}", std::process::id()));
        std::fs::create_dir(&path).with_context(|| format!("{} cannot be made", path.display()))?;
        Ok(Self(path))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

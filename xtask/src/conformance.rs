//! `cargo xtask conformance`: the long versions of what every test run does briefly.

use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::process::Command;

use anyhow::Context as _;

use crate::binaries::Suite;
use crate::clippy::linting_cargo;
use crate::keys::PACKAGED;
use crate::peers::{cache, cargo, install, install_eso, module, root, run, stdout};

/// Histories of concurrent clients under faults, each kind of run for so many minutes.
pub(crate) fn linearizability(minutes: u32) -> anyhow::Result<()> {
    install(&["etcd"])?;
    Suite::new("store/peers", &["linearizability::"])?
        .serial()
        .env("COFFER_SEED", new_seed())
        .env("COFFER_LINEARIZABILITY_SECONDS", u64::from(minutes) * 60)
        .run()
}

/// What cannot hold on etcd 3.4.23, which is what Debian has: it does not tell on request how far a watch is. etcd
/// does so from 3.4.31 and 3.5.13 on. Without it there is no watch that begins with a list, and consistent reads go
/// to etcd one by one, as upstream; these tests look for the watch cache's answer.
const WITHOUT_PROGRESS: &[&str] = &[
    "consistency::a_cache_that_differs_is_filled_anew",
    "consistency::a_cache_is_checked_when_its_watch_broke_and_by_the_clock",
    "corrupt::a_value_whose_key_is_gone_is_answered_while_it_is_cached",
    "corrupt::unreadable_objects_are_served_once_their_key_is_there",
    "counting::each_request_to_the_engine_is_counted",
    "counting::list_metrics",
    "delegation::should_delegate_list",
    "list::consistent_list",
    "list::consistent_read_fallback",
    "list::consistent_reads_share_round_trips",
    "list_table::list_cases",
    "model::concurrent_clients_agree_with_the_log",
    "unready::an_unfilled_cache_delegates_bounded_lists",
    "unready::an_unready_cache_answers_429",
    "watch::too_large_resource_version_for_watch_list",
    "watch::watch_list_match_single",
    "watch::watch_semantic_initial_events_extended",
    "watch::watch_semantics",
];

/// The store's whole suites on every etcd that is meant to work.
pub(crate) fn etcd() -> anyhow::Result<()> {
    let versions = [("etcd-3.4", WITHOUT_PROGRESS), ("etcd-3.5", &[]), ("etcd-3.6", &[]), ("etcd", &[])];
    install(&versions.map(|(version, _)| version))?;
    for (version, skipped) in versions {
        eprintln!("xtask: {version}, without {skipped:?}");
        Suite::new("store/peers", &["promises::", "registry_store::"])?
            .skip(skipped)
            .env("COFFER_ETCD", version)
            .run()?;
    }
    Ok(())
}

/// Restores 50 snapshots that were taken under write load.
pub(crate) fn backup() -> anyhow::Result<()> {
    install(&["etcdctl"])?;
    Suite::new("coffer/keys", &["snapshots_under_write_load"])?.env("COFFER_SNAPSHOTS", 50).run()
}

/// The Vault provider against HashiCorp Vault, in a network namespace that has only loopback.
pub(crate) fn vault() -> anyhow::Result<()> {
    install(&["vault", "slapd", "moto"])?;
    Suite::new("providers/conformance", &[])?.run_offline()
}

/// Programs that are built on client-go and controller-runtime, through so many changes each, and one on fabric8.
pub(crate) fn clients(changes: u32) -> anyhow::Result<()> {
    install(&["clients", "etcd", "kube-apiserver", "kubectl"])?;
    Suite::new("coffer/server", &["clients::"])?.serial().env("COFFER_CLIENT_CHANGES", changes).run()?;
    crate::fabric8::conformance()
}

/// The External Secrets Operator, unmodified, on coffer.
pub(crate) fn operator() -> anyhow::Result<()> {
    install(&["external-secrets", "external-secrets.test", "etcd", "kube-apiserver", "kubectl"])?;
    let sources = module("go/external-secrets", "github.com/external-secrets/external-secrets")?;
    Suite::new("coffer/conformance", &["external_secrets::"])?
        .serial()
        .env("COFFER_EXTERNAL_SECRETS", sources.display())
        .run()
}

/// Compares the named providers, or all, with those of the External Secrets Operator.
pub(crate) fn providers(names: &[&str]) -> anyhow::Result<()> {
    install_eso()?;
    install(&["etcd", "helm", "kube-apiserver", "kubectl"])?;
    run(linting_cargo()
        .args(["test", "--workspace", "--all-features", "--test", "providers", "--"])
        .args(names)
        .env("COFFER_PEERS", cache()?))
}

/// Tests the named providers, or all, against third-party servers, and their mocks with vendors' SDKs.
pub(crate) fn witnesses(names: &[&str]) -> anyhow::Result<()> {
    install(&[
        "barbican",
        "beyondtrust-sdk",
        "goiardi",
        "cloudsmith-sdk",
        "dvls-sdk",
        "gitlab-sdk",
        "infisical-sdk",
        "keeper-sdk",
        "secretserver-sdk",
    ])?;
    install(&["nebius-sdk", "ngrok-sdk", "onepassword-sdk", "ovh-sdk", "volcengine-sdk"])?;
    Suite::new("providers/witnesses", names)?.run()
}

/// Checks that `coffer-providers` compiles without warnings with no feature, and with each feature alone.
pub(crate) fn features() -> anyhow::Result<()> {
    let metadata = stdout(cargo().args(["metadata", "--no-deps", "--format-version", "1"]))?;
    let metadata: serde_json::Value = serde_json::from_str(&metadata)?;
    let mut packages = metadata["packages"].as_array().into_iter().flatten();
    let package = packages.find(|package| package["name"] == "coffer-providers");
    let features = package.and_then(|package| package["features"].as_object());
    let features = features.context("cargo lists no features of coffer-providers")?.keys();
    let features: Vec<_> = features.map(String::as_str).filter(|name| *name != "peers").chain([""]).collect();
    let mut failed = Vec::new();
    for feature in &features {
        eprintln!("xtask: feature {feature:?}");
        let output = cargo()
            .args(["check", "--quiet", "--package", "coffer-providers", "--no-default-features"])
            .args(["--features", feature])
            .current_dir(root())
            .output()?;
        if !output.status.success() || !output.stderr.is_empty() {
            eprint!("{}", String::from_utf8_lossy(&output.stderr));
            failed.push(feature);
        }
    }
    anyhow::ensure!(failed.is_empty(), "errors or warnings with the features {failed:?}");
    println!("{} builds have no warnings", features.len());
    Ok(())
}

/// ESO and Coffer take turns on one cluster, in a network namespace that has only loopback.
pub(crate) fn switch() -> anyhow::Result<()> {
    install_eso()?;
    install(&["external-secrets-chart", "helm"])?;
    install(&["etcd", "kube-apiserver", "kubectl", "bao", "moto"])?;
    Suite::new("coffer/conformance", &["switch::"])?.run_offline()
}

/// The operator beside kube-apiserver and kube-controller-manager.
pub(crate) fn collector() -> anyhow::Result<()> {
    let [server, controllers] =
        ["kube-apiserver", "kube-controller-manager"].map(|name| format!("{name}-{PACKAGED}"));
    install(&["etcd", "helm", "kubectl", &server, &controllers])?;
    Suite::new("coffer/conformance", &["collector::"])?.env("COFFER_KUBERNETES", PACKAGED).run()
}

/// Generated CEL expressions beside kube-apiserver's environment for so many seconds, others each time; the first
/// that differs is made as small as it can be.
pub(crate) fn cel(seconds: u32) -> anyhow::Result<()> {
    install(&["cel"])?;
    Suite::new("lang/peers", &["differential::"])?
        .env("COFFER_SEED", new_seed())
        .env("COFFER_SECONDS", seconds)
        .run()
}

/// The random tests of `cargo xtask test`, with seeds that no run has used.
pub(crate) fn seeds() -> anyhow::Result<()> {
    let seed = new_seed().to_string();
    let tests = [
        "types/",
        "store/coffer_store",
        "store/it",
        "server/coffer_server::gzip",
        "lang/peers::differential",
        "keys/it::rotation",
        "operator/controllers::push_record",
        "operator/controllers::simulation::slow::every_",
        "operator/controllers::simulation::applications::slow::no_seed",
        "operator/controllers::simulation::life_cycle::slow::no_seed",
        "operator/controllers::simulation::rotation::slow::no_seed",
        "restart/simulation::slow::the_invariants",
    ];
    run(Command::new(std::env::current_exe()?).args(["test", "--only"]).args(tests).envs([
        ("PROPTEST_RNG_SEED", seed.as_str()),
        ("COFFER_SEED", &seed),
        ("COFFER_SEQUENCES", "2000"),
    ]))
}

/// The operator's controllers among foreign objects, edits, rejected writes, outages and kills.
pub(crate) fn simulation(seeds: u32) -> anyhow::Result<()> {
    let packages = ["coffer-model", "coffer-operator", "coffer-resolver", "coffer-runtime", "kube-client"];
    Suite::optimized("operator/controllers", &["simulation::"], &packages)?.env("COFFER_SEEDS", seeds).run()
}

fn new_seed() -> u64 {
    // Tests count up from the seed.
    let seed = RandomState::new().build_hasher().finish() >> 32;
    eprintln!("xtask: the seed is {seed}");
    seed
}

/// Every decoder for so many minutes.
pub(crate) fn fuzz(minutes: u32) -> anyhow::Result<()> {
    crate::fuzz::run(&[], minutes.saturating_mul(60))
}

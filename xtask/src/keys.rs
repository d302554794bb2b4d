//! `cargo xtask conformance keys`, `dr` and `upgrade`.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::ValueEnum;

use crate::binaries::Suite;
use crate::control_plane::program;
use crate::peers::{RELEASED, install};

/// The version that is built from source. Its programs have no version in their names.
pub(crate) const NEWEST: &str = "1.37";
/// The oldest kube-apiserver that key rotation supports.
pub(crate) const OLDEST: &str = "1.30";
/// The newest version on conda-forge. Building kube-controller-manager takes longer than the tests.
pub(crate) const PACKAGED: &str = "1.34";

const MIGRATION: &str = "rotation::a_migration_survives_a_kill";
const VOLUMES: &str = "dr::volumes::";
const ROLLOUTS: &str = "dr::rollouts::";
const MEMBERS: &str = "dr::members::";
const UPGRADE: &str = "dr::upgrade::";

/// Key rotation: the simulation, a migration of 10,000 Secrets, and kube-apiserver with its reload period.
pub(crate) fn rotation(choice: &Choice<RotationPart>) -> anyhow::Result<()> {
    let suite = |filter| {
        install(&["etcd", "etcdctl", "kubectl", "age", "bao", "helm", "kms"])?;
        anyhow::Ok(Suite::new("coffer/keys", &[filter])?.env("COFFER_FULL_ROTATION", 1))
    };
    if choice.has(RotationPart::Simulation) {
        Suite::new("keys/it", &["rotation::"])?.env("COFFER_SEEDS", choice.seeds).run()?;
    }
    if choice.has(RotationPart::Migration) {
        suite(MIGRATION)?.run()?;
    }
    for version in
        choice.versions(&[NEWEST, OLDEST]).into_iter().filter(|_| choice.has(RotationPart::KubeApiserver))
    {
        with_kubernetes(suite("rotation::")?, version, &["kube-apiserver"])?.skip(&[MIGRATION]).run()?;
    }
    Ok(())
}

/// The replicator's simulation and 100,000 random operations, then the runbooks on two sites of each server.
pub(crate) fn dr(choice: &Choice<DrPart>) -> anyhow::Result<()> {
    let suite = |server| {
        install(&["etcd", "etcdctl", "kubectl"])?;
        anyhow::Ok(Suite::new("coffer/keys", &["dr::"])?.env("COFFER_DR_SERVER", server).skip(&[UPGRADE]))
    };
    if choice.has(DrPart::Simulation) {
        let suite = Suite::new("keys/it", &["sync::"])?;
        suite.env("COFFER_SEEDS", choice.seeds).env("COFFER_SYNC_OPERATIONS", 100_000).run()?;
    }
    if choice.has(DrPart::Coffer) {
        suite("coffer")?.skip(&[VOLUMES, ROLLOUTS]).run()?;
    }
    for version in choice.versions(&[PACKAGED]).into_iter().filter(|_| choice.has(DrPart::KubeApiserver)) {
        // The two long tests mostly wait, and a third thread runs the short ones meanwhile.
        let suite = suite("kube-apiserver")?.skip(&[MEMBERS]).env("RUST_TEST_THREADS", 3);
        with_kubernetes(suite, version, &["kube-apiserver", "kube-controller-manager"])?.run()?;
    }
    Ok(())
}

/// This version takes over the recorded credentials, and finishes the key rotations and the pair that the last release began.
pub(crate) fn upgrade() -> anyhow::Result<()> {
    install(&[])?;
    Suite::new("coffer/keys", &["release::"])?.run()?;
    let from =
        |path: PathBuf| Suite::new("coffer/keys", &[UPGRADE])?.env("COFFER_RELEASED", path.display()).run();
    if let Some(named) = std::env::var_os("COFFER_RELEASED") {
        return from(std::fs::canonicalize(named).context("COFFER_RELEASED must be the path of a program")?);
    }
    install(&[RELEASED])?;
    from(program(RELEASED)?)
}

/// Installs the programs in one version, and makes the tests start those.
fn with_kubernetes(suite: Suite, version: &str, programs: &[&str]) -> anyhow::Result<Suite> {
    eprintln!("xtask: Kubernetes {version}");
    if version == NEWEST {
        return install(programs).map(|()| suite.env("COFFER_KUBERNETES", ""));
    }
    programs.iter().try_for_each(|program| install(&[&format!("{program}-{version}")]))?;
    Ok(suite.env("COFFER_KUBERNETES", version))
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub(crate) enum RotationPart {
    Simulation,
    Migration,
    KubeApiserver,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub(crate) enum DrPart {
    Simulation,
    Coffer,
    KubeApiserver,
}

/// What a task runs.
#[derive(clap::Args)]
pub(crate) struct Choice<Part: ValueEnum + Send + Sync + 'static> {
    /// Defaults to all
    #[arg(value_enum)]
    parts: Vec<Part>,
    /// How many seeds the simulation runs
    #[arg(long, default_value_t = 10_000)]
    seeds: u32,
    /// Run only this version of kube-apiserver
    #[arg(long, value_name = "VERSION", value_parser = [OLDEST, PACKAGED, NEWEST])]
    kubernetes: Option<String>,
}

impl<Part: ValueEnum + PartialEq + Send + Sync> Choice<Part> {
    fn has(&self, part: Part) -> bool {
        self.parts.is_empty() || self.parts.contains(&part)
    }

    fn versions<'a>(&'a self, defaults: &[&'a str]) -> Vec<&'a str> {
        self.kubernetes.as_deref().map_or_else(|| defaults.to_vec(), |version| vec![version])
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::tasks::{Conformance, Task};

    #[test]
    fn arguments_narrow_a_task() {
        for (line, parts, versions, seeds) in [
            ("", [true, true], &[NEWEST, OLDEST][..], 10_000),
            ("--seeds 5 migration --kubernetes 1.30", [false, true], &[OLDEST], 5),
        ] {
            let task = Task::try_parse_from(format!("xtask conformance keys {line}").split_whitespace());
            let Ok(Task::Conformance { suite: Some(Conformance::Keys(choice)), .. }) = task else {
                panic!("{line}")
            };
            assert_eq!(
                [RotationPart::Simulation, RotationPart::Migration].map(|part| choice.has(part)),
                parts
            );
            assert_eq!(choice.versions(&[NEWEST, OLDEST]), versions);
            assert_eq!(choice.seeds, seeds);
        }
    }
}

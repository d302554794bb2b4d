//! `cargo xtask conformance keys`, `dr` and `upgrade`.

use anyhow::Context as _;

use crate::binaries::Suite;
use crate::peers::install;

/// The version that is built from source. Its programs have no version in their names.
const NEWEST: &str = "1.37";
/// The oldest kube-apiserver that key rotation supports.
const OLDEST: &str = "1.30";
/// The newest version on conda-forge. Building kube-controller-manager takes longer than the tests.
const PACKAGED: &str = "1.34";

const MIGRATION: &str = "rotation::a_migration_survives_a_kill";
const VOLUMES: &str = "dr::volumes::";
const MEMBERS: &str = "dr::members::";
const UPGRADE: &str = "dr::upgrade::";

/// Key rotation: the simulation, a migration of 10,000 Secrets, and kube-apiserver with its reload period.
pub(crate) fn rotation(arguments: &[&str]) -> anyhow::Result<()> {
    let choice = Choice::parse(arguments, &["simulation", "migration", "kube-apiserver"], &[NEWEST, OLDEST])?;
    let suite = |filter| {
        install(&["etcd", "etcdctl", "kubectl"])?;
        anyhow::Ok(Suite::new("coffer/peers", &[filter])?.env("COFFER_FULL_ROTATION", 1))
    };
    if choice.has("simulation") {
        Suite::new("keys/it", &["rotation::"])?.env("COFFER_SEEDS", choice.seeds).run()?;
    }
    if choice.has("migration") {
        suite(MIGRATION)?.run()?;
    }
    for version in choice.versions.iter().filter(|_| choice.has("kube-apiserver")) {
        with_kubernetes(suite("rotation::")?, version, &["kube-apiserver"])?.skip(&[MIGRATION]).run()?;
    }
    Ok(())
}

/// The replicator's simulation and 100,000 random operations, then the runbooks on two sites of each server.
pub(crate) fn dr(arguments: &[&str]) -> anyhow::Result<()> {
    let choice = Choice::parse(arguments, &["simulation", "coffer", "kube-apiserver"], &[PACKAGED])?;
    let suite = |server| {
        install(&["etcd", "etcdctl", "kubectl"])?;
        anyhow::Ok(Suite::new("coffer/peers", &["dr::"])?.env("COFFER_DR_SERVER", server).skip(&[UPGRADE]))
    };
    if choice.has("simulation") {
        let suite = Suite::new("keys/it", &["sync::"])?;
        suite.env("COFFER_SEEDS", choice.seeds).env("COFFER_SYNC_OPERATIONS", 100_000).run()?;
    }
    if choice.has("coffer") {
        suite("coffer")?.skip(&[VOLUMES]).run()?;
    }
    for version in choice.versions.iter().filter(|_| choice.has("kube-apiserver")) {
        // The two long tests mostly wait, and a third thread runs the short ones meanwhile.
        let suite = suite("kube-apiserver")?.skip(&[MEMBERS]).env("RUST_TEST_THREADS", 3);
        with_kubernetes(suite, version, &["kube-apiserver", "kube-controller-manager"])?.run()?;
    }
    Ok(())
}

/// This version finishes the rotations and the pair that commit df2d590 began.
pub(crate) fn upgrade() -> anyhow::Result<()> {
    install(&["etcd", "etcdctl", "kubectl"])?;
    let suite = Suite::new("coffer/peers", &[UPGRADE])?;
    let Some(named) = std::env::var_os("COFFER_RELEASED") else {
        return install(&["coffer-df2d590"]).and_then(|()| suite.run());
    };
    let path = std::fs::canonicalize(named).context("COFFER_RELEASED must be the path of a program")?;
    suite.env("COFFER_RELEASED", path.display()).run()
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

/// What a task runs.
#[derive(Debug, PartialEq)]
struct Choice<'a> {
    parts: Vec<&'a str>,
    versions: Vec<&'a str>,
    seeds: u32,
}

impl<'a> Choice<'a> {
    /// Without arguments, the choice is all `parts` and `versions`.
    fn parse(arguments: &[&'a str], parts: &[&'a str], versions: &[&'a str]) -> anyhow::Result<Self> {
        let mut choice = Self { parts: Vec::new(), versions: versions.to_vec(), seeds: 10_000 };
        let mut arguments = arguments.iter().copied();
        while let Some(argument) = arguments.next() {
            match argument {
                "--seeds" => {
                    choice.seeds = crate::number(arguments.next().context("--seeds needs a number")?)?
                }
                "--kubernetes" => match arguments.next() {
                    Some(version @ (OLDEST | PACKAGED | NEWEST)) => choice.versions = vec![version],
                    _ => anyhow::bail!("--kubernetes needs {OLDEST}, {PACKAGED} or {NEWEST}"),
                },
                part if parts.contains(&part) => choice.parts.push(part),
                other => anyhow::bail!("unknown argument {other}; the parts are {}", parts.join(", ")),
            }
        }
        if choice.parts.is_empty() {
            choice.parts = parts.to_vec();
        }
        Ok(choice)
    }

    fn has(&self, part: &str) -> bool {
        self.parts.contains(&part)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_narrow_a_task_and_unknown_ones_are_rejected() {
        let parse = |line: &'static str| {
            Choice::parse(&Vec::from_iter(line.split_whitespace()), &["a", "b"], &[NEWEST, OLDEST]).ok()
        };
        let choice = |parts, versions, seeds| Some(Choice { parts, versions, seeds });
        assert_eq!(parse(""), choice(vec!["a", "b"], vec![NEWEST, OLDEST], 10_000));
        assert_eq!(parse("--seeds 5 b --kubernetes 1.30"), choice(vec!["b"], vec![OLDEST], 5));
        for line in ["c", "--seeds", "--seeds many", "--kubernetes", "--kubernetes 1.2"] {
            assert_eq!(parse(line), None, "{line}");
        }
    }
}

//! Decides which tests run, in which processes, and in what order.

use std::time::Duration;

use super::runner::Job;
use super::tier::Tier;
use crate::binaries::{self, Binary, Build, Target};

/// The peers' cache of all other tests, so that one that needs a peer fails on every machine.
const NO_PEERS: &str = "/nonexistent/move-this-test-into-a-module-named-peers";

/// The most tests in one process. They share its servers and tables, and run one after the other.
const TESTS_PER_JOB: usize = 40;

/// How long a test without peers may take, without the time in which it waits for a core.
const LIMIT: Duration = Duration::from_secs(120);
/// A test with peers has a deadline for each wait, whose message says more than a kill.
const PEERS_LIMIT: Duration = Duration::from_secs(60 * 60);

/// Which tests run.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Scope {
    /// The first tier.
    Quick,
    /// Both tiers.
    Gate,
    /// Only the long tests.
    Long,
    /// Those of the targets with peers, without recordings.
    Live,
}

impl Scope {
    pub(super) fn build(self) -> Build {
        if self == Self::Quick { Build::Demo } else { Build::Full }
    }

    fn includes(self, tier: Tier, target: &Target) -> bool {
        match self {
            Self::Quick => tier == Tier::First,
            Self::Gate => tier <= Tier::Peers,
            Self::Long => tier == Tier::Long,
            Self::Live => target.needs_peers && tier <= Tier::Long,
        }
    }
}

/// Compiles the tests. With filters, it compiles only the targets that can have a match.
pub(super) fn jobs(scope: Scope, filters: &[&str]) -> anyhow::Result<Vec<Job>> {
    let is_wanted = |target: &Target| {
        target.runs_by_default && target.may_match(filters) && !(scope == Scope::Quick && target.needs_peers)
    };
    let mut jobs = Vec::new();
    let mut unmatched = filters.to_vec();
    for binary in binaries::build(scope.build(), is_wanted)? {
        let target = &binary.target;
        let mut tests = Vec::new();
        for test in binary.tests()?.into_iter().filter(|test| target.matches(test, filters)) {
            let tier = Tier::of(&test, target.needs_peers);
            if scope.includes(tier, target) {
                unmatched.retain(|filter| !target.matches(&test, &[filter]));
                tests.push((tier, test));
            } else if scope == Scope::Gate {
                eprintln!("xtask: left to `cargo xtask conformance`: {}::{test}", target.name);
            }
        }

        let (with_peers, alone): (Vec<_>, Vec<_>) = tests.into_iter().partition(|it| Tier::Peers <= it.0);
        // The binary's tests each start their own servers, so the limit on processes limits those too.
        let length = if target.name.starts_with("coffer/") { 1 } else { TESTS_PER_JOB };
        for tests in deal(with_peers, length).into_iter().chain(deal(alone, TESTS_PER_JOB)) {
            jobs.push(job(&binary, scope, tests)?);
        }
    }
    anyhow::ensure!(unmatched.is_empty(), "no test matches {}", unmatched.join(", "));
    // The tests without peers wait for nothing, so they keep every core busy until the end.
    jobs.sort_by_key(|job| !job.needs_peers);
    Ok(jobs)
}

/// Splits a list into parts of at most `length`. Neighbours, which often cost alike, go to different parts.
fn deal<T>(items: Vec<T>, length: usize) -> Vec<Vec<T>> {
    let count = items.len().div_ceil(length);
    let mut parts = Vec::from_iter((0..count).map(|_| Vec::new()));
    for (index, item) in items.into_iter().enumerate() {
        parts[index % count].push(item);
    }
    parts
}

fn job(binary: &Binary, scope: Scope, tests: Vec<(Tier, String)>) -> anyhow::Result<Job> {
    let needs_peers = tests.iter().any(|(tier, _)| Tier::Peers <= *tier);
    let tests = Vec::from_iter(tests.into_iter().map(|(_, test)| test));
    let mut command = binary.command()?;
    command.args(["--test-threads=1", "--exact"]).args(&tests);
    // The jobs keep every core busy, so further threads of a Go peer would only spin and switch.
    command.env("GOMAXPROCS", "1");
    command.envs((scope == Scope::Live).then_some(("COFFER_LIVE", "1")));
    command.envs((!needs_peers).then_some(("COFFER_PEERS", NO_PEERS)));
    let limit = if needs_peers { PEERS_LIMIT } else { LIMIT };
    Ok(Job { binary: binary.target.name.clone(), tests, command, limit, needs_peers })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_test_is_dealt_once() {
        assert_eq!(deal(Vec::from_iter(0..5), 2), [vec![0, 3], vec![1, 4], vec![2]]);
        assert_eq!(deal(Vec::<u8>::new(), 2), Vec::<Vec<u8>>::new());
    }
}

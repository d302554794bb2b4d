//! Decides which tests run, and in what order.

use std::collections::BTreeMap;

use super::lists::{LONG, OWN_TASK, Selection, WAITING, WITH_PEERS};
use super::runner::Job;
use crate::binaries::{self, Binary, Build};

/// The peers' cache of all other tests, so that one that lacks its entry fails on every machine.
const NO_PEERS: &str = "/nonexistent/add-this-test-to-WITH_PEERS-in-xtask";

/// The tests of this binary start their own servers, so each is a job. The runner then limits and measures them.
const SPLIT: &str = "coffer/peers";
/// This job starts first, because it would otherwise run alone at the end.
const LONGEST: &str = "operator/controllers";
/// Tests at a time in one job.
const THREADS: usize = 3;

/// Which tests run.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Tier {
    /// Those that need no peer.
    Quick,
    /// All except [`LONG`].
    Gate,
    /// Only [`LONG`].
    Long,
    /// The `peers` targets, without recordings.
    Live,
}

impl Tier {
    pub(super) fn build(self) -> Build {
        if self == Self::Quick { Build::Demo } else { Build::Full }
    }

    fn runs(self, binary: &str, test: &str) -> bool {
        let is_listed = |selection| lists(selection, binary, test);
        match self {
            _ if is_listed(OWN_TASK) => false,
            Self::Quick => !needs_peers(binary, test) && !is_listed(LONG),
            Self::Gate => !is_listed(LONG),
            Self::Long => is_listed(LONG),
            Self::Live => binary.ends_with("/peers"),
        }
    }
}

/// What the tests of one job have in common.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    name: String,
    waits: bool,
    needs_peers: bool,
}

impl Group {
    fn of(binary: &str, test: &str) -> Self {
        let name = match binary {
            SPLIT => format!("{binary}::{test}"),
            _ => binary.to_owned(),
        };
        Self { name, waits: lists(WAITING, binary, test), needs_peers: needs_peers(binary, test) }
    }

    fn job(self, binary: &Binary, tier: Tier, tests: &[String]) -> anyhow::Result<Job> {
        let Self { name, waits, needs_peers } = self;
        let mut command = binary.command()?;
        command.args([&format!("--test-threads={THREADS}"), "--exact"]).args(tests);
        // The test harness reports times only as an unstable option.
        command.args(["-Zunstable-options", "--report-time"]).env("RUSTC_BOOTSTRAP", "1");
        // The jobs keep every core busy, so further threads of a Go peer would only spin and switch.
        command.env("GOMAXPROCS", "1");
        command.envs((tier == Tier::Live).then_some(("COFFER_LIVE", "1")));
        command.envs((!needs_peers).then_some(("COFFER_PEERS", NO_PEERS)));
        Ok(Job { binary: binary.name.clone(), name, command, waits, needs_peers })
    }
}

/// Compiles the tests. With filters, only those run whose `folder/target::name` contains one.
pub(super) fn jobs(tier: Tier, filters: &[&str]) -> anyhow::Result<Vec<Job>> {
    let is_chosen = |name: &str| filters.is_empty() || filters.iter().any(|filter| name.contains(filter));
    let mut jobs = Vec::new();
    for binary in binaries::build(tier.build(), &[])? {
        let tests = binary.tests()?;
        // The build of the demo lacks the tests behind a feature.
        if tier != Tier::Quick {
            check_entries(&[WITH_PEERS, WAITING, LONG, OWN_TASK], &binary.name, &tests)?;
        }

        let mut groups = BTreeMap::<Group, Vec<String>>::new();
        for test in tests.into_iter().filter(|test| is_chosen(&format!("{}::{test}", binary.name))) {
            if tier.runs(&binary.name, &test) {
                groups.entry(Group::of(&binary.name, &test)).or_default().push(test);
            } else if tier == Tier::Gate {
                let suite = if Tier::Long.runs(&binary.name, &test) { "long" } else { "dr` or `upgrade" };
                eprintln!("xtask: left to `conformance {suite}`: {}::{test}", binary.name);
            }
        }
        for (group, tests) in groups {
            jobs.push(group.job(&binary, tier, &tests)?);
        }
    }
    // The other jobs without peers wait for nothing, so they keep every core busy until the end.
    jobs.sort_by_key(|job| (job.name != LONGEST, !job.needs_peers, job.name.clone()));
    Ok(jobs)
}

fn needs_peers(binary: &str, test: &str) -> bool {
    binary.ends_with("/peers") || lists(WITH_PEERS, binary, test)
}

fn lists(selection: Selection, binary: &str, test: &str) -> bool {
    selection.iter().any(|(name, prefix)| *name == binary && test.starts_with(prefix))
}

/// Fails if an entry for `binary` selects none of its tests.
fn check_entries(selections: &[Selection], binary: &str, tests: &[String]) -> anyhow::Result<()> {
    for (_, prefix) in selections.iter().copied().flatten().filter(|(name, _)| *name == binary) {
        let exists = tests.iter().any(|test| test.starts_with(prefix));
        anyhow::ensure!(exists, "{binary} has no test {prefix}; update xtask/src/test/lists.rs");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selection_takes_only_its_own_tests_and_must_match() {
        let selection = &[("a/peers", "kv::"), ("b/peers", "watch::")];
        assert!(lists(selection, "a/peers", "kv::one"));
        assert!(!lists(selection, "a/peers", "watch::kv::two"));
        assert!(check_entries(&[selection], "a/peers", &["kv::one".to_owned()]).is_ok());
        assert!(check_entries(&[selection], "a/peers", &["watch::kv::two".to_owned()]).is_err());
    }

    #[test]
    fn what_ci_leaves_out_is_in_the_long_suite() {
        for (binary, test, expected) in [
            ("store/it", "kv::crash::a", [true, true, false]),
            ("store/peers", "promises::a", [false, true, false]),
            ("providers/behaviour", "vault::a", [false, true, false]),
            ("store/peers", "kv::crash::a", [false, false, true]),
        ] {
            assert_eq!(
                [Tier::Quick, Tier::Gate, Tier::Long].map(|it| it.runs(binary, test)),
                expected,
                "{test}"
            );
        }
    }
}

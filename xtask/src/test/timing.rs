//! Where the time of a run goes: its stages, and the tests and targets that use the most CPU time.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// The length of the lists of tests and targets.
const SHOWN: usize = 15;

/// Prints its report when it is dropped, so also after a failure.
pub(super) struct Timing {
    started: Instant,
    stages: Times,
    pub(super) tests: Times,
    pub(super) targets: Times,
}

impl Timing {
    pub(super) fn start() -> Self {
        Self {
            started: Instant::now(),
            stages: Times::default(),
            tests: Times::default(),
            targets: Times::default(),
        }
    }

    pub(super) fn stage<T>(
        &self,
        name: &str,
        stage: impl FnOnce() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let started = Instant::now();
        let result = stage();
        let verdict = if result.is_ok() { "" } else { "  FAILED" };
        self.stages.add(format!("{name}{verdict}"), started.elapsed());
        result
    }
}

impl Drop for Timing {
    fn drop(&mut self) {
        eprint!("{}", self.tests.longest("the tests with the most CPU time, including their servers"));
        eprint!("{}", self.targets.longest("the targets with the most CPU time"));
        eprint!("{}", self.stages.longest("the stages, some of which overlap"));
        eprintln!("xtask: {} s in total", self.started.elapsed().as_secs());
    }
}

/// A sum of times for each name.
#[derive(Default)]
pub(super) struct Times(Mutex<BTreeMap<String, Duration>>);

impl Times {
    pub(super) fn add(&self, name: String, time: Duration) {
        *self.0.lock().expect("not poisoned").entry(name).or_default() += time;
    }

    fn longest(&self, title: &str) -> String {
        let mut all = Vec::from_iter(self.0.lock().expect("not poisoned").clone());
        all.sort_by_key(|(_, time)| *time);
        let rows =
            all.iter().rev().take(SHOWN).map(|(name, time)| format!("{:>7} s  {name}\n", time.as_secs()));
        if all.is_empty() { String::new() } else { format!("xtask: {title}\n{}", String::from_iter(rows)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_sum_is_listed_first() {
        let times = Times::default();
        for (name, seconds) in [("a", 3), ("b", 2), ("b", 2)] {
            times.add(name.to_owned(), Duration::from_secs(seconds));
        }
        assert_eq!(times.longest("tests"), "xtask: tests\n      4 s  b\n      3 s  a\n");
    }
}

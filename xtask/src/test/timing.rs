//! Where the time of a run goes: its stages, its slowest tests, and the test processes that use the most CPU time.

use std::sync::Mutex;
use std::time::{Duration, Instant};

/// The length of the lists of tests and processes.
const SHOWN: usize = 15;

/// Prints its report when it is dropped, so also after a failure.
pub(super) struct Timing {
    started: Instant,
    stages: Times,
    pub(super) tests: Times,
    pub(super) processes: Times,
}

impl Timing {
    pub(super) fn start() -> Self {
        Self {
            started: Instant::now(),
            stages: Times::default(),
            tests: Times::default(),
            processes: Times::default(),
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
        eprint!("{}", self.tests.longest("the slowest tests"));
        eprint!("{}", self.processes.longest("the most CPU time, with the servers that a test has started"));
        eprint!("{}", self.stages.longest("the stages, some of which overlap"));
        eprintln!("xtask: {} s in total", self.started.elapsed().as_secs());
    }
}

#[derive(Default)]
pub(super) struct Times(Mutex<Vec<(Duration, String)>>);

impl Times {
    pub(super) fn add(&self, name: String, time: Duration) {
        self.0.lock().expect("not poisoned").push((time, name));
    }

    pub(super) fn longest(&self, title: &str) -> String {
        let mut all = self.0.lock().expect("not poisoned");
        all.sort();
        let rows =
            all.iter().rev().take(SHOWN).map(|(time, name)| format!("{:>7} s  {name}\n", time.as_secs()));
        if all.is_empty() { String::new() } else { format!("xtask: {title}\n{}", String::from_iter(rows)) }
    }
}

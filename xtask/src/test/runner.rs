//! Runs several test processes at once, measures each test, and ends one that is stuck.

use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};

use super::timing::Timing;
use super::usage::{cpu_time, time_without_core};

/// Many tests mostly wait for a peer. More jobs would only slow each other down, until one misses a timeout.
const JOBS_PER_CORE: usize = 3;

/// One run of a test binary.
pub(super) struct Job {
    /// `folder/target`.
    pub(super) binary: String,
    /// In the order in which the command runs them, one at a time.
    pub(super) tests: Vec<String>,
    pub(super) command: Command,
    /// How long one test may take, without the time in which it waits for a core.
    pub(super) limit: Duration,
    pub(super) needs_peers: bool,
}

/// Runs every job, and fails with the names of the tests that failed.
pub(super) fn run(jobs: Vec<Job>, timing: &Timing) -> anyhow::Result<()> {
    anyhow::ensure!(!jobs.is_empty(), "no test matches");
    let count: usize = jobs.iter().map(|job| job.tests.len()).sum();
    let queue = Mutex::new(jobs.into_iter());
    let failures = Mutex::new(Vec::new());
    let execute = |mut job: Job| {
        if let Err(error) = job.execute(timing) {
            failures.lock().expect("not poisoned").push(format!("{}: {error:#}", job.binary));
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..JOBS_PER_CORE * std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                std::iter::from_fn(|| queue.lock().expect("not poisoned").next()).for_each(execute)
            });
        }
    });
    let failures = failures.into_inner().expect("not poisoned");
    anyhow::ensure!(failures.is_empty(), "tests failed:\n{}", failures.join("\n"));
    eprintln!("xtask: all {count} tests passed");
    Ok(())
}

impl Job {
    fn execute(&mut self, timing: &Timing) -> anyhow::Result<()> {
        // A file, because a server that outlives its test would keep a pipe open.
        let log = tempfile::NamedTempFile::new()?;
        let output = || anyhow::Ok(String::from_utf8_lossy(&std::fs::read(log.path())?).into_owned());
        self.command
            .stdin(Stdio::null())
            .stdout(log.as_file().try_clone()?)
            .stderr(log.as_file().try_clone()?);

        let mut child = self.command.spawn().context("cannot start")?;
        let followed = self.follow(&child, output, timing);
        if followed.is_err() {
            child.kill()?;
        }
        let status = child.wait()?;
        let output = output()?;
        print!("     Running {}\n{output}", self.binary);

        followed?;
        anyhow::ensure!(status.success(), "{status}\n{}", failures(&output));
        anyhow::ensure!(output.contains("test result: ok."), "exited without a test result");
        Ok(())
    }

    /// Waits until the process has ended, and records the CPU time of its tests. The harness prints the name of a test
    /// before it runs it. Tests that begin and end between two polls count towards their predecessor.
    fn follow(
        &self,
        child: &Child,
        output: impl Fn() -> anyhow::Result<String>,
        timing: &Timing,
    ) -> anyhow::Result<()> {
        // The process stays in /proc until it is reaped.
        let without_reaping = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let mut current = 0;
        let mut started = Instant::now();
        let mut used_before = Duration::ZERO;
        loop {
            std::thread::sleep(Duration::from_millis(50));
            let has_ended = waitid(WaitId::Pid(Pid::from_child(child)), without_reaping)?.is_some();
            let output = output()?;
            let has_begun = |test: &&String| output.contains(&format!("test {test} "));
            let latest = current + self.tests[current + 1..].iter().take_while(has_begun).count();
            if has_ended || latest != current {
                let used = cpu_time(child.id())?;
                timing.tests.add(format!("{}::{}", self.binary, self.tests[current]), used - used_before);
                timing.targets.add(self.binary.clone(), used - used_before);
                current = latest;
                started = Instant::now();
                used_before = used;
            }
            if has_ended {
                return Ok(());
            }

            let elapsed = started.elapsed();
            let is_stuck = self.limit < elapsed && self.limit + time_without_core(child.id()) < elapsed;
            anyhow::ensure!(
                !is_stuck,
                "{} is stuck: it has not ended in {:?}. The {} tests after it have not run",
                self.tests[current],
                self.limit,
                self.tests.len() - current - 1
            );
        }
    }
}

/// The failed tests and the first line of each panic, because a CI service may show only the end of a log.
fn failures(output: &str) -> String {
    let mut found = Vec::new();
    let mut follows_panic = false;
    for line in output.lines() {
        let is_panic = line.contains("panicked at");
        if is_panic || follows_panic || line.contains("... FAILED") {
            found.push(format!("{line:.400}"));
        }
        follows_panic = is_panic;
    }
    found.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASS: &str = "echo test result: ok.";

    fn job(script: &str) -> Job {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        let tests = ["first", "second"].map(str::to_owned).into();
        Job { binary: script.to_owned(), tests, command, limit: Duration::from_secs(600), needs_peers: false }
    }

    fn run(jobs: Vec<Job>) -> anyhow::Result<()> {
        super::run(jobs, &Timing::start())
    }

    #[test]
    fn any_failure_fails_the_run() {
        run(vec![job(PASS), job(PASS)]).unwrap();
        assert!(run(Vec::new()).is_err());
        for script in ["echo test result: ok.; exit 101", "kill -9 $$", "exit 0"] {
            let error = run(vec![job(PASS), job(script), job(PASS)]).unwrap_err();
            assert!(error.to_string().contains(script), "{error}");
        }
    }

    #[test]
    fn jobs_after_a_failure_still_run() {
        let error = run((0..9).map(|_| job("false")).collect()).unwrap_err();
        assert_eq!(error.to_string().matches("false").count(), 9);
    }

    #[test]
    fn the_summary_has_the_message_of_a_panic() {
        let output = "test a ... ok\ntest b ... FAILED\nthread 'b' panicked at b.rs:1\nwhy\nstack backtrace:";
        assert_eq!(failures(output), "test b ... FAILED\nthread 'b' panicked at b.rs:1\nwhy");
    }

    #[test]
    fn a_stuck_test_is_named_and_ended() {
        let job = Job { limit: Duration::ZERO, ..job("") };
        let mut child = Command::new("sleep").arg("600").spawn().unwrap();
        let output = || Ok("test first ... ok\ntest second ... ".to_owned());
        let error = job.follow(&child, output, &Timing::start()).unwrap_err();
        child.kill().and_then(|()| child.wait()).unwrap();
        assert!(error.to_string().starts_with("second is stuck"), "{error}");

        let error = run(vec![Job { limit: Duration::ZERO, ..self::job("exec sleep 600") }]).unwrap_err();
        assert!(error.to_string().contains("first is stuck"), "{error}");
    }
}

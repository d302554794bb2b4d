//! Runs several test binaries at once and prints the output of each in one piece.

use std::process::{Command, ExitStatus, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};

use super::timing::Timing;

/// A binary that runs this long is stuck. Killing it reveals its output, which names the test. The tests without peers
/// have no deadline of their own, because a busy machine would miss it.
const TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// The busy jobs at a time for each core, and as many waiting ones. A test of `coffer/peers` is one job, so this
/// limits the clusters too. More jobs would only slow each other down, until one misses a timeout.
const JOBS_PER_CORE: usize = 2;

/// One run of a test binary.
pub(super) struct Job {
    /// `folder/target`.
    pub(super) binary: String,
    /// The binary, and its test if the job has only one.
    pub(super) name: String,
    pub(super) command: Command,
    /// Whether it mostly waits for timers, and so does not count among the busy jobs.
    pub(super) waits: bool,
    pub(super) needs_peers: bool,
}

/// Runs every job, and fails with the names of those that failed.
pub(super) fn run(jobs: Vec<Job>, timing: &Timing) -> anyhow::Result<()> {
    anyhow::ensure!(!jobs.is_empty(), "no test matches");
    let (waiting, busy): (Vec<Job>, Vec<Job>) = jobs.into_iter().partition(|job| job.waits);
    let queues = [waiting, busy].map(|jobs| Mutex::new(jobs.into_iter()));
    let failures = Mutex::new(Vec::new());
    let execute = |mut job: Job| {
        if let Err(error) = job.execute(timing) {
            failures.lock().expect("not poisoned").push(format!("{}: {error:#}", job.name));
        }
    };
    std::thread::scope(|scope| {
        for queue in &queues {
            for _ in 0..workers() {
                scope.spawn(|| {
                    std::iter::from_fn(|| queue.lock().expect("not poisoned").next()).for_each(execute)
                });
            }
        }
    });
    let failures = failures.into_inner().expect("not poisoned");
    anyhow::ensure!(failures.is_empty(), "tests failed:\n{}", failures.join("\n"));
    Ok(())
}

fn workers() -> usize {
    JOBS_PER_CORE * std::thread::available_parallelism().map_or(1, usize::from)
}

impl Job {
    fn execute(&mut self, timing: &Timing) -> anyhow::Result<()> {
        // A file, because a server that outlives its test would keep a pipe open.
        let log = tempfile::NamedTempFile::new()?;
        self.command
            .stdin(Stdio::null())
            .stdout(log.as_file().try_clone()?)
            .stderr(log.as_file().try_clone()?);
        let (status, cpu_time) = wait(&mut self.command, TIMEOUT)?;
        let output = std::fs::read(log.path())?;
        let output = String::from_utf8_lossy(&output);
        print!("     Running {} ({:.1} s of CPU time)\n{output}", self.name, cpu_time.as_secs_f32());
        timing.processes.add(self.name.clone(), cpu_time);
        for (test, time) in output.lines().filter_map(test_time) {
            timing.tests.add(format!("{}::{test}", self.binary), time);
        }

        anyhow::ensure!(status.success(), "{status}\n{}", failures(&output));
        anyhow::ensure!(output.contains("test result: ok."), "exited without a test result");
        Ok(())
    }
}

/// Reads a line such as `test kv::get ... ok <0.25s>`.
fn test_time(line: &str) -> Option<(&str, Duration)> {
    let (test, result) = line.strip_prefix("test ")?.split_once(" ... ")?;
    let (_, seconds) = result.strip_suffix("s>")?.rsplit_once('<')?;
    Some((test, Duration::try_from_secs_f32(seconds.parse().ok()?).ok()?))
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

/// Also returns the CPU time of the process and its children.
fn wait(command: &mut Command, timeout: Duration) -> anyhow::Result<(ExitStatus, Duration)> {
    let mut child = command.spawn().context("cannot start")?;
    let started = Instant::now();
    // The process stays in /proc until it is reaped.
    let without_reaping = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    while waitid(WaitId::Pid(Pid::from_child(&child)), without_reaping)?.is_none() {
        if timeout < started.elapsed() {
            child.kill()?;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    let cpu_time = cpu_time(child.id())?;
    Ok((child.wait()?, cpu_time))
}

/// The sum of `utime`, `stime`, `cutime` and `cstime` in proc_pid_stat(5).
fn cpu_time(process: u32) -> anyhow::Result<Duration> {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat"))?;
    let (_, fields) = stat.rsplit_once(") ").context("unexpected content in /proc")?;
    let ticks = fields.split(' ').skip(11).take(4).map(str::parse::<u64>).sum::<Result<u64, _>>()?;
    Ok(Duration::from_millis(ticks * 1000 / rustix::param::clock_ticks_per_second()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASS: &str = "echo test result: ok.";

    fn job(script: &str, waits: bool) -> Job {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        Job { binary: "a/it".to_owned(), name: script.to_owned(), command, waits, needs_peers: false }
    }

    fn run(jobs: Vec<Job>) -> anyhow::Result<()> {
        super::run(jobs, &Timing::start())
    }

    #[test]
    fn waiting_jobs_are_limited_too() {
        let running = tempfile::tempdir().unwrap();
        let script = format!(
            "cd {} && touch $$ && sleep 0.2 && test $(ls | wc -l) -le {} && rm $$ && {PASS}",
            running.path().display(),
            workers()
        );
        run((0..3 * workers()).map(|_| job(&script, true)).collect()).unwrap();
    }

    #[test]
    fn the_slowest_test_is_listed_first_also_after_a_failure() {
        let timing = Timing::start();
        let script = "echo 'test quick ... ok <2.001s>'; echo 'test slow ... FAILED <31.5s>'; false";
        super::run(vec![job(script, false)], &timing).unwrap_err();
        assert_eq!(
            timing.tests.longest("tests"),
            "xtask: tests\n     31 s  a/it::slow\n      2 s  a/it::quick\n"
        );
    }

    #[test]
    fn any_failure_fails_the_run() {
        run(vec![job(PASS, false), job(PASS, true)]).unwrap();
        assert!(run(Vec::new()).is_err());
        for script in ["echo test result: ok.; exit 101", "kill -9 $$", "exit 0"] {
            for waits in [false, true] {
                let error = run(vec![job(PASS, false), job(script, waits), job(PASS, false)]).unwrap_err();
                assert!(error.to_string().contains(script), "{error}");
            }
        }
    }

    #[test]
    fn jobs_after_a_failure_still_run() {
        let error = run((0..9).map(|_| job("false", false)).collect()).unwrap_err();
        assert_eq!(error.to_string().matches("false").count(), 9);
    }

    #[test]
    fn the_summary_has_the_message_of_a_panic() {
        let output = "test a ... ok\ntest b ... FAILED\nthread 'b' panicked at b.rs:1\nwhy\nstack backtrace:";
        assert_eq!(failures(output), "test b ... FAILED\nthread 'b' panicked at b.rs:1\nwhy");
    }

    #[test]
    fn a_stuck_binary_is_killed() {
        assert!(!wait(Command::new("sleep").arg("600"), Duration::ZERO).unwrap().0.success());
    }
}

//! The embedded engine in a process that is killed repeatedly. A watcher is killed with it, and resumes in
//! the next process. No event that it has received may be undone by a crash.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::time::Duration;

use coffer_runtime::clock::SystemClock;
use coffer_sim::SeededRandom;
use coffer_sim::history::{
    Call, Lines, Load, Outcome, Recorder, Request, WatchRecord, follow, read_lines, run_clients,
};
use coffer_store::embedded::{Embedded, EmbeddedOptions};
use coffer_store::kv::{Kv, Revision, WatchMessage};

use super::{CLIENTS, RunLength, seed, verify};
use crate::kv::helpers::this_test;

/// The environment variable that makes this test run as the child. It holds the seed, the revision to watch
/// from and the directory.
const CHILD: &str = "COFFER_HISTORY_TEST_CHILD";

/// The number of times that the child is killed in an ordinary run.
const ROUNDS: usize = 12;
const MAX_ROUNDS: u64 = 1000;
const MIN_CALLS: usize = 20 * ROUNDS;

async fn open(directory: &Path) -> Arc<dyn Kv> {
    let options = EmbeddedOptions::new(Arc::new(SystemClock::new()));
    Arc::new(Embedded::open(directory, options).await.expect("opens"))
}

fn load(seed: u64) -> Load {
    Load { prefix: "/h/".into(), clients: CLIENTS, seed, ..Load::default() }
}

/// Runs clients until it is killed. The test binary runs this when it starts itself as the child.
#[allow(clippy::print_stdout, reason = "it speaks to the test that started it")]
async fn child(text: &str) {
    let (seed, from, directory): (u64, Revision, String) = serde_json::from_str(text).expect("three parts");
    let kv = open(Path::new(&directory)).await;
    // End the line that the test harness has started.
    println!();
    let recorder = Arc::new(Recorder::telling(Lines::new(std::io::stdout())));
    let load = Arc::new(load(seed));
    tokio::join!(
        follow(recorder.clone(), kv.clone(), load.clone(), from, seed),
        run_clients(&recorder, &kv, &load)
    );
}

/// Starts the child, kills it once it has run for `after`, and returns the lines of its history.
fn run_and_kill(directory: &Path, seed: u64, from: Revision, after: Duration) -> Vec<String> {
    let mut child = Command::new(std::env::current_exe().expect("this test"))
        .args(["--exact", &this_test(), "--nocapture", "--test-threads=1"])
        .env(CHILD, serde_json::json!([seed, from, directory]).to_string())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("starts");

    let mut lines = BufReader::new(child.stdout.take().expect("piped"));
    // Skip the output of the test harness.
    let mut line = String::new();
    while !line.starts_with('[') {
        line.clear();
        assert_ne!(lines.read_line(&mut line).expect("readable"), 0, "the child ended by itself");
    }

    // A thread keeps reading, so that the child never blocks on a full pipe.
    let first = line.trim_end().to_owned();
    let reader = std::thread::spawn(move || {
        let rest = lines.lines().map(|line| line.expect("readable"));
        std::iter::once(first).chain(rest).collect()
    });

    std::thread::sleep(after);
    child.kill().expect("it was running");
    child.wait().expect("it ended");
    reader.join().expect("the reader")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn embedded_process_killed_under_load() {
    if let Ok(text) = std::env::var(CHILD) {
        return child(&text).await;
    }

    let seed = seed();
    let length = RunLength::new(ROUNDS);
    let random = SeededRandom::new(seed);
    let directory = tempfile::tempdir().expect("a directory");
    let start = open(directory.path()).await.range(load(0).range()).await.expect("readable").revision;
    let mut calls: Vec<Call> = Vec::new();
    let mut time: u64 = 0;
    let mut rounds: u64 = 0;
    let mut killed = Vec::new();
    let mut from = start + 1;

    // A slow machine needs more rounds for the same amount of history.
    while length.should_continue(rounds as usize)
        || (rounds < MAX_ROUNDS && (calls.len() < MIN_CALLS || from == start + 1))
    {
        let after = Duration::from_micros(random.below(150_000));
        // Each round has its own seed, and so writes other values.
        let lines = run_and_kill(directory.path(), seed * 1_000 + rounds, from, after);
        let mut part = WatchRecord { request: load(0).watch(from), messages: Vec::new(), until: None };
        time = read_lines(&lines, time, &mut calls, &mut part.messages);

        let reported = part.messages.iter().filter_map(|(_, message)| match message {
            WatchMessage::Created(_) => None,
            WatchMessage::Progress(revision) => Some(*revision),
            WatchMessage::Events(events) => events.last().map(|event| event.kv.mod_revision),
        });
        from = reported.fold(from, |from, reported| from.max(reported + 1));
        killed.push(part);

        let kv = open(directory.path()).await;
        let found = kv.range(load(0).range()).await.expect("readable");
        let request = Request::Range(load(0).range());
        calls.push(Call {
            client: CLIENTS,
            invoked: time,
            returned: time + 1,
            request,
            outcome: Outcome::Range(found),
        });
        time += 2;
        rounds += 1;
    }

    // The store must still have the whole history.
    let kv = open(directory.path()).await;
    let last = kv.range(load(0).range()).await.expect("readable").revision;
    let recorder = Arc::new(Recorder::starting(time));
    assert!(start + 1 < from, "the killed watcher was told nothing");
    let load = Arc::new(Load { last: AtomicI64::new(last), ..load(0) });
    killed.extend(follow(recorder.clone(), kv.clone(), load.clone(), from, seed).await);
    let mut watches = vec![killed];
    for from in [start + 1, start + 1 + random.below((last - start).max(1) as u64) as i64] {
        watches.push(follow(recorder.clone(), kv.clone(), load.clone(), from, seed).await);
    }

    assert!(MIN_CALLS <= calls.len(), "only {} calls in {rounds} rounds", calls.len());
    verify(&format!("embedded, its process killed {rounds} times"), seed, start, &calls, &watches);
}

//! Runs the command and the controller against a model of a cluster, with random changes, faults and kills.
//!
//! `COFFER_SEEDS` sets the number of runs, and `COFFER_SEED` the first seed.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails at that place")]

mod cases;
mod cluster;
mod mistakes;
mod scenarios;
mod server;

use std::sync::Arc;
use std::time::Duration;

use coffer_restart::automatic::{self, Settings};
use coffer_restart::{Options, Request, roll};
use coffer_sim::clock::SimClock;
use coffer_sim::idle::idle;
use coffer_sim::random::SeededRandom;
use coffer_types::time::Timestamp;
use parking_lot::Mutex;
use serde_json::json;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use self::cluster::{Effect, Password, REPLICAS, Strategy, Workload};
use self::mistakes::Mistake;
use self::server::Server;

/// The seconds of one step.
const TICK: i64 = 5;
const DB: (&str, &str) = ("n", "db");
const API: (&str, &str) = ("n", "api");
/// This Secret and [`COPY`] get the values of [`DB`] now and then. Each is a namespace and a name.
const TWIN: (&str, &str) = ("n", "twin");
const COPY: (&str, &str) = ("far", "db");
/// A key of [`DB`] that is absent at first.
const ADDED: &str = "db.added";
/// The violation that is recorded if the workloads do not converge.
const WITHHELD: &str = "a good value did not arrive";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Driver {
    Controller,
    /// `coffer restart -A --evict --wait`, again and again.
    Command,
}

/// One simulated cluster, with the commands or controllers that restart its workloads.
struct Run {
    server: Arc<Mutex<Server>>,
    clock: SimClock,
    drivers: Vec<Driver>,
    tasks: Vec<AbortOnDropHandle<()>>,
    settings: Settings,
    serial: u64,
}

fn workload(name: &'static str, strategy: Strategy, uses: &[(&'static str, &'static str)]) -> Workload {
    Workload {
        namespace: uses[0].0,
        name,
        strategy,
        uses: uses.iter().map(|it| it.1).collect(),
        replicas: REPLICAS,
        ..Workload::default()
    }
}

impl Run {
    /// The workloads have been running for an hour. The drivers start with the first step.
    fn new(drivers: &[Driver], workloads: Vec<Workload>) -> Self {
        let server = Arc::new(Mutex::new(Server::default()));
        let log = server.clone();
        let listener: automatic::Listener =
            Arc::new(move |it| log.lock().note(format!("{:?} {}: {}", it.reason, it.workload, it.message)));
        let [delay, interval, cooldown] = [10, 5, 60].map(Duration::from_secs);
        let settings = Settings {
            delay,
            interval,
            cooldown,
            evict: true,
            listener: Some(listener),
            ..Settings::default()
        };

        let mut run = Self {
            server,
            clock: SimClock::default(),
            drivers: drivers.to_vec(),
            tasks: Vec::new(),
            settings,
            serial: 0,
        };
        for secret in [DB, API, TWIN, COPY] {
            run.write(&[secret], Effect::Works);
        }
        for key in workloads.iter().flat_map(|it| it.uses.iter().map(|name| (it.namespace, *name))) {
            if key.1 == ADDED {
                run.server.lock().write(key, Password(Effect::Works, 0), &json!({}));
            } else if !run.server.lock().secrets.contains_key(&key) {
                run.write(&[key], Effect::Works);
            }
        }
        run.server.lock().workloads = workloads;
        [TICK, TICK, 3590].into_iter().for_each(|seconds| run.server.lock().tick(seconds));
        run.clock.set_wall(Timestamp::from_second(3600).unwrap());
        run
    }

    fn write(&mut self, secrets: &[(&'static str, &'static str)], effect: Effect) {
        self.serial += 1;
        secrets
            .iter()
            .for_each(|it| self.server.lock().write(*it, Password(effect, self.serial), &json!({})));
    }

    fn options(&self) -> Options {
        Options::new(Arc::new(self.clock.clone()))
    }

    fn start(&self, driver: Driver) -> AbortOnDropHandle<()> {
        let client = server::client(&self.server);
        let options = self.options();
        let server = self.server.clone();
        let request = Request {
            inputs: None,
            evict: true,
            wait: true,
            probation: self.settings.probation,
            ..Request::default()
        };

        AbortOnDropHandle::new(match driver {
            Driver::Controller => {
                tokio::spawn(automatic::run(client, options, self.settings.clone(), CancellationToken::new()))
            }
            Driver::Command => tokio::spawn(async move {
                loop {
                    roll(&client, &request, &options, &mut |line| server.lock().note(line)).await.unwrap();
                    options.clock.sleep(Duration::from_secs(30)).await;
                }
            }),
        })
    }

    fn kill(&mut self) {
        self.tasks.clear();
        let mut server = self.server.lock();
        server.steps_until_kill = None;
        server.note("killed");
    }

    /// Advances the simulation by `seconds`, and starts the drivers first if they are not running.
    async fn pass(&mut self, seconds: i64) {
        for _ in 0..seconds / TICK {
            if self.tasks.is_empty() {
                self.tasks = self.drivers.iter().map(|it| self.start(*it)).collect();
            }
            idle().await;
            self.server.lock().tick(TICK);
            self.clock.advance(Duration::from_secs(TICK.unsigned_abs()));
            idle().await;
            assert!(self.tasks.iter().all(|it| !it.is_finished()), "a driver has ended");
            if self.server.lock().steps_until_kill == Some(0) {
                self.kill();
            }
        }
    }

    /// Waits until every workload with a right image works with the present values.
    async fn converge(&mut self, limit: i64) {
        let is_current = |server: &Server| {
            server.workloads.iter().filter(|it| !it.has_wrong_image).all(|it| {
                it.ready() == it.replicas && it.pods.iter().all(|pod| pod.values == server.values(it))
            })
        };
        for _ in 0..limit / TICK {
            self.pass(TICK).await;
            if is_current(&self.server.lock()) {
                return;
            }
        }
        self.server.lock().violations.insert(WITHHELD);
    }

    #[track_caller]
    fn assert_invariants(&self, name: &str) {
        let server = self.server.lock();
        let record = || json!(server.record("n"));
        assert!(
            server.violations.is_empty(),
            "{name}: {:?}\n{}\n{}",
            server.violations,
            server.log.join("\n"),
            record()
        );
    }

    /// Applies one random event: a good or bad value, a return to the previous value, a drain, a kill of the
    /// drivers, or an outage of the database.
    fn disturb(&mut self, random: &SeededRandom) {
        // Separate processes can race across namespaces.
        let shared: &[_] = if self.drivers.len() == 1 { &[DB, TWIN, COPY] } else { &[DB, TWIN] };
        let secrets = pick(random, &[&[DB], &[API], shared]);
        let event = random.below(12);
        if event < 6 {
            let bad = pick(random, &[Effect::Crashes, Effect::CrashesLate, Effect::Hangs]);
            return self.write(secrets, if event < 3 { bad } else { Effect::Works });
        }

        let mut server = self.server.lock();
        let name = pick(random, &Vec::from_iter(server.workloads.iter().map(|it| it.name)));
        match event {
            6 => {
                let Some((_, earlier)) = server.secrets[&secrets[0]].iter().rev().nth(1).copied() else {
                    return;
                };
                // Only a watch notices every value that comes and goes.
                if self.drivers.contains(&Driver::Controller) {
                    server.write(secrets[0], earlier, &json!({}));
                }
            }
            7 if server.workload(name).ready() == REPLICAS => {
                server.note(format!("a pod of {name} is drained"));
                server.workload(name).pods.remove(0);
            }
            8 | 9 => server.steps_until_kill = Some(1 + random.below(10)),
            10 => {
                server.note("the database goes or returns");
                server.is_database_away ^= true;
            }
            _ => {}
        }
    }
}

fn pick<T: Copy>(random: &SeededRandom, all: &[T]) -> T {
    all[usize::try_from(random.below(all.len() as u64)).unwrap()]
}

/// A random history, after which every bad value is corrected and nobody overrides anything.
async fn history(seed: u64, mistake: Option<Mistake>) -> Run {
    use Strategy::{OnDelete, Recreate, Rolling};
    let random = SeededRandom::new(seed);
    let drivers: [&[Driver]; 3] =
        [&[Driver::Controller], &[Driver::Command], &[Driver::Controller, Driver::Command]];
    let uses: [&[_]; 6] = [&[DB], &[DB], &[DB, API], &[API], &[TWIN], &[COPY]];
    let workloads = ["a", "b", "c", "d", "e"].map(|name| {
        workload(name, pick(&random, &[Rolling, Rolling, Recreate, Recreate, OnDelete]), pick(&random, &uses))
    });

    let mut run = Run::new(drivers[usize::try_from(seed % 3).unwrap()], workloads.into());
    if mistake == Some(Mistake::NoProbation) {
        run.settings.probation = Duration::ZERO;
    }
    {
        let mut server = run.server.lock();
        server.mistake = mistake;
        server.workloads[0].has_wrong_image = server.workloads[0].strategy == Rolling && random.one_in(2);
        let all = Vec::from_iter(
            server
                .workloads
                .iter()
                .map(|it| (it.namespace, it.name, it.strategy, &it.uses, it.has_wrong_image)),
        );
        let line = format!("{:?} {all:?}", run.drivers);
        server.note(line);
    }

    run.pass(10).await;
    for _ in 0..10 {
        run.disturb(&random);
        run.pass(pick(&random, &[5, 15, 40, 120])).await;
    }

    // End the outage, and correct every bad value.
    run.server.lock().is_database_away = false;
    for secret in [DB, API, TWIN, COPY] {
        let all = run.server.lock().secrets.clone();
        let value = all[&secret].last().unwrap().1;
        // A value that was withdrawn somewhere during an outage cannot be told from a bad one.
        let was_withdrawn = all.values().any(|it| it.iter().rev().skip(1).any(|it| it.1 == value));
        if value.0 != Effect::Works || was_withdrawn {
            run.write(&[secret], Effect::Works);
        }
    }
    run.converge(1200).await;
    run
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn the_invariants_hold_and_a_good_value_arrives_everywhere() {
        let number = |name, default: u64| std::env::var(name).map_or(default, |it| it.parse().unwrap());
        let first = number("COFFER_SEED", 15);
        for seed in first..first + number("COFFER_SEEDS", 6) {
            history(seed, None).await.assert_invariants(&format!("COFFER_SEED={seed}"));
        }
    }

    #[tokio::test]
    async fn each_planted_mistake_is_noticed() {
        // Each search begins at a seed that is known to show the mistake.
        for (mistake, first, rule) in [
            (Mistake::OverlooksFailures, 0, "a bad value reached a second workload"),
            (Mistake::NoProbation, 7, "a bad value reached a second workload"),
            (Mistake::OverlooksDowntime, 11, "a workload with downtime went first"),
            (Mistake::NoRecovery, 12, WITHHELD),
            (Mistake::LosesAttempts, 0, "a restart was not on record"),
        ] {
            let mut seed = first;
            while !history(seed, Some(mistake)).await.server.lock().violations.contains(rule) {
                seed += 1;
                assert!(seed < first + 60, "{mistake:?} went unnoticed");
            }
        }
    }
}

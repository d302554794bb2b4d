//! Rotations with and without a login check, among pods, copies, undos, emergencies, outages, kills, stale caches and jumps of the clock.

use std::collections::BTreeSet;
use std::time::Duration;

use coffer_model::annotations::rotation::{Fate, Stage};
use coffer_sim::random::SeededRandom;
use coffer_types::time::{Clock as _, SignedDuration};
use serde_json::{Value as Json, json};

use super::faults::Weather;
use crate::generators::STATES;
use crate::rotation::outside::{LOGIN, Mistake, SEARCH, SERVER, number, value};
use crate::rotation::site::{COMPANION, NAME, Site, leased, rotated, with_password};
use crate::world::{SECRETS, seconds, with};

const STEPS: usize = 20;
const WORKLOADS: usize = 3;
/// The operator's bound on valid credentials, and one that replaces a credential which is about to expire.
const MAX_LIVE: usize = 4 + 1;
/// Longer than the longest backoff, and then the longest pause between two searches.
const CALM: u64 = 1500;
/// How often the simulated person replaces a credential that does not work.
const MAX_REPAIRS: usize = 3;

#[derive(Debug, Default)]
struct Counts {
    kills: u64,
    issued: u64,
    revoked: u64,
    undone: u64,
    halts: u64,
    rejected_logins: usize,
    /// The credentials that a person had to revoke, because their values were lost.
    stuck: u64,
}

struct Run<'a> {
    site: Site,
    random: SeededRandom,
    counts: &'a mut Counts,
    lags: bool,
    /// When the operator was last hindered.
    disturbed: Duration,
    /// How far the documented exceptions have raised [`MAX_LIVE`].
    exceptions: usize,
    /// The leases that the events so far can explain.
    explained: usize,
    /// Whether a value that may have been delivered may be in no companion.
    has_lost_values: bool,
    /// Whether the target was deleted, and the operator has not recorded its successor.
    is_target_new: bool,
    /// The leases that were seen in the target, and those seen in a GeneratorState.
    delivered: BTreeSet<usize>,
    recorded: BTreeSet<usize>,
    history: Vec<String>,
}

fn run(seed: u64, mistake: Option<Mistake>, counts: &mut Counts) -> Result<(), String> {
    let mut run = Run::new(seed, mistake, counts);
    let result = super::block_on(run.play());
    let outside = run.site.outside();
    run.counts.issued += outside.leases.len() as u64;
    run.counts.revoked += outside.leases.iter().filter(|it| it.is_revoked).count() as u64;
    run.counts.rejected_logins += outside.rejections;
    run.counts.undone += u64::from(run.site.world.events(NAME).contains("were restored"));
    result.map_err(|violation| format!("{violation}\nafter: {}", run.history.join("\n  ")))
}

impl<'a> Run<'a> {
    fn new(seed: u64, mistake: Option<Mistake>, counts: &'a mut Counts) -> Self {
        let random = SeededRandom::new(seed);
        let object = rotated(leased(pick(&random, &["10m", "24h", "24h"])));
        let object = if random.one_in(3) { with_password(object) } else { object };
        let policy = pick(&random, &["Owner", "Owner", "Orphan"]);
        let object = with(object, "target", json!({"creationPolicy": policy}));
        let lifetime = pick(&random, &[(150, 900), (600, 7200), (3600, 86_400)]);
        let site = Site::new(object, lifetime, seed, mistake);
        site.outside().checks = seed % 4 == 3;
        Self {
            site,
            random,
            counts,
            lags: false,
            disturbed: Duration::ZERO,
            exceptions: 0,
            explained: 1,
            has_lost_values: false,
            is_target_new: false,
            delivered: BTreeSet::new(),
            recorded: BTreeSet::new(),
            history: vec![format!("{policy} {lifetime:?}")],
        }
    }

    async fn play(&mut self) -> Result<(), String> {
        self.site.start().await;
        self.site.deploy(WORKLOADS);
        for _ in 0..STEPS {
            self.change_weather();
            self.change_holders();
            self.act();
            self.pass(pick(&self.random, &[0, 0, 1, 4, 20, 50, 120])).await?;
        }
        self.calm().await
    }

    fn change_weather(&mut self) {
        let (random, on) = (&self.random, self.random.one_in(2));
        let what =
            ["fuse", "fuse", "fuse", "reject", "flaky", "outage", "lag", "jump", "clear", "clear", "", ""];
        let what = pick(random, &what);
        let backends: &[_] =
            if self.site.outside().checks { &[SERVER, SEARCH, LOGIN] } else { &[SERVER, SEARCH] };
        let (mut weather, mut detail) = (self.site.weather(), on.to_string());
        match what {
            "fuse" => detail = weather.fuse.insert(random.below(24)).to_string(),
            "reject" => weather.rejects_secrets = on,
            "flaky" => weather.flaky = on,
            "outage" => detail = (*weather.outage.insert(pick(random, backends))).to_owned(),
            "clear" => (weather.rejects_secrets, weather.flaky, weather.outage) = (false, false, None),
            "jump" => {
                let (clock, by) =
                    (&self.site.world.clock, pick(random, &[-90_000, -600, -45, 45, 600, 90_000]));
                clock.set_wall(clock.now().checked_add(SignedDuration::from_secs(by)).unwrap());
                (weather.disturbed, detail) = (true, by.to_string());
                self.exceptions += 1;
            }
            _ => {}
        }
        weather.disturbed |= self.lags;
        self.lags = what == "lag";
        self.site.world.api.delay_watches(self.lags);
        self.history.push(format!("{what} {detail}"));
    }

    fn change_holders(&mut self) {
        let what =
            ["pin", "unpin", "unpin", "copy", "uncopy", "start", "start", "stop", "bad", "good", "good", ""];
        let (what, index) = (pick(&self.random, &what), pick(&self.random, &[0, 1, 2]));
        let (current, now) = (self.site.services.delivered(), self.site.world.clock.monotonic());
        let mut outside = self.site.outside();
        match (what, current) {
            ("pin", _) => outside.workloads[index].is_pinned = true,
            ("unpin", _) => outside.workloads.iter_mut().for_each(|it| it.is_pinned = false),
            ("copy", current) => outside.copy = current,
            ("uncopy", _) => outside.copy = None,
            ("start", Some(current)) => {
                // A search can miss a pod that is starting, but only for less than the settling time.
                let delay = if outside.start_pod(index, current, now) { 25 } else { 0 };
                outside.workloads[index].hidden_until = now + seconds(delay);
            }
            ("stop", _) => outside.workloads[index] = Default::default(),
            ("bad" | "good", _) => outside.issues_bad_ones = what == "bad",
            _ => {}
        }
        // Only a check can find that out.
        if outside.checks {
            outside.ignores_revocations = index == 0;
            self.exceptions += usize::from(outside.ignores_revocations);
        }
        self.history.push(format!("{what} {index}"));
    }

    fn act(&mut self) {
        let (api, record) = (self.site.world.api.clone(), self.site.record());
        let what = match self.random.below(24) {
            0..8 => {
                self.site.rotate();
                "rotate"
            }
            8..12 if let Some(generation) = record.undoable(self.site.world.clock.now()) => {
                self.site.undo(generation.number);
                "undo"
            }
            12 if let Some(generation) = record.previous().first() => {
                self.site.undo(generation.number);
                "undo to the oldest"
            }
            13 => {
                self.site.emergency();
                self.exceptions += 1;
                "emergency"
            }
            14 => {
                let is_unconfirmed =
                    |it: &Json| it["metadata"]["annotations"]["coffer.dev/unconfirmed"].is_string();
                self.has_lost_values |=
                    !self.is_target_recorded() || api.all(STATES).iter().any(is_unconfirmed);
                self.is_target_new = true;
                api.delete_object(SECRETS, "ns", NAME);
                self.exceptions += 1;
                "the target is deleted"
            }
            15 if self.random.one_in(2) => {
                api.delete_object(SECRETS, "ns", COMPANION);
                (self.exceptions, self.has_lost_values) = (self.exceptions + MAX_LIVE, true);
                "the companion is deleted"
            }
            _ => return,
        };
        self.explained += 1;
        self.history.push(what.to_owned());
    }

    /// Whether a lease may stay after a revocation without effect: the check rejects it anyway, or it was reported.
    fn is_excused(&self, id: usize) -> bool {
        let report = format!("the Token {id} of namespace");
        let is_reported = self.site.world.api.all("events").iter().any(|it| it.to_string().contains(&report));
        let outside = self.site.outside();
        outside.checks && (is_reported || !outside.leases[id - 1].works)
    }

    fn is_target_recorded(&self) -> bool {
        let both = self.site.world.secret(COMPANION).zip(self.site.services.delivered());
        both.is_some_and(|(all, value)| all.values().any(|it| *it == value))
    }

    async fn pass(&mut self, time: u64) -> Result<(), String> {
        let (mut writes, halt) = (0, self.site.record().halt);
        for time in [0, time] {
            self.site.world.pass(seconds(time)).await;
            let requests = self.site.world.api.take();
            writes += requests.iter().filter(|it| it.writes()).count() as u64;
            crate::role::check(&requests)?;
            let is_killed = self.site.weather().killed;
            self.check(time).inspect_err(|_| self.note(time))?;
            if is_killed {
                self.history.push("killed".to_owned());
                self.counts.kills += 1;
                self.site.start().await;
            }
        }
        self.note(time);
        self.counts.halts += u64::from(halt.is_empty() && !self.site.record().halt.is_empty());
        match writes <= 80 + 2 * time {
            true => Ok(()),
            false => Err(format!("a loop of {writes} writes")),
        }
    }

    fn note(&mut self, time: u64) {
        let (site, record) = (&self.site, self.site.record());
        let fates = Vec::from_iter(record.generations.iter().map(|it| (it.number, it.fate)));
        let (target, live) = (site.services.delivered().and_then(|it| number(&it)), site.live());
        let (stage, obstacle, ready) = (record.stage, record.obstacle, site.ready());
        self.history.push(format!("{time} s: {target:?} of {live:?}, {ready}, {fates:?} {stage} {obstacle}"));
    }

    fn check(&mut self, time: u64) -> Result<(), String> {
        let (site, now) = (&self.site, self.site.world.clock.monotonic());
        let (was_disturbed, has_outage) = {
            let mut weather = site.weather();
            (std::mem::take(&mut weather.disturbed) || weather.killed, weather.outage == Some(SERVER))
        };
        if was_disturbed || has_outage || self.lags {
            self.disturbed = now;
        }
        self.has_lost_values |= self.is_target_new && was_disturbed;
        self.is_target_new &= !self.is_target_recorded();
        // A lost response or record, a failed renewal and a periodic refresh each explain a lease.
        self.explained += usize::from(was_disturbed) * 3 + usize::from(has_outage);
        let (target, live) = (site.services.delivered().and_then(|it| number(&it)), site.live());
        let states = site.world.api.all(STATES);
        self.delivered.extend(target);
        self.recorded
            .extend(states.iter().filter_map(|it| usize::try_from(it["spec"]["state"].as_u64()?).ok()));
        let mut outside = site.outside();
        if let Some(violation) = outside.violations.pop() {
            return Err(violation);
        }
        if let Some(id) = target.filter(|id| !self.recorded.contains(id) && time == 0) {
            return Err(format!("lease {id} was delivered without a record"));
        }
        if let Some(id) = target.filter(|id| outside.checks && !outside.leases[id - 1].works) {
            return Err(format!("lease {id} was delivered without a login"));
        }
        for (id, lease) in (1..).zip(&outside.leases) {
            let is_held = outside.holder(&value(id)).is_some() || target == Some(id);
            let has_lapsed = !lease.is_revoked && lease.ends <= now && lease.ends < lease.limit;
            if is_held && has_lapsed && self.disturbed < lease.granted {
                return Err(format!("lease {id} was not renewed"));
            }
        }
        let periodic = usize::try_from(now.as_secs() / 100).unwrap();
        if self.explained + periodic < outside.leases.len() {
            return Err(format!("a loop of {} issues", outside.leases.len()));
        }
        // A server that is down revokes nothing.
        self.exceptions += usize::from(has_outage && 0 < time);
        match live.iter().filter(|id| self.delivered.contains(id)).count() {
            count if MAX_LIVE + self.exceptions < count => Err(format!("{count} credentials are valid")),
            _ => Ok(()),
        }
    }

    async fn calm(&mut self) -> Result<(), String> {
        let Weather { process, killed, .. } = *self.site.weather();
        *self.site.weather() = Weather { process, killed, disturbed: true, ..Weather::default() };
        self.lags = false;
        self.site.world.api.delay_watches(false);
        self.site.outside().workloads.iter_mut().for_each(|it| it.is_pinned = false);
        self.site.outside().copy = None;
        self.site.outside().issues_bad_ones = false;
        self.site.outside().ignores_revocations = false;
        self.history.push("calm".to_owned());
        let mut repairs = 0;
        for _ in 0..CALM / 50 {
            self.pass(50).await?;
            let (record, now) = (self.site.record(), self.site.world.clock.monotonic());
            let Some(current) = self.site.services.delivered() else {
                // Under the policy Orphan, only a refresh creates it again. Only a request replaces a rejected lease.
                let is_rejected = self.site.ready() == "False LoginFailed" && repairs < MAX_REPAIRS;
                if is_rejected || self.site.ready() == "False SecretMissing" {
                    repairs += usize::from(is_rejected);
                    self.explained += 1;
                    self.site.rotate();
                }
                continue;
            };
            // Somebody runs a pod, and replaces a credential that has halted the rotation.
            self.site.outside().start_pod(0, current.clone(), now);
            let works = self.site.outside().works(&current, now);
            let needs_repair = !record.halt.is_empty() || !works || self.site.ready() == "False LoginFailed";
            if needs_repair && repairs < MAX_REPAIRS {
                (repairs, self.explained, self.exceptions) =
                    (repairs + 1, self.explained + 1, self.exceptions + 1);
                self.history.push("repair".to_owned());
                match self.site.message().contains("valid already") {
                    true => self.site.emergency(),
                    false => self.site.rotate(),
                }
            } else if self.site.ready() != "True SecretSynced" || !works {
            } else if let Some((_, rest)) = record.obstacle.split_once("lacks the values of GeneratorState ")
                && self.has_lost_values
            {
                self.counts.stuck += 1;
                self.site.world.api.edit(STATES, "ns", rest.split(',').next().unwrap(), |state| {
                    state["spec"]["garbageCollectionDeadline"] = "2000-01-01T00:00:00Z".into();
                });
            } else if record.stage == Stage::Finished && self.site.world.api.count(STATES, "ns") == 1 {
                let mut left = self.site.live();
                left.retain(|id| {
                    self.recorded.contains(id) && !self.is_excused(*id) && Some(*id) != number(&current)
                });
                let is_open =
                    record.previous().iter().any(|it| matches!(it.fate, Fate::Kept | Fate::Retiring));
                return if left.is_empty() && !is_open {
                    Ok(())
                } else {
                    Err(format!("{left:?} were left behind"))
                };
            }
        }
        Err(format!("the rotation did not finish: {}", self.site.message()))
    }
}

pub(super) fn pick<T: Copy>(random: &SeededRandom, choices: &[T]) -> T {
    choices[usize::try_from(random.below(choices.len() as u64)).unwrap()]
}

#[test]
fn no_seed_revokes_a_held_credential_and_every_rotation_ends() {
    let (first, seeds) = (super::number("COFFER_SEED", 0), super::number("COFFER_SEEDS", 8));
    let mut total = Counts::default();
    let failure = |seed| Some(format!("COFFER_SEED={seed}: {}", run(seed, None, &mut total).err()?));
    let failures = Vec::from_iter((first..first + seeds).filter_map(failure));
    assert!(failures.is_empty(), "{} of {seeds} runs failed:\n{}", failures.len(), failures.join("\n\n"));
    // Runs in which nothing is killed or revoked would show nothing.
    assert!(seeds < 8 || seeds <= total.kills.min(total.revoked), "{total:?}");
    #[expect(clippy::print_stdout, reason = "the long run reports what it covered")]
    {
        println!("{seeds} runs: {total:?}");
    }
}

#[test]
fn rare_scenarios_keep_the_invariants() {
    for (seed, scenario) in [
        (847, "writes of Secrets are denied just as a search begins and a refresh is due"),
        (3_640_218_507, "an undelivered token is discarded during an outage of its check"),
        (3_640_218_543, "the clock goes back after an undelivered token was discarded"),
    ] {
        assert_eq!(run(seed, None, &mut Counts::default()).err(), None, "{scenario}");
    }
}

#[test]
fn planted_mistakes_are_caught() {
    // Each search starts at a seed that is known to catch its mistake.
    for (mistake, first, expected) in [
        (Mistake::SkipsSettling, 1, "revoked while a pod"),
        (Mistake::ForgetsEarlierValues, 13, "revoked while a copy"),
        (Mistake::TakesFailureForNobody, 2, "revoked while a pod"),
        (Mistake::RenewsForNoTime, 2, "was not renewed"),
        (Mistake::LosesRetirement, 0, "did not finish"),
        (Mistake::MisreadsLifetime, 0, "a loop of"),
        (Mistake::TakesRejectionForLogin, 3, "without a login"),
        (Mistake::TrustsRevocation, 11, "were left behind"),
    ] {
        let catches = |seed: &u64| {
            run(*seed, Some(mistake), &mut Counts::default()).is_err_and(|found| found.contains(expected))
        };
        let seed = (first..first + 100).find(catches);
        assert!(seed.is_some(), "{mistake:?}");
        #[expect(clippy::print_stdout, reason = "it names the seed to start at")]
        {
            println!("{mistake:?}: {seed:?}");
        }
    }
}

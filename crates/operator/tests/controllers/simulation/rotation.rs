//! Random rotations of a lease, with and without a login check.
//!
//! Pods and copies hold the credentials, and a person requests rotations, undos and emergencies. The faults are
//! outages, kills, stale caches and jumps of the clock. No credential that somebody holds may be revoked or
//! lapse, and every rotation must finish once the faults end.

use std::collections::BTreeSet;
use std::time::Duration;

use coffer_model::annotations::rotation::{Fate, Generation, Stage};
use coffer_sim::random::SeededRandom;
use coffer_types::time::{Clock as _, SignedDuration};
use serde_json::{Value as Json, json};

use super::faults::Faults;
use super::pick;
use crate::generators::STATES;
use crate::rotation::outside::{LOGIN, Mistake, SEARCH, SERVER, number, value};
use crate::rotation::site::{COMPANION, NAME, Site, leased, rotated, with_password};
use crate::world::{SECRETS, seconds, with};

const STEPS: usize = 20;
const WORKLOADS: usize = 3;
/// The most credentials that may be valid: the operator's bound of four, and one that replaces a credential
/// which is about to expire.
const MAX_LIVE: usize = 4 + 1;
/// Exceeds the sum of the longest backoff and the longest pause between two searches.
const RECOVERY_SECONDS: u64 = 1500;
/// How often the simulated person replaces a credential that does not work.
const MAX_REPAIRS: usize = 3;

/// What the runs have exercised.
#[derive(Debug, Default)]
struct Counts {
    kills: u64,
    issued: u64,
    revoked: u64,
    undone: u64,
    halts: u64,
    rejected_logins: usize,
    /// The number of credentials that a person had to revoke, because their values were lost.
    stuck: u64,
}

/// The state of one run.
struct Run<'a> {
    site: Site,
    random: SeededRandom,
    counts: &'a mut Counts,
    /// Whether watch events are held back at present.
    lags: bool,
    /// The monotonic time at which a fault has last hindered the operator.
    disturbed: Duration,
    /// The seconds by which the cluster's clock has gone back in all.
    set_back: u64,
    /// How far the documented exceptions have raised [`MAX_LIVE`].
    exceptions: usize,
    /// The number of leases that the events so far can explain. More would be a loop.
    explained: usize,
    /// Whether the companion Secret may lack a value that may have been delivered.
    has_lost_values: bool,
    /// Whether the target was deleted, and the operator has not recorded its successor.
    is_target_new: bool,
    /// The leases that were seen in the target.
    delivered: BTreeSet<usize>,
    /// The leases that were seen in a GeneratorState.
    recorded: BTreeSet<usize>,
    /// The steps so far, for the report of a violation.
    history: Vec<String>,
}

/// Plays the scenario of `seed`. The error describes the first violation, with the steps before it.
fn run(seed: u64, mistake: Option<Mistake>, counts: &mut Counts) -> Result<(), String> {
    let runtime = super::runtime();
    let _entered = runtime.enter();
    let mut run = Run::new(seed, mistake, counts);
    let result = runtime.block_on(run.play());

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
        site.outside().has_login_check = seed % 4 == 3;

        Self {
            site,
            random,
            counts,
            lags: false,
            disturbed: Duration::ZERO,
            set_back: 0,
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
            self.draw_fault();
            self.change_holders();
            // A pod from the second in which its Secret is created counts as having started with that.
            self.site.world.clock.advance(seconds(1));
            self.act();
            self.pass(pick(&self.random, &[0, 0, 1, 4, 20, 50, 120])).await?;
        }
        self.recover().await
    }

    /// Starts or ends one random fault.
    fn draw_fault(&mut self) {
        let random = &self.random;
        let on = self.random.one_in(2);
        let what =
            ["kill", "kill", "kill", "reject", "flaky", "outage", "lag", "jump", "clear", "clear", "", ""];
        let what = pick(random, &what);
        let backends: &[_] =
            if self.site.outside().has_login_check { &[SERVER, SEARCH, LOGIN] } else { &[SERVER, SEARCH] };

        let mut faults = self.site.faults();
        let mut detail = on.to_string();
        match what {
            "kill" => detail = faults.calls_until_kill.insert(random.below(24)).to_string(),
            "reject" => faults.rejects_secrets = on,
            "flaky" => faults.flaky = on,
            "outage" => detail = (*faults.outage.insert(pick(random, backends))).to_owned(),
            "clear" => (faults.rejects_secrets, faults.flaky, faults.outage) = (false, false, None),
            "jump" => {
                let clock = &self.site.world.clock;
                let by = pick(random, &[-90_000, -600, -45, 45, 600, 90_000]);
                clock.set_wall(clock.now().checked_add(SignedDuration::from_secs(by)).unwrap());
                (faults.disturbed, detail) = (true, by.to_string());
                self.exceptions += 1;
                // After the whole cluster's clock has gone back, its pods seem newer than the next writes.
                self.set_back += u64::try_from(-by).unwrap_or_default();
                let mut outside = self.site.outside();
                let held = outside.workloads.iter().flat_map(|it| [it.running.clone(), it.failing.clone()]);
                let held = Vec::from_iter(held.chain([self.site.services.delivered()]).flatten());
                outside.leaked.extend(held.into_iter().filter(|_| by < 0));
            }
            _ => {}
        }

        faults.disturbed |= self.lags;
        self.lags = what == "lag";
        self.site.world.api.delay_watches(self.lags);
        self.history.push(format!("{what} {detail}"));
    }

    /// Makes one random change to the pods, to the copy, or to whether new credentials work.
    fn change_holders(&mut self) {
        let what =
            ["pin", "unpin", "unpin", "copy", "uncopy", "start", "start", "stop", "bad", "good", "good", ""];
        let what = pick(&self.random, &what);
        let index = pick(&self.random, &[0, 1, 2]);
        let current = self.site.services.delivered();
        let now = self.site.world.clock.monotonic();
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

        // Only a login check can find out that a revocation had no effect.
        if outside.has_login_check {
            outside.ignores_revocations = index == 0;
            self.exceptions += usize::from(outside.ignores_revocations);
        }
        self.history.push(format!("{what} {index}"));
    }

    /// May perform one random action of a person.
    fn act(&mut self) {
        let api = self.site.world.api.clone();
        let record = self.site.record();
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

    /// Returns whether a lease may stay after a revocation without effect, because its login fails anyway or an
    /// event has reported it.
    fn is_excused(&self, id: usize) -> bool {
        let report = format!("the Token {id} of namespace");
        let is_reported = self.site.world.api.all("events").iter().any(|it| it.to_string().contains(&report));
        let outside = self.site.outside();
        outside.has_login_check && (is_reported || !outside.leases[id - 1].works)
    }

    /// Returns whether the companion Secret has the value that is in the target.
    fn is_target_recorded(&self) -> bool {
        let both = self.site.world.secret(COMPANION).zip(self.site.services.delivered());
        both.is_some_and(|(all, value)| all.values().any(|it| *it == value))
    }

    /// Lets `time` seconds pass, restarts the operator if it was killed, and checks the invariants.
    async fn pass(&mut self, time: u64) -> Result<(), String> {
        let mut writes = 0;
        let halt = self.site.record().halt;
        for time in [0, time] {
            self.site.world.pass(seconds(time)).await;
            let requests = self.site.world.api.take_requests();
            writes += requests.iter().filter(|it| it.writes() && it.client != SEARCH).count() as u64;
            crate::role::check(&requests)?;

            let is_killed = self.site.faults().killed;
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

    /// Adds the state after a pause of `time` seconds to the history.
    fn note(&mut self, time: u64) {
        let site = &self.site;
        let record = self.site.record();
        let fates = Vec::from_iter(record.generations.iter().map(|it| (it.number, it.fate)));
        let target = site.services.delivered().and_then(|it| number(&it));
        let live = site.live();
        let stage = record.stage;
        let obstacle = record.obstacle;
        let ready = site.ready();
        self.history.push(format!("{time} s: {target:?} of {live:?}, {ready}, {fates:?} {stage} {obstacle}"));
    }

    /// Accounts for what the faults of the last `time` seconds excuse, and checks the invariants that must
    /// always hold.
    fn check(&mut self, time: u64) -> Result<(), String> {
        let site = &self.site;
        let now = self.site.world.clock.monotonic();
        let (was_disturbed, has_outage) = {
            let mut faults = site.faults();
            (std::mem::take(&mut faults.disturbed) || faults.killed, faults.outage == Some(SERVER))
        };
        if was_disturbed || has_outage || self.lags {
            self.disturbed = now;
        }

        self.has_lost_values |= self.is_target_new && was_disturbed;
        self.is_target_new &= !self.is_target_recorded();
        // A lost response or record, a failed renewal and a periodic refresh each explain a lease.
        self.explained += usize::from(was_disturbed) * 3 + usize::from(has_outage);

        let target = site.services.delivered().and_then(|it| number(&it));
        let live = site.live();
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
        if let Some(id) = target.filter(|id| outside.has_login_check && !outside.leases[id - 1].works) {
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

    /// Ends all faults, and checks that the rotation finishes with no more help than a person would give.
    async fn recover(&mut self) -> Result<(), String> {
        self.end_faults();
        self.history.push("calm".to_owned());
        // No pod is judged against a write that is dated in the future.
        let clock = &self.site.world.clock;
        clock.set_wall(clock.now() + seconds(self.set_back));

        let mut repairs = 0;
        for _ in 0..RECOVERY_SECONDS / 50 {
            self.pass(50).await?;
            let record = self.site.record();
            let now = self.site.world.clock.monotonic();

            let Some(current) = self.site.services.delivered() else {
                // Under the policy Orphan, only a refresh creates the target again. Only a request replaces a
                // rejected lease.
                let is_rejected = self.site.ready() == "False LoginFailed" && repairs < MAX_REPAIRS;
                if is_rejected || self.site.ready() == "False SecretMissing" {
                    repairs += usize::from(is_rejected);
                    self.explained += 1;
                    self.site.rotate();
                }
                continue;
            };

            // A person runs a pod, and replaces a credential that has halted the rotation.
            self.site.outside().start_pod(0, current.clone(), now);
            let works = self.site.outside().works(&current, now);
            let needs_repair = !record.halt.is_empty() || !works || self.site.ready() == "False LoginFailed";
            if needs_repair && repairs < MAX_REPAIRS {
                repairs += 1;
                self.replace_credential();
                continue;
            }
            if self.site.ready() != "True SecretSynced" || !works {
                continue;
            }

            if let Some((_, rest)) = record.obstacle.split_once("lacks the values of GeneratorState ")
                && self.has_lost_values
            {
                self.revoke_by_hand(rest.split(',').next().unwrap());
            } else if record.stage == Stage::Finished && self.site.world.api.count(STATES, "ns") == 1 {
                return self.check_nothing_is_left(&current, record.previous());
            }
        }
        Err(format!("the rotation did not finish: {}", self.site.message()))
    }

    /// Ends the injected faults, unpins the workloads, removes the copy, and makes the server behave.
    fn end_faults(&mut self) {
        let Faults { process, killed, .. } = *self.site.faults();
        *self.site.faults() = Faults { process, killed, disturbed: true, ..Faults::default() };
        self.lags = false;
        self.site.world.api.delay_watches(false);

        let mut outside = self.site.outside();
        outside.workloads.iter_mut().for_each(|it| it.is_pinned = false);
        outside.copy = None;
        outside.issues_bad_ones = false;
        outside.ignores_revocations = false;
    }

    /// Requests a rotation, or an emergency if too many credentials are valid for an ordinary one.
    fn replace_credential(&mut self) {
        self.explained += 1;
        self.exceptions += 1;
        self.history.push("repair".to_owned());
        if self.site.message().contains("valid already") {
            self.site.emergency();
        } else {
            self.site.rotate();
        }
    }

    /// Orders the revocation of the credential of a GeneratorState, by giving it a deadline in the past.
    fn revoke_by_hand(&mut self, state_name: &str) {
        self.counts.stuck += 1;
        self.site.world.api.edit(STATES, "ns", state_name, |state| {
            state["spec"]["garbageCollectionDeadline"] = "2000-01-01T00:00:00Z".into();
        });
    }

    /// Checks that no recorded lease but that of the `current` value is valid, and that the `previous` generations
    /// have all ended.
    fn check_nothing_is_left(&self, current: &str, previous: &[Generation]) -> Result<(), String> {
        let mut left = self.site.live();
        left.retain(|id| self.recorded.contains(id) && !self.is_excused(*id) && Some(*id) != number(current));
        let has_open_generation = previous.iter().any(|it| matches!(it.fate, Fate::Kept | Fate::Retiring));

        if !left.is_empty() || has_open_generation {
            return Err(format!("{left:?} were left behind"));
        }
        Ok(())
    }
}

mod slow {
    use super::*;

    #[test]
    fn no_seed_revokes_a_held_credential_and_every_rotation_ends() {
        let first = super::super::env_number("COFFER_SEED", 0);
        let seeds = super::super::env_number("COFFER_SEEDS", 8);
        let mut total = Counts::default();
        let failure = |seed| Some(format!("COFFER_SEED={seed}: {}", run(seed, None, &mut total).err()?));
        let failures = Vec::from_iter((first..first + seeds).filter_map(failure));

        assert!(failures.is_empty(), "{} of {seeds} runs failed:\n{}", failures.len(), failures.join("\n\n"));

        // Runs in which nothing is killed or revoked would show nothing.
        assert!(
            super::super::is_small_sample(first, seeds) || seeds <= total.kills.min(total.revoked),
            "{total:?}"
        );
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
            (Mistake::SkipsSettling, 3, "revoked while a pod"),
            (Mistake::ForgetsEarlierValues, 43, "revoked while a copy"),
            (Mistake::TakesFailureForNobody, 6, "revoked while a pod"),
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
}

//! Random takeovers and rotations of a database login, among kills and outages.
//!
//! The application differs from the tutorial's: it may have a fixed user name, or keep using a login that it
//! has saved. The simulated server checks three rules, and each violation starts with the name of its rule:
//!
//! - `name`: no first login is issued while a consumer has a fixed user name, and no later one is withheld for
//!   that.
//! - `session`: a login is not revoked while a program connects with it, and no other session holds anything.
//! - `predecessor`: a rotation becomes a cut-over if, and only if, the server rejects the login that its
//!   holders have.

use coffer_model::annotations::login::PASSWORD_ONLY_CONSUMERS;
use coffer_model::annotations::rotation::{Generation, REVOKE, ROTATE, Stage};
use coffer_sim::random::SeededRandom;
use coffer_types::time::Clock as _;
use serde_json::{Value as Json, json};

use super::faults::Faults;
use super::pick;
use crate::rotation::clients::{ADDRESS, HAND_MADE, SESSIONS};
use crate::rotation::cluster::WORKLOADS;
use crate::rotation::consumers::put_consumer;
use crate::rotation::outside::{Mistake, SEARCH, SERVER, number, value};
use crate::rotation::site::{NAME, Site, rotated};
use crate::world::{SECRETS, encode, generated, seconds};

const STEPS: usize = 12;
/// Exceeds the sum of the longest backoff, the wait for sessions, and the longest pause between two searches.
const RECOVERY_SECONDS: u64 = 1500;

/// What the runs have exercised. The test fails if there was too little of something.
#[derive(Debug, Default)]
struct Counts {
    kills: u64,
    held_takeovers: u64,
    held_logins: u64,
    cut_overs: u64,
    revoked: u64,
}

/// The state of one run.
struct Run<'a> {
    site: Site,
    random: SeededRandom,
    counts: &'a mut Counts,
    /// Whether the consumer has had a fixed name since before the operator's start.
    has_always_had_fixed_name: bool,
    /// Whether an emergency that is still open has included the hand-made password, which Coffer cannot revoke.
    has_leaked_hand_made: bool,
    /// The steps so far, for the report of a violation.
    history: Vec<String>,
}

/// Plays the scenario of `seed`. The error describes the first violation, with the steps before it.
fn run(seed: u64, mistake: Option<Mistake>, counts: &mut Counts) -> Result<(), String> {
    let runtime = super::runtime();
    let _entered = runtime.enter();
    let mut run = Run::new(seed, mistake, counts);
    let result = runtime.block_on(run.play());
    run.counts.revoked += run.site.outside().leases.iter().filter(|it| it.is_revoked).count() as u64;
    result.map_err(|violation| format!("{violation}\nafter: {}", run.history.join("\n  ")))
}

impl<'a> Run<'a> {
    fn new(seed: u64, mistake: Option<Mistake>, counts: &'a mut Counts) -> Self {
        let random = SeededRandom::new(seed);
        let object = rotated(generated("DatabaseLogin", "db", "1000h"));
        let site = Site::new(object, (10_000_000, 10_000_000), seed, mistake);
        site.world.api.put("databaselogins", "ns", "db", json!({"spec": {"role": "shop"}}));
        let data = json!({"token": encode(HAND_MADE), "password": encode(HAND_MADE)});
        site.world.api.put(SECRETS, "ns", NAME, json!({"data": data}));
        site.deploy(2);
        site.annotate(PASSWORD_ONLY_CONSUMERS, WORKLOADS.into());

        let has_fixed_name = random.one_in(2);
        let mut outside = site.outside();
        outside.kind = Some("DatabaseLogin");
        outside.has_login_check = true;
        outside.issues_tokens = true;
        outside.clients.are_listed = true;
        outside.clients.has_bystanders = random.one_in(2);
        drop(outside);

        let run = Self {
            site,
            random,
            counts,
            has_always_had_fixed_name: has_fixed_name,
            has_leaked_hand_made: false,
            history: Vec::new(),
        };
        run.set_fixed_name(has_fixed_name);
        run
    }

    /// Sets whether the consumer has a fixed user name, and so reads only the password from the Secret.
    fn set_fixed_name(&self, is_fixed: bool) {
        let keys: &[&str] = if is_fixed { &["password"] } else { &["username", "password"] };
        put_consumer(&self.site, keys);
    }

    async fn play(&mut self) -> Result<(), String> {
        self.site.start().await;
        for _ in 0..STEPS {
            self.disturb();
            self.act().await?;
            self.pass(pick(&self.random, &[0, 1, 20, 50, 120])).await?;
        }

        self.history.push("calm".to_owned());
        self.recover().await
    }

    /// Starts one random fault, or ends them all.
    fn disturb(&mut self) {
        let what = pick(&self.random, &["kill", "kill", "outage", "restart", "pin", "clear", "clear", ""]);
        match what {
            "kill" => self.site.faults().calls_until_kill = Some(self.random.below(24)),
            "outage" => self.site.faults().outage = Some(pick(&self.random, &[SERVER, SEARCH, SESSIONS])),
            "restart" => self.site.outside().clients.restarts += 1,
            "pin" => self.site.outside().workloads[1].is_pinned = true,
            "clear" => self.clear(),
            _ => {}
        }
        self.history.push(format!("{what} {:?}", self.site.faults().outage));
    }

    /// Ends all faults.
    fn clear(&self) {
        let Faults { process, killed, .. } = *self.site.faults();
        *self.site.faults() = Faults { process, killed, ..Faults::default() };
        self.site.outside().workloads[1].is_pinned = false;
    }

    /// Performs one random action of a person or of the application.
    async fn act(&mut self) -> Result<(), String> {
        let what =
            ["rotate", "rotate", "rotate", "save", "save", "repair", "name", "name", "emergency", "disable"];
        let what = pick(&self.random, &what);
        self.history.push(what.to_owned());

        let has_issued = self.current().is_some();
        match what {
            "rotate" => self.site.rotate(),
            // A program that has saved a login keeps it through later rotations, until a repair gives it the
            // current one.
            "save" if self.site.outside().clients.program.is_some() => {}
            "save" | "repair" => self.site.outside().clients.program = self.site.services.delivered(),
            "name" => {
                self.has_always_had_fixed_name = false;
                self.set_fixed_name(has_issued);
            }
            "emergency" if has_issued && let Ok(scope) = self.site.emergency_scope() => {
                self.has_leaked_hand_made |= self.site.record().hand_made.is_some();

                let live = self.site.live();
                self.site.outside().leaked.extend(live.into_iter().map(value));
                self.site.annotate(ROTATE, Vec::from_iter(scope.revokes).join(",").into());
            }
            "disable" if has_issued => self.disable_predecessor().await?,
            _ => {}
        }
        Ok(())
    }

    /// Disables the replaced login while a workload waits for its restart, and checks that this causes a
    /// cut-over.
    async fn disable_predecessor(&mut self) -> Result<(), String> {
        self.recover().await?;
        let old = self.current().ok_or("the target has no login")?;
        self.site.outside().workloads[1].is_pinned = true;
        self.site.rotate();
        self.pass(20).await?;
        if self.current() == Some(old) {
            return Err(format!("name: the successor of {old} is withheld: {}", self.site.message()));
        }

        self.site.outside().leases[old - 1].works = false;
        self.pass(350).await?;
        self.counts.cut_overs += 1;
        match self.site.record().current().is_some_and(|it| it.cut_over) {
            true => Ok(()),
            false => Err(format!("predecessor: the restarts are paced after {old} was disabled")),
        }
    }

    /// Returns the number of the lease in the target.
    fn current(&self) -> Option<usize> {
        number(&self.site.services.delivered()?)
    }

    /// Lets `time` seconds pass, restarts the operator if it was killed, and checks the rules.
    async fn pass(&mut self, time: u64) -> Result<(), String> {
        for time in [0, time] {
            // The manual allows the revocation of a login whose server cannot be watched for five minutes.
            let is_unwatchable = self.site.faults().outage == Some(SESSIONS);
            let program = self.site.outside().clients.program.clone();
            self.site.outside().leaked.extend(program.filter(|_| is_unwatchable));

            self.site.world.pass(seconds(time)).await;
            crate::role::check(&self.site.world.api.take_requests())?;
            if self.site.faults().killed {
                self.history.push("killed".to_owned());
                self.counts.kills += 1;
                self.site.start().await;
            }
        }

        let record = self.site.record();
        let logins = format!("{:?} of {:?}", self.current(), self.site.live());
        self.history.push(format!("{time} s: {logins}, {} {}", record.stage, record.obstacle));
        self.counts.held_logins += u64::from(self.site.condition() == "Stalled OldLoginInUse");
        self.counts.held_takeovers += u64::from(self.site.message().contains("reads the password"));
        self.check()
    }

    /// Checks the three rules, as far as they must hold at any time.
    fn check(&self) -> Result<(), String> {
        let record = self.site.record();
        let now = self.site.world.clock.monotonic();
        let mut outside = self.site.outside();
        if self.has_always_had_fixed_name && !outside.leases.is_empty() {
            return Err("name: a login was issued for a consumer that cannot use it".to_owned());
        }
        if let Some(violation) = outside.violations.pop() {
            return Err(format!("session: {violation}"));
        }

        let mut clients = record.previous().iter().flat_map(Generation::holding_clients);
        if let Some(bystander) = clients.find(|it| it.address != ADDRESS) {
            return Err(format!("session: {bystander} holds a login needlessly"));
        }

        let mut logins = (1..=outside.leases.len()).map(value);
        let has_dead_login = logins.any(|it| !outside.works(&it, now));
        match record.current().is_some_and(|it| it.cut_over) && !has_dead_login {
            true => Err("predecessor: all workloads restart while every login works".to_owned()),
            false => Ok(()),
        }
    }

    /// Ends the faults, and has the application follow the Secret until the rotation has finished.
    async fn recover(&mut self) -> Result<(), String> {
        self.clear();
        if self.current().is_none() {
            self.has_always_had_fixed_name = false;
            self.set_fixed_name(false);
        }

        for _ in 0..RECOVERY_SECONDS / 50 {
            let delivered = self.site.services.delivered();
            self.site.outside().clients.program = delivered;
            self.close_emergency();
            self.pass(50).await?;

            let is_finished =
                self.site.record().stage == Stage::Finished && self.site.ready() == "True SecretSynced";
            if is_finished && self.current().is_some() && self.site.condition() == "Ready Rotated" {
                return Ok(());
            }
        }
        Err(format!("the rotation did not finish: {}: {}", self.site.condition(), self.site.message()))
    }

    /// Acts as the person who has revoked the hand-made password after an emergency, and tells Coffer so. Any other
    /// incomplete emergency stays stalled, and fails the run.
    fn close_emergency(&mut self) {
        let is_finished = self.site.record().stage == Stage::Finished;
        if self.has_leaked_hand_made && is_finished && self.site.condition() == "Stalled EmergencyIncomplete"
        {
            self.site.annotate(REVOKE, Json::Null);
            self.has_leaked_hand_made = false;
        }
    }
}

mod slow {
    use super::*;

    #[test]
    fn no_seed_breaks_an_application_or_holds_its_rotation_needlessly() {
        let first = super::super::env_number("COFFER_SEED", 0);
        let seeds = super::super::env_number("COFFER_SEEDS", 8);
        let mut total = Counts::default();
        let failure = |seed| Some(format!("COFFER_SEED={seed}: {}", run(seed, None, &mut total).err()?));
        let failures = Vec::from_iter((first..first + seeds).filter_map(failure));
        assert!(failures.is_empty(), "{} of {seeds} runs failed:\n{}", failures.len(), failures.join("\n\n"));

        // Runs that lack one of these would show nothing about its rule.
        let covered = [total.kills, total.held_takeovers, total.held_logins, total.cut_overs, total.revoked];
        assert!(
            super::super::is_small_sample(first, seeds) || covered.iter().all(|count| seeds <= 4 * count),
            "{total:?}"
        );
        #[expect(clippy::print_stdout, reason = "the long run reports what it covered")]
        {
            println!("{seeds} runs: {total:?}");
        }
    }

    #[test]
    fn a_rotation_finishes_after_an_emergency_in_the_takeover() {
        assert_eq!(run(56, None, &mut Counts::default()), Ok(()));
    }

    #[test]
    fn planted_mistakes_are_caught() {
        // Each search starts at a seed that is known to catch its mistake.
        for (mistake, first, expected) in [
            (Mistake::OverlooksConsumers, 4, "name: a login was issued"),
            (Mistake::MissesSessions, 1, "while a program held it"),
            (Mistake::CountsOwnSessions, 0, "needlessly"),
            (Mistake::TakesRejectionForLogin, 5, "predecessor: the restarts are paced"),
            (Mistake::RejectsPredecessor, 1, "predecessor: all workloads restart"),
        ] {
            let catches = |seed: &u64| {
                run(*seed, Some(mistake), &mut Counts::default()).is_err_and(|found| found.contains(expected))
            };
            let seed = (first..first + 30).find(catches);
            assert!(seed.is_some(), "{mistake:?}");
            #[expect(clippy::print_stdout, reason = "it names the seed to start at")]
            {
                println!("{mistake:?}: {seed:?}");
            }
        }
    }
}

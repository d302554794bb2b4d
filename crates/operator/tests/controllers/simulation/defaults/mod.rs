//! Random scenarios with an hourly token or lease, an hourly password, and the workloads that get them in every [`Way`].
//! The token has a [`Setting`] or none, and the clocks of the operator and the nodes may be off. The operator runs the real search.
//!
//! The token's server is the oracle. No holder loses its token, no password that a process or a volume may need
//! vanishes from the cluster, few tokens outlast their holders, and all end without any. `views` checks the commands.

mod holders;
mod views;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coffer_operator::holders::Rotations;
use coffer_resolver::TrustedNamespaces;
use coffer_sim::clock::SimClock;
use coffer_sim::random::SeededRandom;
use coffer_trace::gather::PassThread;
use coffer_trace::holders::HolderSearch;
use coffer_types::time::{Clock, SignedDuration, Sleep, Timestamp};
use serde_json::{Value as Json, json};
use tokio::sync::Notify;

use self::holders::{Form, HOST, Holders, OTHER, Way};
use super::faults::{Link, Mistake};
use super::{env_number, is_small_sample, pick, runtime};
use crate::copies::{mirrored, reflect};
use crate::generators::{STATES, Tokens};
use crate::processes::Usage;
use crate::world::{ES, Operator, SECRETS, World, data, encode, generated, seconds};

const STEPS: u64 = 30;
const HOUR: u64 = 3600;
/// The names of the two ExternalSecrets, of their targets and of the key with the value.
const TOKEN: &str = "token";
const PASSWORD: &str = "password";

#[derive(Debug, Clone, Copy)]
enum Step {
    Wait,
    StartPod,
    RestartContainer,
    UpdateCopy,
    DeletePod,
    Request,
    Annotate,
    DeleteTarget,
    DeleteOrCreateOwner,
    Kill,
    ToggleFaults,
}

/// How the token is replaced.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Setting {
    None,
    /// By rotations, in a trusted namespace.
    Trusted,
    /// By rotations, in an isolated namespace.
    Isolated,
}

/// A clock that is ahead of the cluster's by this time.
struct Skewed(SimClock, SignedDuration);

impl Clock for Skewed {
    fn now(&self) -> Timestamp {
        self.0.now() + self.1
    }

    fn monotonic(&self) -> Duration {
        self.0.monotonic()
    }

    fn sleep(&self, duration: Duration) -> Sleep {
        self.0.sleep(duration)
    }
}

struct Run {
    world: World,
    setting: Setting,
    tokens: Arc<Tokens>,
    link: Link,
    random: SeededRandom,
    operator: Option<Operator>,
    holders: Holders,
    /// Wakes the controller of the token's mirror.
    reflector: Arc<Notify>,
    /// The first password of the target, for as long as that has not been deleted.
    first_password: Option<String>,
    /// The tokens that the target was seen to have.
    delivered: BTreeSet<u64>,
    /// How often a process was seen to run with a token that only it keeps valid.
    holds: u64,
}

impl Run {
    fn new(seed: u64, mistake: Option<Mistake>) -> Self {
        let mut world = World::searchable();
        world.options.record_key_changes = true;
        let random = SeededRandom::new(seed);
        let settings = [Setting::None, Setting::None, Setting::Trusted, Setting::Isolated];
        let setting = if mistake.is_some() { Setting::None } else { pick(&random, &settings) };
        if setting == Setting::Isolated {
            world.options.trusted_namespaces = TrustedNamespaces::from_iter([]);
        }
        let skew = SignedDuration::from_secs(pick(&random, &[0, 0, 30, -30]));
        world.options.clock = Arc::new(Skewed(world.clock.clone(), skew));
        let tokens = Tokens::install(&mut world);
        tokens.0.lock().has_long_values = true;
        tokens.0.lock().lease = random.one_in(3).then_some((seconds(HOUR / 2), seconds(1000 * HOUR)));

        let reflector = Arc::new(Notify::new());
        let woken = reflector.clone();
        let api = world.api.clone();
        tokio::spawn(async move {
            loop {
                woken.notified().await;
                reflect(&api, TOKEN);
            }
        });

        world.api.put("passwords", "ns", "p", json!({"spec": {"length": 24, "symbols": 0}}));
        let run = Self {
            tokens,
            world,
            setting,
            link: Link {
                process: 0,
                faults: Arc::default(),
                random: Arc::new(SeededRandom::new(!seed)),
                mistake,
            },
            random,
            operator: None,
            holders: Holders::default(),
            reflector,
            first_password: None,
            delivered: BTreeSet::new(),
            holds: 0,
        };
        [TOKEN, PASSWORD].into_iter().for_each(|name| run.create(name));
        run
    }

    fn create(&self, name: &str) {
        let mut object = if name == TOKEN {
            let mut object = mirrored(generated("Token", "t", "1h"));
            object["spec"]["target"]["template"]["data"] =
                json!({"url": "https://app:{{ .token }}@api.example.com", HOST: "api.example.com"});
            object
        } else {
            generated("Password", "p", "1h")
        };
        if name == TOKEN && self.setting != Setting::None {
            object["metadata"]["annotations"]["coffer.dev/retire"] = "when-unused".into();
        }
        self.world.api.put(ES, "ns", name, object);
    }

    /// Starts an operator process, after killing the one that runs.
    async fn start(&mut self) {
        if let Some(operator) = self.operator.take() {
            operator.kill().await;
        }
        self.link.process += 1;
        {
            let mut faults = self.link.faults.lock();
            (faults.process, faults.killed) = (self.link.process, false);
        }
        let link = self.link.clone();
        let reflector = self.reflector.clone();
        let interceptor = Arc::new(move |method: &_, location: &_, body: &mut _| {
            reflector.notify_one();
            link.request(method, location, body)
        });
        let client = self.world.api.intercepted_client("operator", interceptor);
        let rotates = self.setting != Setting::None;
        let operator = self.world.start("operator", |config| {
            config.client = client.clone();
            config.follow_server_clock();
            let mut search = HolderSearch::on(PassThread::Shared, client, config.clock.clone());
            search.trusted_namespaces = config.trusted_namespaces.clone();
            config.rotations = rotates.then(|| Rotations::new(search));
        });
        self.operator = Some(operator.await);
    }

    fn value(&self, name: &str) -> Option<String> {
        self.world.secret(name)?.remove(name)
    }

    fn some_holder(&self) -> Option<String> {
        let index = self.random.below(self.holders.0.len().max(1) as u64);
        self.holders.0.keys().nth(usize::try_from(index).unwrap()).cloned()
    }

    fn some_way(&self, secret: &str) -> Way {
        let usage = pick(&self.random, &[Usage::Variable, Usage::File, Usage::SubPath, Usage::Projected]);
        let form =
            pick(&self.random, &[Form::Secret(usage), Form::Url, Form::File, Form::PodSpec, Form::CronJob]);
        // Only a rotation compares values with those of other namespaces.
        let elsewhere = if self.setting == Setting::None { "ns" } else { OTHER };
        let ways = [
            Way::Direct(usage),
            Way::Key(pick(&self.random, &["url", HOST])),
            pick(&self.random, &[Way::Command, Way::IdleCronJob]),
            Way::Mirror(usage),
            Way::Copy(form, "ns"),
            Way::Copy(form, elsewhere),
        ];
        if secret == TOKEN && !self.random.one_in(4) {
            pick(&self.random, &ways)
        } else {
            Way::Direct(pick(&self.random, &[Usage::Variable, Usage::File]))
        }
    }

    /// Lets `time` pass. An operator that is killed meanwhile gets a successor before a lease expires.
    async fn pass(&mut self, mut time: u64) {
        loop {
            let part = time.min(600);
            self.world.pass_collecting(seconds(0)).await;
            self.reflector.notify_one();
            self.world.pass(seconds(part)).await;
            if self.link.faults.lock().killed {
                self.start().await;
            }
            time -= part;
            if time == 0 {
                return;
            }
        }
    }

    fn valid(&self) -> Vec<u64> {
        self.tokens.valid(self.world.clock.monotonic())
    }

    async fn take(&mut self, step: Step, number: u64) {
        let api = self.world.api.clone();
        let name = pick(&self.random, &[TOKEN, TOKEN, PASSWORD]);
        let exists = api.get(ES, "ns", name).is_some();
        match step {
            Step::Wait => self.pass(self.random.below(3 * HOUR)).await,
            Step::StartPod => {
                let way = self.some_way(name);
                let skew = pick(&self.random, &[0, 0, 1, -30]);
                self.holders.start(&self.world, format!("pod-{number}"), (name, way), skew);
            }
            Step::RestartContainer | Step::UpdateCopy | Step::DeletePod => {
                let Some(holder) = self.some_holder() else { return };
                match step {
                    Step::RestartContainer => self.holders.restart(&self.world, &holder),
                    Step::UpdateCopy => self.holders.update_copy(&self.world, &holder),
                    _ => self.holders.delete(&self.world, &holder),
                }
            }
            Step::Request | Step::Annotate if exists => {
                let key = if matches!(step, Step::Request) { "force-sync" } else { "example.com/owner" };
                api.edit(ES, "ns", name, |it| it["metadata"]["annotations"][key] = number.to_string().into());
            }
            Step::Request | Step::Annotate => {}
            Step::DeleteTarget => {
                api.delete_object(SECRETS, "ns", name);
                self.first_password.take_if(|_| name == PASSWORD);
            }
            Step::DeleteOrCreateOwner if exists => {
                api.delete_object(ES, "ns", name);
                self.first_password.take_if(|_| name == PASSWORD);
            }
            Step::DeleteOrCreateOwner => self.create(name),
            Step::Kill => self.link.faults.lock().calls_until_kill = Some(self.random.below(30)),
            Step::ToggleFaults => self.link.faults.lock().flaky ^= true,
        }
    }

    /// Whether any Secret has `password`. A record has it in base64.
    fn is_stored(&self, password: &str) -> bool {
        let all = self.world.api.all(SECRETS);
        all.iter()
            .flat_map(|it| data(it).into_values())
            .any(|it| it.contains(password) || it.contains(&encode(password)))
    }

    fn check(&mut self) -> Result<(), String> {
        let valid = self.valid();
        self.delivered.extend(self.value(TOKEN).map(|it| it.parse::<u64>().unwrap()));
        for (secret, value, holder) in self.holders.values() {
            if secret == PASSWORD && !self.is_stored(value) {
                return Err(format!("the password of {holder} has vanished"));
            }
            if secret == TOKEN && !valid.contains(&value.parse().unwrap()) {
                let end = if self.tokens.0.lock().lease.is_some() { "expired" } else { "was revoked" };
                return Err(format!("the token {end} while {holder} had it: {value}"));
            }
        }
        if self.first_password.as_ref().is_some_and(|it| !self.is_stored(it)) {
            return Err("the first password has vanished".to_owned());
        }
        let is_held = |state: &&Json| state["status"].to_string().contains("started with");
        self.holds += self.world.api.all(STATES).iter().filter(is_held).count() as u64;
        Ok(())
    }

    /// Fails if too many tokens are valid without a holder. The last two stay, and one may be in its grace period. A
    /// holder can keep one more, if it has started close to a refresh. An updated copy keeps those that it has skipped.
    fn check_needless_holds(&self) -> Result<(), String> {
        let target = self.world.api.get(SECRETS, "ns", TOKEN).unwrap_or_default();
        let statuses =
            Json::from_iter(self.world.api.all(STATES).iter().map(|it| it["status"].clone())).to_string();
        for (name, holder) in self.holders.0.iter().filter(|(_, it)| !it.way.holds()) {
            // Nothing shows which keys a deleted target had.
            if holder.source == target["metadata"]["uid"] && statuses.contains(&format!("pod {name} ")) {
                return Err(format!("{name} ({:?}) holds a token that it has never read", holder.way));
            }
        }

        let held =
            BTreeSet::from_iter(self.holders.values().filter_map(|(_, value, _)| value.parse::<u64>().ok()));
        let was_skipped = |id: &u64| {
            let number = |value: &String| value.parse::<u64>().unwrap();
            self.holders.0.values().any(|it| it.copy.as_ref().is_some_and(|copy| *id < number(copy)))
        };
        let unheld = self.valid().into_iter().filter(|it| !held.contains(it) && self.delivered.contains(it));
        let needless = Vec::from_iter(unheld.filter(|it| !was_skipped(it)));
        match needless.len() <= 3 + self.holders.0.len() {
            true => Ok(()),
            false => Err(format!("{needless:?} are valid without a holder")),
        }
    }

    async fn play(&mut self) -> Result<(), String> {
        use Step::*;
        self.start().await;
        self.first_password = self.value(PASSWORD);
        let steps = [
            Wait,
            Wait,
            Wait,
            Wait,
            Wait,
            StartPod,
            StartPod,
            StartPod,
            RestartContainer,
            UpdateCopy,
            DeletePod,
            Request,
            Annotate,
            DeleteTarget,
            DeleteOrCreateOwner,
            Kill,
            ToggleFaults,
        ];
        let mut taken = Vec::new();
        // A rotation that waits searches the cluster all the time.
        for number in 0..if self.setting == Setting::None { STEPS } else { STEPS / 2 } {
            let step = pick(&self.random, &steps);
            taken.push(step);
            self.take(step, number).await;
            self.pass(self.random.below(20)).await;
            self.check().map_err(|why| format!("{why}, after {taken:?}"))?;
        }

        // Without faults, owners and holders, nothing keeps a token. One that a kill has kept from its record never had a holder.
        {
            let mut faults = self.link.faults.lock();
            (faults.flaky, faults.calls_until_kill) = (false, None);
        }
        self.start().await;
        self.pass(3 * HOUR).await;
        self.check()?;
        // A rotation also waits for the health of pods, and they report none here.
        if self.setting == Setting::None {
            self.check_needless_holds()?;
        }
        self.check_views().await?;

        self.world.api.delete_object(ES, "ns", TOKEN);
        self.pass(HOUR / 2).await;
        self.check()?;
        while let Some(holder) = self.some_holder() {
            self.holders.delete(&self.world, &holder);
        }
        self.world.api.delete_object(SECRETS, "ns", TOKEN);
        self.pass(HOUR).await;

        let left = Vec::from_iter(self.valid().into_iter().filter(|it| self.delivered.contains(it)));
        // A fault between the record of a token and the saving of its values leaves that record for a person.
        let is_unsaved = |state: &Json| {
            let is_delivered = state["spec"]["state"].as_u64().is_some_and(|it| self.delivered.contains(&it));
            !is_delivered && state["status"].to_string().contains("its values are lost")
        };
        let mut states = self.world.api.all(STATES);
        states.retain(|it| !is_unsaved(it));
        if left.is_empty() && states.is_empty() {
            Ok(())
        } else {
            Err(format!("{left:?} have not ended: {states:?}"))
        }
    }
}

/// Plays one scenario, and returns how often a token was held.
fn run(seed: u64, mistake: Option<Mistake>) -> Result<u64, String> {
    runtime().block_on(async {
        let mut run = Run::new(seed, mistake);
        run.play().await.map(|()| run.holds).map_err(|why| format!("{:?}: {why}", run.setting))
    })
}

mod slow {
    use super::*;

    #[test]
    fn without_annotations_no_process_loses_its_value_and_every_token_ends() {
        let first = env_number("COFFER_SEED", 0);
        let count = env_number("COFFER_SEEDS", 8);
        let seeds = first..first + count;
        let results =
            Vec::from_iter(seeds.map(|it| run(it, None).map_err(|why| format!("COFFER_SEED={it}: {why}"))));
        let failures = Vec::from_iter(results.iter().filter_map(|it| it.clone().err()));
        assert!(failures.is_empty(), "{}", failures.join("\n"));
        let holds = results.into_iter().flatten();
        assert!(is_small_sample(first, count) || 0 < holds.sum::<u64>(), "no run has held a token");
    }

    #[test]
    fn planted_mistakes_are_caught() {
        for (mistake, expected) in
            [(Mistake::BackdatesReplacement, "was revoked while"), (Mistake::DropsCopies, "has vanished")]
        {
            let is_caught =
                (0..20).any(|seed| run(seed, Some(mistake)).is_err_and(|why| why.contains(expected)));
            assert!(is_caught, "{mistake:?}");
        }
    }
}

//! Random scenarios without any annotation: an hourly token, an hourly password, and pods that come and go.
//!
//! The token's server is the oracle. No running process loses its token, no password that a process or a volume may
//! need vanishes from the cluster, and every token without a holder ends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coffer_sim::random::SeededRandom;
use serde_json::json;

use super::faults::{Link, Mistake};
use super::{env_number, pick, runtime};
use crate::generators::{STATES, Tokens};
use crate::processes::{PODS, Usage, start_container, start_pod};
use crate::world::{ES, Operator, SECRETS, World, data, encode, generated, seconds};

const STEPS: u64 = 60;
const HOUR: u64 = 3600;
/// The names of the two ExternalSecrets, of their targets and of the only key of each.
const TOKEN: &str = "token";
const PASSWORD: &str = "password";

#[derive(Debug, Clone, Copy)]
enum Step {
    Wait,
    StartPod,
    RestartContainer,
    DeletePod,
    Request,
    Annotate,
    DeleteTarget,
    DeleteOrCreateOwner,
    Kill,
    ToggleFaults,
}

struct Run {
    world: World,
    tokens: Arc<Tokens>,
    link: Link,
    random: SeededRandom,
    operator: Option<Operator>,
    /// For each pod, its Secret and the value with which its container has started.
    running: BTreeMap<String, (&'static str, String)>,
    /// The first password of the target, for as long as that has not been deleted.
    first_password: Option<String>,
    /// The tokens that the target was seen to have.
    delivered: BTreeSet<u64>,
    /// How often a process was seen to run with a token that only it keeps valid.
    holds: u64,
}

impl Run {
    fn new(seed: u64, mistake: Option<Mistake>) -> Self {
        let mut world = World::new();
        world.api.track_fields();
        world.api.put("passwords", "ns", "p", json!({"spec": {"length": 24, "symbols": 0}}));
        let run = Self {
            tokens: Tokens::install(&mut world),
            world,
            link: Link {
                process: 0,
                faults: Arc::default(),
                random: Arc::new(SeededRandom::new(!seed)),
                mistake,
            },
            random: SeededRandom::new(seed),
            operator: None,
            running: BTreeMap::new(),
            first_password: None,
            delivered: BTreeSet::new(),
            holds: 0,
        };
        [TOKEN, PASSWORD].into_iter().for_each(|name| run.create(name));
        run
    }

    fn create(&self, name: &str) {
        let object =
            if name == TOKEN { generated("Token", "t", "1h") } else { generated("Password", "p", "1h") };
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
        let interceptor =
            Arc::new(move |method: &_, location: &_, body: &mut _| link.request(method, location, body));
        let client = self.world.api.intercepted_client("operator", interceptor);
        self.operator = Some(self.world.start("operator", |config| config.client = client).await);
    }

    fn value(&self, name: &str) -> Option<String> {
        self.world.secret(name)?.remove(name)
    }

    fn some_pod(&self) -> Option<String> {
        let index = self.random.below(self.running.len().max(1) as u64);
        self.running.keys().nth(usize::try_from(index).unwrap()).cloned()
    }

    async fn take(&mut self, step: Step, number: u64) {
        let api = self.world.api.clone();
        let name = pick(&self.random, &[TOKEN, TOKEN, PASSWORD]);
        let exists = api.get(ES, "ns", name).is_some();
        match step {
            Step::Wait => self.world.pass_collecting(seconds(self.random.below(4 * HOUR))).await,
            Step::StartPod => {
                let Some(value) = self.value(name) else { return };
                let pod = format!("pod-{number}");
                start_pod(
                    &self.world,
                    ("ns", &pod),
                    name,
                    pick(&self.random, &[Usage::Variable, Usage::File]),
                );
                self.running.insert(pod, (name, value));
            }
            Step::RestartContainer => {
                let Some(pod) = self.some_pod() else { return };
                let (secret, _) = self.running[&pod];
                let Some(value) = self.value(secret) else { return };
                start_container(&self.world, ("ns", &pod));
                self.running.insert(pod, (secret, value));
            }
            Step::DeletePod => {
                let Some(pod) = self.some_pod() else { return };
                api.delete_object(PODS, "ns", &pod);
                self.running.remove(&pod);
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
        let live = self.tokens.live();
        self.delivered.extend(self.value(TOKEN).map(|it| it.parse::<u64>().unwrap()));
        for (pod, (secret, value)) in &self.running {
            if *secret == PASSWORD && !self.is_stored(value) {
                return Err(format!("the password of {pod} has vanished"));
            }
            if *secret == TOKEN && !live.contains(&value.parse().unwrap()) {
                return Err(format!("token {value} was revoked while {pod} ran with it"));
            }
        }
        if self.first_password.as_ref().is_some_and(|it| !self.is_stored(it)) {
            return Err("the first password has vanished".to_owned());
        }
        let is_held = |state: &&serde_json::Value| state["status"].to_string().contains("started with");
        self.holds += self.world.api.all(STATES).iter().filter(is_held).count() as u64;
        Ok(())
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
            DeletePod,
            Request,
            Annotate,
            DeleteTarget,
            DeleteOrCreateOwner,
            Kill,
            ToggleFaults,
        ];
        let mut taken = Vec::new();
        for number in 0..STEPS {
            let step = pick(&self.random, &steps);
            taken.push(step);
            self.take(step, number).await;
            self.world.pass_collecting(seconds(self.random.below(20))).await;
            if self.link.faults.lock().killed {
                self.start().await;
            }
            self.check().map_err(|why| format!("{why}, after {taken:?}"))?;
        }

        // Without faults, owners and pods, nothing holds a token. One that a kill has kept from its record never had a holder.
        {
            let mut faults = self.link.faults.lock();
            (faults.flaky, faults.calls_until_kill) = (false, None);
        }
        self.start().await;
        self.world.api.delete_object(ES, "ns", TOKEN);
        self.world.pass_collecting(seconds(HOUR)).await;
        self.check()?;
        self.running.keys().for_each(|pod| self.world.api.delete_object(PODS, "ns", pod));
        self.world.api.delete_object(SECRETS, "ns", TOKEN);
        for _ in 0..2 {
            self.world.pass_collecting(seconds(HOUR)).await;
        }

        let left = Vec::from_iter(self.tokens.live().into_iter().filter(|it| self.delivered.contains(it)));
        let states = self.world.api.all(STATES);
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
        run.play().await.map(|()| run.holds)
    })
}

mod slow {
    use super::*;

    #[test]
    fn without_annotations_no_process_loses_its_value_and_every_token_ends() {
        let first = env_number("COFFER_SEED", 0);
        let seeds = first..first + env_number("COFFER_SEEDS", 4);
        let holds =
            seeds.map(|seed| run(seed, None).unwrap_or_else(|why| panic!("COFFER_SEED={seed}: {why}")));
        assert!(0 < holds.sum::<u64>(), "no run has held a token");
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

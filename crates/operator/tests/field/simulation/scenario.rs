//! One run: random steps with faults, a calm period, and the removal of everything.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coffer_providers::contract::Address;
use coffer_sim::random::SeededRandom;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use super::faults::{Link, Mistake, Weather};
use super::outside::{Cell, ELSEWHERE, MARKED, Outside, Services};
use crate::generators::STATES;
use crate::world::{
    ES, Operator, SECRETS, STORES, World, data, encode, external_secret, generated, ready, seconds, with,
};

const PUSHES: &str = "pushsecrets";
const STEPS: usize = 24;
/// Each store with its backend. Two lead to the same one.
const BACKENDS: [(&str, &str); 4] = [("a", "plain"), ("twin", "plain"), ("b", "other"), ("m", MARKED)];
/// Longer than the longest backoff.
const CALM: u64 = 450;

#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) kills: u64,
    pub(super) revoked: u64,
    pub(super) deleted: u64,
}

impl Counts {
    pub(super) fn add(&mut self, other: &Self) {
        self.kills += other.kills;
        self.revoked += other.revoked;
        self.deleted += other.deleted;
    }
}

struct Run {
    world: World,
    random: SeededRandom,
    services: Services,
    operator: Option<Operator>,
    kills: u64,
    lags: bool,
    /// Whether only its record protects the password, because the check of takeovers is turned off.
    adopts: bool,
    /// The Secrets of people, which nothing may change.
    foreign: Vec<Json>,
    /// The first password of each Secret, by UID.
    passwords: BTreeMap<String, String>,
    /// How many tokens had been issued at the last check.
    issued: usize,
    /// The addresses for which a PushSecret that writes once has had the creator's receipt.
    created_once: BTreeSet<Address>,
    /// Those among them that another PushSecret has overwritten. They may stay, because the first cannot tell that
    /// write from a person's, and the second has not created them.
    taken_over: BTreeSet<Address>,
    history: Vec<String>,
}

pub(super) async fn run(seed: u64, mistake: Option<Mistake>) -> Result<Counts, String> {
    let mut run = Run::new(seed, mistake);
    let result = run.play().await;
    result.map_err(|violation| {
        let events = ["push-0", "push-1", "minted"].map(|name| run.world.events(name)).concat();
        format!("{violation}\nafter: {}\nevents of the PushSecrets:\n{events}", run.history.join("\n  "))
    })?;
    let outside = run.services.outside.lock();
    Ok(Counts { kills: run.kills, revoked: outside.revoked, deleted: outside.deleted })
}

impl Run {
    fn new(seed: u64, mistake: Option<Mistake>) -> Self {
        let (mut world, mut outside) = (World::new(), Outside::default());
        world.options.generator_gc_grace_period = seconds(10);
        world.api.track_fields();
        world.api.put("tokens", "ns", "t", json!({"spec": {}}));
        world.api.put("passwords", "ns", "p", json!({"spec": {"length": 24}}));
        world.api.put(SECRETS, "ns", "source", json!({"data": {"value": encode("first")}}));
        world.api.put(SECRETS, "ns", "theirs", json!({"data": {"password": encode("by hand")}}));
        for (name, backend) in BACKENDS {
            world.api.put(STORES, "ns", name, json!({"spec": {"provider": {backend: {"name": name}}}}));
            for (key, part) in [("theirs", ""), (ELSEWHERE, ""), ("shared", "theirs")] {
                let cell = Cell { value: "by hand".to_owned(), foreign: true, ..Cell::default() };
                outside.cells.insert(Address::new(backend, key, part), cell);
            }
        }
        let link =
            Link { process: 0, weather: Arc::default(), random: Arc::new(SeededRandom::new(!seed)), mistake };
        Self {
            services: Services {
                link,
                outside: Arc::new(Mutex::new(outside)),
                api: world.api.clone(),
                backend: "",
            },
            foreign: world.api.get(SECRETS, "ns", "theirs").into_iter().collect(),
            world,
            random: SeededRandom::new(seed),
            operator: None,
            kills: 0,
            lags: false,
            adopts: seed.is_multiple_of(2),
            passwords: BTreeMap::new(),
            issued: 0,
            created_once: BTreeSet::new(),
            taken_over: BTreeSet::new(),
            history: Vec::new(),
        }
    }

    async fn play(&mut self) -> Result<(), String> {
        for _ in 0..STEPS {
            self.change_weather().await;
            self.change_objects();
            self.pass(self.pick(&[0, 0, 0, 1, 3, 20, 65])).await?;
        }
        self.calm().await?;
        self.remove_everything().await
    }

    fn pick<T: Copy>(&self, choices: &[T]) -> T {
        choices[usize::try_from(self.random.below(choices.len() as u64)).unwrap()]
    }

    fn weather(&self, change: impl FnOnce(&mut Weather)) {
        change(&mut self.services.link.weather.lock());
    }

    async fn change_weather(&mut self) {
        let on = self.random.one_in(2);
        let what =
            self.pick(&["fuse", "fuse", "fuse", "reject", "flaky", "outage", "lag", "stop", "", "", "", ""]);
        match what {
            "fuse" => self.weather(|weather| weather.fuse = Some(self.random.below(14))),
            "reject" => self.weather(|weather| weather.rejects_secrets = on),
            "flaky" => self.weather(|weather| weather.flaky = on && self.random.one_in(2)),
            "outage" => self.weather(|weather| {
                weather.outage = on.then(|| self.pick(&["plain", "other", MARKED, "tokens"]))
            }),
            "stop" => self.stop().await,
            _ => {}
        }
        self.lags = what == "lag";
        self.world.api.delay_watches(self.lags);
        self.history.push(format!("{what} {on}"));
    }

    fn change_objects(&mut self) {
        let name =
            self.pick(&["once", "token", "typo", "push-0", "push-0", "push-1", "push-1", "minted", "source"]);
        let plural = if name.starts_with("push") || name == "minted" { PUSHES } else { ES };
        let api = &self.world.api;
        let current = api.get(plural, "ns", name);
        let what = match self.random.below(6) {
            _ if name == "source" => {
                api.edit(SECRETS, "ns", name, |secret| {
                    secret["data"]["value"] = encode(&self.history.len().to_string()).into()
                });
                "changed".to_owned()
            }
            0 if current.is_some() => {
                api.delete_object(plural, "ns", name);
                "deleted".to_owned()
            }
            1 if name != "typo" && api.get(SECRETS, "ns", name).is_some() => {
                api.edit(SECRETS, "ns", name, |secret| {
                    secret["data"]["added"] = encode(&self.history.len().to_string()).into()
                });
                "got a foreign key".to_owned()
            }
            _ if current
                .as_ref()
                .is_some_and(|object| object["metadata"]["deletionTimestamp"].is_string()) =>
            {
                "stays".to_owned()
            }
            _ => {
                let mut object = current.unwrap_or_default();
                object["spec"] = self.spec(name);
                if name == "once" && self.adopts {
                    object["metadata"]["annotations"]["coffer.dev/adopt"] = "true".into();
                }
                let shown = object["spec"].to_string();
                api.put(plural, "ns", name, object);
                shown
            }
        };
        self.history.push(format!("{name} {what}"));
    }

    fn spec(&self, name: &str) -> Json {
        let creation = self.pick(&["Owner", "Orphan", "CreateOrMerge"]);
        let object = match name {
            "once" => {
                let object = with(generated("Password", "p", "1m"), "refreshPolicy", json!("CreatedOnce"));
                with(object, "target", json!({"creationPolicy": creation}))
            }
            "token" => with(generated("Token", "t", "1m"), "target", json!({"creationPolicy": creation})),
            "typo" => {
                let target =
                    json!({"name": "theirs", "deletionPolicy": self.pick(&["Delete", "Merge", "Retain"])});
                with(external_secret("a", "5m", &["password=typo"]), "target", target)
            }
            _ => {
                let (selector, key) = match name {
                    "minted" => (
                        json!({"generatorRef": {"kind": "Token", "name": "t"}}),
                        self.pick(&["t0", "t0", "t0", "t1", "t1", "theirs", ELSEWHERE]),
                    ),
                    _ => (
                        json!({"secret": {"name": "source"}}),
                        self.pick(&["k0", "k0", "k0", "k1", "k1", "theirs", "shared", ELSEWHERE]),
                    ),
                };
                let property = if name == "minted" { "" } else { self.pick(&["", "", "p", "q"]) };
                let stores =
                    self.pick(&[&["a"][..], &["a"], &["twin"], &["b"], &["m"], &["a", "m"], &["twin", "b"]]);
                json!({"spec": {
                    "refreshInterval": "1m", "deletionPolicy": "Delete", "selector": selector,
                    "updatePolicy": self.pick(&["Replace", "Replace", "IfNotExists"]),
                    "secretStoreRefs": stores.iter().map(|name| json!({"name": name})).collect::<Json>(),
                    "data": [{"match": {"secretKey": "value", "remoteRef": {"remoteKey": key, "property": property}}}],
                }})
            }
        };
        object["spec"].clone()
    }

    /// The addresses in the specs of the PushSecrets that are not being deleted.
    fn wanted(&self) -> Vec<Address> {
        self.wanted_under(&["Replace", "IfNotExists"])
    }

    fn wanted_under(&self, policies: &[&str]) -> Vec<Address> {
        let mut pushes = self.world.api.all(PUSHES);
        pushes.retain(|object| policies.iter().any(|policy| object["spec"]["updatePolicy"] == *policy));
        let alive = pushes.iter().filter(|object| object["metadata"]["deletionTimestamp"].is_null());
        let addresses = alive.flat_map(|object| {
            let remote = &object["spec"]["data"][0]["match"]["remoteRef"];
            let stores = object["spec"]["secretStoreRefs"].as_array().unwrap();
            let backends =
                BACKENDS.iter().filter(|(name, _)| stores.iter().any(|store| store["name"] == *name));
            backends.map(|(_, backend)| {
                Address::new(
                    *backend,
                    remote["remoteKey"].as_str().unwrap(),
                    remote["property"].as_str().unwrap(),
                )
            })
        });
        addresses.collect()
    }

    /// The addresses that the status of a PushSecret still wants. It lags behind the spec while pushes fail.
    fn recorded(&self) -> Vec<Address> {
        self.receipts(|_| true, |record| record["stale"].is_null())
    }

    fn receipts(&self, of: fn(&Json) -> bool, applies: fn(&Json) -> bool) -> Vec<Address> {
        let members =
            |json: &Json| Vec::from_iter(json.as_object().into_iter().flatten().map(|it| it.1.clone()));
        let pushes = self.world.api.all(PUSHES);
        let stores =
            pushes.iter().filter(|it| of(it)).flat_map(|it| members(&it["status"]["syncedPushSecrets"]));
        let records = stores
            .flat_map(|store| members(&store))
            .flat_map(|entry| entry["metadata"]["coffer.dev/receipts"].as_array().unwrap().clone());
        records
            .filter(applies)
            .map(|record| serde_json::from_value(record["address"].clone()).unwrap())
            .collect()
    }

    fn note_shared_values(&self) {
        for address in self.wanted().into_iter().chain(self.recorded()).filter(|it| !it.part.is_empty()) {
            let whole = Address::new(&address.backend, &address.object, "");
            self.services.outside.lock().cells.entry(whole).and_modify(|cell| cell.shared = true);
        }
    }

    async fn start(&mut self) {
        let mut services = self.services.clone();
        self.weather(|weather| {
            (weather.process, weather.killed) = (weather.process + 1, false);
            services.link.process = weather.process;
        });
        self.world.options.generators.retain(|generator| generator.kind() != "Token");
        self.world.options.generators.push(Arc::new(services.clone()));
        let link = services.link.clone();
        let client = self.world.api.intercepted_client(
            "operator",
            Arc::new(move |method, place, body| link.request(method, place, body)),
        );
        let started = self.world.start("operator", |config| {
            config.client = client;
            config.providers = ["plain", "other", MARKED]
                .map(|backend| Arc::new(Services { backend, ..services.clone() }) as _)
                .into();
        });
        self.operator = Some(started.await);
    }

    /// SIGTERM, and SIGKILL after the grace period.
    async fn stop(&mut self) {
        let Some(operator) = self.operator.take() else { return };
        operator.terminate();
        self.world.pass(seconds(30)).await;
        operator.kill().await;
    }

    async fn pass(&mut self, time: u64) -> Result<(), String> {
        self.history.push(format!("{time} s"));
        self.services.outside.lock().wanted = if self.lags { Vec::new() } else { self.wanted() };
        let once = self.wanted_under(&["IfNotExists"]);
        self.services.outside.lock().wanted_once.extend(once.clone());
        let writes_once = |object: &Json| object["spec"]["updatePolicy"] == "IfNotExists";
        for address in self.receipts(writes_once, |_| true) {
            self.services.outside.lock().cells.entry(address).and_modify(|cell| cell.held_once = true);
        }
        for address in self.receipts(writes_once, |record| record["standing"] == "created") {
            self.created_once.insert(address.clone());
            self.services.outside.lock().cells.entry(address).and_modify(|cell| cell.seeded = true);
        }
        let adopted = self.receipts(|_| true, |record| record["standing"] == "adopted");
        self.taken_over.extend(adopted.into_iter().filter(|address| self.created_once.contains(address)));
        for time in [0, time] {
            if self.operator.is_none() {
                self.start().await;
            }
            self.note_shared_values();
            self.world.pass_collecting(seconds(time)).await;
            self.note_shared_values();
            crate::role::check(&self.world.api.take())?;
            if self.services.link.weather.lock().killed {
                self.operator.take().unwrap().kill().await;
                self.kills += 1;
                self.history.push("killed".to_owned());
            }
            self.check()?;
        }
        if !self.lags {
            self.services.outside.lock().wanted_once = once;
        }
        Ok(())
    }

    fn check(&mut self) -> Result<(), String> {
        let outside = &mut *self.services.outside.lock();
        let disturbed = std::mem::take(&mut self.services.link.weather.lock().disturbed);
        // A call and its record are two steps. Without a marker, nothing can show later who made the call.
        for address in std::mem::take(&mut outside.created) {
            if let Some(cell) = outside.cells.get_mut(&address) {
                cell.doubtful = disturbed && address.backend != MARKED;
            }
        }
        for address in std::mem::take(&mut outside.seeded) {
            outside.cells.entry(address).and_modify(|cell| cell.versioned = !disturbed);
        }
        let states = self.world.api.all(STATES);
        let issued = &outside.issued[std::mem::replace(&mut self.issued, outside.issued.len())..];
        let unrecorded =
            issued.iter().filter(|token| !states.iter().any(|state| state["spec"]["state"] == **token));
        outside.doubtful.extend(unrecorded.filter(|_| disturbed).cloned());
        if let Some(violation) = outside.violations.pop() {
            return Err(violation);
        }
        let secrets = self.world.api.all(SECRETS);
        if !self.foreign.iter().all(|secret| secrets.contains(secret)) {
            return Err("a foreign Secret changed".to_owned());
        }
        for secret in &secrets {
            let values = data(secret);
            if secret["metadata"]["name"] == "once" {
                let password = values.get("password").cloned().unwrap_or_default();
                if *self.passwords.entry(secret["metadata"]["uid"].to_string()).or_insert(password.clone())
                    != password
                {
                    return Err("a CreatedOnce password changed".to_owned());
                }
            }
            if let Some(token) =
                values.values().find(|value| value.starts_with("token-") && !outside.live.contains(*value))
            {
                return Err(format!("{token} was delivered after its revocation"));
            }
        }
        Ok(())
    }

    async fn calm(&mut self) -> Result<(), String> {
        self.weather(|weather| *weather = Weather { process: weather.process, ..Weather::default() });
        self.lags = false;
        self.world.api.delay_watches(false);
        self.history.push("calm".to_owned());
        // A change of the creation policy waits until a person removes the keys of others.
        for name in ["once", "token"].into_iter().filter(|name| self.world.secret(name).is_some()) {
            self.world.api.edit(SECRETS, "ns", name, |secret| {
                secret["data"].as_object_mut().unwrap().remove("added");
            });
        }
        for _ in 0..CALM / 30 {
            self.pass(30).await?;
            if self.unhealthy().is_none() {
                break;
            }
        }
        self.unhealthy().map_or(Ok(()), |object| Err(format!("an ExternalSecret did not recover: {object}")))
    }

    fn unhealthy(&self) -> Option<Json> {
        let mut objects = self.world.api.all(ES).into_iter();
        objects.find(|object| object["metadata"]["name"] != "typo" && ready(object) != "True SecretSynced")
    }

    async fn remove_everything(&mut self) -> Result<(), String> {
        self.history.push("everything is deleted".to_owned());
        for (plural, names) in [
            (ES, &["once", "token", "typo"][..]),
            (PUSHES, &["push-0", "push-1", "minted"]),
            (SECRETS, &["token"]),
        ] {
            names.iter().for_each(|name| self.world.api.delete_object(plural, "ns", name));
            self.pass(3).await?;
        }
        self.pass(CALM).await?;
        let outside = self.services.outside.lock();
        let states = self.world.api.all(STATES);
        let owner = |token: &str| {
            let state = states.iter().find(|state| state["spec"]["state"] == token)?;
            Some(&state["metadata"]["ownerReferences"][0]).filter(|owner| owner["kind"] == "PushSecret")
        };
        // A PushSecret does not record which of its tokens is where, so it keeps those that a value may be.
        let may_be_in = |cell: &Cell, token: &str| match cell.unproven {
            _ if cell.doubtful => cell.value.starts_with("token-"),
            Some(issued) => {
                owner(&cell.value) == owner(token) && outside.issued[..issued].iter().any(|it| it == token)
            }
            None => false,
        };
        let (kept, stuck): (Vec<_>, Vec<_>) = states.iter().cloned().partition(|state| {
            let token = state["spec"]["state"].as_str().unwrap_or_default();
            owner(token).is_some() && outside.cells.values().any(|cell| may_be_in(cell, token))
        });
        let objects = [self.world.api.all(ES), self.world.api.all(PUSHES), stuck].concat();
        let cells =
            outside.cells.iter().filter(|(address, _)| !self.taken_over.contains(address)).filter(
                |(_, cell)| !cell.foreign && !cell.doubtful && !cell.shared && cell.unproven.is_none(),
            );
        let tokens = outside
            .live
            .difference(&outside.doubtful)
            .filter(|token| !kept.iter().any(|state| state["spec"]["state"] == **token));
        let mut left = cells
            .map(|(address, cell)| format!("{address}, {cell:?},"))
            .chain(objects.iter().map(Json::to_string))
            .chain(tokens.cloned());
        left.next().map_or(Ok(()), |left| Err(format!("{left} was never cleaned up")))
    }
}

//! The random scenario of ExternalSecrets and PushSecrets: steps with faults, a recovery, and the removal of
//! everything.

use std::collections::BTreeMap;
use std::sync::Arc;

use coffer_model::hash;
use coffer_providers::contract::Address;
use coffer_sim::random::SeededRandom;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use super::faults::{CALL_LIMIT, Faults, Link, Mistake};
use super::manifests::{self, BACKENDS, PLACEHOLDER, Role, addresses, entries, name};
use super::outside::{ELSEWHERE, MARKED, Outside, Services, StoredValue, is_kept, purpose};
use crate::generators::STATES;
use crate::push_world::PUSHES;
use crate::world::{ES, Operator, SECRETS, STORES, World, data, encode, ready, seconds};
use coffer_sim::api::Fault;

const STEPS: usize = 32;
/// Exceeds the operator's longest backoff.
const RECOVERY_SECONDS: u64 = 450;
/// The value in the hand-made Secret `stopgap`, which the operator may replace only after it has copied it.
const STOPGAP: &str = "made during an outage";

/// What the runs have exercised. A test fails if there was too little of something.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) kills: u64,
    pub(super) revoked: u64,
    pub(super) deleted: u64,
    pub(super) displaced: u64,
}

impl Counts {
    pub(super) fn add(&mut self, other: &Self) {
        self.kills += other.kills;
        self.revoked += other.revoked;
        self.deleted += other.deleted;
        self.displaced += other.displaced;
    }
}

/// The state of one run.
struct Run {
    world: World,
    random: SeededRandom,
    services: Services,
    operator: Option<Operator>,
    kills: u64,
    /// Whether watch events are held back at present.
    lags: bool,
    /// The Secret `theirs`, which nothing may change.
    foreign: Option<Json>,
    /// The last password in the Secret `once`.
    password: Option<String>,
    /// How often that password may still change, because a person has forced a sync or deleted its
    /// ExternalSecret.
    triggers: u64,
    /// How many tokens had been issued at the last check.
    issued: usize,
    /// The steps so far, for the report of a violation. Its length also makes names and values unique.
    history: Vec<String>,
}

/// Plays the scenario of `seed`. The error describes the first violation, with the steps and events before it.
pub(super) async fn run(seed: u64, mistake: Option<Mistake>) -> Result<Counts, String> {
    let mut run = Run::new(seed, mistake);
    let result = run.play().await;
    result.map_err(|violation| {
        let events = run
            .world
            .api
            .all("events")
            .into_iter()
            .map(|event| format!("{} {}\n", event["involvedObject"]["name"], event["message"]));
        format!("{violation}\nafter: {}\nevents:\n{}", run.history.join("\n  "), String::from_iter(events))
    })?;

    let outside = run.services.outside.lock();
    Ok(Counts {
        kills: run.kills,
        revoked: outside.revoked,
        deleted: outside.deleted,
        displaced: outside.displaced,
    })
}

impl Run {
    fn new(seed: u64, mistake: Option<Mistake>) -> Self {
        let mut world = World::new();
        let mut outside = Outside::default();
        world.options.generator_gc_grace_period = seconds(10);
        world.api.track_fields();
        world.api.put("tokens", "ns", "g", json!({"spec": {}}));
        world.api.put("passwords", "ns", "g", json!({"spec": {"secretKeys": ["value"]}}));
        for (name, value) in [("source", "first"), ("theirs", "by hand"), ("stopgap", STOPGAP)] {
            world.api.put(SECRETS, "ns", name, json!({"data": {"value": encode(value)}}));
        }

        for (name, backend) in BACKENDS {
            world.api.put(STORES, "ns", name, json!({"spec": {"provider": {backend: {"name": name}}}}));
            for (key, part) in
                [("theirs", ""), ("taken", ""), ("config", ""), (ELSEWHERE, ""), ("shared", "theirs")]
            {
                let stored =
                    StoredValue { value: format!("{key} in {backend}"), foreign: true, doubtful: false };
                outside.stored_values.insert(Address::new(backend, key, part), stored);
            }
        }

        let link =
            Link { process: 0, faults: Arc::default(), random: Arc::new(SeededRandom::new(!seed)), mistake };
        Self {
            services: Services {
                link,
                outside: Arc::new(Mutex::new(outside)),
                api: world.api.clone(),
                backend: "",
            },
            foreign: world.api.get(SECRETS, "ns", "theirs"),
            world,
            random: SeededRandom::new(seed),
            operator: None,
            kills: 0,
            lags: false,
            password: None,
            triggers: 0,
            issued: 0,
            history: Vec::new(),
        }
    }

    async fn play(&mut self) -> Result<(), String> {
        for _ in 0..STEPS {
            self.draw_fault().await;
            match self.random.below(20) {
                0 => self.restore().await?,
                1 => self.imitate_eso().await?,
                2..=4 => self.change_values(),
                _ => self.change_object(),
            }
            self.pass(self.pick(&[0, 0, 0, 1, 3, 20, 65])).await?;
        }
        self.recover().await?;
        self.remove_everything().await
    }

    fn pick<T: Copy>(&self, choices: &[T]) -> T {
        super::pick(&self.random, choices)
    }

    /// Changes the active faults.
    fn faults(&self, change: impl FnOnce(&mut Faults)) {
        change(&mut self.services.link.faults.lock());
    }

    /// Starts or ends one random fault.
    async fn draw_fault(&mut self) {
        let on = self.random.one_in(2);
        let what =
            self.pick(&["kill", "kill", "kill", "reject", "flaky", "outage", "lag", "stop", "", "", "", ""]);
        match what {
            "kill" => self.faults(|faults| faults.calls_until_kill = Some(self.random.below(14))),
            "reject" => self.faults(|faults| faults.rejects_secrets = on),
            "flaky" => self.faults(|faults| faults.flaky = on && self.random.one_in(2)),
            "outage" => self.faults(|faults| {
                faults.outage = on.then(|| self.pick(&["plain", "other", MARKED, "tokens"]))
            }),
            "stop" => self.stop().await,
            _ => {}
        }

        self.lags = what == "lag";
        self.world.api.delay_watches(self.lags);
        self.history.push(format!("{what} {on}"));
    }

    /// Returns the objects of a resource that are not being deleted.
    fn living(&self, plural: &str) -> Vec<Json> {
        let mut objects = self.world.api.all(plural);
        objects.retain(|object| object["metadata"]["deletionTimestamp"].is_null());
        objects
    }

    fn find(&self, role: Role) -> Option<Json> {
        self.living(role.plural()).into_iter().find(|it| role.is_of(it))
    }

    /// Deletes, renames, forces, edits or creates the object of a random role.
    fn change_object(&mut self) {
        use Role::{First, Minted, Once, Reader, Second, Seeded, Token, Typo};
        let role = self
            .pick(&[Once, Once, Token, Reader, Typo, First, First, Second, Second, Minted, Seeded, Seeded]);
        let api = self.world.api.clone();
        let plural = role.plural();
        let step = self.history.len();
        let new_name = format!("{}-{step}", role.name());

        let what = match (self.find(role), self.random.below(7)) {
            (Some(old), 0) => {
                api.delete_object(plural, "ns", name(&old));
                self.triggers += u64::from(role == Once);
                "deleted".to_owned()
            }
            (Some(old), 1) => {
                api.put(
                    plural,
                    "ns",
                    &new_name,
                    json!({"metadata": {"annotations": old["metadata"]["annotations"]}, "spec": old["spec"]}),
                );
                api.delete_object(plural, "ns", name(&old));
                format!("renamed to {new_name}")
            }
            (Some(old), 2) => {
                api.edit(plural, "ns", name(&old), |it| {
                    it["metadata"]["annotations"]["force-sync"] = step.to_string().into()
                });
                self.triggers += u64::from(role == Once);
                self.services.outside.lock().requests += usize::from(role == Seeded);
                "forced".to_owned()
            }
            (old, _) => {
                let mut object = old.unwrap_or_else(|| json!({"metadata": {"name": new_name}}));
                object["spec"] = role.spec(&self.random);
                api.put(plural, "ns", name(&object), object.clone());
                object["spec"].to_string()
            }
        };
        self.history.push(format!("{} {what}", role.name()));
    }

    /// Imitates a person who changes the source, adds a key to a target, or edits the pushed values in a
    /// backend that has versions.
    fn change_values(&mut self) {
        let value = format!("edit {}", self.history.len());
        let (name, key) = self.pick(&[
            ("source", "value"),
            ("source", "value"),
            ("once", "added"),
            ("token", "added"),
            ("k0", ""),
        ]);

        if self.world.secret(name).is_some() {
            self.world.api.edit(SECRETS, "ns", name, |secret| secret["data"][key] = encode(&value).into());
        }
        for (at, stored) in &mut self.services.outside.lock().stored_values {
            if at.backend == "plain" && at.object == name {
                (stored.value, stored.foreign) = (value.clone(), true);
            }
        }
        self.history.push(format!("{name} changed"));
    }

    /// Deletes the objects that involve no tokens and restores them from a backup, which may lack their status
    /// and records.
    async fn restore(&mut self) -> Result<(), String> {
        self.recover().await?;
        self.stop().await;

        let api = &self.world.api;
        let has_status = self.random.one_in(2);
        let has_records = self.random.one_in(2);
        // Without its record, a Secret that was edited or has no ExternalSecret counts as made by hand.
        let needs_record =
            |data: BTreeMap<String, String>| data.contains_key("added") || self.find(Role::Once).is_none();
        let has_records = has_records || self.world.secret("once").is_some_and(needs_record);

        let secrets = api
            .all(SECRETS)
            .into_iter()
            .filter(|it| ["once", "once.generated", "source"].contains(&name(it)));
        let roles = [Role::Once, Role::First, Role::Second, Role::Seeded];
        let objects = roles.into_iter().filter_map(|role| Some((role.plural(), self.find(role)?)));

        for (plural, mut object) in secrets.map(|it| (SECRETS, it)).chain(objects) {
            api.edit(plural, "ns", name(&object), |it| it["metadata"]["finalizers"] = json!([]));
            api.delete_object(plural, "ns", name(&object));
            object["metadata"]["ownerReferences"].take();
            object.as_object_mut().unwrap().retain(|field, _| has_status || field != "status");
            if has_records || purpose(&object).is_none() {
                api.put(plural, "ns", name(&object), object.clone());
            }
        }
        self.history.push(format!("restored, status {has_status}, records {has_records}"));
        Ok(())
    }

    /// Stops the operator, and leaves what ESO would after running for a while: status entries without
    /// receipts, and a new password that Coffer's record does not have.
    async fn imitate_eso(&mut self) -> Result<(), String> {
        self.recover().await?;
        self.stop().await;
        let api = &self.world.api;

        for mut object in self.living(PUSHES) {
            // Skip the PushSecrets for which ESO would do more: it would delete what is stale, and take a
            // marked value for its own.
            let text = object.to_string();
            if ready(&object) == "True Synced" && !text.contains("\"stale\"") && !text.contains(ELSEWHERE) {
                entries(&mut object)
                    .for_each(|entry| drop(entry.as_object_mut().unwrap().remove("metadata")));
                api.put(PUSHES, "ns", name(&object), object.clone());
            }
        }

        if let (Some(owner), Some(old), Some(mut secret)) =
            (self.find(Role::Once), &self.password, api.get(SECRETS, "ns", "once"))
        {
            let new = format!("from-eso-{:06}", self.history.len());
            let values =
                Vec::from_iter(data(&secret).into_iter().map(|(key, value)| (key, value.replace(old, &new))));
            secret["data"] = values.iter().map(|(key, value)| (key, encode(value))).collect();
            let hash = hash::data_hash(&values.into_iter().map(|(key, value)| (key, value.into())).collect());
            secret["metadata"]["annotations"] = json!({coffer_model::annotations::HASH_ANNOTATION: hash});

            let manager = hash::field_manager(name(&owner)).replace('/', "%2F");
            let request =
                http::Request::put(format!("/api/v1/namespaces/ns/secrets/once?fieldManager={manager}"));
            api.client("eso").request_text(request.body(secret.to_string().into()).unwrap()).await.unwrap();
            self.password = Some(new);
        }
        self.history.push("a turn of ESO".to_owned());
        Ok(())
    }

    /// Starts a new operator process, whose calls all pass through the injected faults.
    async fn start(&mut self) {
        let mut services = self.services.clone();
        self.faults(|faults| {
            (faults.process, faults.killed) = (faults.process + 1, false);
            services.link.process = faults.process;
        });
        let service = |backend| Arc::new(Services { backend, ..services.clone() });
        let kind = |name| {
            let generator = service(name);
            coffer_providers::contract::GeneratorKind::new(name, move |_| Ok(generator.clone()))
        };
        self.world.options.generators = vec![kind("Token"), kind("Password")];

        let Services { link, outside, api, .. } = services.clone();
        let client = self.world.api.intercepted_client(
            "operator",
            Arc::new(move |method, location, body| {
                if location.plural == SECRETS && purpose(body).is_none() {
                    data(body).values().for_each(|value| outside.lock().deliver(&api, value));
                }

                link.faults.lock().calls += 1;
                if CALL_LIMIT < link.faults.lock().calls {
                    return Fault::Hang { applied: false };
                }
                link.request(method, location, body)
            }),
        );

        let started = self.world.start("operator", |config| {
            config.client = client;
            config.providers = vec![service("plain"), service("other"), service(MARKED)];
        });
        self.operator = Some(started.await);
    }

    /// Sends SIGTERM to the operator, and SIGKILL after the grace period.
    async fn stop(&mut self) {
        let Some(operator) = self.operator.take() else { return };
        operator.terminate();
        self.world.pass(seconds(30)).await;
        operator.kill().await;
    }

    /// Lets `time` seconds pass, and starts an operator whenever there is none. It checks the invariants once
    /// before the clock moves, and once after.
    async fn pass(&mut self, time: u64) -> Result<(), String> {
        self.history.push(format!("{time} s"));
        self.services.outside.lock().wanted =
            self.living(PUSHES).iter().filter(|_| !self.lags).flat_map(addresses).collect();

        for time in [0, time] {
            if self.operator.is_none() {
                self.start().await;
            }
            self.world.pass_collecting(seconds(time)).await;

            let requests = self.world.api.take_requests();
            if CALL_LIMIT < std::mem::take(&mut self.services.link.faults.lock().calls) {
                let last =
                    Vec::from_iter(requests.iter().rev().take(16).map(|it| (&it.method, &it.location.name)));
                return Err(format!("a loop of requests: {last:?}"));
            }
            crate::role::check(&requests)?;

            if self.services.link.faults.lock().killed {
                self.operator.take().unwrap().kill().await;
                self.kills += 1;
                self.history.push("killed".to_owned());
            }
            self.check()?;
        }
        Ok(())
    }

    /// Checks the invariants that must hold at any time.
    fn check(&mut self) -> Result<(), String> {
        let api = &self.world.api;
        let outside = &mut *self.services.outside.lock();
        let disturbed = std::mem::take(&mut self.services.link.faults.lock().disturbed);

        // A call and its record are two steps. Without a marker, nothing can show later who made the call.
        for address in std::mem::take(&mut outside.created) {
            let doubtful = disturbed && address.backend != MARKED;
            outside.stored_values.entry(address).and_modify(|stored| stored.doubtful = doubtful);
        }

        let states = api.all(STATES);
        let issued = &outside.issued[std::mem::replace(&mut self.issued, outside.issued.len())..];
        let unrecorded =
            issued.iter().filter(|token| !states.iter().any(|state| state["spec"]["state"] == **token));
        outside.doubtful.extend(unrecorded.filter(|_| disturbed).cloned());

        if let Some(violation) = outside.violations.pop() {
            return Err(violation);
        }

        let value = |name| self.world.secret(name).and_then(|mut it| it.remove("value"));
        if api.get(SECRETS, "ns", "theirs") != self.foreign {
            return Err("a missing source changed a foreign Secret".to_owned());
        }
        if value("stopgap").as_deref() != Some(STOPGAP) && !is_kept(api, "replaced", STOPGAP) {
            return Err("a hand-made Secret was overwritten without a way back".to_owned());
        }

        if let Some(new) = value("once")
            && self.password.replace(new.clone()).is_some_and(|old| old != new)
        {
            self.triggers = self
                .triggers
                .checked_sub(1)
                .ok_or("the password in Secret once changed without a trigger")?;
        }

        let pushed = outside.stored_values.values().filter(|it| !it.doubtful).map(|it| it.value.clone());
        let revoked =
            pushed.chain(value("token")).find(|it| it.starts_with("token-") && !outside.live.contains(it));
        revoked.map_or(Ok(()), |token| Err(format!("{token} was delivered after its revocation")))
    }

    /// Ends all faults, and waits until every manifest is applied.
    async fn recover(&mut self) -> Result<(), String> {
        self.faults(|faults| {
            *faults = Faults { process: faults.process, disturbed: faults.disturbed, ..Faults::default() }
        });
        self.lags = false;
        self.world.api.delay_watches(false);
        self.history.push("calm".to_owned());

        for _ in 0..2 * RECOVERY_SECONDS / 30 {
            self.pass(30).await?;
            if self.check_applied().is_ok() {
                break;
            }
        }
        self.check_applied()
    }

    /// Checks that every valid manifest without a rival is Ready, and that its destinations have its values
    /// (invariant 1).
    fn check_applied(&self) -> Result<(), String> {
        for object in self.living(ES).iter().filter(|it| !Role::Typo.is_of(it)) {
            self.check_external_secret(object)?;
        }

        let pushes = self.living(PUSHES);
        for object in pushes.iter().filter(|it| !self.may_be_held(it, &pushes)) {
            self.check_push_secret(object)?;
        }
        Ok(())
    }

    /// Checks that an ExternalSecret is Ready, and that its target has a value and the rendered template.
    fn check_external_secret(&self, object: &Json) -> Result<(), String> {
        let target = &object["spec"]["target"];
        let mut found = self.world.secret(target["name"].as_str().unwrap()).unwrap_or_default();
        let value = found.remove("value").filter(|it| it != STOPGAP);

        // Under `CreatedOnce`, the target does not follow an edit of the template.
        let follows_edits = object["spec"]["refreshPolicy"] != "CreatedOnce";
        let url_template = target["template"]["data"]["url"].as_str().filter(|_| follows_edits);
        let is_rendered = value.is_some_and(|value| {
            url_template.is_none_or(|url| found.remove("url") == Some(url.replace(PLACEHOLDER, &value)))
        });

        if ready(object) != "True SecretSynced" || !is_rendered {
            return Err(format!("an ExternalSecret was not applied: {object}"));
        }
        Ok(())
    }

    /// Returns whether the operator has a valid reason not to apply `object`, which is one of `pushes`.
    fn may_be_held(&self, object: &Json, pushes: &[Json]) -> bool {
        let others = Vec::from_iter(pushes.iter().filter(|other| name(other) != name(object)));

        // A rival whose edit is held still has its earlier address, so only the condition shows it.
        let conditions = object["status"]["conditions"].to_string();
        let has_rival = others.iter().any(|other| conditions.contains(name(other)));

        // A new token would not match one that `IfNotExists` has found (invariant 4).
        let would_mix_tokens = Role::Minted.is_of(object)
            && object["spec"]["updatePolicy"] == "IfNotExists"
            && object.to_string().contains("needs a generated value");

        let outside = self.services.outside.lock();
        let claimed = Vec::from_iter(others.into_iter().flat_map(addresses));
        let is_taken = |at: &Address| outside.is_unmarked(at) || claimed.iter().any(|it| it.overlaps(at));

        has_rival || would_mix_tokens || addresses(object).iter().any(is_taken)
    }

    /// Checks that a PushSecret is Ready for its current generation, and that each of its addresses has a value.
    fn check_push_secret(&self, object: &Json) -> Result<(), String> {
        let version = object["status"]["syncedResourceVersion"].as_str().unwrap_or_default();
        let is_current = version.starts_with(&format!("{}-", object["metadata"]["generation"]));
        if ready(object) != "True Synced" || !is_current {
            return Err(format!("a PushSecret was not applied: {object}"));
        }

        // Only a PushSecret that follows the Secret `source` has a value that can be predicted.
        let spec = &object["spec"];
        let follows_source = spec["updatePolicy"] == "Replace" && spec["selector"]["secret"].is_object();
        let template = spec["template"]["data"]["value"].as_str().unwrap_or(PLACEHOLDER);
        let expected = template.replace(PLACEHOLDER, &self.world.secret("source").unwrap()["value"]);

        let outside = self.services.outside.lock();
        let has_value = |at: &Address| {
            outside
                .stored_values
                .iter()
                .any(|(other, stored)| other.overlaps(at) && (!follows_source || stored.value == expected))
        };
        match addresses(object).iter().find(|at| !has_value(at)) {
            Some(at) => Err(format!("{at} lacks the value of its source: {object}")),
            None => Ok(()),
        }
    }

    /// Deletes all ExternalSecrets and PushSecrets, and checks that the operator cleans up after them. Values
    /// and tokens whose record a fault may have prevented can stay.
    async fn remove_everything(&mut self) -> Result<(), String> {
        let api = self.world.api.clone();
        api.put(
            PUSHES,
            "ns",
            "last",
            manifests::push(&self.random, json!({"secret": {"name": "source"}}), &["last"], ""),
        );
        self.pass(3).await?;

        // Collect the addresses that must be emptied: each was created by the only PushSecret that wants it.
        let mut due = addresses(&api.get(PUSHES, "ns", "last").unwrap());
        let pushes = self.living(PUSHES);
        for object in pushes.iter().filter(|object| {
            ready(object) == "True Synced"
                && object["spec"]["updatePolicy"] == "Replace"
                && !Role::Seeded.is_of(object)
        }) {
            let is_created = entries(&mut object.clone())
                .all(|entry| entry["metadata"]["coffer.dev/receipts"][0]["standing"] == "created");
            let is_alone =
                |at: &Address| pushes.iter().flat_map(addresses).filter(|it| it.overlaps(at)).count() == 1;
            due.extend(addresses(object).into_iter().filter(|at| is_created && is_alone(at)));
        }

        // A periodic push renews the receipts.
        self.pass(65).await?;

        self.history.push("everything is deleted".to_owned());
        for plural in [ES, PUSHES] {
            api.all(plural).iter().for_each(|it| api.delete_object(plural, "ns", name(it)));
            self.pass(3).await?;
        }
        api.delete_object(SECRETS, "ns", "token");
        self.pass(RECOVERY_SECONDS).await?;

        let outside = self.services.outside.lock();
        // A PushSecret that leaves a value keeps the tokens that it may be.
        let (kept, stuck): (Vec<_>, Vec<_>) = api
            .all(STATES)
            .into_iter()
            .partition(|state| state["metadata"]["annotations"]["coffer.dev/left-in-store"] == "true");
        let objects = [api.all(ES), api.all(PUSHES), stuck].concat();
        let tokens = outside
            .live
            .difference(&outside.doubtful)
            .filter(|token| !kept.iter().any(|state| state["spec"]["state"] == **token));
        let stored_values =
            due.iter().filter(|at| outside.stored_values.contains_key(at)).map(Address::to_string);
        let mut left = stored_values.chain(objects.iter().map(Json::to_string)).chain(tokens.cloned());
        left.next().map_or(Ok(()), |left| Err(format!("{left} was never cleaned up")))
    }
}

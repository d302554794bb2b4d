//! The fixture of the rotation tests: one ExternalSecret, its operator, and what a person can do to them.
//!
//! - The *target* is the Secret that the ExternalSecret writes.
//! - The *companion* is the Secret in which the operator keeps the record of the rotation, and earlier values.
//! - A *holder* is a pod, a copy or a program that still has a credential.
//! - "The annotation" is `coffer.dev/retire`, which makes the operator revoke a credential once it has no
//!   holder.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use coffer_lang::label_selector::LabelSelector;
use coffer_model::annotations::credentials::{self, Credentials};
use coffer_model::annotations::rotation::{RECORD, RETIRE, REVOKE, Rotation, UNDO, WHEN_UNUSED};
use coffer_operator::holders::Rotations;
use coffer_operator::rotation_requests::{NotRevocable, Scope};
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::metrics::Registry;
use coffer_sim::random::SeededRandom;
use coffer_trace::gather::PassThread;
use coffer_trace::holders::HolderSearch;
use coffer_types::time::Clock as _;
use parking_lot::MutexGuard;
use serde_json::{Value as Json, json};

use super::account::Account;
use super::outside::{Mistake, Outside, SEARCH, Services, Workload};
use crate::generators::STATES;
use crate::simulation::faults::{Faults, Link};
use crate::world::{ES, Operator, SECRETS, World, generated, ready, remote_key, seconds};

/// The name of the ExternalSecret, of its target, and of its Rotation.
pub(crate) const NAME: &str = "db";
pub(crate) const COMPANION: &str = "db.previous";

/// A cluster with the ExternalSecret [`NAME`], the server that issues its credentials, and their holders.
pub(crate) struct Site {
    pub(crate) world: World,
    pub(crate) services: Services,
    /// The metrics of the latest operator process.
    pub(crate) metrics: Arc<Registry>,
    pub(crate) operator: Option<Operator>,
    /// If set, operators that start later rotate in the namespaces that match it, instead of those of a list.
    pub(crate) namespace_selector: Option<&'static str>,
    /// The last `force-sync` value. Each request increments it.
    pub(crate) requests: u64,
    /// Whether operators that start later isolate the namespace. Otherwise, they also accept values that are too short
    /// to search for, as most in these tests are.
    pub(crate) is_isolated: bool,
}

/// The lock of an [`Outside`]. The cluster shows its changes when it is dropped.
pub(crate) struct OutsideGuard<'a>(MutexGuard<'a, Outside>, &'a Services);

impl Deref for OutsideGuard<'_> {
    type Target = Outside;

    fn deref(&self) -> &Outside {
        &self.0
    }
}

impl DerefMut for OutsideGuard<'_> {
    fn deref_mut(&mut self) -> &mut Outside {
        &mut self.0
    }
}

impl Drop for OutsideGuard<'_> {
    fn drop(&mut self) {
        self.1.publish(&mut self.0);
    }
}

/// Builds an ExternalSecret that gets a lease from the simulated server at this interval.
pub(crate) fn leased(interval: &str) -> Json {
    generated("Token", "t", interval)
}

/// Adds a generated password to the sources of an ExternalSecret.
pub(crate) fn with_password(mut object: Json) -> Json {
    let entry = json!({"sourceRef": {"generatorRef": {"kind": "Password", "name": "p"}}});
    object["spec"]["dataFrom"].as_array_mut().unwrap().push(entry);
    object
}

/// Adds the annotation that makes the operator retire an ExternalSecret's credentials when they are unused.
pub(crate) fn rotated(mut object: Json) -> Json {
    object["metadata"]["annotations"][RETIRE] = WHEN_UNUSED.into();
    object
}

impl Site {
    /// Creates a site without an operator or workloads. `lifetime` has the seconds that an issue or a renewal
    /// grants, and the maximum lifetime of a lease. `seed` determines the random faults.
    pub(crate) fn new(object: Json, lifetime: (u64, u64), seed: u64, mistake: Option<Mistake>) -> Self {
        let world = World::searchable();
        world.api.put("tokens", "ns", "t", json!({"spec": {}}));
        world.api.put("passwords", "ns", "p", json!({"spec": {"length": 24, "symbols": 0}}));
        world.api.put(ES, "ns", NAME, object);

        let random = Arc::new(SeededRandom::new(!seed));
        let services = Services {
            link: Link { process: 0, faults: Arc::default(), random, mistake: None },
            outside: Arc::default(),
            api: world.api.clone(),
            clock: world.clock.clone(),
            mistake,
        };
        services.outside.lock().lifetime = (seconds(lifetime.0), seconds(lifetime.1));
        Self {
            world,
            services,
            metrics: Arc::default(),
            operator: None,
            namespace_selector: None,
            requests: 0,
            is_isolated: false,
        }
    }

    /// Locks the state of the server and the holders. The guard must be dropped before the operator runs.
    pub(crate) fn outside(&self) -> OutsideGuard<'_> {
        let mut outside = self.services.outside.lock();
        self.services.prepare_for(&mut outside, false);
        OutsideGuard(outside, &self.services)
    }

    /// Locks the injected faults. The guard must be dropped before the operator runs.
    pub(crate) fn faults(&self) -> MutexGuard<'_, Faults> {
        self.services.link.faults.lock()
    }

    /// Starts a new operator process, after killing the one that runs.
    pub(crate) async fn start(&mut self) {
        if let Some(operator) = self.operator.take() {
            operator.kill().await;
        }

        let mut services = self.services.clone();
        services.link.process = self.faults().process + 1;
        self.faults().process = services.link.process;
        self.faults().killed = false;

        let mut rotations = Rotations::new(self.search(services.clone()));
        if services.mistake == Some(Mistake::SkipsSettling) {
            rotations.settling_time = seconds(0);
        }
        if let Some(selector) = self.namespace_selector {
            rotations.namespaces.clear();
            rotations.namespace_selector = Some(LabelSelector::parse(selector).unwrap());
        }
        self.world.options.rotations = Some(rotations);

        self.world.options.generators.retain(|generator| generator.name != services.kind().name);
        let has_one_password = self.outside().only_password.is_some();
        self.world.options.generators.push(match has_one_password {
            true => Account(services.clone()).kind(),
            false => services.kind(),
        });

        let interceptor =
            Arc::new(move |method: &_, location: &_, body: &mut _| services.request(method, location, body));
        let client = self.world.api.intercepted_client("operator", interceptor);
        self.metrics = Arc::default();
        let started = self
            .world
            .start("operator", |config| (config.client, config.metrics) = (client, self.metrics.clone()));
        self.operator = Some(started.await);
    }

    /// The search of the operator process that reaches these `services`.
    fn search(&self, services: Services) -> HolderSearch {
        let script = Arc::new(move |request: &_, _: &mut _| services.search_request(request));
        let client = self.world.api.scripted_client(SEARCH, script);
        let mut search = HolderSearch::on(PassThread::Shared, client, Arc::new(self.world.clock.clone()));
        search.request.probation = seconds(0);
        match self.is_isolated {
            true => search.trusted_namespaces = std::iter::empty().collect(),
            false => search.acknowledged.push("Key/*".parse().unwrap()),
        }
        search
    }

    /// Adds workloads that run with the value of the target. They start in the next second, because a pod from the
    /// second of a write may be older than that.
    pub(crate) fn deploy(&self, count: usize) {
        self.world.clock.advance(seconds(1));
        let new = || Workload { running: self.services.delivered(), ..Workload::default() };
        self.outside().workloads.extend(std::iter::repeat_with(new).take(count));
    }

    /// Sets an annotation of the ExternalSecret, or removes it if `value` is null.
    pub(crate) fn annotate(&self, name: &str, value: Json) {
        self.world.api.edit(ES, "ns", NAME, |object| {
            let annotations = &mut object["metadata"]["annotations"];
            annotations[name] = value;
            annotations.as_object_mut().unwrap().retain(|_, value| !value.is_null());
        });
    }

    /// Requests a refresh. With `revoked`, a comma-separated list of GeneratorStates, the request is an
    /// emergency.
    fn request(&mut self, revoked: Option<String>) {
        self.requests += 1;
        self.world.api.edit(ES, "ns", NAME, |object| {
            let annotations = &mut object["metadata"]["annotations"];
            annotations["force-sync"] = self.requests.to_string().into();
            match revoked {
                Some(names) => annotations[REVOKE] = names.into(),
                None => drop(annotations.as_object_mut().unwrap().remove(REVOKE)),
            }
        });
    }

    /// Requests a rotation, as `coffer rotate` does.
    pub(crate) fn rotate(&mut self) {
        self.request(None);
    }

    /// Requests an emergency rotation, which revokes the target's credentials even if they have holders.
    pub(crate) fn emergency(&mut self) {
        self.outside().leaked.extend(self.services.delivered());
        self.request(Some(Vec::from_iter(self.credentials_in_target().states()).join(",")));
    }

    /// Returns what `coffer rotate --emergency` would revoke, or why it would reject the request.
    pub(crate) fn emergency_scope(&self) -> Result<Scope, NotRevocable> {
        let owner = ExternalSecret::parse(&self.world.api.get(ES, "ns", NAME).unwrap()).unwrap();
        let states = self.world.api.all(STATES).into_iter().map(|it| serde_json::from_value(it).unwrap());
        Scope::of_emergency(
            &owner,
            &self.credentials_in_target(),
            Some(&self.record()),
            &Vec::from_iter(states),
        )
    }

    /// Returns the credentials that the target's annotation lists.
    fn credentials_in_target(&self) -> Credentials {
        let target = self.world.api.get(SECRETS, "ns", NAME).unwrap_or_default();
        let record = target["metadata"]["annotations"][credentials::annotation(NAME)].as_str();
        record.map(|it| serde_json::from_str(it).unwrap()).unwrap_or_default()
    }

    /// Requests that the values of an earlier generation are restored.
    pub(crate) fn undo(&self, generation: u64) {
        self.world.api.edit(SECRETS, "ns", COMPANION, |companion| {
            companion["metadata"]["annotations"][UNDO] = generation.to_string().into();
        });
    }

    /// Returns the rotation record in the companion, or the default record if there is none.
    pub(crate) fn record(&self) -> Rotation {
        let companion = self.world.api.get(SECRETS, "ns", COMPANION).unwrap_or_default();
        let text = companion["metadata"]["annotations"][RECORD].as_str();
        text.map(|text| serde_json::from_str(text).unwrap()).unwrap_or_default()
    }

    /// Formats the Rotation's true condition as `TYPE REASON`, such as `Ready Rotated`. It is "" without a
    /// Rotation.
    pub(crate) fn condition(&self) -> String {
        let rotation = self.world.api.get("rotations", "ns", NAME).unwrap_or_default();
        let mut conditions = rotation["status"]["conditions"].as_array().into_iter().flatten();
        let holding = conditions.find(|it| it["status"] == "True");
        holding.map(|it| format!("{} {}", it["type"], it["reason"]).replace('"', "")).unwrap_or_default()
    }

    /// Edits the ExternalSecret so that it reads its token from a store, which has `value`.
    pub(crate) fn read_from_store(&self, value: &str) {
        self.world.store("store", json!({}));
        self.world.remote.set("token", value);
        let from_store = crate::world::external_secret("store", "24h", &[remote_key("token")]);
        self.world.api.edit(ES, "ns", NAME, |it| it["spec"] = from_store["spec"].clone());
    }

    /// Returns the numbers of the leases that are valid now.
    pub(crate) fn live(&self) -> Vec<usize> {
        self.outside().live(self.world.clock.monotonic())
    }

    /// Formats the ExternalSecret's Ready condition as `STATUS REASON`.
    pub(crate) fn ready(&self) -> String {
        ready(&self.world.api.get(ES, "ns", NAME).unwrap())
    }

    /// Returns the message of the ExternalSecret's Ready condition, as a quoted JSON string.
    pub(crate) fn message(&self) -> String {
        self.world.api.get(ES, "ns", NAME).unwrap()["status"]["conditions"][0]["message"].to_string()
    }
}

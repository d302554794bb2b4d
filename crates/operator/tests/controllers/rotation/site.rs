//! One ExternalSecret with its operator, and what a person does to it.

use std::sync::Arc;

use coffer_lang::label_selector::LabelSelector;
use coffer_model::annotations::credentials::{self, Credentials};
use coffer_model::annotations::rotation::{RECORD, RETIRE, REVOKE, Rotation, UNDO, WHEN_UNUSED};
use coffer_operator::holders::Rotations;
use coffer_operator::rotation_requests::{NotRevocable, Scope};
use coffer_providers::contract::Generator;
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::metrics::Registry;
use coffer_sim::random::SeededRandom;
use coffer_types::time::Clock as _;
use parking_lot::MutexGuard;
use serde_json::{Value as Json, json};

use super::outside::{Mistake, Outside, Services, Workload};
use crate::generators::STATES;
use crate::simulation::faults::{Link, Weather};
use crate::world::{ES, Operator, SECRETS, World, generated, ready, seconds};

pub(crate) const NAME: &str = "db";
pub(crate) const COMPANION: &str = "db.previous";

pub(crate) struct Site {
    pub(crate) world: World,
    pub(crate) services: Services,
    pub(crate) metrics: Arc<Registry>,
    pub(crate) operator: Option<Operator>,
    /// Takes the place of the list of namespaces.
    pub(crate) namespace_selector: Option<&'static str>,
    pub(crate) requests: u64,
}

/// An ExternalSecret with a lease.
pub(crate) fn leased(interval: &str) -> Json {
    generated("Token", "t", interval)
}

pub(crate) fn with_password(mut object: Json) -> Json {
    let entry = json!({"sourceRef": {"generatorRef": {"kind": "Password", "name": "p"}}});
    object["spec"]["dataFrom"].as_array_mut().unwrap().push(entry);
    object
}

pub(crate) fn rotated(mut object: Json) -> Json {
    object["metadata"]["annotations"][RETIRE] = WHEN_UNUSED.into();
    object
}

impl Site {
    /// No operator runs yet. `lifetime` has the seconds that a renewal grants, and the maximum.
    pub(crate) fn new(object: Json, lifetime: (u64, u64), seed: u64, mistake: Option<Mistake>) -> Self {
        let world = World::new();
        world.api.track_fields();
        world.api.put("tokens", "ns", "t", json!({"spec": {}}));
        world.api.put("passwords", "ns", "p", json!({"spec": {"length": 24, "symbols": 0}}));
        world.api.put(ES, "ns", NAME, object);
        let random = Arc::new(SeededRandom::new(!seed));
        let services = Services {
            link: Link { process: 0, weather: Arc::default(), random, mistake: None },
            outside: Arc::default(),
            api: world.api.clone(),
            clock: world.clock.clone(),
            mistake,
            inquiry: None,
        };
        services.outside.lock().lifetime = (seconds(lifetime.0), seconds(lifetime.1));
        Self {
            world,
            services,
            metrics: Arc::default(),
            operator: None,
            namespace_selector: None,
            requests: 0,
        }
    }

    pub(crate) fn outside(&self) -> MutexGuard<'_, Outside> {
        self.services.outside.lock()
    }

    pub(crate) fn weather(&self) -> MutexGuard<'_, Weather> {
        self.services.link.weather.lock()
    }

    /// Kills the operator that runs, and starts another.
    pub(crate) async fn start(&mut self) {
        if let Some(operator) = self.operator.take() {
            operator.kill().await;
        }
        let mut services = self.services.clone();
        services.link.process = self.weather().process + 1;
        self.weather().process = services.link.process;
        self.weather().killed = false;
        let mut rotations = Rotations::new(Arc::new(services.clone()));
        if services.mistake == Some(Mistake::SkipsSettling) {
            rotations.settling_time = seconds(0);
        }
        if let Some(selector) = self.namespace_selector {
            rotations.namespaces.clear();
            rotations.namespace_selector = Some(LabelSelector::parse(selector).unwrap());
        }
        self.world.options.rotations = Some(rotations);
        self.world.options.generators.retain(|generator| generator.kind() != Generator::kind(&services));
        self.world.options.generators.push(Arc::new(services.clone()));
        let interceptor =
            Arc::new(move |method: &_, place: &_, body: &mut _| services.request(method, place, body));
        let client = self.world.api.intercepted_client("operator", interceptor);
        self.metrics = Arc::default();
        let started = self
            .world
            .start("operator", |config| (config.client, config.metrics) = (client, self.metrics.clone()));
        self.operator = Some(started.await);
    }

    /// Adds workloads that run with the value of the target.
    pub(crate) fn deploy(&self, count: usize) {
        let new = || Workload { running: self.services.delivered(), ..Workload::default() };
        self.outside().workloads.extend(std::iter::repeat_with(new).take(count));
    }

    pub(crate) fn annotate(&self, name: &str, value: Json) {
        self.world.api.edit(ES, "ns", NAME, |object| {
            let annotations = &mut object["metadata"]["annotations"];
            annotations[name] = value;
            annotations.as_object_mut().unwrap().retain(|_, value| !value.is_null());
        });
    }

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

    /// As `coffer rotate` does.
    pub(crate) fn rotate(&mut self) {
        self.request(None);
    }

    /// An emergency for the credentials that the target names.
    pub(crate) fn emergency(&mut self) {
        self.outside().leaked.extend(self.services.delivered());
        self.request(Some(Vec::from_iter(self.named().states()).join(",")));
    }

    /// What `coffer rotate --emergency` would request.
    pub(crate) fn emergency_scope(&self) -> Result<Scope, NotRevocable> {
        let owner = ExternalSecret::parse(&self.world.api.get(ES, "ns", NAME).unwrap()).unwrap();
        let states = self.world.api.all(STATES).into_iter().map(|it| serde_json::from_value(it).unwrap());
        Scope::of_emergency(&owner, &self.named(), Some(&self.record()), &Vec::from_iter(states))
    }

    fn named(&self) -> Credentials {
        let target = self.world.api.get(SECRETS, "ns", NAME).unwrap_or_default();
        let record = target["metadata"]["annotations"][credentials::annotation(NAME)].as_str();
        record.map(|it| serde_json::from_str(it).unwrap()).unwrap_or_default()
    }

    pub(crate) fn undo(&self, generation: u64) {
        self.world.api.edit(SECRETS, "ns", COMPANION, |companion| {
            companion["metadata"]["annotations"][UNDO] = generation.to_string().into();
        });
    }

    /// The default one if there is no companion.
    pub(crate) fn record(&self) -> Rotation {
        let companion = self.world.api.get(SECRETS, "ns", COMPANION).unwrap_or_default();
        let text = companion["metadata"]["annotations"][RECORD].as_str();
        text.map(|text| serde_json::from_str(text).unwrap()).unwrap_or_default()
    }

    /// The condition of the Rotation that holds and its reason, or "" without a Rotation.
    pub(crate) fn condition(&self) -> String {
        let rotation = self.world.api.get("rotations", "ns", NAME).unwrap_or_default();
        let mut conditions = rotation["status"]["conditions"].as_array().into_iter().flatten();
        let holding = conditions.find(|it| it["status"] == "True");
        holding.map(|it| format!("{} {}", it["type"], it["reason"]).replace('"', "")).unwrap_or_default()
    }

    /// Makes a store that has `value` the source.
    pub(crate) fn read_from_store(&self, value: &str) {
        self.world.store("store", json!({}));
        self.world.remote.set("token", value);
        let from_store = crate::world::external_secret("store", "24h", &["token=token"]);
        self.world.api.edit(ES, "ns", NAME, |it| it["spec"] = from_store["spec"].clone());
    }

    pub(crate) fn live(&self) -> Vec<usize> {
        self.outside().live(self.world.clock.monotonic())
    }

    pub(crate) fn ready(&self) -> String {
        ready(&self.world.api.get(ES, "ns", NAME).unwrap())
    }

    /// The message of the Ready condition.
    pub(crate) fn message(&self) -> String {
        self.world.api.get(ES, "ns", NAME).unwrap()["status"]["conditions"][0]["message"].to_string()
    }
}

//! A model of one site: a store, API servers with their agents, and the manager.

use std::time::Duration;

use coffer_keys::rotation::layout::{KeyId, Plan, Rule};
use coffer_keys::rotation::machine::{
    Bundle, Counts, Machine, Node, Policy, Request, State, Step, Strategy, View, Wait,
};
use coffer_keys::rotation::role::Role;
use coffer_keys::sync::pair::Keyring;
use coffer_types::time::Timestamp;

/// Objects with an even index are Secrets, and the others are ConfigMaps.
pub(super) const OBJECTS: usize = 6;
/// Objects below this index are replicated.
pub(super) const REPLICATED: usize = 4;
/// The longest time between encrypting a value and storing it, in seconds.
pub(super) const LONGEST_WRITE: u64 = 40;
const RESOURCES: [&str; 2] = ["secrets", "configmaps"];

/// A fault that the checks must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mistake {
    AgentReportsBeforeReload,
    ManagerOverlooksNode,
    AuditSkipsResource,
    NoPruneDelay,
    SyncComparesOnlyNames,
    SyncDropsHeldValue,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Value {
    pub(super) key: KeyId,
    pub(super) written_at: u64,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Server {
    /// The generation and rules on disk.
    pub(super) file: (u64, Vec<Rule>),
    pub(super) loaded: (u64, Vec<Rule>),
    /// The plan that the agent has read but not applied.
    pub(super) fetched: Option<Plan>,
    pub(super) frozen: bool,
}

impl Server {
    fn keys(&self, object: usize) -> &[KeyId] {
        static PLAINTEXT: [KeyId; 1] = [KeyId { prefix: String::new(), check_value: String::new() }];
        let rule =
            self.loaded.1.iter().find(|rule| rule.resources.iter().any(|name| name == RESOURCES[object % 2]));
        rule.map_or(&PLAINTEXT[..], |rule| &rule.keys)
    }
}

#[derive(Debug, Clone)]
pub(super) struct Site {
    name: &'static str,
    pub(super) role: Role,
    pub(super) policy: Policy,
    pub(super) state: State,
    pub(super) machine: Machine,
    pub(super) servers: Vec<Server>,
    pub(super) reports: Vec<Node>,
    pub(super) secrets: Vec<KeyId>,
    pub(super) bundles: Vec<Bundle>,
    pub(super) store: Vec<Value>,
    /// The changes that the replicator has not read yet.
    pub(super) changes: Vec<(usize, Value)>,
    in_flight: Vec<(u64, usize, Value)>,
    /// An object that a webhook does not let anybody write.
    pub(super) denied: Option<usize>,
    pub(super) peer: Option<Keyring>,
    pub(super) replicating: bool,
    request: Option<(String, Request)>,
    pub(super) seconds: u64,
    pub(super) wall_offset: i64,
    pub(super) generated: Vec<u64>,
    pub(super) mistake: Option<Mistake>,
}

impl Site {
    /// A site whose two servers encrypt only Secrets, with one AES-CBC key.
    pub(super) fn new(name: &'static str, role: Role, strategy: Strategy) -> Self {
        let adopted = KeyId { prefix: "k8s:enc:aescbc:v1:key1:".into(), check_value: "adopted".into() };
        let file = (0, vec![Rule { resources: vec!["secrets".into()], keys: vec![adopted] }]);
        let server = Server { file: file.clone(), loaded: file, ..Server::default() };
        Self {
            name,
            role,
            policy: Policy {
                strategy,
                lineage: "first".into(),
                resources: RESOURCES.map(String::from).to_vec(),
                interval: Duration::from_secs(168 * 3600),
                keep: 8,
                prune_delay: Duration::from_secs(LONGEST_WRITE),
                replace_kms: false,
                paused: false,
            },
            state: State::default(),
            machine: Machine::new(true, Duration::from_secs(10)),
            store: (0..OBJECTS)
                .map(|object| Value { key: server.keys(object)[0].clone(), written_at: 0 })
                .collect(),
            servers: vec![server; 2],
            reports: vec![Node::default(); 2],
            secrets: Vec::new(),
            bundles: Vec::new(),
            changes: Vec::new(),
            in_flight: Vec::new(),
            denied: None,
            peer: None,
            replicating: false,
            request: None,
            seconds: 0,
            wall_offset: 0,
            generated: Vec::new(),
            mistake: None,
        }
    }

    pub(super) fn request(&mut self, request: Request) {
        self.request = Some((format!("{}/{}", self.state.serial, self.seconds), request));
    }

    pub(super) fn crash_manager(&mut self) {
        self.machine = Machine::new(true, Duration::from_secs(10));
    }

    pub(super) fn pass(&mut self, seconds: u64) {
        self.seconds += seconds;
        while let Some(index) = self.in_flight.iter().position(|(due, ..)| *due <= self.seconds) {
            let (_, object, value) = self.in_flight.remove(index);
            self.commit(object, value);
        }
    }

    /// A server encrypts a value now, and the store receives it after `delay`.
    pub(super) fn write(&mut self, server: usize, object: usize, delay: u64) {
        let value = Value { key: self.servers[server].keys(object)[0].clone(), written_at: self.seconds };
        self.in_flight.push((self.seconds + delay, object, value));
        self.pass(0);
    }

    fn owns(&self, object: usize) -> bool {
        self.role == Role::Active || REPLICATED <= object
    }

    fn commit(&mut self, object: usize, value: Value) {
        if self.owns(object) && self.denied != Some(object) {
            self.changes.extend((object < REPLICATED).then(|| (object, value.clone())));
            self.store[object] = value;
        }
    }

    /// The agent applies the plan that it read last time, reports, and reads the plan again.
    pub(super) fn run_agent(&mut self, index: usize) {
        let server = &mut self.servers[index];
        if server.frozen {
            return;
        }
        if let Some(plan) = server.fetched.take() {
            server.file = (plan.generation, plan.apply(&server.file.1));
        }
        let generation = self.state.plan.generation;
        if server.file.0 != generation {
            server.fetched = Some(self.state.plan.clone());
        } else if self.reports[index].loaded != Some(generation) {
            let proven =
                server.loaded.0 == generation || self.mistake == Some(Mistake::AgentReportsBeforeReload);
            self.reports[index] = Node {
                name: index.to_string(),
                loaded: proven.then_some(generation),
                rules: server.file.1.clone(),
            };
        }
    }

    pub(super) fn reload(&mut self, index: usize) {
        let server = &mut self.servers[index];
        if !server.frozen && server.loaded.0 != server.file.0 {
            server.loaded = server.file.clone();
        }
    }

    /// One node catches up completely.
    pub(super) fn deploy(&mut self, index: usize) {
        self.run_agent(index);
        self.run_agent(index);
        self.reload(index);
        self.run_agent(index);
    }

    fn view<'a>(&'a self, orphans: &'a [KeyId]) -> View<'a> {
        let overlooked = usize::from(self.mistake == Some(Mistake::ManagerOverlooksNode));
        View {
            role: self.role,
            policy: &self.policy,
            state: &self.state,
            nodes: &self.reports[overlooked..],
            secrets: &self.secrets,
            orphans,
            bundles: &self.bundles,
            highest_seen: 0,
            peer: self.peer.as_ref(),
            replicating: self.replicating,
            request: self.request.as_ref().map(|(id, request)| (id.as_str(), *request)),
            now: Timestamp::from_second(1_800_000_000 + self.seconds.cast_signed() + self.wall_offset)
                .expect("a time"),
            monotonic: Duration::from_secs(self.seconds),
        }
    }

    /// The manager performs one step, or returns its reason for waiting.
    pub(super) fn step(&mut self) -> Option<Wait> {
        let derived = matches!(self.policy.strategy, Strategy::Deterministic(_));
        let is_orphan =
            |key: &&KeyId| derived && self.bundles.iter().all(|bundle| bundle.key.as_ref() != Ok(*key));
        let orphans: Vec<KeyId> = self.secrets.iter().filter(is_orphan).cloned().collect();
        let (mut machine, mut wait) = (std::mem::take(&mut self.machine), None);
        match machine.step(&self.view(&orphans)) {
            Step::Save(state, _) => self.state = *state,
            Step::Generate(revision) => {
                assert!(
                    self.role == Role::Active && !self.generated.contains(&revision),
                    "a second key_{revision}"
                );
                self.generated.push(revision);
                let key = KeyId::managed(revision, self.name.to_owned());
                if derived { self.publish(key) } else { self.secrets.push(key) }
            }
            Step::Derive(key) => self.secrets.push(key),
            Step::Republish(key) => self.publish(key),
            Step::Delete(key) => self.secrets.retain(|other| *other != key),
            Step::Migrate => {
                if let Some(result) = self.migrate_page() {
                    machine.migrated(&self.view(&[]), result);
                }
            }
            Step::Audit => machine.audited(&self.view(&[]), self.count()),
            Step::Wait(reason) => wait = Some(reason),
        }
        self.machine = machine;
        wait
    }

    pub(super) fn publish(&mut self, key: KeyId) {
        self.bundles.push(Bundle {
            revision: key.revision().expect("a revision"),
            key: Ok(key),
            approved: false,
        });
        self.bundles.sort_by_key(|bundle| bundle.revision);
    }

    fn migrate_page(&mut self) -> Option<Result<(), String>> {
        const PAGE: usize = 4;
        let is_stale = |object: &usize| {
            self.owns(*object) && self.store[*object].key != self.servers[1].keys(*object)[0]
        };
        let stale: Vec<usize> = (0..OBJECTS).filter(is_stale).collect();
        stale.iter().take(PAGE).for_each(|object| self.write(1, *object, 0));
        let denied = self.denied.filter(|object| stale.contains(object));
        (stale.len() <= PAGE).then(|| denied.map_or(Ok(()), |object| Err(format!("object {object}"))))
    }

    fn count(&self) -> Counts {
        let mut counts = Counts::new();
        let both = self.state.plan.resources.len() == 2 && self.mistake != Some(Mistake::AuditSkipsResource);
        for value in self.store.iter().step_by(if both { 1 } else { 2 }) {
            *counts.entry(value.key.prefix.clone()).or_default() += 1;
        }
        counts
    }

    pub(super) fn keyring(&self) -> Keyring {
        let plan = &self.state.plan;
        Keyring {
            resources: self.state.loaded_resources.clone(),
            keys: self.state.published_keys(&self.reports),
            write_prefix: plan.write.clone().unwrap_or_default().prefix,
            nodes_loaded: self
                .reports
                .iter()
                .map(|node| u32::from(node.loaded == Some(plan.generation)))
                .sum(),
            nodes_total: 2,
            ..Keyring::default()
        }
    }

    pub(super) fn encrypts(&self, object: usize) -> bool {
        self.state.loaded_resources.iter().any(|name| name == RESOURCES[object % 2])
    }

    /// The two safety properties.
    pub(super) fn check(&self) -> Result<(), String> {
        for (object, Value { key, .. }) in self.store.iter().enumerate() {
            if self.state.plan.remove.contains(key) && self.encrypts(object) {
                return Err(format!("pruned in use: {key} of object {object} on {}", self.name));
            }
            if !self.servers.iter().all(|server| server.keys(object).contains(key)) {
                return Err(format!("lacks a key: {key} of object {object} on {}", self.name));
            }
        }
        Ok(())
    }

    /// Ten seconds in which every part acts once.
    pub(super) fn round(&mut self) -> Result<Option<Wait>, String> {
        self.pass(10);
        (0..self.servers.len()).for_each(|index| self.deploy(index));
        let wait = self.step();
        self.check().map(|()| wait)
    }

    /// The keys for Secrets that the first server has loaded.
    pub(super) fn order(&self) -> String {
        self.servers[0].keys(0).iter().map(KeyId::to_string).collect::<Vec<_>>().join(" ")
    }
}

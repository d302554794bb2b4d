//! A model of one site: a store, its nodes, and a manager that makes the real decisions.

use std::collections::BTreeMap;
use std::time::Duration;

use coffer_keys::pair::Keyring;
use coffer_keys::rotation::agent::NodeStatus;
use coffer_keys::rotation::layout::KeyId;
use coffer_keys::rotation::machine::{
    Bundle, Counts, Event, Guard, Machine, Members, Node, Policy, Problem, Request, State, Step, Strategy,
    Usage, View, Wait,
};
use coffer_keys::rotation::role::Role;
use coffer_types::time::Timestamp;

use super::server::{File, Server};

/// Objects with an even index are Secrets, and the others are ConfigMaps.
pub(super) const OBJECTS: usize = 6;
/// Objects below this index are replicated.
pub(super) const REPLICATED: usize = 4;
/// The longest time between encrypting a value and storing it, in seconds.
pub(super) const LONGEST_WRITE: u64 = 40;
pub(super) const RESOURCES: [&str; 2] = ["secrets", "configmaps"];

/// A bug that a test plants in the model, to show that the checks would detect it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mistake {
    AgentReportsBeforeReload,
    ManagerOverlooksNode,
    AuditSkipsResource,
    NoPruneDelay,
    SyncComparesOnlyNames,
    SyncDropsHeldValue,
    AgentKeepsProof,
    AgentMissesRestart,
    AgentRemovesFromAnyFile,
    AgentHidesHistory,
    AgentFollowsRestore,
    ManagerAcceptsOldAnswer,
    ManagerIgnoresLeases,
    ManagerIgnoresRestore,
    AgentOmitsAdoptedKeys,
    ManagerIgnoresFailedCopy,
}

/// A stored value, of which the model keeps only its key and the time of its encryption.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Value {
    pub(super) key: KeyId,
    pub(super) written_at: u64,
}

#[derive(Debug, Clone)]
pub(super) struct Site {
    pub(super) name: &'static str,
    pub(super) role: Role,
    pub(super) policy: Policy,
    pub(super) state: State,
    pub(super) guard: Guard,
    pub(super) servers: Vec<Server>,
    /// Whether the servers, like those before Kubernetes 1.34, publish no hash of their file.
    pub(super) before_1_34: bool,
    /// Whether every agent reads the first server.
    pub(super) shared_address: bool,
    pub(super) reports: BTreeMap<usize, NodeStatus>,
    pub(super) challenge: String,
    /// Changes with each write of the manager. A report that was based on another version is rejected.
    pub(super) version: u64,
    /// The keys whose promotion the status records.
    pub(super) promoted: Vec<KeyId>,
    pub(super) secrets: Vec<KeyId>,
    pub(super) bundles: Vec<Bundle>,
    pub(super) store: Vec<Value>,
    /// The changes that the replicator has not read yet.
    pub(super) changes: Vec<(usize, Value)>,
    /// The writes that have not reached the store: the time of arrival, the object and the value.
    pub(super) in_flight: Vec<(u64, usize, Value)>,
    /// An object that a webhook does not let anybody write.
    pub(super) denied: Option<usize>,
    /// The time until which the servers throttle every list of Secrets.
    pub(super) throttled_until: u64,
    pub(super) peer: Option<Keyring>,
    pub(super) replicating: bool,
    pub(super) request: Option<(String, Request)>,
    /// The monotonic clock.
    pub(super) seconds: u64,
    /// The error of the wall clock, in seconds.
    pub(super) wall_offset: i64,
    /// The revisions for which this site has generated a key.
    pub(super) generated: Vec<u64>,
    /// The revision of a rotation whose bundle was deleted before its key was derived. It may be generated again.
    pub(super) unused_revision: Option<u64>,
    pub(super) mistake: Option<Mistake>,
    /// The administrator's copy of every key.
    pub(super) exported: Vec<KeyId>,
    /// The recipients of the agents. A modelled escrow lists the check values of its keys.
    pub(super) recipients: Vec<String>,
    /// The manager's copy of the escrows, if the reports are encrypted.
    pub(super) escrow_copy: Option<String>,
    /// Whether a person may have made values unreadable.
    pub(super) damaged: bool,
    /// Whether an operation has happened since the last challenge, so that the manager cannot know about it.
    pub(super) disturbed_since_challenge: bool,
    /// A safety property that an earlier action has violated.
    pub(super) violation: Option<String>,
}

impl Site {
    /// A site whose two servers encrypt only Secrets, with one AES-CBC key.
    pub(super) fn new(name: &'static str, role: Role, strategy: Strategy) -> Self {
        let servers: Vec<Server> = (0..2).map(|index| Server::boot(index, File::original(), 0)).collect();
        Self {
            name,
            role,
            policy: Policy {
                strategy,
                lineage: "first".into(),
                resources: RESOURCES.map(String::from).to_vec(),
                interval: Some(Duration::from_secs(168 * 3600)),
                keep: 8,
                prune_delay: Duration::from_secs(LONGEST_WRITE),
                replace_kms: false,
                paused: false,
            },
            state: State::default(),
            guard: Guard::new(Machine::new(true, Duration::from_secs(10))),
            store: (0..OBJECTS)
                .map(|object| Value { key: servers[0].keys(object)[0].clone(), written_at: 0 })
                .collect(),
            servers,
            before_1_34: false,
            shared_address: false,
            reports: BTreeMap::new(),
            challenge: String::new(),
            version: 0,
            promoted: Vec::new(),
            secrets: Vec::new(),
            bundles: Vec::new(),
            changes: Vec::new(),
            in_flight: Vec::new(),
            denied: None,
            throttled_until: 0,
            peer: None,
            replicating: false,
            request: None,
            seconds: 0,
            wall_offset: 0,
            generated: Vec::new(),
            unused_revision: None,
            mistake: None,
            exported: File::original().keys().cloned().collect(),
            recipients: Vec::new(),
            escrow_copy: None,
            damaged: false,
            disturbed_since_challenge: false,
            violation: None,
        }
    }

    pub(super) fn request(&mut self, request: Request) {
        let verb = match request {
            Request::Rotate => "rotate".to_owned(),
            Request::Emergency => "emergency".to_owned(),
            Request::Rollback(revision) => format!("rollback/{revision}"),
        };
        self.request = Some((format!("{verb}/{}/{}", self.state.serial, self.seconds), request));
    }

    pub(super) fn crash_manager(&mut self) {
        self.guard = Guard::new(Machine::new(true, Duration::from_secs(10)));
    }

    /// Lets time pass, and stores the writes that arrive meanwhile.
    pub(super) fn advance_clock(&mut self, seconds: u64) {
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
        self.advance_clock(0);
    }

    fn owns(&self, object: usize) -> bool {
        self.role == Role::Active || REPLICATED <= object
    }

    fn commit(&mut self, object: usize, value: Value) {
        if self.owns(object) && self.denied != Some(object) {
            if object < REPLICATED {
                self.changes.push((object, value.clone()));
            }
            self.store[object] = value;
        }
    }

    fn reads(&self, server: &Server, object: usize) -> bool {
        server.keys(object).contains(&self.store[object].key)
    }

    /// Whether a list of Secrets succeeds: lists are not throttled, and some server can read every Secret.
    pub(super) fn lists_secrets(&self) -> bool {
        let reads_all = |server| (0..OBJECTS).step_by(2).all(|object| self.reads(server, object));
        self.throttled_until <= self.seconds && self.servers.iter().any(reads_all)
    }

    pub(super) fn throttle_for_ten_minutes(&mut self) {
        self.throttled_until = self.seconds + 600;
    }

    pub(super) fn members(&self) -> (Members, Vec<Node>) {
        let overlooked = usize::from(self.mistake == Some(Mistake::ManagerOverlooksNode));
        let reports = self.reports.range(overlooked..).map(|(index, report)| {
            let mut report = report.clone();
            if let (Some(Mistake::ManagerAcceptsOldAnswer), Some(token)) =
                (self.mistake, self.guard.challenge())
            {
                let mut forged = serde_json::json!(report);
                forged["evidence"]["challenge"] = token.into();
                report = serde_json::from_value(forged).expect("a report");
            }
            (index.to_string(), report)
        });
        let running =
            if self.mistake == Some(Mistake::ManagerIgnoresLeases) { 2 } else { self.servers.len() };
        let leases: Vec<String> = (overlooked..running).map(|index| index.to_string()).collect();
        let members = Members::new(reports.collect(), Vec::new(), &leases);
        let nodes = members.nodes();
        (members, nodes)
    }

    pub(super) fn now(&self) -> Timestamp {
        Timestamp::from_second(1_800_000_000 + self.seconds.cast_signed() + self.wall_offset).expect("a time")
    }

    pub(super) fn view<'a>(&'a self, nodes: &'a [Node], orphans: &'a [KeyId]) -> View<'a> {
        let listed = self.lists_secrets();
        View {
            role: self.role,
            policy: &self.policy,
            state: &self.state,
            nodes,
            secrets: if listed { &self.secrets } else { &[] },
            orphans,
            bundles: if listed { &self.bundles } else { &[] },
            highest_seen: 0,
            peer: self.peer.as_ref(),
            replicating: self.replicating,
            request: self.request.as_ref().map(|(id, request)| (id.as_str(), *request)),
            now: self.now(),
            monotonic: Duration::from_secs(self.seconds),
        }
    }

    /// The manager performs one step, or returns its reason for waiting.
    pub(super) fn step(&mut self) -> Option<Wait> {
        let is_derived = matches!(self.policy.strategy, Strategy::Deterministic(_));
        let is_orphan =
            |key: &&KeyId| is_derived && self.bundles.iter().all(|bundle| bundle.key.as_ref() != Ok(*key));
        let orphans: Vec<KeyId> = self.secrets.iter().filter(is_orphan).cloned().collect();

        let (mut members, nodes) = self.members();
        // In this model, the copy of the escrows fails for as long as the webhook denies an object.
        match (&mut self.escrow_copy, self.denied) {
            (Some(copy), None) => *copy = self.reports.values().filter_map(NodeStatus::escrow_data).collect(),
            (Some(_), Some(_)) if self.mistake != Some(Mistake::ManagerIgnoresFailedCopy) => {
                members.discount_escrows(String::new())
            }
            _ => {}
        }

        let mut guard = std::mem::take(&mut self.guard);
        let mut wait = None;
        let unlisted = (!self.lists_secrets()).then(|| Problem::new("SecretsUnreadable", ""));
        let view = View { highest_seen: members.highest_revision(), ..self.view(&nodes, &orphans) };
        match guard.step(&view, &members, unlisted.as_ref()).step().clone() {
            Step::Save(state, event) => self.save(*state, event),
            Step::Generate(revision) => self.generate(revision, is_derived),
            Step::Derive(key) => self.secrets.push(key),
            Step::Republish(key) => self.publish(key),
            Step::Delete(key) => self.secrets.retain(|other| *other != key),
            Step::Migrate => {
                if let Some(result) = self.migrate_page() {
                    guard.migrated(&self.view(&nodes, &[]), result);
                }
            }
            Step::Audit => {
                let (counts, usage) = self.count();
                guard.audited(&self.view(&nodes, &[]), counts, usage);
            }
            Step::Wait(reason) => wait = Some(reason),
        }

        if let Some(token) = guard.challenge().filter(|token| *token != self.challenge) {
            self.challenge = token.to_owned();
            self.disturbed_since_challenge = false;
            self.version += 1;
        }
        self.guard = guard;
        wait
    }

    /// Creates the key of a revision: its bundle if keys are derived, and otherwise its Secret.
    fn generate(&mut self, revision: u64, is_derived: bool) {
        let is_free = self.unused_revision.take() == Some(revision) || !self.generated.contains(&revision);
        assert!(self.role == Role::Active && (self.damaged || is_free), "a second key_{revision}");
        self.generated.push(revision);

        let key = KeyId::managed(revision, format!("{}{}", self.name, self.generated.len()));
        self.exported.push(key.clone());
        if is_derived { self.publish(key) } else { self.secrets.push(key) }
    }

    /// Stores the manager's state, and records a violation if a promotion is unsafe.
    fn save(&mut self, state: State, event: Event) {
        match event {
            Event::Promoted(key) => {
                let is_loaded = |server: &Server| server.keys(0).contains(&key);
                if !self.disturbed_since_challenge && !self.servers.iter().all(is_loaded) {
                    self.violation = Some(format!("lacks a key: {key} at its promotion on {}", self.name));
                }
                if self.state.plan.write.as_ref() != Some(&key) && self.backup_lacks(&key) {
                    self.violation = Some(format!("not escrowed: {key} at its promotion on {}", self.name));
                }
                self.promoted.push(key);
            }
            Event::Pruned(_) => self.servers.iter_mut().for_each(|server| server.audited = true),
            Event::Started(_, "etcd was restored")
                if self.mistake == Some(Mistake::ManagerIgnoresRestore) =>
            {
                return;
            }
            _ => {}
        }
        self.state = state;
        self.version += 1;
    }

    pub(super) fn publish(&mut self, key: KeyId) {
        self.bundles.push(Bundle {
            revision: key.revision().expect("a revision"),
            key: Ok(key),
            approved: false,
        });
        self.bundles.sort_by_key(|bundle| bundle.revision);
    }

    /// Replaces the bundles with those of the Active. Unlike the real replicator, this also deletes bundles.
    pub(super) fn receive(&mut self, bundles: &[Bundle]) {
        self.bundles = bundles.iter().map(|bundle| Bundle { approved: false, ..bundle.clone() }).collect();

        let is_unused = |revision: &u64| {
            bundles.iter().all(|bundle| bundle.revision != *revision)
                && self.secrets.iter().all(|key| key.revision() != Some(*revision))
        };
        self.unused_revision = self.state.target.as_ref().map(|target| target.revision).filter(is_unused);
    }

    /// Rewrites one page through the second server. Returns the result after the last page.
    fn migrate_page(&mut self) -> Option<Result<(), String>> {
        const PAGE: usize = 4;
        let is_stale = |object: &usize| {
            self.owns(*object) && self.store[*object].key != self.servers[1].keys(*object)[0]
        };
        if let Some(object) = (0..OBJECTS).find(|object| !self.reads(&self.servers[1], *object)) {
            return Some(Err(format!("object {object}")));
        }
        let stale: Vec<usize> = (0..OBJECTS).filter(is_stale).collect();
        stale.iter().take(PAGE).for_each(|object| self.write(1, *object, 0));
        let denied = self.denied.filter(|object| stale.contains(object));
        (stale.len() <= PAGE).then(|| denied.map_or(Ok(()), |object| Err(format!("object {object}"))))
    }

    fn count(&self) -> (Counts, Usage) {
        let mut counts = Counts::new();
        let mut usage = Usage::new();
        let counts_config_maps =
            self.state.plan.resources.len() == 2 && self.mistake != Some(Mistake::AuditSkipsResource);
        for (object, value) in self.store.iter().enumerate().step_by(if counts_config_maps { 1 } else { 2 }) {
            *counts.entry(value.key.prefix.clone()).or_default() += 1;
            usage.entry(RESOURCES[object % 2].into()).or_default().insert(value.key.prefix.clone());
        }
        (counts, usage)
    }

    pub(super) fn keyring(&self) -> Keyring {
        let plan = &self.state.plan;
        let (_, nodes) = self.members();
        Keyring {
            resources: self.state.loaded_resources.clone(),
            keys: self.state.published_keys(&nodes),
            write_prefix: self.state.published_writer(&nodes),
            nodes_loaded: nodes.iter().map(|node| u32::from(node.loaded == Some(plan.generation))).sum(),
            nodes_total: nodes.len() as u32,
            ..Keyring::default()
        }
    }

    pub(super) fn encrypts(&self, object: usize) -> bool {
        self.state.loaded_resources.iter().any(|name| name == RESOURCES[object % 2])
    }

    /// Describes a stored value that some server cannot read, if there is one.
    pub(super) fn unreadable(&self) -> Option<String> {
        let object =
            (0..OBJECTS).find(|object| !self.servers.iter().all(|server| self.reads(server, *object)))?;
        Some(format!("{} of object {object} on {}", self.store[object].key, self.name))
    }

    /// Whether the site has recipients, and a backup of this moment would not yield the key to them.
    fn backup_lacks(&self, key: &KeyId) -> bool {
        let lists = |escrow: &str| escrow.split(' ').any(|listed| listed == key.check_value);
        let in_reports = || self.reports.values().filter_map(NodeStatus::escrow_data).any(lists);
        !self.recipients.is_empty()
            && !key.is_identity()
            && !self.escrow_copy.as_deref().map_or_else(in_reports, lists)
    }

    /// Checks the safety properties. Those of the stored values are skipped once an operation may have broken them.
    pub(super) fn check(&self) -> Result<(), String> {
        self.violation.clone().map_or(Ok(()), Err)?;
        if self.damaged {
            return Ok(());
        }

        for (object, Value { key, .. }) in self.store.iter().enumerate() {
            if self.state.plan.remove.contains(key) && self.encrypts(object) {
                return Err(format!("pruned in use: {key} of object {object} on {}", self.name));
            }
        }

        self.unreadable().map_or(Ok(()), |value| Err(format!("lacks a key: {value}")))?;
        let lost = self.store.iter().find(|value| !self.promoted.is_empty() && self.backup_lacks(&value.key));
        lost.map_or(Ok(()), |value| Err(format!("not escrowed: {} in use on {}", value.key, self.name)))
    }

    /// Ten seconds in which every part acts once.
    pub(super) fn round(&mut self) -> Result<Option<Wait>, String> {
        self.advance_clock(10);
        (0..self.servers.len()).for_each(|index| self.deploy(index));
        let wait = self.step();
        self.check().map(|()| wait)
    }

    /// The names of the keys that the first server has loaded for Secrets, the write key first.
    pub(super) fn key_order(&self) -> String {
        self.servers[0].keys(0).iter().map(KeyId::to_string).collect::<Vec<_>>().join(" ")
    }
}

//! A model of one node: its file, its API server, and an agent that makes the real decisions.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::LazyLock;

use coffer_config::encryption::reload::content_hash;
use coffer_keys::rotation::agent::{Layout, Metrics, NodeStatus, Orders, Scrape};
use coffer_keys::rotation::layout::{KeyId, Rule};

use super::site::{Mistake, RESOURCES, Site};

/// The hashes of the names of the servers' Leases.
static IDENTITIES: LazyLock<[String; 3]> =
    LazyLock::new(|| [b"0", b"1", b"2"].map(|name| content_hash(name)));

/// A node's encryption file. Its hash also depends on the generation in its comment and on its padding.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct File {
    generation: u64,
    padding: u64,
    pub(super) rules: Vec<Rule>,
}

impl File {
    /// The file from before rotation was set up, which encrypts only Secrets with one AES-CBC key.
    pub(super) fn original() -> Self {
        let adopted = KeyId { prefix: "k8s:enc:aescbc:v1:key1:".into(), check_value: "adopted".into() };
        Self {
            rules: vec![Rule { resources: vec!["secrets".into()], keys: vec![adopted] }],
            ..Self::default()
        }
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &KeyId> {
        self.rules.iter().flat_map(|rule| &rule.keys)
    }

    fn hash(&self) -> String {
        let mut hasher = DefaultHasher::new();
        self.keys().for_each(|key| (&key.prefix, &key.check_value).hash(&mut hasher));
        format!("{}/{}/{}", self.generation, self.padding, hasher.finish())
    }

    /// The revision of the first rule's write key.
    pub(super) fn revision(&self) -> Option<u64> {
        self.rules[0].keys[0].revision()
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Server {
    pub(super) file: File,
    pub(super) history: Vec<KeyId>,
    changed_at: i64,
    /// The file that the server has loaded, or `None` if it runs without `--encryption-provider-config`.
    pub(super) loaded: Option<File>,
    loaded_at: i64,
    reloaded: bool,
    started_micros: i64,
    /// The last report of the agent's process, even if it was not stored.
    memory: Option<NodeStatus>,
    /// What the agent has read and not acted on yet: its orders, the challenge and the object's version.
    pub(super) fetched: Option<(Orders, String, u64)>,
    /// Whether the agent cannot get a key of the plan.
    pub(super) failing: bool,
    /// Whether the agent and the server have stopped acting.
    pub(super) frozen: bool,
    /// Whether the server ignores changes of its file.
    pub(super) stuck: bool,
    /// Whether nothing has happened to the node since the last decision to prune.
    pub(super) audited: bool,
}

impl Server {
    /// A node that has had `file` for a while, and whose server starts at `seconds`.
    pub(super) fn boot(index: usize, file: File, seconds: u64) -> Self {
        let changed_at = seconds.cast_signed() - 10;
        let mut server = Self { file, changed_at, started_micros: index as i64, ..Self::default() };
        server.restart(seconds, true);
        server
    }

    /// Restarts the server. Without `with_config`, it starts without `--encryption-provider-config`.
    pub(super) fn restart(&mut self, seconds: u64, with_config: bool) {
        self.loaded = with_config.then(|| self.file.clone());
        self.loaded_at = seconds.cast_signed();
        self.reloaded = false;
        self.audited = false;

        // The last digit is the server's index and the rest always increases, so that every start is unique.
        self.started_micros =
            self.started_micros % 10 + 10 * (self.started_micros / 10 + 1).max(self.loaded_at * 100_000);
    }

    /// Someone other than the agent writes the file.
    pub(super) fn edit(&mut self, seconds: u64, file: File) {
        self.file = file;
        self.changed_at = seconds.cast_signed();
        self.audited = false;
    }

    pub(super) fn crash_agent(&mut self) {
        self.memory = None;
        self.fetched = None;
    }

    /// The keys that the server has loaded for an object's resource, the write key first.
    pub(super) fn keys(&self, object: usize) -> &[KeyId] {
        static PLAINTEXT: [KeyId; 1] = [KeyId { prefix: String::new(), check_value: String::new() }];
        let mut rules = self.loaded.iter().flat_map(|file| &file.rules);
        let rule = rules.find(|rule| rule.resources.iter().any(|name| name == RESOURCES[object % 2]));
        rule.map_or(&PLAINTEXT[..], |rule| &rule.keys)
    }

    /// Appends the keys that the node's history lacks.
    pub(super) fn record<'a>(&mut self, keys: impl Iterator<Item = &'a KeyId>) {
        for key in keys {
            if !self.history.contains(key) {
                self.history.push(key.clone());
            }
        }
    }

    fn layout(&self, mistake: Option<Mistake>) -> Layout {
        let mut layout = Layout {
            hash: self.file.hash(),
            changed_at: self.changed_at,
            rules: self.file.rules.clone(),
            ..Layout::default()
        };
        let history = self.history.iter().filter(|_| mistake != Some(Mistake::AgentHidesHistory));
        layout.known = self.file.keys().chain(history).cloned().collect();
        layout
    }

    fn metrics(&self, index: usize, before_1_34: bool) -> Metrics {
        let mut metrics = Metrics::default();
        metrics.started_micros = self.started_micros;
        if let Some(file) = &self.loaded {
            metrics.hash = (!before_1_34).then(|| file.hash());
            metrics.loaded_at = Some(self.loaded_at);
            if !before_1_34 || self.reloaded {
                metrics.server = IDENTITIES[index].clone();
            }
        }
        metrics
    }
}

impl Site {
    /// Lets the agent do half of a pass: it reads its orders or, if it has read them, acts on them.
    /// The manager can act between the two halves.
    pub(super) fn run_agent(&mut self, index: usize) {
        if self.servers[index].frozen {
            return;
        }
        let Some((orders, challenge, version)) = self.servers[index].fetched.take() else {
            self.servers[index].fetched = Some((self.orders(index), self.challenge.clone(), self.version));
            return;
        };

        let mut report = self.servers[index].memory.take().unwrap_or_else(|| orders.stored.clone());
        let layout = self.servers[index].layout(self.mistake);
        let metrics = self.scrape(index);
        report.observe(&layout, metrics.clone().map(Scrape::Read).as_ref(), &challenge);

        let generation = orders.plan.generation;
        let rules = match self.mistake {
            Some(Mistake::AgentRemovesFromAnyFile) => orders.plan.apply(&layout.rules),
            _ => report.next_rules(&orders),
        };
        let written = generation == 0 || self.write_file(index, generation, rules);
        let server = &mut self.servers[index];
        let now = self.seconds.cast_signed();
        if metrics.is_some_and(|metrics| metrics.is_ambiguous(server.changed_at, now)) {
            server.file.padding += 1;
            server.changed_at = now;
        }
        server.failing = !written;

        report.describe(&server.layout(self.mistake));
        let encrypt = |keys: &[KeyId]| {
            let omits = self.mistake == Some(Mistake::AgentOmitsAdoptedKeys);
            let keys = keys.iter().filter(|key| !omits || key.revision().is_some());
            Ok(keys.flat_map(|key| [key.check_value.as_str(), " "]).collect())
        };
        if written {
            report.update_escrow(&self.recipients, encrypt).expect("an escrow");
        }

        report.conclude(written.then_some(generation));
        report.stamp(self.now());
        if version == self.version {
            self.reports.insert(index, report.clone());
        }
        self.servers[index].memory = Some(report);
    }

    fn orders(&self, index: usize) -> Orders {
        let mut orders = Orders {
            plan: self.state.plan.clone(),
            promoted: self.promoted.iter().map(KeyId::to_string).collect(),
            ..Orders::default()
        };
        if self.mistake == Some(Mistake::AgentFollowsRestore) {
            orders.promoted.extend(self.servers[index].file.keys().map(KeyId::to_string));
        }
        orders.stored = self.reports.get(&index).cloned().unwrap_or_default();
        let others = self.reports.iter().filter(|(other, _)| **other != index);
        orders.other_writers = others.flat_map(|(_, report)| report.writers()).cloned().collect();
        orders
    }

    fn scrape(&self, index: usize) -> Option<Metrics> {
        let read = if self.shared_address { 0 } else { index };
        let server = &self.servers[read];
        let mut metrics = server.metrics(read, self.before_1_34);
        match self.mistake {
            Some(Mistake::AgentKeepsProof) if server.loaded.is_none() => return None,
            Some(Mistake::AgentReportsBeforeReload) => metrics.hash = Some(server.file.hash()),
            Some(Mistake::AgentMissesRestart) => metrics.started_micros = index as i64,
            _ => {}
        }
        Some(metrics)
    }

    /// Writes the file and its history, and records a violation if that is unsafe.
    /// Returns `false` without writing the file if the agent cannot get one of its keys.
    fn write_file(&mut self, index: usize, generation: u64, rules: Vec<Rule>) -> bool {
        let secrets = if self.lists_secrets() { &self.secrets[..] } else { &[] };
        let server = &mut self.servers[index];
        let old = server.file.clone();
        let file = File { generation, rules, padding: old.padding };
        server.record(old.keys().chain(file.keys().filter(|key| secrets.contains(key))));
        if !file.keys().all(|key| key.is_identity() || server.history.contains(key)) {
            return false;
        }

        let removes_key = old.keys().any(|key| file.keys().all(|other| other != key));
        if removes_key && !server.audited {
            self.violation = Some(format!("removed from an unaudited file: server {index}"));
        }
        let goes_back = file.revision().is_some() && file.revision() < old.revision();
        let is_rollback = self.promoted.iter().any(|key| old.revision() <= key.revision());
        if goes_back && !is_rollback {
            self.violation = Some(format!("an old write key is back: server {index}"));
        }

        if file != old {
            server.file = file;
            server.changed_at = self.seconds.cast_signed();
        }
        true
    }

    /// Lets a server load its file, if that has changed.
    pub(super) fn reload(&mut self, index: usize) {
        let server = &mut self.servers[index];
        let now = self.seconds.cast_signed();
        let is_too_soon = self.before_1_34 && now <= server.loaded_at;
        let can_reload = !server.frozen && !server.stuck && !is_too_soon;
        let has_changed = server.loaded.as_ref().is_some_and(|file| *file != server.file);
        if can_reload && has_changed {
            server.loaded = Some(server.file.clone());
            server.loaded_at = now;
            server.reloaded = true;
        }
    }

    /// The agent reads its orders and reports.
    pub(super) fn report(&mut self, index: usize) {
        self.servers[index].fetched = None;
        self.run_agent(index);
        self.run_agent(index);
    }

    /// Brings one node up to date: its agent writes the file, its server reloads, and the agent reports that.
    pub(super) fn deploy(&mut self, index: usize) {
        if self.servers[index].fetched.is_some() {
            self.run_agent(index);
        }
        self.report(index);
        let server = &self.servers[index];
        if server.loaded.as_ref() != Some(&server.file) {
            self.advance_clock(2 * u64::from(self.before_1_34));
            self.reload(index);
            self.report(index);
        }
    }
}

//! The real replicator among writers, kills, compactions, restores, failovers and swapped flags.
//!
//! `COFFER_SEEDS` sets the number of runs, and `COFFER_SEED` the first seed. A seed fixes the events; `select!`
//! may still order the replicator's requests differently. Each value is the time of its write.

use std::collections::{BTreeMap, BTreeSet};

use coffer_keys::sync::{Error, Rules};
use coffer_sim::SeededRandom;
use coffer_store::kv::{KeyValue, KvEvent, Revision};
use serde_json::Value as Json;

use super::memory::{CHECKPOINT, Data, MARKER, Memory, Process, Sites};
use super::{ROOT, key};

/// Seeds in which the source is restored while the approval of an empty plan is still among the flags.
const STALE_APPROVALS: [u64; 2] = [2376, 9556];
/// A seed in which the sites fail over before the replicator has applied new rules.
const LATE_RULES: u64 = 3814;
const PATHS: [&str; 8] = [
    "roles/shop/a",
    "roles/shop/b",
    "secrets/shop/a",
    "secrets/shop/b",
    "secrets/shop/c",
    "secrets/shop/d",
    "secrets/vault/a",
    "secrets/vault/b",
];
const VAULT: &str = "secrets/vault/";
const EVENTS: usize = 60;
/// The indexes of the two sites.
const SOURCE: usize = 0;
const TARGET: usize = 1;

/// What the test knows about one store. A restore of the store resets this to the state of the backup too.
#[derive(Clone, Default)]
struct Facts {
    /// The values that a replicator has written to the store.
    received: BTreeSet<u64>,
    /// For each replicated key, the source's revision since which it has been replicated to the store.
    tracked: BTreeMap<&'static str, Revision>,
    /// The keys of an approved plan, until its copy is complete.
    approved: Option<BTreeSet<String>>,
    /// Whether the last replicator that wrote to the store had a rule of its own that ignores `VAULT`.
    ignores_vault: bool,
    /// The number of full copies to the store.
    copies: u32,
    /// The number of full copies to the other store, when the last one to this store began.
    peer_copies: u32,
}

struct Site {
    facts: Facts,
    backup: (Data, Facts),
}

struct World {
    random: SeededRandom,
    sites: Sites,
    /// What is known about each site, at the indexes `SOURCE` and `TARGET`.
    known: [Site; 2],
    process: Option<Process>,
    /// Whether the run has only events that must need no approval.
    ordinary: bool,
    /// Whether the sites have API servers, and therefore markers.
    marked: bool,
    ignores_vault: bool,
    /// Whether a replicator has begun with the current rules, which it reads only between requests.
    rules_applied: bool,
    /// Whether a start with swapped flags must be rejected. After a restore or a failover, it may be legitimate.
    may_swap: bool,
    /// The keys of the plan whose ID is among the flags.
    listed: Vec<String>,
    time: u64,
    /// The time at which the running copy may have read the target.
    idle_at: u64,
    trace: Vec<String>,
}

#[test]
fn nothing_is_lost_without_approval_and_ordinary_events_need_none() {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().expect("a number"));
    let first: u64 = number("COFFER_SEED", 0);
    for seed in (first..first + number("COFFER_SEEDS", 40)).chain(STALE_APPROVALS).chain([LATE_RULES]) {
        let mut world = World::new(seed);
        for _ in 0..EVENTS {
            world.event();
            let max_steps = [3, 30, 150][world.random.below(3) as usize];
            world.run(world.random.below(max_steps));
        }
        world.converge();
    }
}

fn time_of(item: &KeyValue) -> u64 {
    String::from_utf8_lossy(&item.value).parse().expect("a time")
}

impl World {
    fn new(seed: u64) -> Self {
        let random = SeededRandom::new(seed);
        let ordinary = random.one_in(3);
        let marked = random.one_in(2);

        let mut sites = Sites::new();
        sites.options.max_txn_ops = [2, 3, 128][random.below(3) as usize];
        sites.source.put("secrets/shop/production", "0");
        if marked {
            sites.target.put(MARKER, "");
        }

        let site =
            |store: &Memory| Site { facts: Facts::default(), backup: (store.snapshot(), Facts::default()) };
        Self {
            known: [site(&sites.source), site(&sites.target)],
            trace: vec![format!("seed {seed}, ordinary: {ordinary}, marked: {marked}")],
            random,
            sites,
            process: None,
            ordinary,
            marked,
            ignores_vault: false,
            rules_applied: false,
            may_swap: true,
            listed: Vec::new(),
            time: 0,
            idle_at: 0,
        }
    }

    #[track_caller]
    fn require(&self, holds: bool, what: &str) {
        assert!(holds, "{what}\n{}", self.trace.join("\n"));
    }

    fn store(&self, site: usize) -> Memory {
        [&self.sites.source, &self.sites.target][site].clone()
    }

    /// Makes one random thing happen. An ordinary run draws only from the first 24 numbers.
    fn event(&mut self) {
        let site = self.random.below(2) as usize;
        let event = match self.random.below(if self.ordinary { 24 } else { 36 }) {
            0..10 => self.write(SOURCE),
            10..12 => {
                self.sites.source.put("leases/kube-system/node", "");
                "renew a Lease".to_owned()
            }
            12..15 => {
                self.store(site).compact_all();
                format!("compact {site}")
            }
            15..17 => {
                self.process = None;
                "kill".to_owned()
            }
            17..20 => self.start(),
            20 => {
                self.known[site].backup = (self.store(site).snapshot(), self.known[site].facts.clone());
                format!("back up {site}")
            }
            21 => self.restore(if self.ordinary { TARGET } else { site }),
            22 => self.change_rules(),
            23 => self.swap(),
            24..28 => self.write(TARGET),
            28..30 => self.restore(SOURCE),
            30 => self.fail_over(),
            _ => self.approve(self.random.one_in(2)),
        };
        self.trace.push(event);
    }

    fn write(&mut self, site: usize) -> String {
        let path = PATHS[self.random.below(PATHS.len() as u64) as usize];
        self.time += 1;
        if self.random.one_in(5) {
            self.store(site).delete(path);
            return format!("delete {path} on {site}");
        }
        self.store(site).put(path, self.time.to_string());
        format!("put {path}={} on {site} at {}", self.time, self.store(site).revision())
    }

    /// Starts a new replicator. The flags of earlier starts stay, as they do in a Deployment.
    fn start(&mut self) -> String {
        self.process = Some(self.sites.start());
        self.idle_at = self.time;
        self.rules_applied = true;
        "start".to_owned()
    }

    fn approve(&mut self, prune: bool) -> String {
        self.process = None;
        self.sites.options.accept_new_source = true;
        self.sites.options.prune = prune;
        let plan = self.sites.approve();
        self.listed = plan.endangered.values().flatten().cloned().collect();
        self.start();
        format!("approve {} {:?}, prune: {prune}, {:?}", plan.id, plan.endangered, plan.new_source)
    }

    fn change_rules(&mut self) -> String {
        self.ignores_vault = self.ordinary || !self.ignores_vault;
        self.sites.rules = Rules::builtin(ROOT);
        if self.ignores_vault {
            self.sites.rule("ignore-prefix-file.txt", &format!("{ROOT}{VAULT}"));
        }
        if let Some(process) = &self.process {
            process.replicator.set_rules(self.sites.rules.clone());
            self.rules_applied = false;
        }
        format!("ignore the vault: {}", self.ignores_vault)
    }

    fn restore(&mut self, site: usize) -> String {
        let (data, facts) = self.known[site].backup.clone();
        let bump = self.random.one_in(2);
        self.store(site).restore(data, bump);
        self.known[site].facts = facts;
        self.may_swap = false;
        // A restore takes longer than the timeout of a request, so a running replicator starts over.
        if self.process.is_some() {
            self.start();
        }
        format!("restore {site}, bump: {bump}")
    }

    fn fail_over(&mut self) -> String {
        self.process = None;
        self.ignores_vault = false;
        self.may_swap = false;

        self.sites = self.sites.reversed();
        self.known.swap(SOURCE, TARGET);
        if self.marked {
            self.sites.source.delete(MARKER);
            self.sites.target.put(MARKER, "");
        }
        for site in [SOURCE, TARGET] {
            self.known[site].backup = (self.store(site).snapshot(), self.known[site].facts.clone());
        }
        "fail over".to_owned()
    }

    fn swap(&mut self) -> String {
        if !self.may_swap {
            return "wait".to_owned();
        }
        let mut swapped = self.sites.reversed();
        swapped.options.clone_from(&self.sites.options);
        format!("swap: {}", swapped.refusal())
    }

    /// Steps the replicator, and checks every transaction that it writes to the target.
    fn run(&mut self, steps: u64) {
        for _ in 0..steps {
            let Some(process) = &mut self.process else { return };
            let logged = self.sites.target.0.lock().data.log.len();
            let result = process.step();
            // Surplus keys are reported, and hold nothing back.
            let problem = process.problem();
            let waits = !problem.is_empty() && !problem.starts_with("SurplusKeys");

            let written = self.sites.target.0.lock().data.log[logged..].to_vec();
            for transaction in written.chunk_by(|one, other| one.kv.mod_revision == other.kv.mod_revision) {
                self.observe(transaction);
            }

            let refused = waits || matches!(result, Err(Error::NewSource(_) | Error::Unapproved(_)));
            self.require(!(self.ordinary && refused), "an ordinary sequence was refused");
            if let Err(error) = result {
                self.trace.push(format!("exit: {error}"));
                self.process = None;
            }
        }
    }

    /// Updates what is known about the target from one of the replicator's transactions, and checks its writes.
    fn observe(&mut self, transaction: &[KvEvent]) {
        let Some(event) = transaction.iter().find(|event| event.kv.key == CHECKPOINT) else { return };
        let parse = |item: &KeyValue| serde_json::from_slice::<Json>(&item.value).expect("JSON");
        let checkpoint = parse(&event.kv);
        let before = event.previous.as_ref().map(parse).unwrap_or_default();
        let approvals = |checkpoint: &Json| checkpoint["record"]["approvals"].as_u64().unwrap_or(0);
        if approvals(&before) < approvals(&checkpoint) {
            self.known[TARGET].facts.approved.get_or_insert_default().extend(self.listed.iter().cloned());
        }

        let copying = checkpoint["complete"] == false;
        let revision = checkpoint["revision"].as_i64().unwrap_or(0);
        if let Some(scope) = transaction.iter().find(|event| event.kv.key.ends_with(b"/scope")) {
            self.observe_start_of_copy(&parse(&scope.kv), revision);
        }

        for event in transaction {
            if let Some(path) = PATHS.into_iter().find(|path| key(path) == event.kv.key) {
                self.check_write(path, event, copying.then_some(revision));
            }
        }
        if !copying {
            self.known[TARGET].facts.approved = None;
            self.idle_at = self.time;
        }
    }

    /// Updates which keys are replicated, from the scope with which a full copy at `revision` has begun.
    fn observe_start_of_copy(&mut self, scope: &Json, revision: Revision) {
        self.trace.push(format!("  a copy begins at {revision}"));

        // A copy that was surveyed before a change of the rules still begins with the earlier ones.
        let recorded = scope["rules"].to_string().contains(VAULT);
        let ignores_vault = if self.rules_applied { self.ignores_vault } else { recorded };
        let keeps_vault = ignores_vault || self.known[SOURCE].facts.ignores_vault;

        let [Site { facts: peer, .. }, Site { facts, .. }] = &mut self.known;
        if facts.peer_copies < peer.copies {
            facts.tracked.clear();
        }
        facts.copies += 1;
        facts.peer_copies = peer.copies;
        facts.ignores_vault = ignores_vault;

        for path in PATHS {
            let since = facts.tracked.remove(path).map_or(revision, |since| since.min(revision));
            if !keeps_vault || !path.starts_with(VAULT) {
                facts.tracked.insert(path, since);
            }
        }
    }

    /// Asserts that a write of the replicator touches only a replicated key, and loses nothing without approval.
    ///
    /// `copy` is the source's revision of the full copy, if the write is part of one.
    fn check_write(&mut self, path: &str, event: &KvEvent, copy: Option<Revision>) {
        let old = event.previous.as_ref().map(time_of);
        let new = (!event.deleted).then(|| time_of(&event.kv));
        self.trace.push(format!("  {path}: {old:?} -> {new:?}, copy: {copy:?}"));

        let facts = &self.known[TARGET].facts;
        self.require(facts.tracked.contains_key(path) || !self.rules_applied, "a local key was written");

        let approved = facts.approved.as_ref().is_some_and(|keys| keys.contains(&format!("{ROOT}{path}")));
        if let Some(old) = old.filter(|_| !approved) {
            let is_replica = facts.received.contains(&old);
            self.require(!is_replica || new.is_none_or(|new| old <= new), "the target was rolled back");
            if let Some(revision) = copy.filter(|_| !is_replica && old <= self.idle_at) {
                // The watch, too, replaces a value when the source changes a replicated key.
                let source = self.sites.source.snapshot();
                let since = facts.tracked.get(path).copied().unwrap_or(Revision::MAX);
                let changed = match source.get(&key(path), revision) {
                    Some(item) => since < item.mod_revision && !facts.received.contains(&time_of(item)),
                    None => facts.approved.is_some() && source.get(&key(path), since).is_some(),
                };
                self.require(changed, "a full copy destroyed a value that it had not written");
            }
        }
        self.known[TARGET].facts.received.extend(new);
    }

    /// Ends a run: starts a replicator, with approvals unless the run is ordinary, and asserts that the sites agree.
    fn converge(&mut self) {
        let last = if self.ordinary { self.start() } else { self.approve(true) };
        self.trace.push(last);
        self.run(300);
        if !self.ordinary {
            // The watch can leave keys that the target has written in the meantime.
            let last = self.approve(true);
            self.trace.push(last);
            self.run(300);
        }

        for path in self.known[TARGET].facts.tracked.keys() {
            let (source, target) = (self.sites.source.value(path), self.sites.target.value(path));
            self.require(source == target || (self.ordinary && source.is_none()), &format!("{path} differs"));
        }
        self.require(self.process.is_some() && self.known[TARGET].facts.tracked.len() >= 6, "no replication");
    }
}

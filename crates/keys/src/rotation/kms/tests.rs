//! The follower in a model of a site whose two servers share a store.

use std::time::Duration;

use coffer_sim::SeededRandom;
use coffer_types::time::Timestamp;
use serde_json::json;

use super::usage::MOST_KEY_IDS;
use super::*;
use crate::rotation::machine::Members;
use crate::rotation::report::Phase;
use crate::rotation::role::Role;
use crate::rotation::status::NodeStatus;

const PLUGIN: &str = "k8s:enc:kms:v2:bao:";
const PRUNE_DELAY: u64 = 60;

/// The model of a site. It has a value for everything that the follower observes or changes.
struct Site {
    role: Role,
    follower: Follower,
    can_audit: bool,
    /// The prefix of the first provider in the servers' files.
    writer: &'static str,
    /// The key ID with which each server writes.
    servers: [String; 2],
    /// The key IDs that the agents last saw, and the challenge that preceded that.
    reported: ([String; 2], String),
    /// Whether the agents read their servers only when they are challenged.
    agents_lag: bool,
    /// The key ID of each stored value.
    store: Vec<String>,
    /// The index of a value whose rewrite an admission policy denies.
    denied: Option<usize>,
    unattributed: u64,
    standby: Standby,
    paused: bool,
    has_unfinished_migration: bool,
    migrated_to: String,
    kms: Kms,
    seconds: u64,
    rewrites: usize,
    probes: usize,
}

impl Site {
    /// An idle site with three values under the key ID `v1`.
    fn new(can_audit: bool) -> Self {
        let mut site = Self {
            role: Role::Active,
            follower: Follower::default(),
            can_audit,
            writer: PLUGIN,
            servers: ["v1", "v1"].map(String::from),
            reported: Default::default(),
            agents_lag: false,
            store: vec!["v1".to_owned(); 3],
            denied: None,
            unattributed: 0,
            standby: Standby::Absent,
            paused: false,
            has_unfinished_migration: false,
            migrated_to: String::new(),
            kms: Kms::default(),
            seconds: 0,
            rewrites: 0,
            probes: 0,
        };
        site.crash_manager();
        assert_eq!(site.run(120), "Idle");
        site
    }

    fn crash_manager(&mut self) {
        self.follower = Follower::new(self.can_audit, Duration::from_secs(15));
    }

    fn rotate(&mut self, key_id: &str) {
        self.servers = [key_id, key_id].map(String::from);
    }

    fn members(&self, now: Timestamp) -> Members {
        let rules = json!([{"resources": ["secrets"], "keys": [{"prefix": self.writer}]}]);
        let report = |(index, key_id): (usize, &String)| {
            let plugin_keys = json!([{"provider": "bao", "keyIdHash": key_id_hash(key_id)}]);
            let evidence = json!({
                "responds": true, "challenge": self.reported.1, "startedMicros": index, "served": rules,
                "pluginKeys": plugin_keys,
            });
            let report =
                json!({"loadedGeneration": 0, "rules": rules, "observedAt": now, "evidence": evidence});
            (format!("n{index}"), serde_json::from_value::<NodeStatus>(report).expect("a report"))
        };
        Members::new(self.reported.0.iter().enumerate().map(report).collect(), Vec::new(), &[])
    }

    fn census(&self) -> Census {
        let mut census = Census { unattributed: self.unattributed, ..Census::default() };
        for key_id in &self.store {
            *census.by_key_id.entry(key_id.clone()).or_default() += 1;
            let is_stale =
                self.follower.target().is_some_and(|target| target.key_id_hash != key_id_hash(key_id));
            census.stale += u64::from(is_stale);
        }
        census
    }

    /// Lets five seconds pass and performs one action. A page of the migration has one value.
    fn step(&mut self) -> Action {
        self.seconds += 5;
        let now = Timestamp::from_second(self.seconds.cast_signed()).expect("a time");
        let challenge = self.follower.challenge().unwrap_or(&self.reported.1).to_owned();
        if !self.agents_lag || challenge != self.reported.1 {
            self.reported = (self.servers.clone(), challenge);
        }

        let members = self.members(now);
        let standby = self.standby.clone();
        let migrated_to = self.migrated_to.clone();
        let facts = Facts {
            role: self.role,
            members: &members,
            standby: &standby,
            unlisted: None,
            paused: self.paused,
            prune_delay: Duration::from_secs(PRUNE_DELAY),
            has_unfinished_migration: self.has_unfinished_migration,
            migrated_to: &migrated_to,
            now,
            monotonic: Duration::from_secs(self.seconds),
        };

        let action = self.follower.step(&facts);
        match &action {
            Action::Audit => self.follower.audited(&facts, self.census()),
            Action::Probe => {
                self.probes += 1;
                self.follower.probed(&facts);
            }
            Action::Migrate(_) => self.migrate_page(&facts),
            Action::Conclude(target) => {
                self.has_unfinished_migration = false;
                self.migrated_to.clone_from(&target.key_id_hash);
            }
            Action::Wait(..) | Action::Blocked(_) => {}
        }
        self.kms = self.follower.describe(&facts, Some(&self.kms));
        action
    }

    fn migrate_page(&mut self, facts: &Facts<'_>) {
        self.has_unfinished_migration = true;
        let is_stale = |index: &usize| self.store[*index] != self.servers[0];
        match (0..self.store.len()).filter(is_stale).find(|index| self.denied != Some(*index)) {
            Some(index) => {
                self.store[index].clone_from(&self.servers[0]);
                self.rewrites += 1;
            }
            None => {
                let result = self.denied.map_or(Ok(()), |index| Err(format!("value {index}")));
                self.follower.migrated(facts, result);
            }
        }
    }

    /// Runs for some seconds. Returns the phase or the problem of the last wait.
    fn run(&mut self, seconds: u64) -> String {
        let waits = (0..seconds / 5).filter_map(|_| match self.step() {
            Action::Wait(phase, _) => Some(format!("{phase:?}")),
            Action::Blocked(problem) => Some(problem.reason.to_owned()),
            _ => None,
        });
        waits.last().expect("a wait")
    }

    /// What the follower's last description says about a key ID.
    fn usage(&self, key_id: &str) -> Option<KeyUse> {
        self.kms.keys.iter().find(|key| key.key_id_hash == key_id_hash(key_id)).map(|key| key.usage)
    }
}

/// A Standby that has tried to read the probe under `key_id`, writes with that ID, and has values under `in_use`.
fn probed(key_id: &str, failure: Option<&str>, in_use: &[&str]) -> Standby {
    Standby::Probed(Probe {
        key_id: key_id.to_owned(),
        failure: failure.map(String::from),
        key_ids_in_use: Some(in_use.iter().map(ToString::to_string).collect()),
        write_hashes: Some([key_id_hash(key_id)].into()),
    })
}

/// A Standby that has read the probe under `v2`, has no other value, and writes with `key_id`.
fn writing_with(key_id: Option<&str>) -> Standby {
    Standby::Probed(Probe {
        key_id: "v2".to_owned(),
        failure: None,
        key_ids_in_use: Some(["v2".to_owned()].into()),
        write_hashes: key_id.map(|key_id| [key_id_hash(key_id)].into()),
    })
}

#[test]
fn nothing_is_rewritten_until_every_server_has_the_new_key_id() {
    let mut site = Site::new(true);
    site.servers[0] = "v2".to_owned();
    assert_eq!(site.run(120), "Promoting");
    assert_eq!(site.run(240), "KeyIdsDiffer");
    assert_eq!((site.rewrites, site.usage("v1")), (0, Some(KeyUse::Write)));

    site.rotate("v2");
    assert_eq!(site.run(120), "Idle");
    assert_eq!(site.store, ["v2"; 3]);
    assert_eq!([site.usage("v2"), site.usage("v1")], [Some(KeyUse::Write), Some(KeyUse::Unneeded)]);
}

#[test]
fn a_value_under_a_key_id_that_no_agent_has_reported_yet_starts_no_migration() {
    let mut site = Site::new(true);
    site.agents_lag = true;
    site.servers[0] = "v2".to_owned();
    site.store[0] = "v2".to_owned();

    assert_eq!(site.run(200), "Promoting");
    assert_eq!(site.rewrites, 0);
}

#[test]
fn a_rotation_during_a_migration_stops_it_within_seconds() {
    let mut site = Site::new(true);
    site.store = vec!["v1".to_owned(); 100];
    site.rotate("v2");
    site.run(60);

    site.agents_lag = true;
    site.servers[0] = "v3".to_owned();
    assert_eq!(site.run(120), "Promoting");
    assert!(site.store.iter().filter(|key_id| *key_id == "v3").count() <= 3);
}

#[test]
fn a_write_that_was_in_flight_is_rewritten_before_its_key_id_is_called_unneeded() {
    let mut site = Site::new(true);
    site.rotate("v2");
    assert_eq!(site.run(PRUNE_DELAY - 5), "Auditing");
    assert_eq!(site.usage("v1"), Some(KeyUse::Unknown));

    site.store[0] = "v1".to_owned();
    assert_eq!(site.run(90), "Idle");
    assert_eq!((site.rewrites, site.usage("v1")), (4, Some(KeyUse::Unneeded)));
}

#[test]
fn a_rejected_value_keeps_its_key_id_needed_until_a_retry_succeeds() {
    let mut site = Site::new(true);
    site.denied = Some(1);
    site.rotate("v2");
    assert_eq!(site.run(600), "MigrationFailed");
    assert_eq!(site.usage("v1"), Some(KeyUse::Needed));

    site.denied = None;
    assert_eq!(site.run(660), "Idle");
    assert_eq!(site.usage("v1"), Some(KeyUse::Unneeded));
}

#[test]
fn a_standby_that_has_not_read_the_new_key_id_stops_the_migration_before_its_first_write() {
    for standby in [
        Standby::Silent,
        Standby::Unprobed,
        probed("v1", None, &["v1"]),
        probed("v2", Some("no key"), &["v1"]),
    ] {
        let mut site = Site::new(true);
        site.standby = standby;
        site.rotate("v2");
        assert_eq!(site.run(600), "StandbyNotReady");
        assert_eq!(site.rewrites, 0);
        assert_ne!(site.probes, 0);

        site.standby = probed("v2", None, &["v1", "v2"]);
        assert_eq!(site.run(90), "Idle");
        assert_eq!(site.store, ["v2"; 3]);
    }
}

#[test]
fn a_key_id_is_unneeded_only_if_both_sites_are_known_to_have_no_value_under_it() {
    let uncounted = Standby::Probed(Probe { key_id: "v2".to_owned(), ..Probe::default() });
    for (role, standby, unattributed, usage) in [
        (Role::Active, probed("v2", None, &["v2"]), 0, KeyUse::Unneeded),
        (Role::Active, probed("v2", None, &["v1", "v2"]), 0, KeyUse::Needed),
        (Role::Active, probed("v1", None, &[]), 0, KeyUse::Unknown),
        (Role::Active, writing_with(Some("v1")), 0, KeyUse::Write),
        (Role::Active, writing_with(None), 0, KeyUse::Unknown),
        (Role::Active, uncounted, 0, KeyUse::Unknown),
        (Role::Active, Standby::Silent, 0, KeyUse::Unknown),
        (Role::Active, Standby::Absent, 1, KeyUse::Unknown),
        (Role::Standby, Standby::Absent, 0, KeyUse::Unknown),
    ] {
        let mut site = Site::new(true);
        site.unattributed = unattributed;
        site.rotate("v2");
        site.run(120);

        site.role = role;
        site.standby = standby;
        site.run(30);
        assert_eq!(site.usage("v1"), Some(usage), "{role:?} {:?}", site.standby);
    }
}

#[test]
fn a_promoted_site_migrates_but_calls_no_key_id_unneeded_until_the_other_is_declared_gone() {
    let mut site = Site::new(true);
    site.standby = Standby::Unreported;
    site.rotate("v2");
    assert_eq!(site.run(600), "Idle");
    assert_eq!(site.store, ["v2"; 3]);
    assert_eq!(site.usage("v1"), Some(KeyUse::Unknown));

    site.standby = Standby::Absent;
    site.run(30);
    assert_eq!(site.usage("v1"), Some(KeyUse::Unneeded));
}

#[test]
fn a_pause_or_another_first_provider_prevents_every_write() {
    for (paused, writer, wait) in [(true, PLUGIN, "Paused"), (false, "", "KMSNotInUse")] {
        let mut site = Site::new(true);
        site.standby = Standby::Unprobed;
        site.paused = paused;
        site.writer = writer;
        site.rotate("v2");
        assert_eq!(site.run(120), wait);
        assert_eq!((site.rewrites, site.probes), (0, 0));
    }
}

#[test]
fn without_etcd_each_key_id_is_migrated_once_and_none_is_called_unneeded() {
    let mut site = Site::new(false);
    site.rotate("v2");
    assert_eq!(site.run(120), "Idle");
    assert_eq!(site.store, ["v2"; 3]);
    assert_eq!(site.usage("v1"), None);

    site.crash_manager();
    assert_eq!(site.step(), Action::Wait(Phase::Idle, String::new()));
}

#[test]
fn the_oldest_unneeded_key_ids_leave_a_full_list() {
    let mut site = Site::new(true);
    for version in 2..=MOST_KEY_IDS + 1 {
        assert!(site.usage("v1").is_some());
        site.rotate(&format!("v{version}"));
        site.run(90);
    }
    assert_eq!([site.usage("v1"), site.usage("v2")], [None, Some(KeyUse::Unneeded)]);
}

#[test]
fn random_rotations_crashes_and_slow_writes_never_make_a_used_key_id_unneeded() {
    for seed in 0..20 {
        let random = SeededRandom::new(seed);
        let mut site = Site::new(true);
        let mut newest = 1;
        let mut in_flight: Vec<(u64, usize, String)> = Vec::new();

        for _ in 0..400 {
            let server = random.below(2) as usize;
            let value = random.below(3) as usize;
            match random.below(40) {
                0 => newest += 1,
                1..8 => site.servers[server] = format!("v{newest}"),
                8..16 => {
                    let due = site.seconds + random.below(PRUNE_DELAY);
                    in_flight.push((due, value, site.servers[server].clone()));
                }
                16 => site.crash_manager(),
                17 => site.denied = random.one_in(3).then_some(value),
                _ => {}
            }
            let next_step = site.seconds + 5;
            for (_, value, key_id) in in_flight.extract_if(.., |(due, ..)| *due <= next_step) {
                site.store[value] = key_id;
            }

            let action = site.step();
            assert!(
                !matches!(action, Action::Migrate(_)) || site.servers[0] == site.servers[1],
                "seed {seed}"
            );
            let in_flight_key_ids = in_flight.iter().map(|(_, _, key_id)| key_id);
            for key_id in site.store.iter().chain(&site.servers).chain(in_flight_key_ids) {
                assert_ne!(site.usage(key_id), Some(KeyUse::Unneeded), "seed {seed}");
            }
        }

        site.denied = None;
        site.rotate(&format!("v{newest}"));
        assert_eq!(site.run(1300), "Idle", "seed {seed}");
        assert_eq!(site.store, vec![format!("v{newest}"); 3], "seed {seed}");
    }
}

//! Random life cycles of a credential, in two clusters that share one server.
//!
//! The events are deletions in any order, restores, kills, outages and revocations that have no effect. The
//! simulated server checks the six invariants of `docs/rotation/rotate.md`, and each violation starts with the
//! number of its invariant. One that starts with "status" is about what the Rotation reports.
//!
//! Further events restore the server, change the source to a store with the same value, remove the annotations,
//! reject the administrator, and request an emergency whatever the manifest says.
//!
//! The clusters take turns, and pass the server's leases to each other.

use std::collections::{BTreeMap, BTreeSet};

use coffer_model::annotations::credentials::NOTE;
use coffer_model::annotations::rotation::{Fate, Generation, RETIRE, ROTATE, Stage, WHEN_UNUSED};
use coffer_model::rotation_status::Question;
use coffer_operator::rotation_requests::NotRevocable;
use coffer_resolver::spec::ExternalSecret;
use coffer_sim::random::SeededRandom;
use coffer_types::time::Clock as _;
use serde_json::{Value as Json, json};

use super::faults::Faults;
use super::pick;
use crate::generators::STATES;
use crate::rotation::outside::{Mistake, SEARCH, SERVER, Workload, number, value};
use crate::rotation::site::{COMPANION, NAME, Site, leased, rotated};
use crate::world::{ES, SECRETS, encode, seconds};

const STEPS: usize = 12;
/// Exceeds the sum of the longest pause after a rejected login and the longest pause between two searches.
const RECOVERY_SECONDS: u64 = 1500;
/// The resources that are backed up, and deleted at random.
const KINDS: [&str; 5] = [ES, STATES, SECRETS, "configmaps", "tokens"];

/// What the runs have exercised. The test fails if there was too little of something.
#[derive(Debug, Default)]
struct Counts {
    kills: u64,
    deletions: u64,
    namespaces: u64,
    restores: u64,
    cut_overs: u64,
    revoked: u64,
    abandoned: u64,
    revived: u64,
    revoked_again: u64,
    same_values: u64,
    removed_annotations: u64,
    emergencies: u64,
    statuses: u64,
    ready_after_survey: u64,
}

/// One of the two clusters, with what the checks need to know about its past.
struct Cluster {
    site: Site,
    /// The leases that this cluster has issued.
    issued: BTreeSet<usize>,
    /// The lease of each GeneratorState that this cluster has had, by the name of that state.
    recorded: BTreeMap<String, usize>,
    /// The leases that this cluster has reported as revoked, each with the [`Self::identity`] of that time.
    reported: BTreeMap<usize, [Json; 2]>,
}

impl Cluster {
    /// Creates a cluster without objects or an operator. Clusters with different `ordinal`s share no UID and no
    /// `force-sync` value.
    fn new(ordinal: u64, seed: u64, mistake: Option<Mistake>) -> Self {
        let mut site = Site::new(rotated(leased("24h")), (360_000, 360_000), seed, mistake);
        site.world.api.delete_namespace("ns");
        site.world.api.skip_versions(ordinal * 100_000);
        site.requests = ordinal * 100;
        site.outside().has_login_check = true;
        site.outside().issues_tokens = true;
        site.outside().workloads.resize_with(2, Workload::default);
        Self { site, issued: BTreeSet::new(), recorded: BTreeMap::new(), reported: BTreeMap::new() }
    }

    /// Returns all objects of the [`KINDS`] apart from the hand-made copy, each with its resource.
    fn objects(&self) -> Vec<(&'static str, Json)> {
        KINDS
            .iter()
            .flat_map(|&kind| self.site.world.api.all(kind).into_iter().map(move |it| (kind, it)))
            .filter(|(_, it)| it["metadata"]["name"] != "copy")
            .collect()
    }

    /// Creates what is missing of the manifests, as a deployment tool does.
    fn apply(&self) {
        let api = &self.site.world.api;
        api.put("namespaces", "", "ns", json!({"metadata": {"finalizers": ["kubernetes"]}}));
        let authority = json!({"type": "ConfigMap", "name": "admin"});
        for (kind, name, object) in [
            (SECRETS, "admin", json!({"data": {"password": encode("administrator")}})),
            ("configmaps", "admin", json!({"data": {"ca.crt": "certificate"}})),
            ("tokens", "t", json!({"spec": {"admin": "admin", "caProvider": authority}})),
            (ES, NAME, rotated(leased("24h"))),
        ] {
            if api.get(kind, "ns", name).is_none() {
                api.put(kind, "ns", name, object);
            }
        }
    }

    /// Returns the UIDs of the ExternalSecret and its companion. Objects with other UIDs do not remember the
    /// earlier revocations.
    fn identity(&self) -> [Json; 2] {
        [(ES, NAME), (SECRETS, COMPANION)].map(|(kind, name)| {
            self.site.world.api.get(kind, "ns", name).unwrap_or_default()["metadata"]["uid"].take()
        })
    }

    /// Gives the ExternalSecret its generator and its annotation back.
    fn revert(&self) {
        if self.is_edited() {
            self.site.world.api.edit(ES, "ns", NAME, |object| {
                object["spec"] = leased("24h")["spec"].take();
                object["metadata"]["annotations"][RETIRE] = WHEN_UNUSED.into();
            });
        }
    }

    /// Returns whether the ExternalSecret has lost its generator or its annotation.
    fn is_edited(&self) -> bool {
        let object = self.site.world.api.get(ES, "ns", NAME);
        object.is_some_and(|object| {
            object["spec"]["dataFrom"].is_null() || object["metadata"]["annotations"][RETIRE].is_null()
        })
    }

    /// Returns the number of the lease in the target.
    fn current(&self) -> Option<usize> {
        number(&self.site.services.delivered()?)
    }

    fn lease_of(&self, generation: &Generation) -> Option<usize> {
        self.recorded.get(generation.states.first()?).copied()
    }

    /// Returns whether this cluster has issued `lease`, and still has its GeneratorState.
    fn has_state(&self, lease: usize) -> bool {
        self.issued.contains(&lease)
            && self.site.world.api.all(STATES).iter().any(|it| it["spec"]["state"] == lease)
    }

    /// Returns whether `owner` must have a Rotation object: it has a credential that was issued under the
    /// annotation, and its namespace accepts new objects.
    fn needs_rotation(&self, owner: &ExternalSecret) -> bool {
        let api = &self.site.world.api;
        let is_rotated = |state: &Json| {
            let metadata = &state["metadata"];
            metadata["ownerReferences"][0]["uid"] == owner.uid.as_str()
                && metadata["annotations"][NOTE].as_str().unwrap().contains("traced")
        };
        let namespace = api.get("namespaces", "", "ns").unwrap_or_default();
        namespace["metadata"]["deletionTimestamp"].is_null() && api.all(STATES).iter().any(is_rotated)
    }

    /// Whether the token of the GeneratorState `name` was issued without the annotation, so that its value is not saved,
    /// and a store has replaced its generator since. An emergency revokes it, whatever that store has.
    fn is_unrecognizable(&self, name: &str) -> bool {
        let api = &self.site.world.api;
        let Some(state) = api.get(STATES, "ns", name) else { return false };
        let is_rotated = state["metadata"]["annotations"][NOTE].as_str().unwrap().contains("traced");
        let is_saved = api.get(SECRETS, "ns", &format!("{name}.credential")).is_some();
        let reads_store = api.get(ES, "ns", NAME).unwrap()["spec"]["dataFrom"].is_null();
        reads_store && !is_rotated && !is_saved
    }

    /// Returns whether an event has reported `lease` as abandoned.
    fn has_reported(&self, lease: usize) -> bool {
        let report = format!("the Token {lease} of namespace");
        self.site.world.api.all("events").iter().any(|it| it["message"].as_str().unwrap().contains(&report))
    }

    /// Formats the Rotation, the GeneratorStates and the abandonments, for the report of a violation.
    fn records(&self) -> String {
        let mut lines =
            vec![format!("rotation: {} {:?}", self.site.condition(), self.site.record().unconfirmed)];
        for state in self.site.world.api.all(STATES) {
            let Json::Object(mut metadata) = state["metadata"].clone() else { continue };
            metadata.retain(|key, _| ["annotations", "deletionTimestamp", "name"].contains(&key.as_str()));
            lines.push(format!("lease {}: {} {}", state["spec"]["state"], json!(metadata), state["status"]));
        }

        let events = self.site.world.api.all("events");
        let abandoned = events.iter().filter(|it| it["reason"] == "CredentialAbandoned");
        lines.extend(abandoned.map(|it| it["message"].to_string()));
        lines.join("\n")
    }

    /// Returns the leases that the server has revoked.
    fn revoked(&self) -> BTreeSet<usize> {
        (1..).zip(&self.site.outside().leases).filter(|(_, it)| it.is_revoked).map(|(id, _)| id).collect()
    }

    /// Returns whether the original manifest is Ready, its rotation has finished, and one GeneratorState is
    /// left.
    fn is_settled(&self) -> bool {
        let api = &self.site.world.api;
        api.get(ES, "ns", NAME).is_some()
            && !self.is_edited()
            && self.site.ready() == "True SecretSynced"
            && self.site.record().stage == Stage::Finished
            && api.count(STATES, "ns") == 1
    }
}

/// The state of one run.
struct Run<'a> {
    /// The cluster whose turn it is.
    here: Cluster,
    other: Cluster,
    /// The objects of the last backup, which may come from either cluster.
    backup: Vec<(&'static str, Json)>,
    seed: u64,
    random: SeededRandom,
    /// Draws the further events, if the run has them. It is a separate generator, so that they do not change
    /// the other events of a seed.
    further: Option<SeededRandom>,
    /// The leases that a restore of the server has made valid again.
    revived: BTreeSet<usize>,
    /// Whether a credential may have been issued without the annotation.
    has_removed_annotations: bool,
    counts: &'a mut Counts,
    /// The steps so far, for the report of a violation.
    history: Vec<String>,
}

/// Plays the scenario of `seed`. The error describes the first violation, with the steps before it.
fn run(
    seed: u64,
    mistake: Option<Mistake>,
    has_further_events: bool,
    counts: &mut Counts,
) -> Result<(), String> {
    let runtime = super::runtime();
    let _entered = runtime.enter();
    let [here, other] = [0, 1].map(|ordinal| Cluster::new(ordinal, seed, mistake));
    let mut run = Run {
        here,
        other,
        backup: Vec::new(),
        seed,
        random: SeededRandom::new(seed),
        further: has_further_events.then(|| SeededRandom::new(seed ^ 0x5eed)),
        revived: BTreeSet::new(),
        has_removed_annotations: false,
        counts,
        history: Vec::new(),
    };

    let result = runtime.block_on(run.play());
    run.counts.revoked += run.here.revoked().len() as u64;
    result.map_err(|violation| {
        format!("{violation}\nafter: {}\n{}", run.history.join("\n  "), run.here.records())
    })
}

impl Run<'_> {
    async fn play(&mut self) -> Result<(), String> {
        for _ in 0..2 {
            self.switch();
            self.here.apply();
            self.pass(0).await?;
            self.start_pods();
        }
        self.backup = self.here.objects();

        for _ in 0..STEPS {
            if self.random.one_in(5) {
                self.switch();
            }
            self.disturb();
            self.act().await?;
            self.further_event().await?;
            self.pass(pick(&self.random, &[0, 0, 1, 4, 50])).await?;
        }

        for _ in 0..2 {
            self.switch();
            self.recover().await?;
        }
        Ok(())
    }

    /// Gives the turn, and with it the server's leases, to the other cluster.
    fn switch(&mut self) {
        std::mem::swap(&mut self.here.site.outside().leases, &mut self.other.site.outside().leases);
        std::mem::swap(&mut self.here, &mut self.other);
        self.history.push("in the other cluster".to_owned());
    }

    /// Starts a pod with the target's value for each workload that has none running. That takes a second of its own,
    /// because a pod from the second in which its Secret is created counts as having started with that.
    fn start_pods(&self) {
        self.here.site.world.clock.advance(seconds(1));
        let value = self.here.site.services.delivered();
        for workload in self.here.site.outside().workloads.iter_mut().filter(|it| it.running.is_none()) {
            workload.running.clone_from(&value);
        }
        self.here.site.world.clock.advance(seconds(1));
    }

    fn stop_pods(&self) {
        self.here.site.outside().workloads.fill_with(Workload::default);
    }

    /// Starts one random fault or changes the holders, or ends all faults.
    fn disturb(&mut self) {
        let site = &self.here.site;
        let what = ["kill", "kill", "outage", "lie", "pin", "copy", "start", "stop", "clear", "clear", ""];
        let what = pick(&self.random, &what);
        match what {
            "kill" => site.faults().calls_until_kill = Some(self.random.below(30)),
            "outage" => site.faults().outage = Some(pick(&self.random, &[SERVER, SEARCH])),
            "lie" => site.outside().ignores_revocations = true,
            "pin" => site.outside().workloads[1].is_pinned = true,
            "copy" => site.outside().copy = site.services.delivered(),
            "start" => self.start_pods(),
            "stop" => self.stop_pods(),
            "clear" => self.clear(),
            _ => {}
        }
        self.history.push(what.to_owned());
    }

    /// Ends all faults, unpins the workload and removes the copy.
    fn clear(&self) {
        let site = &self.here.site;
        let process = site.faults().process;
        *site.faults() = Faults { process, ..Faults::default() };
        site.outside().ignores_revocations = false;
        site.outside().workloads[1].is_pinned = false;
        site.outside().copy = None;
        site.outside().rejects_administrator = false;
    }

    /// Performs one random action of a person or a deployment tool.
    async fn act(&mut self) -> Result<(), String> {
        let what = ["rotate", "rotate", "emergency", "bad", "dead", "delete", "delete", "delete"];
        let what = [&what[..], &["prune", "namespace", "apply", "apply", "back up", "restore"]].concat();
        let what = pick(&self.random, &what);
        self.history.push(what.to_owned());

        let api = self.here.site.world.api.clone();
        let exists = api.get(ES, "ns", NAME).is_some();
        match what {
            "rotate" if exists => self.here.site.rotate(),
            "emergency" if exists => {
                self.here.revert();
                self.here.site.emergency();
            }
            "bad" if exists => {
                for is_bad in [true, false] {
                    self.here.site.outside().issues_bad_ones = is_bad;
                    self.here.site.rotate();
                    self.pass(0).await?;
                }
            }
            "dead" => self.replace_dead_credential().await?,
            "delete" => drop(self.delete_any()),
            "prune" => api.delete_object(ES, "ns", NAME),
            "namespace" => self.delete_namespace().await?,
            "back up" => self.backup = self.here.objects(),
            "restore" => self.restore().await,
            _ => self.here.apply(),
        }
        Ok(())
    }

    /// Plays one random further event, if the run has them.
    async fn further_event(&mut self) -> Result<(), String> {
        let Some(random) = &self.further else { return Ok(()) };
        let what = pick(
            random,
            &[
                "server restore",
                "same value",
                "no annotations",
                "administrator",
                "revert",
                "command's emergency",
                "",
                "",
                "",
                "",
            ],
        );
        self.history.push(what.to_owned());

        let site = &self.here.site;
        let exists = site.world.api.get(ES, "ns", NAME).is_some();
        match what {
            "server restore" => self.restore_server().await?,
            "same value" if exists && let Some(lease) = self.here.current() => {
                site.read_from_store(&value(lease));
                self.counts.same_values += 1;
                self.pass(50).await?;
            }
            "no annotations" if exists => {
                site.world.api.edit(ES, "ns", NAME, |it| it["metadata"]["annotations"] = json!({}));
                self.has_removed_annotations = true;
                self.counts.removed_annotations += 1;
            }
            "command's emergency" if exists && let Ok(scope) = site.emergency_scope() => {
                let leases = scope.revokes.iter().filter_map(|name| self.here.recorded.get(name));
                site.outside().leaked.extend(leases.map(|lease| value(*lease)));
                let unrecognizable = scope.revokes.iter().filter(|name| self.here.is_unrecognizable(name));
                let values = Vec::from_iter(unrecognizable.map(|name| value(self.here.recorded[name])));
                site.outside().unrecognizable.extend(values);
                site.annotate(ROTATE, Vec::from_iter(scope.revokes).join(",").into());
                self.counts.emergencies += 1;
            }
            "administrator" => site.outside().rejects_administrator = true,
            "revert" => self.here.revert(),
            _ => {}
        }
        Ok(())
    }

    /// Restores the server from a backup, which makes the leases valid again that were reported as revoked.
    async fn restore_server(&mut self) -> Result<(), String> {
        let site = &self.here.site;
        let mut revived = self.here.revoked();
        revived.retain(|it| self.here.reported.contains_key(it));
        for lease in &revived {
            site.outside().leases[lease - 1].is_revoked = false;
            // Revoking it again is no violation, even if somebody has kept the value.
            site.outside().leaked.insert(value(*lease));
        }
        site.outside().surveys.clear();

        self.counts.revived += revived.len() as u64;
        self.revived.extend(&revived);
        if !revived.is_empty() {
            self.pass(300).await?;
        }
        Ok(())
    }

    /// Deletes one random object. Returns whether any was left to delete.
    fn delete_any(&mut self) -> bool {
        let objects = self.here.objects();
        let live =
            Vec::from_iter(objects.iter().filter(|(_, it)| it["metadata"]["deletionTimestamp"].is_null()));
        if live.is_empty() {
            return false;
        }

        let (kind, object) = pick(&self.random, &live);
        let name = object["metadata"]["name"].as_str().unwrap();
        self.here.site.world.api.delete_object(kind, "ns", name);
        self.history.push(format!("{kind}/{name} is deleted"));
        self.counts.deletions += 1;
        true
    }

    /// Deletes the namespace and its objects in a random order, checks that it empties, and creates it again.
    async fn delete_namespace(&mut self) -> Result<(), String> {
        let api = self.here.site.world.api.clone();
        // The deletion would wait for pods that cannot be listed.
        self.here.site.faults().outage.take_if(|it| *it == SEARCH);
        api.delete_object("namespaces", "", "ns");
        while self.delete_any() {
            if self.random.one_in(4) {
                self.stop_pods();
            }
            self.pass(0).await?;
        }

        self.stop_pods();
        self.here.site.outside().copy = None;
        for pause in [5, 60, 300, 120] {
            self.pass(pause).await?;
            if self.here.objects().is_empty() {
                api.put("namespaces", "", "ns", json!({}));
                self.here.apply();
                self.counts.namespaces += 1;
                return Ok(());
            }
        }
        Err(format!("6: the namespace still has {:?}", self.here.objects()))
    }

    /// Replaces this cluster with a new one that has the objects of the last backup, without their UIDs, owners
    /// or status.
    async fn restore(&mut self) {
        let mistake = self.here.site.services.mistake;
        let restored = Cluster::new(self.history.len() as u64, self.seed, mistake);
        for (kind, mut object) in self.backup.clone() {
            let mut metadata = object["metadata"].take();
            if metadata["deletionTimestamp"].is_string() {
                continue;
            }
            if mistake == Some(Mistake::TrustsRestoredRecords) && kind == STATES {
                let note = &mut metadata["annotations"][NOTE];
                *note = note.as_str().unwrap().replace("\"uid\"", "\"ignored\"").into();
            }
            for field in ["labels", "annotations", "finalizers"] {
                object["metadata"][field] = metadata[field].take();
            }
            object.as_object_mut().unwrap().remove("status");
            restored.site.world.api.put(kind, "ns", metadata["name"].as_str().unwrap(), object);
        }
        restored.apply();

        let mut lost = std::mem::replace(&mut self.here, restored).site;
        lost.faults().killed = true;
        lost.operator.take().unwrap().kill().await;
        self.here.site.outside().leases = std::mem::take(&mut lost.outside().leases);
        self.counts.restores += 1;
    }

    /// Revokes the current lease behind the operator's back, and checks that the next rotation is a cut-over.
    async fn replace_dead_credential(&mut self) -> Result<(), String> {
        self.here.apply();
        let is_quiet = self.here.is_settled()
            && self.here.site.faults().outage.is_none()
            && !self.here.site.outside().rejects_administrator;
        let Some(dead) = self.here.current().filter(|_| is_quiet) else { return Ok(()) };

        self.here.site.outside().leases[dead - 1].is_revoked = true;
        self.here.site.rotate();
        self.pass(0).await?;

        self.counts.cut_overs += 1;
        let record = self.here.site.record();
        let mut successors = record.generations.iter().filter(|it| Some(dead) < self.here.lease_of(it));
        match successors.next() {
            Some(successor) if !successor.cut_over => {
                Err(format!("5: the restarts are paced after {dead} died"))
            }
            _ => Ok(()),
        }
    }

    /// Lets time pass with a garbage collector, starts an operator whenever there is none, and checks the result.
    async fn pass(&mut self, time: u64) -> Result<(), String> {
        self.here.site.outside().lists_credentials = self.further.is_some();
        // Many events can share an instant, and only the calls that follow from one of them can be a loop.
        self.here.site.outside().calls = Default::default();
        let revoked = self.here.revoked();
        let known = self.here.site.outside().leases.len();

        for time in BTreeSet::from([0, time]) {
            self.here.site.world.pass_collecting(seconds(time)).await;
            while self.here.site.operator.is_none() || self.here.site.faults().killed {
                self.counts.kills += u64::from(self.here.site.operator.is_some());
                self.history.push("the operator starts".to_owned());
                self.here.site.start().await;
            }

            for state in self.here.site.world.api.all(STATES) {
                let lease = usize::try_from(state["spec"]["state"].as_u64().unwrap()).unwrap();
                self.here.recorded.insert(state["metadata"]["name"].as_str().unwrap().to_owned(), lease);
                // A lease that is issued without the annotation is retired without a search for its pods.
                let note = state["metadata"]["annotations"][NOTE].as_str().unwrap();
                if self.has_removed_annotations && !note.contains("traced") {
                    self.here.site.outside().leaked.insert(value(lease));
                }
            }
        }
        self.here.issued.extend(known + 1..=self.here.site.outside().leases.len());
        crate::role::check(&self.here.site.world.api.take_requests())?;

        let record = self.here.site.record();
        let fates = Vec::from_iter(record.generations.iter().map(|it| (self.here.lease_of(it), it.fate)));
        let leases = format!("{:?} of {:?}", self.here.current(), self.here.site.live());
        self.history.push(format!("{time} s: {leases}, {fates:?} {} {}", record.stage, record.obstacle));

        let just_revoked = &self.here.revoked() - &revoked;
        self.counts.revoked_again += just_revoked.intersection(&self.revived).count() as u64;
        let identity = self.here.identity();
        for lease in fates.into_iter().filter_map(|(lease, fate)| lease.filter(|_| fate == Fate::Revoked)) {
            if self.here.issued.contains(&lease) {
                self.here.reported.entry(lease).or_insert_with(|| identity.clone());
            }
        }

        self.check(&just_revoked)?;
        if self.further.is_some() { self.check_status() } else { Ok(()) }
    }

    /// Checks that the Rotation, `coffer rotate` and the metric agree, and that Ready is true of the server as
    /// the last survey saw it.
    fn check_status(&mut self) -> Result<(), String> {
        let site = &self.here.site;
        let object = site.world.api.get(ES, "ns", NAME).and_then(|it| ExternalSecret::parse(&it));
        let condition = site.condition();
        let Some(object) = object.filter(|it| !it.deleting) else { return Ok(()) };
        if condition.is_empty() {
            return match self.here.needs_rotation(&object) {
                true => Err("status: a rotated credential is valid, and no Rotation shows it".to_owned()),
                false => Ok(()),
            };
        }

        let record = site.record();
        let status = coffer_operator::rotation_status::of(&object, &record, site.world.clock.now());
        let is_ready = condition.starts_with("Ready");
        let exits_with_zero = status.answer(Question::Ready) == Some(true);
        let is_stuck = site
            .metrics
            .render()
            .lines()
            .any(|line| line.starts_with("coffer_rotation_stuck{") && line.ends_with(" 1"));

        // Without a companion, as in a namespace that is being deleted, the command only fails.
        let has_other_reason =
            record.current().is_some() && !condition.ends_with(&status.conditions[0].reason);
        if has_other_reason || exits_with_zero != is_ready || is_stuck != condition.starts_with("Stalled") {
            return Err(format!(
                "status: {condition}, but the command has {:?} and the metric {is_stuck}",
                status.reason
            ));
        }
        if is_ready && site.emergency_scope() == Err(NotRevocable::LostRecord) {
            return Err("status: Ready although the command would reject an emergency".to_owned());
        }
        self.counts.statuses += 1;

        let current = self.here.current().filter(|it| is_ready && self.here.has_state(*it));
        let survey = site.outside().surveys.iter().rfind(|(by, _)| Some(*by) == current).cloned();
        let Some((current, listed)) = survey else { return Ok(()) };
        self.counts.ready_after_survey += 1;
        let listed = listed.ok_or("status: Ready although the administrator is rejected")?;

        let should_have_ended = |lease: &usize| {
            let is_replaced = self.here.has_state(*lease) && condition != "Ready Keeping";
            *lease != current && (is_replaced || self.here.reported.get(lease) == Some(&self.here.identity()))
        };
        match listed.iter().find(|it| site.live().contains(it) && should_have_ended(it)) {
            Some(lease) => Err(format!("status: Ready although lease {lease} is valid")),
            None if !listed.contains(&current) => Err("status: Ready without a working lease".to_owned()),
            None => Ok(()),
        }
    }

    /// Checks the six invariants, as far as they must hold at any time. `just_revoked` has the leases that the
    /// server has revoked in this step.
    fn check(&self, just_revoked: &BTreeSet<usize>) -> Result<(), String> {
        let site = &self.here.site;
        if let Some(lease) = self.here.current().filter(|it| !site.outside().leases[it - 1].works) {
            return Err(format!("1: lease {lease} was delivered without a login"));
        }
        if let Some(violation) = site.outside().violations.pop() {
            return Err(format!("2: {violation}"));
        }

        let record = site.record();
        let is_valid = |generation: &Generation| {
            self.here
                .lease_of(generation)
                .is_some_and(|lease| site.live().contains(&lease) && !self.revived.contains(&lease))
        };
        if record.generations.iter().any(|it| it.fate == Fate::Revoked && is_valid(it)) {
            return Err("3: a valid lease is reported as revoked".to_owned());
        }
        if let Some(lease) = just_revoked.difference(&self.here.issued).next() {
            return Err(format!("4: lease {lease} of another cluster was revoked"));
        }
        // If rotations have overtaken each other, pods may still have a generation before the replaced one. The
        // operator never falls back on one that has failed.
        let is_dead_fallback = |it: &Generation| !it.fate.has_ended() && !it.failed && !is_valid(it);
        if let [earlier @ .., replaced, current] = record.generations.as_slice()
            && current.cut_over
            && is_valid(replaced)
            && !earlier.iter().any(is_dead_fallback)
        {
            return Err("5: all workloads restart while their lease works".to_owned());
        }
        match record.current().is_some() && record.stage != Stage::Finished && record.obstacle.is_empty() {
            true => Err("6: an unfinished rotation names no obstacle".to_owned()),
            false => Ok(()),
        }
    }

    /// Ends the faults and applies the manifests, and checks that the rotation then finishes without a person.
    async fn recover(&mut self) -> Result<(), String> {
        self.clear();
        self.history.push("calm".to_owned());
        for _ in 0..RECOVERY_SECONDS / 50 {
            self.here.revert();
            self.here.apply();
            self.pass(50).await?;
            self.start_pods();
            if self.here.is_settled() {
                return self.check_server();
            }
        }
        Err(format!("6: the rotation did not finish: {}", self.here.site.message()))
    }

    /// Checks that the target has a working lease, and that every other working one was reported. A kill can
    /// come between the issue of a token and its record, so only recorded ones count.
    fn check_server(&mut self) -> Result<(), String> {
        let Cluster { site, issued, recorded, .. } = &self.here;
        let mut working = site.live();
        working.retain(|it| site.outside().leases[it - 1].works && issued.contains(it));
        let Some(current) = self.here.current().filter(|it| working.contains(it)) else {
            return Err("1: the target has no working lease of its own".to_owned());
        };

        working.retain(|id| {
            *id != current && !self.revived.contains(id) && recorded.values().any(|lease| lease == id)
        });
        self.counts.abandoned += working.len() as u64;
        match working.iter().find(|it| !self.here.has_reported(**it)) {
            Some(lease) => Err(format!("4: lease {lease} is valid, and has neither a record nor a report")),
            None => Ok(()),
        }
    }
}

mod slow {
    use super::*;

    #[test]
    fn no_seed_breaks_an_invariant() {
        let first = super::super::env_number("COFFER_SEED", 0);
        let seeds = super::super::env_number("COFFER_SEEDS", 8);
        let mut total = Counts::default();
        let failure =
            |seed| Some(format!("COFFER_SEED={seed}: {}", run(seed, None, true, &mut total).err()?));
        let failures = Vec::from_iter((first..first + seeds).filter_map(failure));
        assert!(failures.is_empty(), "{} of {seeds} runs failed:\n{}", failures.len(), failures.join("\n\n"));

        // Runs that lack one of these events or checks would show nothing about it.
        let covered = [
            total.kills,
            total.namespaces,
            total.restores,
            total.revoked,
            total.same_values,
            total.removed_annotations,
            total.emergencies,
            total.statuses,
            total.ready_after_survey,
        ];
        assert!(
            super::super::is_small_sample(first, seeds) || covered.iter().all(|count| seeds <= 4 * count),
            "{total:?}"
        );
        assert!(seeds < 100 || 0 < total.revoked_again, "{total:?}");
        #[expect(clippy::print_stdout, reason = "the long run reports what it covered")]
        {
            println!("{seeds} runs: {total:?}");
        }
    }

    #[test]
    fn an_interrupted_issue_on_a_lying_server_is_reported() {
        assert_eq!(run(1805, None, false, &mut Counts::default()), Ok(()));
    }

    #[test]
    fn a_kill_while_a_credential_is_abandoned_loses_no_report() {
        assert_eq!(run(1686, None, true, &mut Counts::default()), Ok(()));
    }

    #[test]
    fn a_dead_credential_from_before_an_overtaken_rotation_ends_the_pacing() {
        assert_eq!(run(654, None, true, &mut Counts::default()), Ok(()));
    }

    #[test]
    fn planted_mistakes_are_caught() {
        // Each search starts at a seed that is known to catch its mistake.
        for (mistake, first, expected) in [
            (Mistake::TakesRejectionForLogin, 7, "1: lease"),
            (Mistake::IgnoresPodsOfDeletedSecret, 9, "2: lease"),
            (Mistake::TrustsRevocation, 6, "3: "),
            (Mistake::TrustsRestoredRecords, 0, "4: "),
            (Mistake::HidesAbandonment, 8, "4: "),
            (Mistake::RejectsPredecessor, 0, "5: "),
            (Mistake::LosesSavedValues, 2, "6: "),
            (Mistake::LosesFailedSurveys, 30, "status: Ready although the administrator"),
            (Mistake::LosesRotations, 0, "status: a rotated credential"),
        ] {
            let has_further_events = expected.starts_with("status");
            let catches = |seed: &u64| {
                run(*seed, Some(mistake), has_further_events, &mut Counts::default())
                    .is_err_and(|found| found.starts_with(expected))
            };
            let seed = (first..first + 100).find(catches);
            assert!(seed.is_some(), "{mistake:?}");
            #[expect(clippy::print_stdout, reason = "it names the seed to start at")]
            {
                println!("{mistake:?}: {seed:?}");
            }
        }
    }
}

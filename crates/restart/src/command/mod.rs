//! The rollout of `coffer restart` or of a rotation. It repeats rounds until nothing is left for it to do.

mod tally;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use coffer_inventory::cluster::Inventory;
use coffer_inventory::consumers::Evaluator;
use coffer_inventory::consumers::settings::FileReads;
use coffer_inventory::external::External;
use coffer_inventory::input::{Input, InputKind};
use coffer_inventory::list::{self, SearchResult};
use coffer_inventory::object::Object;
use coffer_inventory::pod::Pod;
use coffer_inventory::pod::uses::UseKind;
use coffer_inventory::secret::{Secret, Subject};
use coffer_inventory::target::Target;
use coffer_inventory::verdict::Verdict;
use coffer_inventory::{kinds, text};
use coffer_lang::label_selector::LabelSelector;
use coffer_model::ObjectRef;
use coffer_model::json::filled;
use coffer_runtime::api::{Api, ApiError, ObjectKey, PODS};
use coffer_types::time::Timestamp;
use futures::future::BoxFuture;
use kube::{Client, Error};
use parking_lot::Mutex;
use serde::Serialize;

use self::tally::{Findings, Tally};
use crate::annotation::Annotation;
use crate::content::Content;
use crate::decide::{Plan, Policy};
use crate::engine::Engine;
use crate::focus::Focus;
use crate::observe::{Observation, Snapshot};
use crate::options::{Options, PROBATION};
use crate::report::Report;
use crate::store::{Store, Stored};
use crate::unverified;

/// The shortest time between two checks of a rollout's progress.
const PAUSE: Duration = Duration::from_secs(1);
/// How often a rollout that is otherwise over retries a failed write of its record or of a workload's annotation.
const REWRITES: u32 = 3;
/// The time for which requests may fail, or a disruption budget may deny evictions, before the rollout gives up.
const HINDRANCE_TIMEOUT: Duration = Duration::from_secs(300);

/// What [`roll`] restarts, and how.
#[derive(Debug, Clone)]
pub struct Request {
    /// The namespace, or "" for all.
    pub namespace: String,
    /// The Secrets and ConfigMaps. With `None`, every Secret that a selected workload uses.
    pub inputs: Option<Vec<Input>>,
    /// The ExternalSecrets that the caller has named in place of their Secrets. Each that is not ready is reported as a
    /// problem.
    pub external_secrets: Vec<String>,
    /// Selects workloads by their labels.
    pub selector: Option<LabelSelector>,
    /// If it is set, only these workloads are restarted.
    pub only: Option<Vec<ObjectRef>>,
    /// The workloads to leave alone. Each has to exist, or to have left a failure on record.
    pub excluded: Vec<Target>,
    /// Whether pods are evicted if their workload would not replace them, as when its update strategy is `OnDelete`.
    pub evict: bool,
    /// The number of workloads that may roll at once, or 0 for all.
    pub max_parallel: usize,
    /// How long the first pod with a new value has to stay ready.
    pub probation: Duration,
    /// Whether [`roll`] also waits for the last restarts to finish, instead of returning once they have begun.
    pub wait: bool,
    /// The time limit of the whole rollout. Each workload has its own deadline in any case.
    pub timeout: Option<Duration>,
    /// Whether nothing is written.
    pub dry_run: bool,
    /// When the rollout was requested, which defaults to now. A caller that resumes a rollout passes the original time,
    /// so that a restart which somebody has reverted since is not repeated.
    pub asked_at: Option<Timestamp>,
    /// Whether a workload outside its restart window is left for a later rollout.
    ///
    /// A rotation without it is urgent, and does not wait for the restarts of the values that it replaces either.
    pub keeps_windows: bool,
}

impl Default for Request {
    fn default() -> Self {
        Self {
            namespace: String::new(),
            inputs: Some(Vec::new()),
            external_secrets: Vec::new(),
            selector: None,
            only: None,
            excluded: Vec::new(),
            evict: false,
            max_parallel: 1,
            probation: PROBATION,
            wait: false,
            timeout: None,
            dry_run: false,
            asked_at: None,
            keeps_windows: false,
        }
    }
}

/// The result of [`roll`].
#[derive(Debug, Clone, Serialize)]
pub struct Reports {
    /// The worst verdict of `items`.
    pub verdict: Verdict,
    /// One report for each namespace, sorted by name. A problem that prevented the rollout is reported for the
    /// request's namespace.
    pub items: Vec<Report>,
    /// Whether a workload's pods have failed with a new value. A rejected write or a wrong image is no such failure.
    #[serde(skip)]
    pub has_failed: bool,
    /// The workloads whose failure has kept others from their restart. For a request in one namespace, the caller can
    /// add them to [`Request::excluded`] and try again.
    #[serde(skip)]
    pub culprits: Vec<Target>,
    /// Describes the first workload that is blocked or halted. A closed restart window does not count.
    #[serde(skip)]
    pub hindrance: Option<String>,
    /// What the caller should know, although it does not affect the verdict.
    #[serde(skip)]
    pub warnings: Vec<String>,
}

impl Reports {
    fn new(items: Vec<Report>) -> Self {
        let verdict = items.iter().map(|it| it.verdict).max().unwrap_or(Verdict::Current);
        Self {
            verdict,
            items,
            has_failed: false,
            culprits: Vec::new(),
            hindrance: None,
            warnings: Vec::new(),
        }
    }

    fn refusal(namespace: &str, problem: String) -> Self {
        Self::new(vec![Report::new(namespace, Vec::new(), vec![problem])])
    }
}

/// Restarts the workloads that hold a stale key. While it waits, `progress` receives a line for each step.
///
/// # Errors
/// If the first request for a Secret or ConfigMap fails. Nothing has been restarted then.
pub fn roll<'a>(
    client: &'a Client,
    request: &'a Request,
    options: &'a Options,
    progress: &'a mut (dyn FnMut(&str) + Send),
) -> BoxFuture<'a, Result<Reports, Error>> {
    Box::pin(async move {
        let command = Command { client, request, options, reread: Mutex::default() };
        match command.scope().await {
            Ok((scope, absent)) => command.run(scope, &absent, progress).await,
            Err(problem) => Ok(Reports::refusal(&request.namespace, problem)),
        }
    })
}

struct Command<'a> {
    client: &'a Client,
    request: &'a Request,
    options: &'a Options,
    /// For each namespace whose ExternalSecrets were listed, the Secrets whose files they declare to be read again.
    reread: Mutex<BTreeMap<String, BTreeSet<String>>>,
}

/// The Secrets and ConfigMaps for which a command restarts workloads, by namespace.
type Scope = BTreeMap<String, BTreeSet<Input>>;

/// What a restart command has read in one namespace, before it decides on the next step.
struct Evidence {
    observed: Observation,
    /// The objects that the command names.
    subjects: Vec<(Input, Subject)>,
    /// Describes the named ExternalSecrets that are not ready.
    unsynced: Vec<String>,
}

impl Command<'_> {
    fn selects(&self, inventory: &Inventory, workload: &ObjectRef) -> bool {
        let labels = inventory.controllers.get(workload).map(|it| &it.labels);
        let matches = |it: &LabelSelector| {
            labels.is_some_and(|labels| it.matches_with(|key| labels.get(key).map(String::as_str)))
        };
        self.request.only.as_ref().is_none_or(|only| only.contains(workload))
            && self.request.selector.as_ref().is_none_or(matches)
            && !self.excludes(workload)
    }

    fn excludes(&self, workload: &ObjectRef) -> bool {
        self.request.excluded.iter().any(|it| it.is(workload))
    }

    /// Resolves the request to the Secrets and ConfigMaps of each namespace. It also returns the excluded workloads
    /// that do not exist. The error is the problem to report.
    async fn scope(&self) -> Result<(Scope, Vec<&Target>), String> {
        let Request { namespace, inputs, excluded, selector, .. } = self.request;
        let named = inputs.as_ref().filter(|_| !namespace.is_empty());
        let named = named.map(|inputs| Scope::from([(namespace.clone(), inputs.iter().cloned().collect())]));
        if let Some(scope) = named.as_ref().filter(|_| excluded.is_empty() && selector.is_none()) {
            return Ok((scope.clone(), Vec::new()));
        }

        let inventory = inventory(self.client, self.options, namespace).await;
        complete(&inventory)?;
        let workloads = || inventory.controllers.keys().chain(inventory.pods.iter().map(|pod| &pod.workload));
        let absent =
            Vec::from_iter(excluded.iter().filter(|it| !workloads().any(|workload| it.is(workload))));
        if selector.is_some() && !workloads().any(|it| self.selects(&inventory, it)) {
            return Err(
                "the selector matches no workload; it applies to a workload's own labels, not its pods'"
                    .to_owned(),
            );
        }

        // Find the namespaces in which a selected workload uses a requested input.
        let mut scope = Scope::new();
        for pod in
            inventory.pods.iter().filter(|pod| !pod.finished && self.selects(&inventory, &pod.workload))
        {
            let wanted =
                |it: &Input| inputs.as_ref().map_or(it.kind == InputKind::Secret, |all| all.contains(it));
            for input in pod.uses.iter().map(|usage| usage.input()).filter(wanted) {
                scope.entry(pod.namespace.clone()).or_default().insert(input);
            }
        }
        match inputs.iter().flatten().find(|it| !scope.values().any(|used| used.contains(it))) {
            Some(unused) if named.is_none() => Err(format!("no pod uses {unused}, so nothing was restarted")),
            _ => Ok((named.unwrap_or(scope), absent)),
        }
    }

    fn policy(&self) -> Policy {
        let request = self.request;
        Policy {
            excluded: request.excluded.clone(),
            keeps_windows: request.keeps_windows,
            awaits_all: request.wait && request.inputs.is_some(),
            is_rotation: self.options.is_rotation,
            is_dry_run: request.dry_run,
            evict: request.evict,
            max_parallel: request.max_parallel,
            probation: request.probation,
            ..Policy::default()
        }
    }

    /// Runs the rollout in rounds, each of which reads the namespaces in `scope` and starts the restarts that are due.
    /// It ends when nothing is left to do, nothing has moved for too long, or it times out. `absent` has the workloads
    /// that the user has excluded and that do not exist.
    async fn run(
        &self,
        mut scope: Scope,
        absent: &[&Target],
        progress: &mut (dyn FnMut(&str) + Send),
    ) -> Result<Reports, Error> {
        let request = self.request;
        let clock = &self.options.clock;
        let mut engine = Engine::new(Api::new(self.client.clone()), clock.clone(), self.policy());
        engine.store.shared = self.options.readings.records.clone();
        let begun = clock.monotonic();

        // Read the cluster once, stop if the rollout cannot begin, and fix the time at which it was asked for.
        let first = self.gather(&engine.store, &scope).await?;
        if let Some(refusal) = self.refusal(&first, absent) {
            return Ok(refusal);
        }
        let now = first.iter().map(|it| it.observed.inventory.now).min().unwrap_or_default();
        engine.policy.asked_at = Some(request.asked_at.unwrap_or(now).as_second());

        // `tally` collects the results of the rounds for the report. The loop breaks with the reason for giving up.
        let mut tally = Tally::new(request, self.options);
        let mut evidence = Ok(first);
        let mut round_began = begun;
        let mut last_unhindered = begun;
        let mut write_retries = 0;
        let why = loop {
            // Run a round on what was read. The result says whether a write has failed and should be repeated.
            let result = match evidence {
                Ok(evidence) => self.round(&mut engine, &evidence, &mut tally).await,
                Err(error) => Err(error),
            };
            // Once nothing can move any more, finish, after a few more rounds if a write has failed.
            if let Ok(has_failed_write) = result
                && (request.dry_run || !tally.continues())
            {
                if !has_failed_write || write_retries == REWRITES {
                    return Ok(tally.finish(None, progress));
                }
                write_retries += 1;
            }

            // A namespace in which nothing is left to do is not read again.
            let is_idle =
                |namespace: &str| engine.plans.get(namespace).is_some_and(|it| it.decisions.is_empty());
            scope.retain(|it, _| !(result == Ok(false) && tally.is_done(it) && is_idle(it)));
            tally.show(result.err(), progress);

            // Give up if failing requests or a disruption budget have prevented all progress for too long.
            let now = clock.monotonic();
            if !tally.is_hindered() {
                last_unhindered = now;
            } else if HINDRANCE_TIMEOUT <= now.saturating_sub(last_unhindered) {
                break format!(
                    "gave up after {} without progress",
                    text::span(HINDRANCE_TIMEOUT.as_secs().cast_signed())
                );
            }

            // Pause and read the cluster for the next round, unless the timeout comes first. An incomplete list is an
            // error.
            let time_left = request
                .timeout
                .map_or(Duration::MAX, |limit| limit.saturating_sub(now.saturating_sub(begun)));
            let pause = engine.plans.values().find_map(Plan::hurry).unwrap_or(PAUSE);
            let next = async {
                // A round lists pods, so a slow one is followed by a longer pause.
                clock.sleep(pause.max(now.saturating_sub(round_began))).await;
                round_began = clock.monotonic();
                let all = self
                    .gather(&engine.store, &scope)
                    .await
                    .map_err(|error| ApiError::from(error).message)?;
                all.iter().try_for_each(|it| complete(&it.observed.inventory)).map(|()| all)
            };
            evidence = tokio::select! {
                biased;
                () = clock.sleep(time_left), if request.timeout.is_some() => break "the time ran out".to_owned(),
                evidence = next => evidence,
            };
        };
        Ok(tally.finish(scope.into_keys().next().map(|namespace| (namespace, why)), progress))
    }

    /// The report if the rollout cannot begin, because a list is incomplete or an excluded workload is unknown. An
    /// `absent` workload can be excluded only if it has an attempt on record.
    fn refusal(&self, all: &[Evidence], absent: &[&Target]) -> Option<Reports> {
        let mut recorded = Vec::new();
        for Evidence { observed: Observation { namespace, record, inventory, .. }, .. } in all {
            if let Err(problem) = complete(inventory) {
                return Some(Reports::refusal(namespace, problem));
            }
            let imported =
                inventory.controllers.values().flat_map(|it| Annotation::of(it).failures(namespace, record));
            recorded.extend(imported.chain(record.attempts.clone()).map(|it| it.object(namespace)));
        }

        let unknown = absent.iter().find(|it| !recorded.iter().any(|workload| it.is(workload)))?;
        let problem = format!("the excluded workload {unknown} does not exist, so nothing was restarted");
        Some(Reports::refusal(&self.request.namespace, problem))
    }

    /// Reads the restart record, the requested Secrets and ConfigMaps, and the workloads and pods of each namespace in
    /// `scope`. The pods are read last, so that the time of their list is later than every change that was seen.
    async fn gather(&self, store: &Store, scope: &Scope) -> Result<Vec<Evidence>, Error> {
        let mut all = Vec::new();
        for (namespace, inputs) in scope {
            let whole = store.load_shared(&*self.options.clock, namespace).await?;
            let unsynced = self.unsynced(namespace).await?;
            let mut subjects = Vec::new();
            for input in inputs {
                let key = ObjectKey::new(namespace, &input.name);
                subjects.push((input.clone(), Subject::read_as(self.client, input.kind, key, None).await?));
            }

            let inventory = inventory(self.client, self.options, namespace).await;
            let observed = self.observe(namespace, inputs, &subjects, &whole, inventory).await?;
            drop(whole);

            for (_, Subject { secret, timeline, .. }) in &mut subjects {
                if let (Some(secret), Some(timeline)) = (secret, timeline) {
                    observed.record.date(secret, timeline);
                    timeline.rereads_files =
                        timeline.rereads_files || self.is_reread(secret, &observed.inventory).await;
                }
            }
            all.push(Evidence { observed, subjects, unsynced });
        }
        Ok(all)
    }

    /// Observes the workloads that matter for a restart for `inputs`, and reads the further objects that it would
    /// deliver. Those can show that more workloads matter.
    async fn observe(
        &self,
        namespace: &str,
        inputs: &BTreeSet<Input>,
        subjects: &[(Input, Subject)],
        whole: &Stored,
        inventory: Arc<Inventory>,
    ) -> Result<Observation, Error> {
        let now = inventory.now.as_second();
        let mut focus = Focus::new(namespace, inputs, &inventory, &whole.record);
        loop {
            let mut observed = Observation::new(namespace, whole.part(focus.clone()));
            observed.inventory = inventory.clone();
            if observed.unlisted().next().is_none() {
                let controllers = || inventory.controllers.values();
                let is_used =
                    |input: &Input| inputs.contains(input) || controllers().any(|it| it.may_read(input));
                observed.record.prune(is_used, now);
            }
            for (input, Subject { secret, earlier, .. }) in subjects {
                if let Some(secret) = secret {
                    observed.note(input, Arc::new(Content::new(secret)), earlier, now);
                }
            }
            observed.complete(self.client, inputs).await?;

            let members = observed.snapshot(self.options.kubelet_sync_period).members;
            let wider = focus.widened(&members, &observed.record, &inventory, &whole.record);
            drop(members);
            if wider.observes_as(&focus) {
                observed.stored.focus = Some(wider);
                return Ok(observed);
            }
            focus = wider;
        }
    }

    /// Whether the ExternalSecrets that write `secret` declare that programs read its mounted files again. They are
    /// listed once, and only if that matters. Without that list, the programs are restarted.
    async fn is_reread(&self, secret: &Secret, inventory: &Inventory) -> bool {
        let key = secret.key();
        let is_mounted =
            |pod: &&Pod| pod.uses_of(InputKind::Secret, &key.name).iter().any(|it| it.kind == UseKind::File);
        let matters = self.options.file_reads == FileReads::Once && secret.kind == InputKind::Secret;
        if !(matters && inventory.users(&key).iter().any(is_mounted)) {
            return false;
        }
        if let Some(names) = self.reread.lock().get(&key.namespace) {
            return names.contains(&key.name);
        }

        let lists = [(kinds::EXTERNAL_SECRETS, None)];
        let listed =
            Inventory::read_lists(self.client, &*self.options.clock, &key.namespace, &lists, &[]).await;
        let targets = listed.unwrap_or_default().externals.into_iter();
        let names = targets.filter(|(_, writers)| External::all_reread_files(writers)).map(|(it, _)| it.name);
        self.reread.lock().entry(key.namespace).or_insert_with(|| names.collect()).contains(&key.name)
    }

    /// Describes each ExternalSecret of the request that is not ready in `namespace`.
    async fn unsynced(&self, namespace: &str) -> Result<Vec<String>, Error> {
        let mut problems = Vec::new();
        for name in &self.request.external_secrets {
            let path = kinds::EXTERNAL_SECRETS.path(namespace, name, "");
            let why = match list::get::<Object>(self.client, &path).await {
                Ok(object) if object.condition("Ready")["status"] == "True" => continue,
                Ok(object) => {
                    let ready = object.condition("Ready");
                    filled(&ready["message"])
                        .or(filled(&ready["reason"]))
                        .unwrap_or("never synced")
                        .to_owned()
                }
                Err(Error::Api(status)) if status.code == 404 => "it was deleted".to_owned(),
                Err(error) => return Err(error),
            };
            problems
                .push(format!("ExternalSecret/{name} is not ready, so its Secret may be outdated: {why}"));
        }
        Ok(problems)
    }

    /// Starts or continues the restarts that are due in each namespace, and adds the results to `tally`. Returns
    /// whether a write has failed that the next call should repeat.
    async fn round(
        &self,
        engine: &mut Engine,
        all: &[Evidence],
        tally: &mut Tally<'_>,
    ) -> Result<bool, String> {
        let mut snapshots = Vec::new();
        let mut found = Vec::new();
        for evidence in all {
            let (snapshot, findings) = self.survey(evidence).await;
            snapshots.push(snapshot);
            found.push(findings);
        }
        engine.introduce(&snapshots);

        let mut is_unfinished = false;
        for (snapshot, findings) in snapshots.iter().zip(found) {
            let round = engine
                .advance(snapshot)
                .await
                .map_err(|it| format!("cannot save the restart record: {it}"))?;
            is_unfinished |= round.is_unfinished;
            tally.add(snapshot, findings, round, engine.store.refusal(&snapshot.observed.namespace));
        }
        Ok(is_unfinished)
    }

    /// Selects the workloads, and finds their stale pods as a trace does.
    async fn survey<'e>(&self, evidence: &'e Evidence) -> (Snapshot<'e>, Findings<'e>) {
        let Evidence { observed: observed @ Observation { inventory, .. }, subjects, unsynced } = evidence;
        let mut holders = Vec::new();
        let mut problems = unsynced.clone();
        for (input, Subject { key, secret, timeline, unreadable, .. }) in subjects {
            let mut evaluator =
                Evaluator::of(input.kind, inventory, self.options.for_consumers(), key, timeline.as_ref());
            evaluator.unreadable = *unreadable;
            if secret.is_none() && !evaluator.is_dispensable(&inventory.references_to(input.kind, key, None))
            {
                let why = if *unreadable { "cannot be read" } else { "does not exist" };
                problems.push(format!("{} {key} {why}", input.kind.lowercase()));
            }
            evaluator.uses.retain(|(pod, _)| self.selects(inventory, &pod.workload));
            holders.extend(evaluator.all(self.client, secret.as_ref()).await);
        }

        let mut snapshot = observed.snapshot(self.options.kubelet_sync_period);
        for member in snapshot.members.iter_mut().filter(|it| self.selects(inventory, &it.controller.object))
        {
            let controller = member.controller;
            let used =
                subjects.iter().map(|it| &it.0).filter(|it| member.has_use_of(it) || controller.may_read(it));
            member.triggers = used.cloned().collect();
            holders.iter().filter(|it| it.pod.workload == controller.object).for_each(|it| member.add(it));
            member.unverified = unverified::remaining(member, &holders);
        }
        (snapshot, Findings { holders, problems })
    }
}

/// The workloads and pods of `namespace`, from lists that began after this call.
pub(crate) async fn inventory(client: &Client, options: &Options, namespace: &str) -> Arc<Inventory> {
    let clock = &*options.clock;
    let read = async {
        let empty = Inventory::with_classes();
        Ok::<_, Infallible>(Box::pin(empty.fill(client, clock, namespace, kinds::RESTARTABLE)).await)
    };
    let Ok(inventory) = options.readings.inventories.get(clock, namespace, read).await;
    inventory
}

/// Fails with the list's error if `inventory` has a gap that could hide a restart under way. A kind of workload
/// that may not be listed is no such gap, because its workloads are reported as unreadable.
pub(crate) fn complete(inventory: &Inventory) -> Result<(), String> {
    let failed =
        inventory.searched.iter().find(|it| it.result == SearchResult::Failed).map(|it| it.message.as_str());
    inventory.failure(&PODS).or(failed).map_or(Ok(()), |why| Err(why.to_owned()))
}

//! The controller that restarts stale workloads by itself.
//!
//! It watches the metadata of Secrets, and lists a namespace's workloads only after a change there. It stores
//! nothing: a new leader examines every Secret, and so finds the proven changes that happened while none ran.
//! On the Standby of a disaster-recovery pair, changes wait for the promotion.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coffer_runtime::api::{Api, ApiError, ObjectKey, SECRETS};
use coffer_runtime::events::{self, Recorder, Severity};
use coffer_runtime::informer::{self, Change, Informer, Kept};
use coffer_runtime::site::Site;
use futures::future::BoxFuture;
use kube::Client;
use kube::api::{DynamicObject, PartialObjectMeta};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::reloader::Choice;
use super::{Action, Controller, Decision, Planner, SETTLE};
use crate::cluster::{Inventory, kinds};
use crate::consumers::pod::{Pod, Run};
use crate::consumers::uses::Use;
use crate::consumers::{Evaluator, Holder};
use crate::gather::Subject;
use crate::{Evidence, Options, Verdict};

/// The wait before unfinished work is examined again.
const RETRY: Duration = Duration::from_secs(30);

/// The controller's scope and limits.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The namespace, or "" for all.
    pub namespace: String,
    /// Whether workloads without Reloader's annotations are restarted too.
    pub unannotated: bool,
    /// How long changes in a namespace are collected, from the first one.
    pub delay: Duration,
    /// The minimum time between any two restarts.
    pub interval: Duration,
    /// The minimum time between two restarts of one workload.
    pub cooldown: Duration,
}

/// Runs until `stop`.
pub fn run(
    client: Client,
    options: Options,
    settings: Settings,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let clock = options.clock.clone();
        let (recorder, writer) = events::channel("coffer-restart", Api::new(client.clone()), clock.clone());
        let source = informer::metadata(client.clone(), &SECRETS, &settings.namespace);
        let started = clock.now().as_second();
        let restarter = Restarter { client, options, settings, recorder, started, pending: Mutex::default() };
        let changed = |change: Change<'_, ()>| {
            let due = clock.monotonic() + restarter.settings.delay;
            restarter.pending.lock().add(&change.key.namespace, [change.key.name.clone()], due);
        };
        let secrets = Informer::default();
        tokio::select! {
            () = secrets.run(source, keep, changed, &*clock, stop.clone()) => {}
            () = writer.run(stop.clone()) => {}
            () = restarter.work() => {}
        }
    })
}

fn keep(secret: PartialObjectMeta<DynamicObject>) -> Option<Kept<()>> {
    let metadata = secret.metadata;
    let key = ObjectKey::new(metadata.namespace?, metadata.name?);
    Some(Kept { key, resource_version: metadata.resource_version?, object: () })
}

/// The changed Secrets of each namespace, with the time at which they are examined.
#[derive(Default)]
struct Batches(BTreeMap<String, (Duration, BTreeSet<String>)>);

impl Batches {
    /// A later change never postpones a batch.
    fn add(&mut self, namespace: &str, names: impl IntoIterator<Item = String>, due: Duration) {
        let batch = self.0.entry(namespace.to_owned()).or_insert((due, BTreeSet::new()));
        batch.0 = batch.0.min(due);
        batch.1.extend(names);
    }

    /// Removes the batch that has been due the longest.
    fn take(&mut self, now: Duration) -> Option<(String, BTreeSet<String>)> {
        let (namespace, _) =
            self.0.iter().filter(|(_, batch)| batch.0 <= now).min_by_key(|(_, batch)| batch.0)?;
        self.0.remove_entry(&namespace.clone()).map(|(namespace, batch)| (namespace, batch.1))
    }
}

struct Restarter {
    client: Client,
    options: Options,
    settings: Settings,
    recorder: Recorder,
    /// In Unix seconds.
    started: i64,
    pending: Mutex<Batches>,
}

impl Restarter {
    async fn work(&self) {
        let clock = &self.options.clock;
        loop {
            let batch = self.pending.lock().take(clock.monotonic());
            let Some((namespace, names)) = batch else {
                clock.sleep(SETTLE).await;
                continue;
            };
            let again = self.examine(&namespace, &names).await.unwrap_or_else(|error| {
                tracing::warn!(namespace, error, "cannot check for stale workloads");
                Some((RETRY, names))
            });
            if let Some((wait, names)) = again {
                self.pending.lock().add(&namespace, names, clock.monotonic() + wait);
            }
        }
    }

    /// Restarts at most one workload, so that each restart rests on fresh evidence and namespaces take turns.
    /// Returns the Secrets to examine again, and when.
    async fn examine(
        &self,
        namespace: &str,
        names: &BTreeSet<String>,
    ) -> Result<Option<(Duration, BTreeSet<String>)>, String> {
        if !Site::read(&Api::new(self.client.clone()), &*self.options.clock).await.permits_writes() {
            tracing::debug!(namespace, "restarts wait, because this cluster is or may be a Standby");
            return Ok(Some((RETRY, names.clone())));
        }
        let inventory =
            Inventory::read(&self.client, &*self.options.clock, namespace, kinds::WORKLOADS).await;
        if let Some(error) = kinds::WORKLOADS.iter().find_map(|resource| inventory.failure(resource)) {
            return Err(error.to_owned());
        }
        let (mut holders, mut referrers, mut open) = (Vec::new(), Vec::new(), BTreeSet::new());
        for name in names {
            if self.candidates(&inventory, name, None).is_empty() {
                continue;
            }
            let subject = Subject::read(&self.client, ObjectKey::new(namespace, name)).await;
            let mut subject = subject.map_err(|error| ApiError::from(error).message)?;
            if let Some(timeline) = &mut subject.timeline {
                timeline.forget_unproven_changes(self.started);
            }
            let found = self.holders(&inventory, &subject);
            if found.iter().any(|holder| holder.consumer.verdict != Verdict::Current) {
                open.insert(name.clone());
            }
            holders.extend(found);
            referrers.extend(inventory.references(&subject.key, subject.timeline.as_ref()));
        }
        // A container that was starting during the change may turn out to be stale.
        let mut unfinished = holders
            .iter()
            .map(|it| &it.consumer)
            .any(|it| it.verdict == Verdict::Unknown && it.evidence == Evidence::SyncPeriod);
        let planner = Planner { inventory: &inventory, options: &self.options, referrers: &referrers };
        for step in planner.decide(&holders) {
            let Some(controller) = inventory.controllers.get(step.workload) else { continue };
            match step.action {
                Action::WouldRestart if self.restart(controller, &step).await => {
                    return Ok(Some((Duration::ZERO, open)));
                }
                Action::WouldRestart => unfinished = true,
                Action::Manual | Action::Blocked => {
                    self.event(controller, Severity::Warning, "RestartSkipped", &step.message);
                    unfinished = true;
                }
                _ => {}
            }
        }
        Ok(unfinished.then_some((RETRY, open)))
    }

    /// The pods whose workload is restarted for the Secret `name`.
    fn candidates<'a>(
        &self,
        inventory: &'a Inventory,
        name: &str,
        subject: Option<&Subject>,
    ) -> Vec<(&'a Pod, Choice)> {
        let candidates = inventory.pods.iter().filter_map(|pod| {
            let controller = inventory.controllers.get(&pod.workload)?;
            let choice = controller.policy.choice(name, subject.and_then(|subject| subject.secret.as_ref()));
            let used = pod.uses.iter().any(|usage| usage.secret == name);
            let selected = match choice {
                Choice::Excluded => false,
                Choice::Unstated => used && self.settings.unannotated,
                Choice::IfUsed => used,
                Choice::Named => used || subject.is_none_or(|subject| subject.secret.is_some()),
            };
            selected.then_some((pod, choice))
        });
        candidates.collect()
    }

    fn holders<'a>(&self, inventory: &'a Inventory, subject: &Subject) -> Vec<Holder<'a>> {
        let (name, timeline) = (&subject.key.name, subject.timeline.as_ref());
        // Workloads are annotated for Reloader because they do not read their files again.
        let read_once = Options { files_read_once: true, ..self.options.clone() };
        let [plain, annotated] =
            [&self.options, &read_once].map(|it| Evaluator::new(inventory, it, &subject.key, timeline));
        let mut holders = Vec::new();
        for (pod, choice) in self.candidates(inventory, name, Some(subject)) {
            let evaluator = if choice == Choice::Unstated { &plain } else { &annotated };
            let running = pod
                .containers
                .iter()
                .filter(|(_, run)| choice == Choice::Named && matches!(run, Run::Running(_)));
            let implicit: Vec<Use> = running.map(|(container, _)| Use::implicit(name, container)).collect();
            for usage in pod.uses_of(name).into_iter().chain(&implicit) {
                let mut holder = evaluator.infer(pod, usage);
                holder.consumer.message += &format!(" (Secret {name})");
                holders.push(holder);
            }
        }
        holders
    }

    /// Returns whether the workload was restarted.
    async fn restart(&self, controller: &Controller, step: &Decision<'_>) -> bool {
        let clock = &*self.options.clock;
        let cooldown = controller.policy.pause().unwrap_or(self.settings.cooldown);
        if controller
            .restarted_at
            .is_some_and(|last| clock.now().as_second().abs_diff(last) < cooldown.as_secs())
        {
            return false;
        }
        clock.sleep(SETTLE).await;
        let (namespace, workload) = (&controller.key.namespace, step.workload.to_string());
        if let Err(error) = controller.roll(&self.client, clock).await {
            tracing::warn!(namespace, workload, %error, "cannot restart a stale workload");
            self.event(controller, Severity::Warning, "RestartFailed", &error.message);
            return false;
        }
        tracing::info!(namespace, workload, reason = step.message, "restarted a stale workload");
        self.event(controller, Severity::Normal, "Restarted", &step.message);
        clock.sleep(self.settings.interval.saturating_sub(SETTLE)).await;
        true
    }

    fn event(&self, controller: &Controller, severity: Severity, reason: &str, message: &str) {
        let about = events::Reference {
            api_version: controller.resource.api_version(),
            kind: controller.resource.kind.to_owned(),
            namespace: controller.key.namespace.clone(),
            name: controller.key.name.clone(),
            uid: controller.uid.clone(),
            resource_version: String::new(),
        };
        self.recorder.record(&about, severity, reason, message);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_join_the_batch_of_their_namespace_without_postponing_it() {
        let mut batches = Batches::default();
        for (namespace, name, due) in [("b", "one", 10), ("a", "two", 11), ("b", "three", 19)] {
            batches.add(namespace, [name.to_owned()], Duration::from_secs(due));
        }
        let taken =
            [9, 12, 12, 99].map(|now| batches.take(Duration::from_secs(now)).map(|it| (it.0, it.1.len())));
        assert_eq!(taken, [None, Some(("b".to_owned(), 2)), Some(("a".to_owned(), 1)), None]);
    }
}

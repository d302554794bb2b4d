//! Keeps the tasks of each rotation running while it needs them: one for restarts and searches, and one for sessions.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use coffer_model::annotations::rotation::{self, PAUSED, RETIRE, REVOKE, Rotation};
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_runtime::queue::{Urgency, WorkQueue};
use coffer_trace::holders::{Inquiry, Inspection};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::copies::CopyRefresher;
use super::predecessor::AllChecks;
use super::restart::{RestartTask, Restarter};
use super::sessions::{self, Assignment, Watcher, Watches};
use super::{after_delivery, hand_made};
use crate::credential::holders::Rotations;
use crate::credential::ledger::companion::Companion;
use crate::credential::ledger::owner::Owner;
use crate::credential::observe::target::SearchValues;
use crate::credential::plan::findings::Report;
use crate::credential::plan::sessions::{Finding, WatchedLogin};
use crate::credential::plan::when_unused::urgency;

/// The message that says why a rotation cannot continue in a namespace where the operator does not rotate.
pub(crate) const UNCOVERED: &str = "the operator's --rotation-namespaces does not include this namespace, and no --rotation-namespace-selector matches it";

/// The background tasks of all rotations, by the key of their ExternalSecret.
pub(crate) struct Searches {
    /// The queue of ExternalSecrets, which a task wakes when its report changes.
    queue: Arc<WorkQueue<ObjectKey, u64>>,
    stop: CancellationToken,
    running: Mutex<HashMap<ObjectKey, RestartTask>>,
    watches: Mutex<HashMap<ObjectKey, Watches>>,
    /// The checks of replaced credentials. They end with the search, because only a credential with holders is checked.
    pub(crate) predecessor_checks: AllChecks,
    /// The checks of values that their server has yet to accept.
    pub(crate) after_delivery_checks: after_delivery::Checks,
    /// The checks of hand-made passwords, which outlast the search.
    pub(crate) hand_made_checks: hand_made::Checks,
}

/// The number of the current generation, and what is searched for. A task ends when either changes.
pub(crate) type Subject = (u64, Inquiry);

impl Searches {
    pub(crate) fn new(queue: Arc<WorkQueue<ObjectKey, u64>>, stop: CancellationToken) -> Self {
        Self {
            queue,
            stop,
            running: Mutex::default(),
            watches: Mutex::default(),
            predecessor_checks: Mutex::default(),
            hand_made_checks: Mutex::default(),
            after_delivery_checks: Mutex::default(),
        }
    }

    /// Stops the tasks and the checks of the ExternalSecret `owner`.
    pub(crate) fn end(&self, owner: &ObjectKey) {
        self.running.lock().remove(owner);
        self.watches.lock().remove(owner);
        self.predecessor_checks.lock().remove(owner);
        self.after_delivery_checks.lock().remove(owner);
    }

    /// The UIDs of the workloads that were restarted for the current generation of `record`.
    pub(crate) fn restarted(&self, owner: &ObjectKey, record: &Rotation) -> BTreeSet<String> {
        let number = record.current().map(|it| it.number);
        let running = self.running.lock();
        let task = running.get(owner).filter(|it| Some(it.subject.0) == number);
        task.map(|it| it.restarted.lock().clone()).unwrap_or_default()
    }

    /// What the owner's background task has found about the holders of `subject`, or why there can be no search. A task
    /// for another subject is stopped.
    pub(crate) fn report(
        &self,
        owner: Owner<'_>,
        record: &Rotation,
        subject: Option<&Subject>,
    ) -> Result<Report, String> {
        settings(owner)?;
        if owner.policy.pauses(record) {
            return Ok(Report {
                obstacle: format!("the annotation {PAUSED} pauses it"),
                ..Report::default()
            });
        }

        let mut running = self.running.lock();
        let task = running.get(&owner.object.key).filter(|it| Some(&it.subject) == subject);
        Ok(task.and_then(|it| it.report(owner.shared.clock.monotonic())).unwrap_or_else(|| {
            running.remove(&owner.object.key);
            Report::waiting()
        }))
    }

    /// Starts a task for `subject` unless one is running. Without a subject, this stops the owner's tasks.
    pub(crate) fn run(&self, owner: Owner<'_>, record: &Rotation, subject: Option<Subject>) {
        let Owner { shared, object, .. } = owner;
        let (Some(subject), Ok(rotations)) = (subject, settings(owner)) else { return self.end(&object.key) };
        if self.running.lock().get(&object.key).is_some_and(|it| it.subject == subject) {
            return;
        }

        let (_, inquiry) = &subject;
        let replaces_values = !record.previous().is_empty() || !inquiry.issued.is_empty();
        let restarter = Restarter {
            copy_refresher: replaces_values.then(|| CopyRefresher::new(shared.clone())),
            inspection: Inspection::new(
                &rotations.holders,
                Inquiry { known: record.holders.clone(), ..inquiry.clone() },
            ),
            clock: shared.clock.clone(),
            settling_time: rotations.settling_time,
            halt: Some(record.halt.clone()).filter(|halt| !halt.is_empty() && !inquiry.is_urgent),
        };
        let recorder = shared.recorder.clone();
        let task =
            RestartTask::start(subject, restarter, recorder, self.waker(owner), self.interruption(owner));
        self.running.lock().insert(object.key.clone(), task);
    }

    /// Which clients the server has shown with a replaced login since `clear_since`, when the searches stopped finding
    /// holders. A watch that was started for another such time is stopped.
    pub(crate) fn session_findings(&self, owner: &ObjectKey, clear_since: Option<Duration>) -> Vec<Finding> {
        let mut all = self.watches.lock();
        let watches = all.get(owner).filter(|it| Some(it.subject.clear_since) == clear_since);
        watches.and_then(Watches::findings).unwrap_or_else(|| {
            all.remove(owner);
            Vec::new()
        })
    }

    /// Keeps a task running that watches the sessions of `logins`, for as long as the searches find no holder.
    pub(crate) async fn watch(
        &self,
        owner: Owner<'_>,
        companion: &Companion,
        logins: Vec<WatchedLogin>,
        clear_since: Option<Duration>,
    ) -> Result<(), ApiError> {
        let key = &owner.object.key;
        let (Some(clear_since), Ok(rotations)) =
            (clear_since.filter(|_| !logins.is_empty()), settings(owner))
        else {
            self.watches.lock().remove(key);
            return Ok(());
        };
        let subject = sessions::Subject { clear_since, logins };
        if self.watches.lock().get(key).is_some_and(|it| it.subject == subject) {
            return Ok(());
        }

        let mut assignments = Vec::new();
        for login in subject.logins {
            let generations = companion.record.previous().iter().filter(|it| it.number == login.generation);
            let clients = generations.flat_map(|it| &it.clients).filter(|it| it.state == login.state);
            let recorded = clients.cloned().collect();
            let source = owner.session_source(companion, &login).await?;
            assignments.push(Assignment { login, source, recorded });
        }

        let watcher = Watcher {
            secret: owner.object.target(),
            holders: rotations.holders.clone(),
            clock: owner.shared.clock.clone(),
            settling_time: rotations.settling_time,
        };
        let watches =
            Watches::start(clear_since, assignments, watcher, self.waker(owner), self.interruption(owner));
        self.watches.lock().insert(key.clone(), watches);
        Ok(())
    }

    /// A callback that queues a reconcile of `owner`.
    fn waker(&self, owner: Owner<'_>) -> impl Fn() + Send + Sync + use<> {
        let queue = self.queue.clone();
        let key = owner.object.key.clone();
        let lane = owner.object.lane();
        move || queue.add(key.clone(), lane, Urgency::Fresh)
    }

    /// A future that completes when the operator stops or becomes idle.
    fn interruption(&self, owner: Owner<'_>) -> impl Future<Output = ()> + Send + use<> {
        let mut idle = owner.shared.idle.subscribe();
        let stop = self.stop.clone();
        async move { drop(stop.run_until_cancelled(idle.wait_for(|idle| *idle)).await) }
    }
}

/// The settings of rotations, or why the operator does not rotate for `owner`.
fn settings(owner: Owner<'_>) -> Result<&Rotations, String> {
    if !owner.policy.rotates() {
        return Err(format!("the annotation {RETIRE} was removed or is invalid"));
    }

    let only_revokes = !owner.policy.is_annotated && owner.object.annotations.contains_key(REVOKE);
    owner.shared.rotations_in(&owner.object.key.namespace).ok_or_else(|| match only_revokes {
        true => format!(
            "the emergency revokes but restarts nothing, because {UNCOVERED}. Restart the workloads with coffer restart, \
             and then remove the annotation {REVOKE}"
        ),
        false => UNCOVERED.to_owned(),
    })
}

/// What a task has to search for in the current generation of `record`. `None` if there is no generation.
pub(crate) fn subject(owner: Owner<'_>, record: &Rotation, values: &SearchValues) -> Option<Subject> {
    let current = record.current()?;
    let is_emergency = owner.policy.is_emergency(record);
    // Revoked values are ignored only once their copies have blocked the rotation. Until then, the search needs them to
    // find the copies that can still be refreshed.
    let revoked = values.revoked.iter().filter(|_| !record.revoked_copies.is_empty());
    let inquiry = Inquiry {
        secret: owner.object.target(),
        since: current.delivered,
        known: Vec::new(),
        issued: values.issued.clone(),
        hand_made: values.hand_made.clone(),
        ignored: values.carried.iter().chain(revoked).cloned().collect(),
        is_deleted: false,
        is_cut_over: current.cut_over,
        awaited_server: current.unaccepted.map(|_| values.server.clone()),
        rereads_files: rotation::rereads_files(&owner.object.annotations),
        is_urgent: is_emergency || urgency(record).is_some_and(|time| time <= owner.shared.clock.now()),
    };
    Some((current.number, inquiry))
}

//! Rotation on an Active site, with random or derived keys.
//!
//! | Target | Condition | Action |
//! |---|---|---|
//! | none | requested or due, and the last migration has finished | choose the next revision |
//! | no key | no bundle or Secret has its revision | generate one |
//! | no key | its Secret exists | add the key for reading |
//! | added | every server has loaded it | mark it prepared |
//! | prepared | see `approval.rs` | mark it approved |
//! | approved | every server has loaded it | make it the write key |

use std::time::Duration;

use coffer_types::time::Timestamp;

use super::approval::standby_has_loaded;
use super::{Event, Machine, Request, Step, Strategy, Target, View, Wait, acknowledge, pending_request};
use crate::rotation::layout::{KeyId, revision_of};

/// How long a former Standby schedules no key rotation, because both sites are Active while a pair is upgraded.
pub(super) const FAILOVER_HOLD: Duration = Duration::from_secs(24 * 3600);

impl Machine {
    /// The next step of a rotation on an Active. Returns `None` if no rotation is requested, due or under way.
    pub(super) fn step_as_active(&self, view: &View<'_>) -> Option<Step> {
        if let Some(problem) = view.ambiguous_role() {
            return Some(problem.into());
        }
        if let Some(key) = view.orphans.iter().find(|key| view.state.plan.keys.contains(key)) {
            return Some(Step::Republish(key.clone()));
        }

        // An audit precedes the choice of a revision, because stored values may name one that is recorded nowhere else.
        if self.needs_first_audit() && view.converged() && pending_request(view).is_none() {
            return Some(Step::Audit);
        }

        measure_preparation(view)
            .or_else(|| self.accept_request(view))
            .or_else(|| view.policy.paused.then_some(Step::Wait(Wait::Paused)))
            .or_else(|| self.start_if_due(view))
            .or_else(|| Some(self.advance(view, view.state.target.as_ref()?)))
    }

    /// Returns the number for the next key's name (its revision): one above every revision in the files, Secrets,
    /// bundles and stored values.
    pub(crate) fn next_revision(&self, view: &View<'_>) -> u64 {
        let held = view.nodes.iter().flat_map(|node| &node.rules).flat_map(|rule| &rule.keys);
        let stored = self.counts.iter().flat_map(|counts| counts.keys());
        let named = held
            .chain(view.secrets)
            .map(|key| &key.prefix)
            .chain(stored)
            .filter_map(|prefix| revision_of(prefix));
        let known = named.chain(view.bundles.last().map(|bundle| bundle.revision));
        known.fold(view.state.highest.max(view.highest_seen), u64::max).saturating_add(1)
    }

    /// Whether this process can audit, and has not counted the stored values yet.
    fn needs_first_audit(&self) -> bool {
        self.can_audit && self.counts.is_none()
    }

    pub(super) fn new_target(&self, view: &View<'_>) -> Target {
        match view.policy.strategy {
            Strategy::Plaintext => Target { key: Some(KeyId::default()), ..Target::default() },
            _ => Target { revision: self.next_revision(view), ..Target::default() },
        }
    }

    /// Starts, joins or rejects the rotation or rollback that a user has requested. Returns `None` if there is none, or
    /// if it has to wait.
    fn accept_request(&self, view: &View<'_>) -> Option<Step> {
        let (id, request) = pending_request(view)?;
        let reject = |why: &str| Some(acknowledge(view, id, Some(why.to_owned())));
        let (target, cause) = match request {
            _ if view.policy.paused => return None,
            _ if view.policy.strategy == Strategy::Plaintext => return reject("spec.type is identity"),
            Request::Rotate if view.state.rollback().is_some() => return None,
            Request::Rotate if view.state.target.is_some() => return Some(acknowledge(view, id, None)),
            Request::Rotate if view.state.unmigrated && view.state.plan.write.is_some() => return None,
            Request::Rotate if self.needs_first_audit() => return Some(Step::Audit),
            Request::Rotate => (self.new_target(view), "requested"),
            Request::Emergency => (Target { approved: true, ..self.new_target(view) }, "emergency"),
            Request::Rollback(revision) => {
                let Some(key) = view.state.loaded.iter().find(|key| key.revision() == Some(revision)) else {
                    return reject(&format!("key_{revision} is not loaded on every node"));
                };
                (Target { revision, key: Some(key.clone()), approved: true, ..Target::default() }, "rollback")
            }
        };

        Some(start(view, target, cause, Some(id)))
    }

    /// Starts a rotation that no user has requested: for a new bundle, the first key, new settings or the schedule.
    fn start_if_due(&self, view: &View<'_>) -> Option<Step> {
        let View { state, policy, .. } = *view;
        let lineage_changed = state.lineage != policy.lineage;
        let is_busy = match state.target {
            Some(_) => !lineage_changed,
            None => !view.converged() || (state.unmigrated && state.plan.write.is_some()),
        };
        if is_busy {
            return None;
        }

        if let Some(bundle) = view.bundles.last().filter(|bundle| state.highest < bundle.revision) {
            let target = Target { revision: bundle.revision, ..Target::default() };
            return Some(start(view, target, "new seed bundle", None));
        }

        let is_scheduled = policy.strategy != Strategy::Plaintext
            && state.rotated_at.is_some_and(|at| is_overdue(view, at))
            && state.failed_over_at.is_none_or(|at| FAILOVER_HOLD <= view.since(at));
        let causes = [
            (state.plan.write.is_none(), "first key"),
            (lineage_changed || view.lacks_resources(&policy.resources), "settings changed"),
            (is_scheduled, "scheduled"),
        ];
        let (_, cause) = causes.into_iter().find(|(applies, _)| *applies)?;
        Some(start(view, self.new_target(view), cause, None))
    }

    /// Takes a rotation one stage further: the new key is added for reading, loaded by every server, approved, and then
    /// made the write key.
    fn advance(&self, view: &View<'_>, target: &Target) -> Step {
        let Some(key) = target.key.as_ref().filter(|_| target.added_at.is_some()) else {
            return match obtain_key(view, target) {
                Ok(key) => add_target_key(view, target, key),
                Err(step) => step,
            };
        };
        if !view.converged() {
            return Step::Wait(Wait::Nodes);
        }

        let update = |event, target| view.save(event, |state| state.target = Some(target));
        if !target.prepared {
            return update(Event::Prepared(key.clone()), Target { prepared: true, ..target.clone() });
        }

        match view.policy.strategy {
            Strategy::Deterministic(approval) if !target.approved => {
                let first_seen = self.target_seen.as_ref().map_or(view.monotonic, |(_, at)| *at);
                match approval.grant(view, key, view.monotonic.saturating_sub(first_seen)) {
                    Some(how) => {
                        update(Event::Approved(key.clone(), how), Target { approved: true, ..target.clone() })
                    }
                    None => Step::Wait(Wait::Approval),
                }
            }
            _ => view.save(Event::Promoted(key.clone()), |state| {
                // A rollback to the current write key cancels a rotation. The key keeps its age, unless it is so
                // old that the schedule would start the rotation again.
                let is_kept = state.plan.write.as_ref() == Some(key);
                let kept_since = state.rotated_at.filter(|at| is_kept && !is_overdue(view, *at));
                state.promote(key);
                state.rotated_at = kept_since;
            }),
        }
    }
}

/// Whether the schedule replaces a key whose rotation ended at `rotated_at`.
fn is_overdue(view: &View<'_>, rotated_at: Timestamp) -> bool {
    view.policy.interval.is_some_and(|interval| interval <= view.since(rotated_at))
}

/// Records the start of a rotation or rollback to `target`, and the ID of the request that caused it, if any.
pub(super) fn start(view: &View<'_>, target: Target, cause: &'static str, request: Option<&str>) -> Step {
    view.save(Event::Started(target.revision, cause), |state| {
        state.highest = state.highest.max(target.revision);
        state.lineage.clone_from(&view.policy.lineage);
        state.target = Some(target);
        if let Some(id) = request {
            state.request = id.to_owned();
            state.rejection = None;
        }
    })
}

/// Returns the key that a rotation is about to make the write key. If it has no Secret yet, the error is the step that
/// creates one, or the problem that prevents that.
fn obtain_key<'a>(view: &View<'a>, target: &'a Target) -> Result<&'a KeyId, Step> {
    if let Some(key) = &target.key {
        return Ok(key);
    }

    let generate = Step::Generate(target.revision);
    if view.policy.strategy == Strategy::Random {
        return view.secrets.iter().find(|key| key.revision() == Some(target.revision)).ok_or(generate);
    }

    let bundle = view.bundles.iter().find(|bundle| bundle.revision == target.revision).ok_or(generate)?;
    match &bundle.key {
        Ok(key) if view.secrets.contains(key) => Ok(key),
        Ok(key) => Err(Step::Derive(key.clone())),
        Err(problem) => Err(problem.clone().into()),
    }
}

/// Has every node add a rotation's new key for reading, and records when that happened.
fn add_target_key(view: &View<'_>, target: &Target, key: &KeyId) -> Step {
    let keys = vec![key.clone()];
    let is_new = !view.state.plan.keys.contains(key);
    let changes_plan = is_new || view.lacks_resources(&view.policy.resources);

    view.save(if changes_plan { Event::Added(keys.clone()) } else { Event::Observed }, |state| {
        if changes_plan {
            state.add_for_reading(&keys, &view.policy.resources);
        }
        let is_derived = matches!(view.policy.strategy, Strategy::Deterministic(_));
        state.unconfirmed = (is_new && is_derived).then(|| (key.clone(), view.now));
        state.target = Some(Target { key: Some(key.clone()), added_at: Some(view.now), ..target.clone() });
    })
}

/// Records how long the Standby took to load the newest key, once it has confirmed that key.
fn measure_preparation(view: &View<'_>) -> Option<Step> {
    let (key, published) = view.state.unconfirmed.as_ref()?;
    // A Standby that is paired only after the rotation has ended would give a meaningless measurement.
    if view.peer.is_none() && view.state.target.is_none() && !view.state.unmigrated {
        return Some(view.save(Event::Observed, |state| state.unconfirmed = None));
    }
    standby_has_loaded(view, key).then(|| {
        view.save(Event::Observed, |state| {
            state.unconfirmed = None;
            state.preparation_millis = view.since(*published).as_millis().try_into().ok();
        })
    })
}

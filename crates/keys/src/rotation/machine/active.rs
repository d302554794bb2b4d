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

use super::approval::standby_holds;
use super::{Event, Machine, Request, Step, Strategy, Target, View, Wait, acknowledge, pending};
use crate::rotation::layout::{KeyId, revision_of};

/// Both sites are Active while a pair is upgraded, so a former Standby schedules no rotation for this long.
pub(super) const FAILOVER_HOLD: Duration = Duration::from_secs(24 * 3600);

impl Machine {
    pub(super) fn lead(&self, view: &View<'_>) -> Option<Step> {
        if let Some(problem) = view.ambiguous_role() {
            return Some(problem.into());
        }
        if let Some(key) = view.orphans.iter().find(|key| view.state.plan.keys.contains(key)) {
            return Some(Step::Republish(key.clone()));
        }
        // Stored values may name a revision that nothing else remembers.
        if self.can_audit && self.counts.is_none() && view.converged() && pending(view).is_none() {
            return Some(Step::Audit);
        }
        measure_preparation(view)
            .or_else(|| self.accept_request(view))
            .or_else(|| view.policy.paused.then_some(Step::Wait(Wait::Paused)))
            .or_else(|| self.start_if_due(view))
            .or_else(|| Some(self.advance(view, view.state.target.as_ref()?)))
    }

    /// The revision of the next key.
    pub fn next_revision(&self, view: &View<'_>) -> u64 {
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

    pub(super) fn new_target(&self, view: &View<'_>) -> Target {
        match view.policy.strategy {
            Strategy::Plaintext => Target { key: Some(KeyId::default()), ..Target::default() },
            _ => Target { revision: self.next_revision(view), ..Target::default() },
        }
    }

    fn accept_request(&self, view: &View<'_>) -> Option<Step> {
        let (id, request) = pending(view)?;
        let reject = |why: &str| Some(acknowledge(view, id, Some(why.to_owned())));
        let (target, cause) = match request {
            _ if view.policy.paused => return None,
            _ if view.policy.strategy == Strategy::Plaintext => return reject("spec.type is identity"),
            Request::Rotate if view.state.rollback().is_some() => return None,
            Request::Rotate if view.state.target.is_some() => return Some(acknowledge(view, id, None)),
            Request::Rotate if view.state.unmigrated && view.state.plan.write.is_some() => return None,
            Request::Rotate if self.can_audit && self.counts.is_none() => return Some(Step::Audit),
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

    fn start_if_due(&self, view: &View<'_>) -> Option<Step> {
        let (state, policy) = (view.state, view.policy);
        let changed = state.lineage != policy.lineage;
        let busy = match state.target {
            Some(_) => !changed,
            None => !view.converged() || (state.unmigrated && state.plan.write.is_some()),
        };
        if busy {
            return None;
        }
        if let Some(bundle) = view.bundles.last().filter(|bundle| state.highest < bundle.revision) {
            return Some(start(
                view,
                Target { revision: bundle.revision, ..Target::default() },
                "new seed bundle",
                None,
            ));
        }
        let scheduled = policy.strategy != Strategy::Plaintext
            && state.rotated_at.is_some_and(|at| policy.interval <= view.since(at))
            && state.failed_over_at.is_none_or(|at| FAILOVER_HOLD <= view.since(at));
        let causes = [
            (state.plan.write.is_none(), "first key"),
            (changed || view.lacks_resources(&policy.resources), "settings changed"),
            (scheduled, "scheduled"),
        ];
        let (_, cause) = causes.into_iter().find(|(applies, _)| *applies)?;
        Some(start(view, self.new_target(view), cause, None))
    }

    fn advance(&self, view: &View<'_>, target: &Target) -> Step {
        let Some(key) = target.key.as_ref().filter(|_| target.added_at.is_some()) else {
            return obtain_key(view, target).map_or_else(|step| step, |key| add(view, target, key));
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
                let seen = self.target_seen.as_ref().map_or(view.monotonic, |(_, at)| *at);
                match approval.grant(view, key, view.monotonic.saturating_sub(seen)) {
                    Some(how) => {
                        update(Event::Approved(key.clone(), how), Target { approved: true, ..target.clone() })
                    }
                    None => Step::Wait(Wait::Approval),
                }
            }
            _ => view.save(Event::Promoted(key.clone()), |state| {
                // A cancellation leaves the write key its age, unless that would start the rotation again.
                let is_kept = state.plan.write.as_ref() == Some(key);
                let kept_since =
                    state.rotated_at.filter(|at| is_kept && view.since(*at) < view.policy.interval);
                state.promote(key);
                state.rotated_at = kept_since;
            }),
        }
    }
}

pub(super) fn start(view: &View<'_>, target: Target, cause: &'static str, request: Option<&str>) -> Step {
    view.save(Event::Started(target.revision, cause), |state| {
        state.highest = state.highest.max(target.revision);
        state.lineage.clone_from(&view.policy.lineage);
        state.target = Some(target);
        if let Some(id) = request {
            (state.request, state.rejection) = (id.to_owned(), None);
        }
    })
}

/// Returns the target's key, or the step towards it.
fn obtain_key<'a>(view: &View<'a>, target: &'a Target) -> Result<&'a KeyId, Step> {
    if let Some(key) = &target.key {
        return Ok(key);
    }
    let generate = Step::Generate(target.revision);
    if view.policy.strategy == Strategy::Random {
        return view.secrets.iter().find(|key| key.revision() == Some(target.revision)).ok_or(generate);
    }
    match &view.bundles.iter().find(|bundle| bundle.revision == target.revision).ok_or(generate)?.key {
        Ok(key) if view.secrets.contains(key) => Ok(key),
        Ok(key) => Err(Step::Derive(key.clone())),
        Err(problem) => Err(problem.clone().into()),
    }
}

fn add(view: &View<'_>, target: &Target, key: &KeyId) -> Step {
    let keys = vec![key.clone()];
    let is_new = !view.state.plan.keys.contains(key);
    let changes = is_new || view.lacks_resources(&view.policy.resources);
    view.save(if changes { Event::Added(keys.clone()) } else { Event::Observed }, |state| {
        if changes {
            state.add_for_reading(&keys, &view.policy.resources);
        }
        let derived = matches!(view.policy.strategy, Strategy::Deterministic(_));
        state.unconfirmed = (is_new && derived).then(|| (key.clone(), view.now));
        state.target = Some(Target { key: Some(key.clone()), added_at: Some(view.now), ..target.clone() });
    })
}

fn measure_preparation(view: &View<'_>) -> Option<Step> {
    let (key, published) = view.state.unconfirmed.as_ref()?;
    // A Standby that is paired after the rotation has ended says nothing about T_prep.
    if view.peer.is_none() && view.state.target.is_none() && !view.state.unmigrated {
        return Some(view.save(Event::Observed, |state| state.unconfirmed = None));
    }
    standby_holds(view, key).then(|| {
        view.save(Event::Observed, |state| {
            state.unconfirmed = None;
            state.preparation_millis = view.since(*published).as_millis().try_into().ok();
        })
    })
}

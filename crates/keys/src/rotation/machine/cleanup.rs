//! Migration, audit and pruning. All of them require that every server has loaded the plan.
//!
//! | State | Condition | Action |
//! |---|---|---|
//! | unmigrated | | rewrite the objects, then audit |
//! | unmigrated | a rewrite failed, or the Active stores a value under another key | wait, then repeat |
//! | migrated | the Active stores a value under another key | become unmigrated |
//! | migrated | an expired key is unused | withdraw it, which stops its replication |
//! | withdrawn | an audit that began after the prune delay finds it unused | remove it |

use std::collections::BTreeSet;
use std::time::Duration;

use super::standby::expected_keys;
use super::{AuditStart, Event, Machine, Problem, Step, View, Wait};
use crate::rotation::layout::KeyId;
use crate::rotation::role::Role;

/// The longest time between two audits, or two attempts at a migration.
pub(crate) const LONGEST_RETRY: Duration = Duration::from_secs(600);

impl Machine {
    /// Chooses the next step while no new key is being prepared: re-encrypt objects, audit etcd, or remove expired
    /// keys. The table at the top of this file has the conditions.
    pub(super) fn clean_up(&mut self, view: &View<'_>) -> Step {
        let state = view.state;
        if !view.converged() {
            return Step::Wait(Wait::Nodes);
        }
        if state.unmigrated && state.plan.write.is_some() {
            return self.migrate(view);
        }
        if !state.withdrawn.is_empty() {
            return self.prune(view);
        }

        if !self.can_audit {
            return Step::Wait(Wait::Idle);
        }
        if self.audit.is_none_or(|audit| self.is_due_again(view, audit.started_at)) {
            return Step::Audit;
        }
        if self.stale_values(view) != 0 {
            return view.save(Event::Observed, |state| state.unmigrated = true);
        }

        let mut unused = view.expired();
        unused.retain(|key| !self.in_use(key));
        if unused.is_empty() {
            return Step::Wait(Wait::Idle);
        }
        view.save(Event::Observed, |state| {
            state.loaded.retain(|key| !unused.contains(key));
            state.withdrawn = unused;
        })
    }

    /// Rewrites the objects, verifies the result with an audit, and repeats a failed migration after a pause.
    fn migrate(&mut self, view: &View<'_>) -> Step {
        let Some((result, ended_at)) = &self.migration else { return Step::Migrate };
        if self.can_audit && self.audit.is_none() {
            return Step::Audit;
        }

        let problem = match (result, self.stale_values(view)) {
            (Err(message), _) => Problem::new("MigrationFailed", message),
            (Ok(()), 0) => {
                return view.save(Event::Migrated, |state| {
                    state.unmigrated = false;
                    state.rotated_at.get_or_insert(view.now);
                });
            }
            (Ok(()), stale) => Problem::new(
                "MigrationIncomplete",
                format!("stored values that do not use the write key: {stale}"),
            ),
        };

        if !self.is_due_again(view, *ended_at) {
            return problem.into();
        }
        self.migration = None;
        Step::Migrate
    }

    /// Removes the expired keys from the nodes' files, once writes in flight have had time to arrive and a later audit
    /// has found the keys unused.
    fn prune(&self, view: &View<'_>) -> Step {
        let mut unused = if self.can_audit { view.expired() } else { Vec::new() };
        unused.retain(|key| view.state.withdrawn.contains(key) && !self.in_use(key));
        if unused.is_empty() {
            return view.save(Event::Observed, |state| state.withdrawn.clear());
        }

        let settled_at = self.unchanged_since() + view.policy.prune_delay;
        if view.monotonic < settled_at {
            return Step::Wait(Wait::PruneDelay);
        }
        let is_conclusive =
            |audit: AuditStart| audit.serial == view.state.serial && settled_at <= audit.started_at;
        if !self.audit.is_some_and(is_conclusive) {
            return Step::Audit;
        }

        view.save(Event::Pruned(unused.clone()), |state| {
            let plan = state.revise();
            plan.keys.retain(|key| !unused.contains(key));
            plan.remove = unused;
        })
    }

    /// The number of audited values that are not under the write key.
    /// It is 0 on a Standby, because the Active rewrites the replicated values.
    fn stale_values(&self, view: &View<'_>) -> u64 {
        let (Role::Active, Some(write)) = (view.role, &view.state.plan.write) else { return 0 };
        self.counts
            .iter()
            .flatten()
            .filter(|(prefix, _)| **prefix != write.prefix)
            .map(|(_, count)| count)
            .sum()
    }

    /// Whether work that was done at `last` is due again. The pause doubles for as long as the state does not change.
    fn is_due_again(&self, view: &View<'_>, last: Duration) -> bool {
        let pause = last.saturating_sub(self.unchanged_since()).min(LONGEST_RETRY).max(self.retry);
        last + pause <= view.monotonic
    }

    fn unchanged_since(&self) -> Duration {
        self.state_seen.map_or(Duration::ZERO, |(_, at)| at)
    }
}

impl View<'_> {
    /// The keys of the nodes' files that are beyond the retention, and are pruned unless a stored value uses them.
    pub fn expired(&self) -> Vec<KeyId> {
        let Some(write) = &self.state.plan.write else { return Vec::new() };
        let mut held = self.held();
        let revisions: BTreeSet<u64> = held.iter().filter_map(KeyId::revision).collect();

        // Adopted keys are older than any revision. Plaintext and KMS plugins are not keys to keep.
        let adopted = held.iter().filter(|key| key.is_local() && key.revision().is_none());
        let kept: Vec<KeyId> =
            adopted.take(self.policy.keep.saturating_sub(revisions.len())).cloned().collect();
        let oldest_kept = revisions.into_iter().rev().take(self.policy.keep).min().unwrap_or(0);
        held.retain(|key| {
            key.prefix != write.prefix && key.revision() < Some(oldest_kept) && !kept.contains(key)
        });

        if self.role == Role::Standby {
            let expected = expected_keys(self);
            // After a restore, a node keeps a later write key than the plan's until the Active has rotated past it.
            held.retain(|key| self.managed_rules().all(|rule| rule.keys.first() != Some(key)));
            // An adopted key cannot be derived again, so it stays until the Active is known to have removed it.
            held.retain(|key| {
                !expected.contains(key)
                    && !self.peer_lists(key)
                    && (self.peer.is_some() || key.revision().is_some())
            });
        }
        held
    }
}

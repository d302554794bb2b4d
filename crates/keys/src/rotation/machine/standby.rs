//! The Standby derives the Active's keys and never generates one.
//!
//! | Condition | Action |
//! |---|---|
//! | a bundle is among the newest, or the Active lists its key | add the key for reading, even when paused |
//! | the Active writes with an earlier key, and does not have this site's derived write key | keep that |
//! | the Active writes with a key that every server here has loaded | make it the write key |
//! | the Active's keys are unknown, and a stored value uses a newer key | make that the write key |

use super::{Event, Machine, Step, View, Wait, acknowledge, pending_request};
use crate::rotation::layout::{KeyId, distinct};
use crate::rotation::role::Role;

impl Machine {
    /// Chooses a Standby's next step: it rejects a user's request to rotate, or switches to the Active's write key.
    /// Returns `None` if there is nothing to do.
    pub(super) fn step_as_standby(&self, view: &View<'_>) -> Option<Step> {
        if let Some((id, _)) = pending_request(view) {
            let why = "this cluster is the Standby; run the command on the Active";
            return Some(acknowledge(view, id, Some(why.to_owned())));
        }
        if view.policy.paused {
            return Some(Step::Wait(Wait::Paused));
        }

        let plan = &view.state.plan;
        let key = self.active_write_key(view).filter(|key| plan.write.as_ref() != Some(key))?;

        // The Standby follows a rollback to an earlier key, but not a restore of the Active's etcd.
        // After a rollback the Active still lists the later key, and after a restore it does not.
        let is_unknown_to_active = |own: &KeyId| {
            key.revision() < own.revision()
                && !view.peer_lists(own)
                && view.derivable().any(|derived| derived == own)
        };
        if plan.write.as_ref().is_some_and(is_unknown_to_active) {
            return None;
        }

        (view.converged() && plan.keys.contains(&key)).then(|| {
            view.save(Event::Promoted(key.clone()), |state| {
                state.promote(&key);
                state.lineage.clone_from(&view.policy.lineage);
            })
        })
    }

    /// The key with which the Active writes. Without its report, that is inferred from the replicated values.
    fn active_write_key(&self, view: &View<'_>) -> Option<KeyId> {
        let Some(active) = view.peer else {
            let current = view.state.plan.write.as_ref().and_then(KeyId::revision);
            return view.derivable().find(|key| self.in_use(key) && current < key.revision()).cloned();
        };
        let key =
            active.keys.iter().find(|key| key.prefix == active.write_prefix && !key.prefix.is_empty())?;
        Some(KeyId { prefix: key.prefix.clone(), check_value: key.check_value.clone() })
    }
}

/// The keys under which replicated values can arrive, as far as this site can provide them.
pub(super) fn expected_keys(view: &View<'_>) -> Vec<KeyId> {
    if view.role == Role::Active {
        return Vec::new();
    }
    let derived =
        view.derivable().enumerate().filter(|(age, key)| *age < view.policy.keep || view.peer_lists(key));

    // A resource that only this site encrypts arrives in plaintext.
    let plaintext = view.peer.is_some_and(|active| !view.is_covered_by(active));
    let identity = Some(KeyId::default()).filter(|identity| plaintext || view.peer_lists(identity));

    // The Active may use an adopted key for more resources than this site does.
    let mut adopted = view.held();
    adopted.retain(|key| {
        key.revision().is_none() && !key.is_kms() && view.peer_lists(key) && view.is_in_every_file(key)
    });

    derived.map(|(_, key)| key.clone()).chain(adopted).chain(identity).collect()
}

/// The resources that a Standby manages: its own, and those that the Active encrypts, which it must decrypt.
pub(super) fn expected_resources(view: &View<'_>) -> Vec<String> {
    let replicated = view.peer.iter().flat_map(|active| &active.resources);
    let new = replicated.filter(|name| !view.state.loaded_resources.contains(name));
    distinct(view.policy.resources.iter().chain(new))
}

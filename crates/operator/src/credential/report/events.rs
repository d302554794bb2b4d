//! The events and the log lines about credentials.

use coffer_model::annotations::history::Entry;
use coffer_model::annotations::login::CHECK;
use coffer_model::annotations::rotation::{Rotation, Stage};
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_runtime::events::{Reference, Severity};

use crate::api::object;
use crate::context::shared::Shared;
use crate::credential::ledger::owner::Owner;
use crate::credential::ledger::record::GENERATOR_STATES;
use crate::credential::ledger::stored::StoredState;
use crate::credential::plan::{Action, Hold};

impl Owner<'_> {
    /// Emits the events and log lines for the change of a rotation's record from `before` to `after`. Call this once
    /// `after` is stored, so that nothing is reported twice.
    pub(crate) fn announce(&self, before: &Rotation, after: &Rotation) {
        if after.stuck && !before.stuck {
            self.event(Severity::Warning, "RotationStuck", &after.obstacle);
        }
        let Some((current, entry)) = after.current().zip(after.history.last()) else { return };
        let Entry { generation, trigger, restarts, outcome, .. } = *entry;
        let ObjectKey { namespace, name } = &self.object.key;

        // Log a new generation, and warn if no login check has tested its credentials, unless an undo restored them.
        if before.current().is_none_or(|it| it.number != generation) {
            let generator_states = current.states.join(",");
            tracing::info!(
                namespace,
                name,
                secret = after.target,
                generation,
                ?trigger,
                state = generator_states,
                "credential delivered"
            );
            if !current.states.is_empty() && !current.logged_in && current.restores.is_none() {
                let text = format!(
                    "no login check has tested generation {generation}, so only the readiness of pods protects a rotation. \
                     The annotation {CHECK} adds one"
                );
                self.event(Severity::Warning, "CredentialUntested", text);
            }
        }

        // Report the end of a rotation. The first generation has replaced nothing, and a return from `Issuing` only
        // ends a failing refresh.
        let has_just_finished =
            after.stage == Stage::Finished && !matches!(before.stage, Stage::Issuing | Stage::Finished);
        if has_just_finished && 1 < generation {
            tracing::info!(namespace, name, generation, restarts, ?outcome, "rotation finished");
            let caveat = if after.isolated {
                "; not checked: short or embedded copies in other namespaces"
            } else {
                ""
            };
            let mut text = format!("nobody holds a value from before generation {generation}{caveat}");
            if let Some(left) = after.left_valid() {
                text += &format!("; generation {} stays valid until you end it at its server", left.number);
            }
            self.event(Severity::Normal, "RotationFinished", text);
        }
    }
}

/// Emits an event if an owner without a rotation keeps a replaced credential for a reason that a person would not
/// expect: a stale cache, or another object that has read it.
pub(crate) fn revocation_waits(shared: &Shared, owner: &Reference, state: &str, action: &Action) {
    let cause = match action {
        Action::Keep(Hold::Stale(stale), _) => format!(" while {stale}"),
        Action::Keep(Hold::Reader { target: reader, who, .. }, _) => {
            tracing::info!(namespace = owner.namespace, state, %reader, "a replaced credential stays valid for a reader");
            format!(", because {who} may have it and was not refreshed since it was replaced")
        }
        _ => return,
    };
    let message = format!("the credential of GeneratorState {state} stays valid{cause}");
    shared.recorder.record(owner, Severity::Normal, "RevocationWaits", &message);
}

/// Warns the owner that a replaced credential stays valid for a process. `message` names that, and the remedies.
pub(crate) fn held(stored: &StoredState<'_>, message: &str) {
    for owner in stored.object.metadata.owner_references.iter().flatten() {
        let about = Reference {
            api_version: owner.api_version.clone(),
            kind: owner.kind.clone(),
            name: owner.name.clone(),
            ..object::reference(&GENERATOR_STATES, stored.key, &owner.uid)
        };
        let message = match stored.record.ends_by_expiry() {
            true => format!("a lease is about to end, although {message}"),
            false => format!("a replaced credential stays valid, because {message}"),
        };
        stored.shared.recorder.record(&about, Severity::Warning, "RevocationWaits", &message);
    }
}

/// Reports that a record is about to go while its credential may be valid.
///
/// Nothing else will name that credential, so the event does not wait in the recorder's queue, which a kill would lose.
/// An outage of the API server is an error. A rejected event blocks nothing, because the log has the same facts.
pub(crate) async fn abandonment(stored: &StoredState<'_>, why: &str) -> Result<(), ApiError> {
    let StoredState { shared, key, spec, .. } = stored;
    let kind = spec.resource["kind"].as_str().unwrap_or_default();
    let id = &spec.state;
    // A copied state normally ends with a restore drill, and its original keeps the credential.
    if stored.record.is_copy {
        tracing::warn!(state = %key, kind, %id, why, "a generated credential may stay valid; revoke it only if its original record is lost");
    } else {
        shared.metrics.rotations.abandoned(shared.clock.now());
        tracing::error!(state = %key, kind, %id, why, "a generated credential may stay valid; revoke it by hand once nothing uses it");
    }

    // The event goes into the operator's namespace, because a namespace that is being deleted accepts none.
    let place = ObjectKey::new(&shared.settings.own_namespace, &key.name);
    let about = object::reference(&GENERATOR_STATES, &place, &stored.record.uid);
    let message = format!("the {kind} {id} of namespace {} may stay valid: {why}", key.namespace);
    match shared.recorder.write_last_warning(&shared.api, &about, "CredentialAbandoned", &message).await {
        Err(error) if matches!(error.code, 0 | 429 | 502..=504) => return Err(error),
        Err(error) => {
            tracing::warn!(state = %key, code = error.code, "cannot create the event CredentialAbandoned");
        }
        Ok(()) => {}
    }
    Ok(())
}

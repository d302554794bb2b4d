//! The events and the log lines about credentials.

use coffer_model::annotations::history::Entry;
use coffer_model::annotations::login::CHECK;
use coffer_model::annotations::rotation::{Rotation, Stage};
use coffer_runtime::api::{EVENTS, ObjectKey};
use coffer_runtime::events::{Reference, Severity};
use coffer_types::time::rfc3339;
use serde::de::IgnoredAny;
use serde_json::json;

use crate::context::shared::{EVENT_SOURCE, Shared};
use crate::credential::ledger::owner::Owner;
use crate::credential::ledger::record::GENERATOR_STATES;
use crate::credential::ledger::stored::StoredState;
use crate::credential::plan::{Action, Hold};

impl Owner<'_> {
    /// Call it once `after` is stored, so that nothing is said twice.
    pub(crate) fn announce(&self, before: &Rotation, after: &Rotation) {
        if after.stuck && !before.stuck {
            self.event(Severity::Warning, "RotationStuck", &after.obstacle);
        }
        let Some((current, entry)) = after.current().zip(after.history.last()) else { return };
        let Entry { generation, trigger, restarts, outcome, .. } = *entry;
        let ObjectKey { namespace, name } = &self.object.key;

        if before.current().is_none_or(|it| it.number != generation) {
            let state = current.states.join(",");
            tracing::info!(
                namespace,
                name,
                secret = after.target,
                generation,
                ?trigger,
                state,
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

        if after.stage == Stage::Finished
            && !matches!(before.stage, Stage::Issuing | Stage::Finished)
            && 1 < generation
        {
            tracing::info!(namespace, name, generation, restarts, ?outcome, "rotation finished");
            let gap = if after.isolated { "; not checked: hand-made copies in other namespaces" } else { "" };
            let text = format!("nobody holds a value from before generation {generation}{gap}");
            self.event(Severity::Normal, "RotationFinished", text);
        }
    }
}

/// Reports the holds of an owner without a rotation that a person would not expect.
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

/// Reports that a record is about to go while its credential may be valid.
///
/// Nothing else will name that credential, so the event does not wait in the recorder's queue, which a kill would lose.
/// A rejected event blocks nothing, because the log has the same facts.
pub(crate) async fn abandonment(stored: &StoredState<'_>, why: &str) {
    let StoredState { shared, key, spec, .. } = stored;
    let kind = spec.resource["kind"].as_str().unwrap_or_default();
    let id = &spec.state;
    // A copy normally ends with a drill, and its original keeps the credential.
    if stored.record.is_copy {
        tracing::warn!(state = %key, kind, %id, why, "a generated credential may stay valid; revoke it only if its original record is lost");
    } else {
        tracing::error!(state = %key, kind, %id, why, "a generated credential may stay valid; revoke it by hand once nothing uses it");
    }

    // A namespace that is being deleted accepts no event. With the UID in its name, a repeated attempt adds no second one.
    let uid = &stored.record.uid;
    let event_key = ObjectKey::new(&shared.settings.own_namespace, format!("{:.200}.{uid}", key.name));
    let now = rfc3339(shared.clock.now());
    let event = json!({
        "apiVersion": "v1",
        "kind": EVENTS.kind,
        "metadata": {"name": event_key.name, "namespace": event_key.namespace},
        "involvedObject": {
            "apiVersion": GENERATOR_STATES.api_version(),
            "kind": GENERATOR_STATES.kind,
            "namespace": event_key.namespace,
            "name": key.name,
            "uid": uid,
        },
        "reason": "CredentialAbandoned",
        "message": format!("the {kind} {id} of namespace {} may stay valid: {why}", key.namespace),
        "type": "Warning",
        "source": {"component": EVENT_SOURCE},
        "reportingComponent": EVENT_SOURCE,
        "firstTimestamp": now,
        "lastTimestamp": now,
        "count": 1,
    });
    if let Err(error) = shared.api.create::<IgnoredAny>(&EVENTS, &event_key, "", &event, "").await
        && !error.is_already_exists()
    {
        tracing::warn!(state = %key, code = error.code, "cannot create the event CredentialAbandoned");
    }
}

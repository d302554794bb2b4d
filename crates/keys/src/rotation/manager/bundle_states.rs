//! Keeps one EtcdKeySeedBundleState for each bundle.

use coffer_runtime::api::{Api, ApiError};
use serde_json::{Value as Json, json};

use super::observe::{Observed, OwnBundle};
use crate::rotation::kinds::{STATES, create, patch};
use crate::rotation::layout::KeyId;
use crate::rotation::role;
use crate::rotation::status::Status;

pub(super) async fn update(api: &Api, observed: &Observed, status: &Status) -> Result<(), ApiError> {
    for bundle in &observed.derivation.bundles {
        let wanted = describe(bundle, observed, status);
        let mut fields = wanted.as_object().into_iter().flatten();
        let is_up_to_date = fields.all(|(name, value)| bundle.state["status"][name] == *value);
        if is_up_to_date || role::read(api).await?.0 != observed.role {
            continue;
        }

        if bundle.state.is_null() {
            let spec = json!({"bundleRef": {"name": bundle.name}, "revision": bundle.revision});
            create(api, &STATES, json!({"metadata": {"name": bundle.name}, "spec": spec})).await?;
        }
        patch(api, &STATES, &bundle.name, "status", &json!({"status": wanted})).await?;
    }
    Ok(())
}

/// The status that a bundle's EtcdKeySeedBundleState should have.
fn describe(bundle: &OwnBundle, observed: &Observed, status: &Status) -> Json {
    let key = match &bundle.key {
        Ok(key) => key,
        Err(problem) => return json!({"role": observed.role, "phase": "Failed", "message": problem.message}),
    };

    let phase = phase(&key.id, observed);
    let mut described =
        json!({"role": observed.role, "phase": phase, "message": "", "keyCheckValue": key.key_check_value});

    let name = key.id.to_string();
    for entry in status.history.iter().filter(|entry| entry.keys == name) {
        let field = match entry.event.as_str() {
            "Prepared" => "preparedAt",
            "Approved" => "approvedAt",
            "Promoted" => "activatedAt",
            "Migrated" => "migratedAt",
            _ => continue,
        };
        described[field] = json!(entry.time);
    }
    described
}

/// The stage that the rotation to `key` has reached.
fn phase(key: &KeyId, observed: &Observed) -> &'static str {
    let view = observed.view();
    let state = view.state;
    let target = state.target.as_ref().filter(|target| target.key.as_ref() == Some(key));

    if state.plan.write.as_ref() == Some(key) {
        if !state.unmigrated {
            "Migrated"
        } else if view.converged() {
            "Migrating"
        } else {
            "Active"
        }
    } else if target.is_some_and(|target| target.prepared && target.approved) {
        "Approved"
    } else if key.revision() < Some(state.revision) {
        "Retired"
    } else if state.loaded.contains(key) {
        "Prepared"
    } else if state.plan.keys.contains(key) {
        "Preparing"
    } else {
        "Pending"
    }
}

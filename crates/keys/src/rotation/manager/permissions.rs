//! Checks that the manager may migrate the resources, before a key that it could not migrate to is created.

use coffer_runtime::api::{Api, ApiError};

use super::Manager;
use super::observe::Observed;
use crate::migrate::Client;
use crate::rotation::deadline::{REQUEST_TIMEOUT, within};
use crate::rotation::kinds::is_allowed;
use crate::rotation::layout::{distinct, managed};
use crate::rotation::machine::Problem;

/// The causes of a rotation that is postponed while the manager lacks the permissions to re-encrypt. An emergency, a
/// rollback or a restore must replace the key anyway.
pub(super) const CAN_WAIT: [&str; 4] = ["first key", "settings changed", "scheduled", "requested"];

/// Reports a request that the migration needs and the server would deny.
/// If the permissions cannot be checked, there is no problem, and the rotation proceeds.
pub(super) async fn problem(manager: &Manager, observed: &Observed) -> Option<Problem> {
    let wanted = &observed.policy.resources;
    let rules = observed.members.reports.iter().flat_map(|(_, report)| managed(&report.rules, wanted));
    let names = distinct(wanted.iter().chain(rules.flat_map(|rule| &rule.resources)));

    let denied =
        within(&*manager.clock, REQUEST_TIMEOUT, first_denied(&manager.api, &names)).await.ok()??;
    let message = format!(
        "the manager may not {denied}, so it could not migrate {}; grant it list and patch on these \
         (keyManager.rbac.extraRules in the chart), or rotate anyway with: coffer keys rotate --emergency",
        names.join(", ")
    );
    Some(Problem::new("MigrationForbidden", message))
}

async fn first_denied(api: &Api, names: &[String]) -> Result<Option<String>, ApiError> {
    let (client, _unserved) = Client::new(api.client().clone(), names).await?;
    for name in client.resources() {
        let (resource, group) = name.split_once('.').unwrap_or((name.as_str(), ""));
        for verb in ["list", "patch"] {
            if !is_allowed(api, verb, group, resource, "").await? {
                return Ok(Some(format!("{verb} {name}")));
            }
        }
    }
    Ok(None)
}

//! Whether all pods that use some keys of a Secret could be restarted right now, if those keys changed.

use coffer_inventory::cluster::Inventory;
use coffer_inventory::input::InputKind;
use coffer_inventory::kinds::JOBS;
use coffer_inventory::pod::Pod;
use coffer_inventory::pod::uses::{Use, UseKind};
use coffer_inventory::secret::Secret;
use coffer_inventory::workload::ONLY_POD;
use coffer_model::annotations::login::IGNORED_SECRETS;
use coffer_runtime::api::ObjectKey;
use coffer_types::time::{Timestamp, rfc3339};
use kube::Client;

use crate::command::{complete, inventory};
use crate::options::Options;

/// Describes the first workload that would keep the present value of one of these `keys`. With `rereads_files`, or
/// with `coffer.dev/files-reread` on the Secret or the workload, a mounted file needs no restart.
///
/// # Errors
/// If the pods or their workloads cannot be listed.
pub async fn obstacle_to_cut_over(
    client: &Client,
    options: &Options,
    (secret, keys): (&ObjectKey, &[String]),
    rereads_files: bool,
) -> Result<Option<String>, String> {
    let inventory = inventory(client, options, &secret.namespace).await;
    complete(&inventory).map_err(|why| why.to_string())?;
    let stored = Secret::get(client, InputKind::Secret, secret).await.ok().flatten();
    let rereads_files = rereads_files || stored.is_some_and(|it| it.rereads_files());

    let needs_restart = |pod: &Pod, it: &Use| {
        let has_key = it.takes_any_key() || it.named_keys().any(|(key, _)| keys.contains(&key));
        let is_reread = (rereads_files || pod.rereads_files) && it.kind == UseKind::File;
        it.is_of(InputKind::Secret, &secret.name) && it.is_read_by_container() && has_key && !is_reread
    };
    let holds = |pod: &&Pod| {
        !pod.finished
            && !pod.terminating
            && !pod.ignored_secrets.contains(&secret.name)
            && pod.uses.iter().any(|it| needs_restart(pod, it))
    };
    let describe =
        |pod: &Pod| Some(format!("{} cannot restart now: {}", pod.workload, obstacle(&inventory, pod)?));
    Ok(inventory.pods.iter().filter(holds).find_map(describe))
}

fn obstacle(inventory: &Inventory, pod: &Pod) -> Option<String> {
    let Some(controller) = inventory.controllers.get(&pod.workload) else {
        return Some(match pod.workload.kind == JOBS.kind {
            true => "a Job is left to finish".to_owned(),
            false => format!(
                "Coffer cannot replace its pods. If they do not need the password, annotate them with {IGNORED_SECRETS}"
            ),
        });
    };
    if let Some(obstacle) =
        controller.obstacle.map(|it| it.text()).or(controller.would_lose_only_pod().then_some(ONLY_POD))
    {
        return Some(obstacle.to_owned());
    }
    match controller.schedule.wave.and(controller.schedule.closed_until(inventory.now.as_second())) {
        Ok(opening) => {
            Some(format!("its restart window opens at {}", rfc3339(Timestamp::from_second(opening?).ok()?)))
        }
        Err(invalid) => Some(invalid.to_string()),
    }
}

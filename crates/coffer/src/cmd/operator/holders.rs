//! Turns the flags into the operator's settings of rotations.

use std::sync::Arc;
use std::time::Duration;

use coffer_operator::holders::Rotations;
use coffer_resolver::TrustedNamespaces;
use coffer_trace::holders::HolderSearch;
use coffer_types::time::Clock;
use kube::Client;

use crate::cmd::restarter::flags::RestartFlags;
use crate::cmd::rotate::flags::RetireFlags;

/// Builds the settings of rotations, or returns `None` if the flags enable them in no namespace.
pub(super) fn rotations(
    client: &Client,
    clock: &Arc<dyn Clock>,
    flags: &RetireFlags,
    restarts: &RestartFlags,
    trusted: &TrustedNamespaces,
) -> Option<Rotations> {
    let mut search = HolderSearch::new(client.clone(), clock.clone());
    search.request.evict = restarts.restart_evict;
    search.request.max_parallel = restarts.restart_max_parallel;
    search.request.probation = restarts.restart_probation;

    search.trusted_namespaces = trusted.clone();
    search.kubelet_sync_period = flags.rotation_kubelet_sync_period;
    search.acknowledged.clone_from(&flags.rotation_acknowledged_holders);
    if let Some(table) = &flags.rotation_reference_table {
        search.reference_table = table.clone();
    }
    if flags.rotation_limit_search && flags.rotation_namespaces.iter().all(|it| it != "*") {
        search.searched_namespaces.clone_from(&flags.rotation_namespaces);
    }

    let mut rotations = Rotations::new(search);
    rotations.namespaces.clone_from(&flags.rotation_namespaces);
    rotations.namespace_selector.clone_from(&flags.rotation_namespace_selector);
    rotations.settling_time = flags.rotation_settling_time;
    Some(rotations).filter(|it| !it.namespaces.is_empty() || it.namespace_selector.is_some())
}

/// Builds the demo's settings of rotations. Its node reports what it has delivered, so a short pause between the two
/// searches for holders is enough.
pub(crate) fn of_demo(client: Client, clock: Arc<dyn Clock>) -> Rotations {
    let mut rotations = Rotations::new(HolderSearch::new(client, clock));
    rotations.settling_time = Duration::from_secs(1);
    rotations
}

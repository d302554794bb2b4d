//! The workloads that may have an old value, although their use of the Secret looks current or they have none.

use std::collections::BTreeMap;

use coffer_inventory::references::Referrer;
use coffer_inventory::secret::Subject;
use coffer_inventory::verdict::State;
use coffer_inventory::words::Confidence;
use coffer_inventory::workload::Controller;
use coffer_model::ObjectRef;
use futures::future::BoxFuture;

use super::{Context, Found};
use crate::search::copies::containers::Containers;
use crate::search::holders::{Holds, Match};

/// Finds the workloads with a pod that names a remote key of the Secret or of a copy, and is older than its change.
/// Such a pod may have read the old value from the store itself, through an agent, a webhook or the Secrets Store CSI
/// driver.
pub(super) fn direct_readers_of_store(context: &Context<'_>) -> Found {
    let subjects = [context.subject()].into_iter().chain(context.existing_copies());
    let mut pushes = context.options().copies.pushes.lock();
    Found::holders(context.pass.scan.readers.behind(context.inventory(), subjects, &mut pushes))
}

/// Searches running containers for old values. One that has an old value is stale, wherever it got it, and one that
/// has to be read but cannot be is an unchecked holder. Without `--verify`, this finds something only before a
/// person's revocation.
pub(super) fn old_values_in_containers<'a>(context: &'a Context<'a>) -> BoxFuture<'a, Found> {
    Box::pin(async move {
        // A stale pod holds the wait already, so nothing more needs to be read.
        let has_stale_pod = context.uses.iter().any(|it| it.consumer.state == State::Stale);
        let Some(needles) = context.needles().filter(|_| !has_stale_pod) else { return Found::default() };

        let containers = Containers {
            options: context.options(),
            scan: &context.pass.scan,
            namespace: &context.subject().key.namespace,
            tracked: &tracked_objects(context),
            acknowledged: context.acknowledged,
        };
        let (workloads, holders) = containers.search(context.client, needles).await;
        Found { workloads, holders, ..Found::default() }
    })
}

/// Finds the workloads whose spec is or was a copy and that have an unhealthy pod, and those with a pod that has the
/// value, was deleted by force, and is still within its grace period.
pub(super) fn troubled_or_force_deleted(context: &Context<'_>) -> Found {
    let Some(needles) = context.needles() else { return Found::default() };
    let tracked = tracked_objects(context);
    let now = context.inventory().now.as_second();

    let workloads =
        context.pass.scan.troubled_workloads(needles, |it| tracked.contains_key(it), context.options(), now);
    Found { workloads, ..Found::default() }
}

/// Finds the paused Deployments that are scaled to zero. They start their next pod from the template that they had
/// before the pause.
pub(super) fn paused_without_pods(context: &Context<'_>) -> Found {
    let controllers = &context.inventory().controllers;
    let is_parked =
        |referrer: &&Referrer<'_>| controllers.get(referrer.object).is_some_and(Controller::is_parked);

    Found::holders(context.referrers.iter().filter(is_parked).map(|referrer| Match {
        object: referrer.object.clone(),
        usage: "it is paused, so its next pod may have an earlier template".to_owned(),
        confidence: Confidence::Possible,
        holds: Holds::Possibly,
    }))
}

/// The Secret and its copies, each with its versions if those were read.
fn tracked_objects<'a>(context: &Context<'a>) -> BTreeMap<ObjectRef, Option<&'a Subject>> {
    let copies = context.heeded_copies().map(|it| (it.copy.object.clone(), it.subject.as_ref()));
    copies.chain([(context.object(), Some(context.subject()))]).collect()
}

//! Gathers the evidence about named Secrets and ConfigMaps.

mod at_rest;
mod origin;
mod shared;
mod tracer;

use coffer_inventory::cluster::Inventory;
use coffer_inventory::input::{Input, InputKind};
use coffer_inventory::kinds;
use coffer_inventory::secret::Subject;
use coffer_runtime::api::ObjectKey;
use coffer_types::time::Clock;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use kube::{Client, Error};

pub use self::shared::{PassThread, Passes};
use self::tracer::Tracer;
use crate::evaluate::facts::{Trace, Traces};
use crate::evaluate::judge::Judge;
use crate::output::AtRest;
use crate::search::holders::unchecked::Acknowledged;
use crate::search::options::Options;
use crate::search::pass::Case;

/// Traces the named Secrets, which need not exist. They share the lists of other objects.
///
/// # Errors
/// If the request for a Secret fails. All other failures are part of the report.
pub fn report<'a>(
    client: &'a Client,
    namespace: &'a str,
    names: &'a [String],
    options: &'a Options,
) -> BoxFuture<'a, Result<Traces, Error>> {
    // Boxed, so that it is compiled here and not again in every caller.
    Box::pin(async move {
        let mut cases = Vec::new();
        for name in names {
            cases.push(Case::read(client, ObjectKey::new(namespace, name), options).await?);
        }
        Ok(Traces::new(tracer::trace_all(client, cases).await))
    })
}

/// Whether a pod that has not ended or a command of `coffer run` uses the Secret, or `None` if a list fails.
pub async fn is_used(client: &Client, key: &ObjectKey, clock: &dyn Clock) -> Option<bool> {
    let inventory = Inventory::read(client, clock, &key.namespace, kinds::RUNNING).await;
    let is_used = inventory.users_of(InputKind::Secret, key).iter().any(|pod| !pod.finished);
    kinds::RUNNING.iter().all(|it| inventory.failure(it).is_none()).then_some(is_used)
}

/// Traces the Secrets and ConfigMaps in `inputs`, which need not exist. The reports on the Secrets come first.
///
/// # Errors
/// If the request for one of them fails.
pub async fn report_on(
    client: &Client,
    namespace: &str,
    inputs: &[Input],
    options: &Options,
) -> Result<Traces, Error> {
    let names = |kind| Vec::from_iter(inputs.iter().filter(|it| it.kind == kind).map(|it| it.name.clone()));
    let secrets = names(InputKind::Secret);
    let maps = names(InputKind::ConfigMap);

    let mut traces = Vec::new();
    if !secrets.is_empty() {
        traces = report(client, namespace, &secrets, options).await?.items;
    }
    if !maps.is_empty() {
        traces.extend(config_maps(client, namespace, maps, options).boxed().await?);
    }
    Ok(Traces::new(traces))
}

/// Traces the pods and pod templates that use the named ConfigMaps. No search for copies of their values is made.
async fn config_maps(
    client: &Client,
    namespace: &str,
    names: Vec<String>,
    options: &Options,
) -> Result<Vec<Trace>, Error> {
    let mut subjects = Vec::new();
    for name in &names {
        let key = ObjectKey::new(namespace, name);
        let recent = options.recent_reads.as_deref();
        subjects.push(Subject::read_as(client, InputKind::ConfigMap, key, recent).await?);
    }
    options.copies.date_all(&mut subjects);

    // The caller has named each ConfigMap, so a wait does not excuse its absence.
    let options =
        &Options { awaited: if options.mode().waits() { names } else { Vec::new() }, ..options.clone() };
    let inventory =
        &Inventory::with_all_uses().fill(client, &*options.clock, namespace, &kinds::for_config_maps()).await;

    let tracer = Tracer { client, options, inventory };
    let mut traces = Vec::new();
    for subject in &subjects {
        let mut facts = tracer.delivery(subject, inventory).await;
        facts.acknowledged = Acknowledged::new(options, namespace, None);
        if subject.secret.is_some() || subject.unreadable {
            facts.at_rest = AtRest::Unknown { why: "it is checked only for Secrets".to_owned() };
        }
        let conclusion = Judge { subject, inventory, options }.conclude(&facts);
        traces.push(Trace::new(subject, facts, conclusion));
    }
    Ok(traces)
}

#[cfg(test)]
mod tenant_tests;
#[cfg(test)]
mod tests;

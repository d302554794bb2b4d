//! The proof that new pods of a workload would be admitted, and find the Secrets, ConfigMaps, keys and claims that they require.

use std::collections::{BTreeMap, BTreeSet};

use coffer_inventory::input::{Input, InputKind};
use coffer_inventory::pod::uses::UseKind;
use coffer_inventory::pod::{Pod, Run};
use coffer_inventory::secret::Secret;
use coffer_inventory::text;
use coffer_inventory::workload::{Controller, Method};
use coffer_runtime::api::{Api, ApiError, ObjectKey};
use kube::Client;

use crate::admission::{self, Skipped};
use crate::decision::Hindrance;
use crate::member::Member;
use crate::record::Record;
use crate::{claims, partition};

/// Seconds by which a node's clock may be behind the API server's.
const CLOCK_SKEW: i64 = 2;

/// The proof that a workload has passed the checks before a restart. Only [`check`] creates one.
pub(crate) struct Startable<'a> {
    controller: &'a Controller,
    pub(crate) skipped: Skipped,
}

impl<'a> Startable<'a> {
    pub(crate) fn controller(&self) -> &'a Controller {
        self.controller
    }
}

/// Checks that new pods of a workload could start after a restart by `method`. The error is the hindrance and its
/// message.
pub(crate) async fn check<'a>(
    client: &Client,
    member: &Member<'a>,
    method: Method,
    record: &Record,
) -> Result<Startable<'a>, (Hindrance, String)> {
    let recreated = check_inputs(client, member, method, record).await?;

    let controller = member.controller;
    let api = Api::new(client.clone());
    claims::check(&api, member).await?;
    partition::check(&api, member).await?;

    // Admission matters only if a pod is stopped before its successor exists.
    let stops_first = controller.has_downtime || controller.stops_first || method != Method::Template;
    let mut skipped = if stops_first && !controller.skips_pod_checks && member.live().next().is_some() {
        admission::check(&api, member, method).await?
    } else {
        Skipped::default()
    };
    skipped.recreated = recreated;
    Ok(Startable { controller, skipped })
}

/// Checks that the Secrets, ConfigMaps and keys which the workload's new pods require exist. It also fails if one was
/// immutable and has been created again, because nodes would serve the cached earlier one. Returns the objects for
/// which that cannot be ruled out.
async fn check_inputs(
    client: &Client,
    member: &Member<'_>,
    method: Method,
    record: &Record,
) -> Result<BTreeSet<Input>, (Hindrance, String)> {
    let namespace = member.controller.key().namespace;
    // Only a controller that follows SecretProviderClasses needs the permission to read them.
    let is_checked = |it: &Input| it.kind != InputKind::ProviderClass || member.triggers.contains(it);
    let missing = |what: String| (Hindrance::Blocked, format!("missing {what}: a restart would fail"));

    let mut recreated = BTreeSet::new();
    for (input, keys) in required(member, method).into_iter().filter(|it| is_checked(&it.0)) {
        // Read the object. `keys` has the keys that the pods require, or is `None` if the whole object is optional.
        let is_required = keys.is_some();
        let found = match Secret::get(client, input.kind, &ObjectKey::new(&namespace, &input.name)).await {
            Ok(Some(found)) => found,
            Ok(None) if is_required => return Err(missing(input.to_string())),
            Ok(None) => continue,
            Err(error) => {
                let error = ApiError::from(error);
                return Err((Hindrance::after(&error), format!("cannot read {input}: {}", error.message)));
            }
        };
        if is_required && found.metadata.deletion_timestamp.is_some() {
            return Err((Hindrance::Blocked, format!("{input} is being deleted: a restart could fail")));
        }

        // If the restart is to deliver this object, look for a deleted, immutable one of the same name.
        if member.stale.contains(&input) {
            match predecessor(client, &input, &found, member, record).await {
                Predecessor::Harmless => {}
                Predecessor::Unknown => drop(recreated.insert(input.clone())),
                Predecessor::Immutable => {
                    let why = format!(
                        "{input} is or was immutable and was created again, so a node gives new pods the earlier \
                         values while any of its pods uses that name; give it a new name"
                    );
                    return Err((Hindrance::Blocked, why));
                }
            }
        }

        // Check that it has the required keys.
        let absent = Vec::from_iter(keys.into_iter().flatten().filter(|key| !found.data.contains_key(key)));
        if !absent.is_empty() {
            return Err(missing(format!("{} of {input}", text::keys(&absent))));
        }
    }
    Ok(recreated)
}

/// Whether nodes may still cache a deleted Secret or ConfigMap of the same name, and give its values to new pods.
enum Predecessor {
    /// No node caches an earlier, immutable object, as far as the evidence shows.
    Harmless,
    /// The earlier object was immutable, so the kubelet has stopped watching it. A restart would seem to work without
    /// having delivered the new value.
    Immutable,
    /// A pod has run with an earlier object of that name, and the history no longer shows whether that was immutable.
    Unknown,
}

/// Finds out whether `object` replaces an immutable one of the same name, which the nodes of older pods may still
/// cache.
async fn predecessor(
    client: &Client,
    input: &Input,
    object: &Secret,
    member: &Member<'_>,
    record: &Record,
) -> Predecessor {
    let older = Vec::from_iter(member.live().filter(|pod| pod.created < object.created()));
    let replaced = record.inputs.get(input).and_then(|it| it.replaced);
    let is_frozen = |pod: &&Pod| replaced.is_some_and(|it| pod.created < it.0);
    if older.iter().any(|pod| object.immutable == Some(true) || is_frozen(pod)) {
        return Predecessor::Immutable;
    }

    // A pod that is deployed together with the object waits for it.
    let started = |pod: &&Pod| pod.first_started.unwrap_or(pod.created);
    let Some(since) = older.iter().map(started).min().filter(|it| *it < object.created()) else {
        return Predecessor::Harmless;
    };
    let is_required = || member.uses().any(|it| it.is_of(input.kind, &input.name) && it.required().is_some());
    let have_waited = older.iter().all(|pod| has_waited(pod, input, object.created()));
    match object.find_earlier(client, |it| it.immutable == Some(true) || it.created() <= since).await {
        Some(earlier) if earlier.immutable == Some(true) => Predecessor::Immutable,
        None if since + CLOCK_SKEW < object.created() && is_required() && !have_waited => {
            Predecessor::Unknown
        }
        _ => Predecessor::Harmless,
    }
}

/// Whether `pod` first read `input` after it was `created`. A sandbox waits for its volumes, but not for variables.
fn has_waited(pod: &Pod, input: &Input, created: i64) -> bool {
    let starts_later = |container: &str| match pod.run(container) {
        Some(Run::Running(at) | Run::Initialized(at)) => created <= at + CLOCK_SKEW,
        Some(Run::Stopped) | None => false,
    };
    let mut uses = pod.uses_of(input.kind, &input.name).into_iter();
    pod.health.exits.is_empty()
        && uses.all(|it| it.kind == UseKind::Environment && starts_later(&it.container))
}

/// The Secrets and ConfigMaps that new pods of the workload use, each with the keys that must exist. An optional one
/// has `None`, and only has to be readable if it exists.
///
/// Unless `method` changes the template, a pod can come back with its own spec, so the pods' uses count too. Pull
/// credentials do not, because the kubelet ignores an absent one.
fn required(member: &Member<'_>, method: Method) -> BTreeMap<Input, Option<BTreeSet<String>>> {
    let uses = match method {
        Method::Template => Vec::from_iter(member.controller.uses.iter().flatten()),
        Method::RestartAt | Method::Eviction => member.uses().collect(),
    };
    let mut required = BTreeMap::<_, Option<BTreeSet<_>>>::new();
    for usage in uses.into_iter().filter(|usage| usage.kind != UseKind::PullCredential) {
        let known = required.entry(usage.input()).or_default();
        if let Some(keys) = usage.required() {
            known.get_or_insert_default().extend(keys);
        }
    }
    required
}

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

/// Only [`check`] makes one.
pub(crate) struct Startable<'a> {
    controller: &'a Controller,
    pub(crate) skipped: Skipped,
}

impl<'a> Startable<'a> {
    pub(crate) fn controller(&self) -> &'a Controller {
        self.controller
    }
}

pub(crate) async fn check<'a>(
    client: &Client,
    member: &Member<'a>,
    method: Method,
    record: &Record,
) -> Result<Startable<'a>, (Hindrance, String)> {
    let (namespace, mut recreated) = (member.controller.key().namespace, BTreeSet::new());
    // Only a controller that follows SecretProviderClasses needs the permission to read them.
    let is_checked = |it: &Input| it.kind != InputKind::ProviderClass || member.triggers.contains(it);
    for (input, keys) in required(member, method).into_iter().filter(|it| is_checked(&it.0)) {
        let missing = match Secret::get(client, input.kind, &ObjectKey::new(&namespace, &input.name)).await {
            Ok(Some(found)) if keys.is_some() && found.metadata.deletion_timestamp.is_some() => {
                return Err((Hindrance::Blocked, format!("{input} is being deleted: a restart could fail")));
            }
            Ok(Some(found)) => {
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
                let absent =
                    Vec::from_iter(keys.into_iter().flatten().filter(|key| !found.data.contains_key(key)));
                (!absent.is_empty()).then(|| format!("{} of {input}", text::keys(&absent)))
            }
            Ok(None) => keys.map(|_| input.to_string()),
            Err(error) => {
                let error = ApiError::from(error);
                return Err((Hindrance::after(&error), format!("cannot read {input}: {}", error.message)));
            }
        };
        if let Some(missing) = missing {
            return Err((Hindrance::Blocked, format!("missing {missing}: a restart would fail")));
        }
    }
    let (controller, api) = (member.controller, Api::new(client.clone()));
    claims::check(&api, member).await?;
    partition::check(&api, member).await?;
    let stops_first = controller.has_downtime || controller.stops_first || method != Method::Template;
    let mut skipped = match stops_first && !controller.skips_pod_checks && member.live().next().is_some() {
        true => admission::check(&api, member, method).await?,
        false => Skipped::default(),
    };
    skipped.recreated = recreated;
    Ok(Startable { controller, skipped })
}

/// What the older pods of a workload have left in their nodes' caches under the name of an object.
enum Predecessor {
    Harmless,
    /// A kubelet stops watching such an object. A restart would then seem to work, without having tried the value.
    Immutable,
    Unknown,
}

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

/// An optional input has `None`, and has to be readable if it exists.
///
/// Without a new template, a pod can come back with its own spec. The kubelet ignores an absent pull credential.
fn required(member: &Member<'_>, method: Method) -> BTreeMap<Input, Option<BTreeSet<String>>> {
    let uses = match method {
        Method::Template => Vec::from_iter(member.controller.uses.iter().flatten()),
        Method::RestartAt | Method::Eviction => member.uses().collect(),
    };
    let mut required = BTreeMap::<_, Option<BTreeSet<_>>>::new();
    for usage in uses.into_iter().filter(|usage| usage.kind != UseKind::PullCredential) {
        let known = required.entry(usage.input()).or_default();
        usage.required().into_iter().for_each(|keys| known.get_or_insert_default().extend(keys));
    }
    required
}

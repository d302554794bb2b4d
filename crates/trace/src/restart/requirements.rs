//! The proof that new pods of a workload would be admitted, and find the Secrets, ConfigMaps, keys and claims that they require.

use std::collections::{BTreeMap, BTreeSet};

use coffer_runtime::api::{Api, ApiError, ObjectKey};
use kube::Client;

use super::admission::Skipped;
use super::member::{self, Member};
use super::record::{Method, Time};
use super::stage::Hindrance;
use super::{Controller, admission, claims, partition};
use crate::consumers::pod::Pod;
use crate::secret::{Secret, Timeline};
use crate::{Input, UseKind, text};

/// Seconds by which a node's clock may be behind the API server's.
const CLOCK_SKEW: i64 = 2;

/// Only [`check`] makes one.
pub(super) struct Startable<'a> {
    controller: &'a Controller,
    versions: BTreeMap<Input, String>,
    /// The latest possible change of a key that it takes from each input.
    changed: BTreeMap<Input, Time>,
    pub(super) skipped: Skipped,
}

impl<'a> Startable<'a> {
    pub(super) fn controller(&self) -> &'a Controller {
        self.controller
    }

    /// The resource versions that were checked, for those among `inputs`.
    pub(super) fn versions(&self, inputs: &BTreeSet<Input>) -> BTreeMap<Input, String> {
        inputs.iter().filter_map(|it| Some((it.clone(), self.versions.get(it)?.clone()))).collect()
    }

    /// The last changes of the inputs that are not among `inputs`.
    pub(super) fn carried(&self, inputs: &BTreeSet<Input>) -> BTreeMap<Input, Time> {
        self.changed
            .iter()
            .filter(|it| !inputs.contains(it.0))
            .map(|(it, time)| (it.clone(), *time))
            .collect()
    }
}

pub(super) async fn check<'a>(
    client: &Client,
    member: &Member<'a>,
    method: Method,
) -> Result<Startable<'a>, (Hindrance, String)> {
    let (namespace, mut versions, mut recreated) =
        (member.controller.key().namespace, BTreeMap::new(), BTreeSet::new());
    let mut changed = BTreeMap::new();
    for (input, keys) in required(member, method) {
        let missing = match Secret::get(client, input.kind, &ObjectKey::new(&namespace, &input.name)).await {
            Ok(Some(found)) if keys.is_some() && found.metadata.deletion_timestamp.is_some() => {
                return Err((Hindrance::Blocked, format!("{input} is being deleted: a restart could fail")));
            }
            Ok(Some(found)) => {
                if member.stale.contains(&input) {
                    match predecessor(client, &input, &found, member).await {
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
                versions.insert(input.clone(), found.version().to_owned());
                changed.extend(
                    taken(member, &input, &found).into_values().max().map(|it| (input.clone(), Time(it))),
                );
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
    Ok(Startable { controller, versions, changed, skipped })
}

/// The latest possible change of each key that `member` takes from `object`.
pub(super) fn taken(member: &Member<'_>, input: &Input, object: &Secret) -> BTreeMap<String, i64> {
    let timeline = Timeline::new(object, &[]);
    let times = BTreeMap::from_iter(timeline.changes().map(|(key, time)| (key.clone(), time)));
    let uses = member.uses().filter(|it| it.is_of(input.kind, &input.name));
    let changes = uses.flat_map(|usage| member::key_changes(usage, &times));
    changes.flat_map(|it| it.keys.into_iter().map(move |key| (key, it.changed))).collect()
}

/// What the older pods of a workload have left in their nodes' caches under the name of an object.
enum Predecessor {
    Harmless,
    /// A kubelet stops watching such an object. A restart would then seem to work, without having tried the value.
    Immutable,
    Unknown,
}

async fn predecessor(client: &Client, input: &Input, object: &Secret, member: &Member<'_>) -> Predecessor {
    let older = Vec::from_iter(member.live().filter(|pod| pod.created < object.created()));
    let is_frozen = |pod: &&Pod| Some(&pod.created) < member.frozen.get(input);
    if older.iter().any(|pod| object.immutable == Some(true) || is_frozen(pod)) {
        return Predecessor::Immutable;
    }
    // A pod that is deployed together with the object waits for it.
    let started = |pod: &&Pod| pod.first_started.unwrap_or(pod.created);
    let Some(since) = older.iter().map(started).min().filter(|it| *it < object.created()) else {
        return Predecessor::Harmless;
    };
    let is_required = || member.uses().any(|it| it.is_of(input.kind, &input.name) && it.required().is_some());
    match object.find_earlier(client, |it| it.immutable == Some(true) || it.created() <= since).await {
        Some(earlier) if earlier.immutable == Some(true) => Predecessor::Immutable,
        None if since + CLOCK_SKEW < object.created() && is_required() => Predecessor::Unknown,
        _ => Predecessor::Harmless,
    }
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

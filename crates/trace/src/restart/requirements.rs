//! The proof that new pods of a workload would find the Secrets, ConfigMaps and keys that they require.

use std::collections::{BTreeMap, BTreeSet};

use coffer_runtime::api::{ApiError, ObjectKey};
use kube::Client;

use super::Controller;
use super::member::Member;
use super::record::Method;
use super::stage::Hindrance;
use crate::secret::Secret;
use crate::{Input, UseKind, text};

/// Only [`check`] makes one.
pub(super) struct Startable<'a> {
    controller: &'a Controller,
    versions: BTreeMap<Input, String>,
}

impl<'a> Startable<'a> {
    pub(super) fn controller(&self) -> &'a Controller {
        self.controller
    }

    /// The resource versions that were checked, for those among `inputs`.
    pub(super) fn versions(&self, inputs: &BTreeSet<Input>) -> BTreeMap<Input, String> {
        inputs.iter().filter_map(|it| Some((it.clone(), self.versions.get(it)?.clone()))).collect()
    }
}

pub(super) async fn check<'a>(
    client: &Client,
    member: &Member<'a>,
    method: Method,
) -> Result<Startable<'a>, (Hindrance, String)> {
    let (namespace, mut versions) = (member.controller.key().namespace, BTreeMap::new());
    for (input, keys) in required(member, method) {
        let missing = match Secret::get(client, input.kind, &ObjectKey::new(&namespace, &input.name)).await {
            Ok(Some(found)) if member.stale.contains(&input) && has_cached_predecessor(&found, member) => {
                let why = format!(
                    "{input} is immutable and was created again, so a node gives new pods the earlier values while any \
                     of its pods uses that name; give it a new name"
                );
                return Err((Hindrance::Blocked, why));
            }
            Ok(Some(found)) => {
                versions.insert(input.clone(), found.version().to_owned());
                let absent =
                    Vec::from_iter(keys.into_iter().flatten().filter(|key| !found.data.contains_key(key)));
                (!absent.is_empty()).then(|| format!("{} of {input}", text::keys(&absent)))
            }
            Ok(None) => keys.map(|_| input.to_string()),
            Err(error) => {
                let why = ApiError::from(error).message;
                return Err((Hindrance::Unknown, format!("cannot read {input}: {why}")));
            }
        };
        if let Some(missing) = missing {
            return Err((Hindrance::Blocked, format!("missing {missing}: a restart would fail")));
        }
    }
    Ok(Startable { controller: member.controller, versions })
}

/// A kubelet stops watching an immutable object. A restart would then seem to work, without having tried the value.
fn has_cached_predecessor(object: &Secret, member: &Member<'_>) -> bool {
    let created = object.metadata.creation_timestamp.as_ref().map(|time| time.0.as_second());
    object.immutable == Some(true) && member.live().any(|pod| Some(pod.created) < created)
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

//! The key names of the objects that a pod spec puts over another, as a later `envFrom` source does.

use std::collections::BTreeMap;
use std::sync::Arc;

use coffer_runtime::api::ObjectKey;
use kube::{Client, Error};

use super::member::Member;
use crate::Input;
use crate::consumers::pod::Pod;
use crate::consumers::uses::{OtherKeys, Use};
use crate::secret::{self, HistoryEnd, Secret};

/// The objects to read, each with whether a pod can start without it, and with the pods that have it.
pub(super) struct Layers<'a>(BTreeMap<Input, (bool, Vec<&'a Pod>)>);

/// Their key names, as far as they are known.
#[derive(Default)]
pub(super) struct Keys {
    pub(super) present: OtherKeys,
    /// The versions of those that were written after a pod was created, newest first.
    histories: BTreeMap<(&'static str, String), Vec<Version>>,
}

struct Version {
    revision: Option<u64>,
    written: Option<i64>,
    keys: Vec<String>,
}

impl Version {
    fn new(object: &Secret) -> Self {
        let keys = object.data.keys().cloned().collect();
        Self { revision: object.version().parse().ok(), written: object.written(), keys }
    }

    /// A write that only removes a key has no time, but its revision can show that it came after the pod's last update.
    fn is_later(&self, pod: &Pod, started: i64) -> bool {
        Some(started) < self.written || pod.revision.is_some_and(|it| Some(it) < self.revision)
    }
}

impl Keys {
    /// All that a container can have got which started at that time. An object is left out if its history ends too soon.
    pub(super) fn at(&self, pod: &Pod, started: i64) -> OtherKeys {
        let keys = |layer: (Input, bool)| {
            let name = (layer.0.kind.resource().plural, layer.0.name);
            let keys = match self.histories.get(&name) {
                Some(all) => {
                    let read = all.iter().position(|it| !it.is_later(pod, started))?;
                    all[..=read].iter().flat_map(|it| it.keys.clone()).collect()
                }
                None => self.present.get(&name)?.clone(),
            };
            Some((name, keys))
        };
        pod.uses.iter().flat_map(Use::layers).filter_map(keys).collect()
    }
}

impl From<OtherKeys> for Keys {
    fn from(present: OtherKeys) -> Self {
        Self { present, histories: BTreeMap::new() }
    }
}

impl<'a> Layers<'a> {
    /// Those over the inputs that `matter`.
    pub(super) fn over<'m>(
        members: impl Iterator<Item = &'m Member<'a>>,
        matter: impl Fn(&Input) -> bool,
    ) -> Self
    where
        'a: 'm,
    {
        let mut all = BTreeMap::new();
        for member in members {
            let template = member.controller.uses.iter().flatten().map(|usage| (usage, None));
            let pods = member.pods.iter().flat_map(|pod| pod.uses.iter().map(|usage| (usage, Some(*pod))));
            for (usage, pod) in template.chain(pods).filter(|it| matter(&it.0.input())) {
                for (input, is_optional) in usage.layers() {
                    let known = all.entry(input).or_insert((true, Vec::new()));
                    known.0 &= is_optional;
                    known.1.extend(pod);
                }
            }
        }
        Self(all)
    }

    /// Leaves out those whose keys are unknown. A required one that is gone may have given a pod any key.
    ///
    /// A transient error is returned, because unknown keys would make a provisional halt final.
    pub(super) async fn read(self, client: &Client, namespace: &str) -> Result<Arc<Keys>, Error> {
        let mut known = Keys::default();
        for (Input { kind, name }, (is_optional, pods)) in self.0 {
            let found = match Secret::get(client, kind, &ObjectKey::new(namespace, &name)).await {
                Ok(found) if found.is_some() || is_optional => found,
                Err(error) if secret::is_transient(&error) => return Err(error),
                Ok(_) | Err(_) => continue,
            };
            let (name, present) = ((kind.resource().plural, name), found.as_ref().map(Version::new));
            known
                .present
                .insert(name.clone(), present.as_ref().map(|it| it.keys.clone()).unwrap_or_default());
            if let Some((found, present)) = found.zip(present)
                && pods.iter().any(|pod| present.is_later(pod, pod.created))
            {
                let (earlier, end) = found.history(client, None).await;
                if end == HistoryEnd::Failure {
                    let message = format!("cannot read the earlier versions of {}/{}", name.0, name.1);
                    return Err(Error::Api(kube::core::Status::failure(&message, "").with_code(503).boxed()));
                }
                known
                    .histories
                    .insert(name, [present].into_iter().chain(earlier.iter().map(Version::new)).collect());
            }
        }
        Ok(Arc::new(known))
    }
}

/// Gives the members of one namespace the keys of all their layers.
pub(super) async fn fill(client: &Client, namespace: &str, members: &mut [Member<'_>]) -> Result<(), Error> {
    let layers = Layers::over(members.iter(), |_| true);
    let known = layers.read(client, namespace).await?;
    members.iter_mut().for_each(|member| member.layers = known.clone());
    Ok(())
}

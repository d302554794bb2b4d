//! The key names of the objects that a pod spec puts over another, as a later `envFrom` source does.

use std::collections::BTreeMap;
use std::sync::Arc;

use coffer_runtime::api::ObjectKey;
use kube::{Client, Error};

use super::member::Member;
use crate::Input;
use crate::consumers::uses::{OtherKeys, Use};
use crate::secret::{self, Secret};

/// The objects to read, each with whether a pod can start without it.
pub(super) struct Layers(BTreeMap<Input, bool>);

impl Layers {
    pub(super) fn over<'a>(uses: impl Iterator<Item = &'a Use>) -> Self {
        let mut all = BTreeMap::new();
        for (input, is_optional) in uses.flat_map(Use::layers) {
            *all.entry(input).or_insert(true) &= is_optional;
        }
        Self(all)
    }

    /// Leaves out those whose keys are unknown. A required one that is gone may have given a pod any key.
    ///
    /// A transient error is returned, because unknown keys would make a provisional halt final.
    pub(super) async fn read(self, client: &Client, namespace: &str) -> Result<Arc<OtherKeys>, Error> {
        let mut known = OtherKeys::new();
        for (Input { kind, name }, is_optional) in self.0 {
            let keys = match Secret::get(client, kind, &ObjectKey::new(namespace, &name)).await {
                Ok(Some(found)) => found.data.keys().cloned().collect(),
                Ok(None) if is_optional => Vec::new(),
                Err(error) if secret::is_transient(&error) => return Err(error),
                Ok(None) | Err(_) => continue,
            };
            known.insert((kind.resource().plural, name), keys);
        }
        Ok(Arc::new(known))
    }
}

/// Gives the members of one namespace the keys of all their layers.
pub(super) async fn fill(client: &Client, namespace: &str, members: &mut [Member<'_>]) -> Result<(), Error> {
    let layers = Layers::over(members.iter().flat_map(Member::uses));
    let known = layers.read(client, namespace).await?;
    members.iter_mut().for_each(|member| member.layers = known.clone());
    Ok(())
}

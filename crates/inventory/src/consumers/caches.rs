//! Tracks, across the attempts of a wait, the nodes that may cache an immutable predecessor of an object. Pure.
//!
//! A kubelet stops watching an immutable object, and gives its copy to new pods until none of its pods uses that name.
//!
//! Without `--verify`, a trace detects that only while the new object is immutable and an older pod remains, or if a
//! running wait has seen that state or the replacement.

use std::collections::{BTreeSet, HashMap};

use coffer_runtime::api::{ObjectKey, PODS};
use parking_lot::Mutex;

use crate::cluster::Inventory;
use crate::input::InputKind;
use crate::pod::{Pod, Run};
use crate::secret::Subject;

/// For each Secret or ConfigMap that is traced repeatedly, the nodes that may still serve a deleted, immutable object
/// of that name. A kubelet keeps its copy until none of its pods uses the name.
#[derive(Default)]
pub struct NodeCaches(Mutex<HashMap<(InputKind, ObjectKey), Caches>>);

impl NodeCaches {
    /// Updates which nodes may cache an earlier, immutable version of `subject`, from the pods in `inventory`. It does
    /// nothing unless all pods were listed, because a node would otherwise seem to have none.
    pub fn note(&self, subject: &Subject, inventory: &Inventory) {
        if !inventory.searched.is_empty() && inventory.failure(&PODS).is_none() {
            let users = inventory.users_of(subject.kind, &subject.key);
            self.0.lock().entry((subject.kind, subject.key.clone())).or_default().update(subject, &users);
        }
    }

    /// The nodes that may still give new pods a deleted, immutable object with the name `key`.
    pub fn frozen_nodes(&self, kind: InputKind, key: &ObjectKey) -> BTreeSet<String> {
        self.0.lock().get(&(kind, key.clone())).map(|it| it.nodes.clone()).unwrap_or_default()
    }
}

/// The nodes that may cache an immutable predecessor of one Secret or ConfigMap.
#[derive(Default)]
struct Caches {
    /// The object's creation time as of the last trace, if it was immutable. A change shows that it was replaced.
    immutable: Option<i64>,
    nodes: BTreeSet<String>,
}

impl Caches {
    /// Adds the nodes whose pods predate the present object, and drops those without a live user. `users` must be
    /// all pods that use the object.
    fn update(&mut self, Subject { kind, key, timeline, .. }: &Subject, users: &[&Pod]) {
        let immutable = timeline.as_ref().filter(|it| it.immutable).map(|it| it.created);
        let was_replaced = self.immutable.is_some() && self.immutable != immutable;
        let ran_earlier = |pod: &Pod| {
            pod.first_started.max(Some(pod.created)) < immutable
                && pod.containers.iter().any(|it| it.1 != Run::Stopped)
                && pod.uses_of(*kind, &key.name).iter().any(|it| it.required().is_some())
        };

        let cached = users.iter().filter(|pod| {
            !pod.finished && (was_replaced || self.nodes.contains(&pod.node) || ran_earlier(pod))
        });
        *self = Self { immutable, nodes: cached.map(|pod| pod.node.clone()).collect() };
    }
}

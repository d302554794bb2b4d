//! The revisions at which pods were created. Unlike a time in seconds, they order a pod and a change of its Secret.
//!
//! A pod's revision is that of its last update, so only the event that adds it has that of its creation. It can be
//! compared with a Secret's only if both kinds are in one etcd, which an API server does not promise.

use std::collections::HashMap;

use coffer_inventory::list;
use coffer_inventory::pod::Pod;
use coffer_model::json::string;
use coffer_runtime::api::{PODS, Resource, SECRETS};
use kube::Client;
use serde_json::Value as Json;

#[derive(Default)]
pub(super) struct Births {
    /// The revision at which each pod was created, by its UID.
    revisions: HashMap<String, u64>,
    /// Whether the revisions of pods and Secrets come from one counter. `None` until that has been checked, and again
    /// after a watch is interrupted.
    pub(super) are_comparable: Option<bool>,
}

impl Births {
    /// Applies a change of a pod. `is_event` is true if a watch event brought it, and false for an item of a list.
    pub(super) fn replace(&mut self, old: Option<&Pod>, new: Option<&Pod>, is_event: bool) {
        let known = old.and_then(|old| self.revisions.remove(&old.uid));
        let Some(new) = new.filter(|it| !it.uses.is_empty()) else { return };
        let birth = match old {
            // Revisions start again if the objects are copied to a new etcd.
            Some(old) => known.filter(|it| old.uid == new.uid && Some(*it) <= new.revision),
            None => new.revision.filter(|_| is_event),
        };
        if let Some(revision) = birth {
            self.revisions.insert(new.uid.clone(), revision);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.revisions.is_empty()
    }

    pub(super) fn of(&self, pod: &Pod) -> Option<u64> {
        self.revisions.get(&pod.uid).copied().filter(|_| self.are_comparable == Some(true))
    }
}

/// Whether pods and Secrets take their revisions from one counter, in which case the revision of a list of pods lies
/// between those of two lists of Secrets. `None` if a request fails.
pub(super) async fn are_comparable(client: &Client, namespace: &str) -> Option<bool> {
    // With a namespace and a name, a list reads one key.
    let namespace = if namespace.is_empty() { "default" } else { namespace };
    let path = |resource: Resource| resource.path(namespace, "", "") + "?fieldSelector=metadata.name%3D-";
    let mut revisions = Vec::new();
    for resource in [SECRETS, PODS, SECRETS] {
        let page: Json = list::get(client, &path(resource)).await.ok()?;
        revisions.push(string(&page["metadata"]["resourceVersion"]).parse::<u64>().ok());
    }
    Some(revisions[0].is_some() && revisions.is_sorted())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn revisions_are_comparable_only_if_one_counter_explains_them() {
        for (revisions, expected) in [
            (["7", "7", "7"], true),
            (["7", "9", "12"], true),
            (["7", "900", "8"], false),
            (["7", "3", "8"], false),
            (["a", "b", "c"], false),
        ] {
            let mut remaining = revisions.into_iter();
            let service = tower::service_fn(move |_: http::Request<kube::client::Body>| {
                let page = serde_json::json!({"metadata": {"resourceVersion": remaining.next()}});
                let body = kube::client::Body::from(page.to_string().into_bytes());
                std::future::ready(http::Response::builder().body(body))
            });
            assert_eq!(are_comparable(&Client::new(service, "n"), "").await, Some(expected), "{revisions:?}");
        }
    }
}

//! When the operator has last checked each store. A store's status has no such time, but each check has an event.

use std::collections::BTreeMap;

use coffer_resolver::{CLUSTER_SECRET_STORES, SECRET_STORES};
use coffer_runtime::api::EVENTS;
use coffer_runtime::pages::Pages;
use coffer_types::time::Timestamp;
use k8s_openapi::api::core::v1::Event;
use kube::Client;

/// The time of the last event about each store, by the store's UID. Events that cannot be listed give no time.
pub(super) async fn read(client: &Client, namespace: &str) -> BTreeMap<String, Timestamp> {
    let mut times = BTreeMap::new();
    // The events of cluster-scoped objects are in the namespace `default`.
    for (kind, namespace) in [(SECRET_STORES.kind, namespace), (CLUSTER_SECRET_STORES.kind, "default")] {
        let query = format!("?limit=500&fieldSelector=involvedObject.kind%3D{kind}");
        let mut pages = Pages::new(client, EVENTS.path(namespace, "", "") + &query);
        while let Ok(Some(Event { involved_object, last_timestamp, .. })) = pages.next().await {
            if let Some((uid, time)) = involved_object.uid.zip(last_timestamp) {
                let last = times.entry(uid).or_insert(time.0);
                *last = time.0.max(*last);
            }
        }
    }
    times
}

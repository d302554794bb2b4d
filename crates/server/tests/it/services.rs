//! The allocation of node ports and cluster IPs.

use std::collections::BTreeSet;
use std::sync::Arc;

use coffer_crypto::Identity;
use coffer_runtime::clock::SystemClock;
use coffer_store::embedded::{Embedded, EmbeddedOptions};
use futures::future::join_all;
use serde_json::json;

use crate::support::{Client, secured_on, server};

const SERVICES: &str = "/api/v1/namespaces/default/services";

#[tokio::test]
async fn one_of_the_concurrent_requests_to_two_servers_gets_a_node_port() {
    let clock = Arc::new(SystemClock::new());
    let kv =
        Arc::new(Embedded::in_memory(EmbeddedOptions::new(clock.clone())).await.expect("a store in memory"));
    let start = || secured_on(kv.clone(), Box::new(|_, _| Arc::new(Identity)), clock.clone(), Vec::new());
    let servers = [start().await, start().await];
    let clients = servers.each_ref().map(|api| Client::in_groups(api, "admin", &["system:masters"]));

    for port in 30_000..30_005 {
        let create = async |number: usize| {
            let spec = json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": port}]});
            let service = json!({"metadata": {"name": format!("s{port}-{number}")}, "spec": spec});
            clients[number % 2].post(SERVICES, &service.to_string()).await.code
        };
        let mut codes = join_all((0..4).map(&create)).await;
        codes.sort_unstable();

        assert_eq!(codes, [201, 422, 422, 422]);
        assert_eq!(create(4).await, 422, "a stored Service keeps its port");
    }
    let locks = clients[0].get("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases").await;
    assert_eq!(locks.json()["items"], json!([]));
}

#[tokio::test]
async fn the_range_is_full_only_when_every_address_is_used() {
    let api = server().await;
    let client = Client::new(&api);
    let create = async |number: usize| {
        let service = json!({"metadata": {"name": format!("s{number}")}, "spec": {"ports": [{"port": 80}]}});
        client.post(SERVICES, &service.to_string()).await
    };

    let mut addresses = BTreeSet::new();
    // The first address of the default range belongs to the Service `kubernetes`.
    for number in 0..253 {
        let created = create(number).await;
        assert_eq!(created.code, 201, "{number}: {}", created.text);
        assert!(addresses.insert(created.json()["spec"]["clusterIP"].to_string()));
    }
    assert!(create(253).await.text.contains("range is full"));

    assert_eq!(client.delete(&format!("{SERVICES}/s7"), "").await.code, 200);
    assert_eq!(create(253).await.code, 201);
}

//! The allocation of node ports and cluster IPs.

use std::collections::BTreeSet;
use std::sync::Arc;

use coffer_crypto::Identity;
use coffer_runtime::clock::SystemClock;
use coffer_store::embedded::{Embedded, EmbeddedOptions};
use futures::future::join_all;
use serde_json::{Value, json};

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

fn node_port_service(name: &str, port: u16) -> String {
    let spec = json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": port}]});
    json!({"metadata": {"name": name}, "spec": spec}).to_string()
}

#[tokio::test]
async fn a_node_port_is_free_as_soon_as_its_service_gives_it_up() {
    let api = server().await;
    let client = Client::new(&api);
    let create = async |name: &str, port| client.post(SERVICES, &node_port_service(name, port)).await.code;
    assert_eq!([create("moved", 30_001).await, create("deleted", 30_002).await], [201, 201]);

    let moved = client.put(&format!("{SERVICES}/moved"), &node_port_service("moved", 30_003)).await;
    assert_eq!(moved.code, 200, "{}", moved.text);
    assert_eq!(client.delete(&format!("{SERVICES}/deleted"), "").await.code, 200);

    let codes = [create("a", 30_001).await, create("b", 30_002).await, create("c", 30_003).await];
    assert_eq!(codes, [201, 201, 422]);
}

#[tokio::test]
async fn a_service_keeps_its_address_without_a_reservation() {
    let api = server().await;
    let client = Client::new(&api);
    let create = async |name: &str| {
        let spec = json!({"clusterIP": "10.0.0.7", "ports": [{"port": 80}]});
        client.post(SERVICES, &json!({"metadata": {"name": name}, "spec": spec}).to_string()).await
    };
    assert_eq!(create("copied").await.code, 201);
    assert_eq!(client.delete("/apis/networking.k8s.io/v1/ipaddresses/10.0.0.7", "").await.code, 200);

    assert!(create("second").await.text.contains("provided IP is already allocated"));
}

#[tokio::test]
async fn creating_a_service_reads_no_other_one() {
    let api = server().await;
    let client = Client::new(&api);
    let fetched = async || {
        let metrics = client.get("/metrics").await.text;
        let series = metrics.lines().filter(|line| line.contains("_list_fetched_objects_total{"));
        let services = series.filter(|line| line.contains("services\""));
        services.filter_map(|line| line.rsplit(' ').next()?.parse::<usize>().ok()).sum::<usize>()
    };

    for number in 0..20 {
        assert_eq!(client.post(SERVICES, &node_port_service(&format!("s{number}"), 0)).await.code, 201);
    }
    assert_eq!(fetched().await, 0);

    client.get(SERVICES).await;
    assert_eq!(fetched().await, 20, "the metric counts what a list reads");
}

/// Sends a Service, and returns its node ports, with 0 for none.
async fn node_ports(client: &Client, method: &str, name: &str, spec: Value) -> Vec<i64> {
    let url = if method == "PUT" { format!("{SERVICES}/{name}") } else { SERVICES.to_owned() };
    let body = json!({"metadata": {"name": name}, "spec": spec}).to_string();
    let answer = client.send(method, &url, &[("content-type", "application/json")], body.as_bytes()).await;
    let service = answer.json();
    let ports = service["spec"]["ports"].as_array().unwrap_or_else(|| panic!("{}", answer.text));
    ports.iter().map(|port| port["nodePort"].as_i64().unwrap_or(0)).collect()
}

#[tokio::test]
async fn a_chosen_node_port_is_checked_although_none_is_allocated() {
    let api = server().await;
    let client = Client::new(&api);
    let spec = |port: u16| {
        let ports = json!([{"name": "a", "port": 80, "nodePort": port}, {"name": "b", "port": 81}]);
        json!({"type": "LoadBalancer", "allocateLoadBalancerNodePorts": false, "ports": ports})
    };
    assert_eq!(node_ports(&client, "POST", "first", spec(30_001)).await, [30_001, 0]);

    for (port, cause) in [(30_001, "already allocated"), (80, "not in the valid range")] {
        let service = json!({"metadata": {"name": "second"}, "spec": spec(port)});
        assert!(client.post(SERVICES, &service.to_string()).await.text.contains(cause), "{port}");
    }
    // Without the allocation, an update that omits a port gives it up.
    assert_eq!(node_ports(&client, "PUT", "first", spec(0)).await, [0, 0]);
}

#[tokio::test]
async fn a_node_port_stays_with_the_name_of_its_entry() {
    let api = server().await;
    let client = Client::new(&api);
    let send = async |method, ports| {
        node_ports(&client, method, "web", json!({"type": "NodePort", "ports": ports})).await
    };
    let first = send("POST", json!([{"name": "a", "port": 80}])).await;

    assert_eq!(send("PUT", json!([{"name": "a", "port": 8080}])).await, first);

    let ports = json!([{"name": "a", "port": 8080}, {"name": "b", "port": 81, "nodePort": first[0]}]);
    let moved = send("PUT", ports).await;
    assert!(moved[1] == first[0] && ![0, first[0]].contains(&moved[0]), "{moved:?}");
}

#[tokio::test]
async fn the_protocols_of_one_port_share_a_node_port() {
    let api = server().await;
    let client = Client::new(&api);
    let spec = |port: u16| {
        let udp = json!({"name": "udp", "port": 53, "protocol": "UDP", "nodePort": port});
        json!({"type": "NodePort", "ports": [{"name": "tcp", "port": 53}, udp]})
    };

    assert_eq!(node_ports(&client, "POST", "chosen", spec(30_053)).await, [30_053, 30_053]);
    let random = node_ports(&client, "POST", "random", spec(0)).await;
    assert!(random[0] == random[1] && random[0] != 0, "{random:?}");
}

#[tokio::test]
async fn a_repeated_create_finds_its_node_port_allocated() {
    let api = server().await;
    let client = Client::new(&api);
    let create = async || client.post(SERVICES, &node_port_service("web", 30_001)).await.code;

    assert_eq!([create().await, create().await], [201, 422]);
}

#[tokio::test]
async fn the_index_of_services_is_no_slow_watcher() {
    let api = server().await;
    let client = Client::new(&api);
    let deliveries = async |name: &str| {
        assert_eq!(client.post(SERVICES, &node_port_service(name, 0)).await.code, 201);
        let metrics = client.get("/metrics").await.text;
        let series = metrics.lines().filter(|line| line.contains("events_dispatch_duration_seconds_count{"));
        let services = series.filter(|line| line.contains("services\""));
        services.filter_map(|line| line.rsplit(' ').next()?.parse::<usize>().ok()).sum::<usize>()
    };

    assert_eq!([deliveries("a").await, deliveries("b").await], [0, 0]);
}

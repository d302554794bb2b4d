//! The work of the controllers is proportional to what has changed.

use futures::future::join_all;
use serde_json::json;

use crate::support::{Client, eventually, secured};

const NAMESPACES: &str = "/api/v1/namespaces";

async fn store_requests(client: &Client) -> usize {
    let metrics = client.get("/metrics").await.text;
    let series = metrics.lines().filter(|line| line.starts_with("etcd_requests_total{"));
    series.filter_map(|line| line.rsplit(' ').next()?.parse::<usize>().ok()).sum()
}

/// Creates and deletes `count` namespaces at once, and returns the store requests for each.
async fn requests_per_namespace(client: &Client, count: usize) -> usize {
    let before = store_requests(client).await;
    let life = async |number: usize| {
        let name = format!("n{count}-{number}");
        let url = format!("{NAMESPACES}/{name}");
        assert_eq!(client.post(NAMESPACES, &json!({"metadata": {"name": name}}).to_string()).await.code, 201);
        // A read from the cache is no request to the store.
        for object in ["serviceaccounts/default", "configmaps/kube-root-ca.crt"] {
            eventually(client, &format!("{url}/{object}?resourceVersion=0"), |answer| answer.code == 200)
                .await;
        }
        assert_eq!(client.delete(&url, "").await.code, 200);
        eventually(client, &format!("{url}?resourceVersion=0"), |answer| answer.code == 404).await;
    };
    join_all((0..count).map(life)).await;
    (store_requests(client).await - before) / count
}

#[tokio::test]
async fn a_namespace_costs_no_more_among_many() {
    let api = secured().await;
    let client = Client::in_groups(&api, "admin", &["system:masters"]);

    let alone = requests_per_namespace(&client, 1).await;
    let among_many = requests_per_namespace(&client, 20).await;

    assert!(among_many < 2 * alone, "{alone} alone, {among_many} among many");
}

//! The work that a parent does for many namespaces.

use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::metrics::Registry;
use serde_json::json;

use super::{PULL, team};
use crate::world::{SECRETS, World, external_secret, remote_key, seconds};

/// Selects `count` namespaces one after another, and returns how often that reconciles their parent.
async fn reconciles(count: usize) -> usize {
    let world = World::new();
    world.remote.set("k", "v");
    let names = Vec::from_iter((0..count).map(|index| format!("team-{index}")));
    names.iter().for_each(|name| world.namespace(name, json!({})));
    world.api.put("clustersecretstores", "", "s", json!({"spec": {"provider": {"remote": {}}}}));
    let mut child = external_secret("s", "1h", &[remote_key("k")])["spec"].take();
    child["secretStoreRef"]["kind"] = "ClusterSecretStore".into();
    let spec = json!({"namespaceSelectors": [team("a")], "externalSecretSpec": child});
    world.api.put(PULL.parents, "", "app", json!({"spec": spec}));

    let metrics = Arc::<Registry>::default();
    let operator = world.start("operator", |config| config.metrics = metrics.clone()).await;
    for name in &names {
        world.api.edit("namespaces", "", name, |it| it["metadata"]["labels"]["team"] = "a".into());
        world.pass(Duration::from_millis(10)).await;
    }
    world.pass(seconds(5)).await;

    assert!(names.iter().all(|name| world.api.count(SECRETS, name) == 1));
    let status = world.api.get(PULL.parents, "", "app").unwrap()["status"].take();
    assert_eq!(status["conditions"][0]["status"], "True", "{status}");
    assert_eq!(status["provisionedNamespaces"].as_array().unwrap().len(), count);

    let rendered = metrics.render();
    operator.end().await;
    let series = "controller_runtime_reconcile_total{controller=\"clusterexternalsecret\"";
    let totals = rendered.lines().filter(|line| line.starts_with(series));
    totals.map(|line| line.rsplit_once(' ').unwrap().1.parse::<usize>().unwrap()).sum()
}

/// Each reconcile visits every namespace, so the work is linear only if their number does not grow.
#[tokio::test]
async fn more_namespaces_cause_no_more_reconciles_of_their_parent() {
    for count in [50, 200] {
        let reconciles = reconciles(count).await;
        assert!((1..=15).contains(&reconciles), "{reconciles} reconciles for {count} namespaces");
    }
}

//! A label selector chooses the namespaces of rotations.

use coffer_model::annotations::rotation::Stage;
use serde_json::{Value as Json, json};

use super::LONG;
use super::site::{Site, leased, rotated};

/// Creates a running site whose namespace has these labels. Its operator rotates only where the label
/// `rotate=true` is set.
async fn selecting(labels: Json) -> Site {
    let mut site = Site::new(rotated(leased("24h")), LONG, 0, None);
    site.namespace_selector = Some("rotate=true");
    site.world.namespace("ns", labels);
    site.start().await;
    site.deploy(2);
    site.pass(100).await;
    site
}

#[tokio::test]
async fn a_rotation_continues_when_its_namespace_gets_the_label() {
    let mut site = selecting(json!({"rotate": "false"})).await;
    site.rotate_and_pass(600).await;
    assert_eq!(site.live(), [1, 2]);
    assert!(site.record().obstacle.contains("--rotation-namespace-selector"), "{}", site.record().obstacle);

    site.world.namespace("ns", json!({"rotate": "true"}));
    site.pass(100).await;
    assert_eq!(site.state(), (2, vec![2], Stage::Finished));
}

#[tokio::test]
async fn a_namespace_that_loses_the_label_keeps_the_credential_of_its_pods() {
    let site = selecting(json!({"rotate": "true"})).await;
    site.delete().await;
    site.world.namespace("ns", json!({}));
    site.pass(300).await;
    assert_eq!(site.live(), [1]);

    site.outside().workloads.clear();
    site.world.namespace("ns", json!({"rotate": "true"}));
    site.pass(100).await;
    assert_eq!(site.live(), [0; 0]);
}

#[tokio::test]
async fn a_deletion_without_the_label_continues_when_it_returns() {
    let site = selecting(json!({})).await;
    site.outside().workloads.clear();
    site.delete().await;
    site.pass(300).await;
    assert_eq!(site.live(), [1]);

    site.world.namespace("ns", json!({"rotate": "true"}));
    site.pass(100).await;
    assert_eq!(site.live(), [0; 0]);
}

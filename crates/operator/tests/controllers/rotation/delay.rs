//! The time between the check of a credential and its delivery.

use coffer_model::annotations::rotation::Stage;
use serde_json::json;

use super::site::{NAME, Site, leased, rotated};
use super::{LONG, READY};
use crate::world::SECRETS;

/// Creates a running site whose generator has a `deliveryDelay` of ten minutes.
async fn delaying(interval: &str) -> Site {
    let site = Site::checking(rotated(leased(interval))).await;
    site.world.api.put("tokens", "ns", "t", json!({"spec": {"deliveryDelay": 600}}));
    site
}

#[tokio::test]
async fn a_delay_counts_from_the_first_login_and_is_no_failure() {
    let mut site = delaying("24h").await;
    site.outside().issues_bad_ones = true;
    site.rotate_and_pass(0).await;
    site.outside().leases[1].works = true;
    site.pass(603).await;

    assert_eq!(
        (site.state(), site.ready().as_str()),
        ((1, vec![1, 2], Stage::Finished), "True DeliveryDelayed")
    );
    assert!(site.message().contains("deliveryDelay of 600 s") && !site.record().stuck, "{}", site.message());

    site.pass(100).await;
    assert_eq!(site.state(), (2, vec![2], Stage::Finished));
    assert!(!site.message().contains("deliveryDelay"), "{}", site.message());
}

#[tokio::test]
async fn a_first_delivery_waits_too_and_is_not_ready() {
    let mut site = Site::new(rotated(leased("24h")), LONG, 0, None);
    site.world.api.put("tokens", "ns", "t", json!({"spec": {"deliveryDelay": 30}}));
    site.outside().has_login_check = true;
    site.start().await;
    site.pass(29).await;

    assert_eq!((site.state().0, site.ready().as_str()), (0, "False DeliveryDelayed"));
    assert_eq!(site.world.events(NAME), "");

    site.pass(2).await;
    assert_eq!((site.state().0, site.ready().as_str()), (1, READY));
}

#[tokio::test]
async fn no_emergency_cut_over_or_repair_is_delayed() {
    let mut site = delaying("24h").await;
    site.emergency();
    site.pass(100).await;
    assert_eq!(site.state(), (2, vec![2], Stage::Finished));

    site.outside().leases[1].works = false;
    site.rotate_and_pass(1).await;
    assert_eq!(site.state().0, 3);

    site.world.api.delete_object(SECRETS, "ns", NAME);
    site.pass(1).await;
    assert_eq!(site.state().0, 4);
}

#[tokio::test]
async fn a_delay_beyond_the_interval_withholds_no_delivery() {
    let site = delaying("5m").await;
    site.pass(420).await;
    assert_eq!(site.state().0, 2);
}

#[tokio::test]
async fn a_delay_is_at_most_a_quarter_of_the_lifetime() {
    let mut site = delaying("24h").await;
    site.outside().lifetime.0 = crate::world::seconds(400);

    site.rotate_and_pass(101).await;
    assert_eq!(site.state().0, 2);
}

//! The Rotation object and the history.

use coffer_model::annotations::rotation::{RETIRE, Stage};
use coffer_model::rotation_status::{STALLED, Status};
use serde_json::Value as Json;

use super::LONG;
use super::site::{NAME, Site, leased, rotated};

const ROTATIONS: &str = "rotations";

impl Site {
    fn status(&self) -> Status {
        serde_json::from_value(self.world.api.get(ROTATIONS, "ns", NAME).unwrap()["status"].take()).unwrap()
    }
}

#[tokio::test]
async fn the_history_outlasts_the_operator_and_an_undo_keeps_the_age() {
    let mut site = Site::running(rotated(leased("24h")), LONG).await;
    site.pass(60).await;
    site.rotate_and_pass(100).await;
    let good = site.status().last;

    site.outside().workloads[0].is_broken = true;
    site.rotate_and_pass(100).await;
    assert_eq!(site.status().holding(STALLED).unwrap().reason, "WorkloadFailed");
    assert!(site.status().valid == 2 && good < site.status().last);

    site.start().await;
    site.outside().workloads[0].is_broken = false;
    site.undo(2);
    site.pass(100).await;
    assert_eq!(site.status().last, good);

    site.emergency();
    site.pass(100).await;

    let history = site.status().history.into_iter().map(|it| format!("{:?} {:?}", it.trigger, it.outcome));
    let expected =
        ["First Finished", "Request Finished", "Request Undone", "Undo Finished", "Emergency Finished"];
    assert_eq!(Vec::from_iter(history), expected);
    assert!(site.status().holding("Ready").is_some());
}

#[tokio::test]
async fn the_next_rotation_comes_when_announced_and_nothing_is_written_until_then() {
    let site = Site::running(rotated(leased("1h")), LONG).await;
    site.pass(100).await;
    let next = site.status().next.unwrap();
    site.world.api.take_requests();
    site.pass(3000).await;
    assert!(site.world.api.take_requests().iter().all(|it| !it.writes()));

    site.pass(600).await;
    let latest = site.status().history.pop().unwrap();
    assert_eq!(format!("{:?}", latest.trigger), "Schedule");
    assert!(latest.delivered.as_second().abs_diff(next.as_second()) <= 2);
}

#[tokio::test]
async fn a_first_issue_that_keeps_failing_is_stalled() {
    let mut site = Site::new(rotated(leased("24h")), LONG, 0, None);
    site.faults().outage = Some(super::outside::SERVER);
    site.start().await;
    site.pass(60).await;
    assert!(site.status().holding("Reconciling").is_some());

    site.pass(180).await;
    assert_eq!(site.status().holding(STALLED).unwrap().reason, "RefreshFailed");
}

#[tokio::test]
async fn a_rotation_needs_no_crd_and_its_object_follows_the_annotation() {
    let mut site = Site::new(rotated(leased("24h")), LONG, 0, None);
    site.world.api.install(ROTATIONS, false);
    site.start().await;
    site.deploy(1);
    for _ in 0..21 {
        site.rotate_and_pass(100).await;
    }
    assert_eq!(site.record().stage, Stage::Finished);

    site.world.api.install(ROTATIONS, true);
    site.pass(300).await;
    assert!(site.status().history.iter().map(|it| it.generation).eq(3..=22));

    site.annotate(RETIRE, Json::Null);
    site.pass(10).await;
    assert_eq!(site.status().valid, 1, "it stays until its last credential has ended");
    site.rotate_and_pass(100).await;
    assert_eq!(site.world.api.get(ROTATIONS, "ns", NAME), None);
}

//! Adding, mistyping and removing the annotation `coffer.dev/retire`.

use super::*;

#[tokio::test]
async fn an_invalid_annotation_stops_the_refreshes_and_is_named() {
    for (name, text, valid) in [(RETIRE, "always", "when-unused"), (REFRESH_AT, "95%", "50%")] {
        let site = Site::running(rotated(leased("1m")), LONG).await;

        site.annotate(name, text.into());
        site.pass(200).await;
        assert!(site.ready().starts_with("False") && site.message().contains(name), "{}", site.message());
        assert_eq!(site.live(), [1]);

        site.annotate(name, valid.into());
        site.pass(1).await;
        assert_eq!((site.state().0, site.ready().as_str()), (2, READY));
    }
}

#[tokio::test]
async fn an_invalid_annotation_that_is_undone_between_two_refreshes_leaves_no_failure() {
    let site = Site::running(rotated(leased("24h")), LONG).await;

    site.annotate(RETIRE, "when-unsued".into());
    site.pass(10).await;
    assert!(site.ready().starts_with("False"));

    site.annotate(RETIRE, "when-unused".into());
    site.pass(10).await;
    assert_eq!((site.live(), site.ready().as_str()), (vec![1], READY));
}

#[tokio::test]
async fn the_annotation_adopts_the_lease_that_the_target_has() {
    let site = Site::running(leased("24h"), LONG).await;
    site.pass(60).await;

    site.annotate(RETIRE, "when-unused".into());
    site.pass(120).await;
    assert_eq!(site.state(), (2, vec![2], Stage::Finished));
}

#[tokio::test]
async fn removing_the_annotation_in_a_halt_keeps_the_good_value_for_an_undo() {
    let mut site = Site::new(
        rotated(external_secret("store", "1h", &[remote_key("key").as_key("token")])),
        LONG,
        0,
        None,
    );
    site.world.store("store", json!({}));
    site.world.remote.set("key", "old");
    site.start().await;
    site.pass(20).await;
    site.deploy(2);

    site.world.remote.set("key", WRONG);
    site.rotate_and_pass(20).await;

    site.annotate(RETIRE, Json::Null);
    site.pass(20).await;
    assert_eq!(site.record().undoable(site.world.clock.now()).map(|it| it.number), Some(1));

    site.annotate(RETIRE, "when-unused".into());
    site.pass(5).await;
    site.undo(1);
    site.pass(100).await;
    assert_eq!((site.services.delivered().as_deref(), site.record().stage), (Some("old"), Stage::Finished));
}

#[tokio::test]
async fn removing_the_annotation_in_a_halt_revokes_no_token() {
    for object in [leased("10m"), rotated(leased("10m"))] {
        let mut site = Site::new(object, (360_000, 360_000), 0, None);
        site.outside().issues_tokens = true;
        site.start().await;
        site.deploy(2);

        site.outside().issues_bad_ones = true;
        site.annotate(RETIRE, "when-unused".into());
        site.rotate_and_pass(20).await;

        site.annotate(RETIRE, Json::Null);
        site.pass(1300).await;
        assert_eq!((site.live()[0], site.outside().holder(&value(1))), (1, Some("a pod")));
    }
}

#[tokio::test]
async fn removing_the_annotation_in_an_unfinished_rotation_revokes_no_token() {
    for loses_record in [false, true] {
        let mut site = Site::new(rotated(leased("10m")), (360_000, 360_000), 0, None);
        site.outside().issues_tokens = true;
        site.start().await;
        site.deploy(2);
        site.pass(60).await;

        site.pin(true);
        site.rotate_and_pass(20).await;
        if loses_record {
            site.world.api.edit(SECRETS, "ns", COMPANION, |it| it["metadata"]["annotations"] = json!({}));
        }

        site.annotate(RETIRE, Json::Null);
        site.pass(1300).await;
        assert_eq!(site.live()[..2], [1, 2]);
    }
}

#[tokio::test]
async fn removing_the_annotation_loses_no_password_that_a_pod_has() {
    for is_undone in [false, true] {
        let mut site = Site::new(crate::world::generated("Password", "p", "1h"), LONG, 0, None);
        site.start().await;
        let password =
            |site: &Site| site.world.api.get(SECRETS, "ns", NAME).unwrap()["data"]["password"].clone();
        let first = password(&site);

        site.annotate(RETIRE, "when-unused".into());
        site.pass(60).await;
        assert!(first.is_string() && password(&site) == first, "adding it has replaced the password");

        site.faults().outage = Some(SEARCH);
        site.rotate_and_pass(20).await;
        if is_undone {
            site.undo(1);
            site.pass(5).await;
        }
        let last = password(&site);
        assert_eq!(last == first, is_undone);

        site.world.api.edit(ES, "ns", NAME, |it| it["metadata"]["annotations"] = json!({}));
        site.pass(100).await;
        assert!(password(&site) == last, "removing it has replaced the password");

        site.pass(8000).await;
        let kept = site.world.api.get(SECRETS, "ns", COMPANION).unwrap_or_default()["data"].to_string();
        assert!(kept.contains(&first.to_string()) && kept.contains(&last.to_string()));
    }
}

#[tokio::test]
async fn removing_what_a_rotation_has_annotated_replaces_no_value() {
    let mut site = Site::running(rotated(with_password(leased("24h"))), LONG).await;
    site.rotate_and_pass(200).await;
    let before = site.world.secret(NAME);

    site.world.api.edit(ES, "ns", NAME, |it| it["metadata"]["annotations"] = json!({}));
    site.pass(100).await;

    assert!(before.is_some() && site.world.secret(NAME) == before);
    assert_eq!((site.live(), site.ready().as_str()), (vec![2], READY));
}

#[tokio::test]
async fn without_a_halt_the_ordinary_rule_retires_a_token_after_the_annotation() {
    let mut site = Site::new(rotated(leased("10m")), (360_000, 360_000), 0, None);
    site.outside().issues_tokens = true;
    site.start().await;
    site.pass(20).await;

    site.annotate(RETIRE, Json::Null);
    site.pass(1300).await;
    assert!(1 < site.live()[0], "{:?}", site.live());
    assert_eq!(site.world.secret(COMPANION), None);
}

//! What keeps a replaced credential valid besides its holders, and what does not.

use coffer_model::annotations::rotation::{KEEP_FOR, PAUSED, RETIRE_AFTER, REVOKE, WHEN_UNUSED};

use super::*;

#[tokio::test]
async fn keep_for_outlasts_its_annotation_and_ends_with_a_new_search() {
    let mut site = Site::surveyed(leased("24h")).await;
    site.annotate(KEEP_FOR, "10m".into());
    site.pass(10).await;
    assert_eq!(site.live(), [1], "the setting requests no value");

    site.rotate_and_pass(100).await;
    assert_eq!((site.state(), &*site.condition()), ((2, vec![1, 2], Stage::Retiring), "Ready Keeping"));

    site.world.api.edit(ES, "ns", NAME, |it| it["metadata"]["annotations"] = json!({}));
    site.start().await;
    site.pass(490).await;
    site.outside().copy = Some(value(1));
    site.pass(100).await;
    assert_eq!(site.live(), [1, 2]);

    site.outside().copy = None;
    site.pass(60).await;
    assert_eq!((site.live(), &*site.condition()), (vec![2], "Ready Rotated"));
}

#[tokio::test]
async fn an_emergency_and_a_deletion_ignore_keep_for() {
    let mut site = Site::surveyed(leased("24h")).await;
    site.annotate(KEEP_FOR, "168h".into());

    site.emergency();
    site.pass(100).await;
    assert_eq!(site.state(), (2, vec![2], Stage::Finished));
    assert!(site.world.events(NAME).contains("needs more than the 4 credentials"));

    site.rotate_and_pass(100).await;
    site.outside().workloads.clear();
    site.delete().await;
    site.pass(60).await;
    assert!(site.live().is_empty());
}

#[tokio::test]
async fn keep_for_accepts_days() {
    let mut site = Site::surveyed(leased("24h")).await;
    site.annotate(KEEP_FOR, "7d".into());
    site.rotate_and_pass(100).await;
    assert_eq!((site.record().keep_for, site.live()), (Some(7 * 24 * 3600), vec![1, 2]));
}

#[tokio::test]
async fn a_mistake_about_a_time_is_named_and_revokes_nothing() {
    for (name, text) in
        [(KEEP_FOR, "1w"), (RETIRE_AFTER, "1m"), (RETIRE_AFTER, "3w"), (REFRESH_AT, "soon"), (PAUSED, "yes")]
    {
        let mut site = Site::surveyed(leased("24h")).await;
        site.annotate(KEEP_FOR, "1h".into());
        site.rotate_and_pass(100).await;

        site.annotate(name, text.into());
        site.pass(200).await;
        assert!(site.message().contains(name), "{}", site.message());
        assert_eq!(site.live(), [1, 2]);

        site.emergency();
        site.pass(5).await;
        assert!(!site.live().contains(&2), "it holds no emergency");
    }
}

#[tokio::test]
async fn an_untested_value_leaves_a_week_for_an_undo_also_without_the_annotation() {
    for is_undone in [false, true] {
        let mut site = Site::surveyed(leased("24h")).await;
        site.annotate(RETIRE, Json::Null);
        site.read_from_store("from-the-team");
        site.pass(100).await;
        assert_eq!((site.state(), &*site.condition()), ((0, vec![1], Stage::Finished), "Ready Keeping"));

        if is_undone {
            site.undo(1);
            site.pass(100).await;
            assert_eq!(site.state(), (1, vec![1], Stage::Finished));
        } else {
            site.skip_days(7);
            site.start().await;
            site.pass(100).await;
            assert_eq!((site.live(), &*site.condition(), site.world.secret(COMPANION)), (vec![], "", None));
        }
    }
}

#[tokio::test]
async fn an_emergency_that_leaves_something_valid_is_stalled() {
    let mut site = Site::surveyed(with_password(leased("24h"))).await;
    site.emergency();
    site.pass(100).await;
    assert_eq!((site.live(), &*site.condition()), (vec![2], "Stalled EmergencyIncomplete"));

    site.annotate(REVOKE, Json::Null);
    site.pass(1).await;
    assert_eq!(site.condition(), "Ready Rotated");

    site.read_from_store(&value(2));
    site.pass(100).await;
    site.annotate(ROTATE, site.record().current().unwrap().states.join(",").into());
    site.pass(100).await;
    assert_eq!((site.live(), &*site.condition()), (vec![2], "Stalled EmergencyIncomplete"));
}

#[tokio::test]
async fn a_copy_of_a_revoked_value_holds_nothing_but_that_of_a_valid_one_does() {
    let mut site = Site::surveyed(leased("24h")).await;
    site.outside().copy = Some(value(1));

    site.emergency();
    site.pass(300).await;
    assert_eq!(site.state(), (2, vec![2], Stage::Finished));
    assert!(site.world.events(NAME).contains("a copy may still have a revoked value"));

    site.outside().copy = Some(value(2));
    site.rotate_and_pass(450).await;
    assert_eq!((site.live(), &*site.condition()), (vec![2, 3], "Stalled CopyHasOldValue"));
}

#[tokio::test]
async fn a_repeated_identifier_does_not_end_the_current_credential() {
    let mut site = Site::surveyed(leased("24h")).await;
    site.outside().repeats_identifier = true;
    site.pin(true);
    site.rotate_and_pass(20).await;
    site.undo(1);
    site.pass(100).await;
    assert_eq!((site.state().0, site.live()[0], &*site.condition()), (1, 1, "Stalled RevocationUnconfirmed"));
}

#[tokio::test]
async fn a_secret_that_a_person_creates_after_a_deletion_holds_only_what_it_has() {
    for (token, expected) in [(value(1), vec![1]), ("from-the-team".to_owned(), vec![])] {
        let site = Site::surveyed(leased("24h")).await;

        site.delete().await;
        site.world.api.put(SECRETS, "ns", NAME, json!({"data": {"token": encode(&token)}}));
        site.pass(100).await;
        assert_eq!(site.live(), [1], "its pods are older");

        site.outside().workloads.iter_mut().for_each(|it| it.running = Some(token.clone()));
        site.pass(200).await;
        assert_eq!(site.live(), expected);
    }
}

#[tokio::test]
async fn a_server_that_went_with_its_owner_is_given_up_after_a_week_except_in_an_emergency() {
    for is_emergency in [false, true] {
        let mut site = Site::surveyed(leased("24h")).await;
        site.faults().outage = Some(SERVER);
        if is_emergency {
            site.emergency();
        }

        site.outside().workloads.clear();
        site.delete().await;
        site.pass(70).await;

        for (days, is_kept) in [(6, true), (1, is_emergency)] {
            site.skip_days(days);
            site.pass(70).await;
            assert_eq!(site.world.api.count(STATES, "ns"), usize::from(is_kept));
        }

        let events = site.world.api.all("events");
        assert_eq!(events.iter().any(|it| it["reason"] == "CredentialAbandoned"), !is_emergency);
    }
}

#[tokio::test]
async fn a_token_from_before_the_annotation_stays_while_a_store_may_deliver_it() {
    for annotated in ["before", "with", "after"] {
        let mut site = Site::new(with_password(leased("24h")), (10_000_000, 10_000_000), 0, None);
        site.outside().issues_tokens = true;
        site.start().await;
        let password = site.world.secret(NAME).unwrap()["password"].clone();

        if annotated == "before" {
            // The annotation would otherwise replace the token.
            site.faults().outage = Some(SERVER);
            site.annotate(RETIRE, WHEN_UNUSED.into());
            site.pass(1).await;
            site.faults().outage = None;
        }

        site.read_from_store(&value(1));
        if annotated == "after" {
            site.pass(1).await;
        }
        site.annotate(RETIRE, WHEN_UNUSED.into());
        site.pass(100).await;
        assert_eq!((site.live(), &*site.condition()), (vec![1], "Ready Rotated"), "{annotated} the store");

        for host in ["a", "b"] {
            site.read_from_store(&format!("https://{}@{host}", value(1)));
            site.rotate_and_pass(100).await;
            assert_eq!(site.live(), [1]);
        }

        // Another secret that the target has had is no part of the token.
        site.read_from_store(&password);
        site.rotate_and_pass(100).await;
        assert!(site.live().is_empty(), "{annotated} the store");
    }
}

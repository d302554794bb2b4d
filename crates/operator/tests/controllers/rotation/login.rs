//! The login check, and rotations that need a person.

use coffer_model::annotations::login::{CHECK, RESULT};
use coffer_model::annotations::rotation::{PAUSED, RETIRE_AFTER, Stage};
use serde_json::{Value as Json, json};

use super::outside::{LOGIN, SERVER, value};
use super::site::{NAME, Site, leased, rotated};
use super::{LONG, READY};
use crate::world::{ES, SECRETS, contents, encode};

impl Site {
    /// Creates a running site whose generator has a login check, which has passed for the first credential.
    pub(super) async fn checking(object: Json) -> Self {
        let site = Self::running(object, LONG).await;
        site.outside().has_login_check = true;
        site.pass(60).await;
        site
    }

    /// Returns an annotation of the target, or "" if it has none.
    fn annotation(&self, name: &str) -> String {
        let target = self.world.api.get(SECRETS, "ns", NAME).unwrap();
        target["metadata"]["annotations"][name].as_str().unwrap_or_default().to_owned()
    }

    /// Returns whether the rotation is stuck, after asserting that the record and the metric agree on that.
    fn is_stuck(&self) -> bool {
        let is_set = |line: &str| line.starts_with("coffer_rotation_stuck{") && line.ends_with(" 1");
        assert_eq!(self.metrics.render().lines().any(is_set), self.record().stuck);
        self.record().stuck
    }

    /// Edits only the metadata of the target's template, and asserts that the change arrives at once.
    async fn edit_template(&self) {
        let template = json!({"metadata": {"annotations": {"team": "shop"}}});
        self.world.api.edit(ES, "ns", NAME, |it| it["spec"]["target"]["template"] = template);
        self.pass(1).await;
        assert_eq!(self.annotation("team"), "shop");
    }
}

#[tokio::test]
async fn a_rejected_credential_is_issued_once_tried_rarely_and_delivered_when_it_works() {
    let mut site = Site::checking(rotated(leased("24h"))).await;
    site.outside().issues_bad_ones = true;
    site.rotate_and_pass(100).await;
    assert_eq!((site.ready().as_str(), site.is_stuck()), ("False LoginFailed", false));

    site.pass(3500).await;
    assert_eq!((site.state(), site.is_stuck()), ((1, vec![1, 2], Stage::Issuing), true));
    assert_eq!(site.record().obstacle, "the server has rejected the new values: no such user");
    assert_eq!(site.outside().rejections, 9);

    site.outside().leases[1].works = true;
    site.pass(1000).await;
    assert_eq!((site.state(), site.is_stuck()), ((2, vec![2], Stage::Finished), false));
}

#[tokio::test]
async fn an_undo_restores_only_what_passes_the_check_of_its_generator() {
    let without_host = json!({"data": {"token": "{{ .token }}"}});
    for (template, works, expected) in
        [(&Json::Null, true, 1), (&Json::Null, false, 2), (&without_host, true, 1), (&without_host, false, 2)]
    {
        let mut object = rotated(leased("24h"));
        object["spec"]["target"]["template"] = template.clone();
        let mut site = Site::new(object, LONG, 0, None);
        site.outside().other_values.insert("host".to_owned(), "db.example.com".to_owned().into());
        site.outside().has_login_check = true;

        site.start().await;
        site.deploy(2);
        site.pass(60).await;

        site.outside().sessions = 1;
        site.rotate_and_pass(100).await;
        site.outside().leases[0].works = works;

        site.undo(1);
        site.pass(1000).await;
        assert_eq!(site.state(), (expected, vec![expected], Stage::Finished), "{template}");
    }
}

#[tokio::test]
async fn an_outage_is_stuck_across_a_restart_and_ends_by_itself() {
    for outage in [LOGIN, SERVER] {
        let mut site = Site::checking(rotated(leased("24h"))).await;
        site.faults().outage = Some(outage);
        site.rotate_and_pass(200).await;
        assert_eq!((site.state().0, site.is_stuck()), (1, true), "{outage}");
        assert!(site.record().obstacle.contains("unavailable"), "{}", site.record().obstacle);

        site.start().await;
        assert!(site.is_stuck(), "{outage}");

        site.faults().outage = None;
        site.pass(200).await;
        let (delivered, live, stage) = site.state();
        assert_eq!((1 < delivered, live, stage), (true, vec![delivered], Stage::Finished));
    }
}

#[tokio::test]
async fn an_unreachable_server_holds_no_unchanged_value() {
    let mut site = Site::checking(rotated(leased("24h"))).await;
    site.rotate_and_pass(100).await;
    site.faults().outage = Some(LOGIN);
    site.edit_template().await;
    assert_eq!((site.state().0, site.ready().as_str()), (2, READY));
    assert!(site.annotation(RESULT).starts_with("accepted"));
}

#[tokio::test]
async fn a_deleted_target_returns_although_its_login_cannot_be_tried() {
    let mut site = Site::running(leased("24h"), LONG).await;
    site.annotate(CHECK, "https://localhost/me ca-configmap=absent".into());
    site.rotate_and_pass(100).await;

    site.world.api.delete_object(SECRETS, "ns", NAME);
    site.pass(1).await;
    assert_eq!((site.state().0, site.annotation(RESULT).as_str()), (2, ""));
    assert!(site.world.events(NAME).contains("without a login"));
}

#[tokio::test]
async fn after_a_halt_a_login_is_not_enough() {
    let mut site = Site::checking(rotated(leased("24h"))).await;
    site.outside().workloads[0].is_broken = true;
    site.rotate_and_pass(20).await;
    site.outside().workloads.fill_with(Default::default);
    site.rotate_and_pass(200).await;
    assert_eq!(site.live(), [1, 3]);
}

#[tokio::test]
async fn a_dead_predecessor_is_a_cut_over_that_waits_for_no_search() {
    for (object, running) in [(rotated(leased("24h")), 2), (leased("24h"), 1)] {
        let mut site = Site::checking(object).await;
        site.outside().leases[0].works = false;
        // No search ends without this list.
        site.world.api.silence("ingresses", true);
        site.rotate_and_pass(2).await;
        assert!(site.annotation(RESULT).starts_with("cut-over"));
        assert_eq!(site.outside().workloads[0].running, Some(value(running)));
    }
}

/// Creates a site that is rotating to the second credential, while a workload that cannot restart has the
/// first.
async fn waiting_for_a_restart() -> Site {
    let mut site = Site::checking(rotated(leased("24h"))).await;
    site.outside().workloads[0].is_paused = true;
    site.rotate_and_pass(100).await;
    assert!(site.annotation(RESULT).starts_with("accepted"));
    site
}

#[tokio::test]
async fn a_predecessor_that_dies_while_it_has_holders_is_a_cut_over_after_two_rejections() {
    let site = waiting_for_a_restart().await;
    site.outside().leases[0].works = false;
    site.pass(215).await;
    assert_eq!((site.outside().rejections, site.record().current().unwrap().cut_over), (1, false));

    site.pass(30).await;
    assert!(site.annotation(RESULT).starts_with("cut-over") && site.record().current().unwrap().cut_over);
    assert!(site.world.events(NAME).contains("the server rejects generation 1"));

    site.pass(1200).await;
    assert_eq!(site.outside().rejections, 2, "further checks could lock the account");
}

#[tokio::test]
async fn a_predecessor_is_not_given_up_for_one_rejection_a_general_one_or_in_a_pause() {
    for cause in ["one rejection", "both are rejected", "a pause"] {
        let site = waiting_for_a_restart().await;
        site.outside().leases[0].works = false;
        match cause {
            "one rejection" => {
                site.pass(215).await;
                site.outside().leases[0].works = true;
            }
            "both are rejected" => site.outside().leases[1].works = false,
            _ => site.annotate(PAUSED, "true".into()),
        }

        site.pass(1000).await;
        assert!(!site.record().current().unwrap().cut_over, "{cause}");
    }
}

#[tokio::test]
async fn sessions_delay_a_revocation_for_five_minutes_at_most() {
    for (left, time) in [(0, 50), (2, 200)] {
        let mut site = Site::checking(rotated(leased("24h"))).await;
        site.outside().sessions = 2;
        site.rotate_and_pass(200).await;
        assert_eq!((site.state(), site.is_stuck()), ((2, vec![1, 2], Stage::Verifying), false));
        assert!(site.record().obstacle.contains("generation 1 has open sessions: 2"));

        site.outside().sessions = left;
        site.start().await;
        site.pass(time).await;
        assert_eq!(site.state(), (2, vec![2], Stage::Finished));
        assert_eq!(site.world.events(NAME).contains("continues, although"), 0 < left);
    }
}

#[tokio::test]
async fn a_key_that_is_added_during_a_rotation_does_not_make_the_new_credential_untested() {
    for has_deadline in [false, true] {
        let mut site = Site::checking(rotated(leased("24h"))).await;
        site.pin(true);
        site.rotate_and_pass(100).await;

        let template = json!({"mergePolicy": "Merge", "data": {"POOL_SIZE": "5"}});
        site.world.api.edit(ES, "ns", NAME, |it| it["spec"]["target"]["template"] = template);
        site.pass(100).await;
        assert_eq!((site.record().current().unwrap().number, site.live()), (3, vec![1, 2]));

        if has_deadline {
            // The simulation otherwise fails for any revocation of a credential that has a holder.
            site.outside().leaked.insert(value(1));
            site.annotate(RETIRE_AFTER, "2m".into());
        } else {
            site.pin(false);
        }
        site.pass(200).await;
        assert_eq!(site.live(), [2], "with a deadline: {has_deadline}");
    }
}

#[tokio::test]
async fn a_fifth_credential_waits_for_a_stuck_rotation_but_metadata_does_not() {
    let mut site = Site::checking(rotated(leased("24h"))).await;
    site.outside().has_unchecked_holder = true;
    for _ in 0..4 {
        site.rotate_and_pass(100).await;
    }
    assert!(site.message().contains("4 credentials are valid already"), "{}", site.message());
    assert!(site.message().contains("Ingress/web"), "{}", site.message());

    site.edit_template().await;
    assert_eq!((site.state(), site.is_stuck()), ((4, vec![1, 2, 3, 4], Stage::Verifying), true));
    assert_ne!(site.record().stuck_refresh, "");

    site.outside().has_unchecked_holder = false;
    site.pass(200).await;
    assert_eq!((site.state(), site.is_stuck()), ((5, vec![5], Stage::Finished), false));
}

#[tokio::test]
async fn a_mistake_in_the_annotation_is_named_and_delivers_nothing() {
    for (text, expected) in [
        ("", "either a URL or url-key"),
        ("localhost", "NAME=VALUE"),
        ("amqp://localhost", "must start with"),
        ("postgresql://ann:hunter2@localhost/shop", "must not have a user"),
        ("url-key=a url-key=b", "repeated"),
        ("url-key=a password=hunter2", "the options are"),
        ("url-key=token", "must start with"),
        ("postgresql://localhost/shop", "no key username"),
        ("mysql://localhost/shop username-key=token password-key=pw", "no key pw"),
        ("https://localhost/me ca-configmap=absent", "absent"),
    ] {
        let mut site = Site::running(leased("24h"), LONG).await;
        site.annotate(CHECK, text.into());
        site.rotate_and_pass(1).await;

        let message = site.message();
        assert!(
            message.contains(expected) && !message.contains("hunter2") && !message.contains(&value(2)),
            "{message}"
        );
        assert_eq!(site.state().0, 1);
    }
}

#[tokio::test]
async fn an_emergency_erases_a_leaked_value_from_the_copies_once_it_has_ended() {
    let mut site = Site::checking(rotated(leased("24h"))).await;
    let copy = format!("{NAME}.replaced");
    let data = json!({"url": encode(&format!("https://app:{}@db", value(1))), "other": encode("precious")});
    let metadata = json!({"labels": {"coffer.dev/internal": "replaced"}});
    site.world.api.put(SECRETS, "ns", &copy, json!({"metadata": metadata, "data": data}));

    site.faults().outage = Some(SERVER);
    site.emergency();
    site.pass(100).await;
    assert_eq!(site.world.secret(&copy).unwrap().len(), 2, "the leaked value still works");

    site.faults().outage = None;
    site.pass(1000).await;
    assert!(!site.live().contains(&1) && contents(site.world.secret(&copy)) == "other=precious");
}

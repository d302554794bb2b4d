//! Credentials that expire, and their rotation.
//!
//! [`Site`] is the fixture of these tests, and its module explains their terms. Leases are numbered from 1 in
//! the order of their issue. So `site.state() == (2, vec![1, 2], Stage::Rolling)` says that the target has the
//! second lease, that the first two are valid, and that workloads are being restarted.

pub(crate) mod account;
mod after_delivery;
mod agreement;
mod annotation;
pub(crate) mod clients;
pub(crate) mod cluster;
pub(crate) mod consumers;
mod delay;
mod deletion;
mod expiry;
mod held;
mod identity;
mod keeping;
mod login;
mod other_source;
pub(crate) mod outside;
mod released;
mod selector;
mod server;
mod sessions;
pub(crate) mod site;
mod status;
mod surveys;
mod undo;

use coffer_model::annotations::rotation::{Fate, REFRESH_AT, RETIRE, ROTATE, Stage, UNDO};
use coffer_types::time::Clock as _;
use serde_json::{Value as Json, json};

use self::outside::{SEARCH, SERVER, VALUE, WRONG, value};
use self::site::{COMPANION, NAME, Site, leased, rotated, with_password};
use crate::generators::STATES;
use crate::world::{ES, SECRETS, encode, external_secret, remote_key, seconds, with};

/// The term and the maximum lifetime of a lease, in seconds, for tests in which expiry plays no part.
const LONG: (u64, u64) = (36_000, 360_000);
const READY: &str = "True SecretSynced";

impl Site {
    /// Creates a site with a running operator, and two workloads that use the first credential.
    async fn running(object: Json, lifetime: (u64, u64)) -> Self {
        let mut site = Self::new(object, lifetime, 0, None);
        site.start().await;
        site.deploy(2);
        site
    }

    /// Creates a running site that rotates `object`. Its tokens have a login check, and their server can list
    /// them. The first rotation has finished.
    async fn surveyed(object: Json) -> Self {
        let mut site = Self::new(rotated(object), (10_000_000, 10_000_000), 0, None);
        site.outside().has_login_check = true;
        site.outside().issues_tokens = true;
        site.outside().lists_credentials = true;
        site.start().await;
        site.deploy(2);
        site.pass(60).await;
        site
    }

    /// Moves the wall clock forward. No timer fires, so this costs no reconciles.
    fn skip_days(&self, days: u64) {
        self.world.clock.set_wall(self.world.clock.now().checked_add(seconds(days * 86_400)).unwrap());
    }

    /// Moves the wall clock back by `time` seconds.
    fn turn_clock_back(&self, time: u64) {
        self.world.clock.set_wall(self.world.clock.now().checked_sub(seconds(time)).unwrap());
    }

    /// Lets `time` seconds pass, and asserts that no credential was revoked while somebody held it.
    async fn pass(&self, time: u64) {
        self.world.pass(seconds(time)).await;
        assert_eq!(self.outside().violations, [""; 0]);
    }

    async fn rotate_and_pass(&mut self, time: u64) {
        self.rotate();
        self.pass(time).await;
    }

    /// Deletes the ExternalSecret, and then what it owns.
    async fn delete(&self) {
        self.world.api.delete_object(ES, "ns", NAME);
        for _ in 0..3 {
            self.pass(5).await;
            self.world.api.collect_garbage();
        }
    }

    /// Sets whether not even an emergency can restart the second workload.
    fn pause_workload(&self, is_paused: bool) {
        self.outside().workloads[1].is_paused = is_paused;
    }

    /// Sets whether the second workload waits for its restart window, so that it holds on to its credential.
    fn pin(&self, is_pinned: bool) {
        self.outside().workloads[1].is_pinned = is_pinned;
    }

    /// Returns the number of the lease in the target (0 for none), the valid leases, and the stage of the
    /// rotation.
    fn state(&self) -> (usize, Vec<usize>, Stage) {
        let delivered = self.services.delivered().and_then(|it| outside::number(&it));
        (delivered.unwrap_or_default(), self.live(), self.record().stage)
    }
}

#[tokio::test]
async fn the_lease_in_a_restored_secret_is_neither_revoked_nor_reported_as_revoked() {
    for object in [leased("24h"), rotated(leased("24h"))] {
        let mut original = Site::running(object, LONG).await;
        original.pass(60).await;
        original.operator.take().unwrap().kill().await;
        let mut secret = original.world.api.get(SECRETS, "ns", NAME).unwrap();
        secret["metadata"] =
            json!({"labels": secret["metadata"]["labels"], "annotations": secret["metadata"]["annotations"]});

        let mut site = Site::new(rotated(leased("24h")), LONG, 0, None);
        site.world.api.delete_object(ES, "ns", NAME);
        site.world.api.put(ES, "ns", NAME, rotated(leased("24h")));
        site.world.api.put(SECRETS, "ns", NAME, secret);
        site.outside().leases = std::mem::take(&mut original.outside().leases);

        site.start().await;
        site.pass(1).await;
        site.rotate_and_pass(100).await;

        let first = site.record().generations.into_iter().find(|it| it.number == 1);
        assert_eq!((site.live().contains(&1), first.map(|it| it.fate)), (true, Some(Fate::Unused)));
    }
}

#[tokio::test]
async fn a_halt_ends_before_a_lease_lapses_if_its_successor_lasts() {
    for (outage, expected) in [(None, 2), (Some(SERVER), 1)] {
        let mut site = Site::running(rotated(leased("24h")), (3000, 360_000)).await;
        site.pass(60).await;

        site.outside().workloads[0].is_broken = true;
        site.rotate_and_pass(1200).await;

        site.outside().denied = Some(1);
        site.faults().outage = outage;
        site.pass(1200).await;
        assert_eq!(site.outside().workloads[1].running, Some(value(1)), "one failure ends no halt");
        site.pass(1200).await;
        assert_eq!(site.outside().workloads[1].running, Some(value(expected)));
        assert_eq!(site.live()[0], 1);
    }
}

#[tokio::test]
async fn a_halt_ends_when_the_failed_workload_works() {
    let mut site = Site::running(rotated(leased("24h")), LONG).await;
    site.outside().workloads[0].is_broken = true;
    site.rotate_and_pass(100).await;
    assert_eq!(site.outside().workloads[1].running, Some(value(1)));
    assert!(site.record().stuck);

    site.outside().workloads[0].is_broken = false;
    assert!(site.outside().start_pod(0, value(2), site.world.clock.monotonic()));
    site.outside().copy = Some(value(1));
    site.pass(30).await;
    assert_eq!((site.record().stuck, site.record().halt.as_str()), (false, ""));

    site.outside().copy = None;
    site.pass(100).await;
    assert_eq!(site.state(), (2, vec![2], Stage::Finished));
}

#[tokio::test]
async fn a_halt_does_not_let_the_credential_of_the_other_workloads_end() {
    let site = Site::running(rotated(leased("24h")), (7200, 7200)).await;
    site.outside().workloads[0].is_broken = true;

    site.pass(6200).await;
    let running = || site.outside().workloads[1].running.clone();
    assert_eq!((running(), site.record().stuck), (Some(value(1)), true));

    site.pass(200).await;
    assert_eq!((running(), site.record().stuck), (Some(value(2)), true));
}

#[tokio::test]
async fn a_secret_that_outlasts_the_search_may_be_copied_later() {
    for (plural, name) in [(SECRETS, NAME), (ES, NAME)] {
        let site = Site::running(rotated(leased("24h")), (60, 6000)).await;
        site.pass(100).await;
        site.outside().workloads.clear();
        site.world.api.edit(plural, "ns", name, |object| {
            let own = object["metadata"]["finalizers"].as_array().cloned().unwrap_or_default();
            object["metadata"]["finalizers"] = own.into_iter().chain([json!("example.com/keep")]).collect();
        });

        site.delete().await;
        site.outside().copy = Some(value(1));

        site.world.api.edit(plural, "ns", name, |object| object["metadata"]["finalizers"] = json!([]));
        site.world.pass_collecting(seconds(300)).await;
        assert_eq!((site.world.secret(NAME), site.live()), (None, vec![1]), "{plural}/{name}");
    }
}

#[tokio::test]
async fn a_deletion_trusts_no_earlier_search() {
    let site = Site::running(rotated(leased("24h")), (60, 6000)).await;
    site.pass(100).await;
    site.outside().workloads.clear();
    let state = &site.world.api.all(STATES)[0]["metadata"]["name"];
    site.world.api.edit(STATES, "ns", state.as_str().unwrap(), |state| {
        state["metadata"]["annotations"]["coffer.dev/uncopied"] = "true".into();
    });

    site.outside().copy = Some(value(1));
    site.delete().await;
    site.pass(300).await;
    assert_eq!((site.world.secret(NAME), site.live()), (None, vec![1]));
}

#[tokio::test]
async fn a_request_is_one_rotation_or_one_emergency() {
    let site = Site::running(leased("24h"), LONG).await;
    site.pin(true);

    site.annotate(ROTATE, "".into());
    site.pass(100).await;
    assert_eq!(site.state(), (2, vec![1, 2], Stage::Rolling));

    site.outside().leaked.extend([value(1), value(2)]);
    let states = Vec::from_iter(site.record().generations.into_iter().flat_map(|it| it.states));
    site.annotate(ROTATE, states.join(",").into());
    site.pass(100).await;
    assert_eq!(site.live(), [3]);
}

#[tokio::test]
async fn a_request_outside_the_namespaces_of_rotations_issues_nothing() {
    let mut site = Site::new(leased("24h"), LONG, 0, None);
    site.world.options.generators.push(site.services.kind());

    let _operator = site.world.start("operator", |_| {}).await;
    site.annotate(ROTATE, "".into());
    site.pass(100).await;

    assert_eq!((site.live(), site.ready()), (vec![1], READY.to_owned()));
    assert!(site.world.events(NAME).contains("--rotation-namespaces"));
}

#[tokio::test]
async fn a_failed_revocation_has_its_cause_in_an_event() {
    let mut site = Site::running(rotated(leased("24h")), LONG).await;
    let state = &site.world.api.all(STATES)[0]["metadata"]["name"];

    site.rotate_and_pass(5).await;
    site.faults().outage = Some(SERVER);
    site.pass(200).await;

    assert_eq!(site.state(), (2, vec![1, 2], Stage::Retiring));
    let events = site.world.api.all("events");
    let event = events.iter().find(|it| it["involvedObject"]["name"] == *state).expect("an event");
    assert_eq!(event["reason"], "RevocationFailed");

    site.pass(300).await;
    assert!(site.record().stuck && site.record().obstacle.contains("cannot be revoked"));
    assert!(event["message"].as_str().unwrap().ends_with("unavailable"), "{event}");
}

#[tokio::test]
async fn a_credential_is_renewed_while_a_pod_or_a_copy_holds_it_and_then_revoked() {
    let mut site = Site::running(rotated(leased("24h")), (120, 36_000)).await;
    site.pin(true);
    site.outside().copy = Some(value(1));

    site.rotate_and_pass(300).await;
    assert_eq!(site.state(), (2, vec![1, 2], Stage::Rolling));

    site.pin(false);
    site.pass(300).await;
    assert_eq!(site.state(), (2, vec![1, 2], Stage::Verifying));

    site.outside().copy = None;
    site.pass(29).await;
    assert_eq!(site.live(), [1, 2]);
    site.pass(100).await;
    assert_eq!(site.state(), (2, vec![2], Stage::Finished));
    assert!(site.outside().leases[0].is_revoked);
    assert!(site.world.secret(COMPANION).unwrap().values().eq([&value(2)]));
}

#[tokio::test]
async fn an_emergency_revokes_a_held_credential_but_only_after_its_successor_is_delivered() {
    let mut site = Site::running(rotated(leased("24h")), LONG).await;
    site.pause_workload(true);
    site.faults().outage = Some(SERVER);

    site.emergency();
    site.pass(20).await;

    site.faults().outage = None;
    site.faults().rejects_secrets = true;
    site.pass(60).await;
    assert_eq!((site.state().0, site.live()[0]), (1, 1));

    site.faults().rejects_secrets = false;
    site.pass(200).await;
    assert_eq!(site.state(), (2, vec![2], Stage::Rolling));
    assert_eq!(site.outside().holder(&value(1)), Some("a pod"));
}

#[tokio::test]
async fn an_undo_restores_a_kept_generation_and_revokes_the_bad_one() {
    let mut site = Site::running(rotated(leased("24h")), LONG).await;
    site.outside().issues_bad_ones = true;
    site.rotate_and_pass(100).await;
    assert_eq!((site.state(), site.record().stuck), ((2, vec![1, 2], Stage::Rolling), true));

    site.undo(1);
    site.pass(100).await;
    assert_eq!((site.state(), site.ready().as_str()), ((1, vec![1], Stage::Finished), READY));
}

#[tokio::test]
async fn an_undo_does_not_restore_a_lease_that_its_server_has_lost() {
    let mut site = Site::running(rotated(leased("24h")), LONG).await;
    site.pin(true);
    site.rotate_and_pass(20).await;

    site.outside().leases[0].is_revoked = true;
    site.undo(1);
    site.pass(1).await;

    assert_eq!((site.state().0, site.record().undoable(site.world.clock.now())), (2, None));
    assert!(site.world.events(NAME).contains("was not restored"));
}

#[tokio::test]
async fn an_undo_trusts_the_recorded_expiry_while_the_server_is_down() {
    let mut site = Site::running(rotated(leased("24h")), LONG).await;
    site.outside().issues_bad_ones = true;
    site.rotate_and_pass(20).await;

    site.faults().outage = Some(SERVER);
    site.undo(1);
    site.pass(1).await;
    assert_eq!(site.state().0, 1);
}

#[tokio::test]
async fn only_a_request_delivers_a_value_again_that_was_undone() {
    for (next, is_requested) in [("new", false), (WRONG, true)] {
        let mut site = Site::new(
            rotated(external_secret(
                "store",
                "5m",
                &[remote_key("key").as_key("token"), remote_key("other")],
            )),
            LONG,
            0,
            None,
        );
        site.world.store("store", json!({}));
        site.world.remote.set("other", "one");
        site.world.remote.set("key", "old");
        site.start().await;
        site.pass(20).await;
        site.deploy(2);

        site.world.remote.set("key", WRONG);
        site.rotate_and_pass(20).await;
        site.undo(1);
        site.world.remote.set("other", "two");

        for version in ["1", "2"] {
            site.world.api.edit(ES, "ns", NAME, |it| it["metadata"]["labels"]["chart"] = version.into());
            site.pass(700).await;
            assert_eq!(site.services.delivered().as_deref(), Some("old"));
            assert!(site.message().contains("were undone"), "{}", site.message());
            site.start().await;
        }

        site.world.remote.set("key", next);
        if is_requested {
            site.rotate();
        }
        site.pass(400).await;
        assert_eq!((site.services.delivered().as_deref(), site.ready().as_str()), (Some(next), READY));

        // Only an undo locks a value out.
        site.world.remote.set("key", "old");
        site.pass(400).await;
        assert_eq!(site.services.delivered().as_deref(), Some("old"));
    }
}

#[tokio::test]
async fn neither_a_foreign_key_nor_removing_the_annotation_ends_an_undo() {
    for (policy, event) in ["Owner", "Merge"]
        .into_iter()
        .flat_map(|it| ["key", "unseen key", "removal"].map(|event| (it, event)))
    {
        let mut object = rotated(external_secret("store", "5m", &[remote_key("key").as_key("token")]));
        object["spec"]["target"]["creationPolicy"] = policy.into();
        let mut site = Site::new(object, LONG, 0, None);

        if policy == "Merge" {
            site.world.api.put(SECRETS, "ns", NAME, json!({"data": {"mine": encode("one")}}));
        }
        site.world.store("store", json!({}));
        site.world.remote.set("key", "old");
        site.start().await;
        site.pass(20).await;
        site.deploy(2);

        site.world.remote.set("key", WRONG);
        site.rotate_and_pass(20).await;
        site.undo(1);
        site.pass(100).await;

        match event {
            "removal" => site.world.api.edit(ES, "ns", NAME, |it| it["metadata"]["annotations"] = json!({})),
            _ => site.world.api.edit(SECRETS, "ns", NAME, |it| it["data"]["mine"] = encode("two").into()),
        }
        if event == "unseen key" {
            site.start().await;
        }
        site.pass(700).await;

        assert_eq!(site.services.delivered().as_deref(), Some("old"), "{policy}, {event}");
        let record = site.record();
        assert_eq!(
            (record.current().map(|it| it.number), record.stage),
            (Some(3), Stage::Finished),
            "{policy}, {event}"
        );

        site.world.remote.set("key", "new");
        site.pass(700).await;
        assert_eq!((site.services.delivered().as_deref(), site.ready().as_str()), (Some("new"), READY));
        assert_eq!(site.world.secret(COMPANION).is_none(), event == "removal");
    }
}

#[tokio::test]
async fn an_undo_passes_over_a_generation_whose_rollout_was_interrupted() {
    for (is_pinned, expected) in [(true, 1), (false, 2)] {
        let mut site = Site::running(rotated(leased("24h")), LONG).await;
        site.pin(is_pinned);
        site.rotate_and_pass(25).await;
        site.rotate_and_pass(1).await;
        assert_eq!(site.record().undoable(site.world.clock.now()).map(|it| it.number), Some(expected));
    }
}

#[tokio::test]
async fn an_undo_finishes_after_the_clock_went_back() {
    let mut site =
        Site::running(with(rotated(leased("24h")), "refreshPolicy", json!("OnChange")), LONG).await;
    site.outside().workloads.iter_mut().for_each(|it| it.is_pinned = true);
    site.rotate_and_pass(20).await;

    site.turn_clock_back(600);
    site.undo(1);
    site.pass(100).await;
    assert_eq!(site.state(), (1, vec![1], Stage::Finished));
}

#[tokio::test]
async fn pods_are_restarted_after_the_target_and_the_companion_were_deleted() {
    let site = Site::running(rotated(leased("24h")), LONG).await;
    site.pass(60).await;

    [NAME, COMPANION].iter().for_each(|name| site.world.api.delete_object(SECRETS, "ns", name));
    site.pass(100).await;

    assert_eq!(site.outside().holder(&value(1)), None);
    assert_eq!(site.state(), (2, vec![2], Stage::Finished));
}

#[tokio::test]
async fn an_undo_is_refused_once_the_revocation_is_ordered() {
    for outage in [None, Some(SERVER)] {
        let mut site = Site::running(rotated(leased("24h")), LONG).await;

        site.rotate_and_pass(1).await;
        site.faults().outage = outage;
        site.pass(100).await;
        assert_eq!(site.record().previous()[0].fate, outage.map_or(Fate::Revoked, |_| Fate::Retiring));

        site.undo(1);
        site.pass(10).await;
        assert_eq!(site.state().0, 2);
        assert!(site.world.events(NAME).contains("was not restored"));
        assert!(
            site.world.api.get(SECRETS, "ns", COMPANION).unwrap()["metadata"]["annotations"][UNDO].is_null()
        );
    }
}

#[tokio::test]
async fn after_a_halt_nothing_is_revoked_until_a_pod_works() {
    let mut site = Site::running(rotated(leased("24h")), LONG).await;

    site.outside().issues_bad_ones = true;
    site.rotate_and_pass(20).await;
    site.outside().workloads.fill_with(Default::default);
    site.start().await;
    site.pass(200).await;
    assert_eq!((site.live(), site.record().stuck), (vec![1, 2], true));

    site.outside().issues_bad_ones = false;
    site.rotate_and_pass(200).await;
    assert_eq!(site.live(), [1, 3]);

    site.deploy(1);
    site.pass(100).await;
    assert_eq!(site.state(), (3, vec![3], Stage::Finished));
}

#[tokio::test]
async fn a_refresh_waits_while_four_credentials_are_valid() {
    let mut site = Site::running(rotated(leased("24h")), LONG).await;
    site.pin(true);
    for _ in 0..6 {
        site.rotate_and_pass(60).await;
    }
    assert_eq!(site.live(), [1, 2, 3, 4]);
    assert!(site.ready() == "True RefreshWaiting" && site.message().contains("4 credentials are valid"));

    site.emergency();
    site.pass(10).await;
    assert_eq!(site.live(), [1, 2, 3, 5]);

    site.rotate_and_pass(10).await;
    site.pin(false);
    site.pass(300).await;
    assert_eq!((site.state(), site.ready().as_str()), ((6, vec![6], Stage::Finished), READY));
}

#[tokio::test]
async fn a_foreign_secret_with_the_name_of_the_companion_is_never_changed() {
    let mut site = Site::new(rotated(leased("24h")), LONG, 0, None);
    site.world.api.put(SECRETS, "ns", COMPANION, json!({"data": {"token": encode("theirs")}}));
    let foreign = site.world.api.get(SECRETS, "ns", COMPANION);

    site.start().await;
    site.deploy(1);
    let delivered = site.live();

    site.rotate_and_pass(200).await;
    assert_eq!(site.live(), delivered);
    assert!(site.message().contains("belongs to somebody else"), "{}", site.message());

    site.annotate(RETIRE, Json::Null);
    site.pass(100).await;
    site.world.api.delete_object(ES, "ns", NAME);
    site.outside().workloads.clear();
    site.pass(10).await;
    site.world.pass_collecting(seconds(100)).await;
    assert_eq!(site.world.api.get(SECRETS, "ns", COMPANION), foreign);
}

#[tokio::test]
async fn a_write_that_keeps_failing_issues_one_credential() {
    // A credential that has waited for most of its first lifetime is replaced.
    for (lifetime, last) in [(LONG, 2), ((120, 36_000), 3)] {
        let mut site = Site::running(rotated(leased("24h")), lifetime).await;

        site.faults().rejects_secrets = true;
        site.rotate_and_pass(1000).await;
        assert_eq!((site.state().0, site.outside().leases.len()), (1, 2), "{lifetime:?}");

        site.faults().rejects_secrets = false;
        site.pass(600).await;
        assert_eq!(site.state(), (last, vec![last], Stage::Finished));
    }
}

#[tokio::test]
async fn a_rotation_continues_when_its_companion_can_be_written_again() {
    let mut site = Site::running(rotated(leased("24h")), LONG).await;
    site.rotate_and_pass(0).await;

    site.faults().rejects_secrets = true;
    site.pass(100).await;
    assert_eq!(site.live(), [1, 2]);

    site.faults().rejects_secrets = false;
    site.pass(200).await;
    assert_eq!(site.state(), (2, vec![2], Stage::Finished));
}

#[tokio::test]
async fn a_delivery_that_a_kill_has_interrupted_is_not_revoked_while_a_copy_holds_it() {
    for calls in 5..12 {
        for lost in [NAME, COMPANION] {
            let mut site = Site::running(rotated(leased("24h")), LONG).await;

            site.faults().calls_until_kill = Some(calls);
            site.rotate_and_pass(0).await;
            site.faults().calls_until_kill = None;
            let delivered = site.services.delivered();
            site.outside().copy = delivered;

            if lost == NAME {
                site.world.api.delete_object(SECRETS, "ns", NAME);
            }
            site.start().await;
            site.rotate_and_pass(0).await;
            if lost == COMPANION {
                site.world.api.delete_object(SECRETS, "ns", COMPANION);
            }

            site.world.pass(seconds(70)).await;
            assert_eq!(site.outside().violations, [""; 0], "{calls} calls, {lost} is deleted");
        }
    }
}

#[tokio::test]
async fn a_kill_after_any_call_of_a_refresh_leaves_one_recorded_credential() {
    for (calls, is_first) in (0..12).flat_map(|calls| [(calls, false), (calls, true)]) {
        let mut site = Site::new(rotated(leased("24h")), LONG, calls, None);
        if !is_first {
            site.start().await;
            site.deploy(2);
            site.rotate();
        }

        site.faults().calls_until_kill = Some(calls);
        if is_first {
            site.start().await;
        }
        site.pass(0).await;

        site.faults().calls_until_kill = None;
        site.start().await;
        site.pass(70).await;

        let record = site.record();
        // Nothing shows that a target which is missing has never had the first credential.
        if !(is_first && record.stuck && record.obstacle.contains("lacks the values")) {
            assert_eq!((record.stage, site.world.api.count(STATES, "ns")), (Stage::Finished, 1), "{calls}");
        }
    }
}

#[tokio::test]
async fn values_appear_only_in_the_target_and_the_companion() {
    let mut site = Site::running(rotated(with_password(leased("24h"))), LONG).await;
    let mut values = vec![VALUE.to_owned()];
    let mut shown = String::new();

    for step in 0..5 {
        values.extend(site.world.secret(NAME).unwrap().into_values());
        site.outside().issues_bad_ones = step == 0;
        match step {
            1 | 4 => site.undo(1),
            3 => site.emergency(),
            _ => site.rotate(),
        }
        for time in [1, 100] {
            site.pass(time).await;
            let objects = ["events", ES, STATES, SECRETS].into_iter().flat_map(|it| site.world.api.all(it));
            for mut object in objects {
                if [NAME, COMPANION].iter().any(|name| object["metadata"]["name"] == *name)
                    || ["credential", "replaced"]
                        .iter()
                        .any(|it| object["metadata"]["labels"]["coffer.dev/internal"] == *it)
                {
                    object["data"].take();
                }
                shown += &object.to_string();
            }
            shown += &site.metrics.render();
        }
    }

    for expected in
        ["RotationStuck", "RotationUndone", "RotationFinished", "UndoRefused", "coffer_rotation_stage"]
    {
        assert!(shown.contains(expected), "{expected}");
    }
    assert!(!values.iter().any(|value| shown.contains(value) || shown.contains(&encode(value))));
}

#[tokio::test]
async fn a_value_from_a_store_is_rolled_out_and_verified() {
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

    site.pin(true);
    site.world.remote.set("key", "new");
    site.rotate_and_pass(100).await;
    assert_eq!(
        (site.record().stage, &*site.world.secret(COMPANION).unwrap()["token"]),
        (Stage::Rolling, "old")
    );

    // A mistyped annotation only interrupts it.
    for text in ["when-unusde", "when-unused"] {
        site.annotate(RETIRE, text.into());
        site.pass(10).await;
        assert_eq!(site.world.secret(COMPANION).unwrap()["token"], "old");
    }

    site.pin(false);
    site.pass(100).await;
    let record = site.record();
    assert_eq!((record.stage, record.previous()[0].fate), (Stage::Finished, Fate::Unused));
    assert_eq!(site.outside().holder("old"), None);

    // Nothing has tested the new value, so the one before it stays until the next rotation.
    site.world.remote.set("key", "newer");
    site.rotate_and_pass(100).await;
    assert!(site.world.secret(COMPANION).unwrap().values().eq(["new", "newer"]));

    site.undo(2);
    site.pass(100).await;
    assert_eq!((site.outside().holder("newer"), site.record().stage), (None, Stage::Finished));
    assert!(site.world.secret(COMPANION).unwrap().values().eq(["new"]));
}

#[tokio::test]
async fn a_deleted_external_secret_revokes_only_when_its_pods_are_gone() {
    for is_created_again in [false, true] {
        let mut site = Site::running(rotated(leased("24h")), (60, 6000)).await;
        site.pass(100).await;

        site.world.api.take_requests();
        site.delete().await;
        crate::role::check(&site.world.api.take_requests()).unwrap();
        site.start().await;
        site.pass(300).await;
        assert_eq!((site.world.secret(NAME), site.live()), (None, vec![1]));

        match is_created_again {
            true => site.world.api.put(ES, "ns", NAME, rotated(leased("24h"))),
            false => site.outside().workloads.clear(),
        }
        site.pass(200).await;
        assert_eq!(site.live(), Vec::from_iter(is_created_again.then_some(2)));
    }
}

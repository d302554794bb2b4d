//! `coffer rotate`, the Rotation, `coffer trace` and the metric agree about each outcome of a request.

use std::sync::Arc;

use coffer_model::Object;
use coffer_model::annotations::history::Trigger;
use coffer_model::annotations::rotation::{FORCE_SYNC, PAUSED, RETIRE, ROTATE};
use coffer_model::rotation_status::{Shortfall, Verdict};
use coffer_model::secret::Secret;
use coffer_operator::rotation_requests::request::Completion::{Problem, Success, Undetermined};
use coffer_operator::rotation_requests::request::{Companion, Completion, Coverage, Follower, Outcome};
use coffer_resolver::spec::ExternalSecret;
use coffer_trace::{Options, gather};
use coffer_types::time::Clock as _;
use serde_json::{Value as Json, json};

use super::LONG;
use super::outside::{SERVER, value};
use super::site::{COMPANION, NAME, Site, leased, rotated, with_password};
use crate::generators::STATES;
use crate::world::{ES, SECRETS, external_secret, remote_key};

const ROTATED: Views = ("Ready Rotated", "", false);
const IN_PROGRESS: Views = ("Reconciling InProgress", "rotation in progress", false);

/// What an observer sees: the Rotation's condition, the title in `coffer trace`, and whether the metric calls
/// for a person.
type Views = (&'static str, &'static str, bool);

impl Site {
    fn object(&self) -> ExternalSecret {
        ExternalSecret::parse(&self.world.api.get(ES, "ns", NAME).unwrap()).unwrap()
    }

    fn secret(&self, name: &str) -> Option<Secret> {
        self.world.api.get(SECRETS, "ns", name).map(|it| serde_json::from_value(it).unwrap())
    }

    fn generator_states(&self) -> Vec<Object> {
        self.world.api.all(STATES).into_iter().map(|it| serde_json::from_value(it).unwrap()).collect()
    }

    /// Returns what `coffer rotate` would cover with an ordinary or an emergency request.
    pub(super) fn coverage(&self, is_emergency: bool) -> Coverage {
        let states = self.generator_states();
        let emergency = is_emergency.then_some(states.as_slice());
        Coverage::of_rotation(&self.object(), self.secret(NAME).as_ref(), Some(&self.record()), emergency)
            .unwrap()
    }

    /// Sends a request as `coffer rotate` does, with `--wait` if `waits` is set, and returns the follower of
    /// its outcome.
    pub(super) fn send(&self, coverage: &Coverage, waits: bool) -> Follower {
        let follower = Follower::of_request(&self.object(), Some(&self.record()), coverage, waits);
        match coverage.restores {
            Some(number) => self.undo(number),
            None => self.annotate(ROTATE, coverage.request().to_string().into()),
        }
        follower
    }

    fn send_rotation(&self, waits: bool) -> Follower {
        self.send(&self.coverage(false), waits)
    }

    fn send_emergency(&self, coverage: &Coverage) -> Follower {
        self.outside().leaked.extend(self.services.delivered());
        self.send(coverage, true)
    }

    /// Returns a follower of the rotation that is under way, without sending a request.
    fn follow_status(&self, waits: bool) -> Follower {
        Follower::of_status(&self.object(), None, waits)
    }

    /// Polls the records once a second, as `coffer rotate` does, until the follower has an outcome.
    pub(super) async fn outcome(&self, follower: &mut Follower) -> Outcome {
        for _ in 0..900 {
            self.pass(1).await;
            if follower.awaits_revocations() {
                follower.note_states(&self.generator_states());
            }
            let companion = self.secret(COMPANION).as_ref().and_then(Companion::of);
            if let Some(outcome) = follower.observe(&self.object(), companion.as_ref()).outcome {
                return outcome;
            }
        }
        panic!("no outcome; the Rotation is {}", self.condition());
    }

    /// Asserts the outcome of the command, and what the other three views show at that moment.
    async fn check(&self, mut follower: Follower, command: (Outcome, Completion), views: Views) {
        let outcome = self.outcome(&mut follower).await;
        let completion = outcome.completion();
        assert_eq!((outcome, completion), command);

        let needs_person = self.metrics.values("coffer_rotation_stuck") == [1.0];
        assert_eq!(Verdict::of(&self.record()).needs_person(), needs_person, "the record and the metric");

        let client = self.world.api.client("trace");
        let options = Options::new(Arc::new(self.world.clock.clone()));
        let trace =
            gather::report(&client, "ns", &[NAME.to_owned()], &options).await.unwrap().items.remove(0);
        let title = trace.under_way.first().map_or("", |it| it.title);
        assert_eq!((self.condition().as_str(), title, needs_person), views);
    }

    /// Returns the outcome that the Rotation records for the last request, after asserting that it has that
    /// request's ID.
    fn receipt(&self) -> Json {
        let mut receipt = self.world.api.get("rotations", "ns", NAME).unwrap()["status"]["request"].take();
        assert_eq!(receipt["id"], self.object().annotations[FORCE_SYNC]);
        receipt["outcome"].take()
    }

    /// Creates a site whose first generation has finished, with a token and a host from a store.
    async fn reading_store() -> Self {
        let object = rotated(external_secret("store", "24h", &[remote_key("token"), remote_key("host")]));
        let mut site = Self::new(object, LONG, 0, None);
        site.world.store("store", json!({}));
        site.world.remote.set("token", "the-first-token");
        site.world.remote.set("host", "one.example");
        site.start().await;
        site.deploy(2);
        site.pass(100).await;
        site
    }
}

#[tokio::test]
async fn finished() {
    let site = Site::surveyed(leased("24h")).await;
    site.check(site.send_rotation(true), (Outcome::Finished, Success), ROTATED).await;
    assert_eq!(site.receipt(), "Finished");
}

#[tokio::test]
async fn a_receipt_outlasts_the_operator_and_a_later_rotation() {
    let mut site = Site::surveyed(leased("1h")).await;
    site.faults().outage = Some(SERVER);
    site.annotate(FORCE_SYNC, "release-7".into());
    site.pass(5).await;
    assert_eq!(site.receipt(), "Pending");

    site.faults().outage = None;
    site.start().await;
    site.pass(100).await;
    site.pin(true);
    site.pass(3600).await;
    assert_eq!((site.record().current().unwrap().number, site.record().is_at_rest()), (3, false));
    assert_eq!(site.receipt(), "Finished");
}

#[tokio::test]
async fn delivered_and_unfinished() {
    let site = Site::surveyed(leased("24h")).await;
    site.check(site.send_rotation(false), (Outcome::Delivered, Success), IN_PROGRESS).await;
    site.check(site.follow_status(false), (Outcome::Unfinished, Problem), IN_PROGRESS).await;
    assert_eq!(site.receipt(), "Delivered");
}

#[tokio::test]
async fn paused_is_neither_in_progress_nor_stuck() {
    let site = Site::surveyed(leased("24h")).await;
    site.outcome(&mut site.send_rotation(false)).await;
    site.annotate(PAUSED, "true".into());
    site.pass(300).await;

    site.check(
        site.follow_status(false),
        (Outcome::Unfinished, Problem),
        ("Stalled Paused", "rotation paused", false),
    )
    .await;

    site.annotate(PAUSED, Json::Null);
    site.check(site.follow_status(true), (Outcome::Finished, Success), ROTATED).await;
}

#[tokio::test]
async fn stuck_at_a_copy() {
    let site = Site::surveyed(leased("24h")).await;
    site.outside().copy = Some(value(1));
    let views = ("Stalled CopyHasOldValue", "rotation stuck", true);
    site.check(site.send_rotation(true), (Outcome::Stuck, Problem), views).await;
}

#[tokio::test]
async fn stuck_at_the_refresh() {
    let site = Site::surveyed(leased("24h")).await;
    site.faults().outage = Some(SERVER);
    let views = ("Stalled RefreshFailed", "rotation stuck", true);
    site.check(site.send_rotation(true), (Outcome::Stuck, Problem), views).await;
}

#[tokio::test]
async fn halted_and_undone() {
    let site = Site::surveyed(leased("24h")).await;
    site.outside().workloads[0].is_broken = true;
    let views = ("Stalled WorkloadFailed", "rotation stuck", true);
    site.check(site.send_rotation(true), (Outcome::Halted { needs_eviction: false }, Problem), views).await;
    assert_eq!(site.receipt(), "Stalled");

    site.outside().workloads[0].is_broken = false;
    let undo = Coverage::of_undo(&site.object(), &site.record(), None, site.world.clock.now()).unwrap();
    site.check(site.send(&undo, true), (Outcome::Finished, Success), ROTATED).await;
    let restored = "an undo has restored generation 1, so do not revoke its value".to_owned();
    site.check(site.follow_status(false), (Outcome::AtRest(restored), Success), ROTATED).await;
    site.check(site.follow_status(true), (Outcome::Undone, Problem), ROTATED).await;
    assert_eq!(site.receipt(), "Undone");
}

#[tokio::test]
async fn undo_refused() {
    let site = Site::surveyed(leased("24h")).await;
    let mut rotation = site.send_rotation(false);
    site.outcome(&mut rotation).await;
    let undo = Coverage::of_undo(&site.object(), &site.record(), None, site.world.clock.now()).unwrap();
    site.pass(100).await;
    site.check(site.send(&undo, true), (Outcome::UndoRefused, Problem), ROTATED).await;
}

#[tokio::test]
async fn unconfirmed() {
    let site = Site::surveyed(leased("24h")).await;
    site.outcome(&mut site.send_rotation(false)).await;
    site.outside().ignores_revocations = true;
    site.pass(100).await;
    let state = site.record().generations[0].states[0].clone();
    site.world.api.edit(STATES, "ns", &state, |it| it["metadata"]["finalizers"] = json!([]));

    let views = ("Stalled RevocationUnconfirmed", "rotation stalled", true);
    site.check(site.follow_status(true), (Outcome::Unconfirmed, Problem), views).await;
}

#[tokio::test]
async fn a_shortfall_is_stalled_while_the_stages_go_on_and_after_them() {
    let site = Site::surveyed(with_password(leased("24h"))).await;
    let outcome = Outcome::Shortfall(Shortfall::Unrevocable(vec!["Password/p".to_owned()]));
    let views = ("Stalled EmergencyIncomplete", "rotation stalled", true);
    let asks_for_removal =
        || site.world.api.get("rotations", "ns", NAME).unwrap().to_string().contains("remove the annotation");

    let emergency = site.send_emergency(&site.coverage(true));
    site.check(site.follow_status(false), (outcome.clone(), Problem), views).await;
    assert!(!site.record().is_at_rest());
    assert!(!asks_for_removal(), "that would withdraw the emergency");

    site.check(emergency, (outcome, Problem), views).await;
    site.pass(100).await;
    assert!(site.record().is_at_rest() && asks_for_removal());
}

#[tokio::test]
async fn a_holder_of_an_unrecorded_lease() {
    let site = Site::surveyed(leased("24h")).await;
    let mut coverage = site.coverage(true);
    coverage.unrevocable.push("Pod/old".to_owned());

    let outcome = Outcome::Shortfall(Shortfall::Unrecorded(coverage.unrevocable.clone()));
    let views = ("Stalled EmergencyIncomplete", "rotation stalled", true);
    site.check(site.send_emergency(&coverage), (outcome, Problem), views).await;
}

#[tokio::test]
async fn a_store_that_still_delivers_the_leaked_value() {
    let site = Site::surveyed(leased("24h")).await;
    site.read_from_store(&value(1));
    site.pass(100).await;

    let views = ("Stalled EmergencyIncomplete", "rotation stalled", true);
    site.check(
        site.send_emergency(&site.coverage(true)),
        (Outcome::Shortfall(Shortfall::StillDelivered), Problem),
        views,
    )
    .await;
}

#[tokio::test]
async fn an_emergency_for_the_value_of_a_store() {
    let site = Site::reading_store().await;
    site.annotate(PAUSED, "true".into());
    site.pass(10).await;
    let views = ("Stalled EmergencyIncomplete", "rotation stalled", true);
    let unchanged = Outcome::Shortfall(Shortfall::StillDelivered);
    site.check(site.send(&site.coverage(true), true), (unchanged, Problem), views).await;

    // Only an urgent restart goes past a workload that fails.
    site.outside().workloads[0].is_broken = true;
    site.world.remote.set("token", "the-second-token");
    site.pass(10).await;
    site.send(&site.coverage(true), false);
    site.pass(30).await;
    assert_eq!(site.outside().workloads[1].running.as_deref(), Some("the-second-token"));
    assert_eq!(site.record().history.last().unwrap().trigger, Trigger::Emergency);

    // The annotation of that emergency lets no later value pass the pause.
    site.world.remote.set("token", "the-third-token");
    site.annotate(FORCE_SYNC, "later".into());
    site.pass(30).await;
    assert_eq!(site.services.delivered().as_deref(), Some("the-second-token"));
}

/// Only the command knows which lease it has expected, so the other views show an ordinary emergency.
#[tokio::test]
async fn lease_unrecorded() {
    let site = Site::surveyed(leased("24h")).await;
    let mut coverage = site.coverage(true);
    coverage.unrecorded.push("a-state-that-the-operator-never-creates".to_owned());
    site.check(site.send_emergency(&coverage), (Outcome::LeaseUnrecorded, Problem), IN_PROGRESS).await;
}

#[tokio::test]
async fn a_rejected_login_is_stalled_after_the_rotation() {
    let site = Site::surveyed(leased("24h")).await;
    site.outcome(&mut site.send_rotation(true)).await;
    site.outside().leases[1].works = false;
    site.pass(1000).await;

    let views = ("Stalled LoginRejected", "rotation stalled", true);
    site.check(site.follow_status(false), (Outcome::Unfinished, Problem), views).await;
}

#[tokio::test]
async fn rejected_and_dropped() {
    let mut site = Site::surveyed(leased("24h")).await;
    site.operator.take().unwrap().kill().await;
    let request = site.send_rotation(true);
    let status = Follower::of_status(&site.object(), request.replaced_generation(), true);
    site.annotate(ROTATE, Json::Null);
    site.start().await;

    site.check(request, (Outcome::Rejected, Problem), ROTATED).await;
    site.check(status, (Outcome::Dropped, Problem), ROTATED).await;
}

#[tokio::test]
async fn no_earlier_value_unchanged_and_doubtful() {
    let site = Site::reading_store().await;
    site.check(site.follow_status(false), (Outcome::NoEarlierValue, Undetermined), ROTATED).await;
    site.check(site.send_rotation(true), (Outcome::Unchanged, Undetermined), ROTATED).await;
    assert_eq!(site.receipt(), "Unchanged");

    site.world.remote.set("host", "two.example");
    site.pass(10).await;
    site.check(site.send_rotation(true), (Outcome::Doubtful, Undetermined), ROTATED).await;
}

#[tokio::test]
async fn left() {
    let site = Site::surveyed(leased("24h")).await;
    site.annotate(RETIRE, Json::Null);
    site.pass(10).await;
    let mut status = site.follow_status(true);
    site.outcome(&mut status).await;

    site.annotate(FORCE_SYNC, "now".into());
    site.pass(300).await;
    site.check(status, (Outcome::Left, Success), ("", "", false)).await;
}

use std::time::Duration;

use coffer_runtime::clock::SystemClock;
use coffer_types::terminal::quote;

use super::coverage::require_namespaces;
use super::decide::{ActiveSite, Facts, Fence, Marker, PairState, Past, Response, Rotation, failover, pair};
use super::pairing::plan_flags;
use super::step::Step;
use super::{Entry, Procedure, Run, Stopped};
use crate::rotation::role::Role;
use crate::sync::promotion::Promotion;
use crate::sync::{Harm, Plan, Rules};

/// The history of a pair whose Standby has a checkpoint of this Active.
const ESTABLISHED: Past = Past {
    established: true,
    reversed: false,
    returning: false,
    promoted: false,
    pruning: false,
    rejected: false,
    copied_at: 7,
};
const LOST: ActiveSite<'_> = ActiveSite::Lost { response: Response::None, forced: false };

/// Asserts that the procedure continues with these steps, whose names are separated by spaces.
#[track_caller]
fn assert_steps(result: Result<Vec<Step>, Stopped>, expected: &str) {
    let name = |step: &Step| format!("{step:?}").split('(').next().unwrap_or_default().to_owned();
    assert_eq!(Vec::from_iter(result.expect("steps").iter().map(name)).join(" "), expected);
}

/// Asserts that the procedure stops with a cause or advice that contains `part`.
#[track_caller]
fn assert_stops<T: std::fmt::Debug>(result: Result<T, Stopped>, part: &str) {
    let error = result.expect_err("the procedure stops");
    assert!(format!("{error:?}").contains(part), "{error:?}");
}

/// A site without a marker or key rotation.
fn bare(uid: &str) -> Facts {
    Facts { uid: uid.to_owned(), ..Facts::default() }
}

/// A site on which all services of its role run.
fn running(uid: &str, role: Role) -> Facts {
    let lineage = Some(("g".to_owned(), "default".to_owned()));
    let is_standby = role == Role::Standby;
    let rotation = Rotation {
        lineage,
        paused: false,
        has_manager: true,
        has_agents: true,
        role: Some(role),
        settled: true,
    };
    let marker = is_standby.then(Marker::default);
    Facts { rotation: Some(rotation), marker, fenced: is_standby, replicating: is_standby, ..bare(uid) }
}

/// The steps of a planned failover that has not compared the sites yet.
fn planned(active: &Facts, standby: &Facts, past: Past) -> Result<Vec<Step>, Stopped> {
    failover(
        standby,
        &ActiveSite::Planned { active, past, compared: None, confirmed: false, lacks_jobs: false },
    )
}

/// The Active `a` and the Standby `b` of a working pair.
fn sites() -> (Facts, Facts) {
    (running("a", Role::Active), running("b", Role::Standby))
}

fn state(past: Past) -> PairState {
    PairState { past, ..PairState::default() }
}

#[test]
fn a_cluster_is_marked_only_with_a_proof() {
    const NEW: &str = "Mark Configure AwaitServices AwaitReplicator Verify Review FinishPairing";
    let active = running("a", Role::Active);
    let empty = PairState { empty: true, ..PairState::default() };
    let confirmed = |name: &str, past| PairState { confirmation: Some(name.to_owned()), ..state(past) };

    assert_steps(pair(&active, &bare("b"), &empty), NEW);
    assert_stops(pair(&active, &bare("a"), &empty), "two different clusters");
    assert_stops(pair(&active, &bare("b"), &PairState::default()), "--demote b@0");
    assert_steps(pair(&active, &bare("b"), &confirmed("b@0", Past::default())), NEW);
    assert_stops(pair(&active, &bare("b"), &confirmed("a@0", Past::default())), "data of its own");
    assert_stops(pair(&bare("b"), &active, &empty), "keys of its own");
    assert_stops(pair(&running("b", Role::Standby), &active, &empty), "Active is a Standby");

    let promoted = running("b", Role::Active);
    let past = Past { copied_at: 7, ..Past::default() };
    assert_stops(
        pair(&active, &promoted, &PairState { empty: true, ..confirmed("b@0", past) }),
        "has been promoted",
    );
    assert_steps(
        pair(&promoted, &active, &state(Past { reversed: true, ..Past::default() })),
        "Mark AwaitRole AwaitReplicator Verify Review FinishPairing",
    );
}

#[test]
fn two_standbys_are_rejected_with_advice_on_which_to_promote() {
    let (_, standby) = sites();
    assert_stops(pair(&running("a", Role::Standby), &standby, &state(ESTABLISHED)), "newer data");
    assert_stops(planned(&running("a", Role::Standby), &standby, ESTABLISHED), "newer data");
}

#[test]
fn only_an_unfinished_pairing_changes_settings() {
    let (active, mut standby) = sites();
    standby.rotation.as_mut().expect("set up").paused = true;
    assert_steps(pair(&active, &standby, &state(ESTABLISHED)), "Verify Review");
    assert_stops(
        pair(&active, &standby, &PairState { group: Some("h".into()), ..state(ESTABLISHED) }),
        "omit --group",
    );
    standby.marker = Some(Marker { pairing: Some("a".into()), ..Marker::default() });
    assert_steps(pair(&active, &standby, &state(ESTABLISHED)), "Resume Verify Review FinishPairing");
}

#[test]
fn a_planned_failover_continues_from_each_state() {
    const END: &str = "TakeOverKeys AwaitLifting Wake AwaitPromotion FinishFailover";
    let (mut active, mut standby) = sites();
    assert_stops(planned(&standby, &active, ESTABLISHED), "has no marker");
    assert_stops(planned(&active, &standby, Past::default()), "not a replica");

    assert_steps(
        planned(&active, &standby, ESTABLISHED),
        &format!("Pause Compare HandOver AwaitFence CompareAgain Announce AwaitLease Promote {END}"),
    );

    active.marker = Some(Marker { handover: Some(("c".into(), 5)), ..Marker::default() });
    assert_stops(planned(&active, &standby, ESTABLISHED), "both sites are Standby");
    active.marker = Some(Marker { handover: Some(("b".into(), 5)), ..Marker::default() });
    active.fenced = true;
    standby.replicating = false;
    standby.promotion = Some(Promotion::default());
    assert_steps(planned(&active, &standby, ESTABLISHED), &format!("CompareAgain Promote {END}"));

    standby.marker = None;
    assert_steps(planned(&active, &standby, ESTABLISHED), END);
    standby.promotion = Some(Promotion { finished: true, ..Promotion::default() });
    assert_steps(planned(&active, &standby, ESTABLISHED), "");
}

#[test]
fn an_active_that_responds_is_lost_only_by_force() {
    const STEPS: &str =
        "Announce AwaitLease Promote TakeOverKeys AwaitLifting Wake AwaitPromotion FinishFailover";
    let standby = running("b", Role::Standby);
    assert_steps(failover(&standby, &LOST), STEPS);
    assert_stops(
        failover(&standby, &ActiveSite::Lost { response: Response::AsActive, forced: false }),
        "the Active responds",
    );
    assert_steps(failover(&standby, &ActiveSite::Lost { response: Response::AsActive, forced: true }), STEPS);
    assert_stops(failover(&running("a", Role::Active), &LOST), "has no marker");
}

#[test]
fn no_handover_leaves_jobs_on_both_sites_or_on_none() {
    let (mut active, mut standby) = sites();
    active.fence = Fence::Unsupported;
    assert_stops(planned(&active, &standby, ESTABLISHED), "both sites would run CronJobs");

    standby.fenced = false;
    assert!(planned(&active, &standby, ESTABLISHED).is_ok());
    let active_site = ActiveSite::Planned {
        active: &active,
        past: ESTABLISHED,
        compared: None,
        confirmed: false,
        lacks_jobs: true,
    };
    assert_stops(failover(&standby, &active_site), "Jobs or CronJobs are not replicated");
}

#[test]
fn a_promotion_without_a_handover_is_withdrawn() {
    let (active, mut standby) = sites();
    standby.promotion = Some(Promotion::default());
    standby.replicating = false;
    assert_steps(pair(&active, &standby, &state(ESTABLISHED)), "Withdraw AwaitReplicator Verify Review");
    assert_steps(
        planned(&active, &standby, ESTABLISHED),
        "Withdraw Pause Compare HandOver AwaitFence CompareAgain Announce Promote \
         TakeOverKeys AwaitLifting Wake AwaitPromotion FinishFailover",
    );
}

#[test]
fn two_actives_are_no_success() {
    let active = running("a", Role::Active);
    let mut promoted = running("b", Role::Active);
    let lost = |response, forced| ActiveSite::Lost { response, forced };

    promoted.promotion = Some(Promotion::default());
    assert_stops(planned(&active, &promoted, Past::default()), "finish the promotion");
    assert_steps(failover(&promoted, &lost(Response::AsActive, true)), "TakeOverKeys Wake FinishFailover");

    promoted.promotion = Some(Promotion { finished: true, ..Promotion::default() });
    assert_stops(planned(&active, &promoted, Past::default()), "both sites are Active");
    assert_stops(failover(&promoted, &lost(Response::AsActive, false)), "both sites are Active");
    assert_steps(failover(&promoted, &lost(Response::Other, false)), "");
    assert_steps(failover(&promoted, &LOST), "");
}

#[test]
fn a_marker_does_not_give_up_the_copy_of_another_active() {
    let (rebuilt, mut standby) = sites();
    let past = Past { rejected: true, copied_at: 7, ..Past::default() };
    assert_stops(pair(&rebuilt, &standby, &state(past)), "--active-lost");

    standby.marker = Some(Marker { pairing: Some("lost".into()), ..Marker::default() });
    assert_stops(pair(&rebuilt, &standby, &state(past)), "--demote b@7");
    let confirmed = PairState { confirmation: Some("b@7".into()), ..state(past) };
    for state in [confirmed, state(Past { reversed: true, ..past })] {
        assert_steps(pair(&rebuilt, &standby, &state), "Mark AwaitReplicator Verify Review FinishPairing");
    }

    assert_steps(pair(&rebuilt, &standby, &state(Past::default())), "Mark Verify Review FinishPairing");
    standby.marker = Some(Marker { pairing: Some("a".into()), ..Marker::default() });
    assert_steps(pair(&rebuilt, &standby, &state(past)), "AwaitReplicator Verify Review FinishPairing");
}

#[test]
fn a_failback_prunes_until_the_pairing_is_finished() {
    let (active, mut standby) = sites();
    let past = Past { returning: true, ..ESTABLISHED };
    assert!(!past.is_failback(&active, &standby));
    standby.marker = Some(Marker { pairing: Some("a".into()), ..Marker::default() });
    assert!(past.is_failback(&active, &standby) && !ESTABLISHED.is_failback(&active, &standby));

    let mut plan = Plan {
        id: "1-a".to_owned(),
        source: String::new(),
        target: String::new(),
        new_source: None,
        swapped: false,
        stops: false,
        endangered: Default::default(),
        inherited: Vec::new(),
        no_longer_replicated: Vec::new(),
        last_flags: String::new(),
        rules_unknown: false,
    };

    assert_eq!(plan_flags(&plan, true), " --prune");
    plan.endangered.insert(Harm::Revert, vec!["key".to_owned()]);
    assert_eq!([true, false].map(|prune| plan_flags(&plan, prune)), [" --prune --approve 1-a", ""]);
}

#[test]
fn assumed_rules_must_cover_the_namespaces_of_the_replicator() {
    let default = Rules::builtin("/registry/");
    let wide = Rules::new("/registry/", std::iter::empty());
    assert_stops(require_namespaces(&default, wide.local_namespaces()), "--local-namespaces");
    assert!(require_namespaces(&wide, default.local_namespaces()).is_ok());
}

/// A procedure that always lists the same two steps, and fails at the second.
struct Stuck;

impl Procedure for Stuck {
    async fn steps(&mut self) -> Result<Vec<Step>, Stopped> {
        Ok(vec![Step::Wake, Step::AwaitPromotion])
    }

    async fn describe(&self, step: &Step) -> Result<Entry, Stopped> {
        Ok(step.entry())
    }

    async fn perform(&mut self, step: &Step) -> Result<Option<String>, Stopped> {
        if *step == Step::Wake { Ok(None) } else { Err(Stopped::refused("stuck", "")) }
    }

    fn warning(&self) -> Option<Entry> {
        Some(Entry { step: "warning".to_owned(), ..Entry::default() })
    }
}

#[tokio::test]
async fn a_run_passes_unrecorded_steps_and_warns_when_it_stops() {
    let clock = SystemClock::new();
    let mut shown = Vec::new();
    let mut show = |entry: &Entry| shown.push(entry.step.clone());
    let result = Run::new(&clock, Duration::from_secs(60), &mut show).drive(&mut Stuck).await;
    assert_stops(result, "stuck");
    assert_eq!(shown, [Step::Wake.to_string(), Step::AwaitPromotion.to_string(), "warning".to_owned()]);
}

#[test]
fn printed_words_stay_text() {
    assert_eq!(["a/b.yaml", "", "it's $(x)"].map(quote), ["a/b.yaml", "''", r#""it's "'$(x)'"#]);
}

#[test]
fn a_failback_resumes_a_former_active_that_follows_a_kms() {
    let (mut active, mut standby) = sites();
    for site in [&mut active, &mut standby] {
        site.rotation.as_mut().expect("set up").lineage = None;
    }
    standby.rotation.as_mut().expect("set up").paused = true;
    let shared_kms = PairState { unmanaged: true, ..state(ESTABLISHED) };
    assert_steps(pair(&active, &standby, &shared_kms), "Compare Review");

    standby.marker = Some(Marker { handover: Some(("a".to_owned(), 7)), ..Marker::default() });
    assert_steps(pair(&active, &standby, &shared_kms), "Mark Resume Compare Review RecordPairing");
}

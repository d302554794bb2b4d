use std::time::Duration;

use coffer_runtime::clock::SystemClock;

use super::coverage::require_namespaces;
use super::decide::{Departure, Facts, Fence, Marker, PairState, Past, Response, Rotation, failover, pair};
use super::pairing::plan_flags;
use super::quote;
use super::step::Step;
use super::{Entry, Procedure, Run, Stopped};
use crate::rotation::role::Role;
use crate::sync::promotion::Promotion;
use crate::sync::{Harm, Plan, Rules};

const ESTABLISHED: Past = Past {
    established: true,
    reversed: false,
    returning: false,
    promoted: false,
    pruning: false,
    rejected: false,
    copied_at: 7,
};
const LOST: Departure<'_> = Departure::Lost { response: Response::None, forced: false };

/// `expected` is the names of the steps, or `!` and a part of the refusal.
#[track_caller]
fn check(result: Result<Vec<Step>, Stopped>, expected: &str) {
    let name = |step: &Step| format!("{step:?}").split('(').next().unwrap_or_default().to_owned();
    match (result, expected.strip_prefix('!')) {
        (Err(error), Some(part)) => assert!(format!("{error:?}").contains(part), "{error:?}"),
        (result, _) => {
            assert_eq!(Vec::from_iter(result.expect("steps").iter().map(name)).join(" "), expected)
        }
    }
}

fn bare(uid: &str) -> Facts {
    Facts { uid: uid.to_owned(), ..Facts::default() }
}

fn running(uid: &str, role: Role) -> Facts {
    let (lineage, is_standby) = (Some(("g".to_owned(), "default".to_owned())), role == Role::Standby);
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

fn planned(active: &Facts, standby: &Facts, past: Past) -> Result<Vec<Step>, Stopped> {
    failover(
        standby,
        &Departure::Planned { active, past, compared: None, confirmed: false, lacks_jobs: false },
    )
}

fn sites() -> (Facts, Facts) {
    (running("a", Role::Active), running("b", Role::Standby))
}

fn state(past: Past) -> PairState {
    PairState { past, ..PairState::default() }
}

#[test]
fn a_cluster_is_marked_only_with_a_proof() {
    const NEW: &str = "Mark Configure AwaitServices AwaitReplicator Verify Review FinishPairing";
    let (active, empty) = (running("a", Role::Active), PairState { empty: true, ..PairState::default() });
    let confirmed = |name: &str, past| PairState { confirmation: Some(name.to_owned()), ..state(past) };
    check(pair(&active, &bare("b"), &empty), NEW);
    check(pair(&active, &bare("a"), &empty), "!two different clusters");
    check(pair(&active, &bare("b"), &PairState::default()), "!--demote b@0");
    check(pair(&active, &bare("b"), &confirmed("b@0", Past::default())), NEW);
    check(pair(&active, &bare("b"), &confirmed("a@0", Past::default())), "!data of its own");
    check(pair(&bare("b"), &active, &empty), "!keys of its own");
    check(pair(&running("b", Role::Standby), &active, &empty), "!Active is a Standby");

    let (promoted, past) = (running("b", Role::Active), Past { copied_at: 7, ..Past::default() });
    check(
        pair(&active, &promoted, &PairState { empty: true, ..confirmed("b@0", past) }),
        "!has been promoted",
    );
    check(
        pair(&promoted, &active, &state(Past { reversed: true, ..Past::default() })),
        "Mark AwaitRole AwaitReplicator Verify Review FinishPairing",
    );
}

#[test]
fn two_standbys_get_a_way_on() {
    let (_, standby) = sites();
    check(pair(&running("a", Role::Standby), &standby, &state(ESTABLISHED)), "!newer data");
    check(planned(&running("a", Role::Standby), &standby, ESTABLISHED), "!newer data");
}

#[test]
fn only_an_unfinished_pairing_changes_settings() {
    let (active, mut standby) = (running("a", Role::Active), running("b", Role::Standby));
    standby.rotation.as_mut().expect("set up").paused = true;
    check(pair(&active, &standby, &state(ESTABLISHED)), "Verify Review");
    check(
        pair(&active, &standby, &PairState { group: Some("h".into()), ..state(ESTABLISHED) }),
        "!omit --group",
    );
    standby.marker = Some(Marker { pairing: Some("a".into()), ..Marker::default() });
    check(pair(&active, &standby, &state(ESTABLISHED)), "Resume Verify Review FinishPairing");
}

#[test]
fn a_planned_failover_continues_from_each_state() {
    const END: &str = "TakeOverKeys AwaitLifting Wake AwaitPromotion FinishFailover";
    let (mut active, mut standby) = (running("a", Role::Active), running("b", Role::Standby));
    check(planned(&standby, &active, ESTABLISHED), "!has no marker");
    check(planned(&active, &standby, Past::default()), "!not a replica");
    check(
        planned(&active, &standby, ESTABLISHED),
        &format!("Pause Compare HandOver AwaitFence CompareAgain Announce AwaitLease Promote {END}"),
    );
    active.marker = Some(Marker { handover: Some(("c".into(), 5)), ..Marker::default() });
    check(planned(&active, &standby, ESTABLISHED), "!both sites are Standby");
    active.marker = Some(Marker { handover: Some(("b".into(), 5)), ..Marker::default() });
    (active.fenced, standby.replicating, standby.promotion) = (true, false, Some(Promotion::default()));
    check(planned(&active, &standby, ESTABLISHED), &format!("CompareAgain Promote {END}"));
    standby.marker = None;
    check(planned(&active, &standby, ESTABLISHED), END);
    standby.promotion = Some(Promotion { finished: true, ..Promotion::default() });
    check(planned(&active, &standby, ESTABLISHED), "");
}

#[test]
fn an_active_that_responds_is_lost_only_by_force() {
    const STEPS: &str =
        "Announce AwaitLease Promote TakeOverKeys AwaitLifting Wake AwaitPromotion FinishFailover";
    let standby = running("b", Role::Standby);
    check(failover(&standby, &LOST), STEPS);
    check(
        failover(&standby, &Departure::Lost { response: Response::AsActive, forced: false }),
        "!the Active responds",
    );
    check(failover(&standby, &Departure::Lost { response: Response::AsActive, forced: true }), STEPS);
    check(failover(&running("a", Role::Active), &LOST), "!has no marker");
}

#[test]
fn no_handover_leaves_jobs_on_both_sites_or_on_none() {
    let (mut active, mut standby) = sites();
    active.fence = Fence::Unsupported;
    check(planned(&active, &standby, ESTABLISHED), "!both sites would run CronJobs");
    standby.fenced = false;
    assert!(planned(&active, &standby, ESTABLISHED).is_ok());
    let (active, past) = (&active, ESTABLISHED);
    let departure = Departure::Planned { active, past, compared: None, confirmed: false, lacks_jobs: true };
    check(failover(&standby, &departure), "!Jobs or CronJobs are not replicated");
}

#[test]
fn a_promotion_without_a_handover_is_withdrawn() {
    let (active, mut standby) = sites();
    (standby.promotion, standby.replicating) = (Some(Promotion::default()), false);
    check(pair(&active, &standby, &state(ESTABLISHED)), "Withdraw AwaitReplicator Verify Review");
    check(
        planned(&active, &standby, ESTABLISHED),
        "Withdraw Pause Compare HandOver AwaitFence CompareAgain Announce Promote \
         TakeOverKeys AwaitLifting Wake AwaitPromotion FinishFailover",
    );
}

#[test]
fn two_actives_are_no_success() {
    let (active, mut promoted) = (running("a", Role::Active), running("b", Role::Active));
    let lost = |response, forced| Departure::Lost { response, forced };
    promoted.promotion = Some(Promotion::default());
    check(planned(&active, &promoted, Past::default()), "!finish the promotion");
    check(failover(&promoted, &lost(Response::AsActive, true)), "TakeOverKeys Wake FinishFailover");
    promoted.promotion = Some(Promotion { finished: true, ..Promotion::default() });
    check(planned(&active, &promoted, Past::default()), "!both sites are Active");
    check(failover(&promoted, &lost(Response::AsActive, false)), "!both sites are Active");
    check(failover(&promoted, &lost(Response::Other, false)), "");
    check(failover(&promoted, &LOST), "");
}

#[test]
fn a_marker_does_not_give_up_the_copy_of_another_active() {
    let (rebuilt, mut standby) = sites();
    let past = Past { rejected: true, copied_at: 7, ..Past::default() };
    check(pair(&rebuilt, &standby, &state(past)), "!--active-lost");
    standby.marker = Some(Marker { pairing: Some("lost".into()), ..Marker::default() });
    check(pair(&rebuilt, &standby, &state(past)), "!--demote b@7");
    let confirmed = PairState { confirmation: Some("b@7".into()), ..state(past) };
    for state in [confirmed, state(Past { reversed: true, ..past })] {
        check(pair(&rebuilt, &standby, &state), "Mark AwaitReplicator Verify Review FinishPairing");
    }
    check(pair(&rebuilt, &standby, &state(Past::default())), "Mark Verify Review FinishPairing");
    standby.marker = Some(Marker { pairing: Some("a".into()), ..Marker::default() });
    check(pair(&rebuilt, &standby, &state(past)), "AwaitReplicator Verify Review FinishPairing");
}

#[test]
fn a_failback_prunes_until_the_pairing_is_finished() {
    let ((active, mut standby), past) = (sites(), Past { returning: true, ..ESTABLISHED });
    assert!(!past.is_failback(&active, &standby));
    standby.marker = Some(Marker { pairing: Some("a".into()), ..Marker::default() });
    assert!(past.is_failback(&active, &standby) && !ESTABLISHED.is_failback(&active, &standby));

    let (source, target, new_source, swapped, stops, endangered, inherited, rules_unknown) =
        Default::default();
    let id = "1-a".to_owned();
    let mut plan = Plan {
        id,
        source,
        target,
        new_source,
        swapped,
        stops,
        endangered,
        inherited,
        no_longer_replicated: Vec::new(),
        last_flags: String::new(),
        rules_unknown,
    };
    assert_eq!(plan_flags(&plan, true), " --prune");
    plan.endangered.insert(Harm::Revert, vec!["key".to_owned()]);
    assert_eq!([true, false].map(|prune| plan_flags(&plan, prune)), [" --prune --approve 1-a", ""]);
}

#[test]
fn assumed_rules_must_cover_the_namespaces_of_the_replicator() {
    let (default, wide) = (Rules::builtin("/registry/"), Rules::new("/registry/", std::iter::empty()));
    check(require_namespaces(&default, wide.local_namespaces()).map(|()| Vec::new()), "!--local-namespaces");
    assert!(require_namespaces(&wide, default.local_namespaces()).is_ok());
}

/// Always lists the same steps, and fails at the last.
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
    let (clock, mut shown) = (SystemClock::new(), Vec::new());
    let mut show = |entry: &Entry| shown.push(entry.step.clone());
    let result = Run::new(&clock, Duration::from_secs(60), &mut show).follow(&mut Stuck).await;
    check(result.map(|()| Vec::new()), "!stuck");
    assert_eq!(shown, [Step::Wake.to_string(), Step::AwaitPromotion.to_string(), "warning".to_owned()]);
}

#[test]
fn printed_words_stay_text() {
    assert_eq!(["a/b.yaml", "", "it's $(x)"].map(quote), ["a/b.yaml", "''", r"'it'\''s $(x)'"]);
}

#[test]
fn a_failback_resumes_a_former_active_that_follows_a_kms() {
    let (mut active, mut standby) = sites();
    for site in [&mut active, &mut standby] {
        site.rotation.as_mut().expect("set up").lineage = None;
    }
    standby.rotation.as_mut().expect("set up").paused = true;
    let shared_kms = PairState { unmanaged: true, ..state(ESTABLISHED) };
    check(pair(&active, &standby, &shared_kms), "Compare Review");

    standby.marker = Some(Marker { handover: Some(("a".to_owned(), 7)), ..Marker::default() });
    check(pair(&active, &standby, &shared_kms), "Mark Resume Compare Review RecordPairing");
}

use super::Stopped;
use super::decide::{Departure, Facts, Marker, PairState, Past, Rotation, failover, pair};
use super::site::quote;
use super::step::Step;
use crate::rotation::role::Role;
use crate::sync::promotion::Promotion;

const ESTABLISHED: Past = Past { established: true, reversed: false, copied_at: 7 };
const LOST: Departure<'_> = Departure::Lost { responds: false, forced: false };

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

fn state(past: Past) -> PairState {
    PairState { past, ..PairState::default() }
}

#[test]
fn a_cluster_is_marked_only_with_a_proof() {
    const NEW: &str = "Mark Configure AwaitServices AwaitReplicator Verify FinishPairing";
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
        "Mark AwaitRole AwaitReplicator Verify FinishPairing",
    );
}

#[test]
fn only_an_unfinished_pairing_changes_settings() {
    let (active, mut standby) = (running("a", Role::Active), running("b", Role::Standby));
    standby.rotation.as_mut().expect("set up").paused = true;
    check(pair(&active, &standby, &state(ESTABLISHED)), "Verify");
    check(
        pair(&active, &standby, &PairState { group: Some("h".into()), ..state(ESTABLISHED) }),
        "!omit --group",
    );
    standby.marker = Some(Marker { pairing: true, ..Marker::default() });
    check(pair(&active, &standby, &state(ESTABLISHED)), "Resume Verify FinishPairing");
    standby.promotion = Some(Promotion::default());
    check(pair(&active, &standby, &state(ESTABLISHED)), "!has begun");
}

#[test]
fn a_planned_failover_continues_from_each_state() {
    const END: &str = "AwaitPromotion AwaitLifting FinishFailover";
    let planned = |active: &Facts, standby: &Facts, past| {
        failover(standby, &Departure::Planned { active, past, compared: None, confirmed: false })
    };
    let (mut active, mut standby) = (running("a", Role::Active), running("b", Role::Standby));
    check(planned(&standby, &active, ESTABLISHED), "!has no marker");
    check(planned(&active, &standby, Past::default()), "!not a replica");
    check(
        planned(&active, &standby, ESTABLISHED),
        &format!("Pause Compare HandOver AwaitFence CompareAgain Announce AwaitLease Promote {END}"),
    );
    active.marker = Some(Marker { handover: Some(("c".into(), 5)), ..Marker::default() });
    check(planned(&active, &standby, ESTABLISHED), "!Active is a Standby");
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
    const STEPS: &str = "Announce AwaitLease Promote AwaitPromotion AwaitLifting FinishFailover";
    let standby = running("b", Role::Standby);
    check(failover(&standby, &LOST), STEPS);
    check(failover(&standby, &Departure::Lost { responds: true, forced: false }), "!the Active responds");
    check(failover(&standby, &Departure::Lost { responds: true, forced: true }), STEPS);
    check(failover(&running("a", Role::Active), &LOST), "!has no marker");
}

#[test]
fn printed_words_stay_text() {
    assert_eq!(["a/b.yaml", "", "it's $(x)"].map(quote), ["a/b.yaml", "''", r"'it'\''s $(x)'"]);
}

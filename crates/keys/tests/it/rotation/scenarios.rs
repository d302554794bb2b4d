//! Chosen sequences of events. Every round also checks that all values stay readable.

use std::time::Duration;

use coffer_keys::rotation::layout::KeyId;
use coffer_keys::rotation::machine::{Approval, Guard, Machine, Request, Strategy, Wait};
use coffer_keys::rotation::role::Role;

use super::pair::Pair;
use super::site::Site;

const DAY: i64 = 24 * 3600;

fn timed(seconds: u64) -> Approval {
    Approval::Timed(Duration::from_secs(seconds))
}

/// Runs for ten minutes. Returns the last reason for waiting.
pub(super) fn run(site: &mut Site) -> String {
    let waits: Vec<Wait> = (0..60).filter_map(|_| site.round().expect("safety")).collect();
    match waits.last().expect("a pause") {
        Wait::Blocked(problem) => problem.reason.to_owned(),
        other => format!("{other:?}"),
    }
}

/// Submits `request`, if any, and runs for ten minutes. Asserts the manager's last reason for waiting, and the
/// keys that the first server has loaded for Secrets, the write key first.
#[track_caller]
pub(super) fn assert_outcome(site: &mut Site, request: Option<Request>, wait: &str, key_order: &str) {
    request.into_iter().for_each(|request| site.request(request));
    assert_eq!((run(site).as_str(), site.key_order().as_str()), (wait, key_order));
}

/// A site with random keys that has not rotated yet.
fn fresh() -> Site {
    Site::new("east", Role::Active, Strategy::Random)
}

/// A site that has finished its first rotation.
pub(super) fn installed(strategy: Strategy) -> Site {
    let mut site = Site::new("east", Role::Active, strategy);
    assert_outcome(&mut site, Some(Request::Emergency), "Idle", "key_1 aescbc/key1");
    site
}

/// A pair that has finished its first rotation.
fn paired(approval: Approval) -> Pair {
    let mut pair = Pair::new(approval);
    pair.converge().expect("the first rotation");
    pair
}

#[test]
fn a_frozen_node_prevents_promotion() {
    for strategy in [Strategy::Random, Strategy::Deterministic(timed(1))] {
        let mut site = installed(strategy);
        site.servers[1].frozen = true;
        assert_outcome(&mut site, Some(Request::Rotate), "Nodes", "key_1 key_2 aescbc/key1");

        site.servers[1].frozen = false;
        assert_outcome(&mut site, None, "Idle", "key_2 key_1 aescbc/key1");
    }
}

#[test]
fn a_crash_after_any_step_ends_in_the_same_state() {
    for steps in 0..55 {
        let mut single = fresh();
        let mut pair = Pair::new(timed(20));
        for _ in 0..steps {
            single.round().and(pair.round()).expect("safety");
        }

        [&mut single, &mut pair.active, &mut pair.other].into_iter().for_each(Site::crash_manager);
        pair.converge().expect("convergence");
        for site in [&mut single, &mut pair.active, &mut pair.other] {
            assert_outcome(site, None, "Idle", "key_1 aescbc/key1");
            assert_eq!(site.secrets.len(), 1, "after {steps} steps");
        }
    }
}

#[test]
fn the_ninth_rotation_prunes_the_oldest_key_only_if_it_is_unused() {
    const NEWEST_EIGHT: &str = "key_9 key_8 key_7 key_6 key_5 key_4 key_3 key_2";
    let mut site = installed(Strategy::Random);
    let leftover = site.store[0].clone();
    for _ in 2..=8 {
        site.request(Request::Rotate);
        run(&mut site);
    }
    assert_outcome(&mut site.clone(), Some(Request::Rotate), "Idle", NEWEST_EIGHT);

    site.store[0] = leftover;
    site.denied = Some(0);
    assert_outcome(&mut site, Some(Request::Rotate), "MigrationFailed", &format!("{NEWEST_EIGHT} key_1"));

    site.denied = None;
    run(&mut site);
    assert_outcome(&mut site, None, "Idle", NEWEST_EIGHT);
    assert_eq!(site.secrets.len(), 8);
}

#[test]
fn a_failed_migration_blocks_all_but_emergency_rotations() {
    let mut site = installed(Strategy::Random);
    site.denied = Some(0);
    assert_outcome(&mut site, Some(Request::Rotate), "MigrationFailed", "key_2 key_1 aescbc/key1");

    site.wall_offset = 30 * DAY;
    assert_outcome(&mut site, Some(Request::Rotate), "MigrationFailed", "key_2 key_1 aescbc/key1");
    assert_outcome(&mut site, Some(Request::Emergency), "MigrationFailed", "key_3 key_2 key_1 aescbc/key1");
}

#[test]
fn only_timed_approval_outruns_a_slow_standby() {
    for (approval, key_order, outruns) in
        [(timed(30), "key_2 key_1 aescbc/key1", true), (Approval::Ready, "key_1 key_2 aescbc/key1", false)]
    {
        let mut pair = paired(approval);
        pair.held = 0;
        pair.other.servers[0].frozen = true;
        pair.active.request(Request::Rotate);
        (0..60).for_each(|_| assert_eq!(pair.round(), Ok(false)));
        assert_eq!(pair.active.key_order(), key_order);

        pair.other.servers[0].frozen = false;
        pair.converge().expect("convergence");
        assert_eq!(0 < pair.held, outruns);
        let preparation_millis = pair.active.state.preparation_millis.expect("a measurement");
        assert!((540_000..660_000).contains(&preparation_millis));

        // The measurement does not outlast a change of role.
        pair.split();
        pair.join(true);
        pair.other.step();
        pair.other.step();
        assert_eq!(pair.other.state.preparation_millis, None);
    }
}

#[test]
fn ready_approval_rejects_a_key_with_another_check_value() {
    let mut site = installed(Strategy::Deterministic(Approval::Ready));
    assert_outcome(&mut site, Some(Request::Rotate), "Approval", "key_1 key_2 aescbc/key1");

    let mut standby = site.keyring();
    standby.keys[1].check_value = "another root".into();
    site.peer = Some(standby);
    assert_outcome(&mut site, None, "Approval", "key_1 key_2 aescbc/key1");

    site.peer = Some(site.keyring());
    assert_outcome(&mut site, None, "Idle", "key_2 key_1 aescbc/key1");
}

#[test]
fn a_clock_jump_does_not_change_the_approval_delay() {
    let mut site = installed(Strategy::Deterministic(timed(1400)));
    assert_outcome(&mut site, Some(Request::Rotate), "Approval", "key_1 key_2 aescbc/key1");

    site.wall_offset = DAY;
    assert_outcome(&mut site, None, "Approval", "key_1 key_2 aescbc/key1");

    site.wall_offset = -DAY;
    assert_outcome(&mut site, None, "Idle", "key_2 key_1 aescbc/key1");
}

#[test]
fn requests_join_replace_or_cancel_a_pending_rotation() {
    let mut site = installed(Strategy::Deterministic(Approval::Manual));
    assert_outcome(&mut site, Some(Request::Rotate), "Approval", "key_1 key_2 aescbc/key1");
    assert_outcome(&mut site, Some(Request::Rotate), "Approval", "key_1 key_2 aescbc/key1");
    assert_outcome(&mut site.clone(), Some(Request::Emergency), "Idle", "key_3 key_2 key_1 aescbc/key1");
    assert_outcome(&mut site.clone(), Some(Request::Rollback(1)), "Idle", "key_1 key_2 aescbc/key1");
    assert_outcome(&mut site, Some(Request::Rollback(7)), "Approval", "key_1 key_2 aescbc/key1");
    assert_eq!(site.state.rejection.as_deref(), Some("key_7 is not loaded on every node"));
}

#[test]
fn a_rotation_follows_a_pending_rollback_instead_of_joining_it() {
    let mut site = installed(Strategy::Random);
    assert_outcome(&mut site, Some(Request::Rotate), "Idle", "key_2 key_1 aescbc/key1");
    // The rollback goes first to an earlier key, and then forward to a key that has written before.
    for revision in [1, 2] {
        let mut blocked = site.clone();
        blocked.restart(1, false);
        blocked.request(Request::Rollback(revision));
        run(&mut blocked);
        assert!(blocked.state.target.is_some());

        blocked.request(Request::Rotate);
        run(&mut blocked);
        blocked.restart(1, true);
        assert_eq!((run(&mut blocked).as_str(), blocked.state.revision), ("Idle", 3));
        assert_outcome(&mut site, Some(Request::Rollback(1)), "Idle", "key_1 key_2 aescbc/key1");
    }
}

#[test]
fn a_cancelled_rotation_postpones_the_next_only_if_that_is_due() {
    let mut site = installed(Strategy::Deterministic(Approval::Manual));
    let rotated_at = site.state.rotated_at;
    assert_outcome(&mut site, Some(Request::Rotate), "Approval", "key_1 key_2 aescbc/key1");
    assert_outcome(&mut site, Some(Request::Rollback(1)), "Idle", "key_1 key_2 aescbc/key1");
    assert_eq!(site.state.rotated_at, rotated_at);

    site.wall_offset = 8 * DAY;
    assert_eq!(run(&mut site), "Approval");
    site.request(Request::Rollback(1));
    assert_eq!(run(&mut site), "Idle");
}

#[test]
fn a_request_outlasts_a_pause() {
    let mut site = installed(Strategy::Random);
    site.policy.paused = true;
    assert_outcome(&mut site, Some(Request::Rotate), "Paused", "key_1 aescbc/key1");

    site.policy.paused = false;
    assert_outcome(&mut site, None, "Idle", "key_2 key_1 aescbc/key1");
}

#[test]
fn weeks_of_pause_cause_one_rotation() {
    let mut site = installed(Strategy::Random);
    site.policy.paused = true;
    site.wall_offset = 50 * DAY;
    assert_outcome(&mut site, None, "Paused", "key_1 aescbc/key1");

    site.policy.paused = false;
    assert_outcome(&mut site, None, "Idle", "key_2 key_1 aescbc/key1");
}

#[test]
fn a_standby_follows_a_rollback_of_the_active_but_not_a_restore() {
    let mut pair = paired(timed(0));
    let backup = pair.active.clone();
    pair.active.request(Request::Emergency);
    pair.converge().expect("the rotation");

    let mut rolled_back = Pair::new(timed(0));
    rolled_back.active = pair.active.clone();
    rolled_back.other = pair.other.clone();
    rolled_back.active.request(Request::Rollback(1));
    rolled_back.converge().expect("the rollback");
    assert_eq!(rolled_back.other.state.revision, 1);

    // The replicator copies nothing more, but it still passes the Active's keys on.
    pair.active.restore(&backup);
    pair.active.policy.strategy = Strategy::Deterministic(Approval::Manual);
    for _ in 0..60 {
        pair.other.peer = Some(pair.active.keyring());
        pair.other.round().and(pair.active.round()).expect("safety");
        assert_eq!(pair.other.state.revision, 2);
    }
}

#[test]
fn two_actives_with_one_revision_keep_both_keys_after_joining() {
    let mut pair = paired(timed(0));
    pair.split();
    for site in [&mut pair.active, &mut pair.other] {
        assert_outcome(site, Some(Request::Rotate), "Idle", "key_2 key_1 aescbc/key1");
    }
    assert_ne!(pair.active.store[0].key, pair.other.store[0].key);

    pair.join(true);
    pair.converge().expect("convergence");
    assert_eq!(pair.other.key_order(), "key_2 key_2 key_1 aescbc/key1");
}

#[test]
fn a_former_standby_waits_for_the_replicator_and_holds_its_schedule() {
    let mut pair = paired(timed(0));
    pair.split();
    let site = &mut pair.other;
    site.replicating = true;
    site.wall_offset = 10 * DAY;
    assert_outcome(&mut site.clone(), Some(Request::Emergency), "RoleAmbiguous", "key_1 aescbc/key1");

    site.replicating = false;
    assert_outcome(site, None, "Idle", "key_1 aescbc/key1");

    site.wall_offset += DAY;
    assert_outcome(site, None, "Idle", "key_2 key_1 aescbc/key1");
}

#[test]
fn files_that_differ_or_use_a_kms_are_not_touched() {
    let kms = KeyId { prefix: "k8s:enc:kms:v2:vault:".into(), ..KeyId::default() };
    for (servers, reason) in [(1, "ConfigurationsDiffer"), (2, "KMSInUse")] {
        let mut site = fresh();
        site.servers
            .iter_mut()
            .take(servers)
            .for_each(|server| server.file.rules[0].keys.insert(0, kms.clone()));
        assert_eq!((run(&mut site).as_str(), site.state.plan.generation), (reason, 0));
    }
}

#[test]
fn nothing_is_pruned_without_an_audit() {
    let mut site = fresh();
    site.guard = Guard::new(Machine::new(false, Duration::ZERO));
    site.policy.keep = 1;
    assert_outcome(&mut site, None, "Idle", "key_1 aescbc/key1");
}

#[test]
fn turning_encryption_off_rewrites_every_object() {
    let mut site = installed(Strategy::Random);
    site.policy.strategy = Strategy::Plaintext;
    site.policy.lineage = "identity".into();
    assert_outcome(&mut site, None, "Idle", "identity key_1 aescbc/key1");
    assert!(site.store.iter().all(|value| value.key.is_identity()));
}

#[test]
fn a_clock_that_was_a_year_ahead_does_not_postpone_the_next_rotation() {
    let mut site = installed(Strategy::Random);
    site.wall_offset = 365 * DAY;
    assert_outcome(&mut site, None, "Idle", "key_2 key_1 aescbc/key1");

    site.wall_offset = 0;
    assert_outcome(&mut site, None, "Idle", "key_2 key_1 aescbc/key1");
    site.wall_offset = 7 * DAY;
    assert_outcome(&mut site, None, "Idle", "key_3 key_2 key_1 aescbc/key1");
}

#[test]
fn a_pruned_key_returns_within_a_minute_while_lists_are_throttled_for_ten() {
    let mut site = fresh();
    site.policy.keep = 1;
    let old_value = site.store[0].clone();
    assert_outcome(&mut site, None, "Idle", "key_1");

    site.store[0] = old_value;
    site.damaged = true;
    site.throttle_for_ten_minutes();
    site.crash_manager();
    for _ in 0..6 {
        site.round().expect("safety");
    }
    assert_eq!(site.unreadable(), None);

    while !site.lists_secrets() {
        assert_ne!(site.step(), Some(Wait::Idle), "healthy while lists fail");
        site.round().expect("safety");
    }
    assert_outcome(&mut site, None, "Idle", "key_1");
}

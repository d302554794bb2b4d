//! Seeded runs with crashes, partitions, throttled lists, clock jumps, failovers, replaced nodes and restores.
//!
//! `COFFER_SEEDS` sets the number of runs, and `COFFER_SEED` the first seed.

use std::time::Duration;

use coffer_keys::rotation::machine::{Approval, Request, Strategy, Wait};
use coffer_sim::SeededRandom;

use super::pair::Pair;
use super::server::File;
use super::site::{LONGEST_WRITE, Mistake, OBJECTS, Site};

const EVENTS: usize = 600;

#[test]
fn a_rotation_resumes_replication_after_a_restore_has_reused_a_revision() {
    for seed in [1151, 1779, 2341, 2863, 3749, 4779] {
        assert_eq!(simulate(seed, None).err(), None, "seed {seed}");
    }
}

#[test]
fn a_lost_key_returns_although_another_key_has_its_name() {
    assert_eq!(simulate(1923, None).err(), None);
}

#[test]
fn a_standby_without_a_plan_repairs_itself() {
    assert_eq!(simulate(9085, None).err(), None);
}

#[test]
fn a_standby_does_not_keep_pruning_the_write_key_of_one_node() {
    assert_eq!(simulate(7207, None).err(), None);
}

#[test]
fn a_rotation_whose_bundle_was_lost_before_its_first_use_creates_another() {
    assert_eq!(simulate(5597, None).err(), None);
}

#[expect(clippy::print_stderr, reason = "the conformance task shows these figures")]
fn report(line: &str) {
    eprintln!("{line}");
}

/// Runs one pair through random events, then ends all faults. The error describes a violated property.
fn simulate(seed: u64, mistake: Option<Mistake>) -> Result<Pair, String> {
    let random = SeededRandom::new(seed);
    let timed = Approval::Timed(Duration::from_secs(random.below(20)));
    let mut pair = Pair::new([timed, timed, Approval::Ready, Approval::Manual][pick(&random, 4)]);
    // Some runs have two unrelated clusters with random keys instead of a pair.
    let paired = !random.one_in(5);
    if !paired {
        pair.split();
    }

    // Half of the runs have operations that can make values unreadable for a while.
    let has_operations = seed % 2 == 1;
    let mut backups: Vec<Site> = Vec::new();
    for site in [&mut pair.active, &mut pair.other] {
        site.before_1_34 = random.one_in(4);
        site.mistake = mistake;
        site.policy.keep = 1 + pick(&random, 3);
        site.policy.resources.truncate(1 + pick(&random, 4));
        if !seed.is_multiple_of(3) {
            site.recipients = vec!["administrator".into()];
            site.escrow_copy = (!paired && seed % 3 == 2).then(String::new);
        }
        if !paired {
            site.policy.strategy = Strategy::Random;
        }
        if mistake == Some(Mistake::NoPruneDelay) {
            site.policy.prune_delay = Duration::ZERO;
        }
    }

    for _ in 0..EVENTS {
        pair.active.advance_clock(1);
        pair.other.advance_clock(1);
        match random.below(200) {
            0..100 => routine_event(&mut pair.active, &random)?,
            100..174 => routine_event(&mut pair.other, &random)?,
            174..194 => pair.replicate(pick(&random, 12), random.one_in(2)),
            194..198 => pair.partitioned = random.one_in(3),
            198 => pair.copy_again(),
            _ if paired && pair.is_split() => pair.join(random.one_in(2)),
            _ => pair.split(),
        }

        if has_operations {
            risky_operation(&mut pair, &mut backups, &random);
        }
        if (15..18).contains(&(seed % 20)) {
            let site = if random.one_in(2) { &mut pair.active } else { &mut pair.other };
            disturb_lists_or_clock(site, &random);
        }
        // In some runs, slow writes under the old key follow each promotion.
        if seed.is_multiple_of(4) && pair.active.state.unmigrated {
            pair.active.write(0, pick(&random, OBJECTS), LONGEST_WRITE);
        }

        for site in [&pair.active, &pair.other] {
            if site.unreadable().is_some() && random.one_in(4) {
                site.check_status()?;
            }
        }
        pair.active.check()?;
        pair.other.check()?;
    }

    end_faults_and_converge(&mut pair, paired, random.one_in(2))?;

    for site in [&pair.active, &pair.other] {
        let ahead = site.state.rotated_at.map_or(0, |at| at.duration_since(site.now()).as_secs());
        if 300 < ahead {
            return Err(format!("postponed: the last rotation on {} is {ahead}s in the future", site.name));
        }
    }
    Ok(pair)
}

/// Throttles the lists, sets the clock a year ahead, or corrects it.
fn disturb_lists_or_clock(site: &mut Site, random: &SeededRandom) {
    match random.below(200) {
        0 => site.throttle_for_ten_minutes(),
        1 => site.wall_offset = 365 * 24 * 3600,
        2 => site.wall_offset = 0,
        _ => {}
    }
}

/// Sometimes takes a backup, adds or reimages a node, restarts servers, or restores etcd.
fn risky_operation(pair: &mut Pair, backups: &mut Vec<Site>, random: &SeededRandom) {
    let site = if random.one_in(2) { &mut pair.active } else { &mut pair.other };
    // Operations are most dangerous just before a promotion and during a removal.
    let is_critical = site.state.target.as_ref().is_some_and(|target| target.prepared)
        || site
            .servers
            .iter()
            .any(|server| server.file.keys().any(|key| site.state.plan.remove.contains(key)));
    if site.state.plan.write.is_none() || !random.one_in(if is_critical { 3 } else { 20 }) {
        return;
    }

    let own: Vec<&Site> = backups.iter().filter(|backup| backup.name == site.name).collect();
    let backup = own.get(pick(random, own.len().max(1))).copied();
    let server = pick(random, site.servers.len());
    match (random.below(12), backup) {
        (0, _) if site.servers.len() < 3 => {
            let image = backup.filter(|_| random.one_in(2));
            site.join(image.map_or_else(File::original, |image| image.servers[0].file.clone()));
            site.servers[2].frozen = random.one_in(2);
        }
        (1..3, Some(backup)) => {
            site.reimage(server, &backup.servers[0]);
            site.servers[server].frozen = random.one_in(2);
        }
        (3, _) => site.restart(server, false),
        (4..7, _) => (0..site.servers.len()).for_each(|server| site.restart(server, true)),
        (7, Some(backup)) => {
            site.restore(backup);
            if random.one_in(2) {
                site.crash_manager();
            }
            pair.copy_again();
        }
        _ => return backups.push(site.clone()),
    }

    // Replication carries the consequences to the other site.
    pair.active.damaged = true;
    pair.other.damaged = true;
}

/// Lets one part of a site act, or applies a request or a fault that must never make a value unreadable.
fn routine_event(site: &mut Site, random: &SeededRandom) -> Result<(), String> {
    let server = pick(random, site.servers.len());
    let object = pick(random, OBJECTS);
    match random.below(100) {
        0..25 => {
            while site.step().is_none() && !random.one_in(8) {
                site.check()?;
            }
        }
        25..55 => site.deploy(server),
        55..63 => site.run_agent(server),
        63..66 => site.reload(server),
        66..78 => site.write(server, object, random.below(2) * random.below(LONGEST_WRITE + 1)),
        78..80 => site.request(Request::Rotate),
        80 => site.request(Request::Emergency),
        81 => site.request(Request::Rollback(site.state.revision.saturating_sub(random.below(3)))),
        82..85 => site.bundles.iter_mut().for_each(|bundle| bundle.approved = true),
        85 => site.crash_manager(),
        86 => site.servers[server].crash_agent(),
        87..90 => site.servers[server].frozen = random.one_in(6),
        90 => site.servers[server].stuck = random.one_in(3),
        91..94 => site.denied = random.one_in(5).then_some(object),
        94..97 => site.policy.paused = random.one_in(8),
        97 => site.wall_offset += (random.below(21).cast_signed() - 10) * 24 * 3600,
        98 => site.policy.resources = vec!["secrets".into(), "configmaps".into()],
        _ => site.advance_clock(100),
    }
    Ok(())
}

/// Ends every fault, and requires that all work finishes.
fn end_faults_and_converge(pair: &mut Pair, paired: bool, swap: bool) -> Result<(), String> {
    pair.partitioned = false;
    for site in [&mut pair.active, &mut pair.other] {
        site.denied = None;
        site.policy.paused = false;
        site.throttled_until = 0;
        for server in &mut site.servers {
            server.frozen = false;
            server.stuck = false;
        }

        for index in 0..site.servers.len() {
            if site.servers[index].loaded.is_none() {
                site.restart(index, true);
            }
        }
        site.advance_clock(LONGEST_WRITE);
        if site.policy.strategy == Strategy::Deterministic(Approval::Manual) {
            site.policy.strategy = Strategy::Deterministic(Approval::Ready);
        }
        if !paired {
            converge_alone(site)?;
        }
    }

    if paired && pair.is_split() {
        pair.join(swap);
    }
    if paired { pair.converge() } else { Ok(()) }
}

fn converge_alone(site: &mut Site) -> Result<(), String> {
    for round in 1..=400 {
        if site.round()? == Some(Wait::Idle) && site.unreadable().is_none() {
            return Ok(());
        }
        if round % 50 == 0 {
            site.follow_advice();
        }
    }
    Err(format!("no convergence: {:?} with {}", site.step(), site.key_order()))
}

fn pick(random: &SeededRandom, count: usize) -> usize {
    random.below(count as u64) as usize
}

mod slow {
    use super::*;

    #[test]
    fn no_value_becomes_unreadable_and_the_sites_converge() {
        let number = |name, default| {
            std::env::var(name).map_or(default, |text: String| text.parse::<u64>().expect("a number"))
        };
        let first = number("COFFER_SEED", 0);
        let seeds = number("COFFER_SEEDS", 100);

        let mut keys = 0;
        let mut held = 0;
        let mut conflicts = 0;
        let mut failures = Vec::new();
        for seed in first..first + seeds {
            match simulate(seed, None) {
                Ok(pair) => {
                    keys += pair.active.generated.len() + pair.other.generated.len();
                    held += pair.held;
                    let shared =
                        pair.active.generated.iter().any(|revision| pair.other.generated.contains(revision));
                    conflicts += usize::from(shared && !pair.is_split());
                }
                Err(violation) => failures.push(format!("COFFER_SEED={seed}: {violation}")),
            }
        }

        assert!(failures.is_empty(), "{}", failures.join("\n"));
        assert!(
            seeds < 100 || (seeds * 2 < keys as u64 && 0 < held && 0 < conflicts),
            "the runs are too quiet"
        );
        report(&format!(
            "{seeds} seeds: {keys} keys, {held} values held back, {conflicts} runs with two keys of one name"
        ));
    }

    #[test]
    fn every_planted_mistake_is_caught() {
        // Each search starts at a seed that is known to catch the mistake.
        for (mistake, first, expected) in [
            (Mistake::AgentReportsBeforeReload, 14, "lacks a key"),
            (Mistake::ManagerOverlooksNode, 2, "lacks a key"),
            (Mistake::NoPruneDelay, 2, "pruned in use"),
            (Mistake::SyncComparesOnlyNames, 2, "lacks a key"),
            (Mistake::SyncDropsHeldValue, 0, "no convergence"),
            (Mistake::AgentKeepsProof, 1, "healthy but unreadable"),
            (Mistake::AgentMissesRestart, 79, "removed from an unaudited file"),
            (Mistake::AgentRemovesFromAnyFile, 79, "removed from an unaudited file"),
            (Mistake::ManagerAcceptsOldAnswer, 7, "lacks a key"),
            (Mistake::ManagerIgnoresLeases, 1, "healthy but unreadable"),
            (Mistake::ManagerIgnoresRestore, 39, "no convergence"),
            (Mistake::AgentOmitsAdoptedKeys, 2, "not escrowed"),
            (Mistake::ManagerIgnoresFailedCopy, 278, "not escrowed"),
        ] {
            let caught = (first..first + 600)
                .step_by(2)
                .find(|seed| simulate(*seed, Some(mistake)).is_err_and(|found| found.starts_with(expected)));
            let seed = caught.unwrap_or_else(|| panic!("{mistake:?} was not caught"));
            report(&format!("{mistake:?}: caught by seed {seed}"));
            assert!(simulate(seed, None).is_ok(), "seed {seed} fails without {mistake:?}");
        }
    }
}

//! Seeded runs with crashes, partitions, clock jumps and failovers.
//!
//! `COFFER_SEEDS` sets the number of runs, and `COFFER_SEED` the first seed.

use std::time::Duration;

use coffer_keys::rotation::machine::{Approval, Request, Strategy, Wait};
use coffer_sim::SeededRandom;

use super::pair::Pair;
use super::site::{LONGEST_WRITE, Mistake, OBJECTS, Site};

const EVENTS: usize = 400;

#[test]
fn no_value_becomes_unreadable_and_the_sites_converge() {
    let number = |name, default| {
        std::env::var(name).map_or(default, |text: String| text.parse::<u64>().expect("a number"))
    };
    let (first, seeds) = (number("COFFER_SEED", 0), number("COFFER_SEEDS", 100));
    let (mut keys, mut held, mut conflicts, mut failures) = (0, 0, 0, Vec::new());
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
    assert!(seeds < 100 || (seeds * 2 < keys as u64 && 0 < held && 0 < conflicts), "the runs are too quiet");
    report(&format!(
        "{seeds} seeds: {keys} keys, {held} values held back, {conflicts} runs with two keys of one name"
    ));
}

#[test]
fn every_planted_mistake_is_caught() {
    for (mistake, expected) in [
        (Mistake::AgentReportsBeforeReload, "lacks a key"),
        (Mistake::ManagerOverlooksNode, "lacks a key"),
        (Mistake::AuditSkipsResource, "pruned in use"),
        (Mistake::NoPruneDelay, "pruned in use"),
        (Mistake::SyncComparesOnlyNames, "lacks a key"),
        (Mistake::SyncDropsHeldValue, "no convergence"),
    ] {
        let caught = (0..300)
            .find(|seed| simulate(*seed, Some(mistake)).is_err_and(|found| found.starts_with(expected)));
        let seed = caught.unwrap_or_else(|| panic!("{mistake:?} was not caught"));
        assert!(simulate(seed, None).is_ok(), "seed {seed} fails without {mistake:?}");
        report(&format!("{mistake:?}: caught by seed {seed}"));
    }
}

#[expect(clippy::print_stderr, reason = "the conformance task shows these figures")]
fn report(line: &str) {
    eprintln!("{line}");
}

fn simulate(seed: u64, mistake: Option<Mistake>) -> Result<Pair, String> {
    let random = SeededRandom::new(seed);
    let timed = Approval::Timed(Duration::from_secs(random.below(20)));
    let mut pair = Pair::new([timed, timed, Approval::Ready, Approval::Manual][pick(&random, 4)]);
    // Some runs have two unrelated clusters with random keys.
    let paired = !random.one_in(5);
    if !paired {
        pair.split();
    }
    for site in [&mut pair.active, &mut pair.other] {
        (site.mistake, site.policy.keep) = (mistake, 1 + pick(&random, 3));
        site.policy.resources.truncate(1 + pick(&random, 4));
        if !paired {
            site.policy.strategy = Strategy::Random;
        }
        if mistake == Some(Mistake::NoPruneDelay) {
            site.policy.prune_delay = Duration::ZERO;
        }
    }
    for _ in 0..EVENTS {
        pair.active.pass(1);
        pair.other.pass(1);
        match random.below(200) {
            0..100 => act(&mut pair.active, &random)?,
            100..174 => act(&mut pair.other, &random)?,
            174..194 => pair.replicate(pick(&random, 12), random.one_in(2)),
            194..198 => pair.partitioned = random.one_in(3),
            198 => pair.copy_again(),
            _ if paired && pair.is_split() => pair.join(random.one_in(2)),
            _ => pair.split(),
        }
        pair.active.check()?;
        pair.other.check()?;
    }
    heal(&mut pair, paired, random.one_in(2)).map(|()| pair)
}

fn act(site: &mut Site, random: &SeededRandom) -> Result<(), String> {
    let (server, object) = (pick(random, 2), pick(random, OBJECTS));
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
        86 => site.servers[server].fetched = None,
        87..91 => site.servers[server].frozen = random.one_in(6),
        91..94 => site.denied = random.one_in(5).then_some(object),
        94..97 => site.policy.paused = random.one_in(8),
        97 => site.wall_offset += (random.below(21).cast_signed() - 10) * 24 * 3600,
        98 => site.policy.resources = vec!["secrets".into(), "configmaps".into()],
        _ => site.pass(100),
    }
    Ok(())
}

/// Ends every fault, and requires that all work finishes.
fn heal(pair: &mut Pair, paired: bool, swap: bool) -> Result<(), String> {
    pair.partitioned = false;
    for site in [&mut pair.active, &mut pair.other] {
        (site.denied, site.policy.paused) = (None, false);
        site.servers.iter_mut().for_each(|server| server.frozen = false);
        site.pass(LONGEST_WRITE);
        if site.policy.strategy == Strategy::Deterministic(Approval::Manual) {
            site.policy.strategy = Strategy::Deterministic(Approval::Ready);
        }
        if !paired {
            let end =
                (0..400).map(|_| site.round()).find(|result| matches!(result, Err(_) | Ok(Some(Wait::Idle))));
            end.ok_or("no convergence")??;
        }
    }
    if paired && pair.is_split() {
        pair.join(swap);
    }
    if paired { pair.converge() } else { Ok(()) }
}

fn pick(random: &SeededRandom, count: usize) -> usize {
    random.below(count as u64) as usize
}

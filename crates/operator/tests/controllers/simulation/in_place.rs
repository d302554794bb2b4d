//! Random rotations of an account with one password, among kills, outages, lost responses and stale caches.
//!
//! The target or the record of a change must always have the server's password. Once the faults end, the target and
//! all workloads must get it without anybody's help.

use coffer_model::annotations::rotation::PAUSED;
use coffer_sim::random::SeededRandom;
use coffer_types::time::Clock as _;
use serde_json::Value as Json;

use super::{env_number, pick};
use crate::rotation::outside::{LOGIN, SEARCH, SERVER};
use crate::rotation::site::Site;
use crate::world::seconds;

const STEPS: usize = 16;
/// Exceeds the longest backoff.
const RECOVERY_SECONDS: u64 = 1500;

fn inject_fault(site: &Site, random: &SeededRandom) -> &'static str {
    let what = pick(
        random,
        &[
            "kill",
            "kill",
            "late kill",
            "late kill",
            "reject",
            "flaky",
            "outage",
            "lag",
            "clear",
            "clear",
            "clear",
        ],
    );
    site.world.api.delay_watches(what == "lag");
    if what == "late kill" {
        site.outside().calls_after_change = Some(random.below(3));
    }
    let mut faults = site.faults();
    match what {
        "kill" => faults.calls_until_kill = Some(random.below(40)),
        "reject" => faults.rejects_secrets = true,
        "flaky" => faults.flaky = true,
        "outage" => faults.outage = Some(pick(random, &[SERVER, LOGIN, SEARCH])),
        "clear" => (faults.rejects_secrets, faults.flaky, faults.outage) = (false, false, None),
        _ => {}
    }
    what
}

fn act(site: &mut Site, random: &SeededRandom) -> &'static str {
    let what = pick(
        random,
        &["rotate", "rotate", "rotate", "rotate", "undo", "emergency", "pause", "pin", "resume", "resume"],
    );
    match what {
        "rotate" => site.rotate(),
        "undo" => {
            site.record().undoable(site.world.clock.now()).into_iter().for_each(|it| site.undo(it.number))
        }
        "emergency" => site.emergency(),
        "pause" => site.annotate(PAUSED, "true".into()),
        "pin" => site.outside().workloads[1].is_pinned = true,
        _ => resume(site),
    }
    what
}

fn resume(site: &Site) {
    site.annotate(PAUSED, Json::Null);
    site.outside().workloads[1].is_pinned = false;
}

/// Plays the scenario of `seed`, and returns how often the target was found without the server's password.
async fn play(seed: u64, history: &mut Vec<String>) -> Result<u64, String> {
    let random = SeededRandom::new(seed);
    let mut site = Site::with_account(seed);
    let mut interrupted = 0;
    site.start().await;

    for _ in 0..STEPS {
        let step = format!("{}, {}", inject_fault(&site, &random), act(&mut site, &random));
        site.world.pass(seconds(pick(&random, &[0, 1, 20, 120]))).await;
        history.push(format!(
            "{step}: {} for {:?}, {}",
            site.password(),
            site.services.delivered(),
            site.message()
        ));
        crate::role::check(&site.world.api.take_requests())?;
        site.outside().violations.pop().map_or(Ok(()), Err)?;
        if !site.has_recorded_password() {
            return Err("the password is lost".to_owned());
        }
        interrupted += u64::from(site.services.delivered() != Some(site.password()));
        if site.faults().killed {
            site.start().await;
        }
    }

    {
        let mut faults = site.faults();
        (faults.calls_until_kill, faults.rejects_secrets, faults.flaky, faults.outage) =
            (None, false, false, None);
    }
    site.world.api.delay_watches(false);
    site.outside().calls_after_change = None;
    resume(&site);
    // A kill can also hit the last start.
    if site.faults().killed {
        site.start().await;
    }
    for _ in 0..RECOVERY_SECONDS / 50 {
        site.world.pass(seconds(50)).await;
        if site.has_settled() {
            return Ok(interrupted);
        }
    }
    let record = site.record();
    Err(format!(
        "the rotation did not finish: {} {} {} {}",
        site.message(),
        record.stage,
        record.obstacle,
        record.halt
    ))
}

mod slow {
    use super::*;

    #[test]
    fn every_seed_keeps_the_only_password_and_finishes() {
        let first = env_number("COFFER_SEED", 0);
        let seeds = env_number("COFFER_SEEDS", 8);
        let mut interrupted = 0;
        let mut failures = Vec::new();
        for seed in first..first + seeds {
            let mut history = Vec::new();
            match super::super::runtime().block_on(play(seed, &mut history)) {
                Ok(count) => interrupted += count,
                Err(violation) => {
                    failures.push(format!("COFFER_SEED={seed}: {violation}\nafter: {}", history.join("\n  ")))
                }
            }
        }
        assert!(failures.is_empty(), "{} of {seeds} runs failed:\n{}", failures.len(), failures.join("\n\n"));
        assert!(
            super::super::is_small_sample(first, seeds) || 0 < interrupted,
            "no fault fell between a change and its delivery"
        );
    }
}

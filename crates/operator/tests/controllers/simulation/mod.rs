//! Random scenarios that run the real controllers among faults, and check invariants after every step.
//!
//! - `scenario` covers ExternalSecrets and PushSecrets, and has its tests here. It mixes foreign objects,
//!   edits, renames, restores, periods under ESO, rejected writes, outages and kills. It checks the six
//!   invariants of `docs/syncing/operator.md`, and that every valid manifest is Ready in the end.
//! - `defaults` covers generated values that have no annotation, and the pods that hold them.
//! - `rotation`, `life_cycle`, `applications` and `in_place` cover the rotation of credentials.
//!
//! `COFFER_SEEDS` sets the number of runs, and `COFFER_SEED` the first seed. A seed fixes the scenario,
//! although the order of concurrent tasks can still vary. Some tests name particular seeds, so a change to the
//! order or number of random draws invalidates them.

mod applications;
mod defaults;
pub(crate) mod faults;
mod in_place;
mod life_cycle;
mod manifests;
mod outside;
mod rotation;
mod scenario;

use coffer_sim::random::SeededRandom;

use faults::Mistake;

/// Reads a number from the environment variable `name`.
fn env_number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

/// Whether `seeds` runs from the seed `first` can lack a kind of event by chance. The first eight seeds have them all.
fn is_small_sample(first: u64, seeds: u64) -> bool {
    seeds < if first == 0 { 8 } else { 100 }
}

/// Returns one of `choices`, with one random draw. Listing a choice twice doubles its probability.
fn pick<T: Copy>(random: &SeededRandom, choices: &[T]) -> T {
    choices[usize::try_from(random.below(choices.len() as u64)).unwrap()]
}

/// The runtime of one scenario, whose end also ends the tasks of killed operators.
fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}

fn run(seed: u64, mistake: Option<Mistake>) -> Result<scenario::Counts, String> {
    runtime().block_on(scenario::run(seed, mistake))
}

mod slow {
    use super::*;

    #[test]
    fn every_seed_destroys_nothing_and_cleans_up() {
        let first = env_number("COFFER_SEED", 0);
        let seeds = env_number("COFFER_SEEDS", 8);

        let mut total = scenario::Counts::default();
        let mut failures = Vec::new();
        for seed in first..first + seeds {
            match run(seed, None) {
                Ok(counts) => total.add(&counts),
                Err(violation) => failures.push(format!("COFFER_SEED={seed}: {violation}")),
            }
        }

        assert!(failures.is_empty(), "{} of {seeds} runs failed:\n{}", failures.len(), failures.join("\n\n"));

        // Runs in which nothing is killed or destroyed would show nothing.
        assert!(
            is_small_sample(first, seeds)
                || [total.kills, total.revoked, total.deleted, total.displaced]
                    .iter()
                    .all(|count| seeds <= 2 * count),
            "{total:?}"
        );
        #[expect(clippy::print_stdout, reason = "the long run reports what it covered")]
        {
            println!("{seeds} runs: {total:?}");
        }
    }

    #[test]
    fn rare_scenarios_keep_the_invariants() {
        for (seed, scenario) in [
            (140, "an entry that ESO skipped under IfNotExists gets another key"),
            (190, "a read fails while an Orphan target has a further key"),
            (388, "ESO's password is restored with the status of an edited ExternalSecret"),
        ] {
            assert_eq!(run(seed, None).err(), None, "{scenario}");
        }
    }

    #[test]
    fn planted_mistakes_are_caught() {
        // Each search starts at a seed that is known to catch its mistake.
        for (mistake, first, expected) in [
            (Mistake::DropsUpdates, 2, "lacks the value of its source"),
            (Mistake::DropsCopies, 0, "without a way back"),
            (Mistake::SkipsInspection, 0, "without a way back"),
            (Mistake::DropsRecords, 0, "before it was stored"),
            (Mistake::ForgetsRequests, 25, "without a trigger"),
            (Mistake::ComparesStoreNames, 2, "a wanted value was deleted"),
            (Mistake::LosesReceipts, 2, "was never cleaned up"),
            (Mistake::ForgetsHolder, 0, "revoked while"),
        ] {
            let caught = (first..first + 60)
                .find(|seed| run(*seed, Some(mistake)).is_err_and(|found| found.contains(expected)));
            #[expect(clippy::print_stdout, reason = "it shows where the search should start")]
            {
                println!("{mistake:?}: {caught:?}");
            }
            assert!(caught.is_some(), "{mistake:?}");
        }
    }
}

//! Replays the requests of External Secrets that `COFFER_UPDATE=1 cargo xtask conformance providers` recorded.

#![expect(clippy::unwrap_used, reason = "a test that cannot continue fails at that line")]

#[expect(dead_code, clippy::print_stderr, reason = "the live comparison uses the rest")]
mod harness;
mod scenarios;

use harness::Recording;

/// Scenarios that cannot be replayed.
const LIVE_ONLY: &[&str] = &[
    // Its mock forwards to moto.
    "aws",
    // They send no request.
    "fake",
    "generators",
];

#[test]
fn mocks_respond_to_external_secrets_as_in_the_live_comparison() {
    let scenarios = scenarios::all();
    let replayed = scenarios.iter().filter(|scenario| !LIVE_ONLY.contains(&scenario.name));
    let differences: Vec<_> = replayed
        .filter_map(|scenario| {
            let difference =
                Recording::load(scenario).and_then(|recording| recording.replay(scenario)).err()?;
            Some(format!("{}: {difference}", scenario.name))
        })
        .collect();
    assert_eq!(differences, [""; 0]);
}

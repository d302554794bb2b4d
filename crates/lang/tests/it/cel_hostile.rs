//! Hostile expressions are rejected, or stopped by a limit. `cargo xtask bench cel` measures their time and
//! memory in a release build.

use crate::hostile_rules::{Kind, Surroundings, hostile};

fn stopped(kind: Kind) {
    // Frames of unoptimized builds are several times as large as those of release builds.
    let stack = 16 << 20;
    std::thread::scope(|scope| {
        let builder = std::thread::Builder::new().stack_size(stack);
        let thread = builder.spawn_scoped(scope, || stopped_here(kind)).expect("a thread");
        if let Err(panic) = thread.join() {
            std::panic::resume_unwind(panic);
        }
    });
}

fn stopped_here(kind: Kind) {
    let surroundings = Surroundings::new();
    for hostile in hostile().iter().filter(|hostile| hostile.kind == kind) {
        surroundings.stop(hostile);
    }
}

#[test]
fn nested_loops_end_within_their_cost() {
    stopped(Kind::Loops);
}

#[test]
fn growth_ends_within_cost_or_memory() {
    stopped(Kind::Growth);
}

#[test]
fn patterns_do_not_run_away() {
    stopped(Kind::Patterns);
}

#[test]
fn deep_nesting_is_refused() {
    stopped(Kind::Depth);
}

#[test]
fn macros_that_double_their_receiver_are_rejected() {
    stopped(Kind::Macros);
}

#[test]
fn many_terms_are_no_harm() {
    stopped(Kind::Terms);
}

#[test]
fn values_and_types_that_share_their_parts_are_bounded() {
    stopped(Kind::Sharing);
}

//! Generated expressions, compiled and evaluated by both.
//!
//! Type, static and actual cost, result and errors must be the same. The fixed seed runs every time;
//! `COFFER_SEED` names another, `COFFER_EXPRESSIONS` how many expressions, `COFFER_SECONDS` for how long
//! instead.

use std::time::{Duration, Instant};

use coffer_lang::cel::libraries::{self, costs};
use serde_json::{Value as Json, json};

use crate::cel::{Case, Failures, answer};
use crate::generate::{EVERYTHING, Generator, Grammar, NESTED_MACROS, Tree};
use crate::original::Original;

/// The end of upstream's panic at a map with a key of bytes, whether that is constant or built by the evaluation.
const KEY_OF_BYTES: &str = "runtime error: hash of unhashable type types.Bytes";
/// Upstream finds a list or a map among the keys of a map if it has the same address.
const REPEATED_KEYS: [&str; 2] = ["insert failed: key [", "insert failed: key {"];
/// Upstream takes a variable whose value is a type for the name of one.
const TYPE_IN_VARIABLE: &str = "program instantiation failed: reference to undefined type";
/// How the Go peer reports a panic that upstream does not catch.
const UNCAUGHT: &str = "panic: ";
/// How upstream reports a panic that it caught during an evaluation.
const PANIC: &str = "internal error: interface conversion: ";
/// The end of Coffer's error at its limit on memory, which upstream does not have.
const MEMORY_LIMIT: &str = "values need too much memory";
/// The cost above which an expression may reach that limit of 12 MiB. Upstream charges 1 for each element that it
/// creates, so this allows about 125 bytes for an element.
const COST_OF_LARGE_VALUES: u64 = 100_000;
/// How many expressions every run compares.
const EXPRESSIONS: u64 = 300;

#[test]
fn generated_expressions_have_the_answers_of_kube_apiserver() {
    let counts = compare(&EVERYTHING);
    // Expressions that all fail, or never do, would show little.
    assert!(counts.results * 3 > counts.all && counts.errors * 30 > counts.all, "{counts:?}");
    assert!(counts.refused * 30 > counts.all, "{counts:?}");
}

#[test]
fn generated_expressions_of_nested_macros_have_the_results_of_kube_apiserver() {
    let counts = compare(&NESTED_MACROS);
    assert!(counts.results * 2 > counts.all, "{counts:?}");
}

/// Compares expressions of a grammar, and panics at the first difference.
#[allow(clippy::print_stdout, reason = "a long run tells what it compared")]
fn compare(grammar: &'static Grammar) -> Counts {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let seed = number("COFFER_SEED").unwrap_or(1);
    let seconds = number("COFFER_SECONDS");
    let started = Instant::now();
    let wanted = number("COFFER_EXPRESSIONS").unwrap_or(EXPRESSIONS);
    let mut original = Original::start("cel");
    let mut generator = Generator::new(seed, grammar);
    let mut counts = Counts::default();
    while match seconds {
        Some(seconds) => started.elapsed() < Duration::from_secs(seconds),
        None => counts.all < wanted,
    } {
        let tree = generator.expression();
        if let Some(found) = difference(&mut original, &tree, &mut counts) {
            let (tree, smallest) = minimized(&mut original, tree, found);
            panic!("expression {} of seed {seed}: {tree} differs\n{smallest}", counts.all);
        }
    }
    println!("seed {seed}: {counts:?}");
    counts
}

/// Counts the outcomes of the expressions upstream.
#[derive(Default, Debug)]
struct Counts {
    all: u64,
    results: u64,
    errors: u64,
    refused: u64,
}

/// Describes how Coffer's result differs from upstream's.
fn difference(original: &mut Original, tree: &Tree, counts: &mut Counts) -> Option<String> {
    let case = Case { request: request(&tree.to_string()) };
    let wanted = original.ask(&case.request);
    let has = |name: &str| u64::from(wanted.get(name).is_some());
    counts.all += 1;
    counts.results += has("result");
    counts.errors += has("error");
    counts.refused += has("refused");
    let given = answer(&case, libraries::kubernetes(), costs::KUBERNETES);
    let error = wanted["error"].as_str().unwrap_or_default();
    let has_odd_key = error.ends_with(KEY_OF_BYTES) || REPEATED_KEYS.iter().any(|it| error.starts_with(it));
    if has_odd_key || error.starts_with(TYPE_IN_VARIABLE) {
        return given.refused.is_some().then(|| format!("{tree}\n  is refused, upstream compiles it"));
    }
    if error.starts_with(UNCAUGHT) {
        // A panic leaves no answer. Upstream's checker panics at an optional element or entry of type `dyn`.
        return None;
    }
    if error.starts_with(PANIC) {
        // Upstream computes the cost of sorting before it checks that the argument is a list.
        return given.error.is_none().then(|| format!("{tree}\n  has a value, upstream panics"));
    }
    let has_large_values = wanted["actual"].as_u64().is_some_and(|cost| COST_OF_LARGE_VALUES < cost);
    if has_large_values && given.error.as_ref().is_some_and(|it| it.ends_with(MEMORY_LIMIT)) {
        return None;
    }
    let mut failures = Failures::default();
    failures.compare_with(&case, &wanted, &given);
    failures.first()
}

/// Shrinks an expression for as long as the results still differ, and returns it with the last difference.
fn minimized(original: &mut Original, first: Tree, mut found: String) -> (Tree, String) {
    let mut smallest = first.clone();
    while let Some((tree, difference)) = smallest.smaller().into_iter().find_map(|tree| {
        difference(original, &tree, &mut Counts::default()).map(|difference| (tree, difference))
    }) {
        (smallest, found) = (tree, difference);
    }
    (first, found)
}

/// The expression with a variable of each type.
fn request(expression: &str) -> Json {
    json!({
        "expression": expression,
        "types": {
            "i": "int", "u": "uint", "d": "double", "s": "string", "b": "bool", "y": "bytes", "x": "dyn",
            "r": "duration", "t": "timestamp", "li": "list(int)", "ls": "list(string)",
            "m": "map(string, int)", "q": "quantity", "o": "optional(int)",
        },
        "sizes": {"s": 20, "li": 6, "ls": 5, "ls.@items": 8, "m": 3, "m.@keys": 4, "y": 7},
        "activation": {
            "i": 3, "u": {"$uint": "4"}, "d": 1.5, "s": "héllo wörld", "b": true, "y": {"$bytes": "AQL/"},
            "x": {"a": 1, "l": [1, "b", null], "s": "text"}, "r": {"$duration": "1h30m"},
            "t": {"$timestamp": "2024-02-29T12:34:56.789Z"}, "li": [3, 1, 2], "ls": ["a", "", "ccc"],
            "m": {"k": 5}, "q": {"$quantity": "1500m"}, "o": null,
        },
    })
}

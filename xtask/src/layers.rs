//! The layers of the operator, and the words that belong to one part of its credentials.

use std::path::Path;

use crate::arrows::{code, rust_files};
use crate::cycles::named_modules;

/// From the lowest. A module may import those of its own layer and of the lower ones. Any other module is above them.
const LAYERS: &[&[&str]] = &[
    &["api", "context", "crd", "internal", "outage", "upgrade"],
    &["generator"],
    &["generated"],
    &["push_record"],
    &["credential"],
    // The deletion of a child asks its parents whether one of them takes it over.
    &["cluster"],
    CONTROLLERS,
];

/// These do not import each other either.
const CONTROLLERS: &[&str] = &["external_secret", "notify", "push_secret", "store", "sweeper"];

/// The caches, the settings and the metrics hold these types, and a PushSecret has an expiry. Any layer may name them.
const HELD_TYPES: &[&str] = &[
    "crate::credential::holders",
    "crate::credential::ledger::record",
    "crate::credential::plan::expiry",
    "crate::credential::report::metrics",
];

/// Words, the paths that may have them, and why.
const OWNED_WORDS: &[(&[&str], &[&str], &str)] = &[
    (&["Edit::Revoke", "Revocable("], &["credential/plan/mod.rs"], "only the plan revokes"),
    (
        &["= Reach::", "Reach::Pods =>", "Reach::Cluster =>"],
        &["credential/plan/", "credential/ledger/"],
        "only the plan and the ledger tell the policies apart by name",
    ),
    (
        &[".revoke(", ".end_hand_made("],
        &["credential/act/revoke.rs", "generator/calls.rs"],
        "a revocation needs the plan's proof",
    ),
    (
        &["(&GENERATOR_STATES,", "LEFTOVERS", "STATE_FINALIZER", "credentials::NOTE", "rotation::RECORD"],
        &["credential/ledger/"],
        "only the ledger reads and writes its records",
    ),
];

/// Describes each violation in the operator's `source`.
pub(crate) fn check(source: &Path) -> anyhow::Result<Vec<String>> {
    let mut wrong = Vec::new();
    for file in rust_files(source)? {
        let path = file.strip_prefix(source)?.to_string_lossy();
        wrong.extend(violations(&path, code(&std::fs::read_to_string(&file)?)));
    }
    Ok(wrong)
}

fn violations(path: &str, code: &str) -> Vec<String> {
    let layer = |module: &str| LAYERS.iter().position(|it| it.contains(&module)).unwrap_or(LAYERS.len());
    let module = path.split(['/', '.']).next().unwrap_or_default();
    let imports = HELD_TYPES.iter().fold(code.to_owned(), |code, held| code.replace(held, ""));

    let mut wrong = Vec::new();
    for used in named_modules(&imports, "crate::", "lib").iter().filter(|it| !it.is_empty() && *it != module)
    {
        let are_controllers = CONTROLLERS.contains(&module) && CONTROLLERS.contains(&used.as_str());
        if layer(module) < layer(used) || are_controllers {
            wrong.push(format!("operator/src/{path} may not import {used}"));
        }
    }
    // An event and a watch name the resource too.
    let code = code.replace("reference(&GENERATOR_STATES", "").replace(" (&GENERATOR_STATES", "");
    for (words, owners, why) in OWNED_WORDS {
        let is_owner = owners.iter().any(|it| path.starts_with(it));
        let found = words.iter().filter(|word| !is_owner && code.contains(**word));
        wrong.extend(found.map(|word| format!("operator/src/{path} has {word}: {why}")));
    }
    wrong
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_import_from_above_or_a_revocation_outside_the_plan_is_found() {
        for (path, code, expected) in [
            ("credential/act/undo.rs", "use crate::external_secret::Own;", 1),
            ("push_secret/act.rs", "use crate::{credential, store};", 1),
            ("context/caches.rs", "use crate::credential::ledger::record::Record;", 0),
            ("context/caches.rs", "use crate::credential::plan;", 1),
            ("wiring.rs", "use crate::store;", 0),
            ("credential/ending.rs", "edit(Edit::Revoke(now))", 1),
            ("credential/held.rs", "resolved.revoke(state, sessions, context)", 1),
            ("sweeper.rs", "api.merge_patch(&GENERATOR_STATES, key)", 1),
        ] {
            assert_eq!(violations(path, code).len(), expected, "{path}: {code}");
        }
    }
}

//! When a generated value is replaced. Pure.
//!
//! Three triggers replace a whole generation. The fourth, an entry that names another generator, affects only that entry.
//!
//! A name that is added to the `secretKeys` of a `Password` gets its value at the next refresh, except under
//! `CreatedOnce`, an interval of 0 or an immutable target. Without a periodic refresh, a new `target.name` issues a
//! token without revoking any.
//!
//! A token can be issued again whenever it is in doubt. That is any value that expires or gets revoked, and those of
//! `Grafana`, `MFA` and the kinds that end in `Token` or, under an interval, in `DynamicSecret`. Everything else is a
//! password.

use std::collections::{BTreeMap, BTreeSet};

use coffer_model::annotations::names::requests_value;
use coffer_model::hash;
use coffer_runtime::api::ObjectKey;
use coffer_types::time::Timestamp;

use super::generation::{Entry, Generation, Source};
use crate::context::schedule;

/// A digest of each annotation that requests new values. Only an added one counts, because a manifest that replaces an
/// object removes the annotations that commands have left.
pub(crate) type Requests = BTreeSet<String>;

pub(crate) fn requests(annotations: &BTreeMap<String, String>) -> Requests {
    let asking = annotations.iter().filter(|(name, _)| requests_value(name));
    asking.map(|(name, value)| digest(name, value)).collect()
}

/// The digests in `served` whose annotations are still among `annotations`, whether or not those request anything.
pub(super) fn still_annotated(served: &Requests, annotations: &BTreeMap<String, String>) -> Requests {
    annotations.iter().map(|(name, value)| digest(name, value)).filter(|it| served.contains(it)).collect()
}

/// The text of an event that names the annotations behind the `new` requests, if there are any.
pub(crate) fn explain(annotations: &BTreeMap<String, String>, new: &Requests) -> Option<String> {
    const MAX_NAMED: usize = 3;
    // The request of `coffer.dev/retire` is its name.
    let asking =
        annotations.iter().filter(|(name, value)| new.contains(*name) || new.contains(&digest(name, value)));
    let names = Vec::from_iter(asking.take(MAX_NAMED).map(|(name, _)| name.as_str()));
    let cause = match names[..] {
        [] => return None,
        [name] => format!("the annotation {name} is new or has changed"),
        _ => format!("the annotations {} are new or have changed", names.join(", ")),
    };
    Some(format!("new values were generated, because {cause}"))
}

fn digest(name: &str, value: &str) -> String {
    hash::text_hash(&format!("{name}={value}"))[..16].to_owned()
}

/// Why a whole generation is replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trigger {
    TargetDeleted,
    Requested,
    Due,
}

/// The present facts that a generation is compared with, to decide whether it is replaced.
pub(crate) struct Occasion<'a> {
    pub(crate) writer: &'a ObjectKey,
    pub(crate) requests: &'a Requests,
    pub(crate) is_target_deleted: bool,
    pub(crate) now: Timestamp,
}

/// Why `generation` has to be replaced, or `None` if it stays. If several triggers apply, this is the first.
pub(crate) fn trigger(generation: &Generation, occasion: &Occasion<'_>) -> Option<Trigger> {
    let period = generation.interval.map(|it| schedule::period(occasion.writer, it, generation.since));
    let checks = [
        (Trigger::TargetDeleted, occasion.is_target_deleted),
        (Trigger::Requested, !occasion.requests.is_subset(&generation.requests)),
        (Trigger::Due, period.is_some_and(|it| it <= schedule::span(generation.since, occasion.now))),
    ];
    checks.into_iter().find_map(|(trigger, applies)| applies.then_some(trigger))
}

/// Matches the `stored` entries to the spec's `sources`, and returns the kept ones by their new index. A source without
/// a match has to be issued.
///
/// An entry keeps its values if an edit moves it or changes its rewrite. A GeneratorState belongs to an index, so a
/// token that gets revoked does not move.
pub(crate) fn values(stored: &[Entry], sources: &[Source]) -> BTreeMap<usize, Entry> {
    // Three passes match ever more loosely: the same source, the same rewrite, and then just the same generator.
    let likenesses: [fn(&Source, &Source) -> bool; 3] =
        [|a, b| a == b, |a, b| a.rewrite == b.rewrite, |_, _| true];
    let mut left = Vec::from_iter(stored);
    let mut kept = BTreeMap::new();
    for is_alike in likenesses {
        for source in sources {
            let fits = |entry: &&Entry| {
                entry.source.generator == source.generator
                    && is_alike(&entry.source, source)
                    && (!entry.revocable || entry.source.index == source.index)
            };
            if let Some(position) = left.iter().position(fits).filter(|_| !kept.contains_key(&source.index)) {
                kept.insert(source.index, Entry { source: source.clone(), ..left.remove(position).clone() });
            }
        }
    }
    kept
}

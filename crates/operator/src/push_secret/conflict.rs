//! Finds other PushSecrets that write to an address. It reads only the cache.

use coffer_model::eso::push_secret::{Entry, UpdatePolicy};
use coffer_providers::contract::Found;
use coffer_runtime::informer::Informer;

use super::generated::Origin;
use super::ledger::{Location, Record};
use super::ownership::{Rules, Standing};
use super::review::is_rival;
use super::{ADOPT, PushSecret};

/// Why another PushSecret keeps `object` from writing to `location`, where the store has `found`.
pub(super) fn obstacle(
    cache: &Informer<PushSecret>,
    object: &PushSecret,
    location: &Location,
    (rules, prior, found): (Rules, Option<Standing>, Found),
) -> Option<String> {
    match found {
        Found::Absent if prior < Some(Standing::Legacy) => enclosed(cache, object, location),
        _ if rules.yields(prior, found) => held(cache, object, location),
        _ => None,
    }
}

/// Why `object` may not overwrite `location`, if another PushSecret has a receipt there.
pub(super) fn held(cache: &Informer<PushSecret>, object: &PushSecret, location: &Location) -> Option<String> {
    let other = find(cache, object, location, |_, record| record.standing.is_receipt())?;
    let is_once = |_: &PushSecret, record: &Record| {
        record.standing.is_receipt() && record.origin.as_ref().is_some_and(Origin::is_once)
    };
    let note = if object.rotation.is_some() && find(cache, object, location, is_once).is_some() {
        "; the value was generated once, and this PushSecret would replace it, so set refreshInterval to 0s to keep it"
    } else {
        ""
    };
    Some(format!(
        "{} holds a different value from {other}; delete that one to take over within a namespace, use another remote key or property, or overwrite it with the annotation {ADOPT}: \"true\"{note}",
        location.address
    ))
}

/// Why `object` may not add the property at `location`, if another PushSecret replaces the whole secret.
fn enclosed(cache: &Informer<PushSecret>, object: &PushSecret, location: &Location) -> Option<String> {
    let other = find(cache, object, location, |other, record| {
        // Its receipt is saved only after all its writes.
        Standing::Intended <= record.standing
            && record.location.as_ref().is_some_and(|at| at != location && at.encloses(location))
            && other.spec.as_ref().is_ok_and(|spec| spec.update_policy == UpdatePolicy::Replace)
    })?;
    Some(format!(
        "{} would be erased by {other}, which pushes that secret whole; use another remote key",
        location.address
    ))
}

/// A warning if another PushSecret writes to `location` what may differ from the value of `entry`.
pub(super) fn contested(
    cache: &Informer<PushSecret>,
    object: &PushSecret,
    location: &Location,
    entry: &Entry,
) -> Option<String> {
    let other = find(cache, object, location, |other, record| {
        let is_same = record.entry.route.secret_key == entry.route.secret_key && same_source(object, other);
        Standing::Legacy <= record.standing && !is_same
    })?;
    Some(format!("{other} also writes to {}, so the two may overwrite each other", location.address))
}

/// A generator gives each PushSecret values of its own.
fn same_source(one: &PushSecret, other: &PushSecret) -> bool {
    let (Ok(ours), Ok(theirs)) = (&one.spec, &other.spec) else { return false };
    one.meta.namespace == other.meta.namespace
        && ours.selector.secret.is_some()
        && ours.selector.secret == theirs.selector.secret
        && ours.template == theirs.template
}

/// Describes a PushSecret with a wanted record that overlaps `location` and passes `test`. Does not reveal names
/// from other namespaces.
fn find(
    cache: &Informer<PushSecret>,
    object: &PushSecret,
    location: &Location,
    test: impl Fn(&PushSecret, &Record) -> bool,
) -> Option<String> {
    let found = cache.select("", |_, other| {
        // The receipts that it is about to hand over say whether generated values match.
        let hands_over = object.origin.is_some() && other.meta.is_deleting() && other.deletes();
        let applies = |record: &Record| {
            (hands_over || !record.stale)
                && record.location.as_ref().is_some_and(|at| at.overlaps(location))
                && test(other, record)
        };
        ((hands_over || is_rival(object, other)) && other.ledger.near(location).any(applies))
            .then(|| other.clone())
    });
    match found.iter().find(|other| other.meta.namespace == object.meta.namespace) {
        Some(other) => Some(format!("PushSecret {}", other.meta.name)),
        None => (!found.is_empty()).then(|| "a PushSecret in another namespace".to_owned()),
    }
}

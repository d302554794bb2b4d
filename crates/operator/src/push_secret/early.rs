//! Keeps the values of a periodic generator until they are due, although something else causes a push. Pure.
//!
//! Every push brings new values, and a restart of the operator forgets those that it was retrying with.

use std::collections::BTreeMap;
use std::time::Duration;

use coffer_types::time::Timestamp;

use super::PushSecret;
use super::ledger::{Ledger, Location, Record};
use super::ownership::Standing;
use super::sync::Item;

/// What an address has. A push goes through these in order, and stops at the first that fails.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Has {
    Nothing,
    Older,
    Newest,
}

/// The addresses that have generated values.
pub(super) struct Served(BTreeMap<Location, Has>);

/// A part of the writes of a push.
#[derive(Clone, Copy)]
pub(super) struct Turn<'a>(&'a Served, Has);

impl Served {
    pub(super) fn turns(&self) -> [Turn<'_>; 3] {
        [Has::Nothing, Has::Older, Has::Newest].map(|has| Turn(self, has))
    }
}

impl Turn<'_> {
    /// The properties of one remote secret go together, in the first turn of any.
    pub(super) fn select(self, items: &mut Vec<Item<'_>>) {
        let mut turns = BTreeMap::new();
        for Item { location, .. } in items.iter() {
            let turn = turns.entry(location.whole()).or_insert(Has::Newest);
            *turn = self.0.0.get(location).map_or(Has::Nothing, |has| *has.min(turn));
        }
        items.retain(|item| turns[&item.location.whole()] == self.1);
    }
}

fn run(record: &Record) -> Option<Timestamp> {
    record.origin.as_ref()?.run.parse().ok()
}

impl PushSecret {
    /// `None` unless it has generated values that are not due, and force-sync does not ask for new ones.
    pub(super) fn served(&self, ledger: &Ledger, interval: Duration, now: Timestamp) -> Option<Served> {
        let origin = self.origin.as_ref()?;
        let receipts = || {
            let is_written = |it: &Record| {
                it.standing.is_receipt() || it.standing == Standing::Legacy && run(it).is_some()
            };
            ledger.records().filter(move |it| !it.stale && is_written(it))
        };
        let newest = receipts().filter_map(run).max();
        let has = |it: &Record| if run(it) == newest { Has::Newest } else { Has::Older };
        let is_early = !self.wait_after(newest.max(self.pushed())?, interval, now).is_zero();
        let is_forced = receipts().any(|it| has(it) == Has::Newest && origin.replaces(it));
        (is_early && !is_forced)
            .then(|| Served(receipts().filter_map(|it| Some((it.location.clone()?, has(it)))).collect()))
    }

    /// Whether a periodic generator has pushed all of the current settings, whatever was edited or has failed since.
    pub(super) fn has_pushed_settings(&self) -> bool {
        let synced = &self.status.synced_resource_version;
        // A record from a later generation is from a push that was interrupted.
        let completed = synced.split_once('-').and_then(|(generation, _)| generation.parse::<i64>().ok());
        let is_complete = |record: &Record| {
            // A restore starts the generation again.
            completed.is_some_and(|completed| match &record.input {
                Some(it) => it.generation <= completed || self.meta.generation < it.generation,
                None => record.standing == Standing::Legacy && run(record).is_some(),
            })
        };
        let mut records = self.ledger.records().filter(|record| !record.stale).peekable();
        !self.seeds()
            && records.peek().is_some()
            && self
                .origin
                .as_ref()
                .is_some_and(|origin| records.all(|it| origin.has_written(it) && is_complete(it)))
    }

    /// Whether the pushes that have failed since the last complete one were not due, and have changed no record.
    pub(super) fn is_unharmed(&self, interval: Duration, now: Timestamp) -> bool {
        let Some(pushed) = self.pushed().filter(|_| self.has_pushed_settings()) else { return false };
        let is_of_that_push =
            |it: &Record| !it.stale && run(it).is_some_and(|run| run.as_second() <= pushed.as_second());
        self.ledger.records().all(is_of_that_push) && !self.wait_after(pushed, interval, now).is_zero()
    }
}

//! Keeps the values of a periodic generator until they are due, although something else causes a push. Pure.
//!
//! Every push brings new values, and a restart of the operator forgets those that it was retrying with.

use std::collections::BTreeSet;
use std::time::Duration;

use coffer_types::time::Timestamp;

use super::PushSecret;
use super::ledger::{Location, Record};
use super::sync::Item;

/// The addresses that have the newest values.
pub(super) struct Served(BTreeSet<Location>);

/// Which of its writes a push makes now.
#[derive(Clone, Copy)]
pub(super) enum Turn<'a> {
    All,
    /// Those to the remote secrets that lack a newest value. They have to succeed before any other is replaced.
    Lacking(&'a Served),
    Others(&'a Served),
}

impl Turn<'_> {
    pub(super) fn select(self, items: &mut Vec<Item<'_>>) {
        let (Self::Lacking(served) | Self::Others(served)) = self else { return };
        let lacking = items.iter().filter(|item| !served.0.contains(&item.location));
        let lacking: BTreeSet<Location> = lacking.map(|item| item.location.whole()).collect();
        items.retain(|item| lacking.contains(&item.location.whole()) == matches!(self, Self::Lacking(_)));
    }
}

fn run(record: &Record) -> Option<Timestamp> {
    record.origin.as_ref()?.run.parse().ok()
}

impl PushSecret {
    /// `None` unless it has generated values that are not due, and force-sync does not ask for new ones.
    pub(super) fn served(&self, interval: Duration, now: Timestamp) -> Option<Served> {
        let origin = self.origin.as_ref()?;
        let receipts = || self.ledger.records().filter(|it| !it.stale && it.standing.is_receipt());
        let newest = receipts().filter_map(run).max();
        let served: Vec<&Record> = receipts().filter(|it| run(it) == newest).collect();
        let is_early = !self.wait_after(newest.max(self.pushed())?, interval, now).is_zero();
        (is_early && !served.iter().any(|it| origin.replaces(it)))
            .then(|| Served(served.into_iter().filter_map(|it| it.location.clone()).collect()))
    }

    /// Whether a periodic generator has pushed all of the current settings, whatever was edited or has failed since.
    pub(super) fn has_pushed_settings(&self) -> bool {
        let synced = &self.status.synced_resource_version;
        // A record from a later generation is from a push that was interrupted.
        let completed = synced.split_once('-').and_then(|(generation, _)| generation.parse::<i64>().ok());
        let is_complete = |record: &Record| {
            // A restore starts the generation again.
            record.input.as_ref().zip(completed).is_some_and(|(it, completed)| {
                it.generation <= completed || self.meta.generation < it.generation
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

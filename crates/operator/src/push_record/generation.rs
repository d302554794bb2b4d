//! Which generated values an address has. Receipts keep this after the values are erased from the record. Pure.

use std::time::Duration;

use coffer_runtime::api::ObjectKey;
use coffer_types::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::generated::{self, Occasion, Requests};

/// One run of the generator and of the template's random functions. Times are in seconds since 1970.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct GenerationStamp {
    /// The time of the run, or more, so that it exceeds that of the one before.
    pub(crate) id: i64,
    /// `KIND/NAME`, or "" if only the template is random.
    pub(crate) generator: String,
    /// A digest of the template that rendered the value.
    pub(crate) template: String,
    /// The requests that it has served.
    #[serde(skip_serializing_if = "Requests::is_empty")]
    pub(crate) requests: Requests,
    /// In milliseconds, or 0 if it never becomes due.
    pub(crate) interval: u64,
    /// The start of that interval.
    pub(crate) since: i64,
    /// Whether it may replace values that exist. One that is generated once does so only on request.
    pub(crate) replaces: bool,
    /// When a credential has to be replaced because it expires, and when it does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) due: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) expires: Option<i64>,
}

impl GenerationStamp {
    /// Whether a trigger replaces the values. `fresh` is the generation that the manifest would get `now`.
    pub(crate) fn is_replaced(&self, writer: &ObjectKey, fresh: &Self, now: Timestamp) -> bool {
        let occasion = Occasion { writer, requests: &fresh.requests, is_target_deleted: false, now };
        let served =
            generated::Generation { requests: self.requests.clone(), ..self.under(fresh).to_record() };
        generated::trigger(&served, &occasion).is_some()
            || self.generator != fresh.generator
            || 0 < fresh.interval && self.due.is_some_and(|due| due <= now.as_second())
    }

    /// The same values under the manifest of `newer`. A changed interval counts from the edit.
    pub(crate) fn under(&self, newer: &Self) -> Self {
        let since = if self.interval == newer.interval { self.since.min(newer.since) } else { newer.since };
        // A request that is removed and comes back is no new one.
        let requests =
            if newer.requests.is_subset(&self.requests) { &self.requests } else { &newer.requests };
        Self {
            generator: newer.generator.clone(),
            requests: requests.clone(),
            interval: newer.interval,
            since,
            ..self.clone()
        }
    }

    /// When its interval began, if it has one.
    pub(crate) fn start(&self) -> Option<Timestamp> {
        Timestamp::from_second(self.since).ok().filter(|_| 0 < self.interval)
    }

    /// Its section of the record, without values.
    pub(crate) fn to_record(&self) -> generated::Generation {
        generated::Generation {
            id: self.id,
            replaces: self.replaces,
            requests: self.requests.clone(),
            since: Timestamp::from_second(self.since).unwrap_or_default(),
            interval: (0 < self.interval).then(|| Duration::from_millis(self.interval)),
            ..Default::default()
        }
    }

    pub(crate) fn of_record(stored: &generated::Generation) -> Self {
        let entry = stored.entries.first();
        let expiring = entry.and_then(|it| it.credential.as_ref()).and_then(|it| Some((it, it.term?)));
        let due = expiring.and_then(|(it, term)| {
            crate::credential::plan::expiry::replacement(it, term, Default::default())
        });
        Self {
            id: stored.id,
            generator: entry.map(|it| it.source.generator.clone()).unwrap_or_default(),
            template: String::new(),
            requests: stored.requests.clone(),
            interval: stored.interval.map_or(0, milliseconds),
            since: stored.since.as_second(),
            replaces: stored.replaces,
            due: due.map(Timestamp::as_second),
            expires: expiring.map(|(_, term)| term.expires.as_second()),
        }
    }
}

pub(crate) fn milliseconds(interval: Duration) -> u64 {
    u64::try_from(interval.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

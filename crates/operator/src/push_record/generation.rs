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
    /// The time of the run, raised if necessary so that it exceeds the ID of the generation before.
    pub(crate) id: i64,
    /// The generator as `KIND/NAME`, or "" if only the template is random.
    pub(crate) generator: String,
    /// A digest of the template that rendered the value.
    pub(crate) template: String,
    /// The requests for new values, such as force-sync annotations, that this generation has served.
    #[serde(skip_serializing_if = "Requests::is_empty")]
    pub(crate) requests: Requests,
    /// The interval after which the values are replaced, in milliseconds, or 0 if they never become due.
    pub(crate) interval: u64,
    /// When the current interval began.
    pub(crate) since: i64,
    /// Whether it may replace values that exist. One that is generated once does so only on request.
    pub(crate) replaces: bool,
    /// When a credential among the values has to be replaced, ahead of its expiry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) due: Option<i64>,
    /// When that credential expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) expires: Option<i64>,
}

impl GenerationStamp {
    /// Whether these generated values have to be replaced: they are due, new ones were requested, or the generator has
    /// changed. `fresh` is the generation that the manifest would get `now`.
    pub(crate) fn is_replaced(&self, writer: &ObjectKey, fresh: &Self, now: Timestamp) -> bool {
        let occasion = Occasion { writer, requests: &fresh.requests, is_target_deleted: false, now };
        let served =
            generated::Generation { requests: self.requests.clone(), ..self.under(fresh).to_record() };
        generated::trigger(&served, &occasion).is_some()
            || self.generator != fresh.generator
            || 0 < fresh.interval && self.due.is_some_and(|due| due <= now.as_second())
    }

    /// This stamp with the generator, the requests and the interval of `newer`, which describes the present
    /// manifest. A changed interval counts from the edit.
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

    /// This stamp in the form of the record of generated values, without any values.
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

//! Joins the places of one credential, and decides whether a person has to act. Pure. Times are Unix seconds.
//!
//! Of several copies, the oldest gives the age. A credential is possibly older than a limit if nothing dates it, if its
//! store was not read, or if its Secret is older and only `atLeast` applies.
//!
//! A credential is not expiring if the operator replaces it before that time. If a controller or a store renews it, and
//! its whole lifetime is within `--expires-within`, it counts only in its last quarter.

use std::collections::BTreeSet;
use std::time::Duration;

use coffer_inventory::credentials::kind::Kind;
use coffer_inventory::secret::awaits_renewal;
use coffer_inventory::secret::lifetimes::Basis;
use coffer_inventory::text;
use serde::{Serialize, Serializer};

use super::next_step;
use super::place::{Place, Replacement};
use crate::search::holders::unchecked;
use crate::search::options::Options;

/// One credential, with all the keys that contain it. It has no value and no digest.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Credential {
    /// Its main location, which is the one that rotates or else the oldest.
    #[serde(flatten)]
    pub location: KeyLocation,
    /// The other keys that contain it.
    pub copies: Vec<KeyLocation>,
    /// What it is.
    pub kind: Kind,
    /// `KIND/NAME` of the generator, store or owner that provides it, or "".
    pub source: String,
    /// Whether a person has to act.
    pub state: State,
    /// Why the state is unknown, or "".
    pub cause: &'static str,
    /// Since when it exists, unless nothing dates it.
    pub age: Option<Dated<Basis>>,
    /// When it expires or has to be replaced, whichever is first.
    pub expiry: Option<Dated<ExpiryBasis>>,
    /// The workloads and other objects that use it, each as `[NAMESPACE:]KIND/NAME`.
    pub workloads: Vec<String>,
    /// What replaces it.
    pub rotation: Replacement,
    /// When the operator will replace it, if that is known.
    #[serde(serialize_with = "optional_time")]
    pub next_rotation: Option<i64>,
    /// The command for the next step, or "".
    pub next: String,
    /// The earliest time since which this cluster can have had it.
    #[serde(skip)]
    pub(crate) earliest: i64,
    /// Whether a store that would date it was not read.
    #[serde(skip)]
    is_unread: bool,
}

/// A key that contains a credential.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct KeyLocation {
    /// The Secret's namespace.
    pub namespace: String,
    /// The Secret's name.
    pub secret: String,
    /// The key.
    pub key: String,
    /// The line, in a value that has several.
    pub line: Option<usize>,
    /// Its position from 1 among the credentials of the key, if it shares its line with another.
    pub position: Option<usize>,
    /// When the Secret was created, in Unix seconds.
    #[serde(skip)]
    pub created: i64,
}

/// A time with its evidence.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Dated<Evidence> {
    /// The time in Unix seconds, which is serialized in RFC 3339.
    #[serde(serialize_with = "time")]
    pub time: i64,
    /// Where that time comes from.
    pub basis: Evidence,
}

/// Where the expiry of a credential comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum ExpiryBasis {
    /// The certificate or token states it.
    Value,
    /// The issuer has reported it to the operator.
    Issuer,
    /// The annotation `coffer.dev/replace-by` sets it.
    ReplaceBy,
}

/// Whether a credential needs a person, from the most to the least urgent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum State {
    /// Its expiry or its deadline has passed.
    Expired,
    /// That time is near, and no renewal is to be expected.
    Expiring,
    /// Its expiry could not be read or worked out.
    Unknown,
    /// Its scheduled rotation fails or is late.
    Stalled,
    /// Its scheduled rotation is paused.
    Paused,
    /// Nothing replaces it, and it has no deadline.
    NeverRotated,
    /// Nothing is due.
    Ok,
}

impl State {
    /// All states, the most urgent first.
    pub const ALL: [Self; 7] = [
        Self::Expired,
        Self::Expiring,
        Self::Unknown,
        Self::Stalled,
        Self::Paused,
        Self::NeverRotated,
        Self::Ok,
    ];

    /// The state as a table shows it.
    pub fn label(self) -> &'static str {
        match self {
            Self::Expired => "expired",
            Self::Expiring => "expiring",
            Self::Unknown => "unknown",
            Self::Stalled => "stalled",
            Self::Paused => "paused",
            Self::NeverRotated => "never rotated",
            Self::Ok => "ok",
        }
    }
}

impl Credential {
    /// Joins the `places` that have the same value, and evaluates each credential at `now`.
    pub(crate) fn all(mut places: Vec<Place>, now: i64, options: &Options) -> Vec<Self> {
        fn rank(it: &Place) -> impl Ord {
            let since = it.since.map_or(i64::MAX, |(time, _)| time);
            (it.found.identity, it.replacement, it.found.is_embedded, since, &it.secret, &it.found.key)
        }
        places.sort_by(|one, other| rank(one).cmp(&rank(other)));
        let copies = places.chunk_by(|one, other| one.found.identity == other.found.identity);
        copies.map(|places| Self::new(places, now, options)).collect()
    }

    /// Evaluates one credential. The first of its `places` is the main one.
    fn new(places: &[Place], now: i64, options: &Options) -> Self {
        let main = &places[0];
        let age = places
            .iter()
            .filter_map(|it| it.since)
            .min_by_key(|(time, basis)| (*time, *basis == Basis::AtLeast));
        // A copy that was only written again does not make an exact date doubtful.
        let earliest = match age {
            Some((time, basis)) if basis != Basis::AtLeast => time,
            _ => places
                .iter()
                .map(|it| it.since.filter(|it| it.1 != Basis::AtLeast).map_or(it.created, |it| it.0))
                .min()
                .unwrap_or(now),
        };

        let rules = || places.iter().filter_map(|it| it.replace_by.flatten());
        let stated =
            places.iter().filter_map(|it| it.found.validity.expires).map(|it| (it, ExpiryBasis::Value));
        let deadline = rules().map(|it| it.deadline(age.map_or(now, |(time, _)| time))).min();
        let times = stated.chain(main.lease.map(|it| (it, ExpiryBasis::Issuer)));
        let times = Vec::from_iter(times.chain(deadline.map(|it| (it, ExpiryBasis::ReplaceBy))));

        let horizon = now.saturating_add_unsigned(options.expiry_warning.as_secs());
        let is_due = |&(time, basis): &(i64, ExpiryBasis)| {
            let start = age.map(|(time, _)| time);
            let is_replaced_before = main.next.is_some_and(|next| next <= time) && !main.is_stalled;
            let is_handled = match basis {
                ExpiryBasis::Issuer => main.is_renewed && !main.is_stalled,
                ExpiryBasis::Value if main.is_renewed && main.next.is_none() => {
                    start.is_some_and(|start| awaits_renewal((start, time), now, options.expiry_warning))
                }
                _ => is_replaced_before,
            };
            time <= horizon && !is_handled
        };
        let cause = if places.iter().any(|it| matches!(it.replace_by, Some(None))) {
            "the deadline must be the annotation coffer.dev/replace-by, with a date or an age such as 2030-06-30 or 90d"
        } else if deadline.is_none() && places.iter().any(|it| it.found.validity.is_unreadable) {
            "the value's expiry cannot be read; state it with coffer.dev/replace-by"
        } else if rules().any(|it| is_due(&(it.deadline(earliest), ExpiryBasis::ReplaceBy))) {
            "the value may be as old as its Secret; if you have replaced it, give coffer.dev/replace-by a date"
        } else {
            ""
        };

        let state = match main.replacement {
            _ if times.iter().any(|(time, _)| *time <= now) => State::Expired,
            _ if times.iter().any(is_due) => State::Expiring,
            _ if !cause.is_empty() => State::Unknown,
            _ if main.is_stalled => State::Stalled,
            Replacement::Paused => State::Paused,
            Replacement::Never if times.is_empty() => State::NeverRotated,
            _ => State::Ok,
        };

        let home = &main.secret.namespace;
        let holders = places.iter().flat_map(|it| &it.holders);
        let holders = holders
            .map(|it| unchecked::name(&it.to_string(), it.namespace.as_deref().unwrap_or_default(), home));
        Self {
            location: KeyLocation::of(main),
            copies: BTreeSet::from_iter(places[1..].iter().map(KeyLocation::of)).into_iter().collect(),
            kind: places.iter().map(|it| it.found.kind).min().unwrap_or(main.found.kind),
            source: main.source.clone(),
            state,
            cause: if state == State::Unknown { cause } else { "" },
            age: age.map(|(time, basis)| Dated { time, basis }),
            expiry: times.into_iter().min_by_key(|it| it.0).map(|(time, basis)| Dated { time, basis }),
            workloads: BTreeSet::from_iter(holders).into_iter().collect(),
            rotation: main.replacement,
            next_rotation: main.next,
            next: next_step::for_credential(places, state, options),
            earliest,
            is_unread: places.iter().any(|it| it.is_unread),
        }
    }

    /// Whether it is older than `limit` at `now`, or `None` if the evidence does not decide that.
    pub fn is_older_than(&self, limit: Duration, now: i64) -> Option<bool> {
        let is_old = |since: i64| since.saturating_add_unsigned(limit.as_secs()) < now;
        match self.age {
            Some(age) if is_old(age.time) => Some(true),
            Some(_) if !self.is_unread && !is_old(self.earliest) => Some(false),
            _ => None,
        }
    }

    /// Whether it has expired or expires soon, or `None` if that is unknown.
    pub fn is_due(&self) -> Option<bool> {
        (self.state != State::Unknown).then_some(self.state <= State::Expiring)
    }
}

impl KeyLocation {
    fn of(Place { secret, found, created, .. }: &Place) -> Self {
        Self {
            namespace: secret.namespace.clone(),
            secret: secret.name.clone(),
            key: found.key.clone(),
            line: found.line,
            position: found.position,
            created: *created,
        }
    }
}

fn time<S: Serializer>(second: &i64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&text::time(*second))
}

fn optional_time<S: Serializer>(second: &Option<i64>, serializer: S) -> Result<S::Ok, S::Error> {
    second.map(text::time).serialize(serializer)
}

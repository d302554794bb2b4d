//! The exported facts about the credentials in one Secret. Pure. Times are Unix seconds.

use coffer_inventory::credentials::kind::Kind;

use crate::report::age::KeyDates;
use crate::report::credentials::credential::{Credential, ExpiryBasis, State};
use crate::report::credentials::place::Replacement;
use crate::report::row::Records;
use crate::search::options::Options;
use crate::search::replacement::KnownSecret;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Reminders {
    /// The first expiry that a value states, if that is near or past.
    pub(super) expiry: Option<i64>,
    /// The first deadline from `coffer.dev/replace-by`, if that is near or past.
    pub(super) deadline: Option<i64>,
    /// Whether the expiry or the deadline of a credential is unknown.
    pub(super) is_unknown: bool,
    /// Since when the oldest credential exists, at the latest.
    pub(super) oldest: Option<i64>,
}

impl Reminders {
    /// Evaluates the credentials of one Secret. Their copies in other Secrets do not count.
    pub(super) fn new(secret: &KnownSecret<'_>, records: &Records, options: &Options) -> Self {
        let places = secret.places(records, &KeyDates::new(&secret.outline.timeline, records.rotated));
        let credentials = Credential::all(places, secret.inventory.now.as_second(), options);
        let first_due = |basis| {
            // The certificate in `tls.crt` has a metric of its own.
            let has_metric = |it: &Credential| {
                basis == ExpiryBasis::Value && it.kind == Kind::Certificate && it.location.key == "tls.crt"
            };
            let due = credentials.iter().filter(|it| it.is_due() == Some(true) && !has_metric(it));
            due.filter_map(|it| it.expiry).filter(|it| it.basis == basis).map(|it| it.time).min()
        };
        Self {
            expiry: first_due(ExpiryBasis::Value),
            deadline: first_due(ExpiryBasis::ReplaceBy),
            // Whoever provides a keystore also renews it, unless a person has asked for a reminder.
            is_unknown: credentials.iter().any(|it| {
                it.state == State::Unknown
                    && (Replacement::ByHand <= it.rotation || secret.contents.replace_by.is_some())
            }),
            oldest: credentials.iter().filter_map(|it| Some(it.age?.time)).min(),
        }
    }

    pub(super) fn is_due(self) -> bool {
        self.expiry.is_some() || self.deadline.is_some() || self.is_unknown
    }
}

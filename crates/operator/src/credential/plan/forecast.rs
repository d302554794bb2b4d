//! The time of the next rotation. Pure.

use std::collections::BTreeMap;

use coffer_model::annotations::credentials::{Credentials, STORES, Term};
use coffer_model::annotations::rotation::is_paused;
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_types::time::Timestamp;

use super::expiry::{self, Share};
use crate::context::schedule;
use crate::generated::writer;

/// When the refresh interval or an expiry will next cause an issue. `None` if the owner is paused, is not periodic, or
/// only reads stored values, whose next change only their store knows.
pub(crate) fn next_issue(
    (object, spec): (&ExternalSecret, &Spec),
    credentials: &Credentials,
    terms: &BTreeMap<String, Term>,
    refreshed: Option<Timestamp>,
) -> Option<Timestamp> {
    let issues = writer::generates(spec) || credentials.entries.contains_key(STORES);
    if !issues || !spec.is_periodic() || is_paused(&object.annotations) {
        return None;
    }

    let share = Share::of(&object.annotations).unwrap_or_default();
    let replacements = credentials.entries.values().filter_map(|credential| {
        let term = expiry::term(credential, terms.get(&credential.state).copied())?;
        expiry::replacement(credential, term, share)
    });
    let last = refreshed?;
    let scheduled = last.checked_add(schedule::period(&object.key, spec.interval, last)).ok();

    let due = replacements.chain(scheduled).min()?;
    let wait = spec.windows.as_ref().and_then(|it| it.blocked_for(due)).unwrap_or_default();
    due.checked_add(wait).ok()
}

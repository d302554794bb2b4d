//! Keeps the receipts of values that were left in their stores for a day, so that undoing a mistake brings them back.
//! A receipt on the shelf wants no address, holds no store and deletes nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use coffer_providers::contract::{Found, SourceSecret};
use coffer_runtime::informer::Informer;
use coffer_types::time::Timestamp;

use super::entries::Write;
use super::ledger::{Location, Record};
use super::remote::{Remote, RemoteError};
use super::seed::Seed;
use super::survey::Survey;
use super::{PushSecret, conflict};

/// The longer an address was given up, the likelier it has another owner.
const LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// Each record, with the second in which its value was left.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Shelf(pub(super) BTreeMap<Location, (i64, Record)>);

impl Shelf {
    pub(super) fn expire(&mut self, now: Timestamp) {
        self.0.retain(|_, (left, _)| is_fresh(*left, now));
    }
}

fn is_fresh(left: i64, now: Timestamp) -> bool {
    now.as_second().abs_diff(left) < LIFETIME.as_secs()
}

/// Takes the receipt for `location` from the shelf, and restores it if the store shows that the value is still ours.
pub(super) async fn resume(
    survey: &mut Survey<'_>,
    cache: &Informer<PushSecret>,
    remote: &Remote,
    (source, write): (&SourceSecret, &Write<'_>),
    location: &Location,
) -> Result<(), RemoteError> {
    let Some((left, record)) = survey.ledger.shelf.0.get(location).cloned() else { return Ok(()) };
    let is_needed = survey.ledger.best(location).is_none_or(|known| known.standing < record.standing);
    if is_needed
        && is_fresh(left, survey.view.clock.now())
        && conflict::held(cache, survey.object, location).is_none()
        && is_ours(survey, remote, (source, write), &record).await?
    {
        survey.ledger.put(Record { store: remote.id.clone(), ..record });
    }
    survey.ledger.shelf.0.remove(location);
    Ok(())
}

/// Nothing kept others from the address meanwhile, so the receipt alone proves nothing.
async fn is_ours(
    survey: &Survey<'_>,
    remote: &Remote,
    (source, write): (&SourceSecret, &Write<'_>),
    record: &Record,
) -> Result<bool, RemoteError> {
    let found = remote.inspect(source, write).await?;
    if matches!(found, Found::Absent | Found::Equal | Found::Marked { equal: true }) {
        return Ok(true);
    }
    if let Some(version) = &record.version {
        let seed = remote.compare(&record.entry, version).await?;
        // A push that overwrites nothing may go by the marker, and its deletion checks the version again.
        if seed != Seed::Unknown || !survey.object.seeds() {
            return Ok(seed == Seed::Ours);
        }
    }
    // An edit in the store can keep the marker.
    Ok(matches!(found, Found::Marked { .. }) && !survey.has_read(record, source))
}

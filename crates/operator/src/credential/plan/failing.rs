//! A rotation that cannot begin, because its refresh keeps failing or has to wait. Pure.

use std::time::Duration;

use coffer_model::annotations::login::WAITING;
use coffer_model::annotations::rotation::{Rotation, Stage};
use coffer_model::eso::Condition;
use coffer_resolver::spec::ExternalSecret;
use coffer_types::time::Timestamp;

use super::findings::shortened;

/// How long refreshes may fail before the rotation counts as stuck.
const TOLERANCE: Duration = Duration::from_secs(120);

/// Since when the refreshes for one version of an ExternalSecret have failed.
#[derive(Clone)]
pub(crate) struct Failing {
    version: String,
    since: Timestamp,
    cause: String,
    /// When `cause` was last updated.
    noted: Timestamp,
}

impl Failing {
    /// Adds one more failure to the `earlier` ones. The count starts again for another `version`.
    pub(crate) fn after(
        earlier: Option<Box<Self>>,
        version: String,
        cause: &str,
        now: Timestamp,
    ) -> Box<Self> {
        let since = match earlier.filter(|it| it.version == version) {
            // Each write of the record causes another attempt, so a cause with a request ID would defeat the back-off.
            Some(it) if now.duration_since(it.noted).unsigned_abs() < TOLERANCE => return it,
            Some(it) => it.since,
            None => now,
        };
        Box::new(Self { version, since, cause: shortened(cause), noted: now })
    }
}

/// Notes in `record` whether the refresh is stuck, and returns the time from which a failing refresh counts as stuck.
/// `before` is the stored record, and `is_held` says whether the refresh waits for an earlier rotation.
pub(crate) fn note(
    object: &ExternalSecret,
    (before, record): (&Rotation, &mut Rotation),
    (failing, is_held): (Option<Box<Failing>>, bool),
    now: Timestamp,
) -> Option<Timestamp> {
    record.stuck_refresh.clear();
    let ready =
        Condition::ready(&object.status.conditions).filter(|it| !it.holds() || it.reason == WAITING)?;

    let version = object.synced_version(None);
    let failing = failing.filter(|it| it.version == version);
    let time = failing.as_ref().and_then(|it| it.since.checked_add(TOLERANCE).ok());
    let was_stuck = before.stuck_refresh == version && before.stage <= Stage::Delivering;
    let keeps_failing = time.is_some_and(|time| time <= now) || was_stuck;

    // A failing refresh must not hide the stage of a rotation that is under way.
    if keeps_failing && !record.stuck && (record.is_verified() || record.stage == Stage::Delivering) {
        let cause = failing.map(|it| it.cause).filter(|it| !it.is_empty());
        record.stage = Stage::Issuing;
        record.stuck = true;
        record.obstacle = cause.unwrap_or_else(|| ready.message.clone());
    }
    if keeps_failing || is_held && record.stuck {
        record.stuck_refresh = version;
    }
    time
}

//! The wait for a server that takes its password from the target. Pure.
//!
//! | The new values | The earlier ones | Within [`TIMEOUT`] | After it |
//! |---|---|---|---|
//! | log in | | cut over | cut over |
//! | do not | log in | wait | put the earlier ones back, and stall |
//! | do not | do not | wait | stall, and keep trying |

use std::time::Duration;

use coffer_model::annotations::rotation::{Generation, Rotation, Stage, Unaccepted};
use coffer_types::time::Timestamp;

use crate::context::schedule::span;
use crate::credential::ledger::companion::fallback;

/// How long a server has to accept new values. It covers a restart of the server.
const TIMEOUT: Duration = Duration::from_secs(300);
/// The limits of the pause between two logins, which is a tenth of the time since the delivery.
const PAUSES: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(60));

pub(crate) fn is_late(current: &Generation, now: Timestamp) -> bool {
    TIMEOUT <= span(current.delivered, now)
}

/// The time of the next login with the values of `current`.
pub(crate) fn next_login(current: &Generation, now: Timestamp) -> Timestamp {
    now.checked_add((span(current.delivered, now) / 10).clamp(PAUSES.0, PAUSES.1)).unwrap_or(now)
}

/// The generation that is put back if the server does not accept the current one.
pub(crate) fn earlier(record: &Rotation, now: Timestamp) -> Option<&Generation> {
    let number = fallback(record)?;
    record.previous().iter().find(|it| it.number == number && it.is_restorable(now))
}

/// The generation that has to be put back now.
pub(crate) fn due_undo(record: &Rotation, now: Timestamp) -> Option<u64> {
    record.current().filter(|it| it.unaccepted == Some(Unaccepted::TimedOut))?;
    earlier(record, now).map(|it| it.number)
}

/// Notes in `record` that it waits for the server, or that it has put the earlier values back.
pub(super) fn note(record: &mut Rotation, now: Timestamp) {
    let minutes = TIMEOUT.as_secs() / 60;
    match record.generations.as_slice() {
        [.., current] if current.unaccepted.is_some() && record.halt.is_empty() && !record.stuck => {
            record.stage = Stage::Rolling;
            record.stuck = is_late(current, now);
            let restart =
                if record.obstacle.is_empty() { String::new() } else { format!("; {}", record.obstacle) };
            record.obstacle = format!(
                "the server has not accepted the new values yet, so no client has restarted{restart}"
            );
        }
        [.., refused, current]
            if refused.unaccepted == Some(Unaccepted::TimedOut) && current.restores.is_some() =>
        {
            record.stuck = true;
            record.obstacle = format!(
                "the server did not accept generation {} within {minutes} minutes, so the earlier values were put back. \
                 Check that it takes its password from Secret {}, and rotate again",
                refused.number, record.target
            );
        }
        _ => {}
    }
}

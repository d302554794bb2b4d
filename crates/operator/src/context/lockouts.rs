//! Keeps repeated logins from locking an account.
//!
//! OpenBao locks one after five failures with less than 15 minutes between them. So after four rejections, whoever
//! caused them, no rejected login is repeated for 16 minutes. A new value or a person's request is still tried at once.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use parking_lot::Mutex;

const MAX_REJECTIONS: usize = 4;
/// The time after an account's last rejected login at which its rejections stop counting towards a lockout.
pub(crate) const QUIET_TIME: Duration = Duration::from_secs(16 * 60);

/// One attempt to log in, as digests.
#[derive(Clone, Copy)]
pub(crate) struct LoginId {
    /// A digest of the account. It includes the namespace, so that no tenant delays the logins of another.
    pub(crate) account: u64,
    /// A digest of the secret, and of the request that it is tried for.
    pub(crate) attempt: u64,
}

#[derive(Default)]
struct Rejections {
    count: usize,
    attempts: BTreeSet<u64>,
    /// The monotonic time of the last rejection.
    last: Duration,
    cause: String,
}

/// The rejected logins of each account since its last successful one. They delay further attempts that could lock the
/// account.
#[derive(Default)]
pub(crate) struct Lockouts(Mutex<HashMap<u64, Rejections>>);

impl Lockouts {
    /// If `login` must not be repeated yet, returns the time that is left and the server's last error message.
    pub(crate) fn wait(&self, login: LoginId, now: Duration) -> Option<(Duration, String)> {
        let accounts = self.0.lock();
        let known = accounts.get(&login.account)?;
        let left = (known.last + QUIET_TIME).saturating_sub(now);
        let applies = MAX_REJECTIONS <= known.count && known.attempts.contains(&login.attempt);
        (applies && !left.is_zero()).then(|| (left, known.cause.clone()))
    }

    pub(crate) fn accepted(&self, login: LoginId) {
        self.0.lock().remove(&login.account);
    }

    pub(crate) fn rejected(&self, login: LoginId, cause: &str, now: Duration) {
        let mut accounts = self.0.lock();
        accounts.retain(|_, it| now < it.last + QUIET_TIME);
        let known = accounts.entry(login.account).or_default();
        known.count += 1;
        known.attempts.insert(login.attempt);
        known.last = now;
        cause.clone_into(&mut known.cause);
    }
}

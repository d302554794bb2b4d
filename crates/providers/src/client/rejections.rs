//! Keeps the retries of a rejected login from locking its account.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;

use crate::contract::{FailureKind, ProviderError, Result};

/// How often a server may reject the same credentials before the login is not sent for a while. By default, Vault and
/// OpenBao lock an account at the fifth failure, and reset the count after 15 minutes. This leaves attempts for a
/// second mistake or a restart.
const ATTEMPTS: u32 = 2;
const PAUSE: Duration = Duration::from_secs(16 * 60);

/// The logins that a server has recently rejected, so that retries do not lock their accounts. The key is a digest of
/// the login with its credentials, so that a corrected one is sent at once. Times are monotonic.
#[derive(Debug, Default)]
pub(crate) struct Rejections(Mutex<HashMap<u64, Series>>);

#[derive(Debug, Default)]
struct Series {
    count: u32,
    ends: Duration,
    why: String,
}

impl Rejections {
    /// Fails if the login with this digest has been rejected so often lately that another attempt could lock its
    /// account.
    pub(crate) fn admit(&self, login: u64, now: Duration) -> Result<()> {
        let mut all = self.0.lock();
        all.retain(|_, series| now < series.ends);
        let Some(Series { why, .. }) = all.get(&login).filter(|it| ATTEMPTS <= it.count) else {
            return Ok(());
        };
        Err(ProviderError::auth(format!(
            "{why}. To avoid a lock-out, the same login is not sent for {} minutes",
            PAUSE.as_secs() / 60
        )))
    }

    pub(crate) fn record<T>(&self, login: u64, result: &Result<T>, now: Duration) {
        let mut all = self.0.lock();
        match result {
            Ok(_) => drop(all.remove(&login)),
            // A login endpoint responds to a wrong password with 400.
            Err(
                ProviderError { kind: FailureKind::Auth, message: why, .. }
                | ProviderError { kind: FailureKind::Config, message: why, .. },
            ) => {
                let series = all.entry(login).or_default();
                *series = Series { count: series.count + 1, ends: now + PAUSE, why: why.clone() };
            }
            Err(_) => {}
        }
    }

    pub(super) fn is_idle(&self, now: Duration) -> bool {
        self.0.lock().values().all(|series| series.ends <= now)
    }
}

//! Keeps a valid token: renews it, replaces it before its end or when it is rejected, and warns if neither works.

use std::sync::Arc;
use std::time::Duration;

use coffer_types::SecretBytes;
use coffer_types::time::{Clock, Timestamp, rfc3339};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Notify;

use super::client::Client;
use super::login::{Rejection, Source};
use crate::backend::BackendError;

/// The shortest pause between renewals of the token.
const MIN_RENEWAL: Duration = Duration::from_secs(1);
/// The longest pause between renewals of the token.
const MAX_RENEWAL: Duration = Duration::from_secs(3600);
/// The longest pause after a failed renewal, or while the token is about to end.
const RENEWAL_RETRY: Duration = Duration::from_secs(30);
/// How long before a token from a file expires for good the plugin starts to warn.
const NOTICE: Duration = Duration::from_secs(7 * 24 * 3600);
/// How often the warning about an expiring token repeats.
const WARNING_INTERVAL: Duration = Duration::from_secs(3600);
/// The least time between two AppRole logins after denied requests, because a wrong policy denies every new token too.
const LOGIN_INTERVAL: Duration = Duration::from_secs(10);

/// A client together with the token that it sends.
pub(super) struct Session {
    pub(super) client: Client,
    source: Source,
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
    /// Locked while the token is replaced, so that concurrent requests cause one login.
    rejection: tokio::sync::Mutex<Option<Rejection>>,
    /// Notified when a request has replaced the token with another, whose lifetime may be shorter.
    replaced: Notify,
}

/// What is known about the current token. Durations are monotonic times.
#[derive(Default)]
struct State {
    token: Option<SecretBytes>,
    /// When the token expires, if it can be neither renewed further nor replaced.
    end: Option<Timestamp>,
    next_warning: Duration,
    next_login: Duration,
}

/// The response of `lookup-self`. Times are in seconds.
#[derive(Default, Deserialize)]
#[serde(default)]
struct TokenInfo {
    display_name: String,
    accessor: String,
    /// 0 for a token that never expires.
    creation_ttl: u64,
    ttl: u64,
    creation_time: u64,
    explicit_max_ttl: u64,
}

impl TokenInfo {
    /// The time until the end that no renewal can move. `granted` is the lifetime that a renewal just gave.
    ///
    /// The maximum TTL of a role or a mount is not shown. It is reached once a renewal gives less than at first.
    fn time_left(&self, granted: Option<u64>, now: Timestamp) -> Option<Duration> {
        if granted.unwrap_or(0) < self.creation_ttl {
            return Some(Duration::from_secs(self.ttl));
        }
        let age = now.as_second().unsigned_abs().saturating_sub(self.creation_time);
        (0 < self.explicit_max_ttl).then(|| Duration::from_secs(self.explicit_max_ttl.saturating_sub(age)))
    }
}

impl Session {
    /// Creates a session, and checks that the files with its credentials are readable. No request is sent.
    pub(super) fn new(client: Client, source: Source, clock: Arc<dyn Clock>) -> Result<Self, String> {
        let state = Mutex::new(State { token: source.open()?, ..State::default() });
        Ok(Self { client, source, clock, state, rejection: Default::default(), replaced: Notify::new() })
    }

    pub(super) fn end(&self) -> Option<Timestamp> {
        self.state.lock().end
    }

    /// Sends a request. If it is denied, it is sent once more with a new token.
    pub(super) async fn call(&self, path: &str, body: Option<&Value>) -> Result<Value, BackendError> {
        let current = self.state.lock().token.clone();
        let mut token = match current {
            Some(token) => token,
            None => self.replace_denied(None).await?,
        };
        let mut result = self.client.call(Some(&token), path, body).await;
        if matches!(result, Err(BackendError::Denied(_))) {
            let next = self.replace_denied(Some(token.clone())).await?;
            if next != token {
                token = next;
                result = self.client.call(Some(&token), path, body).await;
            }
        }

        let Err(BackendError::Denied(denial)) = result else { return result };
        let owner = match self.source {
            Source::AppRole(_) => "the AppRole".to_owned(),
            Source::File(_) => match self.look_up(&token).await {
                Ok(info) => format!("{:?}, accessor {}", info.display_name, info.accessor),
                Err(_) => "an unknown identity".to_owned(),
            },
        };
        Err(BackendError::Denied(format!("{denial} of {owner} ({})", self.source.file().display())))
    }

    /// Returns a token to use in place of `denied`. It is the current one if another request has already replaced
    /// `denied`, or if the last login was too recent.
    async fn replace_denied(&self, denied: Option<SecretBytes>) -> Result<SecretBytes, BackendError> {
        let mut rejection = self.rejection.lock().await;
        let now = self.clock.monotonic();
        let current = self.state.lock().token.clone();
        let is_too_soon = now < self.state.lock().next_login;
        if let Some(token) = current.filter(|token| is_too_soon || Some(token) != denied.as_ref()) {
            return Ok(token);
        }

        let token = self.source.token(&self.client, &mut rejection, now).await?;
        if Some(&token) != denied.as_ref() {
            let is_repeated_login = denied.is_some() && matches!(self.source, Source::AppRole(_));
            let next_login = if is_repeated_login { now + LOGIN_INTERVAL } else { now };
            *self.state.lock() = State { token: Some(token.clone()), next_login, ..State::default() };
            self.replaced.notify_one();
        }
        Ok(token)
    }

    async fn look_up(&self, token: &SecretBytes) -> Result<TokenInfo, BackendError> {
        let path = "auth/token/lookup-self";
        let response = self.client.call(Some(token), path, None).await?;
        TokenInfo::deserialize(&response["data"])
            .map_err(|_| BackendError::Unavailable(format!("{} described no token", self.client.url(path))))
    }

    /// Keeps the token valid until the future is dropped.
    pub(super) async fn maintain(&self) {
        let mut pause = RENEWAL_RETRY;
        let mut was_failing = false;
        loop {
            let result = self.extend().await;
            if let (Err(error), false) = (&result, was_failing) {
                tracing::warn!(%error, "cannot renew the transit token");
            }
            was_failing = result.is_err();
            pause = result.unwrap_or(pause.min(RENEWAL_RETRY));
            tokio::select! {
                () = self.clock.sleep(pause) => {}
                () = self.replaced.notified() => {}
            }
        }
    }

    /// Renews the token, or replaces it if it is about to end. Returns the pause until the next time.
    async fn extend(&self) -> Result<Duration, BackendError> {
        let Some(token) = self.state.lock().token.clone() else { return Ok(MAX_RENEWAL) };
        let granted = match self.client.call(Some(&token), "auth/token/renew-self", Some(&json!({}))).await {
            Ok(renewed) => renewed["auth"]["lease_duration"].as_u64(),
            Err(error @ BackendError::Unavailable(_)) => return Err(error),
            Err(_) => None,
        };
        let info = match self.look_up(&token).await {
            Ok(info) => info,
            // A policy may allow the renewal but not the lookup.
            Err(error) => return granted.map(renewal_pause).ok_or(error),
        };

        let now = self.clock.now();
        let left = info.time_left(granted, now);
        let end = left.and_then(|left| now.checked_add(left).ok());
        let notice = match self.source {
            Source::File(_) => NOTICE,
            // A new token is not replaced at once, even if it cannot be renewed.
            Source::AppRole(_) => {
                Duration::from_secs(info.creation_ttl).saturating_sub(renewal_pause(info.creation_ttl) / 2)
            }
        };
        if left.is_none_or(|left| notice < left) {
            self.state.lock().end = end.filter(|_| matches!(self.source, Source::File(_)));
            return Ok(renewal_pause(info.ttl));
        }

        let successor = self.replace_ending(&token).await;
        if let Err(cause) = &successor {
            self.warn_of(end, cause);
        }
        Ok(renewal_pause(successor.unwrap_or(info).ttl).min(RENEWAL_RETRY))
    }

    /// Replaces a token that still works, but only with one that the server knows.
    async fn replace_ending(&self, ending: &SecretBytes) -> Result<TokenInfo, BackendError> {
        let mut rejection = self.rejection.lock().await;
        let token = self.source.token(&self.client, &mut rejection, self.clock.monotonic()).await?;
        if token == *ending {
            let file = self.source.file().display();
            return Err(BackendError::Denied(format!("write a new token to {file}, or use an AppRole")));
        }
        let info = self.look_up(&token).await?;
        *self.state.lock() = State { token: Some(token), ..State::default() };
        tracing::info!("replaced the transit token before its end");
        Ok(info)
    }

    /// Records when the token ends, and logs a warning unless one was logged recently.
    fn warn_of(&self, end: Option<Timestamp>, cause: &BackendError) {
        let now = self.clock.monotonic();
        let mut state = self.state.lock();
        state.end = end;
        if let Some(end) = end.filter(|_| state.next_warning <= now) {
            state.next_warning = now + WARNING_INTERVAL;
            tracing::warn!("the transit token cannot be renewed beyond {}: {cause}", rfc3339(end));
        }
    }
}

/// Returns the pause before the next renewal: a third of `lifetime` in seconds, where 0 means no expiry.
fn renewal_pause(lifetime: u64) -> Duration {
    match lifetime {
        0 => MAX_RENEWAL,
        _ => (Duration::from_secs(lifetime) / 3).clamp(MIN_RENEWAL, MAX_RENEWAL),
    }
}

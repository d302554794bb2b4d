//! How long a Vault token is used, and when it may be revoked.
//!
//! A lease or child token ends when the token that created it expires, is revoked or has its last use.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use coffer_types::SecretBytes;

use super::Mount;

/// A token is replaced this long before it expires, or halfway through a shorter lifetime.
const EXPIRY_MARGIN: Duration = Duration::from_secs(60);
/// A Vault token whose requests can create leases is used for only its lifetime divided by this. A lease ends with its
/// token, so it gets the rest.
const LEASING_FRACTION: u32 = 10;

/// Whether requests to Vault can create leases. A lease ends with its token, so this decides how long a token is used
/// and whether it may be revoked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Leases {
    Possible,
    Impossible,
    /// The request renews, looks up or revokes another token's lease, so a lease in the response does not depend on
    /// this token.
    Foreign,
}

impl Leases {
    /// Returns whether requests to `mount` can create leases. The paths of KV v1 can belong to any engine.
    pub(crate) fn of(mount: &Mount) -> Self {
        if mount.versioned { Self::Impossible } else { Self::Possible }
    }
}

/// A Vault token. Each request in flight holds a reference to it, so that it is not revoked meanwhile.
pub(super) struct Token {
    pub(super) secret: SecretBytes,
    pub(super) source: Source,
    /// Whether the token has a limited number of uses (`token_num_uses`).
    pub(super) is_limited: bool,
    /// The monotonic time at which it expires, if its login has said so.
    pub(super) ends: Option<Duration>,
    /// How many requests have, or may have, created a lease with this token. It is revoked only at zero.
    leases: AtomicUsize,
}

/// Where a token comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// The token is from the user's Secret, so it is never revoked.
    Static,
    /// The token is from this client's own login, and nobody else has it.
    Login,
    /// The token is from a login through a caching proxy, which gives it to other clients too.
    SharedLogin,
}

/// A token from our own login that no request uses and no lease depends on.
pub(super) struct Revocable(SecretBytes);

impl Revocable {
    pub(super) fn secret(&self) -> &SecretBytes {
        &self.0
    }
}

impl Token {
    /// Notes that a lease may depend on this token, which keeps it from being revoked. Call it before a request that
    /// may create one, so that cancelling that request is safe.
    pub(super) fn assume_lease(&self) {
        self.leases.fetch_add(1, Ordering::Relaxed);
    }

    /// Withdraws one [`Self::assume_lease`], after the response showed that there is no lease.
    pub(super) fn rule_out_lease(&self) {
        self.leases.fetch_sub(1, Ordering::Relaxed);
    }

    fn into_revocable(self) -> Option<Revocable> {
        (self.source == Source::Login && self.leases.into_inner() == 0).then_some(Revocable(self.secret))
    }
}

/// A token as a login or a Secret supplies it.
pub(super) struct Grant {
    pub(super) secret: SecretBytes,
    pub(super) source: Source,
    pub(super) lifetime: Option<Duration>,
    pub(super) uses: Option<u64>,
}

/// The current token of one client, and the replaced ones that still await their revocation.
#[derive(Default)]
pub(super) struct Tokens {
    current: Option<Current>,
    replaced: Vec<Arc<Token>>,
}

struct Current {
    token: Arc<Token>,
    /// The monotonic time from which the token gets no further request.
    until: Duration,
    uses: Option<u64>,
}

impl Tokens {
    /// Whether the next request needs a login.
    pub(super) fn need_login(&self, now: Duration) -> bool {
        self.current.as_ref().is_none_or(|current| current.until <= now || current.uses == Some(0))
    }

    /// Makes the token of a login that began at `now` the current one.
    pub(super) fn replace(&mut self, grant: Grant, now: Duration, leases: Leases) {
        let Grant { secret, mut source, lifetime, uses } = grant;
        if self.current.take_if(|current| current.token.secret == secret).is_some() && source == Source::Login
        {
            source = Source::SharedLogin;
        }
        self.retire();
        let usable = lifetime.map_or(Duration::MAX, |lifetime| match leases {
            Leases::Possible => lifetime / LEASING_FRACTION,
            Leases::Impossible | Leases::Foreign => lifetime - EXPIRY_MARGIN.min(lifetime / 2),
        });
        let ends = lifetime.map(|lifetime| now.saturating_add(lifetime));
        let token = Token { secret, source, is_limited: uses.is_some(), ends, leases: AtomicUsize::new(0) };
        self.current = Some(Current { token: Arc::new(token), until: now.saturating_add(usable), uses });
    }

    /// Returns the current Vault token for one request, and counts that against its uses if they are limited.
    pub(super) fn reserve(&mut self, leases: Leases) -> Option<Arc<Token>> {
        let current = self.current.as_mut()?;
        if let Some(uses) = &mut current.uses {
            *uses = uses.saturating_sub(1);
            // Retries spend uses too, so only a token that no other request gets is safe from its last use.
            if leases == Leases::Possible {
                current.until = Duration::ZERO;
            }
        }
        Some(current.token.clone())
    }

    /// The token of the latest request.
    pub(super) fn latest(&self) -> Option<Arc<Token>> {
        self.current.as_ref().map(|current| current.token.clone())
    }

    /// Whether `token` is still the current one.
    pub(super) fn is_current(&self, token: &Arc<Token>) -> bool {
        self.current.as_ref().is_some_and(|current| Arc::ptr_eq(&current.token, token))
    }

    /// Stops using `token` after the server has rejected it, so that the next request logs in again.
    pub(super) fn reject(&mut self, token: &Arc<Token>) {
        if let Some(current) = self.current.as_mut().filter(|current| Arc::ptr_eq(&current.token, token)) {
            current.until = Duration::ZERO;
        }
    }

    /// Stops using the current token, and queues it for revocation. Vault itself revokes one that has no use left.
    pub(super) fn retire(&mut self) {
        let old = self.current.take().filter(|current| current.uses != Some(0));
        self.replaced.extend(old.map(|current| current.token));
    }

    /// Removes the replaced tokens that no request uses, and returns those that may be revoked.
    pub(super) fn take_revocable(&mut self) -> Vec<Revocable> {
        let mut revocable = Vec::new();
        for token in std::mem::take(&mut self.replaced) {
            match Arc::try_unwrap(token) {
                Ok(unused) => revocable.extend(unused.into_revocable()),
                Err(in_use) => self.replaced.push(in_use),
            }
        }
        revocable
    }
}

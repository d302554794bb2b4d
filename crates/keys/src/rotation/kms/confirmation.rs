//! Has the agents check their servers again while a migration runs.
//!
//! A report can be a minute old. A server that has just learned a new key ID writes values that look stale, and a
//! migration through that server would move every value to a key that no other server or site has confirmed.

use std::time::Duration;

use super::Facts;

/// How long a migration to a new KMS key may continue after all agents have confirmed that their servers use it.
const VALIDITY: Duration = Duration::from_secs(15);
/// How long an agent has to check its server again during a migration. A slower one is reported and gets a new token.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Keeps the agents' reports fresh during a migration to a new KMS key. The manager publishes a token (the challenge),
/// which each agent repeats once it has checked its server again.
#[derive(Debug, Clone, Default)]
pub(super) struct Confirmation {
    /// The token that the agents must repeat, and the time of its creation.
    challenge: Option<(String, Duration)>,
    /// The monotonic time since which the migration has been waiting for some agent to repeat the token.
    waiting_since: Option<Duration>,
    confirmed_at: Option<Duration>,
}

/// The agents for which a migration waits.
pub(super) struct Unconfirmed {
    pub(super) nodes: String,
    pub(super) is_overdue: bool,
}

impl Confirmation {
    pub(super) fn token(&self) -> Option<&str> {
        self.challenge.as_ref().map(|(token, _)| token.as_str())
    }

    /// Succeeds if all agents have checked their servers within [`VALIDITY`]. Otherwise it issues a token for them to
    /// repeat, and returns those that have not.
    pub(super) fn check(&mut self, facts: &Facts<'_>) -> Result<(), Unconfirmed> {
        let now = facts.monotonic;
        if self.confirmed_at.is_some_and(|at| now < at + VALIDITY) {
            return Ok(());
        }

        self.challenge.take_if(|(_, created_at)| *created_at + TIMEOUT <= now);
        let (token, _) = self.challenge.get_or_insert_with(|| (format!("kms/{}/{now:?}", facts.now), now));
        let nodes = facts.members.not_repeating(token);
        if nodes.is_empty() {
            *self = Self { confirmed_at: Some(now), ..Self::default() };
            return Ok(());
        }

        let is_overdue = *self.waiting_since.get_or_insert(now) + TIMEOUT <= now;
        Err(Unconfirmed { nodes: nodes.join(", "), is_overdue })
    }
}

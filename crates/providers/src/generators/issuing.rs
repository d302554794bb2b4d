//! What Coffer's own generators have in common.

use std::time::Duration;

use coffer_types::go::duration::parse_non_negative;
use data_encoding::HEXLOWER;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::contract::{ProviderContext, ProviderError, Result};

/// The longest `deliveryDelay`, the wait between a new credential's check and its delivery. A restart of the operator
/// begins the delay again, so a long one might never end.
const MAX_DELAY: Duration = Duration::from_secs(900);

#[derive(Clone, Copy, Deserialize, JsonSchema)]
#[serde(try_from = "String")]
pub(super) struct DeliveryDelay(Duration);

impl TryFrom<String> for DeliveryDelay {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let delay = parse_non_negative(&text).ok().filter(|it| *it <= MAX_DELAY);
        delay.map(Self).ok_or("expected a duration of at most 15m, such as 30s")
    }
}

impl From<DeliveryDelay> for Duration {
    fn from(delay: DeliveryDelay) -> Self {
        delay.0
    }
}

/// Returns 128 random bits in hexadecimal digits.
pub(super) fn random(context: &ProviderContext) -> Result<String> {
    let mut bytes = [0; 16];
    context.random().fill(&mut bytes).map_err(|error| ProviderError::retryable(error.to_string()))?;
    Ok(HEXLOWER.encode(&bytes))
}

/// Generates a password. Its fixed ending satisfies the policies that require each class of characters.
pub(super) fn password(context: &ProviderContext) -> Result<String> {
    Ok(random(context)? + "_aZ9")
}

//! The claims of a token that a registry has issued.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use serde_json::Value as Json;

/// The claim `exp`, in Unix time.
pub(super) fn expiry(token: &str) -> Option<f64> {
    let [_, claims, _] = token.split('.').collect::<Vec<_>>()[..] else { return None };
    serde_json::from_slice::<Json>(&BASE64_URL_SAFE_NO_PAD.decode(claims).ok()?).ok()?["exp"].as_f64()
}

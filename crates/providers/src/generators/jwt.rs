//! The claims of a token that a registry or the API server has issued. No signature is checked.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use serde_json::Value as Json;

/// The claim `exp`, in Unix time.
pub(super) fn expiry(token: &str) -> Option<f64> {
    claims(token)?["exp"].as_f64()
}

/// The claim `aud`, which is one string or a list. `None` unless it names an audience.
pub(super) fn audiences(token: &str) -> Option<Vec<String>> {
    let audiences: Vec<String> = match claims(token)?.get_mut("aud")?.take() {
        Json::String(audience) => vec![audience],
        list => serde_json::from_value(list).ok()?,
    };
    (!audiences.is_empty()).then_some(audiences)
}

fn claims(token: &str) -> Option<Json> {
    let [_, claims, _] = token.split('.').collect::<Vec<_>>()[..] else { return None };
    serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(claims).ok()?).ok()
}

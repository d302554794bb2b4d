//! The signature, audience and lifetime of an ID token.

use coffer_config::authentication::Issuer;
use coffer_types::go::quote::{go_quote, quote_list};
use coffer_types::time::{Clock, Timestamp};
use serde_json::Value as Json;

use super::keys::KeySet;
use crate::outbound::strings;
use crate::tokens::jws::Jws;

/// The tolerated clock skew for a JWT's `nbf` (not before) claim, in seconds. There is none for `exp`.
const LEEWAY: i64 = 60;

/// The `iss` claim, before verification.
pub(super) fn claimed_issuer<'t>(token: &'t Jws<'_>) -> &'t str {
    match token.claims.get("iss").and_then(Json::as_str).unwrap_or_default() {
        // Google omits the scheme from some tokens.
        "accounts.google.com" => "https://accounts.google.com",
        issuer => issuer,
    }
}

/// Checks a JWT's algorithm, signature, audience and lifetime, and returns its claims as an object.
pub(super) async fn verify(
    token: Jws<'_>,
    config: &Issuer,
    keys: &KeySet,
    clock: &dyn Clock,
) -> Result<Json, String> {
    if !config.algorithms.iter().any(|algorithm| algorithm == token.algorithm()) {
        return Err(format!(
            "oidc: id token signed with unsupported algorithm, expected {} got {}",
            quote_list(&config.algorithms),
            go_quote(token.algorithm())
        ));
    }

    keys.verify(&token).await.map_err(|error| format!("failed to verify signature: {error}"))?;
    let claims = Json::Object(token.claims);
    check_audience(&claims, &config.audiences)?;
    check_lifetime(&claims, clock.now())?;
    Ok(claims)
}

/// Reads a claim that is a string or a list of strings.
pub(super) fn one_or_many(claim: &Json) -> Option<Vec<String>> {
    claim.as_str().map(|one| vec![one.to_owned()]).or_else(|| strings(claim))
}

fn check_audience(claims: &Json, accepted: &[String]) -> Result<(), String> {
    let audiences = one_or_many(&claims["aud"]).ok_or_else(|| malformed("aud"))?;
    if audiences.iter().any(|audience| accepted.contains(audience)) {
        return Ok(());
    }

    let expected = match accepted {
        [one] => go_quote(one),
        many => format!("in {}", quote_list(many)),
    };
    Err(format!("oidc: expected audience {expected} got {}", quote_list(&audiences)))
}

fn check_lifetime(claims: &Json, now: Timestamp) -> Result<(), String> {
    let format_time = |time: Timestamp| time.strftime("%Y-%m-%d %H:%M:%S +0000 UTC").to_string();
    let expires = time(claims, "exp")?;
    if expires < now {
        return Err(format!("oidc: token is expired (Token Expiry: {})", format_time(expires)));
    }

    let not_before = if claims["nbf"].is_null() { now } else { time(claims, "nbf")? };
    if now.as_second() + LEEWAY < not_before.as_second() {
        return Err(format!(
            "oidc: current time {} before the nbf (not before) time: {}",
            format_time(now),
            format_time(not_before)
        ));
    }
    Ok(())
}

/// Reads a claim in Unix seconds. Some issuers write these with a fraction or in quotes.
fn time(claims: &Json, name: &str) -> Result<Timestamp, String> {
    let claim = &claims[name];
    let seconds = claim.as_f64().or_else(|| serde_json::from_str(claim.as_str()?).ok());
    let seconds = seconds.map(|seconds| (seconds as i64).min(Timestamp::MAX.as_second()));
    seconds.and_then(|seconds| Timestamp::from_second(seconds).ok()).ok_or_else(|| malformed(name))
}

fn malformed(claim: &str) -> String {
    format!("oidc: failed to unmarshal claims: {claim} is missing or has the wrong type")
}

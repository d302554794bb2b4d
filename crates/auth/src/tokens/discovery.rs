//! The OpenID provider document and the key set, with which other services verify service account tokens.

use super::jws::{KeyError, PublicKey};

/// The path of the OpenID provider document, which describes the issuer of service account tokens.
pub const CONFIGURATION_PATH: &str = "/.well-known/openid-configuration";
/// The path of the public keys that verify service account tokens, as a JSON Web Key Set.
pub const JWKS_PATH: &str = "/openid/v1/jwks";
/// The `Content-Type` of the OpenID provider document.
pub const CONFIGURATION_CONTENT_TYPE: &str = "application/json";
/// The `Content-Type` of the JSON Web Key Set that verifies service account tokens.
pub const JWKS_CONTENT_TYPE: &str = "application/jwk-set+json";
/// The `Cache-Control` header of the OpenID provider document and of its key set.
pub const CACHE_CONTROL: &str = "public, max-age=3600";

/// The JSON bodies of the OpenID provider document and the key set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Documents {
    /// Body of [`CONFIGURATION_PATH`].
    pub configuration: String,
    /// Body of [`JWKS_PATH`].
    pub jwks: String,
}

/// The URL of the key set of the server that clients reach at `external_address`, a host and port.
pub fn jwks_uri(external_address: &str) -> String {
    format!("https://{external_address}{JWKS_PATH}")
}

/// Builds the OpenID provider document and the key set, with which other services verify service account tokens.
/// `jwks_uri` is announced as the URL of the key set.
///
/// # Errors
/// Upstream's message, if `issuer` is not an HTTPS URL without query and fragment. The documents are then not
/// served.
pub fn documents(issuer: &str, jwks_uri: &str, keys: &[PublicKey]) -> Result<Documents, String> {
    if issuer.is_empty() {
        return Err("empty issuer URL".to_owned());
    }
    if !issuer.starts_with("https://") {
        return Err(format!("issuer URL must use https scheme, got: {issuer}"));
    }
    let (before_fragment, fragment) = issuer.split_once('#').unwrap_or((issuer, ""));
    if before_fragment.contains('?') {
        return Err(format!("issuer URL may not include a query, got: {issuer}"));
    }
    if !fragment.is_empty() {
        return Err(format!("issuer URL may not include a fragment, got: {issuer}"));
    }

    let mut algorithms: Vec<&str> = keys.iter().map(PublicKey::algorithm).collect();
    algorithms.sort_unstable();
    algorithms.dedup();
    let configuration = format!(
        r#"{{"issuer":{},"jwks_uri":{},"response_types_supported":["id_token"],"subject_types_supported":["public"],"id_token_signing_alg_values_supported":{}}}"#,
        json(issuer),
        json(jwks_uri),
        serde_json::Value::from(algorithms),
    );

    let jwks = jwks(keys).map_err(|error| error.to_string())?;
    Ok(Documents { configuration, jwks })
}

fn jwks(keys: &[PublicKey]) -> Result<String, KeyError> {
    let mut entries = Vec::new();
    for key in keys {
        let members: Vec<String> =
            key.to_jwk()?.into_iter().map(|(name, text)| format!("{}:{}", json(name), json(&text))).collect();
        entries.push(format!("{{{}}}", members.join(",")));
    }
    Ok(format!(r#"{{"keys":[{}]}}"#, entries.join(",")))
}

fn json(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

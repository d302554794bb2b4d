//! `spec.provider.beyondtrust`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::contract::{Result, config};
use crate::credentials::inline::ValueOrRef;

/// BeyondTrust Password Safe.
#[derive(Deserialize, JsonSchema)]
pub struct Spec {
    /// An API key or OAuth client credentials.
    pub(super) auth: Auth,
    /// The server and what to read from it.
    pub(super) server: Server,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Auth {
    /// The API key, followed by `;runas=USER;`.
    pub(super) api_key: Option<ValueOrRef>,
    /// The OAuth client ID.
    pub(super) client_id: Option<ValueOrRef>,
    /// The OAuth client secret.
    pub(super) client_secret: Option<ValueOrRef>,
    /// A PEM client certificate.
    pub(super) certificate: Option<ValueOrRef>,
    /// Its PEM private key.
    pub(super) certificate_key: Option<ValueOrRef>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Server {
    /// Ends in `/BeyondTrust/api/public/v3`.
    pub(super) api_url: String,
    /// `3.0`, `3.1` or `3.2`. Pushes require it.
    #[serde(default)]
    pub(super) api_version: String,
    /// `SECRET`, `MANAGED_ACCOUNT` (the default) or `ALL`.
    #[serde(default)]
    retrieval_type: String,
    /// Separates a key's parts. Defaults to `/`.
    #[serde(default)]
    pub(super) separator: String,
    /// Whether the server returns passwords.
    #[serde(default = "enabled")]
    pub(super) decrypt: bool,
    /// Ignored: certificates are always verified.
    #[serde(rename = "verifyCA")]
    verify_ca: bool,
    /// A request's time limit. Defaults to 45.
    #[serde(default)]
    pub(super) client_time_out_seconds: isize,
}

/// What a key names.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Secret,
    ManagedAccount,
}

impl Server {
    /// The one kind that the store reads, or `None` for both.
    pub(super) fn only_kind(&self) -> Result<Option<Kind>> {
        match self.retrieval_type.to_uppercase().as_str() {
            "SECRET" => Ok(Some(Kind::Secret)),
            "MANAGED_ACCOUNT" | "" => Ok(Some(Kind::ManagedAccount)),
            "ALL" => Ok(None),
            _ => Err(config("retrievalType must be MANAGED_ACCOUNT, SECRET or ALL")),
        }
    }

    /// The kind that `key` names, and the key without its prefix.
    pub(super) fn split<'a>(&self, key: &'a str) -> Result<(Kind, &'a str)> {
        let prefixes = [("secret:", Kind::Secret), ("managed:", Kind::ManagedAccount)];
        let prefixed =
            prefixes.into_iter().find_map(|(prefix, kind)| Some((kind, key.strip_prefix(prefix)?)));
        match (prefixed, self.only_kind()?) {
            (None, Some(only)) => Ok((only, key)),
            (None, None) => {
                Err(config(format!("with retrievalType ALL, {key:?} must start with managed: or secret:")))
            }
            (Some((kind, _)), Some(only)) if kind != only => Err(config(format!(
                "the prefix of {key:?} does not match the store's retrievalType; use ALL to read both kinds"
            ))),
            (Some(found), _) => Ok(found),
        }
    }

    /// Returns the option that would skip the verification of certificates, if it is set.
    pub(super) fn unverified(&self) -> Option<&'static str> {
        (!self.verify_ca).then_some("verifyCA: false")
    }
}

fn enabled() -> bool {
    true
}

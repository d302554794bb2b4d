//! The authentication flags of `coffer apiserver`.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::BoolishValueParser;
use clap::{ArgAction, Args};
use coffer_types::go::url::Url;

use crate::flags::go_duration;

/// The authenticators beyond client certificates, the token file and service account tokens.
#[derive(Debug, Clone, Args)]
pub(crate) struct AuthenticationFlags {
    /// Treat requests without credentials as system:anonymous [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true",
          value_parser = BoolishValueParser::new())]
    pub(crate) anonymous_auth: Option<bool>,

    /// Audiences that tokens for this server may have; defaults to --service-account-issuer
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', value_parser = not_blank)]
    pub(crate) api_audiences: Vec<String>,

    /// AuthenticationConfiguration with JWT issuers and anonymous paths; reloaded when it changes
    #[arg(long, value_name = "FILE")]
    pub(crate) authentication_config: Option<PathBuf>,

    /// Kubeconfig of a webhook that authenticates unknown bearer tokens
    #[arg(long, value_name = "FILE")]
    pub(crate) authentication_token_webhook_config_file: Option<PathBuf>,

    /// TokenReview version of the webhook: v1 or v1beta1
    #[arg(long, value_name = "VERSION", default_value = "v1beta1")]
    pub(crate) authentication_token_webhook_version: String,

    /// How long to cache the webhook's responses
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = go_duration)]
    pub(crate) authentication_token_webhook_cache_ttl: Duration,

    /// Accept the bootstrap tokens that are stored in kube-system
    #[arg(long, value_name = "BOOL", default_value_t = false, num_args = 0..=1, require_equals = true,
          default_missing_value = "true", action = ArgAction::Set, value_parser = BoolishValueParser::new())]
    pub(crate) enable_bootstrap_token_auth: bool,

    #[command(flatten)]
    pub(crate) oidc: Oidc,

    #[command(flatten)]
    pub(crate) proxy: RequestHeaders,

    #[command(flatten)]
    pub(crate) service_accounts: ServiceAccounts,
}

/// One OpenID Connect issuer.
#[derive(Debug, Clone, Args)]
pub(crate) struct Oidc {
    /// HTTPS URL of an OpenID Connect issuer, instead of --authentication-config
    #[arg(long, value_name = "URL")]
    pub(crate) oidc_issuer_url: Option<String>,

    /// Audience of the issuer's ID tokens
    #[arg(long, value_name = "ID")]
    pub(crate) oidc_client_id: Option<String>,

    /// Certificate authority of the issuer; defaults to the system's
    #[arg(long, value_name = "FILE")]
    pub(crate) oidc_ca_file: Option<PathBuf>,

    /// Claim with the user name [default: sub]
    #[arg(long, value_name = "CLAIM")]
    pub(crate) oidc_username_claim: Option<String>,

    /// Prefix of user names, or - for none; defaults to ISSUER# unless the claim is email
    #[arg(long, value_name = "PREFIX")]
    pub(crate) oidc_username_prefix: Option<String>,

    /// Claim with the user's groups
    #[arg(long, value_name = "CLAIM")]
    pub(crate) oidc_groups_claim: Option<String>,

    /// Prefix of group names
    #[arg(long, value_name = "PREFIX")]
    pub(crate) oidc_groups_prefix: Option<String>,

    /// Accepted signature algorithms: RS, PS or ES with 256, 384 or 512 [default: RS256]
    #[arg(long, value_name = "ALG,…", value_delimiter = ',')]
    pub(crate) oidc_signing_algs: Vec<String>,

    /// Claim that every ID token must have; repeat for more
    #[arg(long, value_name = "CLAIM=VALUE", value_parser = claim_and_value)]
    pub(crate) oidc_required_claim: Vec<(String, String)>,
}

/// An authenticating proxy.
#[derive(Debug, Clone, Args)]
pub(crate) struct RequestHeaders {
    /// Certificate authority of proxies that may name the user in request headers
    #[arg(long, value_name = "FILE")]
    pub(crate) requestheader_client_ca_file: Option<PathBuf>,

    /// Common names of those proxies; any if empty
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    pub(crate) requestheader_allowed_names: Vec<String>,

    /// Headers with the user name, such as X-Remote-User
    #[arg(long, value_name = "HEADER,…", value_delimiter = ',')]
    pub(crate) requestheader_username_headers: Vec<String>,

    /// Headers with the user's UID, such as X-Remote-Uid
    #[arg(long, value_name = "HEADER,…", value_delimiter = ',')]
    pub(crate) requestheader_uid_headers: Vec<String>,

    /// Headers with the user's groups, such as X-Remote-Group
    #[arg(long, value_name = "HEADER,…", value_delimiter = ',')]
    pub(crate) requestheader_group_headers: Vec<String>,

    /// Prefixes of headers with extra attributes, such as X-Remote-Extra-
    #[arg(long, value_name = "PREFIX,…", value_delimiter = ',')]
    pub(crate) requestheader_extra_headers_prefix: Vec<String>,
}

/// The lifetime of service account tokens.
#[derive(Debug, Clone, Args)]
pub(crate) struct ServiceAccounts {
    /// Reject a legacy token whose Secret was deleted; cannot be turned off
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true",
          value_parser = BoolishValueParser::new())]
    pub(crate) service_account_lookup: Option<bool>,

    /// Keep the tokens that are injected into pods valid for a year
    #[arg(long, value_name = "BOOL", default_value_t = true, num_args = 0..=1, require_equals = true,
          default_missing_value = "true", action = ArgAction::Set, value_parser = BoolishValueParser::new())]
    pub(crate) service_account_extend_token_expiration: bool,

    /// Longest lifetime that a TokenRequest can get; at least 1h
    #[arg(long, value_name = "DURATION", value_parser = token_lifetime)]
    pub(crate) service_account_max_token_expiration: Option<Duration>,

    /// URL of the key set in the OpenID discovery document; defaults to this server
    #[arg(long, value_name = "URL", value_parser = https_url)]
    pub(crate) service_account_jwks_uri: Option<String>,

    /// Invalidate auto-generated token Secrets that were unused for this long, and delete them after the same period; 0 disables it
    #[arg(long, value_name = "DURATION", default_value = "8760h", value_parser = go_duration)]
    pub(crate) legacy_service_account_token_clean_up_period: Duration,
}

fn not_blank(text: &str) -> Result<String, &'static str> {
    if text.trim().is_empty() { Err("must not be empty") } else { Ok(text.to_owned()) }
}

fn claim_and_value(text: &str) -> Result<(String, String), &'static str> {
    let (claim, value) = text.split_once('=').ok_or("must be CLAIM=VALUE")?;
    Ok((claim.trim().to_owned(), value.trim().to_owned()))
}

fn token_lifetime(text: &str) -> Result<Duration, String> {
    match go_duration(text)? {
        lifetime if lifetime.is_zero() || (3600..=1 << 32).contains(&lifetime.as_secs()) => Ok(lifetime),
        _ => Err("must be between 1 hour and 2^32 seconds".to_owned()),
    }
}

fn https_url(text: &str) -> Result<String, String> {
    if Url::parse(text)?.scheme == "https" {
        Ok(text.to_owned())
    } else {
        Err("must be an https URL".to_owned())
    }
}

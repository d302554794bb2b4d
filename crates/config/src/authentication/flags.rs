//! The issuer that the `--oidc-*` flags describe.

use std::collections::BTreeMap;

use coffer_types::Value;
use coffer_types::go::quote::go_quote;

use super::{ALGORITHMS, AuthenticationConfiguration};

/// The `--oidc-*` flags. An empty value means that the flag is not set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OidcFlags {
    /// The URL of the OpenID Connect issuer.
    pub issuer_url: String,
    /// The audience that tokens must have.
    pub client_id: String,
    /// The content of `--oidc-ca-file`.
    pub certificate_authority: String,
    /// The claim with the user name. Defaults to `sub`.
    pub username_claim: String,
    /// Prepended to the user name; `-` means no prefix. Defaults to `ISSUER#`, or to none for the claim `email`.
    pub username_prefix: String,
    /// The claim with the user's groups.
    pub groups_claim: String,
    /// Prepended to each group.
    pub groups_prefix: String,
    /// The accepted signature algorithms. Defaults to RS256.
    pub signing_algorithms: Vec<String>,
    /// Claims and the values that they must have.
    pub required_claims: BTreeMap<String, String>,
}

impl OidcFlags {
    /// Validates the flags and returns the equivalent configuration.
    pub fn configuration(
        &self,
        service_account_issuers: &[String],
    ) -> Result<AuthenticationConfiguration, String> {
        const INCOMPLETE: &str =
            "oidc-issuer-url and oidc-client-id must be specified together when any oidc-* flags are set";
        if *self == Self::default() {
            return Ok(AuthenticationConfiguration::default());
        }
        if self.issuer_url.is_empty() || self.client_id.is_empty() {
            return Err(INCOMPLETE.to_owned());
        }
        if let Some(other) = self.signing_algorithms.iter().find(|name| !ALGORITHMS.contains(&name.as_str()))
        {
            return Err(format!("oidc: unsupported signing alg: {}", go_quote(other)));
        }

        let mut config =
            super::read(&Value::from([("jwt", vec![self.jwt_entry()])]), service_account_issuers)
                .map_err(|error| format!("invalid authentication configuration: {error}"))?;
        for jwt in &mut config.jwt {
            jwt.issuer.algorithms = match self.signing_algorithms.as_slice() {
                [] => vec!["RS256".to_owned()],
                listed => listed.to_vec(),
            };
        }
        Ok(config)
    }

    /// Builds the `jwt` item of an `AuthenticationConfiguration` that is equivalent to the flags.
    fn jwt_entry(&self) -> Value {
        let claim = if self.username_claim.is_empty() { "sub" } else { &self.username_claim };
        let prefix = match (self.username_prefix.as_str(), claim) {
            ("-", _) | ("", "email") => String::new(),
            ("", _) => format!("{}#", self.issuer_url),
            (prefix, _) => prefix.to_owned(),
        };
        let rules = self.required_claims.iter().map(|(claim, value)| {
            Value::from([("claim", claim.as_str()), ("requiredValue", value.as_str())])
        });
        let mapping = |claim: &str, prefix: &str| Value::from([("claim", claim), ("prefix", prefix)]);

        let mut entry = Value::from([("claimValidationRules", Value::Array(rules.collect()))]);
        entry.set_str(&["issuer", "url"], &self.issuer_url);
        entry.set_str(&["issuer", "certificateAuthority"], &self.certificate_authority);
        entry.set(&["issuer", "audiences"], vec![Value::from(self.client_id.as_str())]);
        entry.set(&["claimMappings", "username"], mapping(claim, &prefix));
        entry.set(&["claimMappings", "groups"], mapping(&self.groups_claim, &self.groups_prefix));
        entry
    }
}

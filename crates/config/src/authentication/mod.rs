//! `AuthenticationConfiguration`, and the `--oidc-*` flags that describe one of its issuers.

mod claims;
mod flags;
mod issuer;
mod schema;

use std::collections::BTreeSet;

use coffer_types::Value;
use coffer_types::validation::field::{FieldError, FieldErrors, Path};

pub use self::flags::OidcFlags;
use crate::document::Rejected;
use crate::expression::Expression;

const MAX_ISSUERS: usize = 64;
/// The signature algorithms that are accepted from an issuer in a configuration file.
const ALGORITHMS: [&str; 9] =
    ["ES256", "ES384", "ES512", "PS256", "PS384", "PS512", "RS256", "RS384", "RS512"];

/// A validated `AuthenticationConfiguration`, with its expressions compiled.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AuthenticationConfiguration {
    /// The authenticators of JSON Web Tokens, one for each issuer.
    pub jwt: Vec<JwtAuthenticator>,
    /// The treatment of anonymous requests. `None` leaves the decision to `--anonymous-auth`.
    pub anonymous: Option<Anonymous>,
}

/// The treatment of requests without credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Anonymous {
    /// Whether anonymous requests are accepted.
    pub enabled: bool,
    /// The exact URL paths that accept anonymous requests. If it is empty, all do.
    pub paths: Vec<String>,
}

/// An issuer and the mapping of its tokens to users.
#[derive(Debug, Clone, PartialEq)]
pub struct JwtAuthenticator {
    /// How tokens are verified.
    pub issuer: Issuer,
    /// How claims become a user.
    pub claims: Claims,
}

/// An OpenID Connect issuer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Issuer {
    /// The value of the `iss` claim.
    pub url: String,
    /// Overrides the location of the discovery document.
    pub discovery_url: Option<String>,
    /// The PEM bundle that verifies the issuer's server. `None` selects the system's roots.
    pub certificate_authority: Option<String>,
    /// The accepted audiences. A token needs at least one of them.
    pub audiences: Vec<String>,
    /// The accepted signature algorithms.
    pub algorithms: Vec<String>,
    /// The egress selection through which the issuer is reached: `controlplane` or `cluster`.
    pub egress_selector: Option<String>,
}

/// Claim mappings and validation rules.
#[derive(Debug, Clone, PartialEq)]
pub struct Claims {
    /// The source of the user's name.
    pub username: Mapping,
    /// The source of the user's groups.
    pub groups: Option<Mapping>,
    /// The source of the user's UID.
    pub uid: Option<Mapping>,
    /// Extra attributes, by key.
    pub extra: Vec<(String, Expression)>,
    /// Claims and the values that they must have.
    pub required: Vec<(String, String)>,
    /// The CEL conditions that a token's `claims` must meet.
    pub claim_rules: Vec<Rule>,
    /// The CEL conditions that the `user` derived from a token must meet.
    pub user_rules: Vec<Rule>,
}

/// The source of a user attribute.
#[derive(Debug, Clone, PartialEq)]
pub enum Mapping {
    /// The value of a claim.
    Claim {
        /// The name of the claim.
        name: String,
        /// Prepended to each value.
        prefix: String,
    },
    /// An expression over `claims`.
    Expression(Expression),
}

/// A condition that a token must meet.
#[derive(Debug, Clone, PartialEq)]
pub struct Rule {
    /// The expression that must evaluate to true.
    pub expression: Expression,
    /// The message for a token that violates the rule.
    pub message: String,
}

/// Parses JSON or YAML and compiles its expressions. No issuer may be one of `service_account_issuers`.
pub fn parse(
    bytes: &[u8],
    service_account_issuers: &[String],
) -> Result<AuthenticationConfiguration, Rejected> {
    if bytes.is_empty() {
        return Err(Rejected::Decode("empty config data".to_owned()));
    }
    read(&schema::SCHEMA.decode(bytes)?, service_account_issuers)
}

impl AuthenticationConfiguration {
    /// Checks that a running server that started with `initial` may switch to this configuration.
    pub fn may_replace(&self, initial: &Self) -> Result<(), String> {
        if self.anonymous == initial.anonymous {
            return Ok(());
        }
        Err("anonymous: Forbidden: changed from initial configuration file".to_owned())
    }
}

fn read(tree: &Value, reserved: &[String]) -> Result<AuthenticationConfiguration, Rejected> {
    let entries = tree.items_at(&["jwt"]);
    let root = Path::new("jwt");
    if MAX_ISSUERS < entries.len() {
        return Err(Rejected::Invalid(vec![FieldError::too_many(&root, entries.len(), MAX_ISSUERS)]));
    }

    let mut jwt = Vec::new();
    let mut errors = Vec::new();
    let mut seen = BTreeSet::new();
    for (index, entry) in entries.iter().enumerate() {
        let path = root.index(index);
        let issuer = issuer::read(member(entry, "issuer"), &path.child("issuer"), reserved, &mut errors);
        let claims = claims::read(entry, &path, &mut errors);
        for (field, url) in [("url", Some(&issuer.url)), ("discoveryURL", issuer.discovery_url.as_ref())] {
            if let Some(url) = url
                && !seen.insert((field, url.clone()))
            {
                errors.push(FieldError::duplicate(&path.child("issuer").child(field), url));
            }
        }
        if let Some(claims) = claims {
            jwt.push(JwtAuthenticator { issuer, claims });
        }
    }

    let anonymous = tree.present("anonymous").map(|value| anonymous(value, &mut errors));
    Rejected::unless_empty(errors)?;
    Ok(AuthenticationConfiguration { jwt, anonymous })
}

fn anonymous(value: &Value, errors: &mut FieldErrors) -> Anonymous {
    let enabled = member(value, "enabled").as_bool().unwrap_or(false);
    let paths: Vec<String> =
        value.items_at(&["conditions"]).iter().map(|item| item.str_at(&["path"]).to_owned()).collect();
    if !enabled && !paths.is_empty() {
        let shown = Value::Array(paths.iter().map(|path| Value::from([("Path", path.as_str())])).collect());
        let detail = "enabled should be set to true when conditions are defined";
        errors.push(FieldError::invalid(&Path::of(&["anonymous", "conditions"]), &shown, detail));
    }
    Anonymous { enabled, paths }
}

/// Returns the member `key`, or `null`, so that an absent struct reads like an empty one, as in Go.
fn member<'v>(parent: &'v Value, key: &str) -> &'v Value {
    static NULL: Value = Value::Null;
    parent.get(key).unwrap_or(&NULL)
}

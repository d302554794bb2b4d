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
/// The signature algorithms that a file accepts.
const ALGORITHMS: [&str; 9] =
    ["ES256", "ES384", "ES512", "PS256", "PS384", "PS512", "RS256", "RS384", "RS512"];

/// A valid configuration.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AuthenticationConfiguration {
    /// One entry per issuer.
    pub jwt: Vec<JwtAuthenticator>,
    /// `None` leaves the decision to `--anonymous-auth`.
    pub anonymous: Option<Anonymous>,
}

/// The treatment of requests without credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Anonymous {
    /// Whether they are accepted.
    pub enabled: bool,
    /// If not empty, only these exact paths accept them.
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
    /// PEM; `None` for the system's roots.
    pub certificate_authority: Option<String>,
    /// A token needs one of these.
    pub audiences: Vec<String>,
    /// The accepted signature algorithms.
    pub algorithms: Vec<String>,
    /// `controlplane` or `cluster`.
    pub egress_selector: Option<String>,
}

/// Claim mappings and validation rules.
#[derive(Debug, Clone, PartialEq)]
pub struct Claims {
    /// The user name.
    pub username: Mapping,
    /// The groups.
    pub groups: Option<Mapping>,
    /// The UID.
    pub uid: Option<Mapping>,
    /// Extra attributes, by key.
    pub extra: Vec<(String, Expression)>,
    /// Claims and the values that they must have.
    pub required: Vec<(String, String)>,
    /// Rules over `claims`.
    pub claim_rules: Vec<Rule>,
    /// Rules over the resulting `user`.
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
    /// Must be true.
    pub expression: Expression,
    /// Explains a violation.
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
    let (entries, root) = (tree.items_at(&["jwt"]), Path::new("jwt"));
    if MAX_ISSUERS < entries.len() {
        return Err(Rejected::Invalid(vec![FieldError::too_many(&root, entries.len(), MAX_ISSUERS)]));
    }
    let (mut jwt, mut errors, mut seen) = (Vec::new(), Vec::new(), BTreeSet::new());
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
        jwt.extend(claims.map(|claims| JwtAuthenticator { issuer, claims }));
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

/// An absent struct reads like an empty one, as in Go.
fn member<'v>(parent: &'v Value, key: &str) -> &'v Value {
    static NULL: Value = Value::Null;
    parent.get(key).unwrap_or(&NULL)
}

//! `AuthorizationConfiguration`, and the older flags that describe the same chain.

mod file;
mod flags;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

pub use self::file::parse;
pub(crate) use self::file::{API_VERSIONS, unusable};
pub use self::flags::Flags;
use crate::expression::Expression;

/// The longest webhook timeout, and that of a webhook configured by flags.
pub const MAX_TIMEOUT: Duration = Duration::from_secs(30);
const AUTHORIZED_TTL: Duration = Duration::from_secs(5 * 60);
const UNAUTHORIZED_TTL: Duration = Duration::from_secs(30);

/// A valid chain of authorizers.
#[derive(Debug, Clone, PartialEq)]
pub struct AuthorizationConfiguration {
    /// The authorizers, in the order of evaluation.
    pub authorizers: Vec<Authorizer>,
}

/// One entry of the chain.
#[derive(Debug, Clone, PartialEq)]
pub enum Authorizer {
    /// Allows every request.
    AlwaysAllow,
    /// Has no opinion on any request.
    AlwaysDeny,
    /// Decides by the rules of `--authorization-policy-file`.
    Abac,
    /// Decides by the cluster's RBAC roles and bindings.
    Rbac,
    /// Grants a node what its pods need.
    Node,
    /// Lets a remote service decide, by sending it a SubjectAccessReview.
    Webhook(Webhook),
}

/// A service that evaluates SubjectAccessReviews.
#[derive(Debug, Clone, PartialEq)]
pub struct Webhook {
    /// The webhook's name, which appears in the reasons of decisions and in metrics.
    pub name: String,
    /// The kubeconfig with the webhook's address and the credentials for it.
    pub kubeconfig: PathBuf,
    /// The version of SubjectAccessReview that the webhook receives: `v1` or `v1beta1`.
    pub version: String,
    /// The time limit of one attempt.
    pub timeout: Duration,
    /// How long an allowed request is cached; zero disables caching.
    pub authorized_ttl: Duration,
    /// How long any other result is cached; zero disables caching.
    pub unauthorized_ttl: Duration,
    /// Whether a failed call denies the request (`failurePolicy: Deny`), instead of leaving it to the next authorizer.
    pub deny_on_failure: bool,
    /// The webhook is called only if all of these are true.
    pub match_conditions: Vec<Expression>,
}

impl Authorizer {
    /// Returns the authorizer's `type`, as a configuration file spells it.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::AlwaysAllow => "AlwaysAllow",
            Self::AlwaysDeny => "AlwaysDeny",
            Self::Abac => "ABAC",
            Self::Rbac => "RBAC",
            Self::Node => "Node",
            Self::Webhook(_) => "Webhook",
        }
    }

    /// Returns the authorizer's name: a webhook's configured one, or else the type in lower case.
    pub fn name(&self) -> String {
        match self {
            Self::Webhook(webhook) => webhook.name.clone(),
            built_in => built_in.type_name().to_lowercase(),
        }
    }

    fn built_in(type_name: &str) -> Option<Self> {
        let all = [Self::AlwaysAllow, Self::AlwaysDeny, Self::Abac, Self::Rbac, Self::Node];
        all.into_iter().find(|authorizer| authorizer.type_name() == type_name)
    }
}

impl AuthorizationConfiguration {
    /// Checks that a running server that started with `initial` may switch to this chain.
    pub fn may_replace(&self, initial: &Self) -> Result<(), String> {
        let old = initial.built_in_types();
        let new = self.built_in_types();
        let missing: Vec<&str> = old.difference(&new).copied().collect();
        if !missing.is_empty() {
            return Err(format!("missing required types: [{}]", missing.join(" ")));
        }
        match new.difference(&old).find(|added| matches!(**added, "Node" | "RBAC" | "ABAC")) {
            Some(added) => Err(format!(
                "authorizer type {added} is not allowed if it was not enabled at initial server startup"
            )),
            None => Ok(()),
        }
    }

    fn built_in_types(&self) -> BTreeSet<&'static str> {
        self.authorizers.iter().map(Authorizer::type_name).filter(|name| *name != "Webhook").collect()
    }
}

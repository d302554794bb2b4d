//! The ordered authorizers of a server. A reload replaces the whole list at once.

use std::sync::Arc;

use arc_swap::ArcSwap;
use async_trait::async_trait;
use coffer_config::authorization::{AuthorizationConfiguration, Authorizer as Entry};
use coffer_runtime::metrics::{One, Registry};
use coffer_types::go::quote::aggregate;

use super::node::node_name;
use super::rule::Rule;
use super::webhook::WebhookAuthorizer;
use super::{Abac, Mode, NodeAuthorizer, Rbac, RuleResolver, SUPERUSER_GROUP, Selectors, full_authority};
use crate::outbound::Services;
use crate::ports::{Attributes, Authorizer, Decision, UserInfo};

/// The authorizers of one configuration, with their webhook clients and caches.
pub struct Authorizers(Vec<Link>);

/// One authorizer of the chain, with the counters of its decisions.
struct Link {
    name: String,
    step: Step,
    allowed: One,
    denied: One,
}

enum Step {
    BuiltIn(Mode),
    Abac(Arc<Abac>),
    Webhook(Box<WebhookAuthorizer>),
}

impl Authorizers {
    /// Returns the built-in authorizers of `modes`, which export no metrics.
    pub fn of(modes: &[Mode]) -> Self {
        let link = |&mode| {
            let entry = match mode {
                Mode::AlwaysAllow => Entry::AlwaysAllow,
                Mode::AlwaysDeny => Entry::AlwaysDeny,
                Mode::Rbac => Entry::Rbac,
                Mode::Node => Entry::Node,
            };
            Link::new(&entry, Step::BuiltIn(mode), &Registry::default())
        };
        Self(modes.iter().map(link).collect())
    }

    /// Builds the configured authorizers in order, and loads the kubeconfig of each webhook. Sends no request.
    pub async fn load(
        config: &AuthorizationConfiguration,
        abac: Option<&Arc<Abac>>,
        services: &Services,
    ) -> Result<Self, String> {
        const NO_POLICY: &str = "authorization-mode ABAC's authorization policy file not passed";
        let mut links = Vec::new();
        for entry in &config.authorizers {
            let step = match entry {
                Entry::Abac => Step::Abac(abac.ok_or(NO_POLICY)?.clone()),
                Entry::Webhook(webhook) => {
                    Step::Webhook(Box::new(WebhookAuthorizer::load(webhook, services).await?))
                }
                built_in => Step::BuiltIn(Mode::parse(built_in.type_name())?),
            };
            links.push(Link::new(entry, step, &services.metrics));
        }
        Ok(Self(links))
    }
}

impl Link {
    fn new(entry: &Entry, step: Step, metrics: &Registry) -> Self {
        let decisions = metrics.counter(
            "apiserver_authorization_decisions_total",
            "Requests that an authorizer allowed or denied.",
            &["type", "name", "decision"],
        );
        let name = entry.name();
        let [allowed, denied] =
            ["allowed", "denied"].map(|decision| decisions.one(&[entry.type_name(), &name, decision]));
        Self { name, step, allowed, denied }
    }

    /// The reason that this authorizer cannot list the rules of `user`, if there is one.
    fn unlistable(&self, user: &UserInfo) -> Option<String> {
        let kind = match self.step {
            Step::Webhook(_) => "webhook",
            Step::BuiltIn(Mode::Node) if node_name(user).is_some() => "node",
            _ => return None,
        };
        Some(format!("{kind} authorizer does not support user rule resolution"))
    }
}

/// The server's authorizer, which consults the configured ones in order until one has an opinion. Members of
/// `system:masters` are always allowed.
pub struct Chain {
    current: Arc<ArcSwap<Authorizers>>,
    rbac: Arc<Rbac>,
    node: Arc<NodeAuthorizer>,
}

impl Chain {
    /// Creates a chain that reads `current` at the start of each decision, so that a reload can replace the
    /// authorizers.
    pub fn new(current: Arc<ArcSwap<Authorizers>>, rbac: Arc<Rbac>, node: Arc<NodeAuthorizer>) -> Self {
        Self { current, rbac, node }
    }
}

#[async_trait]
impl Authorizer for Chain {
    async fn authorize(&self, attributes: &Attributes) -> (Decision, Option<String>) {
        self.authorize_selected(attributes, &Selectors::default()).await
    }

    async fn authorize_selected(
        &self,
        attributes: &Attributes,
        selectors: &Selectors,
    ) -> (Decision, Option<String>) {
        if attributes.user.groups.iter().any(|group| group == SUPERUSER_GROUP) {
            return (Decision::Allow(String::new()), None);
        }

        let mut reasons = Vec::new();
        let mut errors = Vec::new();
        for link in &self.current.load_full().0 {
            let (decision, error) = match &link.step {
                Step::BuiltIn(Mode::AlwaysAllow) => (Decision::Allow(String::new()), None),
                Step::BuiltIn(Mode::AlwaysDeny) => {
                    (Decision::NoOpinion("Everything is forbidden.".to_owned()), None)
                }
                Step::BuiltIn(Mode::Rbac) => (self.rbac.decide(attributes), None),
                Step::BuiltIn(Mode::Node) => (self.node.authorize(attributes).await, None),
                Step::Abac(abac) => (abac.decide(attributes), None),
                Step::Webhook(webhook) => webhook.authorize(attributes, selectors).await,
            };

            match &decision {
                Decision::Allow(_) => link.allowed.add(1.0),
                Decision::Deny(_) => link.denied.add(1.0),
                Decision::NoOpinion(reason) => {
                    if !reason.is_empty() {
                        reasons.push(format!("{}: {reason}", link.name));
                    }
                    errors.extend(error);
                    continue;
                }
            }
            return (decision, error);
        }
        (Decision::NoOpinion(reasons.join("\n")), (!errors.is_empty()).then(|| aggregate(&errors)))
    }

    fn snapshot(&self) -> Option<Box<dyn Authorizer>> {
        let fixed = Arc::new(ArcSwap::new(self.current.load_full()));
        Some(Box::new(Self::new(fixed, self.rbac.clone(), self.node.clone())))
    }
}

impl RuleResolver for Chain {
    fn rules_for(&self, user: &UserInfo, namespace: &str) -> (Vec<Rule>, Vec<String>) {
        let mut rules = Vec::new();
        let mut errors = Vec::new();
        for link in &self.current.load().0 {
            match &link.step {
                Step::BuiltIn(Mode::AlwaysAllow) => rules.extend(full_authority()),
                Step::BuiltIn(Mode::Rbac) => {
                    let (more, more_errors) = self.rbac.rules_for(user, namespace);
                    rules.extend(more);
                    errors.extend(more_errors);
                }
                Step::Abac(abac) => rules.extend(abac.rules_for(user, namespace)),
                Step::BuiltIn(Mode::AlwaysDeny | Mode::Node) | Step::Webhook(_) => {
                    errors.extend(link.unlistable(user))
                }
            }
        }
        (rules, errors)
    }

    fn is_incomplete(&self, user: &UserInfo) -> bool {
        self.current.load().0.iter().any(|link| link.unlistable(user).is_some())
    }
}

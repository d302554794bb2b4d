//! Admission webhooks: external services that the server calls to mutate or validate a request.
//!
//! [`Webhooks`] is the plugin, and watches the stored configurations. For each request, [`matching`] selects the
//! webhooks, [`call`] calls one of them, and [`review`] encodes the request and parses the response.
//!
//! Neither requests nor responses are logged, and no error contains a value from an object.

mod call;
mod hook;
mod matching;
mod metrics;
mod mutating;
mod review;
mod validating;

use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use coffer_auth::ports::{Admission, Admit, Authorizer, GroupResource, Objects, Startup};
use coffer_runtime::client::webhook::Users;
use coffer_types::random::Random;
use coffer_types::time::Clock;
use coffer_types::{Status, Value};

use self::hook::{Hook, SharedClient};
use self::metrics::WebhookMetrics;
use crate::forbid;
use crate::matching::is_exempt_from_webhooks;
use crate::watched::Watched;
use crate::webhook::{Services, Target, WebhookClient};

/// The phase of admission in which a [`Webhooks`] plugin runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The webhooks of MutatingWebhookConfigurations are called in order, and may patch the object.
    Mutating,
    /// The webhooks of ValidatingWebhookConfigurations are called concurrently, on the final object.
    Validating,
}

impl Phase {
    fn resource(self) -> GroupResource {
        let resource = match self {
            Self::Mutating => "mutatingwebhookconfigurations",
            Self::Validating => "validatingwebhookconfigurations",
        };
        GroupResource::new("admissionregistration.k8s.io", resource)
    }

    /// Returns the value of the metric label `type`.
    fn label(self) -> &'static str {
        match self {
            Self::Mutating => "admit",
            Self::Validating => "validating",
        }
    }
}

/// Calls the configured admission webhooks of one phase.
pub struct Webhooks {
    phase: Phase,
    objects: Arc<dyn Objects>,
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    /// Backs the `authorizer` variable of match conditions.
    authorizer: Arc<dyn Authorizer>,
    hooks: Arc<Watched<Hook>>,
    metrics: OnceLock<WebhookMetrics>,
}

impl Webhooks {
    /// Creates the plugin, which reads configurations, Services and namespaces from `objects`.
    pub fn new(
        phase: Phase,
        objects: Arc<dyn Objects>,
        clock: Arc<dyn Clock>,
        random: Arc<dyn Random>,
        authorizer: Arc<dyn Authorizer>,
    ) -> Self {
        Self::with_users(phase, objects, clock, random, authorizer, None)
    }

    /// Creates a plugin that authenticates to webhooks with the users of a kubeconfig.
    pub(crate) fn with_users(
        phase: Phase,
        objects: Arc<dyn Objects>,
        clock: Arc<dyn Clock>,
        random: Arc<dyn Random>,
        authorizer: Arc<dyn Authorizer>,
        users: Option<Arc<Users>>,
    ) -> Self {
        let clients = ClientFactory { objects: Arc::clone(&objects), clock: Arc::clone(&clock), users };
        let parse = move |configuration: &Value, current: &[Arc<Hook>]| {
            Hook::all_of(configuration, &|client_config| clients.client_for(client_config, current))
        };

        let hooks = Arc::new(Watched::new(phase.resource(), Arc::clone(&objects), Arc::clone(&clock), parse));
        Self { phase, objects, clock, random, authorizer, hooks, metrics: OnceLock::new() }
    }

    /// Returns all configured webhooks, or none for an exempt request. Fails if the watch is not ready in time.
    async fn candidates(
        &self,
        request: &Admission<'_>,
        object: Option<&Value>,
    ) -> Result<Arc<[Arc<Hook>]>, Status> {
        if is_exempt_from_webhooks(request) {
            return Ok(Arc::default());
        }
        self.hooks.items().await.ok_or_else(|| forbid(request, object, "not yet ready to handle request"))
    }
}

/// Provides the clients of webhooks whenever a configuration is parsed.
struct ClientFactory {
    objects: Arc<dyn Objects>,
    clock: Arc<dyn Clock>,
    users: Option<Arc<Users>>,
}

impl ClientFactory {
    /// Reuses the client of a `current` webhook with the same `clientConfig`, which keeps its connections open.
    /// Otherwise it creates one.
    fn client_for(&self, client_config: &Value, current: &[Arc<Hook>]) -> SharedClient {
        if let Some(hook) = current.iter().find(|hook| hook.client_config == *client_config) {
            return Arc::clone(&hook.client);
        }

        let services = Arc::new(Services(Arc::clone(&self.objects)));
        let client = Target::of(client_config)
            .and_then(|target| WebhookClient::new(target, services, Arc::clone(&self.clock)))
            .map(|client| client.with_users(self.users.clone()));
        Arc::new(client)
    }
}

#[async_trait]
impl Admit for Webhooks {
    fn start(self: Arc<Self>, startup: &Startup) {
        let _set_once = self.metrics.set(WebhookMetrics::new(&startup.metrics));
        tokio::spawn(Arc::clone(&self.hooks).run(startup.stop.clone()));
    }

    async fn caught_up(&self, resource: &GroupResource) {
        if *resource == self.phase.resource() {
            self.hooks.caught_up().await;
        }
    }

    async fn mutate(
        &self,
        request: &Admission<'_>,
        object: Option<&mut Value>,
        warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        if self.phase != Phase::Mutating {
            return Ok(());
        }
        let hooks = self.candidates(request, object.as_deref()).await?;
        if hooks.is_empty() { Ok(()) } else { self.mutate_with(&hooks, request, object, warnings).await }
    }

    async fn validate(
        &self,
        request: &Admission<'_>,
        object: Option<&Value>,
        warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        if self.phase != Phase::Validating {
            return Ok(());
        }
        let hooks = self.candidates(request, object).await?;
        if hooks.is_empty() { Ok(()) } else { self.validate_with(&hooks, request, object, warnings).await }
    }
}

//! The resolver: a provider's only route to credentials and the network.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use coffer_http::{Network, Options};
use coffer_types::SecretBytes;
use coffer_types::random::Random;
use coffer_types::time::Clock;
use parking_lot::Mutex;

use super::author::is_setting;
use super::{
    Ambient, Author, Calls, Cause, Exchange, ProviderError, Result, RetrySettings, Scope, SecretMap,
    ServiceAccount, Services, config,
};
use crate::client::{Failures, HttpClient, Pauses, Rejections};
use crate::references::{SecretKeySelector, ServiceAccountSelector};

/// A provider's only route to credentials, the network and the environment. It resolves the references of one store or
/// generator for one calling namespace. Clones are cheap and share state.
///
/// References of a namespaced store always resolve in its own namespace. For a ClusterSecretStore, the
/// context records whether the caller's namespace was used, so that such clients are never shared.
#[derive(Clone)]
pub struct ProviderContext(Arc<Inner>);

#[derive(Clone)]
struct Inner {
    scope: Scope,
    base: Services,
    ambient: Ambient,
    usage: Arc<Mutex<Usage>>,
    pauses: Pauses,
    failures: Arc<Failures>,
    warnings: Option<WarningObserver>,
    authority: Authority,
    exchange: Option<Arc<Exchange>>,
    is_read_only: bool,
}

/// Who wrote a store's or generator's spec, and what it may therefore use of the operator's own identity.
#[derive(Clone, Default)]
struct Authority {
    author: Author,
    /// The environment variables that the author may see, or `None` for all.
    variables: Option<BTreeMap<String, String>>,
    /// The part of the spec that logs in with the operator's own identity, for the error if that is not allowed.
    field: Option<&'static str>,
}

type WarningObserver = Arc<dyn Fn(&str) + Send + Sync>;

#[derive(Default)]
struct Usage {
    per_namespace: bool,
    shared: bool,
}

impl ProviderContext {
    /// Creates the context of the store and namespace in `scope`.
    pub fn new(scope: Scope, base: Services, ambient: Ambient) -> Self {
        Self(Arc::new(Inner {
            scope,
            base,
            ambient,
            usage: Arc::default(),
            pauses: Pauses::default(),
            failures: Arc::default(),
            warnings: None,
            authority: Authority::default(),
            exchange: None,
            is_read_only: false,
        }))
    }

    /// Returns the same context for a spec that `author` wrote. An untrusted author gets neither the operator's
    /// identity nor its local addresses. A new context has [`Author::Trusted`].
    #[must_use]
    pub fn with_author(&self, author: Author) -> Self {
        let mut inner = Inner::clone(&self.0);
        inner.authority.author = author;
        inner.authority.variables = (!author.may_use_identity()).then(|| {
            let settings = self.0.ambient.environment.variables().iter().filter(|(name, _)| is_setting(name));
            settings.map(|(name, value)| (name.clone(), value.clone())).collect()
        });
        Self(Arc::new(inner))
    }

    /// Returns the same context, which can name the responsible field of `spec` when it denies a login with the
    /// operator's own identity. `kind` is that of a provider or a generator.
    #[must_use]
    pub fn with_spec(&self, kind: &str, spec: &serde_json::Value) -> Self {
        let mut inner = Inner::clone(&self.0);
        inner.authority.field = crate::registry::own_identity(kind, spec).map(|it| it.field);
        Self(Arc::new(inner))
    }

    /// Fails unless the spec's author may log in with the operator's own identity. A login that starts from environment
    /// variables calls it first, because it would otherwise report the hidden ones as unset.
    pub fn require_identity(&self) -> Result<()> {
        let Authority { author, field, .. } = self.0.authority;
        match author.may_use_identity() {
            true => Ok(()),
            false => Err(author.refusal(field.unwrap_or("its login")).caused_by(Cause::NoIdentity)),
        }
    }

    /// Returns the same context for a caller that only reports, so that no read may issue or change a credential.
    #[must_use]
    pub fn read_only(&self) -> Self {
        Self(Arc::new(Inner { is_read_only: true, ..Inner::clone(&self.0) }))
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.0.is_read_only
    }

    /// Fails in a [read-only](Self::read_only) context. Call it before a read with a side effect, which `effect` states.
    pub(crate) fn allow_effect(&self, effect: &str) -> Result<()> {
        match self.0.is_read_only {
            true => Err(config(format!("not read, because {effect}")).caused_by(Cause::WouldIssue)),
            false => Ok(()),
        }
    }

    /// Returns the same context, sharing the record of throttling in `pauses`. When a server throttles one client of a
    /// store, the others then slow down too.
    #[must_use]
    pub fn with_pauses(&self, pauses: Pauses) -> Self {
        Self(Arc::new(Inner { pauses, ..Inner::clone(&self.0) }))
    }

    /// The same context, whose references can name any namespace. Use it only for the spec of a cluster-wide object.
    #[must_use]
    pub fn with_cluster_scope(&self) -> Self {
        let mut inner = Inner::clone(&self.0);
        inner.scope.cluster = true;
        Self(Arc::new(inner))
    }

    /// The same context, whose references all resolve in `namespace`, whichever one they name. Use it only for the
    /// spec of a cluster-wide object.
    #[must_use]
    pub fn with_login_namespace(&self, namespace: &str) -> Self {
        let mut inner = Inner::clone(&self.0);
        inner.scope.cluster = false;
        namespace.clone_into(&mut inner.scope.namespace);
        Self(Arc::new(inner))
    }

    /// Returns the same context with the settings for a Webhook generator that exchanges a ServiceAccount token for a
    /// credential.
    #[must_use]
    pub fn with_exchange(&self, exchange: Exchange) -> Self {
        Self(Arc::new(Inner { exchange: Some(Arc::new(exchange)), ..Inner::clone(&self.0) }))
    }

    pub(crate) fn exchange(&self) -> Option<&Exchange> {
        self.0.exchange.as_deref()
    }

    pub(crate) fn rejections(&self) -> &Rejections {
        self.0.pauses.rejections()
    }

    /// The same context, which passes warnings to `observer` instead of logging them. They contain no secret.
    #[must_use]
    pub fn with_warning_observer(&self, observer: impl Fn(&str) + Send + Sync + 'static) -> Self {
        Self(Arc::new(Inner { warnings: Some(Arc::new(observer)), ..Inner::clone(&self.0) }))
    }

    /// Reports something that a person should know about an operation that has succeeded.
    pub(crate) fn warn(&self, warning: &str) {
        match &self.0.warnings {
            Some(observer) => observer(warning),
            None => tracing::warn!("{warning}"),
        }
    }

    /// Whether the caller shows warnings to a person. If not, finding them is not worth a request.
    pub(crate) fn observes_warnings(&self) -> bool {
        self.0.warnings.is_some()
    }

    /// The name of the store.
    pub fn store_name(&self) -> &str {
        &self.0.scope.store
    }

    /// Whether the store is a ClusterSecretStore.
    pub(crate) fn is_cluster_store(&self) -> bool {
        self.0.scope.cluster
    }

    /// Returns the clock, which providers use instead of the system's.
    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.0.base.clock
    }

    /// The source of randomness.
    pub fn random(&self) -> &Arc<dyn Random> {
        &self.0.base.random
    }

    /// The store's `retrySettings`.
    pub fn retry_settings(&self) -> Option<RetrySettings> {
        self.0.base.retry
    }

    /// The same context with other retry settings.
    #[must_use]
    pub fn with_retry_settings(&self, retry: RetrySettings) -> Self {
        let mut inner = Inner::clone(&self.0);
        inner.base.retry = Some(retry);
        Self(Arc::new(inner))
    }

    /// Returns the counter behind the metric of provider API calls, for calls that do not go through
    /// [`ProviderContext::http`].
    pub fn calls(&self) -> &Arc<dyn Calls> {
        &self.0.base.calls
    }

    /// Creates an HTTP client. `provider` is the label of its call metrics.
    pub fn http(&self, provider: &'static str, options: Options) -> Result<HttpClient> {
        let Inner { base, ambient, pauses, failures, .. } = &*self.0;
        let client = HttpClient::new(
            provider,
            options,
            base.clone(),
            &Ambient { network: self.network(), environment: ambient.environment.clone() },
            pauses.clone(),
            failures.clone(),
        );
        Ok(client?.for_author(self.author()))
    }

    pub(crate) fn author(&self) -> Author {
        self.0.authority.author
    }

    /// Returns the network for the provider's connections. It excludes local addresses unless the spec's author is
    /// trusted.
    pub(crate) fn network(&self) -> Arc<dyn Network> {
        let network = self.0.ambient.network.clone();
        if self.0.authority.author.may_use_identity() { network } else { coffer_http::remote_only(network) }
    }

    /// Whether a server has responded to one of this context's clients with 401 or 403.
    pub fn was_denied(&self) -> bool {
        self.0.failures.denied.load(Ordering::Relaxed)
    }

    /// Whether a TLS handshake of one of this context's clients has failed.
    pub fn had_tls_failure(&self) -> bool {
        self.0.failures.tls.load(Ordering::Relaxed)
    }

    /// Returns the operator's environment variables. A spec from an isolated namespace sees only those that hold no
    /// identity.
    pub fn variables(&self) -> &BTreeMap<String, String> {
        self.0.authority.variables.as_ref().unwrap_or_else(|| self.0.ambient.environment.variables())
    }

    /// An environment variable of the operator, unless it is unset or empty.
    pub fn variable(&self, name: &str) -> Option<&str> {
        self.variables().get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Reads a credential file of the operator, if the spec's author may use the operator's identity. Never pass a path
    /// that a store's author chose.
    pub async fn read_file(&self, path: &str) -> Result<SecretBytes> {
        self.require_identity()?;
        self.read_settings_file(path).await
    }

    /// Reads a file that the operator's administrator named and that holds no credential, such as a CA bundle.
    pub(crate) async fn read_settings_file(&self, path: &str) -> Result<SecretBytes> {
        let content = self.0.ambient.environment.read_file(path).await;
        content.map_err(|error| ProviderError::auth(format!("cannot read {path}: {error}")))
    }

    /// Reads a file of up to `limit` bytes that the operator's administrator named.
    pub async fn read_large_file(&self, path: &str, limit: u64) -> Result<SecretBytes> {
        let content = self.0.ambient.environment.read_large_file(path, limit).await;
        content.map_err(|error| config(format!("cannot read {path}: {error}")))
    }

    /// The namespace in which a reference resolves. `None` gives the caller's namespace.
    pub fn namespace<'a>(&'a self, reference: Option<&'a str>) -> Result<&'a str> {
        let scope = &self.0.scope;
        if scope.is_referent(reference) {
            let mut usage = self.0.usage.lock();
            usage.per_namespace = true;
            if usage.shared || scope.namespace.is_empty() {
                return Err(namespace_required());
            }
        }
        Ok(scope.resolve(reference))
    }

    /// The value that `selector` refers to.
    pub async fn secret(&self, selector: &SecretKeySelector) -> Result<SecretBytes> {
        self.secret_or(selector, "").await
    }

    /// The value that `selector` refers to, at `default_key` if it names no key.
    pub(crate) async fn secret_or(
        &self,
        selector: &SecretKeySelector,
        default_key: &str,
    ) -> Result<SecretBytes> {
        self.namespace(selector.namespace.as_deref())?;
        selector.read(&self.0.scope, &*self.0.base.access, default_key).await
    }

    /// The value that `selector` refers to, as UTF-8 without surrounding white space.
    pub(crate) async fn secret_text(&self, selector: &SecretKeySelector) -> Result<SecretBytes> {
        self.namespace(selector.namespace.as_deref())?;
        selector.read_text(&self.0.scope, &*self.0.base.access, "").await
    }

    /// All values of a Secret.
    pub async fn secret_data(&self, namespace: Option<&str>, name: &str) -> Result<Arc<SecretMap>> {
        self.0.base.access.secret(self.namespace(namespace)?, name).await.map_err(ProviderError::auth)
    }

    /// The labels of a Secret.
    pub async fn secret_labels(
        &self,
        namespace: Option<&str>,
        name: &str,
    ) -> Result<BTreeMap<String, String>> {
        self.0.base.access.secret_labels(self.namespace(namespace)?, name).await.map_err(ProviderError::auth)
    }

    /// One value of a ConfigMap.
    pub async fn config_map_key(&self, namespace: Option<&str>, name: &str, key: &str) -> Result<String> {
        let mut data =
            self.0.base.access.config_map(self.namespace(namespace)?, name).await.map_err(config)?;
        data.remove(key).ok_or_else(|| config(format!("ConfigMap {name:?} has no key {key:?}")))
    }

    /// The ServiceAccount that `selector` refers to.
    pub async fn service_account(&self, selector: &ServiceAccountSelector) -> Result<ServiceAccount> {
        let namespace = self.namespace(selector.namespace.as_deref())?;
        self.0.base.access.service_account(namespace, &selector.name).await.map_err(ProviderError::auth)
    }

    /// Fails unless the ServiceAccount has the label `external-secrets.io/type=webhook`, which lets a generator
    /// exchange its token. A webhook's Secrets opt in with the same label.
    pub(crate) async fn require_opt_in(&self, selector: &ServiceAccountSelector) -> Result<()> {
        let namespace = self.namespace(selector.namespace.as_deref())?;
        let labels = self.0.base.access.service_account_labels(namespace, &selector.name).await;
        let labels = labels.map_err(ProviderError::auth)?;
        if labels.get("external-secrets.io/type").is_some_and(|it| it == "webhook") {
            return Ok(());
        }
        Err(ProviderError::auth(format!(
            "the ServiceAccount {} needs the label external-secrets.io/type=webhook before its token is exchanged",
            selector.name
        )))
    }

    /// Whether the spec is that of a cluster-wide object.
    pub(crate) fn is_of_administrator(&self) -> bool {
        self.0.authority.author == Author::Administrator
    }

    /// Requests a token for exactly `audiences`. Providers differ in how they add the selector's own.
    pub async fn service_account_token(
        &self,
        selector: &ServiceAccountSelector,
        audiences: &[String],
        seconds: i64,
    ) -> Result<SecretBytes> {
        let namespace = self.namespace(selector.namespace.as_deref())?;
        let token = self.0.base.access.service_account_token(namespace, &selector.name, audiences, seconds);
        token.await.map_err(ProviderError::auth)
    }

    /// Returns the ServiceAccount token of the operator's pod. Fails if the spec's author may not use the operator's
    /// identity.
    pub async fn pod_token(&self) -> Result<SecretBytes> {
        self.require_identity()?;
        self.0.base.access.pod_token().await.map_err(ProviderError::auth)
    }

    /// Whether a reference of a ClusterSecretStore has resolved in the caller's namespace, so that its clients
    /// cannot be shared.
    pub fn is_per_namespace(&self) -> bool {
        self.0.usage.lock().per_namespace
    }

    /// Marks a store's clients as shared between namespaces, or returns false if their credentials came from the
    /// caller's. Once they are shared, a reference to the caller's namespace fails instead of exposing the first
    /// caller's credentials.
    pub fn try_share(&self) -> bool {
        let mut usage = self.0.usage.lock();
        usage.shared |= !usage.per_namespace;
        !usage.per_namespace
    }

    /// Whether the caller's namespace was needed while validating a ClusterSecretStore, which has none.
    pub(super) fn lacks_namespace(&self) -> bool {
        self.is_per_namespace() && self.0.scope.namespace.is_empty()
    }
}

pub(super) fn namespace_required() -> ProviderError {
    ProviderError::retryable("the store's credentials depend on the namespace that uses it")
}

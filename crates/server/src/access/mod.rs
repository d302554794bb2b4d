//! The settings of authentication and authorization, and the reloading of the files that they come from.

mod files;
mod reload;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use coffer_auth::authn::{
    FrontProxy, JwtIssuers, TokenAuthenticator, TokenCache, TokenFile, TokenWebhook, X509, trust,
};
use coffer_auth::authz::{Abac, Authorizers, Mode};
use coffer_auth::outbound::Services;
use coffer_auth::ports::Objects;
use coffer_auth::tokens::cleanup::LegacyTokenCleaner;
use coffer_config::authentication::{Anonymous, AuthenticationConfiguration, OidcFlags};
use coffer_config::authorization::AuthorizationConfiguration;
use coffer_runtime::serve::Certificate;
use coffer_types::Status;
use coffer_types::time::{Clock, backoff};
use futures::future::join_all;

use self::files::{AuthenticationFile, AuthorizationFile, CaFile, OidcCaFile, StaticTokens};
pub use self::reload::LoadedFile;
use self::reload::{AUTHENTICATION_METRICS, AUTHORIZATION_METRICS, Reloader};
use crate::controllers::root_ca::Verifies;
use crate::service_addresses::Range;

const PUBLISH_INTERVAL: Duration = Duration::from_secs(60);
const CLEANUP_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
const NAMESPACE_DELETION_DELAY: Duration = Duration::from_secs(5);
const FIRST_RETRY: Duration = Duration::from_millis(50);
/// A failure of a periodic task is logged only once its retry delay exceeds this. Failures are expected at the first
/// start, before `kube-system` exists.
const QUIET_RETRIES: Duration = Duration::from_secs(5);

/// Returns whether a path is a regular file.
pub type Stat = fn(&str) -> Result<bool, String>;

/// The security settings that come from flags and the files that they name.
pub struct SecurityConfig {
    /// The PEM of `--client-ca-file`. Without it, client certificates are ignored.
    pub client_ca: Option<Vec<u8>>,
    /// `--enable-bootstrap-token-auth`: whether the bootstrap tokens in `kube-system` are accepted.
    pub bootstrap_tokens: bool,
    /// `--anonymous-auth`: which requests without credentials run as `system:anonymous`.
    pub anonymous: Anonymous,
    /// `--service-account-issuer`. New tokens name the first issuer, and tokens of all of them are accepted.
    pub issuers: Vec<String>,
    /// `--api-audiences`. If it is empty, the issuers are the audiences.
    pub api_audiences: Vec<String>,
    /// PEM of the key that signs service account tokens.
    pub signing_key: Vec<u8>,
    /// The PEMs of further keys that verify tokens (`--service-account-key-file`).
    pub verification_keys: Vec<Vec<u8>>,
    /// `--service-account-extend-token-expiration`: whether the tokens that are projected into pods get a longer
    /// lifetime than requested.
    pub extend_expiration: bool,
    /// Host and port under which clients reach the server.
    pub external_address: String,
    /// PEM of the CA that pods verify the server with.
    pub root_ca: String,
    /// Whether the server binds pods without a node to a ready node, in place of a scheduler.
    pub bind_pods: bool,
    /// The range of the cluster IPs of Services (`--service-cluster-ip-range`).
    pub service_range: Range,
    /// `--service-account-max-token-expiration`: the longest lifetime that a TokenRequest is granted.
    pub max_token_expiration: Option<Duration>,
    /// `--service-account-jwks-uri`: the URL of the token-verifying keys that OpenID discovery announces instead of the
    /// server's own.
    pub jwks_uri: Option<String>,
    /// How long an auto-generated ServiceAccount token Secret must be unused before it is invalidated, and again before
    /// it is deleted. `None` runs no [`LegacyTokenCleaner`].
    pub legacy_token_period: Option<Duration>,
    pub(crate) only_upstream_roles: bool,
    pub(crate) namespace_deletion_delay: Duration,
    pub(crate) authorizers: Arc<ArcSwap<Authorizers>>,
    /// Replaces `client_ca` if that comes from a file.
    pub(crate) reloaded_client_ca: Option<Arc<X509>>,
    pub(crate) front_proxy: Option<FrontProxy>,
    pub(crate) verifies_server: Option<Verifies>,
    pub(crate) static_tokens: Option<StaticTokens>,
    jwt_issuers: Option<Arc<ArcSwap<JwtIssuers>>>,
    token_webhook: Option<Arc<dyn TokenAuthenticator>>,
    reloaders: Vec<Reloader>,
}

impl SecurityConfig {
    /// Returns the settings of a single-node cluster. `ca` verifies both clients and the server, the Node and RBAC
    /// authorizers are on, and the server binds pods itself.
    pub fn of(ca: &[u8], signing_key: &[u8], issuer: &str, external_address: &str) -> Self {
        Self {
            client_ca: Some(ca.to_vec()),
            bootstrap_tokens: false,
            anonymous: Anonymous { enabled: true, paths: Vec::new() },
            issuers: vec![issuer.to_owned()],
            api_audiences: Vec::new(),
            signing_key: signing_key.to_vec(),
            verification_keys: Vec::new(),
            extend_expiration: true,
            external_address: external_address.to_owned(),
            root_ca: String::from_utf8_lossy(ca).into_owned(),
            bind_pods: true,
            service_range: Range::default(),
            max_token_expiration: None,
            jwks_uri: None,
            legacy_token_period: None,
            only_upstream_roles: false,
            namespace_deletion_delay: Duration::ZERO,
            authorizers: Arc::new(ArcSwap::from_pointee(Authorizers::of(&[Mode::Node, Mode::Rbac]))),
            reloaded_client_ca: None,
            front_proxy: None,
            verifies_server: None,
            static_tokens: None,
            jwt_issuers: None,
            token_webhook: None,
            reloaders: Vec::new(),
        }
    }

    /// The audiences for which this server accepts tokens.
    pub fn audiences(&self) -> &[String] {
        if self.api_audiences.is_empty() { &self.issuers } else { &self.api_audiences }
    }

    /// Sets the authorizers. If they come from a file, it is reloaded.
    pub async fn set_authorization(
        &mut self,
        initial: AuthorizationConfiguration,
        abac: Option<Abac>,
        file: Option<(LoadedFile, Stat)>,
        services: &Services,
    ) -> Result<(), String> {
        let abac = abac.map(Arc::new);
        let current =
            Arc::new(ArcSwap::from_pointee(Authorizers::load(&initial, abac.as_ref(), services).await?));
        self.authorizers = current.clone();
        if let Some((file, stat)) = file {
            let target = AuthorizationFile { initial, current, abac, stat, services: services.clone() };
            self.reloaders.push(Reloader::new(file, target).with_metrics(AUTHORIZATION_METRICS, services));
        }
        Ok(())
    }

    /// Sets the JWT issuers and the anonymous paths. If they come from a file, it is reloaded.
    pub fn set_authentication(
        &mut self,
        initial: AuthenticationConfiguration,
        file: Option<LoadedFile>,
        services: &Services,
    ) -> Result<(), String> {
        let audiences = self.audiences().to_vec();
        let current =
            Arc::new(ArcSwap::from_pointee(JwtIssuers::new(&initial.jwt, audiences.clone(), services)?));
        self.jwt_issuers = Some(current.clone());
        if let Some(anonymous) = &initial.anonymous {
            self.anonymous.clone_from(anonymous);
        }
        if let Some(file) = file {
            let reserved = self.issuers.clone();
            let target =
                AuthenticationFile { initial, current, reserved, audiences, services: services.clone() };
            self.reloaders.push(Reloader::new(file, target).with_metrics(AUTHENTICATION_METRICS, services));
        }
        Ok(())
    }

    /// Reloads the CA of the issuer that `flags` describe. Call it after [`Self::set_authentication`].
    pub fn reload_oidc_ca(&mut self, flags: OidcFlags, file: LoadedFile, services: &Services) {
        let Some(current) = self.jwt_issuers.clone() else { return };
        let audiences = self.audiences().to_vec();
        let target = OidcCaFile { flags, current, audiences, services: services.clone() };
        self.reloaders.push(Reloader::new(file, target));
    }

    /// Sets the static tokens to those in `text`, the content of the file `path`.
    pub fn set_tokens(&mut self, path: &str, text: &str) -> Result<(), String> {
        let audiences = self.audiences().to_vec();
        let current = Arc::new(ArcSwap::from_pointee(TokenFile::parse(path, text, audiences.clone())?));
        self.static_tokens = Some(StaticTokens { path: path.to_owned(), current, audiences });
        Ok(())
    }

    /// Reloads the tokens of [`Self::set_tokens`] when their file changes.
    pub fn reload_tokens(&mut self, file: LoadedFile) {
        self.reloaders.extend(self.static_tokens.clone().map(|tokens| Reloader::new(file, tokens)));
    }

    /// Sends unknown tokens to the webhook of `kubeconfig`, and caches its responses for `ttl`.
    pub async fn set_token_webhook(
        &mut self,
        kubeconfig: &Path,
        version: &str,
        ttl: Duration,
        services: &Services,
    ) -> Result<(), String> {
        let webhook = TokenWebhook::load(kubeconfig, version, self.audiences().to_vec(), services).await?;
        let cache = TokenCache::new(Arc::new(webhook), services.clock.clone(), &*services.random);
        self.token_webhook = Some(Arc::new(cache.map_err(|error| error.to_string())?.with_ttl(ttl)));
        Ok(())
    }

    /// Sets the CAs of clients and of an authenticating proxy. Their files are reloaded.
    pub fn set_authorities(
        &mut self,
        clients: Option<(Arc<X509>, LoadedFile)>,
        proxy: Option<(FrontProxy, LoadedFile)>,
    ) -> Result<(), String> {
        let (clients, clients_file) = clients.unzip();
        let (proxy, proxy_file) = proxy.unzip();
        let proxy_ca = proxy.as_ref().map(|proxy| proxy.authority.clone());

        for (own, file, other) in [(&clients, clients_file, &proxy_ca), (&proxy_ca, proxy_file, &clients)] {
            if let Some((authority, file)) = own.clone().zip(file) {
                let target = CaFile { authority, other: proxy.clone().zip(other.clone()) };
                target.check(file.content.expose())?;
                self.reloaders.push(Reloader::new(file, target));
            }
        }

        self.reloaded_client_ca = clients;
        self.front_proxy = proxy;
        Ok(())
    }

    /// Keeps the CA that the cluster already publishes in `kube-root-ca.crt` if it verifies `certificate`, so that this
    /// server and kube-controller-manager do not overwrite each other's bundle.
    pub fn keep_root_ca(&mut self, certificate: Arc<Certificate>, clock: Arc<dyn Clock>) {
        self.verifies_server = Some(Arc::new(move |pem: &str| certificate.is_verified_by(pem, clock.now())));
    }

    /// Creates only kube-apiserver's default roles and bindings, and not those for Coffer's other parts.
    pub fn omit_own_roles(&mut self) {
        self.only_upstream_roles = true;
    }

    /// Declares that other servers may use the same store. A deleted namespace then keeps its content for as long
    /// as under kube-controller-manager, so that they stop creating objects in it first.
    pub fn share_store(&mut self) {
        self.namespace_deletion_delay = NAMESPACE_DELETION_DELAY;
    }

    /// Runs the background work of access control until it is dropped: reloads changed files, publishes the client CAs
    /// in their ConfigMap, and cleans up unused ServiceAccount token Secrets.
    pub async fn run(self, objects: Arc<dyn Objects>, clock: Arc<dyn Clock>) {
        let Self {
            reloaders,
            jwt_issuers: issuers,
            reloaded_client_ca: client_ca,
            front_proxy,
            legacy_token_period,
            ..
        } = self;
        let reload = join_all(reloaders.into_iter().map(|reloader| reloader.run(clock.clone())));
        let prefetch = async {
            // A failure is logged, and the first token of that issuer causes another attempt.
            issuers?.load_full().check().await.ok()
        };
        let publish = async {
            if client_ca.is_some() || front_proxy.is_some() {
                let once =
                    || trust::publish(&*objects, client_ca.as_deref(), front_proxy.as_ref(), clock.now());
                repeat("publish the client CAs", PUBLISH_INTERVAL, &*clock, once).await;
            }
        };
        let clean = async {
            if let Some(period) = legacy_token_period {
                let cleaner = LegacyTokenCleaner { objects: objects.clone(), clock: clock.clone(), period };
                repeat("clean up legacy tokens", CLEANUP_INTERVAL, &*clock, || cleaner.sweep()).await;
            }
        };
        tokio::join!(reload, prefetch, publish, clean);
    }

    /// The JWT issuers and the token webhook, which are tried in this order after the built-in token authenticators.
    pub(crate) fn token_authenticators(&self) -> impl Iterator<Item = Arc<dyn TokenAuthenticator>> {
        let issuers = self.jwt_issuers.clone().map(|issuers| issuers as Arc<dyn TokenAuthenticator>);
        issuers.into_iter().chain(self.token_webhook.clone())
    }
}

/// Runs `task` at every `interval`, and with exponential backoff after a failure.
async fn repeat<F: Future<Output = Result<(), Status>>>(
    action: &str,
    interval: Duration,
    clock: &dyn Clock,
    task: impl Fn() -> F,
) {
    loop {
        let mut failures = 0;
        while let Err(error) = task().await {
            let delay = backoff(FIRST_RETRY, interval, failures);
            if QUIET_RETRIES < delay {
                tracing::warn!(%error, "cannot {action}");
            }
            clock.sleep(delay).await;
            failures += 1;
        }
        clock.sleep(interval).await;
    }
}

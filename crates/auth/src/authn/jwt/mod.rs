//! Tokens of OpenID Connect issuers.

mod distributed;
mod keys;
mod mapping;
mod verify;

use std::sync::Arc;

use arc_swap::ArcSwap;
use async_trait::async_trait;
use coffer_config::authentication::{JwtAuthenticator, Mapping};
use coffer_config::encryption::reload::content_hash;
use coffer_runtime::metrics::Family;
use coffer_types::go::quote::go_quote;
use coffer_types::time::Clock;
use futures::future::try_join_all;

use self::distributed::ClaimSources;
use self::keys::{Fetcher, KeySet};
use super::{TokenAuthenticator, TokenUser, audiences_of_server};
use crate::outbound::Services;
use crate::ports::UserInfo;
use crate::tokens::jws::Jws;

const LATENCY_BUCKETS_SECONDS: &[f64] =
    &[0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

/// The OpenID Connect issuers whose JWTs the server accepts. Their keys are fetched on demand.
pub struct JwtIssuers {
    issuers: Vec<Issuer>,
    api_audiences: Vec<String>,
    clock: Arc<dyn Clock>,
    latency: Arc<Family>,
}

struct Issuer {
    config: JwtAuthenticator,
    keys: Arc<KeySet>,
    sources: ClaimSources,
}

impl JwtIssuers {
    /// Creates a client for each configured issuer. Sends no request.
    pub fn new(
        configs: &[JwtAuthenticator],
        api_audiences: Vec<String>,
        services: &Services,
    ) -> Result<Self, String> {
        Ok(Self {
            issuers: configs.iter().map(|config| Issuer::new(config, services)).collect::<Result<_, _>>()?,
            api_audiences,
            clock: services.clock.clone(),
            latency: services.metrics.histogram(
                "apiserver_authentication_jwt_authenticator_latency_seconds",
                "Time to authenticate a token of a configured issuer that was not cached.",
                &["result", "jwt_issuer_hash"],
                LATENCY_BUCKETS_SECONDS,
            ),
        })
    }

    /// Fetches the discovery document and the keys of every issuer.
    pub async fn check(&self) -> Result<(), String> {
        try_join_all(self.issuers.iter().map(|issuer| issuer.keys.refresh())).await.map(drop)
    }
}

#[async_trait]
impl TokenAuthenticator for ArcSwap<JwtIssuers> {
    async fn authenticate(
        &self,
        token: &str,
        audiences: Option<&[String]>,
    ) -> Result<Option<TokenUser>, String> {
        let current = self.load_full();
        let Some(audiences) = audiences_of_server(&current.api_audiences, audiences) else { return Ok(None) };
        let Some(token) = Jws::parse(token) else { return Ok(None) };
        let url = verify::claimed_issuer(&token);
        let Some(issuer) = current.issuers.iter().find(|issuer| issuer.config.issuer.url == url) else {
            return Ok(None);
        };

        let hash = content_hash(url.as_bytes());
        let started = current.clock.monotonic();
        let user = issuer.authenticate(token, &*current.clock).await;
        let seconds = current.clock.monotonic().saturating_sub(started).as_secs_f64();
        current.latency.observe(&[if user.is_ok() { "success" } else { "failure" }, &hash], seconds);
        Ok(Some(TokenUser::external(user?, audiences)))
    }

    fn name(&self) -> Option<&'static str> {
        Some("jwt")
    }
}

impl Issuer {
    fn new(config: &JwtAuthenticator, services: &Services) -> Result<Self, String> {
        let issuer = &config.issuer;
        if let Some(selector) = &issuer.egress_selector {
            let selector = go_quote(selector);
            return Err(format!(
                "oidc: egress lookup for {selector} is not configured; remove egressSelectorType"
            ));
        }

        let fetcher = Fetcher::new(issuer.certificate_authority.as_deref(), services)?;
        let keys = Arc::new(KeySet::new(&issuer.url, issuer.discovery_url.as_deref(), fetcher.clone()));
        let sources = ClaimSources::new(&issuer.url, keys.clone(), fetcher);
        Ok(Self { config: config.clone(), keys, sources })
    }

    async fn authenticate(&self, token: Jws<'_>, clock: &dyn Clock) -> Result<UserInfo, String> {
        let JwtAuthenticator { issuer, claims: rules } = &self.config;
        let verified = verify::verify(token, issuer, &self.keys, clock).await;
        let mut claims = verified.map_err(|error| format!("oidc: verify token: {error}"))?;
        if let Some(Mapping::Claim { name, .. }) = &rules.groups {
            let expanded = self.sources.expand(&mut claims, name, issuer, clock).await;
            expanded.map_err(|error| format!("oidc: could not expand distributed claims: {error}"))?;
        }
        mapping::user(rules, &claims)
    }
}

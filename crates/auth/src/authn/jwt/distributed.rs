//! Distributed claims: a verified token names an endpoint that serves the user's groups as another JWT.

use std::num::NonZeroUsize;
use std::sync::Arc;

use coffer_config::authentication::Issuer;
use coffer_types::go::quote::go_quote;
use coffer_types::time::Clock;
use lru::LruCache;
use parking_lot::Mutex;
use serde_json::Value as Json;

use super::keys::{Fetcher, KeySet};
use super::verify::{claimed_issuer, verify};
use crate::tokens::jws::Jws;

const MAX_ISSUERS: NonZeroUsize = NonZeroUsize::new(64).expect("not zero");

/// Fetches and verifies OpenID Connect's distributed claims for one issuer: claims that a token does not contain, but
/// names an endpoint for.
pub(super) struct ClaimSources {
    fetcher: Fetcher,
    /// The signing keys by issuer URL. An endpoint's JWT may have another issuer than the user's token.
    issuers: Mutex<LruCache<String, Arc<KeySet>>>,
}

impl ClaimSources {
    pub(super) fn new(issuer: &str, keys: Arc<KeySet>, fetcher: Fetcher) -> Self {
        let mut issuers = LruCache::new(MAX_ISSUERS);
        issuers.put(issuer.to_owned(), keys);
        Self { fetcher, issuers: Mutex::new(issuers) }
    }

    /// Fetches the claim `name` into `claims`, if the token lacks that claim and names an endpoint for it.
    pub(super) async fn expand(
        &self,
        claims: &mut Json,
        name: &str,
        config: &Issuer,
        clock: &dyn Clock,
    ) -> Result<(), String> {
        let reference = &claims["_claim_names"][name];
        if reference.is_null() || claims.get(name).is_some() {
            return Ok(());
        }

        let source = reference.as_str().and_then(|source| claims["_claim_sources"].get(source));
        let source = source.ok_or("_claim_names refers to a source that _claim_sources lacks")?;
        // A source without an endpoint is an aggregated claim, which upstream ignores too.
        let Some(url) = source["endpoint"].as_str().filter(|url| !url.is_empty()) else { return Ok(()) };

        let body = self.fetcher.get(url, source["access_token"].as_str().unwrap_or_default()).await?;
        let token = std::str::from_utf8(body.expose().trim_ascii()).ok().and_then(Jws::parse);
        let token = token.ok_or("the endpoint's response is not a JWT")?;

        let keys = self.keys_of(claimed_issuer(&token));
        let verified = verify(token, config, &keys, clock).await;
        let mut remote = verified.map_err(|error| format!("verify distributed claim token: {error}"))?;

        let value = remote
            .get_mut(name)
            .ok_or_else(|| format!("the endpoint's JWT lacks the claim {}", go_quote(name)))?;
        claims[name] = value.take();
        Ok(())
    }

    fn keys_of(&self, issuer: &str) -> Arc<KeySet> {
        let create = || Arc::new(KeySet::new(issuer, None, self.fetcher.clone()));
        self.issuers.lock().get_or_insert(issuer.to_owned(), create).clone()
    }
}

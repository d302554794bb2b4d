//! OpenID Connect discovery and the signing keys of an issuer.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use coffer_http::{Options, Tls, Transport, redact_url, request_url};
use coffer_types::SecretBytes;
use coffer_types::go::quote::go_quote;
use coffer_types::time::Clock;
use http::header::{AUTHORIZATION, LOCATION};
use serde_json::Value as Json;

use crate::outbound::Services;
use crate::tokens::jws::{Jws, PublicKey};

/// The least time between two fetches of a JWT issuer's keys, so that forged tokens cannot flood the issuer.
const FETCH_INTERVAL: Duration = Duration::from_secs(1);
const DOCUMENT_LIMIT: usize = 1024 * 1024;
const MAX_REDIRECTS: usize = 10;

/// Sends GET requests over HTTPS, trusting the CA that is configured for a JWT issuer.
#[derive(Clone)]
pub(super) struct Fetcher {
    transport: Arc<dyn Transport>,
    clock: Arc<dyn Clock>,
}

impl Fetcher {
    pub(super) fn new(authority: Option<&str>, services: &Services) -> Result<Self, String> {
        let mut options = Options::from(Tls { authority: authority.map(Vec::from), identity: None });
        options.body_limit = DOCUMENT_LIMIT;
        let transport = services.network.transport(options).map_err(|error| error.to_string())?;
        Ok(Self { transport, clock: services.clock.clone() })
    }

    /// Returns the body at `url`, following redirects. The token `bearer` may be empty, and is not sent after
    /// a redirect.
    pub(super) async fn get(&self, url: &str, bearer: &str) -> Result<SecretBytes, String> {
        self.get_following_redirects(url, bearer)
            .await
            .map_err(|error| format!("Get {}: {error}", go_quote(&redact_url(url))))
    }

    async fn get_following_redirects(&self, url: &str, bearer: &str) -> Result<SecretBytes, String> {
        let mut url = request_url(url).map_err(|error| error.to_string())?;
        for redirects in 0..=MAX_REDIRECTS {
            if url.scheme() != "https" {
                return Err("the URL scheme must be https".to_owned());
            }

            let mut request = http::Request::get(url.as_str());
            if redirects == 0 && !bearer.is_empty() {
                request = request.header(AUTHORIZATION, format!("Bearer {bearer}"));
            }
            let request = request.body(Vec::new()).map_err(|error| error.to_string())?;
            let response = self.transport.exchange(request).await.map_err(|error| error.to_string())?;

            let location =
                response.headers.get(LOCATION).and_then(|value| url.join(value.to_str().ok()?).ok());
            match (response.status, location) {
                (200, _) => return Ok(response.body),
                (301..=303 | 307 | 308, Some(location)) => url = location,
                (code, _) => return Err(format!("status code {code}")),
            }
        }
        Err(format!("stopped after {MAX_REDIRECTS} redirects"))
    }

    async fn json(&self, url: &str) -> Result<Json, String> {
        let body = self.get(url, "").await?;
        serde_json::from_slice(body.expose())
            .map_err(|_| format!("the response of {} is not JSON", redact_url(url)))
    }
}

/// The public keys of one JWT issuer. They are fetched again when none of them verifies a token.
pub(super) struct KeySet {
    issuer: String,
    discovery_url: String,
    fetcher: Fetcher,
    keys: ArcSwap<Vec<PublicKey>>,
    /// Locked during a fetch, so that concurrent requests share it.
    last_fetch: tokio::sync::Mutex<LastFetch>,
}

#[derive(Default)]
struct LastFetch {
    started: Option<Duration>,
    /// The result of the last fetch of the keys, or `None` if the request that drove it was cancelled.
    result: Option<Result<(), String>>,
}

impl KeySet {
    pub(super) fn new(issuer: &str, discovery_url: Option<&str>, fetcher: Fetcher) -> Self {
        let standard = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        Self {
            issuer: issuer.to_owned(),
            discovery_url: discovery_url.map_or(standard, str::to_owned),
            fetcher,
            keys: ArcSwap::default(),
            last_fetch: tokio::sync::Mutex::default(),
        }
    }

    /// Checks the token's signature, and fetches the keys again if none of the cached keys verifies it.
    pub(super) async fn verify(&self, token: &Jws<'_>) -> Result<(), String> {
        if self.verifies(token) {
            return Ok(());
        }
        self.refresh().await?;
        if self.verifies(token) { Ok(()) } else { Err("failed to verify id token signature".to_owned()) }
    }

    /// Fetches the issuer's keys again, or shares the result of a concurrent fetch that started after this call. A
    /// failure keeps the previous keys.
    pub(super) async fn refresh(&self) -> Result<(), String> {
        let clock = &self.fetcher.clock;
        let called = clock.monotonic();
        let mut last = self.last_fetch.lock().await;
        match (last.started, &last.result) {
            (Some(started), Some(result)) if called <= started => return result.clone(),
            (Some(started), _) => {
                clock.sleep((started + FETCH_INTERVAL).saturating_sub(clock.monotonic())).await
            }
            (None, _) => {}
        }

        *last = LastFetch { started: Some(clock.monotonic()), result: None };
        let result = self.fetch().await.map(|keys| self.keys.store(Arc::new(keys))).map_err(|error| {
            tracing::warn!(issuer = self.issuer, error, "cannot fetch the keys of a JWT issuer");
            format!("fetching keys of {}: {error}", go_quote(&self.issuer))
        });
        last.result.insert(result).clone()
    }

    fn verifies(&self, token: &Jws<'_>) -> bool {
        let matches_key_id = |key: &&PublicKey| token.key_id.is_empty() || key.id() == token.key_id;
        self.keys.load().iter().filter(matches_key_id).any(|key| key.verify(token).is_ok())
    }

    async fn fetch(&self) -> Result<Vec<PublicKey>, String> {
        let document = self.fetcher.json(&self.discovery_url).await?;
        let issuer = document["issuer"].as_str().unwrap_or_default();
        if issuer != self.issuer {
            return Err(format!("the discovery document names the issuer {}", go_quote(issuer)));
        }

        let url = document["jwks_uri"].as_str().ok_or("the discovery document has no jwks_uri")?;
        let set = self.fetcher.json(url).await?;
        let keys = set["keys"].as_array().ok_or("the response of jwks_uri is not a JSON Web Key Set")?;
        // RFC 7517 asks readers to ignore the keys that they do not understand.
        Ok(keys.iter().filter_map(PublicKey::from_jwk).collect())
    }
}

#[cfg(test)]
mod tests {
    use coffer_sim::SimClock;
    use coffer_sim::mocks::{MockServer, Request, Response};
    use futures::future::join_all;

    use super::*;

    #[tokio::test]
    async fn waiting_requests_share_one_fetch_per_interval() {
        let issuer = MockServer::https(|_: &Request| Some(Response::new(503, "")));
        let clock = SimClock::default();
        let fetcher = Fetcher::new(Some(issuer.ca_pem()), &Services::for_tests(Arc::new(clock.clone())));
        let keys = KeySet::new(issuer.url(), None, fetcher.expect("a client"));
        assert!(keys.refresh().await.is_err());

        clock.advance(FETCH_INTERVAL / 2);
        let mut waiting = join_all((0..20).map(|_| keys.refresh()));
        assert!(futures::poll!(&mut waiting).is_pending());
        clock.advance(FETCH_INTERVAL / 2);

        assert!(waiting.await.iter().all(Result::is_err));
        assert_eq!(issuer.requests().len(), 2);
        assert_eq!(keys.last_fetch.lock().await.started, Some(clock.monotonic()));
    }
}

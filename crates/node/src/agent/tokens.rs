//! Service account tokens for projected volumes. A token is requested when its volume is first written, and is
//! replaced well before it expires, by the kubelet's rule.

use std::collections::BTreeMap;

use coffer_types::SecretBytes;
use coffer_types::time::{SignedDuration, Timestamp};
use k8s_openapi::api::authentication::v1::{BoundObjectReference, TokenRequest, TokenRequestSpec};
use k8s_openapi::api::core::v1::{Pod, ServiceAccount, ServiceAccountTokenProjection};
use kube::Api;
use kube::api::PostParams;

use super::Agent;

/// The lifetime in seconds of a token whose projection sets none, which is also the API server's default.
const DEFAULT_EXPIRATION: i64 = 3600;
/// The age at which a token is replaced even if it is valid for much longer.
const LONGEST_USE: SignedDuration = SignedDuration::from_hours(24);
/// The maximum jitter, in seconds, by which a service account token is refreshed early.
const JITTER_SECONDS: u32 = 10;

/// The audience and lifetime of a projected service account token. A pod's volumes share a token if these are equal.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TokenSpec {
    /// The audience, which is empty for the API server's own.
    audience: String,
    expiration_seconds: i64,
}

impl TokenSpec {
    pub(super) fn of(projection: &ServiceAccountTokenProjection) -> Self {
        Self {
            audience: projection.audience.clone().unwrap_or_default(),
            expiration_seconds: projection.expiration_seconds.unwrap_or(DEFAULT_EXPIRATION),
        }
    }
}

/// A token that the API server has issued for a pod.
pub(crate) struct IssuedToken {
    pub(crate) value: SecretBytes,
    pub(super) issued: Timestamp,
    pub(super) expires: Timestamp,
    /// The time after which the token is replaced.
    refresh: Timestamp,
}

/// Why a request for a token has failed. No message quotes a response that may contain a token.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TokenError {
    #[error("the node is stopping")]
    Stopping,
    /// The API server has rejected the request with this message.
    #[error("{0}")]
    Rejected(String),
    #[error("no successful response to the token request for service account {0:?}")]
    NoResponse(String),
    #[error("the response contains no token")]
    NoToken,
    /// The jitter of the refresh time could not be generated.
    #[error("{0}")]
    Random(String),
}

/// Returns when a token is replaced: `jitter_seconds` before it is 24 hours old or has used four fifths of
/// its lifetime.
fn refresh_time(expires: Timestamp, lifetime_seconds: i64, jitter_seconds: u32) -> Timestamp {
    let lifetime = SignedDuration::from_secs(lifetime_seconds);
    let by_age = expires.saturating_sub(lifetime).and_then(|issued| issued.saturating_add(LONGEST_USE));
    let by_end = expires.saturating_sub(SignedDuration::from_secs(lifetime_seconds * 20 / 100));
    let earlier = match (by_age, by_end) {
        (Ok(by_age), Ok(by_end)) => by_age.min(by_end),
        _ => expires,
    };
    earlier.saturating_sub(SignedDuration::from_secs(i64::from(jitter_seconds))).unwrap_or(earlier)
}

impl Agent {
    /// Returns the token or an error message for each projection, and the time at which the first token must
    /// be replaced.
    /// It requests only the tokens that are missing from `cache` or due for a refresh.
    pub(super) async fn tokens(
        &self,
        pod: &Pod,
        projections: Vec<&ServiceAccountTokenProjection>,
        cache: &mut BTreeMap<TokenSpec, IssuedToken>,
    ) -> (BTreeMap<TokenSpec, Result<SecretBytes, String>>, Option<Timestamp>) {
        let mut tokens = BTreeMap::new();
        let mut next_refresh: Option<Timestamp> = None;
        for projection in projections {
            let spec = TokenSpec::of(projection);
            let now = self.config.clock.now();

            let mut failure = None;
            if cache.get(&spec).is_none_or(|token| now > token.refresh) {
                match self.request_token(pod, &spec.audience, spec.expiration_seconds).await {
                    Ok(token) => {
                        cache.insert(spec.clone(), token);
                    }
                    Err(error) => failure = Some(error.to_string()),
                }
            }

            // If a refresh has failed, the cached token serves until it expires.
            let value = match (cache.get(&spec), failure) {
                (None, failure) => Err(format!("failed to fetch token: {}", failure.unwrap_or_default())),
                (Some(token), Some(failure)) if now > token.expires => {
                    Err(format!("token expired and refresh failed: {failure}"))
                }
                (Some(token), Some(_)) => {
                    tracing::warn!(
                        pod = pod.metadata.name,
                        "a token was not refreshed; the old one is still good"
                    );
                    Ok(token.value.clone())
                }
                (Some(token), None) => {
                    next_refresh = Some(next_refresh.map_or(token.refresh, |other| other.min(token.refresh)));
                    Ok(token.value.clone())
                }
            };
            tokens.insert(spec, value);
        }
        (tokens, next_refresh)
    }

    /// Requests a token of the pod's service account that is bound to the pod.
    /// An empty `audience` means the API server.
    pub(crate) async fn request_token(
        &self,
        pod: &Pod,
        audience: &str,
        expiration_seconds: i64,
    ) -> Result<IssuedToken, TokenError> {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let account = pod.spec.as_ref().and_then(|spec| spec.service_account_name.as_deref());
        let account = account.filter(|name| !name.is_empty()).unwrap_or("default");
        let api: Api<ServiceAccount> = Api::namespaced(self.config.client.clone(), namespace);

        let request = TokenRequest {
            spec: Some(TokenRequestSpec {
                audiences: Some(if audience.is_empty() { Vec::new() } else { vec![audience.to_owned()] }),
                expiration_seconds: Some(expiration_seconds),
                bound_object_ref: Some(BoundObjectReference {
                    api_version: Some("v1".to_owned()),
                    kind: Some("Pod".to_owned()),
                    name: pod.metadata.name.clone(),
                    uid: pod.metadata.uid.clone(),
                }),
                ..TokenRequestSpec::default()
            }),
            ..TokenRequest::default()
        };

        let parameters = PostParams::default();
        let response =
            self.stop.run_until_cancelled(api.create_token_request(account, &parameters, &request)).await;
        let response = response.ok_or(TokenError::Stopping)?.map_err(|error| match error {
            kube::Error::Api(status) => TokenError::Rejected(status.message.clone()),
            // The messages of other errors may quote the response.
            _ => TokenError::NoResponse(account.to_owned()),
        })?;

        let lifetime = response.spec.and_then(|spec| spec.expiration_seconds).unwrap_or(expiration_seconds);
        let issued = response.status.and_then(|status| Some((status.token?, status.expiration_timestamp?.0)));
        let (token, expires) = issued.ok_or(TokenError::NoToken)?;

        // A random offset spreads the refreshes of tokens that were issued together.
        let mut jitter = [0_u8; 4];
        self.config.random.fill(&mut jitter).map_err(|error| TokenError::Random(error.to_string()))?;
        Ok(IssuedToken {
            value: SecretBytes::from(token),
            issued: self.config.clock.now(),
            expires,
            refresh: refresh_time(expires, lifetime, u32::from_le_bytes(jitter) % JITTER_SECONDS),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As in the kubelet, a token for an hour is replaced after 48 minutes, and one for a week after a day.
    #[test]
    fn tokens_are_replaced_by_the_kubelets_rule() {
        let hour = 3600;
        for (lifetime, jitter, replaced_after) in [
            (hour, 0, 2880),
            (hour, 9, 2871),
            (600, 9, 471),
            (3607, 0, 2886),
            (24 * hour, 0, 24 * hour * 8 / 10),
            (7 * 24 * hour, 0, 24 * hour),
            (7 * 24 * hour, 5, 24 * hour - 5),
        ] {
            let issued = Timestamp::from_second(1_700_000_000).expect("in range");
            let expires = issued.checked_add(SignedDuration::from_secs(lifetime)).expect("in range");
            let found = refresh_time(expires, lifetime, jitter);
            assert_eq!(
                found.as_second() - issued.as_second(),
                replaced_after,
                "{lifetime} s, jitter {jitter} s"
            );
        }
    }
}

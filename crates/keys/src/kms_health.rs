//! Reads an API server's own check of its KMS plugins.
//!
//! A server reads with cached data keys while its KMS is down, so a successful read does not show that the KMS works.
//! The check is taken from `/readyz`, which every user may read, unlike the paths below it.

use std::time::Duration;

use coffer_runtime::api::ApiError;
use coffer_types::time::Clock;
use http::StatusCode;
use kube::client::Body;

use crate::objects::get_request;

/// How long kube-apiserver and Coffer's server repeat a successful check instead of calling the plugin.
pub(crate) const SERVER_CACHE: Duration = Duration::from_secs(20);
/// The deadline of the request, which takes the plugins' whole timeout if one is down.
const TIMEOUT: Duration = Duration::from_secs(30);

/// What to do about [`KmsHealth::Fails`].
pub(crate) const REMEDY: &str = "start the plugin or unseal the KMS, and restart no API server until then; for the cause, \
    run: kubectl get --raw /readyz/kms-providers";

/// The result of an API server's check of its KMS plugins, which may be 20 seconds old.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KmsHealth {
    /// Every plugin is healthy.
    Works,
    /// Some plugin is down or unhealthy.
    Fails,
    /// The server has no such check, so it has no plugin.
    Absent,
}

impl KmsHealth {
    /// Requests the check from the server of `client`.
    ///
    /// # Errors
    /// The server does not respond in time, or not with its checks.
    pub(crate) async fn read(client: &kube::Client, clock: &dyn Clock) -> Result<Self, ApiError> {
        let request = async {
            let response = client.send(get_request("/readyz?verbose")?.map(Body::from)).await?;
            let status = response.status();
            if !matches!(status, StatusCode::OK | StatusCode::INTERNAL_SERVER_ERROR) {
                let error = ApiError::unreachable(format!("/readyz responds with {status}"));
                return Err(ApiError { code: status.as_u16(), ..error });
            }
            let body = response.into_body().collect_bytes().await?;
            Self::parse(&String::from_utf8_lossy(&body))
                .ok_or_else(|| ApiError::unreachable("/readyz lists no checks"))
        };
        tokio::select! {
            biased;
            result = request => result,
            () = clock.sleep(TIMEOUT) => Err(ApiError::unreachable("/readyz does not respond")),
        }
    }

    /// Reads the lines of `/readyz?verbose`. The check is `kms-providers`, or `kms-provider-N` for each v1 plugin.
    fn parse(checks: &str) -> Option<Self> {
        let has = |start: &str| checks.lines().any(|line| line.starts_with(start));
        if has("[-]kms-provider") {
            Some(Self::Fails)
        } else if has("[+]kms-provider") {
            Some(Self::Works)
        } else {
            has("[+]").then_some(Self::Absent)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_checks_of_plugins_count() {
        for (checks, expected) in [
            ("[+]ping ok\n[+]kms-providers ok\n[-]etcd failed: reason withheld", Some(KmsHealth::Works)),
            ("[+]ping ok\n[-]kms-providers failed: reason withheld", Some(KmsHealth::Fails)),
            ("[+]kms-provider-0 ok\n[-]kms-provider-1 failed: reason withheld", Some(KmsHealth::Fails)),
            ("[+]ping ok\n[-]etcd failed: reason withheld", Some(KmsHealth::Absent)),
            ("<html>Internal Server Error</html>", None),
        ] {
            assert_eq!(KmsHealth::parse(checks), expected, "{checks}");
        }
    }
}

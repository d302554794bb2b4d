//! Builds a server's request policy and the health checks of its store.

use std::sync::Arc;
use std::time::Duration;

use coffer_auth::tokens::discovery::{self, Documents};
use coffer_server::api::{Policy, Route};
use coffer_server::health::HealthCheck;
use coffer_server::security::Security;
use coffer_server::serve::options::Options;
use coffer_store::clusters::Clusters;
use coffer_store::health::{DEFAULT_TIMEOUT, HealthCheck as StoreCheck};
use coffer_types::time::Clock;

/// Collects the authenticator, authorizer, admission plugins and token endpoints of `security`, from which a server is
/// built. The caller adds health checks, the kubelet client and the audit log.
pub(crate) fn policy(security: &Security, serving: Options) -> Policy {
    Policy {
        authenticator: security.authn.clone(),
        authorizer: security.authorizer.clone(),
        admission: security.admission.clone(),
        create_only: security.create_only.clone(),
        // As upstream, an issuer that is not a URL has no discovery documents.
        routes: security.discovery.as_ref().map(token_documents).unwrap_or_default(),
        health_checks: Vec::new(),
        kubelets: None,
        audit_log: None,
        serving,
    }
}

/// Builds the routes of the ServiceAccount issuer's OpenID configuration and public keys.
fn token_documents(documents: &Documents) -> Vec<Route> {
    let route = |path, content_type, body: &str| {
        Route::fixed(path, content_type, discovery::CACHE_CONTROL, body.as_bytes().to_vec())
    };
    vec![
        route(discovery::CONFIGURATION_PATH, discovery::CONFIGURATION_CONTENT_TYPE, &documents.configuration),
        route(discovery::JWKS_PATH, discovery::JWKS_CONTENT_TYPE, &documents.jwks),
    ]
}

/// How long the store may take to respond to the health check and to the readiness check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CheckTimeouts {
    health: Duration,
    ready: Duration,
}

impl CheckTimeouts {
    /// Takes the timeouts of the checks `etcd` and `etcd-readiness`. As upstream, zero means the default.
    pub(crate) fn new(health: Duration, ready: Duration) -> Self {
        let or_default = |given: Duration| if given.is_zero() { DEFAULT_TIMEOUT } else { given };
        Self { health: or_default(health), ready: or_default(ready) }
    }
}

/// Builds the checks `etcd` and `etcd-readiness` for the main store, and the same pair under upstream's names for each
/// per-resource etcd.
pub(crate) fn store_checks(
    clusters: &Clusters,
    clock: &Arc<dyn Clock>,
    prefix: &str,
    timeouts: CheckTimeouts,
) -> Vec<Arc<dyn HealthCheck>> {
    let mut checks: Vec<Arc<dyn HealthCheck>> = Vec::new();
    for (index, kv) in clusters.all().iter().enumerate() {
        for (group, override_prefix, ready_only, timeout) in [
            ("etcd", "etcd-override", false, timeouts.health),
            ("etcd-readiness", "etcd-override-readiness", true, timeouts.ready),
        ] {
            let name = if index == 0 { group.to_owned() } else { format!("{override_prefix}-{}", index - 1) };
            let check = StoreCheck::new(kv.clone(), clock.clone(), prefix, timeout);
            checks.push(Arc::new(StoreHealth { name, group, ready_only, check }));
        }
    }
    checks
}

/// One named health check of one store.
struct StoreHealth {
    name: String,
    group: &'static str,
    ready_only: bool,
    check: StoreCheck,
}

#[async_trait::async_trait]
impl HealthCheck for StoreHealth {
    fn name(&self) -> &str {
        &self.name
    }

    fn group(&self) -> &str {
        self.group
    }

    fn ready_only(&self) -> bool {
        self.ready_only
    }

    async fn check(&self) -> Result<(), String> {
        self.check.check().await
    }
}

#[cfg(test)]
mod tests {
    use coffer_sim::SimClock;

    use coffer_store::kv::Kv;

    use super::*;
    use crate::slow_store::SlowStore;
    use crate::store::StorageSettings;

    /// This follows upstream's TestCreateReadycheck. Each case has the timeouts, and the seconds after which the two
    /// checks fail.
    #[tokio::test]
    async fn each_check_of_the_store_has_its_own_time() {
        let seconds = Duration::from_secs;
        let defaults = StorageSettings::default();
        for (given, expected) in [
            (CheckTimeouts::new(defaults.health_timeout, defaults.ready_timeout), [2, 2]),
            (CheckTimeouts::new(Duration::ZERO, Duration::ZERO), [2, 2]),
            (CheckTimeouts::new(seconds(10), Duration::ZERO), [10, 2]),
            (CheckTimeouts::new(seconds(3), seconds(5)), [3, 5]),
        ] {
            let clock = SimClock::default();
            let kv: Arc<dyn Kv> = Arc::new(SlowStore::new(1));
            let time: Arc<dyn Clock> = Arc::new(clock.clone());
            let mut waiting = store_checks(&Clusters::one(kv), &time, "/registry", given)
                .into_iter()
                .map(|check| tokio::spawn(async move { check.check().await }))
                .collect::<Vec<_>>();

            let mut ended = [0; 2];
            for second in 1..=11 {
                // Yield until each check is either waiting for the clock or finished.
                for _ in 0..100 {
                    tokio::task::yield_now().await;
                }
                clock.advance(seconds(1));
                for _ in 0..100 {
                    tokio::task::yield_now().await;
                }
                for (check, ended) in waiting.iter().zip(&mut ended) {
                    if *ended == 0 && check.is_finished() {
                        *ended = second;
                    }
                }
            }

            assert_eq!(ended, expected, "{given:?}");
            for check in &mut waiting {
                let error = check.await.expect("no panic").expect_err("too slow");
                assert_eq!(error, "error getting data from etcd: context deadline exceeded");
            }
        }
    }
}

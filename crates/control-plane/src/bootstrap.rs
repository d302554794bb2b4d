//! The health check `bootstrap`, which fails until a new cluster has its roles and namespaces.
//!
//! Test harnesses such as envtest send their first request as soon as `/healthz` passes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use coffer_auth::ports::{GroupResource, Objects};
use coffer_server::controllers::SYSTEM_NAMESPACES;
use coffer_server::health::HealthCheck;

pub(crate) struct Bootstrap {
    objects: Arc<dyn Objects>,
    /// Two flags that both must be set for the check to pass: the authorizer knows the stored roles, and the default
    /// roles are stored.
    policy: [Arc<AtomicBool>; 2],
    /// Whether the check has passed once. It then always passes, so that deleting a namespace does not make the server
    /// unhealthy.
    passed: AtomicBool,
}

impl Bootstrap {
    pub(crate) fn new(objects: Arc<dyn Objects>, policy: [Arc<AtomicBool>; 2]) -> Self {
        Self { objects, policy, passed: AtomicBool::new(false) }
    }
}

#[async_trait::async_trait]
impl HealthCheck for Bootstrap {
    fn name(&self) -> &str {
        "bootstrap"
    }

    fn live(&self) -> bool {
        false
    }

    async fn check(&self) -> Result<(), String> {
        if self.passed.load(Ordering::Relaxed) {
            return Ok(());
        }
        if !self.policy.iter().all(|ready| ready.load(Ordering::Acquire)) {
            return Err("the default roles are not loaded yet".to_owned());
        }
        for name in SYSTEM_NAMESPACES {
            // Other checks report a store or an object that cannot be read.
            if let Ok(None) = self.objects.get(&GroupResource::new("", "namespaces"), "", name, false).await {
                return Err(format!("the namespace {name} does not exist yet"));
            }
        }
        self.passed.store(true, Ordering::Relaxed);
        Ok(())
    }
}

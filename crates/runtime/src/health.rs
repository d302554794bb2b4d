//! `/healthz`, `/readyz`, `/livez` and `/metrics` of a controller, over plain HTTP.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use http::{Method, Request, StatusCode};
use parking_lot::RwLock;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::metrics::{CONTENT_TYPE, Registry};
use crate::serve::{Handler, Reply, reply};

struct Check {
    name: String,
    /// Whether the check counts for the liveness probe too, so that its failure restarts the container.
    liveness: bool,
    passes: Box<dyn Fn() -> bool + Send + Sync>,
}

/// Named checks; all must hold for `/readyz`, and the liveness checks for `/healthz` and `/livez`.
#[derive(Default)]
pub struct Health {
    checks: RwLock<Vec<Check>>,
}

impl Health {
    /// Adds a readiness check.
    pub fn add(&self, name: &str, check: impl Fn() -> bool + Send + Sync + 'static) {
        self.checks.write().push(Check { name: name.to_owned(), liveness: false, passes: Box::new(check) });
    }

    /// Adds a check for a fault that a restart repairs. It must not depend on another server.
    pub fn add_liveness(&self, name: &str, check: impl Fn() -> bool + Send + Sync + 'static) {
        self.checks.write().push(Check { name: name.to_owned(), liveness: true, passes: Box::new(check) });
    }

    /// Returns the names of the checks that fail.
    pub fn failing(&self) -> Vec<String> {
        self.failing_among(|_| true)
    }

    /// Reports every check in a gauge of `registry`.
    pub fn export(self: &Arc<Self>, registry: &Registry) {
        let help = "1 while a check of the liveness or readiness probe fails.";
        let gauge = registry.gauge("coffer_health_check_failing", help, &["check", "probe"]);
        let health = Arc::downgrade(self);
        registry.on_render(move || {
            let Some(health) = health.upgrade() else { return };
            let checks = health.checks.read();
            // Several checks may have one name.
            let mut series = BTreeMap::<_, bool>::new();
            for check in checks.iter() {
                let probe = if check.liveness { "liveness" } else { "readiness" };
                *series.entry([check.name.as_str(), probe]).or_default() |= !(check.passes)();
            }
            for (labels, failing) in series {
                gauge.set(&labels, f64::from(u8::from(failing)));
            }
        });
    }

    fn failing_among(&self, selected: impl Fn(&Check) -> bool) -> Vec<String> {
        let mut names = Vec::new();
        for check in self.checks.read().iter() {
            if selected(check) && !names.contains(&check.name) && !(check.passes)() {
                names.push(check.name.clone());
            }
        }
        names
    }
}

/// Serves the probes and the metrics until `stop`. The paths of an argument that is `None` respond with 404.
pub async fn serve(
    listener: TcpListener,
    health: Option<Arc<Health>>,
    metrics: Option<Arc<Registry>>,
    stop: CancellationToken,
) {
    crate::serve::serve(listener, None, Arc::new(Endpoints { health, metrics }), stop).await;
}

struct Endpoints {
    health: Option<Arc<Health>>,
    metrics: Option<Arc<Registry>>,
}

#[async_trait::async_trait]
impl Handler for Endpoints {
    async fn handle(&self, request: Request<Bytes>) -> Reply {
        respond(request.method(), request.uri().path(), self.health.as_deref(), self.metrics.as_deref())
    }
}

fn respond(method: &Method, path: &str, health: Option<&Health>, metrics: Option<&Registry>) -> Reply {
    let (code, kind, body) = match (method, path, health, metrics) {
        (&Method::GET, "/healthz" | "/livez" | "/readyz", Some(health), _) => {
            let failing = health.failing_among(|check| check.liveness || path == "/readyz");
            if failing.is_empty() {
                (StatusCode::OK, "text/plain", "ok".to_owned())
            } else {
                let body = failing.iter().map(|name| format!("[-]{name} failed\n")).collect();
                (StatusCode::INTERNAL_SERVER_ERROR, "text/plain", body)
            }
        }
        (&Method::GET, "/metrics", _, Some(metrics)) => (StatusCode::OK, CONTENT_TYPE, metrics.render()),
        _ => (StatusCode::NOT_FOUND, "text/plain", "404 page not found\n".to_owned()),
    };
    reply(code, kind, body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers() {
        let health = Health::default();
        let metrics = Registry::default();
        health.add("informers", || true);
        let code = |health: Option<&Health>, metrics: Option<&Registry>, path: &str| {
            respond(&Method::GET, path, health, metrics).status().as_u16()
        };
        let cases = [
            ("/healthz", 200, 404),
            ("/livez", 200, 404),
            ("/readyz", 200, 404),
            ("/metrics", 200, 404),
            ("/", 404, 404),
        ];
        for (path, given, absent) in cases {
            assert_eq!(code(Some(&health), Some(&metrics), path), given, "{path}");
            assert_eq!(code(None, None, path), absent, "{path}");
        }
        health.add("leader", || false);
        assert_eq!(code(Some(&health), None, "/readyz"), 500);
        assert_eq!(code(Some(&health), None, "/healthz"), 200);
        assert_eq!(respond(&Method::POST, "/healthz", Some(&health), None).status().as_u16(), 404);
        health.add_liveness("controller", || false);
        for path in ["/healthz", "/livez", "/readyz"] {
            assert_eq!(code(Some(&health), None, path), 500, "{path}");
        }
    }
}

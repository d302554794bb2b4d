//! Serves `/healthz`, `/livez` and `/readyz`, and each single check below them.

use std::sync::Arc;

use async_trait::async_trait;
use http::header::{HeaderValue, X_CONTENT_TYPE_OPTIONS};
use http::{Response, StatusCode};

use crate::body::Body;
use crate::query::Query;
use crate::respond;

/// One named health check. Its error message is logged, and is returned only to a client that requests this check
/// alone.
#[async_trait]
pub trait HealthCheck: Send + Sync + 'static {
    /// The name of the check, such as `etcd` or `poststarthook/rbac/bootstrap-roles`.
    fn name(&self) -> &str;

    /// The name by which `?exclude=` skips this check together with related ones.
    fn group(&self) -> &str {
        self.name()
    }

    /// Runs the check. The error is the reason for its failure.
    async fn check(&self) -> Result<(), String>;

    /// A note that is shown after the `ok` of a check that passes.
    fn detail(&self) -> Option<String> {
        None
    }

    /// Whether only `/readyz` runs this check.
    fn ready_only(&self) -> bool {
        false
    }

    /// Whether `/livez` runs this check too. A failure there gets the server restarted.
    fn live(&self) -> bool {
        true
    }
}

/// Whether `endpoint` runs `check`.
fn runs_check(endpoint: Endpoint, check: &dyn HealthCheck) -> bool {
    match endpoint {
        Endpoint::Readyz => true,
        Endpoint::Healthz => !check.ready_only(),
        Endpoint::Livez => !check.ready_only() && check.live(),
    }
}

/// One of the three health endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Endpoint {
    Healthz,
    Livez,
    Readyz,
}

impl Endpoint {
    fn name(self) -> &'static str {
        match self {
            Self::Healthz => "healthz",
            Self::Livez => "livez",
            Self::Readyz => "readyz",
        }
    }
}

/// A health check that consists of one synchronous function.
pub(crate) struct FnCheck {
    pub(crate) name: &'static str,
    pub(crate) ready_only: bool,
    pub(crate) check: Box<dyn Fn() -> Result<(), String> + Send + Sync>,
}

#[async_trait]
impl HealthCheck for FnCheck {
    fn name(&self) -> &str {
        self.name
    }

    async fn check(&self) -> Result<(), String> {
        (self.check)()
    }

    fn ready_only(&self) -> bool {
        self.ready_only
    }
}

/// Serves `/ENDPOINT`, or `/ENDPOINT/CHECK` if `check` is not empty. Returns `None` if the endpoint has no such
/// check.
pub(crate) async fn answer(
    endpoint: Endpoint,
    check: &str,
    checks: &[Arc<dyn HealthCheck>],
    query: &Query,
) -> Option<Response<Body>> {
    let mut checks = checks.iter().filter(|check| runs_check(endpoint, check.as_ref()));
    if !check.is_empty() {
        let one = checks.find(|candidate| candidate.name() == check)?;
        return Some(match one.check().await {
            Ok(()) => respond::raw(StatusCode::OK, "text/plain; charset=utf-8", ok_text(&**one)),
            Err(error) => {
                log_failure(endpoint, check, &error);
                respond::text(StatusCode::INTERNAL_SERVER_ERROR, &format!("internal server error: {error}"))
            }
        });
    }

    // Run every check that is not excluded, and write one line for each.
    let excluded: Vec<&str> = query.all("exclude").collect();
    let mut unmatched = excluded.clone();
    let mut lines = String::new();
    let mut all_passed = true;
    for check in checks {
        let name = check.name();
        if excluded.contains(&name) {
            unmatched.retain(|excluded| *excluded != name);
            lines.push_str(&format!("[+]{name} excluded: ok\n"));
            continue;
        }
        let group = check.group();
        if excluded.contains(&group) {
            unmatched.retain(|excluded| *excluded != group);
            lines.push_str(&format!("[+]{name} excluded with {group}: ok\n"));
            continue;
        }
        match check.check().await {
            Ok(()) => lines.push_str(&format!("[+]{name} {}\n", ok_text(&**check))),
            Err(error) => {
                all_passed = false;
                log_failure(endpoint, name, &error);
                lines.push_str(&format!("[-]{name} failed: reason withheld\n"));
            }
        }
    }

    if !unmatched.is_empty() {
        let quoted: Vec<String> =
            unmatched.iter().map(|name| coffer_types::validation::field::go_quote(name)).collect();
        let quoted = quoted.join(", ");
        lines.push_str(&format!("warn: some health checks cannot be excluded: no matches for {quoted}\n"));
    }

    let name = endpoint.name();
    Some(if !all_passed {
        respond::text(StatusCode::INTERNAL_SERVER_ERROR, &format!("{lines}{name} check failed"))
    } else if query.has("verbose") {
        plain(StatusCode::OK, format!("{lines}{name} check passed\n"))
    } else {
        plain(StatusCode::OK, "ok".to_owned())
    })
}

fn ok_text(check: &dyn HealthCheck) -> String {
    check.detail().map_or_else(|| "ok".to_owned(), |detail| format!("ok: {detail}"))
}

fn log_failure(endpoint: Endpoint, check: &str, error: &str) {
    tracing::warn!(endpoint = endpoint.name(), check, error, "health check failed");
}

fn plain(code: StatusCode, text: String) -> Response<Body> {
    let mut response = respond::raw(code, "text/plain; charset=utf-8", text);
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    fn checks(is_healthy: bool) -> Vec<Arc<dyn HealthCheck>> {
        let simple = |name, ready_only, is_healthy: bool| {
            let check = Box::new(move || if is_healthy { Ok(()) } else { Err("etcd is away".to_owned()) });
            Arc::new(FnCheck { name, ready_only, check }) as Arc<dyn HealthCheck>
        };
        vec![simple("ping", false, true), simple("etcd", false, is_healthy), simple("shutdown", true, true)]
    }

    #[tokio::test]
    async fn answers_read_as_upstream() {
        for (endpoint, check, is_healthy, query, code, text) in [
            (Endpoint::Livez, "", true, "", 200, "ok"),
            (Endpoint::Livez, "ping", true, "", 200, "ok"),
            (Endpoint::Livez, "", true, "verbose", 200, "[+]ping ok\n[+]etcd ok\nlivez check passed\n"),
            (
                Endpoint::Readyz,
                "",
                true,
                "verbose&exclude=etcd",
                200,
                "[+]ping ok\n[+]etcd excluded: ok\n[+]shutdown ok\nreadyz check passed\n",
            ),
            (
                Endpoint::Healthz,
                "",
                false,
                "",
                500,
                "[+]ping ok\n[-]etcd failed: reason withheld\nhealthz check failed\n",
            ),
            (Endpoint::Healthz, "", false, "exclude=etcd", 200, "ok"),
            (Endpoint::Livez, "etcd", false, "", 500, "internal server error: etcd is away\n"),
            (
                Endpoint::Livez,
                "",
                true,
                "verbose&exclude=x",
                200,
                "[+]ping ok\n[+]etcd ok\nwarn: some health checks cannot be excluded: no matches for \"x\"\nlivez check passed\n",
            ),
        ] {
            let response =
                answer(endpoint, check, &checks(is_healthy), &Query::parse(query)).await.expect("known");
            assert_eq!(response.status().as_u16(), code, "{endpoint:?} {query}");
            let body = response.into_body().collect().await.expect("body").to_bytes();
            assert_eq!(String::from_utf8_lossy(&body), text, "{endpoint:?} {query}");
        }
        assert!(answer(Endpoint::Livez, "shutdown", &checks(true), &Query::default()).await.is_none());
    }
}

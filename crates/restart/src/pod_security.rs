//! Checks whether Pod Security would reject the pods of a workload, for a role that may not create pods.
//!
//! Pod Security adds a warning to the response to a write of a workload if its template violates the namespace's
//! `warn` policy, which defaults to the enforced one. A dry run of an empty patch gets that warning too.

use coffer_inventory::kinds::{DAEMON_SETS, DEPLOYMENTS, STATEFUL_SETS};
use coffer_inventory::object::Object;
use coffer_inventory::workload::Controller;
use coffer_runtime::api::{Api, ApiError, NAMESPACES, ObjectKey};
use serde_json::Value as Json;

const LABEL: &str = "pod-security.kubernetes.io/";
const WARNING: &str = "would violate PodSecurity ";

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Finding {
    /// The namespace's labels enforce nothing that the template violates.
    Clear,
    /// The template violates the enforced policy, for this reason.
    Refused(String),
    /// The check has no result. The message names the check, and says why.
    Skipped(&'static str),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Privileged,
    Baseline,
    Restricted,
}

#[derive(Debug, Clone, Copy)]
struct Policy {
    level: Level,
    /// The minor version of Kubernetes whose rules apply. `latest` is `u32::MAX`.
    minor: u32,
}

impl Policy {
    fn parse(level: &str, version: &str) -> Option<Self> {
        let level = match level {
            "privileged" => Level::Privileged,
            "baseline" => Level::Baseline,
            "restricted" => Level::Restricted,
            _ => return None,
        };
        let minor = if version == "latest" { u32::MAX } else { version.strip_prefix("v1.")?.parse().ok()? };
        Some(Self { level, minor })
    }

    /// Parses a namespace's Pod Security `labels` into the policy that is enforced and the one that causes warnings.
    /// Returns `None` if they enforce none.
    fn of(labels: &Json) -> Option<(Self, Self)> {
        let label = |name: &str| labels[format!("{LABEL}{name}")].as_str();
        let level = label("enforce")?;
        let version = label("enforce-version").unwrap_or("latest");
        let enforced = Self::parse(level, version).filter(|it| it.level != Level::Privileged)?;
        let inherited = if label("warn").is_some() { "latest" } else { version };
        let warned = Self::parse(label("warn").unwrap_or(level), label("warn-version").unwrap_or(inherited));
        Some((enforced, warned?))
    }

    /// Whether this policy is at least as strict as `other`, in both level and version.
    fn includes(self, other: Self) -> bool {
        other.level <= self.level && other.minor <= self.minor
    }
}

/// Tests the workload's template against its namespace's Pod Security labels, with a dry run of an empty patch.
pub(crate) async fn check(api: &Api, controller: &Controller) -> Result<Finding, ApiError> {
    let key = controller.key();
    let labels = match api.get::<Object>(&NAMESPACES, &ObjectKey::new("", &key.namespace)).await {
        Ok(found) => found.map(|it| it.metadata.labels).unwrap_or_default(),
        Err(error) if error.code == 403 => {
            return Ok(Finding::Skipped("Pod Security (Coffer may not get the namespace)"));
        }
        Err(error) => return Err(error),
    };
    let Some((enforced, warned)) = Policy::of(&labels) else { return Ok(Finding::Clear) };
    if ![DEPLOYMENTS, STATEFUL_SETS, DAEMON_SETS].contains(&controller.resource) {
        return Ok(Finding::Skipped("Pod Security (it gives no warning for this kind)"));
    }

    let path = controller.resource.path(&key.namespace, &key.name, "");
    let request = http::Request::patch(format!("{path}?dryRun=All"))
        .header("content-type", "application/merge-patch+json")
        .body(b"{}".to_vec().into())
        .map_err(|error| ApiError::unreachable(error.to_string()))?;
    // The body is not read, because it can quote values of the spec.
    let response = api.client().send(request).await?;
    let warnings = response.headers().get_all(http::header::WARNING);
    match response.status().as_u16() {
        200 => Ok(evaluate(enforced, warned, warnings.iter().find_map(|it| violation(it.as_bytes())))),
        400 | 403 | 422 => Ok(Finding::Skipped("Pod Security (a dry run of a patch was refused)")),
        code => {
            let message = format!("a dry run of a patch got the status {code}");
            Err(ApiError { code, reason: String::new(), message })
        }
    }
}

/// Reads the header `299 - "would violate PodSecurity \"LEVEL:VERSION\": REASONS"`.
fn violation(header: &[u8]) -> Option<(Policy, String)> {
    let text: String = serde_json::from_slice(header.splitn(3, |it| *it == b' ').nth(2)?).ok()?;
    let (level, version) = text.strip_prefix(WARNING)?.split('"').nth(1)?.split_once(':')?;
    Some((Policy::parse(level, version)?, text))
}

/// Derives the finding from the `violation` that the warning names, if there was one. That is conclusive only as
/// far as the `warned` policy matches the `enforced` one.
fn evaluate(enforced: Policy, warned: Policy, violation: Option<(Policy, String)>) -> Finding {
    match violation {
        Some((violated, text)) if enforced.includes(violated) => Finding::Refused(format!("its pods {text}")),
        Some(_) => {
            Finding::Skipped("Pod Security (its warning is for a stricter policy than the enforced one)")
        }
        None if warned.includes(enforced) => Finding::Clear,
        None => Finding::Skipped("Pod Security (the namespace warns of less than it enforces)"),
    }
}

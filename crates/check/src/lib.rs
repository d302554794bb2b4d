//! Checks an installation of the operator, and with [`files`] manifests without a cluster.
//!
//! `observe` reads the cluster once. The other modules are pure, and each evaluates one part of what was read.
//!
//! The checks run in the order of their dependencies:
//!
//! | Check | Evidence | It is an error if | Permission |
//! |---|---|---|---|
//! | CRDs | The API server's discovery | ExternalSecret or SecretStore is not served as v1. Other missing kinds are a warning. | none |
//! | storage | `/readyz` of Coffer's API server | Its disk or etcd is full. The other checks are then skipped. | none |
//! | operator | Its Lease, which has its version, or else its Deployment | None runs, its Deployment has no ready pod, or it may not list pods, workloads and Leases. | `list` Leases and Deployments in all namespaces; for an operator without a Lease, `create` SubjectAccessReviews |
//! | webhook | The dry run of an invalid ExternalSecret, in the namespace of your context or of `-n` | The API server cannot call it. The webhook is optional. | `get` ValidatingWebhookConfigurations, `create` ExternalSecrets |
//! | rotations | The namespaces that the operator announces. A warning names each held credential, if you may `list` GeneratorStates. | An ExternalSecret has `coffer.dev/retire` in another namespace. | `list` Leases and Namespaces |
//! | stores | Their Ready conditions | A store is not ready, or has no status. With `-n`, a ClusterSecretStore that the namespace does not use is a warning. | `list` both kinds |
//! | ExternalSecrets | Their Ready conditions, and the stores that they name | One is not ready, has no status, is overdue, or has an immutable target with outdated values. | `list` ExternalSecrets |
//!
//! The result is unknown if there is no error, but something may not be read, is less than a minute old and has no
//! status yet, or was edited and has not synced since. The report has the `result` (`passed`, `failed` or `unknown`),
//! the `stores`, and the `findings`, each with its `check`, `severity`, `message`, `remedy` and `objects`.

mod crds;
mod external_secrets;
pub mod files;
mod held;
mod list;
#[expect(missing_docs, reason = "the names of its plain fields and variants say what they are")]
pub mod manifests;
mod observe;
mod operator;
mod permissions;
mod report;
mod rotations;
mod storage;
mod store_checks;
mod stores;
#[cfg(test)]
mod tests;
mod webhook;

use coffer_model::eso::API_VERSION;
use coffer_resolver::EXTERNAL_SECRETS;
use coffer_types::time::Clock;
use kube::Client;

pub use self::crds::INSTALL;
pub use self::observe::Error;
use self::observe::Observed;
pub use self::operator::{ActiveOperator, Evidence, Operators, Presence};
pub use self::permissions::GRANT_LISTS;
use self::permissions::Review;
use self::report::Finding;
pub use self::report::{CHECK_PERMISSIONS, CHECK_SERVER, Outcome, Report};

/// What to check.
pub struct Request<'a> {
    /// The namespace of the stores and ExternalSecrets, or "" for all.
    pub namespace: &'a str,
    /// The flags that suggested commands need to reach the cluster, quoted for a shell, each after a space.
    pub connection_flags: String,
    /// Whether to test the webhook, with the dry run of a write.
    pub tests_webhook: bool,
    /// Whether to find out when each store was last checked, for which the API server scans its events.
    pub dates_store_checks: bool,
}

/// Checks the installation in the cluster of `client`.
pub async fn installation(client: &Client, request: Request<'_>, clock: &dyn Clock) -> Result<Report, Error> {
    let mut observed = Observed::read(client, request.namespace, request.connection_flags, clock).await?;
    if request.tests_webhook && observed.crds.has_required() {
        observed.webhook = Some(webhook::observe(client).await);
    }
    if request.dates_store_checks {
        observed.store_checks = store_checks::read(client, request.namespace).await;
    }
    Ok(evaluate(&observed))
}

/// Whether the cluster is known to lack the operator's CRDs.
pub async fn lacks_crds(client: &Client) -> bool {
    crds::served(client, API_VERSION).await.is_ok_and(|served| !served.contains(EXTERNAL_SECRETS.plural))
}

/// Builds the report. Each part depends only on those before it, so the first error is a cause and not an effect.
fn evaluate(observed: &Observed) -> Report {
    let mut findings: Vec<Finding> = vec![observed.crds.finding()];
    // No operator can renew its Lease or write a status then.
    if observed.is_storage_full {
        findings.push(storage::full());
        return Report::new(findings, Vec::new());
    }
    findings.extend(operator::evaluate(&observed.operators, &observed.commands));
    findings.extend(observed.reviews.iter().filter_map(Review::finding));
    if !observed.crds.has_required() {
        return Report::new(findings, Vec::new());
    }

    findings.extend(observed.webhook.as_ref().map(|webhook| webhook.finding(&observed.commands)));
    if observed.operators.presence("") != Presence::Stopped {
        findings.extend(rotations::evaluate(observed));
    }
    findings.extend(held::evaluate(&observed.held));
    findings.extend(stores::evaluate(observed));
    findings.extend(external_secrets::evaluate(observed));
    let is_denied = observed.external_secrets.as_ref().is_err_and(|it| it.code == 403);
    Report {
        needs_namespace: is_denied && !observed.is_one_namespace,
        ..Report::new(findings, stores::rows(observed))
    }
}

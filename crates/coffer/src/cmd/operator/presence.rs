//! The Lease by which an operator shows that it is running, and in which namespaces it carries out rotations.
//!
//! It only informs `coffer rotate`. No request and no step of a rotation depends on it.

use std::sync::Arc;
use std::time::Duration;

use coffer_lang::label_selector::LabelSelector;
use coffer_model::hash::text_hash;
use coffer_operator::{LeaderTask, OperatorConfig, Options};
use coffer_runtime::api::{Api, ApiError, LEASES, NAMESPACES, ObjectKey, Preconditions};
use coffer_types::time::{Clock, Timestamp, rfc3339_micro};
use futures::FutureExt as _;
use futures::future::{OptionFuture, join};
use kube::Client;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tokio_util::sync::CancellationToken;

/// On a Lease: a label to find it by, and an annotation with its [`Scope`].
const ROTATES: &str = "coffer.dev/rotates";
const MANAGER: &str = "coffer";
const RENEWAL: Duration = Duration::from_secs(10);
const DURATION_SECONDS: i64 = 15;
/// How long a Lease still counts after its end, because the reader has another clock.
const SKEW_SECONDS: i64 = 30;
/// How long a shutdown waits for the deletion of the Lease.
const DELETION_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
struct Scope {
    /// A later leader, which may have other flags, inherits the annotation but not this identity.
    holder: String,
    /// `*` stands for all.
    namespaces: Vec<String>,
    /// A label selector for more namespaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    selector: Option<String>,
    /// `--trusted-namespaces`. An operator without that flag trusts all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    trusted: Option<Vec<String>>,
}

async fn live_scopes(api: &Api, clock: &dyn Clock) -> Result<Vec<Scope>, ApiError> {
    let request = http::Request::get(format!("{}?labelSelector={ROTATES}", LEASES.path("", "", "")));
    let request = request.body(Vec::new()).map_err(|error| ApiError::unreachable(error.to_string()))?;
    let now = clock.now();
    let list: Json = api.request(request).await?;
    let leases = list["items"].as_array().into_iter().flatten();
    Ok(leases.filter_map(|it| live_scope(it, now)).collect())
}

/// Whether a running operator that may rotate in `namespace` isolates it.
pub(crate) async fn is_isolated(api: &Api, namespace: &str, clock: &dyn Clock) -> Result<bool, ApiError> {
    let is_in = |names: &[String]| names.iter().any(|it| it == "*" || it == namespace);
    let scopes = live_scopes(api, clock).await?;
    let mut serving = scopes.iter().filter(|it| is_in(&it.namespaces) || it.selector.is_some());
    Ok(serving.any(|it| !it.trusted.as_deref().is_none_or(is_in)))
}

/// Whether a running operator carries out the rotations of `namespace`.
pub(crate) async fn is_served(api: &Api, namespace: &str, clock: &dyn Clock) -> Result<bool, ApiError> {
    let scopes = live_scopes(api, clock).await?;
    if scopes.iter().flat_map(|it| &it.namespaces).any(|it| it == "*" || it == namespace) {
        return Ok(true);
    }

    let selectors = scopes.iter().filter_map(|it| LabelSelector::parse(it.selector.as_deref()?).ok());
    let selectors = Vec::from_iter(selectors);
    if selectors.is_empty() {
        return Ok(false);
    }
    let Some(found) = api.get::<Json>(&NAMESPACES, &ObjectKey::new("", namespace)).await? else {
        return Ok(false);
    };
    Ok(selectors.iter().any(|it| it.matches_with(|key| found["metadata"]["labels"][key].as_str())))
}

fn live_scope(lease: &Json, now: Timestamp) -> Option<Scope> {
    let scope: Scope = serde_json::from_str(lease["metadata"]["annotations"][ROTATES].as_str()?).ok()?;
    let spec = &lease["spec"];
    let age = now.as_second() - spec["renewTime"].as_str()?.parse::<Timestamp>().ok()?.as_second();
    let is_live = age - SKEW_SECONDS <= spec["leaseDurationSeconds"].as_i64()?;
    (is_live && spec["holderIdentity"] == scope.holder).then_some(scope)
}

/// Has an operator with rotations announce them while it leads. It uses the Lease of its election, which it may
/// write already, or else one of its own in the namespace `home`.
pub(super) fn announce(
    config: &OperatorConfig,
    options: &mut Options,
    client: Client,
    home: &str,
    trusted: Option<Vec<String>>,
) {
    let Some(rotations) = &options.rotations else { return };
    let mut namespaces = rotations.namespaces.clone();
    if !config.namespace.is_empty() {
        let is_listed = namespaces.iter().any(|it| it == "*" || *it == config.namespace);
        namespaces = Vec::from_iter(is_listed.then(|| config.namespace.clone()));
    }
    let selector = rotations.namespace_selector.as_ref().map(ToString::to_string);
    let (lease, holder) = match &config.leader_election {
        Some(election) => (election.lease.clone(), election.identity.clone()),
        None => {
            let scope = Vec::from_iter(namespaces.iter().chain(&selector).map(String::as_str)).join(",");
            let name = format!("coffer-rotations-{:.10}", text_hash(&scope));
            (ObjectKey::new(home, name), crate::environment::host_name())
        }
    };
    let announcer = Arc::new(Announcer {
        api: Api::new(client),
        clock: config.clock.clone(),
        lease,
        owns_lease: config.leader_election.is_none(),
        scope: Scope { holder, namespaces, selector, trusted },
    });
    let other = options.leader_task.take();
    let task: LeaderTask = Arc::new(move |stop: CancellationToken| {
        // The liveness probe has to notice if the other task ends early.
        let stop = stop.child_token();
        let other = OptionFuture::from(other.as_ref().map(|task| {
            let ended = stop.clone();
            task(stop.clone()).map(move |()| ended.cancel())
        }));
        join(other, announcer.clone().run(stop)).map(drop).boxed()
    });
    options.leader_task = Some(task);
}

struct Announcer {
    api: Api,
    clock: Arc<dyn Clock>,
    lease: ObjectKey,
    /// Otherwise the election creates, renews and releases it.
    owns_lease: bool,
    scope: Scope,
}

impl Announcer {
    async fn run(self: Arc<Self>, stop: CancellationToken) {
        stop.run_until_cancelled(self.renew()).await;
        if self.owns_lease {
            // After a failure, the Lease expires instead.
            tokio::select! {
                _ = self.api.delete(&LEASES, &self.lease, Preconditions::default()) => {}
                () = self.clock.sleep(DELETION_TIMEOUT) => {}
            }
        }
    }

    async fn renew(&self) {
        let mut has_failed = false;
        loop {
            let result = self.write().await;
            if let (Err(error), false) = (&result, has_failed) {
                tracing::warn!(lease = %self.lease, %error, "cannot write the Lease, so coffer rotate will not see this operator");
            }
            has_failed = result.is_err();
            self.clock.sleep(RENEWAL).await;
        }
    }

    async fn write(&self) -> Result<IgnoredAny, ApiError> {
        let mut lease = json!({"apiVersion": LEASES.api_version(), "kind": LEASES.kind, "metadata": {
            "name": self.lease.name,
            "labels": {ROTATES: "true"},
            "annotations": {ROTATES: json!(self.scope).to_string()},
        }});
        if self.owns_lease {
            lease["spec"] = json!({
                "holderIdentity": self.scope.holder,
                "leaseDurationSeconds": DURATION_SECONDS,
                "renewTime": rfc3339_micro(self.clock.now()),
            });
        }
        match self.api.merge_patch(&LEASES, &self.lease, "", &lease, MANAGER).await {
            Err(error) if error.is_not_found() && self.owns_lease => {
                self.api.create(&LEASES, &self.lease, "", &lease, MANAGER).await
            }
            result => result,
        }
    }
}

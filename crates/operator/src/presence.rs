//! The Lease by which an operator shows that it is running, its version, and the namespaces that rotate.
//!
//! It only informs commands such as `coffer check`. No request and no step of a rotation depends on it.

use std::sync::Arc;
use std::time::Duration;

use coffer_lang::label_selector::LabelSelector;
use coffer_model::hash::text_hash;
use coffer_model::{Labels, Object};
use coffer_runtime::api::{Api, ApiError, LEASES, NAMESPACES, ObjectKey, Preconditions};
use coffer_types::time::{Clock, Timestamp, rfc3339_micro};
use futures::FutureExt as _;
use futures::future::{OptionFuture, join};
use kube::Client;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tokio_util::sync::CancellationToken;

use crate::access::{self, User};
use crate::{LeaderTask, OperatorConfig};

/// The name of both the label by which an operator's Lease is found, and the annotation that holds its [`Scope`].
const ROTATES: &str = "coffer.dev/rotates";
const MANAGER: &str = "coffer";
const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);
/// The number of renewals after which permissions that were granted are queried again.
const RENEWALS_PER_REVIEW: u64 = 6;
const DURATION_SECONDS: i64 = 15;
/// How long a Lease still counts after its end, because the reader has another clock.
const SKEW_SECONDS: i64 = 30;
/// How long a shutdown waits for the deletion of the Lease.
const DELETION_TIMEOUT: Duration = Duration::from_secs(2);

/// What an operator announces about itself in an annotation of its Lease, so that commands can tell where it rotates.
#[derive(Clone, Serialize, Deserialize)]
pub struct Scope {
    /// The identity of the operator that wrote this. A later leader inherits the annotation, but may have other flags.
    holder: String,
    /// The namespaces in which the operator rotates credentials. `*` stands for all.
    pub namespaces: Vec<String>,
    /// A label selector for further namespaces in which it rotates credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selector: Option<String>,
    /// The value of `--trusted-namespaces`, or `None` if the operator trusts all namespaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    trusted: Option<Vec<String>>,
    /// The version of the operator. An older one does not announce it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The value of `--namespace`, if the operator serves only that namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub only_namespace: Option<String>,
    /// The operator's [`access::denied_lists`], or `None` if they are unknown. An older one does not announce them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub denied_lists: Option<Vec<String>>,
}

impl Scope {
    /// Whether the operator rotates in any namespace.
    pub fn rotates(&self) -> bool {
        !self.namespaces.is_empty() || self.selector.is_some()
    }

    /// Whether the operator lists `namespace` for rotations, by name or with `*`.
    pub fn names(&self, namespace: &str) -> bool {
        self.namespaces.iter().any(|it| it == "*" || it == namespace)
    }

    /// Whether the operator rotates in a namespace because it has these labels.
    pub fn selects(&self, labels: &Labels) -> bool {
        let selector = self.selector.as_deref().and_then(|it| LabelSelector::parse(it).ok());
        selector.is_some_and(|it| it.matches_with(|key| labels.get(key).map(String::as_str)))
    }
}

/// A Lease on which an operator has announced itself, now or earlier.
pub struct OperatorLease {
    /// The namespace and name of the Lease.
    pub key: ObjectKey,
    /// Whether a running operator holds and renews the Lease.
    pub is_held: bool,
    /// What the present holder has announced. It is `None` if there is no holder, or the annotation is another's.
    pub scope: Option<Scope>,
}

impl OperatorLease {
    /// Reads a Lease at the time `now`.
    pub fn of(lease: &Json, now: Timestamp) -> Self {
        let metadata = &lease["metadata"];
        let text = |field: &str| metadata[field].as_str().unwrap_or_default();
        let holder = holder(&lease["spec"], now);
        let scope = metadata["annotations"][ROTATES].as_str().and_then(|it| serde_json::from_str(it).ok());

        Self {
            key: ObjectKey::new(text("namespace"), text("name")),
            is_held: holder.is_some(),
            scope: scope.filter(|scope: &Scope| holder == Some(scope.holder.as_str())),
        }
    }
}

/// Returns the identity that holds a Lease, or `None` if the Lease was released or has expired.
fn holder(spec: &Json, now: Timestamp) -> Option<&str> {
    let age = now.as_second() - spec["renewTime"].as_str()?.parse::<Timestamp>().ok()?.as_second();
    let is_live = age - SKEW_SECONDS <= spec["leaseDurationSeconds"].as_i64()?;
    spec["holderIdentity"].as_str().filter(|identity| is_live && !identity.is_empty())
}

/// Lists the Leases of operators in all namespaces.
pub async fn leases(api: &Api, clock: &dyn Clock) -> Result<Vec<OperatorLease>, ApiError> {
    let request = http::Request::get(format!("{}?labelSelector={ROTATES}", LEASES.path("", "", "")));
    let request = request.body(Vec::new()).map_err(|error| ApiError::unreachable(error.to_string()))?;
    let now = clock.now();
    let list: Json = api.request(request).await?;
    let leases = list["items"].as_array().into_iter().flatten();
    Ok(leases.map(|lease| OperatorLease::of(lease, now)).collect())
}

async fn live_scopes(api: &Api, clock: &dyn Clock) -> Result<Vec<Scope>, ApiError> {
    Ok(leases(api, clock).await?.into_iter().filter_map(|lease| lease.scope).collect())
}

/// Whether a running operator that may rotate in `namespace` isolates it.
pub async fn is_isolated(api: &Api, namespace: &str, clock: &dyn Clock) -> Result<bool, ApiError> {
    let is_in = |names: &[String]| names.iter().any(|it| it == "*" || it == namespace);
    let scopes = live_scopes(api, clock).await?;
    let mut serving = scopes.iter().filter(|it| is_in(&it.namespaces) || it.selector.is_some());
    Ok(serving.any(|it| !it.trusted.as_deref().is_none_or(is_in)))
}

/// Whether an operator runs, but none rotates in `namespace`. An emergency then revokes, and restarts nothing.
pub async fn only_revokes(api: &Api, namespace: &str, clock: &dyn Clock) -> Result<bool, ApiError> {
    let watches = |scope: &Scope| scope.only_namespace.as_ref().is_none_or(|it| it == namespace);
    Ok(live_scopes(api, clock).await?.iter().any(watches) && !is_served(api, namespace, clock).await?)
}

/// Whether a running operator carries out the rotations of `namespace`.
pub async fn is_served(api: &Api, namespace: &str, clock: &dyn Clock) -> Result<bool, ApiError> {
    let scopes = live_scopes(api, clock).await?;
    if scopes.iter().any(|scope| scope.names(namespace)) {
        return Ok(true);
    }
    if scopes.iter().all(|scope| scope.selector.is_none()) {
        return Ok(false);
    }

    let Some(found) = api.get::<Object>(&NAMESPACES, &ObjectKey::new("", namespace)).await? else {
        return Ok(false);
    };
    let labels = found.metadata.labels.unwrap_or_default();
    Ok(scopes.iter().any(|scope| scope.selects(&labels)))
}

/// Makes the leading operator announce its [`Scope`] on a Lease: its version, where it rotates credentials, and which
/// namespaces are `trusted`. It uses the Lease of the leader election, which the operator may already write, or else
/// creates one in the namespace `home`, which `host` holds.
pub fn announce(
    config: &mut OperatorConfig,
    client: Client,
    home: &str,
    host: &str,
    trusted: Option<Vec<String>>,
) {
    // Work out where the operator rotates. If it serves only one namespace, the other listed ones do not count.
    let rotations = config.rotations.as_ref();
    let only_namespace = Some(config.namespace.clone()).filter(|it| !it.is_empty());
    let mut namespaces = rotations.map(|it| it.namespaces.clone()).unwrap_or_default();
    if let Some(only) = &only_namespace {
        let is_listed = namespaces.iter().any(|it| it == "*" || it == only);
        namespaces = if is_listed { vec![only.clone()] } else { Vec::new() };
    }
    let selector = rotations.and_then(|it| it.namespace_selector.as_ref()).map(ToString::to_string);

    // Choose the Lease. Without an election, its name has a hash of the scope, so that different operators get
    // different Leases.
    let (lease, holder) = match &config.leader_election {
        Some(election) => (election.lease.clone(), election.identity.clone()),
        None if rotations.is_some() => {
            let scope = Vec::from_iter(namespaces.iter().chain(&selector).map(String::as_str)).join(",");
            let name = format!("coffer-rotations-{:.10}", text_hash(&scope));
            (ObjectKey::new(home, name), host.to_owned())
        }
        None => {
            let scope = format!("{},{}", config.namespace, config.controller_class);
            let name = format!("coffer-operator-{:.10}", text_hash(&scope));
            (ObjectKey::new(home, name), host.to_owned())
        }
    };

    let version = Some(env!("CARGO_PKG_VERSION").to_owned());
    let announcer = Arc::new(Announcer {
        api: Api::new(client),
        operator: Api::new(config.client.clone()),
        clock: config.clock.clone(),
        lease,
        owns_lease: config.leader_election.is_none(),
        is_optional: rotations.is_none(),
        scope: Scope { holder, namespaces, selector, trusted, version, only_namespace, denied_lists: None },
    });

    // `config` has room for only one task that runs while this replica leads, so the new one runs both the announcer
    // and the `other` task that was set before.
    let other = config.leader_task.take();
    let task: LeaderTask = Arc::new(move |stop: CancellationToken| {
        // If the other task ends early, stop the announcer too, so that the liveness probe notices.
        let stop = stop.child_token();
        let other = OptionFuture::from(other.as_ref().map(|task| {
            let ended = stop.clone();
            task(stop.clone()).map(move |()| ended.cancel())
        }));
        join(other, announcer.clone().run(stop)).map(drop).boxed()
    });
    config.leader_task = Some(task);
}

/// Keeps an operator's [`Scope`] on a Lease while that operator leads.
struct Announcer {
    api: Api,
    /// The client of the controllers, whose permissions are reviewed. It can have another identity than `api`.
    operator: Api,
    clock: Arc<dyn Clock>,
    lease: ObjectKey,
    /// Whether this task creates, renews and deletes the Lease. Otherwise the leader election does.
    owns_lease: bool,
    /// Whether to announce nothing if the operator may not write Leases, which it needs only for rotations.
    is_optional: bool,
    scope: Scope,
}

impl Announcer {
    async fn run(self: Arc<Self>, stop: CancellationToken) {
        if self.is_optional && stop.run_until_cancelled(self.may_write()).await != Some(true) {
            return stop.cancelled().await;
        }

        stop.run_until_cancelled(self.renew()).await;
        if self.owns_lease {
            // After a failure, the Lease expires instead.
            tokio::select! {
                _ = self.api.delete(&LEASES, &self.lease, Preconditions::default()) => {}
                () = self.clock.sleep(DELETION_TIMEOUT) => {}
            }
        }
    }

    /// Whether the operator may write the Lease.
    async fn may_write(&self) -> bool {
        let verbs: &[&str] = if self.owns_lease { &["create", "patch", "delete"] } else { &["patch"] };
        for verb in verbs {
            // A role cannot limit `create` to a name.
            let name = if *verb == "create" { "" } else { &self.lease.name };
            let lease = ObjectKey::new(&self.lease.namespace, name);
            let result = loop {
                match access::is_allowed(&self.api, User::Caller, verb, &LEASES, &lease).await {
                    Err(error) if matches!(error.code, 0 | 429 | 500..) => {
                        self.clock.sleep(RENEWAL_INTERVAL).await
                    }
                    result => break result,
                }
            };
            if !result.unwrap_or(false) {
                return false;
            }
        }
        true
    }

    async fn renew(&self) {
        let mut has_failed = false;
        let mut scope = self.scope.clone();
        for renewal in 0_u64.. {
            if renewal % RENEWALS_PER_REVIEW == 0
                || scope.denied_lists.as_ref().is_none_or(|it| !it.is_empty())
            {
                let namespace = self.scope.only_namespace.as_deref().unwrap_or_default();
                let denied = access::denied_lists(&self.operator, User::Caller, namespace).await;
                scope.denied_lists = denied.ok().or(scope.denied_lists);
            }

            let result = self.write(&scope).await;
            if let (Err(error), false) = (&result, has_failed) {
                tracing::warn!(lease = %self.lease, %error, "cannot write the Lease, so coffer check and coffer rotate will not see this operator");
            }
            has_failed = result.is_err();
            self.clock.sleep(RENEWAL_INTERVAL).await;
        }
    }

    async fn write(&self, scope: &Scope) -> Result<IgnoredAny, ApiError> {
        let mut lease = json!({"apiVersion": LEASES.api_version(), "kind": LEASES.kind, "metadata": {
            "name": self.lease.name,
            "labels": {ROTATES: scope.rotates().to_string()},
            "annotations": {ROTATES: json!(scope).to_string()},
        }});
        if self.owns_lease {
            lease["spec"] = json!({
                "holderIdentity": scope.holder,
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

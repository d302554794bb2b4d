//! The certificate controller: keeps the webhook's Secret valid and its CA in every caller's configuration.
//!
//! It fills an existing Secret with a CA and a serving certificate. Both last ten years, and are replaced 90 days
//! before they expire. It writes the CA into each ValidatingWebhookConfiguration labelled
//! `external-secrets.io/component=webhook`, and into the CRDs of `--crd-names` that have a conversion webhook. It is
//! ready when that is done and the webhook's Service has a ready endpoint. Unlike ESO's, it records no Events and
//! reports no reconciles.

mod inject;
mod material;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coffer_model::Object;
use coffer_runtime::api::{Api, ApiError, ObjectKey, Resource, SECRETS, percent_encode};
use coffer_runtime::informer::{Informer, Kept};
use coffer_runtime::metrics::Registry;
use coffer_runtime::outage::{Cause, Outages};
use coffer_types::time::{Clock, backoff};
use futures::StreamExt as _;
pub use material::{Error, check_directory, self_signed};
use serde_json::Value as Json;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::api::wire::{self, Detail};

const CRDS: Resource =
    Resource::cluster("apiextensions.k8s.io", "v1", "customresourcedefinitions", "CustomResourceDefinition");
const WEBHOOKS: Resource = Resource::cluster(
    "admissionregistration.k8s.io",
    "v1",
    "validatingwebhookconfigurations",
    "ValidatingWebhookConfiguration",
);
const SLICES: Resource = Resource::namespaced("discovery.k8s.io", "v1", "endpointslices", "EndpointSlice");
const ENDPOINTS: Resource = Resource::namespaced("", "v1", "endpoints", "Endpoints");
/// The shortest time between two reconciles of the webhook's certificates, and the first retry delay.
const PAUSE: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(15);

/// The objects that the controller maintains.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The webhook's Service.
    pub service: ObjectKey,
    /// The Secret for the certificates. It must exist.
    pub secret: ObjectKey,
    /// CRDs whose conversion webhook, if they have one, receives the CA.
    pub crd_names: Vec<String>,
    /// The time between two reconciles of the certificates while nothing changes; zero for none.
    pub interval: Duration,
}

/// Renews the webhook's certificates, and injects their CA into webhook configurations and CRDs.
pub struct Controller {
    settings: Settings,
    api: Api,
    clock: Arc<dyn Clock>,
    changed: Notify,
    is_ready: AtomicBool,
    watches: Outages,
    passes: Outages,
}

impl Controller {
    /// Creates a controller that is not running yet.
    pub fn new(settings: Settings, api: Api, clock: Arc<dyn Clock>) -> Self {
        let watches = Outages::grouped("watch", clock.clone());
        let passes = Outages::new("webhook-setup", clock.clone());
        Self { settings, api, clock, changed: Notify::new(), is_ready: true.into(), watches, passes }
    }

    /// Registers the metrics of failing watches and passes.
    pub fn export(&self, registry: &Registry) {
        self.watches.export(registry);
        self.passes.export(registry);
    }

    /// Whether the CA is injected and the webhook has a ready endpoint. A replica that does not lead is always ready.
    pub fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::Relaxed)
    }

    /// Runs until `stop`.
    pub async fn run(&self, stop: CancellationToken) {
        self.is_ready.store(false, Ordering::Relaxed);
        let Settings { secret, crd_names, .. } = &self.settings;
        tokio::select! {
            () = self.watch(&SECRETS, Some(std::slice::from_ref(&secret.name)), &stop) => {}
            () = self.watch(&CRDS, Some(crd_names), &stop) => {}
            () = self.watch(&WEBHOOKS, None, &stop) => {}
            () = self.work() => {}
        }
    }

    /// Causes a reconcile of the certificates whenever an object of `resource` changes. With `names`, only those count.
    async fn watch(&self, resource: &Resource, names: Option<&[String]>, stop: &CancellationToken) {
        let source = wire::source(self.api.client(), resource, &self.settings.secret.namespace)
            .reported(&self.watches, resource.plural);
        let keep = |object: Object| {
            let name = object.metadata.name.filter(|name| names.is_none_or(|names| names.contains(name)))?;
            Some(Kept {
                key: ObjectKey::new("", name),
                resource_version: object.metadata.resource_version?,
                object: (),
            })
        };
        let cache = Informer::default();
        let mut updates = wire::updates(source, Detail::Metadata, &*self.clock);
        while let Some(Some(update)) = stop.run_until_cancelled(updates.next()).await {
            cache.update(update, &keep, &|_| self.changed.notify_one());
        }
    }

    /// Runs a pass after each change and at the interval, with a back-off while passes fail. Never returns.
    async fn work(&self) {
        let mut failures = 0_u32;
        loop {
            let problem = self.pass().await.err().map(|error| error.to_string());
            let wait =
                if problem.is_some() { backoff(PAUSE, RETRY_MAX, failures) } else { self.settings.interval };
            failures = if problem.is_some() { failures.saturating_add(1) } else { 0 };

            let service = self.settings.service.to_string();
            let was_ready = self.is_ready.swap(problem.is_none(), Ordering::Relaxed);
            match problem {
                Some(reason) if self.passes.record_failure(&service, Cause::Other, &reason) => {
                    tracing::warn!(reason, "the webhook is not ready; retrying")
                }
                None if !was_ready => {
                    self.passes.succeeded(&service);
                    tracing::info!("the webhook is ready");
                }
                _ => {}
            }

            self.clock.sleep(PAUSE).await;
            tokio::select! {
                () = self.changed.notified() => {}
                () = self.clock.sleep(wait), if !wait.is_zero() => {}
            }
        }
    }

    /// Renews the certificates, injects the CA, and checks that the webhook has a ready endpoint.
    async fn pass(&self) -> Result<(), Error> {
        let ca = self.renew_secret().await?;
        // One failing object does not hold up the others.
        let mut result = self.inject_webhooks(&ca).await;
        for name in &self.settings.crd_names {
            result = result.and(self.inject_crd(name, &ca).await);
        }
        result?;
        if self.has_endpoint().await? {
            Ok(())
        } else {
            Err(format!("addresses not ready: Service {}", self.settings.service).into())
        }
    }

    async fn has_endpoint(&self) -> Result<bool, ApiError> {
        let service = &self.settings.service;
        match self.list(&SLICES, &format!("kubernetes.io/service-name={}", service.name)).await {
            Ok(slices) => Ok(slices
                .iter()
                .flat_map(|slice| items(&slice["endpoints"]))
                .any(|one| one["conditions"]["ready"] == true)),
            // Older charts grant access to Endpoints only.
            Err(error) if matches!(error.code, 403 | 404) => {
                let endpoints: Json = self.api.get(&ENDPOINTS, service).await?.unwrap_or_default();
                Ok(items(&endpoints["subsets"]).iter().any(|subset| !items(&subset["addresses"]).is_empty()))
            }
            Err(error) => Err(error),
        }
    }

    async fn list(&self, resource: &Resource, selector: &str) -> Result<Vec<Json>, ApiError> {
        let mut path = resource.path(&self.settings.service.namespace, "", "") + "?labelSelector=";
        percent_encode(selector, &mut path);
        let request = http::Request::get(path).body(Vec::new()).map_err(kube::Error::HttpError)?;
        Ok(items(&self.api.request::<Json>(request).await?["items"]).to_vec())
    }
}

fn items(list: &Json) -> &[Json] {
    list.as_array().map_or(&[], Vec::as_slice)
}

//! Prepares a switch back to ESO, which generates new values after edits through which this operator keeps them.
//!
//! ESO refreshes if the `data-hash` of a target does not cover all its keys. The running operator leaves that hash as
//! it wrote it, because the mismatch shows which Secrets have values of others, and protects those in a takeover.

use std::sync::Arc;

use coffer_model::annotations::{HASH_ANNOTATION, MANAGED_LABEL};
use coffer_model::secret::Secret;
use coffer_model::{Object, hash};
use coffer_resolver::EXTERNAL_SECRETS;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret};
use coffer_runtime::api::{Api, ApiError, ObjectKey, Resource, SECRETS};
use coffer_runtime::informer::Informer;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::{Value as Json, json};

use crate::external_secret::{provenance, target};
use crate::metrics::Metrics;
use crate::object::{Meta, kept};
use crate::plan::list;
use crate::push_secret::PUSH_SECRETS;
use crate::shared::FIELD_MANAGER;
use crate::view::View;
use crate::{OperatorConfig, Options, options};

const NOT_READY: &str = "it is not ready, and ESO would sync it without Coffer's checks";
const EDITED: &str = "it was edited since its last sync, so ESO would generate new values";

/// What became of an object that ESO would not leave alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Outcome {
    /// The hash of its Secret was renewed.
    Prepared,
    /// It would have been, without a dry run.
    WouldPrepare,
    /// ESO may still replace a value.
    AtRisk,
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::Prepared => "prepared",
            Self::WouldPrepare => "would prepare",
            Self::AtRisk => "at risk",
        })
    }
}

/// One such object.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Entry {
    /// Its namespace.
    pub namespace: String,
    /// `KIND/NAME`.
    pub object: String,
    /// What became of it.
    pub result: Outcome,
    /// The cause.
    pub detail: String,
}

impl Entry {
    fn new(resource: &Resource, key: &ObjectKey, (result, detail): (Outcome, String)) -> Self {
        Self {
            namespace: key.namespace.clone(),
            object: format!("{}/{}", resource.kind, key.name),
            result,
            detail,
        }
    }
}

/// Examines the ExternalSecrets and PushSecrets in `config.namespace`, or in all namespaces. It reads no store, and
/// changes only the hash annotation of Secrets.
///
/// # Errors
/// If those objects cannot be listed.
pub fn run(
    config: OperatorConfig,
    options: Options,
    dry_run: bool,
) -> BoxFuture<'static, Result<Vec<Entry>, ApiError>> {
    let api = Api::new(config.client.clone());
    let view = options::view(&config, &options, api, Arc::new(Metrics::new(&config.metrics)));
    async move {
        let (caches, namespace) = (&view.caches, &config.namespace);
        let keep = |object| caches.keep_external_secret(object, &view.resolver.engine);
        list(&view, &EXTERNAL_SECRETS, namespace, &caches.external_secrets, keep).await?;
        let (pushes, mut entries) = (push_secrets(&view, namespace).await?, Vec::new());
        for object in caches.external_secrets.select("", |_, it| (!it.deleting).then(|| it.clone())) {
            let object = Box::pin(view.resolver.with_random_texts(&object)).await.map_or(object, Arc::new);
            let found = prepare(&view.api, &object, dry_run).await.unwrap_or_else(|error| {
                Some((Outcome::AtRisk, format!("a request for its Secret has failed: {error}")))
            });
            entries.extend(found.map(|it| Entry::new(&EXTERNAL_SECRETS, &object.key, it)));
        }
        entries.extend(pushes);
        Ok(entries)
    }
    .boxed()
}

/// `None` if ESO would treat it as this operator does.
async fn prepare(
    api: &Api,
    object: &ExternalSecret,
    dry_run: bool,
) -> Result<Option<(Outcome, String)>, ApiError> {
    let at_risk = |why: &str| Ok(Some((Outcome::AtRisk, why.to_owned())));
    let (Ok(spec), "True") = (&object.spec, object.status.ready()) else { return at_risk(NOT_READY) };
    if !provenance::is_needed(spec) || spec.target.creation == CreationPolicy::None {
        return Ok(None);
    }
    if !provenance::never_refreshes(spec)
        && object.status.synced != object.synced_version(object.source_versions.as_deref())
    {
        return at_risk(EDITED);
    }
    if spec.target.manifest.is_some() || spec.target.creation == CreationPolicy::Orphan {
        return Ok(None);
    }
    let key = object.target();
    let Some(secret) = api.get::<Secret>(&SECRETS, &key).await? else {
        return at_risk("its Secret does not exist, so ESO would write new values");
    };
    let hash = hash::data_hash(&secret.data);
    if secret.label(MANAGED_LABEL) == Some("true") && secret.annotation(HASH_ANNOTATION) == Some(&hash) {
        return Ok(None);
    }
    if !target::is_intact(object, spec, &secret, None) {
        return at_risk("its Secret was edited and not repaired, so ESO would write new values");
    }
    if !dry_run {
        let patch = json!({"metadata": {"resourceVersion": secret.resource_version(), "annotations": {HASH_ANNOTATION: hash}}});
        api.merge_patch::<IgnoredAny>(&SECRETS, &key, "", &patch, FIELD_MANAGER).await?;
    }
    let result = if dry_run { Outcome::WouldPrepare } else { Outcome::Prepared };
    Ok(Some((result, format!("other keys of Secret/{} were edited", key.name))))
}

async fn push_secrets(view: &View, namespace: &str) -> Result<Vec<Entry>, ApiError> {
    let risks = Informer::default();
    match list(view, &PUSH_SECRETS, namespace, &risks, |it: Object| kept(&it.into_json(), push_risk)).await {
        // The CRD is optional.
        Err(error) if error.is_not_found() => {}
        result => result?,
    }
    Ok(risks.select("", |key, risk| {
        Some(Entry::new(&PUSH_SECRETS, key, (Outcome::AtRisk, (**risk)?.to_owned())))
    }))
}

fn push_risk(meta: Meta, object: &Json) -> Option<&'static str> {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    if !conditions.any(|it| it["type"] == "Ready" && it["status"] == "True") {
        return Some(NOT_READY);
    }
    let version = hash::synced_version(meta.generation, &meta.labels, &meta.annotations);
    (object["spec"]["selector"]["generatorRef"].is_object()
        && object["status"]["syncedResourceVersion"] != *version)
        .then_some(EDITED)
}

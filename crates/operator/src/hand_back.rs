//! Prepares a switch back to ESO, which generates new values after edits through which this operator keeps them.
//!
//! ESO refreshes if the `data-hash` of a target does not cover all its keys. The running operator leaves that hash as
//! it wrote it, because the mismatch shows which Secrets have values of others.
//!
//! The hand-back renews that hash. It also makes each target the owner of its record and copies, which ESO would never
//! delete, and deletes the Rotation objects if it may. Under `creationPolicy: Owner`, ESO still drops an added key at
//! its next refresh, which comes at once if the ExternalSecret is periodic and has no generator.
//!
//! It needs `list` on ExternalSecrets, PushSecrets and Secrets, and `get` and `patch` on Secrets. Without `get` on
//! ClusterGenerators, Webhooks and STSSessionTokens, it lists their users as not checked. A target that is not a Secret
//! is not checked, and can stay at risk.

use std::collections::BTreeMap;
use std::sync::Arc;

use coffer_model::annotations::{HASH_ANNOTATION, MANAGED_LABEL};
use coffer_model::eso::generator::{OWN_GROUP, group_of};
use coffer_model::secret::Secret;
use coffer_model::{Object, hash};
use coffer_resolver::spec::{CreationPolicy, ExternalSecret};
use coffer_resolver::{CLUSTER_SECRET_STORES, EXTERNAL_SECRETS, SECRET_STORES};
use coffer_runtime::api::{Api, ApiError, ObjectKey, SECRETS};
use coffer_runtime::informer::Informer;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::{Value as Json, json};

use crate::api::lookup::list;
use crate::api::object::{Meta, kept};
use crate::context::caches::{keep_secret, keep_store};
use crate::context::metrics::Metrics;
use crate::context::shared::FIELD_MANAGER;
use crate::context::view::View;
use crate::credential::ledger::owner::is_annotated;
use crate::credential::ledger::saved;
use crate::credential::report::rotation_status::ROTATIONS;
use crate::extensions::{self, Extension, User};
use crate::external_secret::target;
use crate::generated::provenance::{self, Provenance};
use crate::generated::writer;
use crate::generator::CLUSTER_GENERATORS;
use crate::internal::{self, GENERATED, Lifetime, replaced};
use crate::leaving::Entry;
use crate::leaving::finalizers::{self, UNKNOWN_TO_ESO};
use crate::push_record::object::PUSH_SECRETS;
use crate::{OperatorConfig, config};

const NOT_READY: &str = "it is not ready, and ESO would sync it without Coffer's checks";
const DELETING: &str = "it is being deleted, and ESO would finish that without Coffer's checks";
const EDITED: &str = "it was edited since its last sync, so ESO would sync it at once";
const DAMAGED: &str = "its Secret is gone or may have lost a value, so ESO would sync it at once";

/// What the hand-back did about an object that ESO would not leave alone after the switch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    /// The hash of its Secret was renewed, or its finalizer was removed.
    Prepared,
    /// That would have been done, but this was a dry run.
    WouldPrepare,
    /// ESO may still replace a value.
    AtRisk,
    /// The caller may not read its generator. Released roles lack that permission, so this is no risk.
    NotChecked,
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::Prepared => "prepared",
            Self::WouldPrepare => "would prepare",
            Self::AtRisk => "at risk",
            Self::NotChecked => "not checked",
        })
    }
}

/// The result of the hand-back to ESO for all objects.
#[derive(Debug, Clone, Serialize)]
pub struct Report {
    /// The number of ExternalSecrets and PushSecrets.
    pub examined: usize,
    /// The objects that needed preparation, are at risk or could not be checked.
    pub items: Vec<Entry<Outcome>>,
}

/// Prepares a switch back to ESO for the ExternalSecrets and PushSecrets in `config.namespace`, or in all namespaces,
/// and reports those whose values ESO may replace. It reads no store, and changes only the hash annotation of targets
/// and the owners and finalizers of Coffer's own Secrets. It deletes the Rotation objects.
///
/// # Errors
/// If those objects cannot be listed.
pub fn run(config: OperatorConfig, dry_run: bool) -> BoxFuture<'static, Result<Report, ApiError>> {
    let api = Api::new(config.client.clone());
    let view = config::view(&config, api, Arc::new(Metrics::new(&config.metrics)), config::Role::Command);
    async move {
        // Fill the caches, and remove the finalizers of saved credentials, which ESO never would.
        let caches = &view.caches;
        let namespace = &config.namespace;
        let keep = |object| caches.keep_external_secret(object, &view.resolver.engine);
        list(&view, &EXTERNAL_SECRETS, namespace, &caches.external_secrets, keep).await?;
        list(&view, &SECRETS, namespace, &caches.secrets, keep_secret).await?;
        if !dry_run {
            release_saved_credentials(&view).await?;
        }

        // Find out what ESO would do with each object. Outside a dry run, first give the Secrets that Coffer keeps for
        // an ExternalSecret an owner, and delete its Rotation object.
        let pushes = push_secrets(&view, namespace).await?;
        let mut findings = Vec::new();
        for object in caches.external_secrets.select("", |_, it| Some(it.clone())) {
            let finding = async {
                if !dry_run {
                    attach_own_secrets(&view, &object).await?;
                    delete_rotation(&view.api, &object).await?;
                }
                examine(&view.api, &object).await
            };
            let finding = finding.await.unwrap_or_else(|error| Finding::Risk(failed(&error)));
            findings.push((object, finding));
        }

        // Several ExternalSecrets can write one Secret, so each Secret gets one result. One that is damaged (gone, or
        // perhaps lacking a value) for any writer is at risk from the start, because a new hash would hide that damage.
        let damaged = findings.iter().filter(|(_, finding)| matches!(finding, Finding::Damaged));
        let mut results_by_secret =
            BTreeMap::from_iter(damaged.map(|(object, _)| (object.target(), at_risk(DAMAGED))));
        let examined = findings.len() + pushes.len();
        let mut items = Vec::new();
        // Report the features of each ExternalSecret that ESO lacks, and then its finding. If only the hash annotation
        // of its Secret is outdated, renew that, so that ESO sees no reason to refresh.
        for (object, finding) in findings {
            let extensions = extensions::of_external_secret(&view.api, &object).await;
            let entry = |extension| Entry::new(EXTERNAL_SECRETS.kind, &object.key, extension_risk(extension));
            items.extend(extensions.into_iter().map(entry));

            let key = object.target();
            let result = match (finding, results_by_secret.get(&key)) {
                (Finding::InOrder, _) => continue,
                (Finding::Risk(why), _) => at_risk(why),
                (_, Some(known)) => known.clone(),
                (Finding::Damaged, None) => at_risk(DAMAGED),
                (Finding::Outdated { version, hash }, None) => {
                    let result = renew(&view.api, &key, (&version, &hash), dry_run).await;
                    results_by_secret.entry(key).or_insert(result).clone()
                }
            };
            items.push(Entry::new(EXTERNAL_SECRETS.kind, &object.key, result));
        }
        items.extend(pushes.into_iter().flatten());
        items.extend(stores(&view, namespace).await?);
        Ok(Report { examined, items })
    }
    .boxed()
}

/// The stores that work only under Coffer, among those that the caller may list.
async fn stores(view: &View, namespace: &str) -> Result<Vec<Entry<Outcome>>, ApiError> {
    let caches = &view.caches;
    for (resource, namespace, cache) in [
        (&SECRET_STORES, namespace, &caches.secret_stores),
        (&CLUSTER_SECRET_STORES, "", &caches.cluster_stores),
    ] {
        match list(view, resource, namespace, cache, keep_store).await {
            Err(error) if error.code == 403 || error.is_not_found() => {}
            result => result?,
        }
    }
    let entry =
        |it: Extension| Entry::new(&it.kind, &ObjectKey::new(&it.namespace, &it.name), at_risk(it.detail));
    Ok(extensions::of_stores(view).into_iter().map(entry).collect())
}

/// Removes the finalizers that ESO 0.16 does not know, in `namespace` or in the whole cluster. That causes no refresh,
/// and an ESO that uses one of them adds it again.
///
/// # Errors
/// If an object cannot be listed or patched.
pub fn remove_finalizers(
    api: Api,
    namespace: String,
    dry_run: bool,
) -> BoxFuture<'static, Result<Vec<Entry<Outcome>>, ApiError>> {
    async move {
        let outcome = if dry_run { Outcome::WouldPrepare } else { Outcome::Prepared };
        let mut entries = Vec::new();
        for object in finalizers::find(&api, &UNKNOWN_TO_ESO, &namespace).await? {
            let why = "an older ESO would not remove its finalizer".to_owned();
            entries.push(Entry::new(object.resource.kind, &object.key, (outcome, why)));
            if !dry_run {
                object.release(&api).await?;
            }
        }
        Ok(entries)
    }
    .boxed()
}

/// Removes the finalizer from the Secrets with saved credentials, because ESO never would. Without it, each is
/// deleted with its GeneratorState.
async fn release_saved_credentials(view: &View) -> Result<(), ApiError> {
    let keys = view.caches.secrets.select("", |key, secret| {
        matches!(secret.lifetime.as_deref(), Some(Lifetime::OfState(_))).then(|| key.clone())
    });
    for key in keys {
        saved::remove_finalizer(&view.api, &key).await?;
    }
    Ok(())
}

/// Deletes the Rotation object of `object`, which ESO would leave Ready forever. The permission is optional, like
/// the CRD.
async fn delete_rotation(api: &Api, object: &ExternalSecret) -> Result<(), ApiError> {
    if !is_annotated(object) {
        return Ok(());
    }
    match api.delete(&ROTATIONS, &object.key, Default::default()).await {
        Err(error) if error.code != 403 => Err(error),
        _ => Ok(()),
    }
}

/// Gives the record and the copies of `object` an owner, because ESO would never delete them. That is the target,
/// or else the ExternalSecret.
async fn attach_own_secrets(view: &View, object: &ExternalSecret) -> Result<(), ApiError> {
    let secrets = &view.caches.secrets;
    let subject = writer::subject(object);
    let owner = match secrets.get(&subject) {
        Some(target) => {
            json!({"apiVersion": "v1", "kind": "Secret", "name": subject.name, "uid": target.uid})
        }
        None => json!({
            "apiVersion": EXTERNAL_SECRETS.api_version(), "kind": EXTERNAL_SECRETS.kind,
            "name": object.key.name, "uid": object.uid,
        }),
    };
    let mut keys = replaced::keys(view, &subject);
    keys.push(internal::key(&subject, GENERATED));
    for key in keys {
        if let Some(own) = secrets.get(&key).filter(|it| it.lifetime.is_some()) {
            let patch = json!({"metadata": {"uid": own.uid, "ownerReferences": [owner]}});
            view.api.merge_patch::<IgnoredAny>(&SECRETS, &key, "", &patch, FIELD_MANAGER).await?;
        }
    }
    Ok(())
}

/// What ESO would do with one ExternalSecret.
enum Finding {
    /// ESO would do the same as this operator.
    InOrder,
    /// Only the hash annotation of the Secret would cause a refresh. This has the Secret's resourceVersion and the
    /// hash of its present data.
    Outdated {
        version: String,
        hash: String,
    },
    /// Its Secret is gone, or may lack a value that it wrote.
    Damaged,
    Risk(String),
}

/// Finds out whether ESO would refresh `object` right after the switch, and whether that could replace a value.
///
/// `InOrder` means that ESO would do the same as this operator, and `Outdated` that only the hash annotation of the
/// Secret would cause a refresh. `Damaged` means that the Secret is gone or may lack a value.
async fn examine(api: &Api, object: &ExternalSecret) -> Result<Finding, ApiError> {
    let risk = |why: &str| Ok(Finding::Risk(why.to_owned()));
    // The state of the object, or one of its generators, can be a risk whatever the target has.
    if object.deleting {
        return risk(DELETING);
    }
    let (Ok(spec), "True") = (&object.spec, object.status.ready()) else { return risk(NOT_READY) };
    for (_, reference) in spec.generators() {
        if let Some(why) = generator_risk(api, &reference.kind, &reference.name).await {
            return risk(&why);
        }
    }

    if spec.target.creation == CreationPolicy::None {
        return Ok(Finding::InOrder);
    }
    let secret = match spec.target.manifest {
        Some(_) => None,
        None => api.get::<Secret>(&SECRETS, &object.target()).await?,
    };

    // An early refresh is harmless for an object that generates nothing and reads its store periodically anyway. For
    // any other, an edit that is not synced yet is a risk, unless the object never refreshes.
    if spec.is_periodic() && !writer::generates(spec) {
        return Ok(Finding::InOrder);
    }
    let version = object.synced_version(object.source_versions.as_deref());
    if !writer::never_refreshes(spec) && object.status.synced != version {
        return risk(EDITED);
    }
    if spec.target.creation == CreationPolicy::Orphan {
        return Ok(Finding::InOrder);
    }
    if spec.target.manifest.is_some() {
        return risk("its target is no Secret and was not checked; ESO syncs it if its hash differs");
    }

    // ESO refreshes a Secret that is missing, or lacks its label or the hash of its data. That counts as damage only if
    // the Secret may have a provenance, the annotation that describes its last write. Without one, this operator also
    // reads the store again once it has restarted.
    let may_have_provenance = provenance::is_needed(spec)
        || spec.unsearched_template().is_some()
        || secret.as_ref().is_some_and(|it| Provenance::of(it, object).is_some());
    let finding_if_not_intact = if may_have_provenance { Finding::Damaged } else { Finding::InOrder };
    let Some(secret) = secret else { return Ok(finding_if_not_intact) };
    let hash = hash::data_hash(&secret.data);
    Ok(if secret.label(MANAGED_LABEL) == Some("true") && secret.annotation(HASH_ANNOTATION) == Some(&hash) {
        Finding::InOrder
    } else if target::is_intact(object, spec, &secret, None) {
        Finding::Outdated { version: secret.resource_version().to_owned(), hash }
    } else {
        finding_if_not_intact
    })
}

/// Why ESO may be unable to run a generator.
async fn generator_risk(api: &Api, kind: &str, name: &str) -> Option<String> {
    let mut kind = kind.to_owned();
    if kind == CLUSTER_GENERATORS.kind {
        kind = match api.get::<Object>(&CLUSTER_GENERATORS, &ObjectKey::new("", name)).await {
            Ok(found) => found?.spec["kind"].as_str()?.to_owned(),
            // ESO leaves the Secret of an unknown generator alone, so a missing permission need not stop the switch.
            Err(error) if error.code == 403 => {
                tracing::warn!(name, %error, "not checked: whether ESO has the kind of this ClusterGenerator");
                return None;
            }
            Err(error) => return Some(format!("its ClusterGenerator cannot be read: {error}")),
        };
    }
    (group_of(&kind) == OWN_GROUP).then(|| {
        format!("ESO has no generator {kind}, so it would neither replace nor revoke the credential")
    })
}

/// The result for a feature that ESO lacks. It has a row of its own, and the object's Secret is prepared nevertheless.
fn extension_risk(extension: Result<Extension, ApiError>) -> (Outcome, String) {
    match extension {
        Ok(extension) => at_risk(extension.detail),
        Err(error) if error.code == 403 => {
            (Outcome::NotChecked, format!("its generator may need Coffer, and cannot be read: {error}"))
        }
        Err(error) => at_risk(format!("its generator cannot be read: {error}")),
    }
}

/// Writes `hash` into the annotation of the Secret `key`, unless that has changed since `version`.
async fn renew(
    api: &Api,
    key: &ObjectKey,
    (version, hash): (&str, &str),
    dry_run: bool,
) -> (Outcome, String) {
    let detail = format!("other keys of Secret/{} were edited", key.name);
    if dry_run {
        return (Outcome::WouldPrepare, detail);
    }
    let patch = json!({"metadata": {"resourceVersion": version, "annotations": {HASH_ANNOTATION: hash}}});
    match api.merge_patch::<IgnoredAny>(&SECRETS, key, "", &patch, FIELD_MANAGER).await {
        Ok(_) => (Outcome::Prepared, detail),
        Err(error) => at_risk(failed(&error)),
    }
}

fn at_risk(why: impl Into<String>) -> (Outcome, String) {
    (Outcome::AtRisk, why.into())
}

fn failed(error: &ApiError) -> String {
    format!("a request for its Secret has failed: {error}")
}

/// One item for each PushSecret, with its risks.
async fn push_secrets(view: &View, namespace: &str) -> Result<Vec<Vec<Entry<Outcome>>>, ApiError> {
    let risks = Informer::default();
    let summary = |meta: Meta, object: &Json| {
        let generator = &object["spec"]["selector"]["generatorRef"];
        let generator =
            ["kind", "name"].map(|field| generator[field].as_str().unwrap_or_default().to_owned());
        (push_risk(meta, object), generator)
    };
    match list(view, &PUSH_SECRETS, namespace, &risks, |it: Object| kept(&it.into_json(), summary)).await {
        // The CRD is optional.
        Err(error) if error.is_not_found() => {}
        result => result?,
    }

    let mut entries = Vec::new();
    for (key, risk, [kind, name]) in risks.select("", |key, it| Some((key.clone(), it.0, it.1.clone()))) {
        let risk = generator_risk(&view.api, &kind, &name).await.or(risk.map(str::to_owned));
        let user = User { kind: PUSH_SECRETS.kind, key: &key };
        let extension = user.through_generator(&view.api, &kind, &name).await.transpose();
        let results = extension.map(extension_risk).into_iter().chain(risk.map(at_risk));
        entries.push(results.map(|result| Entry::new(PUSH_SECRETS.kind, &key, result)).collect());
    }
    Ok(entries)
}

fn push_risk(meta: Meta, object: &Json) -> Option<&'static str> {
    if object["metadata"]["deletionTimestamp"].is_string() {
        return Some(DELETING);
    }
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    if !conditions.any(|it| it["type"] == "Ready" && it["status"] == "True") {
        return Some(NOT_READY);
    }
    let version = hash::synced_version(meta.generation, &meta.labels, &meta.annotations);
    (object["status"]["syncedResourceVersion"] != *version).then_some(EDITED)
}

//! Whether the policies and quotas of each namespace admit the Secrets that the operator keeps for itself.

use std::collections::{BTreeMap, BTreeSet};

use coffer_model::Labels;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret};
use coffer_runtime::api::{ApiError, ObjectKey, Resource, SECRETS};
use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::{Value as Json, json};

use crate::api::denial::is_denial;
use crate::context::view::View;
use crate::generated::writer;
use crate::internal::{self, GENERATED, REPLACED};
use crate::push_record::object::PushSecret;
use crate::push_secret;

const QUOTAS: Resource = Resource::namespaced("", "v1", "resourcequotas", "ResourceQuota");
const PERMISSIONS: &str = "The plan needs create on Secrets, for dry runs, and list on ResourceQuotas";
const WITHOUT_COPIES: &str = ", or go without copies of replaced values with --optional-copies";

/// A namespace that rejects the operator's own Secrets, or could not be checked.
#[derive(Debug, Clone, Serialize)]
pub struct OwnSecrets {
    /// The name of the namespace.
    pub namespace: String,
    /// The cause and the remedy.
    pub detail: String,
}

/// The Secrets that the operator would have to create, by namespace.
#[derive(Default)]
pub(super) struct Demands(BTreeMap<String, Demand>);

#[derive(Default)]
struct Demand {
    /// The names of the records and targets that do not exist yet.
    missing: BTreeSet<String>,
    /// The name of one Secret for each purpose and set of labels.
    samples: BTreeMap<(&'static str, Labels), ObjectKey>,
    /// Whether the operator would write one of its own Secrets right after the switch.
    is_immediate: bool,
}

impl Demands {
    pub(super) fn add_external_secret(&mut self, view: &View, object: &ExternalSecret) {
        let Ok(spec) = object.spec.as_deref() else { return };
        if view.manages(object) && !object.deleting && spec.target.creation != CreationPolicy::None {
            self.add(view, &writer::subject(object), view.own_labels_for(object), writer::generates(spec));

            let target = object.target();
            let creates_secret =
                spec.target.manifest.is_none() && spec.target.creation != CreationPolicy::Merge;
            if creates_secret && view.caches.secrets.get(&target).is_none() {
                self.0.entry(target.namespace).or_default().missing.insert(target.name);
            }
        }
    }

    pub(super) fn add_push_secret(&mut self, view: &View, object: &PushSecret) {
        self.add(
            view,
            &push_secret::subject(object),
            view.own_labels(&object.meta.labels),
            object.has_generator(),
        );
    }

    fn add(&mut self, view: &View, subject: &ObjectKey, labels: Labels, generates: bool) {
        let demand = self.0.entry(subject.namespace.clone()).or_default();
        let record = internal::key(subject, GENERATED);
        if generates && view.caches.secrets.get(&record).is_none() {
            demand.is_immediate = true;
            demand.missing.insert(record.name.clone());
            demand.samples.insert((GENERATED, labels.clone()), record);
        }
        if !view.settings.optional_copies {
            demand.samples.insert((REPLACED, labels), internal::key(subject, REPLACED));
        }
    }

    /// Notes that the next push in `namespace` may copy the value that it replaces.
    pub(super) fn add_copy(&mut self, namespace: &str) {
        self.0.entry(namespace.to_owned()).or_default().is_immediate = true;
    }

    /// Checks each namespace. Returns those with an obstacle, and those that the caller may not check but that need
    /// no such Secret right away.
    pub(super) async fn check(self, view: &View) -> (Vec<OwnSecrets>, Vec<OwnSecrets>) {
        let mut found = Vec::new();
        let mut not_checked = Vec::new();
        for (namespace, demand) in self.0.into_iter().filter(|(_, it)| !it.samples.is_empty()) {
            let detail = match demand.obstacle(view, &namespace).await {
                Ok(None) => continue,
                Ok(Some(obstacle)) => obstacle,
                Err(error) if error.code == 403 && !demand.is_immediate => {
                    let detail =
                        format!("not checked: whether a copy of a replaced value is admitted. {PERMISSIONS}");
                    not_checked.push(OwnSecrets { namespace, detail });
                    continue;
                }
                Err(error) if error.code == 403 => format!("not checked: {error}. {PERMISSIONS}"),
                Err(error) => format!("not checked: {error}"),
            };
            found.push(OwnSecrets { namespace, detail });
        }
        (found, not_checked)
    }
}

impl Demand {
    /// Why `namespace` would reject the Secrets, if its quota or a dry run shows that.
    async fn obstacle(&self, view: &View, namespace: &str) -> Result<Option<String>, ApiError> {
        let missing = self.missing.len();
        let needed = missing + usize::from(!view.settings.optional_copies);
        let quota = tightest_quota(view, namespace).await;
        if let Ok(Some((free, quota))) = &quota
            && *free < needed
        {
            let alternative = if missing <= *free { WITHOUT_COPIES } else { "" };
            return Ok(Some(format!(
                "ResourceQuota {quota} has too little room for Secrets: the operator needs {needed}, and it has {free}. Raise it{alternative}"
            )));
        }

        for ((purpose, labels), key) in &self.samples {
            match dry_run(view, key, purpose, labels).await {
                // A role, a quota and a policy all give 403, so only the authorizer's message distinguishes them.
                Err(error) if is_denial(&error) && !error.message.contains("cannot create resource") => {
                    let alternative = if *purpose == REPLACED { WITHOUT_COPIES } else { "" };
                    return Ok(Some(format!(
                        "{error}. If that needs a label, put it on the owner and name it in --internal-secret-labels. Otherwise \
                         exempt the label coffer.dev/internal{alternative}"
                    )));
                }
                Err(error) if !error.is_already_exists() => return Err(error),
                _ => {}
            }
        }
        // A dry run has shown that one Secret fits, so quotas that cannot be listed matter only if more are
        // missing.
        if missing <= 1 { Ok(None) } else { quota.map(|_| None) }
    }
}

/// How many more Secrets the tightest quota allows, and its name.
async fn tightest_quota(view: &View, namespace: &str) -> Result<Option<(usize, String)>, ApiError> {
    let mut all = Vec::new();
    for quota in view.list(QUOTAS.path(namespace, "", "")).await? {
        for resource in ["secrets", "count/secrets"] {
            let Some(limit) = count(&quota.spec["hard"][resource]) else { continue };
            let used = count(&quota.status["used"][resource]).unwrap_or_default();
            all.push((limit.saturating_sub(used), quota.metadata.name.clone().unwrap_or_default()));
        }
    }
    Ok(all.into_iter().min())
}

/// Parses the count in a quota, where the API server writes 2000 as `2k`. A larger unit gives `None`, because it is
/// no limit in practice.
fn count(quantity: &Json) -> Option<usize> {
    quantity.as_str()?.replace('k', "000").parse().ok()
}

async fn dry_run(view: &View, key: &ObjectKey, purpose: &str, labels: &Labels) -> Result<(), ApiError> {
    let mut secret = internal::new(key, purpose);
    internal::label(&mut secret, labels);
    let request = http::Request::post(SECRETS.path(&key.namespace, "", "") + "?dryRun=All")
        .header(http::header::CONTENT_TYPE, "application/json")
        .body(json!(secret).to_string().into_bytes())
        .map_err(|error| ApiError::unreachable(error.to_string()))?;
    view.api.request::<IgnoredAny>(request).await.map(drop)
}

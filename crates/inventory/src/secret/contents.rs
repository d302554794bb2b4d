//! The credentials in a Secret, and what its metadata says about their replacement. Pure.

use std::collections::BTreeSet;
use std::hash::RandomState;

use coffer_model::annotations::replace_by::ReplaceBy;
use coffer_model::annotations::{HASH_ANNOTATION, PROVENANCE_PREFIX, refresh};
use coffer_model::hash::field_manager;
use coffer_model::json::members;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;

use super::Secret;
use crate::credentials::find::{self, Found};

/// The type of the Secrets in which Helm records its releases. Nobody rotates those, so they are left out.
const HELM_RELEASE: &str = "helm.sh/release.v1";
/// The kinds that only decrypt a value which a person has written.
const ENVELOPES: [&str; 2] = ["SealedSecret", "SopsSecret"];

/// The credentials in one version of a Secret, without their values.
#[derive(Clone, Default)]
pub struct Contents {
    pub credentials: Box<[Found]>,
    /// The annotation `coffer.dev/replace-by`, which is `Some(None)` if it is invalid.
    pub replace_by: Option<Option<ReplaceBy>>,
    /// Whether a controller other than an operator of ExternalSecrets provides the values.
    pub has_controller: bool,
    /// Whether that controller is cert-manager, which renews what it issues.
    pub has_renewing_owner: bool,
    /// The keys whose last write has changed nothing else, so that its time is that of their value.
    pub patched: BTreeSet<String>,
    /// The keys that only others than an operator of ExternalSecrets have written.
    pub foreign: BTreeSet<String>,
    /// The keys that contain a generated value, according to the operator's record.
    pub generated: BTreeSet<String>,
}

impl Contents {
    /// Examines `secret`. `hasher` has the key by which copies of a credential are recognized.
    pub fn of(secret: &Secret, hasher: &RandomState) -> Self {
        if secret.secret_type == HELM_RELEASE || secret.is_internal() || secret.is_companion() {
            return Self::default();
        }
        let replace_by = ReplaceBy::of(&secret.metadata);
        let mut credentials = find::credentials(&secret.key().name, &secret.data, hasher);
        // Whatever a person has put into a secret store or given a deadline must not depend on being recognized.
        if credentials.is_empty() && (replace_by.is_some() || secret.annotation(HASH_ANNOTATION).is_some()) {
            credentials = find::presumed(&secret.data, replace_by.is_some(), hasher);
        }

        let entries = || secret.metadata.managed_fields.iter().flatten();
        let is_operator = |it: &&ManagedFieldsEntry| {
            it.manager
                .as_ref()
                .is_some_and(|it| it.starts_with(&field_manager("")) || it == "external-secrets")
        };
        let synced = BTreeSet::from_iter(entries().filter(is_operator).flat_map(owned_keys));
        let others = entries().filter(|_| !synced.is_empty()).flat_map(owned_keys);

        let records =
            secret.metadata.annotations.iter().flatten().filter(|it| it.0.starts_with(PROVENANCE_PREFIX));
        let records = records.filter_map(|(_, text)| serde_json::from_str::<refresh::Record>(text).ok());
        let generated =
            records.flat_map(|it| it.generated.into_values()).flat_map(|it| it.values.into_values());

        let owner = secret.owner();
        let api = owner.as_ref().and_then(|it| it.custom_api.as_ref());
        Self {
            has_renewing_owner: api.is_some_and(|(group, _)| group == "cert-manager.io"),
            credentials: credentials.into(),
            replace_by,
            has_controller: owner.is_some_and(|it| {
                it.custom_api.is_some()
                    && it.object.kind != "ExternalSecret"
                    && !ENVELOPES.contains(&&*it.object.kind)
            }),
            patched: entries().filter_map(only_key).filter(|key| is_only_owner(secret, key)).collect(),
            foreign: others.filter(|key| !synced.contains(key)).collect(),
            generated: generated.map(|(key, ..)| key).collect(),
        }
    }
}

fn owned_keys(entry: &ManagedFieldsEntry) -> impl Iterator<Item = String> {
    let fields = entry.fields_v1.iter().flat_map(|it| members(&it.0["f:data"]));
    fields.filter_map(|(name, _)| Some(name.strip_prefix("f:")?.to_owned()))
}

/// The key of a manager that has updated this one field, as `kubectl patch` does. An update takes a field only by
/// changing it.
fn only_key(entry: &ManagedFieldsEntry) -> Option<String> {
    let fields = &entry.fields_v1.as_ref()?.0;
    let is_alone = members(fields).count() == 1 && members(&fields["f:data"]).count() == 1;
    owned_keys(entry).next().filter(|_| is_alone && entry.operation.as_deref() == Some("Update"))
}

/// Whether no second manager can have written `key`, which one that applies `stringData` does without owning it.
fn is_only_owner(secret: &Secret, key: &str) -> bool {
    let fields =
        secret.metadata.managed_fields.iter().flatten().filter_map(|it| Some(&it.fields_v1.as_ref()?.0));
    let field = format!("f:{key}");
    fields.filter(|it| it["f:data"].get(&field).is_some() || it.get("f:stringData").is_some()).count() == 1
}

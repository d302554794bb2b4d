//! What an ExternalSecret's spec says about its generated values, and what shows that it has written a Secret. Pure.

use std::sync::Arc;
use std::time::Duration;

use coffer_model::annotations::rotation::RETIRE;
use coffer_model::annotations::{HASH_ANNOTATION, OWNER_LABEL};
use coffer_model::hash;
use coffer_model::secret::Secret;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, RefreshPolicy, Spec, calls_random_function};
use coffer_runtime::api::ObjectKey;
use coffer_runtime::informer::Informer;

use super::generation::Source;
use super::triggers::{self, Requests};
use crate::api::object::ADOPT;
use crate::generator::is_local;
use crate::internal;

/// Whether `spec` is known to generate values. A periodic template in a ConfigMap shows that only when it is rendered.
pub(crate) fn generates(spec: &Spec) -> bool {
    let template = spec.target.template.as_deref().filter(|_| spec.is_periodic());
    spec.has_generators() || spec.renders_random || template.is_some_and(|it| calls_random_function(it, None))
}

/// The time after which generated values are replaced. `None` if they never become due.
pub(crate) fn interval(spec: &Spec) -> Option<Duration> {
    (spec.is_periodic() && !spec.target.immutable).then_some(spec.interval)
}

/// Whether neither an edit nor an interval causes a refresh.
pub(crate) fn never_refreshes(spec: &Spec) -> bool {
    spec.refresh != RefreshPolicy::OnChange && !spec.is_periodic()
}

/// The generator entries of `spec`.
pub(crate) fn sources(spec: &Spec) -> Vec<Source> {
    let source = |(index, reference)| {
        let source = Source::new(index, reference);
        let rewrite = spec
            .rewrite_digests
            .get(source.index)
            .filter(|_| !spec.data_from[source.index].rewrites.is_empty());
        Source { rewrite: rewrite.map(|digest| digest[..12].to_owned()).unwrap_or_default(), ..source }
    };
    spec.generators().map(source).collect()
}

/// The requests for new values that the annotations of `owner` make.
pub(super) fn requests(owner: &ExternalSecret, spec: &Spec) -> Requests {
    let mut requests = triggers::requests(&owner.annotations);
    // Adding `coffer.dev/retire` is a request too, because only a credential that is issued under it is sure to be
    // renewed and searched for.
    if owner.annotations.contains_key(RETIRE) && spec.generators().any(|(_, it)| !is_local(&it.kind)) {
        requests.insert(RETIRE.to_owned());
    }
    requests
}

/// What the record of generated values and the backup of the target are named after: the target's `NAME`, or
/// `NAME.KIND` if it is not a Secret.
pub(crate) fn subject(owner: &ExternalSecret) -> ObjectKey {
    match owner.spec.as_ref().ok().and_then(|spec| spec.target.manifest.as_ref()) {
        Some(manifest) => internal::key(&owner.target(), &manifest.kind.to_lowercase()),
        None => owner.target(),
    }
}

/// The other ExternalSecrets that write `key`, or have yet to move their values out of it.
pub(crate) fn neighbours(
    all: &Informer<ExternalSecret>,
    owner: &ExternalSecret,
    key: &ObjectKey,
) -> Vec<Arc<ExternalSecret>> {
    all.select(&key.namespace, |_, other| {
        let writes = !other.deleting && other.creation() != Some(CreationPolicy::None);
        let is_neighbour = writes
            && other.key != owner.key
            && (other.previous_target().as_ref() == Some(key) || subject(other) == *key);
        is_neighbour.then(|| other.clone())
    })
}

pub(crate) fn is_adopted(owner: &ExternalSecret) -> bool {
    owner.annotations.get(ADOPT).is_some_and(|value| value == "true")
}

/// Whether the label of `existing` shows that an ExternalSecret with the name of `owner` wrote it under the policy
/// Owner.
pub(crate) fn is_labelled(owner: &ExternalSecret, existing: &Secret) -> bool {
    let label = hash::owner_label(&owner.key.namespace, &owner.key.name);
    existing.label(OWNER_LABEL) == Some(&label)
}

/// Whether the status of `owner` shows a write to its target. That takes both the binding, which ESO sets before a
/// write that may fail, and the version, which a sync also sets if it writes nothing.
pub(crate) fn has_synced(owner: &ExternalSecret) -> bool {
    owner.is_bound() && !owner.status.synced.is_empty()
}

/// Whether the last sync of `owner` was of its present spec.
pub(crate) fn is_unedited(owner: &ExternalSecret) -> bool {
    owner.status.synced_generation() == Some(owner.generation)
}

/// Whether no value has changed since an operator wrote `secret`.
pub(crate) fn has_valid_hash(secret: &Secret) -> bool {
    secret.annotation(HASH_ANNOTATION).is_some_and(|it| it == hash::data_hash(&secret.data))
}

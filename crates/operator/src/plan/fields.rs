//! The part of the plan that covers unknown fields.
//!
//! It lists at most 20 fields for one object, and none for a generator or ClusterSecretStore that it had no need to
//! read.

use coffer_model::ObjectRef;
use coffer_resolver::spec::ExternalSecret;
use coffer_resolver::{CLUSTER_SECRET_STORES, EXTERNAL_SECRETS, SECRET_STORES};
use serde::Serialize;

use super::{Entry, Verdict};
use crate::context::view::View;
use crate::generator::CLUSTER_GENERATORS;

/// A field that this operator would ignore.
#[derive(Debug, Clone, Serialize)]
pub struct UnknownField {
    /// The object's kind.
    pub kind: String,
    /// Its namespace, or "".
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// The path of the field, such as `spec.data[].remoteRef.later`.
    pub path: String,
}

/// The unknown fields of every object that the plan has read.
pub(super) fn all(view: &View) -> Vec<UnknownField> {
    let fields = view.unknown_fields.all().into_iter().flat_map(|(object, paths)| {
        paths.into_iter().map(move |path| UnknownField {
            kind: object.kind.clone(),
            namespace: object.namespace.clone().unwrap_or_default(),
            name: object.name.clone(),
            path,
        })
    });
    fields.collect()
}

/// Makes `entry` unsupported if `object`, one of its stores or one of its generators has an unknown field.
pub(super) fn mark_unsupported(view: &View, object: &ExternalSecret, entry: &mut Entry) {
    let namespace = object.key.namespace.as_str();
    let mut paths =
        view.unknown_fields.of(&ObjectRef::new(EXTERNAL_SECRETS.kind, namespace, &object.key.name));
    let stores = object.stores().into_iter().map(|key| {
        let resource = if key.cluster { CLUSTER_SECRET_STORES } else { SECRET_STORES };
        ObjectRef::new(resource.kind, &key.namespace, key.name)
    });
    let generators = object.spec.iter().flat_map(|spec| spec.generators()).map(|(_, generator)| {
        let namespace = if generator.kind == CLUSTER_GENERATORS.kind { "" } else { namespace };
        ObjectRef::new(&generator.kind, namespace, &generator.name)
    });
    for used in stores.chain(generators) {
        paths.extend(view.unknown_fields.of(&used).iter().map(|path| format!("{path} of {used}")));
    }
    if !paths.is_empty() {
        let rest = if entry.detail.is_empty() { String::new() } else { format!(": {}", entry.detail) };
        entry.detail = format!("unknown field {}; otherwise {}{rest}", paths.join(", "), entry.verdict);
        entry.verdict = Verdict::Unsupported;
    }
}

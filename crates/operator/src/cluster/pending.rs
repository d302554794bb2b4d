//! What the parents have yet to do to their children, for the plan.

use std::collections::BTreeMap;

use coffer_model::Object;
use coffer_runtime::api::{ApiError, NAMESPACES, ObjectKey};
use coffer_runtime::informer::{Informer, Kept};

use super::child::{self, Child};
use super::planned::{ChildChange, ChildEntry};
use super::succession::all_parents;
use super::{CLUSTER_EXTERNAL_SECRET, CLUSTER_PUSH_SECRET, Kind};
use crate::api::lookup::list;
use crate::api::object::{Meta, kept};
use crate::context::view::View;

/// The children that ClusterExternalSecrets and ClusterPushSecrets would create, update or remove in `namespace`, or in
/// all, sorted by kind, namespace and name.
pub(crate) async fn changes(view: &View, namespace: &str) -> Result<Vec<ChildEntry>, ApiError> {
    let mut entries = Vec::new();
    if view.settings.cluster_external_secrets {
        entries.extend(of_kind(view, &CLUSTER_EXTERNAL_SECRET, namespace).await?);
    }
    if view.settings.cluster_push_secrets {
        entries.extend(of_kind(view, &CLUSTER_PUSH_SECRET, namespace).await?);
    }
    Ok(entries)
}

fn keep_child(kind: &Kind, object: Object) -> Option<Kept<Option<Box<Child>>>> {
    kept(&object.into_json(), |meta, object| Child::parse(kind, meta, object))
}

/// The pending changes of one kind in the namespace `scope`, or in all. A tenant cannot list parents or namespaces,
/// but that is an error only if its namespace has a child.
async fn of_kind(view: &View, kind: &'static Kind, scope: &str) -> Result<Vec<ChildEntry>, ApiError> {
    let error = match compare(view, kind, scope).await {
        Err(error) if error.code == 403 && !scope.is_empty() => error,
        result => return result,
    };
    let children = Informer::default();
    match list(view, &kind.child, scope, &children, |object| keep_child(kind, object)).await {
        Err(unlisted) if ![403, 404].contains(&unlisted.code) => Err(unlisted),
        _ if children.select("", |_, child| child.is_some().then_some(())).is_empty() => Ok(Vec::new()),
        _ => Err(error),
    }
}

/// Lists the parents, the children and the namespaces, and compares what each parent wants with what exists.
///
/// `scope` is the namespace whose children count, or "" for all.
async fn compare(view: &View, kind: &'static Kind, scope: &str) -> Result<Vec<ChildEntry>, ApiError> {
    let parents = match all_parents(&view.api, kind).await {
        // The CRD is optional.
        Err(error) if error.is_not_found() => Vec::new(),
        result => result?,
    };
    if parents.is_empty() {
        return Ok(Vec::new());
    }
    if scope.is_empty() {
        // The result is discarded: listing makes `view` note the unknown fields of the parents, which the plan reports.
        list(view, &kind.parent, "", &Informer::<()>::default(), |_| None).await?;
    }

    let children = Informer::default();
    let namespaces = Informer::<Meta>::default();
    list(view, &kind.child, scope, &children, |object| keep_child(kind, object)).await?;
    list(view, &NAMESPACES, "", &namespaces, |object| kept(&object.into_json(), |meta, _| meta)).await?;

    let mut entries = Vec::new();
    for parent in &parents {
        let meta = &parent.meta;
        // Each child counts as removed until the parent turns out to want it.
        let own_children = children.select("", |key, child| {
            let is_own = child.as_deref().is_some_and(|it| it.parent == meta.name && !it.deleting);
            is_own.then(|| (key.clone(), ChildChange::Remove))
        });
        let mut changes = BTreeMap::from_iter(own_children);
        if !meta.is_deleting() {
            // An invalid spec changes nothing.
            let Ok((spec, _)) = &parent.spec else { continue };
            let name = spec.child_name(meta);
            let desired = child::desired(kind, meta, spec, name);
            let wanted = namespaces.select("", |_, namespace| {
                let is_in_scope = ["", &namespace.name].contains(&scope);
                (is_in_scope && spec.selects(namespace) && !namespace.is_deleting())
                    .then(|| ObjectKey::new(&namespace.name, name))
            });
            // A wanted child is created if it is missing, and updated if this parent has it and would edit it.
            for key in wanted {
                let is_own = changes.remove(&key).is_some();
                let change = match children.get(&key).as_deref() {
                    None => ChildChange::Create,
                    Some(Some(child)) if is_own && child.would_be_edited(kind, &desired) => {
                        ChildChange::Update
                    }
                    Some(_) => continue,
                };
                changes.insert(key, change);
            }
        }
        entries.extend(changes.into_iter().map(|(key, change)| ChildEntry {
            kind: kind.child.kind,
            namespace: key.namespace,
            name: key.name,
            parent: meta.name.clone(),
            change,
        }));
    }
    entries.sort_by(|one, other| (&one.namespace, &one.name).cmp(&(&other.namespace, &other.name)));
    Ok(entries)
}

//! Finds the entries that read the target itself, which then has the only copy of their values.

use std::collections::HashMap;

use coffer_model::eso::store::StoreKey;
use coffer_model::secret::Secret;
use coffer_providers::contract::{Destination, Find, PushRef, RemoteKey, RemoteRef};
use coffer_providers::strategies::compile_name;
use coffer_resolver::managed::Owned;
use coffer_resolver::spec::{ExternalSecret, Source, Spec};

use crate::push_secret::guards;
use crate::view::View;

/// The properties that an ExternalSecret reads from its own target. "" is the whole Secret.
#[derive(Default)]
pub(crate) struct OwnSource(Vec<String>);

impl OwnSource {
    /// It sends a request only to a store that leads to a Secret with the namespace and name of `target`.
    pub(crate) async fn find(
        view: &View,
        owner: &ExternalSecret,
        spec: &Spec,
        target: Option<&Secret>,
    ) -> Result<Self, String> {
        let Some(target) = target else { return Ok(Self::default()) };
        let (name, mut known, mut properties) = (owner.target().name, HashMap::new(), Vec::new());
        let whole = RemoteRef {
            remote: RemoteKey { key: name.clone(), ..RemoteKey::default() },
            property: String::new(),
        };
        let mut reads: Vec<_> =
            spec.data.iter().map(|entry| (entry.store.as_deref(), &entry.remote)).collect();
        for entry in &spec.data_from {
            match &entry.source {
                Source::Extract(remote) => reads.push((entry.store.as_ref(), remote)),
                Source::Find(find) if finds(find, &name, target) => {
                    reads.push((entry.store.as_ref(), &whole))
                }
                _ => {}
            }
        }
        reads.retain(|(_, read)| read.remote.key == name && !read.remote.metadata);
        for (store, read) in reads {
            let Some(store) = store.or(spec.store.as_ref()) else { continue };
            let key = store.key(&owner.key.namespace);
            let is_own = match known.get(&key) {
                Some(is_own) => *is_own,
                None => leads_to(view, &key, owner, target).await.map_err(|error| {
                    format!("could not check whether secret {name} is its own source: {error}")
                })?,
            };
            known.insert(key, is_own);
            properties.extend(is_own.then(|| read.property.clone()));
        }
        Ok(Self(properties))
    }

    /// The keys of `existing` whose only copy `wanted` would drop or replace. A value that `owner` wrote and does not
    /// read may change, because it comes from the others or from another store.
    pub(super) fn lost(
        &self,
        owner: &ExternalSecret,
        spec: &Spec,
        existing: &Secret,
        wanted: &Secret,
    ) -> Vec<String> {
        if self.0.is_empty() {
            return Vec::new();
        }
        let written = Owned::of(owner, existing).data;
        // A property may be a path into the value of a key. A merge of the whole Secret reads its own results too.
        let is_read = |key: &str| {
            let merges = spec.target.creation.keeps_foreign_keys();
            self.0.iter().any(|property| property.starts_with(key) || property.is_empty() && !merges)
        };
        let lost = existing.data.iter().filter(|(key, value)| {
            let is_kept = |new| new == *value || written.contains(*key) && !is_read(key);
            !value.expose().is_empty() && !wanted.data.get(*key).is_some_and(is_kept)
        });
        lost.map(|(key, _)| key.clone()).collect()
    }
}

/// Whether the `kubernetes` provider would find `secret`. With tags, it ignores the pattern.
fn finds(find: &Find, name: &str, secret: &Secret) -> bool {
    if find.tags.is_empty() {
        return finds_name(find, name);
    }
    find.tags.iter().all(|(label, value)| secret.label(label) == Some(value))
}

/// Whether the pattern of `find`, if it has one, matches `name`.
fn finds_name(find: &Find, name: &str) -> bool {
    find.name.as_ref().is_none_or(|pattern| compile_name(pattern).is_ok_and(|it| it.is_match(name)))
}

/// A server's URL does not show whether it is this cluster, but the UID of the Secret there does.
async fn leads_to(
    view: &View,
    key: &StoreKey,
    owner: &ExternalSecret,
    target: &Secret,
) -> Result<bool, String> {
    let (connections, at) = (&view.resolver.connections, owner.target());
    let store = view.resolver.existing_store(key)?;
    let (provider, spec) = connections.provider(&store).map_err(|error| error.to_string())?;
    let destination = Destination::new(PushRef { key: at.name.clone(), property: String::new() }, "", None);
    let is_named = guards::with_built_in(&provider)
        .filter_map(|provider| provider.kubernetes_secret(&spec, &destination))
        .any(|(namespace, name)| namespace == at.namespace && name == at.name);
    if !is_named {
        return Ok(false);
    }
    let clients = connections.writer(&store, &at.namespace).await.map_err(|error| error.to_string())?;
    let uid = clients.writer.identity(&destination).await.map_err(|error| error.to_string())?;
    Ok(uid.is_some() && uid == target.metadata.uid)
}

//! The part of the plan that covers PushSecrets.

use coffer_model::Object;
use coffer_providers::contract::Address;
use coffer_resolver::CLUSTER_SECRET_STORES;
use coffer_runtime::api::{ApiError, NAMESPACES, SECRETS};
use coffer_runtime::informer::Informer;
use futures::StreamExt as _;
use serde::Serialize;

use super::list;
use super::own_secrets::Demands;
use crate::caches::{keep_namespace, keep_secret, keep_store};
use crate::object::kept;
use crate::push_secret::{PUSH_SECRETS, PushSecret, rehearse};
use crate::view::View;

/// What the operator would do at one address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Action {
    /// Nothing is there, and the value would be written.
    Create,
    /// The value there would be replaced.
    Overwrite,
    /// Nothing would be written, and that is not an error.
    Skip,
    /// The operator would hold the write, so the push would fail.
    Blocked,
    /// The value would be deleted.
    Delete,
    /// A recorded value would stay in the store.
    Leave,
    /// A read or a template failed, or the result depends on a generator.
    Unknown,
}

impl std::fmt::Display for Action {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::Create => "create",
            Self::Overwrite => "overwrite",
            Self::Skip => "skip",
            Self::Blocked => "blocked",
            Self::Delete => "delete",
            Self::Leave => "leave",
            Self::Unknown => "unknown",
        })
    }
}

/// One effect of a push or a deletion.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Effect {
    /// What would happen.
    pub action: Action,
    /// `KIND/NAME`, or "" if it concerns the whole PushSecret.
    pub store: String,
    /// `REMOTE_KEY` or `REMOTE_KEY/PROPERTY`, or "" if it concerns no single entry.
    pub entry: String,
    /// The resolved address, if it is known.
    pub address: Option<Address>,
    /// The cause. May be empty.
    pub detail: String,
    /// Whether the operator may first copy the present value into one of its own Secrets.
    #[serde(skip)]
    pub(crate) may_copy: bool,
}

/// The result for one PushSecret.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct PushEntry {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// What its next push would do, including the deletion of stale entries.
    pub push: Vec<Effect>,
    /// What deleting it now would do.
    pub deletion: Vec<Effect>,
}

pub(super) async fn run(
    view: &View,
    namespace: &str,
    concurrent: usize,
    demands: &mut Demands,
) -> Result<Vec<PushEntry>, ApiError> {
    if !view.settings.push_secrets {
        return Ok(Vec::new());
    }
    let cache = Informer::default();
    let keep = |object: Object| kept(&object.into_json(), PushSecret::parse);
    match list(view, &PUSH_SECRETS, namespace, &cache, keep).await {
        // The CRD is optional.
        Err(error) if error.is_not_found() => return Ok(Vec::new()),
        result => result?,
    }
    let (objects, caches) = (cache.select("", |_, object| Some(object.clone())), &view.caches);
    if caches.namespaces.is_empty()
        && super::has_cluster_stores(view, namespace)
        && objects.iter().any(|object| object.uses_cluster_stores())
    {
        list(view, &CLUSTER_SECRET_STORES, "", &caches.cluster_stores, keep_store).await?;
        list(view, &NAMESPACES, "", &caches.namespaces, keep_namespace).await?;
        list(view, &SECRETS, "", &caches.secrets, keep_secret).await?;
    }
    objects.iter().for_each(|object| demands.add_push_secret(view, object));
    let entries =
        futures::stream::iter(0..objects.len()).map(|index| rehearse(view, &cache, &objects[index]));
    let entries: Vec<PushEntry> = entries.buffered(concurrent).collect().await;
    for entry in entries.iter().filter(|entry| entry.push.iter().any(|it| it.may_copy)) {
        demands.add_copy(&entry.namespace);
    }
    Ok(entries)
}

//! The old values outside copies, and those that no search can rule out.

use coffer_inventory::secret::Subject;
use coffer_inventory::words::Confidence;
use coffer_model::ObjectRef;
use futures::future::BoxFuture;

use super::{Context, Found};
use crate::search::copies::manifests;
use crate::search::copies::values::{Needles, replaces_weak};
use crate::search::holders::{Holds, Match};

/// An object whose gzipped values exceed the limits of the search may contain anything.
pub(super) fn too_large_to_search(context: &Context<'_>) -> Found {
    let objects = context.pass.scan.unsearched();
    Found::holders(objects.filter(|it| context.options().may_compare(&it.object)))
}

/// The deployed or the newest revision of a Helm release has an old value, which the next upgrade can bring back.
pub(super) fn helm_revisions_in_use(context: &Context<'_>) -> Found {
    Found::holders(context.pass.scan.releases(context.index))
}

/// A rotation has replaced a credential that is too short or too plain to search for, so it may have unseen copies.
pub(super) fn too_weak_to_search(context: &Context<'_>) -> Found {
    let (Some(secret), Some(_)) = (&context.subject().secret, context.needles()) else {
        return Found::default();
    };

    let replaced = secret.lifetimes.retained.iter().flatten();
    let weak = replaced.filter(|(key, old)| replaces_weak(key, old, secret.data.get(*key)));
    Found::holders(weak.map(|(key, _)| Match {
        object: ObjectRef::new("Key", "", key),
        usage: "its earlier credential is too short or too plain to search for its copies".to_owned(),
        confidence: Confidence::Certain,
        holds: Holds::Possibly,
    }))
}

/// The file that a person gave has parts that are not searched for alone, so a copy of one part would be missed.
pub(super) fn file_with_several_fields(context: &Context<'_>) -> Found {
    if !context.needles().is_some_and(Needles::has_unclear_value) {
        return Found::default();
    }
    Found::holders([Match {
        object: ObjectRef::new("File", "", "fields"),
        usage: "the old value's file has several fields or lines, and not each is searched for alone; give only the \
                credential, unless the whole text is one"
            .to_owned(),
        confidence: Confidence::Possible,
        holds: Holds::Doubted,
    }])
}

/// An old value in the status of a built-in object, or in its last-applied annotation.
pub(super) fn in_records(context: &Context<'_>) -> Found {
    Found::holders(context.pass.scan.records(context.index))
}

/// The Secret's own last-applied annotation, and the Helm revisions that have a manifest of it.
pub(super) fn in_kept_manifests<'a>(context: &'a Context<'a>) -> BoxFuture<'a, Found> {
    Box::pin(async move {
        let Subject { key, secret, .. } = context.subject();
        let options = context.options();

        let applied = secret.as_ref().and_then(|secret| manifests::last_applied(secret, options));
        let (releases, list) = manifests::helm(context.client, options, key, secret.as_ref()).await;
        Found {
            manifests: applied.into_iter().chain(releases).collect(),
            lists: vec![list],
            ..Found::default()
        }
    })
}

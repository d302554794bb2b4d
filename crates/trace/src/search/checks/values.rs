//! The old values outside copies, and those that no search can rule out.

use coffer_inventory::secret::Subject;
use coffer_inventory::words::Confidence;
use coffer_model::ObjectRef;
use futures::future::BoxFuture;
use memchr::memmem;

use super::{Context, Found};
use crate::search::copies::manifests;
use crate::search::copies::values::searchable::Searchable;
use crate::search::copies::values::{Needles, replaces_weak};
use crate::search::holders::{Holds, Match};

/// Finds the objects whose gzipped values exceed the limits of the search, and that may therefore contain anything.
pub(super) fn too_large_to_search(context: &Context<'_>) -> Found {
    let objects = context.pass.scan.unsearched();
    Found::holders(objects.filter(|it| context.options().may_compare(&it.object)))
}

/// Finds the Helm releases whose deployed or newest revision has an old value, which the next upgrade can bring back.
pub(super) fn helm_revisions_in_use(context: &Context<'_>) -> Found {
    Found::holders(context.pass.scan.releases(context.index))
}

/// Finds the keys whose replaced credential is too short or too plain to search for, so that it may have unseen
/// copies.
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

/// Finds the hand-made passwords that an isolated rotation would end although other namespaces may have unseen copies.
/// An acknowledgement of any key with the password counts.
pub(super) fn hidden_by_isolation(context: &Context<'_>) -> Found {
    let (Some(secret), Some(isolation)) = (&context.subject().secret, &context.options().isolation) else {
        return Found::default();
    };

    let short = isolation.hand_made.iter().filter(|it| Searchable::of(it) != Searchable::Always);
    Found::holders(short.filter_map(|password| {
        let entries = secret.lifetimes.retained.iter().chain([&secret.data]).flatten();
        let keys = entries.filter(|(_, value)| memmem::find(value.expose(), password.expose()).is_some());
        let keys = keys.map(|(key, value)| (ObjectRef::new("Key", "", key), value.len()));
        let (object, _) = keys.min_by_key(|(key, length)| (!context.acknowledged.covers(key), *length))?;
        let usage =
            "its hand-made password is too short or has several parts, so its copies in other namespaces \
                     cannot be found from an isolated one; an administrator finds them with coffer trace"
                .to_owned();
        Some(Match { object, usage, confidence: Confidence::Certain, holds: Holds::Possibly })
    }))
}

/// Reports an `--old-value-file` with parts that are not searched for alone, since a copy of one such part would be
/// missed.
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

/// Finds old values in the status of built-in objects, and in their last-applied annotations.
pub(super) fn in_records(context: &Context<'_>) -> Found {
    Found::holders(context.pass.scan.records(context.index))
}

/// Finds the Secret's values in its own last-applied annotation, and in the Helm revisions that have its manifest.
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

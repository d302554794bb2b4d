//! What a search cannot see. None of it is evidence about this credential, so none of it holds a revocation.

use coffer_inventory::list::Search;
use coffer_inventory::references::Usage;
use coffer_types::terminal;

use super::{Context, Found};
use crate::output::summary::UNRECOGNIZED;
use crate::search::mode::Mode;

pub(super) fn limits_of_a_wait(context: &Context<'_>) -> Found {
    if context.needles().is_none() {
        return Found::default();
    }
    let options = context.options();
    let revokes = options.mode() == Mode::Revoke;

    let mut gaps = vec!["the users of copies that were changed or deleted before the wait"];
    if context.uses.iter().any(|it| it.is_reread) || revokes && !options.file_reads.is_once() {
        gaps.push("whether programs have read their files again");
    }
    if options.copies.forced.is_partial() {
        gaps.push("pods that were deleted by force");
    }
    if revokes {
        gaps.extend([
            "typos in copies",
            "what programs have written to volumes",
            "earlier values from the downward API",
        ]);
    }
    gaps.push("copies in other built-in kinds");
    Found { gaps: gaps.into_iter().map(str::to_owned).collect(), ..Found::default() }
}

pub(super) fn ignored_copies(context: &Context<'_>) -> Found {
    Found::gap_if(!context.options().ignored_copies.is_empty(), "ignored copies and their pods")
}

/// Lists other readers as not checked if the value is in an external store, where any program outside the cluster can
/// read it.
pub(super) fn other_readers_of_store(context: &Context<'_>) -> Found {
    let mut entries = context.sources.iter().flat_map(|(_, source)| &source.entries);
    let is_from_store = entries.any(|it| !it.generated);
    let is_pushed_or_mounted =
        context.referrers.iter().any(|it| matches!(it.usage, Usage::Pushed(_) | Usage::CsiTarget));
    let has_copy_from_store =
        context.existing_copies().any(|it| !context.inventory().writers(&it.key).is_empty());

    Found::gap_if(is_from_store || is_pushed_or_mounted || has_copy_from_store, "other readers of its store")
}

/// Lists it as not checked whether the change has emptied or removed a key, if no earlier version is known that could
/// show it.
pub(super) fn no_earlier_version(context: &Context<'_>) -> Found {
    let versions = context.options().copies.versions(context.subject(), true);
    Found::gap_if(versions.is_some_and(|it| it.earlier.is_empty()), "what the change has lost")
}

pub(super) fn limits_of_search_by_value(context: &Context<'_>) -> Found {
    let Some(needles) = context.needles() else { return Found::gap_if(true, "copies by value") };
    let mut gaps = Vec::new();

    if context.pass.scan.searched.iter().any(Search::is_incomplete) {
        gaps.push("copies in objects that could not be listed".to_owned());
    }
    if !context.options().mode().has_given_value() {
        // A known value can be that of another key or rotation.
        let unseen = if needles.knows_old_value() { " that trace has not seen" } else { "" };
        gaps.push(format!("copies of earlier values{unseen}"));
    }
    if needles.has_private_key() {
        gaps.push("keystores and other formats of the private key".to_owned());
    }
    if needles.has_unclear_value() {
        gaps.push("single fields of the old value's file".to_owned());
    }

    let ignored = Vec::from_iter(needles.ignored.iter().map(String::as_str));
    match ignored.len() {
        0 => {}
        1..=3 => gaps.push(format!("copies of short or public values ({})", ignored.join(" "))),
        number => gaps.push(format!("copies of short or public values ({})", terminal::count(number, "key"))),
    }
    Found { gaps, ..Found::default() }
}

pub(super) fn limits_of_search_by_name(context: &Context<'_>) -> Found {
    Found { gaps: context.pass.matches.gaps.clone(), ..Found::default() }
}

pub(super) fn unrecognized_forms(_: &Context<'_>) -> Found {
    Found::gap_if(true, UNRECOGNIZED)
}

//! Decides whether a pushed value may be deleted: only if a receipt shows it as ours, it is unchanged, and nothing
//! else needs it. Pure.
//!
//! A value is needed if another entry or PushSecret uses its address, or an ExternalSecret needs it for the source
//! Secret. It also stays if it may be the source itself or the only copy of a value that was written once, or if the
//! source has only stopped matching the selector.
//!
//! Removed entries go only after all current ones were pushed. A missing source deletes values only under a periodic
//! `Replace` that has pushed its current spec, so a mistyped name or a restore in the wrong order deletes nothing.
//! Neither does a selector that matches nothing.
//!
//! In stores where a deletion would destroy the earlier versions, a secret with several versions is deleted only with
//! the PushSecret, and not after a change of the remote key or a missing source.

use super::observed::{Content, Marker, Observed, Occasion, Stored, Unwanted, User, Want};
use crate::push_record::address::Location;
use crate::push_record::error::Error;
use crate::push_record::ledger::{Ownership, Receipt};

/// What becomes of an address that the spec no longer wants.
pub(super) enum Removal<'a> {
    Delete(Proof<'a>),
    /// Only the receipt goes, because the value is absent or a current entry has taken its place.
    Forget,
    /// The value stays under `deletionPolicy: None`.
    Retain,
    /// The value stays, and the receipt goes.
    Leave(Reason),
    /// The value and its receipt stay, and the next push decides again.
    Postpone(Reason),
    /// The value stays, and its receipt goes to another PushSecret.
    HandOver(&'a Want, Reason),
}

/// Why a value stays under `deletionPolicy: Delete`.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub(super) enum Reason {
    #[error("not ours: it existed before this PushSecret, or lacks the store's marker")]
    NotOurs,
    #[error("changed: someone else has replaced it")]
    Changed,
    #[error("still needed: {0}")]
    StillNeeded(User),
    #[error("unverifiable: {0}")]
    Unverifiable(Doubt),
}

/// What cannot be verified about a value that would otherwise be deleted.
#[derive(Debug, Clone, Copy, PartialEq, thiserror::Error)]
pub(super) enum Doubt {
    #[error("it may have been replaced, because neither a version nor the source shows it unchanged")]
    Value,
    #[error("its store now leads elsewhere")]
    Store,
    #[error("the PushSecret may have been deleted with --cascade=orphan while no operator ran")]
    Cascade,
}

/// Permission to delete one address. Only [`decide`] creates one.
pub(super) struct Proof<'a> {
    unwanted: &'a Unwanted,
    location: &'a Location,
    store: &'a str,
}

impl<'a> Proof<'a> {
    pub(super) fn unwanted(&self) -> &'a Unwanted {
        self.unwanted
    }

    pub(super) fn location(&self) -> &'a Location {
        self.location
    }

    /// The store through which the value was examined.
    pub(super) fn store(&self) -> &'a str {
        self.store
    }
}

/// Decides what becomes of one `unwanted` address. `wanted` has the addresses of the current entries, with their
/// ownership after the push.
///
/// `Forget` drops only the receipt. `Retain` and `Leave` keep the value, `Postpone` also keeps the receipt for the next
/// push, and `HandOver` gives that to another PushSecret.
pub(super) fn decide<'a>(
    observed: &Observed,
    wanted: &[(&Location, Ownership)],
    unwanted: &'a Unwanted,
) -> Result<Removal<'a>, Error> {
    let object = &observed.object;
    let receipt = &unwanted.receipt;
    // A current entry may have taken the old one's place. Otherwise only `deletionPolicy: Delete` removes a value.
    let is_superseded = |old: &Location| {
        wanted.iter().any(|(at, ownership)| {
            *at == old && receipt.ownership <= *ownership || ownership.is_written() && at.encloses(old)
        })
    };
    let content = unwanted.stored.iter().flatten().map(|(_, stored)| stored.content).next();
    let location = match &receipt.location {
        Some(location) if is_superseded(location) => return Ok(Removal::Forget),
        _ if !object.deletes() => return Ok(Removal::Retain),
        Some(location) => location,
        None => return unwanted.stored.clone().map(|_| Removal::Leave(Reason::Unverifiable(Doubt::Store))),
    };

    // From here on, the policy is `Delete`. A value that is absent anyway is not reported as left behind.
    let leave =
        |reason| Ok(if content == Some(Content::Absent) { Removal::Forget } else { Removal::Leave(reason) });
    // A value that someone needs is postponed if its receipt can stay in the status, and otherwise left.
    let keep_for = |user| match Reason::StillNeeded(user) {
        reason if unwanted.can_wait => Ok(Removal::Postpone(reason)),
        reason => leave(reason),
    };
    if !receipt.ownership.may_be_pushed() {
        return leave(Reason::NotOurs);
    }
    if matches!(content, Some(Content::Changed | Content::Recreated)) {
        return leave(Reason::Changed);
    }

    // First, does anything still need the value? That may be a current entry, another PushSecret (`wants`), or
    // something else in the cluster (`user`). An address takes the value over if the two overlap, unless it is only a
    // property of it: once a whole secret is shared by properties, its receipt would delete those of others.
    let takes_over = |at: &Location| at.overlaps(location) && at.parent().as_ref() != Some(location);
    // An address that was not empty may be this one under another server name.
    let may_be_same = |at: &Location, ownership: Ownership| {
        let was_occupied = |it: Ownership| !it.may_be_pushed() || it == Ownership::Adopted;
        at.overlaps(location)
            || at.may_alias(location) && (was_occupied(ownership) || was_occupied(receipt.ownership))
    };
    let wanted_by = |want: &Want| User::PushSecret(object.name_of(&want.owner));
    if wanted.iter().any(|(at, _)| takes_over(at)) {
        return keep_for(User::Entry);
    }
    // While our source is only missing and a store still leads to the address, no other PushSecret gets it.
    let may_return = unwanted.lacks_source && !matches!(unwanted.stored, Ok(None));
    let wants = || unwanted.wants.iter().filter(|it| may_return || !it.only_waits_elsewhere(object));
    if let Some(want) = wants().find(|it| it.receipt.location.as_ref().is_some_and(takes_over)) {
        return if may_return {
            keep_for(wanted_by(want))
        } else {
            Ok(Removal::HandOver(want, Reason::StillNeeded(wanted_by(want))))
        };
    }
    if wanted.iter().any(|(at, ownership)| may_be_same(at, *ownership)) {
        return leave(Reason::StillNeeded(User::Entry));
    }
    for want @ Want { owner, receipt: theirs } in wants() {
        if theirs.location.as_ref().is_some_and(|at| may_be_same(at, theirs.ownership)) {
            return leave(Reason::StillNeeded(wanted_by(want)));
        }
        // The other PushSecret's address may be mistyped until one of its pushes has reached it.
        let has_reached =
            |it: &Receipt| it.remote_key() == receipt.remote_key() && it.ownership != Ownership::Intended;
        if theirs.remote_key() == receipt.remote_key() && !owner.ledger.receipts().any(has_reached) {
            return Err(Error::SuccessorPending(owner.meta.name.clone()));
        }
    }
    if let Some(user) = &unwanted.user {
        return keep_for(user.clone());
    }

    // Second, is the value ours, and unchanged?
    let Some((store, Stored { content, marker })) = unwanted.stored.as_ref().map_err(Error::clone)? else {
        return leave(Reason::Unverifiable(Doubt::Store));
    };
    // An `Adopted` value was written over someone else's, and its earlier versions are the backup of that. So only the
    // adopt annotation lets it be deleted.
    if *marker == Marker::Missing || receipt.ownership == Ownership::Adopted && !object.adopts() {
        return leave(Reason::NotOurs);
    }
    // An edit must not delete a value that was written once and that the source cannot give again. A PushSecret that
    // `seeds` only fills empty addresses.
    let is_reproducible = matches!(content, Content::Equal | Content::Absent) || unwanted.lacks_source;
    if observed.occasion == Occasion::Push
        && !is_reproducible
        && (object.seeds() || object.writes_once() && !receipt.ownership.is_written())
    {
        return keep_for(User::OnlyCopy);
    }

    match observed.occasion {
        _ if !is_unchanged(receipt, *content, *marker) => leave(Reason::Unverifiable(Doubt::Value)),
        Occasion::Deletion { may_orphan: true } => leave(Reason::Unverifiable(Doubt::Cascade)),
        _ => Ok(Removal::Delete(Proof { unwanted, location, store })),
    }
}

/// Whether the store's `content` and `marker` show that the address still has the value of `receipt`.
fn is_unchanged(receipt: &Receipt, content: Content, marker: Marker) -> bool {
    match content {
        Content::Equal | Content::Unchanged => true,
        // A secret whose newest version is deleted still has older ones.
        Content::Absent => receipt.ownership.is_written(),
        // ESO records nothing that could show more than the marker.
        _ if matches!(receipt.ownership, Ownership::Legacy | Ownership::Uncertain) => {
            marker == Marker::Present
        }
        _ if receipt.ownership == Ownership::Intended => {
            receipt.version.is_none() && marker == Marker::Present
        }
        _ => receipt.vouches(),
    }
}

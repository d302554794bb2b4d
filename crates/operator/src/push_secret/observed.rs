//! Everything that a decision depends on, as plain data.

use std::sync::Arc;

use coffer_providers::contract::SourceSecret;

use crate::push_record::address::Location;
use crate::push_record::error::{Error, OtherPushSecret, Refusal};
use crate::push_record::ledger::{Ownership, Receipt};
use crate::push_record::object::PushSecret;

/// A PushSecret, with what its stores and the cluster have at each address that it wants or has wanted.
pub(super) struct Observed {
    pub(super) object: Arc<PushSecret>,
    pub(super) occasion: Occasion,
    /// The addresses that the spec wants, in the order of their writes.
    pub(super) targets: Vec<Target>,
    /// The receipts for addresses that the spec no longer wants. This is empty while a wanted address could not be
    /// read.
    pub(super) unwanted: Vec<Unwanted>,
    /// Why some stores or entries have no address among `targets`.
    pub(super) errors: Vec<Error>,
    /// A store selector or `dataTo` rule that matches nothing.
    pub(super) unmatched: Option<Refusal>,
}

/// The event for which a PushSecret's addresses are read: a push, a missing source or its deletion.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    Push,
    /// The label selector matches no Secret. As in ESO, that deletes nothing.
    NoSource,
    SourceDeleted,
    /// The PushSecret is being deleted, possibly with `--cascade=orphan`.
    Deletion {
        may_orphan: bool,
    },
}

/// An address that a PushSecret wants to write, with the value for it and what its store has. There is one for each
/// entry of each source in each store.
pub(super) struct Target {
    pub(super) location: Location,
    /// The source as the provider receives it.
    pub(super) secret: Arc<SourceSecret>,
    pub(super) value: Value,
    /// The receipt that a write would leave, except for its ownership and what only the store can add.
    pub(super) next: Receipt,
    /// The strongest earlier receipt for the address, if there is one.
    pub(super) prior: Option<Receipt>,
    /// Whether the source Secret is known to have changed since the `prior` receipt.
    pub(super) is_outdated: bool,
    pub(super) stored: Result<Stored, Error>,
    /// How a displaced value can be backed up, if it can.
    pub(super) way_back: Option<WayBack>,
    /// The value of which the receipt needs a fingerprint. `None` if the store's versions serve instead.
    pub(super) fingerprinted: Option<Fingerprinted>,
    /// Another PushSecret that has written to the address and is not being deleted.
    pub(super) rival: Option<OtherPushSecret>,
    /// Whether two writes to the address certainly replace each other. A webhook's body can tell them apart.
    pub(super) is_exact: bool,
    /// Whether an ExternalSecret refreshes the source from this address.
    pub(super) feeds_source: bool,
}

impl Target {
    pub(super) fn has(&self, content: Content) -> bool {
        self.stored.as_ref().is_ok_and(|it| it.content == content)
    }

    /// Whether the address has the value that the source gives now, as far as its store can show.
    pub(super) fn has_source_value(&self) -> bool {
        self.has(Content::Equal) || self.has(Content::Sent)
    }
}

/// The value of which a receipt has the fingerprint.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fingerprinted {
    /// The store always returns what was pushed, and the fingerprint is of the form in which it does.
    Returned,
    /// The store may not return the value, so the fingerprint is of what was sent.
    Sent,
}

/// Whether the value to push is available.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Value {
    Known,
    /// The value will be generated if an address takes it.
    Upcoming,
    /// The value was generated earlier, and only the stores have it.
    Erased,
    /// The generated value is no longer in the cluster, and has been read back from another address.
    Recovered,
}

/// What a store has at an address.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Stored {
    pub(super) content: Content,
    pub(super) marker: Marker,
}

/// How the value at an address relates to the source and to the receipt.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    Absent,
    /// The remote secret exists, but no reader gets a value from it.
    Valueless,
    /// The address has the value that the source gives now.
    Equal,
    /// The store does not show its value, and the last push has sent the one that the source gives now.
    Sent,
    /// The address still has the value of the receipt, according to the store's versions or the receipt's fingerprint.
    Unchanged,
    /// Someone else has written since the receipt.
    Changed,
    /// The receipt is for another secret of the same name.
    Recreated,
    /// The address has a value that is not known to be the source's, and nothing shows who wrote it.
    Different,
    /// The PushSecret has written to the address, but has no fingerprint that shows whether this value is still its own.
    Unproven,
    /// The store cannot show whether a value exists, or was not queried.
    Unknown,
}

/// The tag or label `managed-by=external-secrets`, which every PushSecret in every cluster writes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Marker {
    Present,
    /// The remote secret lacks the marker, so the provider will reject a write.
    Missing,
    NotRequired,
}

/// How a remote value that a write displaces is backed up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WayBack {
    /// The store keeps it as an earlier version.
    Version,
    /// The operator copies it into a Secret.
    Copy,
    /// The namespace cannot read the address through the store, so a copy may have only what it has pushed itself.
    CopyIfOwn,
}

/// A receipt for an address that the spec no longer wants.
pub(super) struct Unwanted {
    pub(super) receipt: Receipt,
    /// The ID of a store that leads to the address, and what it has there. `None` if no store does, or nothing is
    /// to be deleted.
    pub(super) stored: Result<Option<(String, Stored)>, Error>,
    /// The entries of other PushSecrets that may be for the same value.
    pub(super) wants: Vec<Want>,
    /// Something in the cluster that depends on the value.
    pub(super) user: Option<User>,
    /// Whether its source Secret or key is missing, and so may return.
    pub(super) lacks_source: bool,
    /// Whether the versions of its remote secret have to survive, because an entry has moved or a source may return.
    pub(super) keeps_history: bool,
    /// Whether the receipt can stay in the status. It must not keep the PushSecret or a store from being deleted.
    pub(super) can_wait: bool,
}

/// An address that another PushSecret wants.
#[derive(Clone)]
pub(super) struct Want {
    pub(super) owner: Arc<PushSecret>,
    pub(super) receipt: Receipt,
}

impl Want {
    /// Whether its owner is in another namespace than `object`, and only waits to replace the value. Read access is
    /// enough for that receipt, and its owner loses nothing by a deletion.
    pub(super) fn only_waits_elsewhere(&self, object: &PushSecret) -> bool {
        self.owner.meta.namespace != object.meta.namespace
            && self.receipt.ownership == Ownership::Skipped
            && !self.owner.seeds()
    }
}

/// Who still needs a value.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub(super) enum User {
    #[error("a current entry may lead to the same value")]
    Entry,
    #[error("{0} still wants it")]
    PushSecret(OtherPushSecret),
    #[error("ExternalSecret {0} reads it or writes its source")]
    ExternalSecret(String),
    #[error("it may be the source Secret")]
    Source,
    #[error("its missing source was only a copy of it")]
    Original,
    #[error("its source Secret is no longer selected, or has not been restored")]
    Deselected,
    #[error("it may be the only copy, because it was written once")]
    OnlyCopy,
}

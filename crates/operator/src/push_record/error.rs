//! Why a push or a deletion fails or waits. The messages begin with ESO's where it has one, and contain no value.

use std::fmt;
use std::sync::Arc;

use coffer_providers::contract::{Address, Cause, ProviderError};
use coffer_runtime::api::ApiError;
use coffer_template::Limit;

use super::entries::EntryError;
use super::ledger::SIZE_LIMIT;
use crate::api::object::ADOPT;

/// The most errors that one message lists. It keeps the condition readable, and small when thousands of entries
/// fail.
const LISTED_ERRORS: usize = 3;
const INCOMPLETE: &str = "so the push is incomplete and deletes nothing; correct it or remove it";

/// Why the operator holds a write or a deletion that it could perform.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(
        "{0} holds a different value from {1}; delete that one to take over, use another remote key or property, \
         or overwrite it with the annotation {ADOPT}: \"true\""
    )]
    Rival(Box<Address>, OtherPushSecret),
    #[error(
        "{0} exists and was not written by this PushSecret; to overwrite it, add the marker \
         managed-by=external-secrets to the remote secret; to keep it, use updatePolicy IfNotExists"
    )]
    Unmarked(Box<Address>),
    #[error(
        "{0} would be added to a secret not managed by external-secrets; add the marker \
         managed-by=external-secrets to that secret, or use another remote key"
    )]
    InUnmarked(Box<Address>),
    #[error(
        "{0} exists and was not written by this PushSecret, and the store does not return it for a copy; to \
         overwrite it, add the annotation {ADOPT}: \"true\"; to keep it, use updatePolicy IfNotExists"
    )]
    NoWayBack(Box<Address>),
    #[error(
        "{0} was edited since the last push, and the store does not return it for a copy; to overwrite it, change \
         the force-sync annotation, or add {ADOPT}: \"true\" to overwrite every edit"
    )]
    EditedInStore(Box<Address>),
    #[error(
        "{0} needs a generated value that is no longer in the cluster and cannot be read back; undo the edit, or \
         ask for new values with a new force-sync annotation"
    )]
    Erased(Box<Address>),
    #[error(
        "{0} cannot follow its changed source, because the random values of the template are not in the cluster; \
         wait for the interval, or ask for new values with a new force-sync annotation"
    )]
    Outdated(Box<Address>),
    #[error("the store cannot tell whether {0} exists; to write it anyway, use updatePolicy Replace")]
    MayExist(Box<Address>),
    #[error(
        "{0} exists but has no value for this entry, as when it is deleted but can be restored, is empty or is \
         not JSON; correct it, or use another remote key"
    )]
    Valueless(Box<Address>),
    #[error("the {kind} {} and {} both lead to {at} with different values; keep only one of them", names[0], names[1])]
    Collision { kind: &'static str, names: [String; 2], at: Box<Address> },
    #[error("the entry for {0} would erase {1}; use another remote key for one of them")]
    Erasure(Box<Address>, Box<Address>),
    #[error("secretStoreRefs[{0}] matches no store, {INCOMPLETE}")]
    NoStore(usize),
    #[error("dataTo[{0}] matches no key, {INCOMPLETE}")]
    NoKey(usize),
    #[error("the status has no room to record more entries (the limit is {} KiB); split this PushSecret", SIZE_LIMIT / 1024)]
    StatusFull,
}

/// The name of another PushSecret, which is not revealed across namespaces.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct OtherPushSecret(pub(crate) Option<String>);

impl OtherPushSecret {
    pub(crate) fn is_in_own_namespace(&self) -> bool {
        self.0.is_some()
    }
}

impl fmt::Display for OtherPushSecret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Some(name) => write!(formatter, "PushSecret {name}"),
            None => formatter.write_str("a PushSecret in another namespace"),
        }
    }
}

#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// An invalid spec, an unusable store, or a failed template or generator.
    #[error(transparent)]
    Resolve(#[from] coffer_resolver::Error),
    #[error(transparent)]
    Limit(#[from] Limit),
    /// The record of generated values or a backup cannot be read or written.
    #[error(transparent)]
    Internal(#[from] Arc<crate::internal::Error>),
    #[error(transparent)]
    Provider(#[from] ProviderError),
    #[error("could not {0}: {1}")]
    Api(&'static str, ApiError),
    #[error("the operator is shutting down")]
    Stopping,
    #[error("the PushSecret was edited meanwhile")]
    Edited,

    #[error("could not get source secret: {0}")]
    Source(Box<Self>),
    #[error("the Secret does not exist")]
    SourceMissing,
    #[error("the Secret is cached but was not found")]
    SourceUnsettled,
    #[error("the Secret is one that Coffer keeps for itself; copy its values to another Secret to push them")]
    SourceInternal,
    #[error(
        "it does not exist, and this object writes only once or never pushed its current spec in full, so nothing is \
         deleted; restore it, correct spec.selector, or delete the PushSecret to remove its values"
    )]
    SourceUnproven,
    #[error(transparent)]
    Entry(#[from] EntryError),

    #[error("no store matches the labelSelector in secretStoreRefs")]
    NoStore,
    #[error(
        "{0} is being deleted; under deletionPolicy None it goes and its values stay, and under Delete they are \
         deleted once secretStoreRefs no longer selects it"
    )]
    StoreDeleting(String),
    #[error("could not get secrets client for store {0}: {1}")]
    Client(String, Box<Self>),
    #[error("not tried, because the last calls to the store failed")]
    Outage,
    #[error("could not verify if secret exists in store: {0}")]
    Inspect(ProviderError),
    #[error("could not read the value: {0}")]
    Read(ProviderError),
    #[error("could not write remote ref {key} to target secretstore {store}: {cause}")]
    Write { key: String, store: String, cause: Box<Self> },
    #[error("PushSecret {0} has the same remote key, and has not reached its store yet")]
    SuccessorPending(String),
    #[error(
        "a PushSecret in another namespace may be taking over; the deletion waits for its push, for at most five \
         minutes"
    )]
    ClaimPending,
    #[error("{0}: {1}")]
    At(String, Box<Self>),

    #[error("{}", summary(.0))]
    Stores(Vec<Self>),
    #[error("set secret failed: {}", summary(.0))]
    Push(Vec<Self>),
    #[error("Failed to Delete Secrets from Provider: {}; to leave the values in the store, set spec.deletionPolicy to None", summary(.0))]
    Deletion(Vec<Self>),
}

impl Error {
    pub(crate) fn invalid(why: impl fmt::Display) -> Self {
        coffer_resolver::Error::new(coffer_resolver::ErrorKind::InvalidSpec, why.to_string()).into()
    }

    /// Whether a store has failed because its server is down for all requests.
    pub(crate) fn is_outage(&self) -> bool {
        match self {
            Self::Resolve(cause) => cause.is(Cause::Outage),
            Self::Provider(cause) | Self::Inspect(cause) | Self::Read(cause) => cause.is(Cause::Outage),
            Self::Client(_, cause) | Self::Write { cause, .. } | Self::At(_, cause) => cause.is_outage(),
            Self::Stores(all) | Self::Push(all) | Self::Deletion(all) => all.iter().any(Self::is_outage),
            _ => false,
        }
    }

    pub(crate) fn of_source(self) -> Self {
        Self::Source(Box::new(self))
    }

    /// Returns a function for `map_err` that says which `action` an API request has failed at.
    pub(crate) fn api(action: &'static str) -> impl Fn(ApiError) -> Self {
        move |error| Self::Api(action, error)
    }
}

fn summary(errors: &[Error]) -> String {
    let mut texts = Vec::from_iter(errors.iter().map(Error::to_string));
    texts.dedup();
    let more = texts.len().saturating_sub(LISTED_ERRORS);
    texts.truncate(LISTED_ERRORS);
    if 0 < more {
        texts.push(format!("and {more} more"));
    }
    texts.join("; ")
}

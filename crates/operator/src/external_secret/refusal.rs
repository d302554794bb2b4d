//! Why a target is left as it is. A message names only keys of the existing target, because a template may have
//! rendered the name of a new key from a secret value.

use coffer_resolver::login_keys::PasswordOnly;
use coffer_resolver::spec::CreationPolicy;

use super::machine::Ending;

/// The most keys that one list in a message names.
const MAX_NAMED: usize = 10;
const OVERRIDE: &str = "annotate the ExternalSecret with coffer.dev/adopt: \"true\"";

/// Why a refresh does not write or delete its target. Except for a [`Hold`], ESO rejects the same cases, and the
/// message is that of its event.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(
        "could not set controller reference on secret: Object {target} is already owned by another {kind} controller {name}"
    )]
    OwnedByForeigner { target: String, kind: String, name: String },
    #[error("secret is owned by another ExternalSecret: {0}")]
    OwnedByExternalSecret(String),
    #[error("unable to update secret {0}: secret is immutable")]
    Immutable(String),
    #[error("unable to delete {0}: creationPolicy={policy} is not Owner", policy = .1.as_str())]
    NotOwner(String, CreationPolicy),
    #[error("{0}")]
    Template(String),
    #[error(transparent)]
    Held(#[from] Hold),
}

/// A case in which ESO would write or delete the target, but Coffer waits for a person to act.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Hold {
    #[error("{rival} manages it too, and {} would be dropped or replaced. Remove the secret from there, use creationPolicy Merge or CreateOrMerge with other keys, or {OVERRIDE}", named(.keys))]
    Rival { rival: Rival, keys: Vec<String> },
    #[error("{} would be dropped, which --refuse-foreign-keys forbids. Remove those keys, or use creationPolicy Merge or CreateOrMerge", named(.0))]
    Forbidden(Vec<String>),
    #[error("{} would be replaced by a value that is generated once. To keep the values, use creationPolicy None. To replace them, remove those keys or {OVERRIDE}", named(.0))]
    ExistingValue(Vec<String>),
    #[error(
        "{0} needs a generated value that is known only in its rendered form. Undo the edit, or {OVERRIDE} to generate a new one"
    )]
    Opaque(String),
    #[error(
        "this ExternalSecret is a copy of one that generated values, and secret {0} is missing. Restore it without metadata.ownerReferences, or {OVERRIDE} to generate new values"
    )]
    AwaitsRestore(String),
    #[error("{} would be dropped or shortened, and a source gives no value that has not synced since it or the ExternalSecret was created or edited. Check the remote keys and the store, or {OVERRIDE}", named(.0))]
    UntriedSource(Vec<String>),
    #[error(
        "the store returned no values, and it has not synced since the ExternalSecret or its store was created or edited. Check the remote keys, or {OVERRIDE}"
    )]
    UntriedDeletion,
    #[error(
        "the store returned no values, and this ExternalSecret did not write the target. Check the remote keys, or delete it by hand"
    )]
    ForeignDeletion,
    #[error(
        "it would bring back the values that were undone. Correct the store, or run coffer refresh to deliver them anyway"
    )]
    Undone,
    /// The workload `first` reads a login's password but not its user name, and so do the `others`.
    #[error("{first}{}. To let it log in, {}", likewise(.others), .first.remedy())]
    PasswordOnly { first: Box<PasswordOnly>, others: Vec<String> },
    #[error(
        "a rotation could restart the Redis server, because its workload cannot be found or annotated: {0}"
    )]
    RedisRestart(String),
}

/// Who else manages a target, and would write it again.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rival {
    #[error("the Helm release {0}")]
    Helm(String),
    #[error("{kind} {name}")]
    Controller { kind: String, name: String },
    #[error("ExternalSecret {0}")]
    ExternalSecret(String),
}

impl Refusal {
    pub(super) fn ending(&self) -> Ending {
        match self {
            Self::OwnedByForeigner { .. } => Ending::OwnedByForeigner,
            Self::OwnedByExternalSecret(_) => Ending::OwnedByExternalSecret,
            Self::Immutable(_) => Ending::Immutable,
            Self::Template(_) => Ending::TemplateFailed,
            Self::NotOwner(..) | Self::Held(Hold::UntriedDeletion | Hold::ForeignDeletion) => {
                Ending::DeletionRefused
            }
            Self::Held(Hold::Rival { .. } | Hold::Forbidden(_) | Hold::ExistingValue(_)) => Ending::Guarded,
            Self::Held(Hold::UntriedSource(_)) => Ending::FetchFailed,
            Self::Held(Hold::Opaque(_) | Hold::AwaitsRestore(_) | Hold::Undone) => Ending::Held,
            Self::Held(Hold::PasswordOnly { .. } | Hold::RedisRestart(_)) => Ending::ConsumerWouldFail,
        }
    }
}

fn likewise(others: &[String]) -> String {
    if others.is_empty() { String::new() } else { format!(" (likewise: {})", named(others)) }
}

/// Joins the first [`MAX_NAMED`] of `keys` for a message, and counts the rest.
pub(crate) fn named(keys: &[String]) -> String {
    let (shown, rest) = keys.split_at(keys.len().min(MAX_NAMED));
    match rest.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

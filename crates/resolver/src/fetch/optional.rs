//! Reads the entries that `coffer.dev/optional` names, and decides whether a failure shows that one is absent.
//!
//! A secret that AWS has scheduled for deletion is absent. A missing key still fails the sync if it is an ID in
//! Bitwarden or 1Password, or a managed account in BeyondTrust.

use coffer_model::annotations::optional::{OPTIONAL, OptionalEntries};
use coffer_providers::contract::Evidence;
use coffer_providers::contract::ProviderError;
use coffer_providers::registry;

use super::EntryPath;
use super::absence::Missing;
use crate::spec::{ExternalSecret, Spec};
use crate::{Error, ErrorKind, Resolver};

/// Reads the entries of one refresh, and skips those that the annotation `coffer.dev/optional` names and their store
/// lacks.
pub(super) struct OptionalReads<'a> {
    resolver: &'a Resolver,
    owner: &'a ExternalSecret,
    spec: &'a Spec,
    entries: OptionalEntries<'a>,
    /// The entries that have been skipped so far.
    pub(super) absent: Vec<EntryPath>,
}

/// Whether a Secret can do without an entry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    Required,
    Optional,
}

impl Need {
    /// Returns what the failed read of such an entry means.
    pub(super) fn interpret(self, error: ProviderError) -> ProviderError {
        match self {
            Self::Required => error,
            Self::Optional => error.for_optional_read(),
        }
    }
}

impl<'a> OptionalReads<'a> {
    pub(super) fn new(resolver: &'a Resolver, owner: &'a ExternalSecret, spec: &'a Spec) -> Self {
        Self { resolver, owner, spec, entries: OptionalEntries::of(&owner.annotations), absent: Vec::new() }
    }

    /// Whether the Secret can do without `entry`.
    pub(super) fn need(&self, entry: EntryPath) -> Need {
        match entry.reference(self.spec) {
            Some(it) if self.entries.covers(&it.remote.key, &it.property) => Need::Optional,
            _ => Need::Required,
        }
    }

    /// Takes the `result` of reading `entry`, optional or not. Returns `None` if it is optional and its store has shown
    /// that it is absent.
    pub(super) fn accept<T>(
        &mut self,
        entry: EntryPath,
        result: Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        let error = match result {
            Err(error) if self.need(entry) == Need::Optional => error,
            result => return result.map(Some),
        };

        let lacks_property = error.absence().is_some_and(|absence| absence.missing == Missing::Property);
        let may_lack_key = !lacks_property && matches!(error.kind(), ErrorKind::Absent | ErrorKind::Read);
        if may_lack_key && let Some(limitation) = self.limitation(entry) {
            return Err(Error::caused_by(ErrorKind::Read, &limitation, error));
        }
        if error.kind() != ErrorKind::Absent {
            return Err(error);
        }
        self.absent.push(entry);
        Ok(None)
    }

    /// If the provider of `entry` cannot tell a missing key from another failure, the start of an error message that
    /// says so.
    fn limitation(&self, entry: EntryPath) -> Option<String> {
        let key = entry.store(self.spec)?.key(&self.owner.key.namespace);
        let store = self.resolver.lookup.store(&key)?;
        let (provider, _) = store.provider.as_ref().ok()?;
        let Evidence::Inconclusive(reason) = registry::absence(provider)? else { return None };
        Some(format!(
            "the read has failed, as it also does for a key in {OPTIONAL} that does not exist (the provider \
             {provider} cannot tell that a key is missing, because {reason}): "
        ))
    }
}

//! The position of an entry in a spec, and the error of an entry. The messages begin with ESO's.

use std::fmt;

use coffer_model::annotations::optional;
use coffer_model::eso::external_secret::StoreRef;
use coffer_providers::contract::{Cause, RemoteRef};

use crate::spec::{Source, Spec};
use crate::{Error, ErrorKind};

/// An entry of a spec. It is displayed as a field path, such as `spec.data[0]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryPath {
    /// An index into `spec.data`.
    Data(usize),
    /// An index into `spec.dataFrom`.
    DataFrom(usize),
}

impl EntryPath {
    /// Formats the path, followed by the remote key if the entry is in `spec.data`.
    pub fn describe(self, spec: &Spec) -> String {
        self.remote_key(spec).map_or_else(|| self.to_string(), |key| format!("{self} (key: {key})"))
    }

    /// Formats the path, followed by the remote key and the property that the entry reads.
    pub fn describe_reference(self, spec: &Spec) -> String {
        match self.reference(spec) {
            None => format!("{self}{}", self.field(spec)),
            Some(RemoteRef { remote, property }) if property.is_empty() => {
                format!("{self} (key: {})", remote.key)
            }
            Some(RemoteRef { remote, property }) => {
                format!("{self} (key: {}, property: {property})", remote.key)
            }
        }
    }

    /// Returns ESO's event message for an entry that was left out because its store does not have it.
    pub fn describe_absence(self, spec: &Spec) -> String {
        let (Self::Data(index) | Self::DataFrom(index)) = self;
        let key = self.remote_key(spec).map(|key| format!(" (key={key})")).unwrap_or_default();
        // ESO says dataFrom for both lists.
        format!("secret does not exist at provider using spec.dataFrom[{index}]{key}")
    }

    /// Whether this entry may contribute to the target's `key`.
    pub fn may_fill(self, spec: &Spec, key: &str) -> bool {
        let Self::Data(index) = self else { return true };
        spec.target.template.is_some() || spec.data.get(index).is_some_and(|it| *it.secret_key == *key)
    }

    /// Returns the item by which the annotation `coffer.dev/optional` would name this entry.
    pub fn optional_item(self, spec: &Spec) -> String {
        self.reference(spec)
            .map_or_else(|| self.to_string(), |it| optional::item(&it.remote.key, &it.property))
    }

    /// Returns the store that the entry reads: its own, or else the ExternalSecret's.
    pub(super) fn store(self, spec: &Spec) -> Option<&StoreRef> {
        let own = match self {
            Self::Data(index) => spec.data.get(index)?.store.as_deref(),
            Self::DataFrom(index) => spec.data_from.get(index)?.store.as_ref(),
        };
        own.or(spec.store.as_ref())
    }

    pub(super) fn reference(self, spec: &Spec) -> Option<&RemoteRef> {
        match self {
            Self::Data(index) => Some(&spec.data.get(index)?.remote),
            Self::DataFrom(index) => match &spec.data_from.get(index)?.source {
                Source::Extract(reference) => Some(reference),
                _ => None,
            },
        }
    }

    fn remote_key(self, spec: &Spec) -> Option<&str> {
        let Self::Data(index) = self else { return None };
        Some(&spec.data.get(index)?.remote.remote.key)
    }

    fn field(self, spec: &Spec) -> &'static str {
        let Self::DataFrom(index) = self else { return "" };
        match spec.data_from.get(index).map(|entry| &entry.source) {
            Some(Source::Find(_)) => ".find",
            Some(Source::Generator(_)) => ".sourceRef.generatorRef",
            _ => ".extract",
        }
    }
}

impl fmt::Display for EntryPath {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Data(index) => write!(formatter, "spec.data[{index}]"),
            Self::DataFrom(index) => write!(formatter, "spec.dataFrom[{index}]"),
        }
    }
}

/// Why the data of an ExternalSecret could not be fetched.
#[derive(Debug, Clone)]
pub struct FetchError {
    /// The entry that failed.
    pub entry: EntryPath,
    /// All entries that were found to be absent, not only the first.
    pub absent: Vec<EntryPath>,
    subject: String,
    cause: Error,
}

impl FetchError {
    pub(super) fn new(spec: &Spec, entry: EntryPath, cause: Error, absent: Vec<EntryPath>) -> Self {
        Self { entry, absent, subject: entry.describe(spec) + entry.field(spec), cause }
    }

    /// Returns the category of the failure.
    pub fn kind(&self) -> ErrorKind {
        self.cause.kind()
    }

    /// Whether the entry has failed only because its server is down for all requests.
    pub fn is_outage(&self) -> bool {
        self.cause.is(Cause::Outage)
    }

    /// Describes the entry and the cause of its failure, without ESO's wording around them.
    pub fn explain(&self, spec: &Spec) -> String {
        match self.cause.absence() {
            Some(absence) => format!("{}: {absence}", self.entry),
            None => format!("{}: {}", self.entry.describe_reference(spec), self.cause),
        }
    }
}

impl fmt::Display for FetchError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "error processing {}, err: {}", self.subject, self.cause)?;
        match self.cause.absence() {
            Some(absence) => write!(formatter, ": {absence}"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for FetchError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.cause)
    }
}

impl From<FetchError> for Error {
    fn from(error: FetchError) -> Self {
        Self::caused_by(error.kind(), "", error)
    }
}

//! Which fields of a `remoteRef` and of a `find` a store applies. Pure.
//!
//! No field is ever ignored, because that would deliver another value, or more secrets, than the manifest asks for.
//! The reads, `coffer check -f` and the table in the manual all follow this one declaration.

use super::{Find, ProviderError, RemoteKey, RemoteRef};

/// How one kind of store treats each field that selects a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Selectors {
    /// The setting that selects this kind of store, or "" if its provider has only one.
    pub variant: &'static str,
    /// `version`. A store without versions still accepts `latest`, which is what it returns.
    pub version: Support,
    /// `metadataPolicy: Fetch`.
    pub metadata: Support,
    /// The `property` of an entry in `data`.
    pub property: PropertySupport,
    /// The `property` of `dataFrom.extract`.
    pub extract_property: PropertySupport,
    /// `find.name`, which every store that can search applies.
    pub name: Support,
    /// `find.path`.
    pub path: Support,
    /// `find.tags`.
    pub tags: Support,
}

/// Whether a store applies a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Support {
    /// Its client applies the field.
    Applied,
    /// Its client applies the field within the limit that this note for the manual states.
    Limited(&'static str),
    /// A read with the field fails, before any request.
    Rejected,
}

/// Who applies a `property`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PropertySupport {
    /// The store's client does, by its own rules.
    Applied,
    /// The client never sees it. In `data`, it is a path into the JSON value that the client returns. In `extract`,
    /// it selects the same value as in `data`.
    Shared,
    /// A read with a property fails, before any request.
    Rejected,
}

/// A manifest sets a field that its store cannot apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this store cannot apply {field}")]
pub struct UnsupportedField {
    /// The field's name in its `remoteRef`, `extract` or `find`. It is `find` if the store cannot search at all.
    pub field: &'static str,
    /// What the manifest's author can do.
    pub remedy: &'static str,
}

impl From<UnsupportedField> for ProviderError {
    fn from(unsupported: UnsupportedField) -> Self {
        Self::config(format!("{unsupported}; {}", unsupported.remedy))
    }
}

impl Selectors {
    /// A store whose client reads the current value of a key, and applies no other field.
    pub const KEY_ONLY: Self = Self {
        variant: "",
        version: Support::Rejected,
        metadata: Support::Rejected,
        property: PropertySupport::Shared,
        extract_property: PropertySupport::Shared,
        name: Support::Rejected,
        path: Support::Rejected,
        tags: Support::Rejected,
    };

    /// A store whose client applies every field.
    pub const ALL: Self = Self {
        variant: "",
        version: Support::Applied,
        metadata: Support::Applied,
        property: PropertySupport::Applied,
        extract_property: PropertySupport::Applied,
        name: Support::Applied,
        path: Support::Applied,
        tags: Support::Applied,
    };

    /// Checks the `remoteRef` of an entry in `data`.
    pub fn check_value(&self, reference: &RemoteRef) -> Result<(), UnsupportedField> {
        self.check_key(&reference.remote).and(check_property(self.property, reference))
    }

    /// Checks a `dataFrom.extract`.
    pub fn check_extract(&self, reference: &RemoteRef) -> Result<(), UnsupportedField> {
        self.check_key(&reference.remote).and(check_property(self.extract_property, reference))
    }

    /// Checks a `dataFrom.find`.
    pub fn check_find(&self, find: &Find) -> Result<(), UnsupportedField> {
        self.name.require(true, "find", "name each secret in data or in extract")?;
        let has_path = find.path.as_ref().is_some_and(|path| !path.is_empty());
        self.path.require(has_path, "path", "remove it, and select the secrets with find.name")?;
        self.tags.require(!find.tags.is_empty(), "tags", "remove them, and select the secrets with find.name")
    }

    pub(super) fn check_key(&self, remote: &RemoteKey) -> Result<(), UnsupportedField> {
        self.version.require(!remote.is_latest(), "version", "remove it to read the current value")?;
        self.metadata.require(remote.metadata, "metadataPolicy", "remove it to read the secret's value")
    }
}

impl Support {
    fn require(
        self,
        is_set: bool,
        field: &'static str,
        remedy: &'static str,
    ) -> Result<(), UnsupportedField> {
        if is_set && self == Self::Rejected { Err(UnsupportedField { field, remedy }) } else { Ok(()) }
    }
}

fn check_property(support: PropertySupport, reference: &RemoteRef) -> Result<(), UnsupportedField> {
    if support == PropertySupport::Rejected && !reference.property.is_empty() {
        return Err(UnsupportedField { field: "property", remedy: "remove it, and name the value in key" });
    }
    Ok(())
}

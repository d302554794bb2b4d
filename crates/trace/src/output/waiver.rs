//! The acknowledgement that a finding suggests.

use coffer_inventory::text;
use coffer_model::ObjectRef;

/// The kind under which a list that has failed is acknowledged.
pub(crate) const LIST: &str = "List";
/// The name that stands for all forbidden lists.
pub(crate) const FORBIDDEN: &str = "forbidden";
const FLAG: &str = "--acknowledge";

/// What a person can acknowledge so that a wait passes a finding.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Waiver {
    /// The argument of `--acknowledge`: `[NAMESPACE:]KIND/NAME`, quoted for a shell.
    pub name: String,
    /// What that name stands for.
    pub subject: Waived,
}

/// The subject of a [`Waiver`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Waived {
    /// An object or a key that may have an old value.
    Holder,
    /// One list that has failed or is forbidden.
    List,
    /// All lists that the caller may not read.
    ForbiddenLists,
}

impl Waiver {
    pub(crate) fn of_holder(name: &str) -> Self {
        Self { name: text::quote(name), subject: Waived::Holder }
    }

    pub(crate) fn of_list(resource: &str) -> Self {
        let subject = if resource == FORBIDDEN { Waived::ForbiddenLists } else { Waived::List };
        Self { name: text::quote(&ObjectRef::new(LIST, "", resource).to_string()), subject }
    }

    /// Returns the flag of `coffer trace` that gives this acknowledgement.
    pub(crate) fn flag(&self) -> String {
        format!("{FLAG} {}", self.name)
    }

    /// Parses the result of [`Self::flag`], for a report that has only its strings.
    pub(crate) fn from_flag(flag: &str) -> Option<Self> {
        let name = flag.strip_prefix(FLAG)?.strip_prefix(' ')?;
        let list = name.trim_matches('\'').strip_prefix(LIST).and_then(|it| it.strip_prefix('/'));
        Some(list.map_or_else(|| Self { name: name.to_owned(), subject: Waived::Holder }, Self::of_list))
    }
}

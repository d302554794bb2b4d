//! The acknowledgement that a finding suggests.

use coffer_model::ObjectRef;
use coffer_types::terminal;

/// The kind in `--acknowledge List/RESOURCE`, by which a person accepts that a resource could not be listed.
pub(crate) const LIST: &str = "List";
/// The name in `--acknowledge List/forbidden`, which stands for all resources that the caller may not list.
pub(crate) const FORBIDDEN: &str = "forbidden";
const FLAG: &str = "--acknowledge";

/// What a person can give to `--acknowledge` so that a finding no longer blocks `coffer trace --wait`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Waiver {
    /// The argument of `--acknowledge`: `[NAMESPACE:]KIND/NAME`, quoted for a shell.
    pub name: String,
    /// What that name stands for.
    pub subject: Waived,
}

/// What a person accepts with `--acknowledge`, although trace could not check it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Waived {
    /// An object or a key that may have an old value.
    Holder,
    /// One resource whose list request has failed or is forbidden.
    List,
    /// All resources that the caller may not list.
    ForbiddenLists,
}

impl Waiver {
    pub(crate) fn of_holder(name: &str) -> Self {
        Self { name: terminal::quote(name), subject: Waived::Holder }
    }

    pub(crate) fn of_list(resource: &str) -> Self {
        let subject = if resource == FORBIDDEN { Waived::ForbiddenLists } else { Waived::List };
        Self { name: terminal::quote(&ObjectRef::new(LIST, "", resource).to_string()), subject }
    }

    /// Returns the flag of `coffer trace` that gives this acknowledgement.
    pub(crate) fn flag(&self) -> String {
        format!("{FLAG} {}", self.name)
    }
}

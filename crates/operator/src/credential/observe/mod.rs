//! Gathers the facts for the plan: what destinations have, who else holds a credential, and what its server says.

pub(crate) mod deleted;
pub(crate) mod hand_made;
pub(crate) mod identity;
pub(crate) mod login;
pub(crate) mod pushed;
pub(crate) mod readers;
pub(crate) mod search;
pub(crate) mod sessions;
pub(crate) mod survey;
pub(crate) mod target;

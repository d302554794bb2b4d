//! What `coffer rotate` puts into its requests. The command reads the objects, and these types interpret them.

pub use super::ledger::leftovers::SurveyedLeftover;
pub use super::plan::request;
pub use super::plan::scope::{NotRestorable, NotRevocable, Scope};

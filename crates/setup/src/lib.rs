//! Works out the manifests that rotate the logins and access keys in existing Secrets. It changes nothing.
//!
//! `snapshot` reads the cluster, `places` joins the Secrets that have one credential, and `proof` tries its password at
//! a named server. For each Secret, `login` or `access_key` works out the present credential, `method` chooses who
//! changes the server, `templates` and `proposal` build the manifests, and `findings` checks the workloads against
//! them. `plan` does that for all places of a credential. `advice` says what a person has to do for one credential, and
//! `folder` has the files for many.

#![expect(missing_docs, reason = "the names of its plain fields and variants say what they are")]

mod access_key;
mod administrator;
mod advice;
mod application;
mod choices;
mod copies;
mod engine;
mod findings;
mod folder;
mod generator;
mod login;
mod method;
mod names;
mod owner;
mod places;
mod plan;
mod pooler;
mod proof;
mod proposal;
mod questions;
mod redis;
mod scope;
mod server;
mod snapshot;
mod statements;
mod templates;
#[cfg(test)]
mod tests;
mod workload;

pub use self::advice::{Advice, Surroundings, ignoring_arguments};
pub use self::application::Application;
pub use self::choices::{Choices, TlsMode};
pub use self::engine::Engine;
pub use self::findings::Findings;
pub use self::folder::{Content, Folder};
pub use self::places::{AllPlaces, Places};
pub use self::plan::{Part, Plan, Planner};
pub use self::proof::prove;
pub use self::proposal::Proposal;
pub use self::scope::{NamedServer, Scope};
pub use self::server::restart_warning;
pub use self::snapshot::Snapshot;
pub use self::statements::ending_statement;

//! Works out the manifests that rotate the login or the access key in an existing Secret. It changes nothing.
//!
//! `application` reads the cluster, and `owner` says who writes the Secret. From that, `login` or `access_key` works
//! out the present credential, `method` chooses who changes the server, `templates` and `proposal` build the manifests,
//! `findings` checks the workloads against them, and `advice` says what a person has to do.

#![expect(missing_docs, reason = "the names of its plain fields and variants say what they are")]

mod access_key;
mod advice;
mod application;
mod choices;
mod engine;
mod findings;
mod generator;
mod login;
mod method;
mod names;
mod owner;
mod proposal;
mod questions;
mod server;
mod statements;
mod templates;
#[cfg(test)]
mod tests;

pub use self::advice::{Advice, Surroundings, ignoring_arguments};
pub use self::application::{Application, ReadError};
pub use self::choices::{Choices, TlsMode};
pub use self::engine::Engine;
pub use self::findings::Findings;
pub use self::proposal::Proposal;
pub use self::server::restart_warning;
pub use self::statements::ending_statement;

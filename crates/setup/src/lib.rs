//! Works out the manifests that give an existing Secret a rotating database login. It changes nothing.
//!
//! `application` reads the cluster. From that, `login` works out the present login, `templates` and `proposal` build
//! the manifests, `findings` checks the workloads against them, and `advice` says what a person has to do.

#![expect(missing_docs, reason = "the names of its plain fields and variants say what they are")]

mod advice;
mod application;
mod choices;
mod connection;
mod findings;
mod login;
mod names;
mod proposal;
mod templates;
#[cfg(test)]
mod tests;

pub use self::advice::{Advice, Surroundings, ending_statement, ignoring_arguments};
pub use self::application::{Application, ReadError};
pub use self::choices::{Choices, Engine, TlsMode};
pub use self::findings::Findings;
pub use self::proposal::Proposal;

//! Go templates with the functions of sprig and External Secrets.
//!
//! [`Engine::render`] parses and executes a template within fixed [`limits`]. Renders can share them through a [`Meter`].
//! Strings are bytes, as in Go, so binary secrets pass through unchanged.
//! Templates cannot read files, the environment or the network, and errors never contain data values.

mod context;
mod engine;
mod error;
mod execute;
mod format;
mod functions;
pub mod limits;
mod meter;
mod regexp;
mod syntax;
mod text;
mod time;
mod value;
pub mod yaml;

pub use engine::{Data, Engine, MissingKey};
pub use error::Error;
pub use functions::function_names;
pub use meter::{Limit, Meter};
pub use regexp::Regexp;

//! Go templates with the functions of sprig and External Secrets.
//!
//! [`Engine::render`] parses and executes a template within fixed [`limits`]. Renders can share them through a [`Meter`].
//! Strings are bytes, as in Go, so binary secrets pass through unchanged.
//! Templates cannot read files, the environment or the network, and errors never contain data values.
//!
//! This example renders a password into a URL, with the caller's clock and source of randomness.
//!
//! ```
//! # use std::{sync::Arc, time::Duration};
//! # use coffer_types::random::{Random, RandomError};
//! # use coffer_types::time::{Clock, Sleep, Timestamp};
//! # struct Fixed;
//! # impl Clock for Fixed {
//! #     fn now(&self) -> Timestamp { Timestamp::UNIX_EPOCH }
//! #     fn monotonic(&self) -> Duration { Duration::ZERO }
//! #     fn sleep(&self, _: Duration) -> Sleep { Box::pin(std::future::pending()) }
//! # }
//! # impl Random for Fixed {
//! #     fn fill(&self, _: &mut [u8]) -> Result<(), RandomError> { Err(RandomError) }
//! # }
//! # let (clock, random) = (Arc::new(Fixed), Arc::new(Fixed));
//! use coffer_template::{Data, Engine};
//!
//! let data = [("password".to_owned(), b"p@ss".to_vec().into())].into();
//! let source = b"postgres://shop:{{ .password | urlquery }}@db";
//! let url = Engine::new(clock, random).render("url", source, Data::Flat(&data))?;
//!
//! assert_eq!(url.expose(), b"postgres://shop:p%40ss@db");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod context;
mod draws;
mod engine;
mod error;
mod execute;
mod format;
mod functions;
pub mod limits;
mod meter;
mod numbers;
mod regexp;
mod syntax;
mod text;
mod time;
mod value;
pub mod yaml;

pub use draws::Draws;
pub use engine::{Data, Engine, MissingKey};
pub use error::Error;
pub use functions::function_names;
pub use meter::{Limit, Meter};
pub use regexp::Regexp;

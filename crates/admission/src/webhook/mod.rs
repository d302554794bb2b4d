//! The transport for calls to admission and conversion webhooks: addresses, trusted CAs and the HTTP client.
//!
//! The client follows no redirects, and limits the size and duration of a response. Neither a request body nor
//! a response body ever appears in an error or in the log.

mod client;
mod pieces;
mod service;
mod target;
mod version;

pub use self::client::{CallError, WebhookClient};
pub use self::pieces::Pieces;
pub use self::service::{Resolve, Services};
pub use self::target::Target;
pub use self::version::ReviewVersion;

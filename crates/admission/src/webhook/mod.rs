//! Webhooks that the server calls: where they are, whom to trust, and one POST.
//!
//! Redirects are not followed, an answer has a largest size and a latest time, and neither what is
//! sent nor what is answered is part of an error or of the log.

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

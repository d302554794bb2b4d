//! The read-only console of `coffer ui`: embedded pages, and the reports that they display.
//!
//! The binary supplies the [`Reports`], with their verdicts. `guard` admits requests, `routes` dispatches them,
//! `cache` limits how often the cluster is read, and `connection` notices its outages. `page` selects the overview's
//! rows, and `view` gives each part of a report its colour and label.
//! Nothing here computes a verdict, sees a Secret's value or writes to a cluster.
//!
//! ```
//! use coffer_keys::Health;
//! use coffer_ui::{Assessment, Tone};
//!
//! // An implementation of `Reports::audit` returns a report with its verdict. Unknown is not shown as success.
//! let assessment = Assessment::of_audit(serde_json::json!({}), Health::Unknown, false);
//! assert_eq!(assessment.badge.tone, Tone::Unknown);
//! ```

mod assets;
mod cache;
mod connection;
mod guard;
mod page;
mod reports;
mod routes;
mod view;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use coffer_types::random::Random;
use coffer_types::time::Clock;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

pub use reports::{Assessment, Cause, Reports, Session, Site, Unavailable, Warning};
pub use view::{Badge, Tone};

/// The settings of a [`Console`].
pub struct Settings {
    /// The source of all data.
    pub reports: Arc<dyn Reports>,
    /// The description of the cluster and of the command's flags.
    pub session: Session,
    /// The shortest pause between two reads of one report.
    pub refresh: Duration,
    /// The clock that measures the pauses between reads.
    pub clock: Arc<dyn Clock>,
}

/// A console that is ready to serve.
pub struct Console {
    listener: TcpListener,
    guard: guard::Guard,
    settings: Settings,
}

impl Console {
    /// Creates a console on `listener`, with a new random token.
    ///
    /// # Errors
    /// If `listener` is not on a loopback address, or there is no randomness.
    pub fn new(listener: TcpListener, settings: Settings, random: &dyn Random) -> io::Result<Self> {
        Ok(Self { guard: guard::Guard::new(listener.local_addr()?, random)?, listener, settings })
    }

    /// The URL of a page, such as `/` or `/secrets/default/db`, with the token. Browsers do not send the
    /// fragment, so the token reaches no proxy or log.
    pub fn link(&self, page: &str) -> String {
        self.guard.link(page)
    }

    /// Serves requests until `stop` is cancelled.
    pub async fn serve(self, stop: CancellationToken) {
        let routes = routes::Routes::new(self.guard, self.settings, stop.clone());
        coffer_runtime::serve::serve(self.listener, None, Arc::new(routes), stop).await;
    }
}

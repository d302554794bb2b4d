//! Posts the steps of automatic restarts to a webhook.
//!
//! The URL is a credential, so a failure is described only by its kind or status. Restarts never wait for the
//! receiver: what does not fit into the queue is dropped and counted.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use coffer_http::{Network as _, SystemNetwork, Transport};
use coffer_restart::automatic::{Listener, Notice};
use coffer_runtime::metrics::{Family, Registry};
use coffer_types::terminal::printable;
use coffer_types::time::Clock;
use http::{Request, Uri};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::flags::AlertFormat;
use crate::exit::Failure;
use crate::{config_files, environment};

/// How many alerts can wait for the receiver.
const QUEUE_CAPACITY: usize = 256;
/// The time limit of one attempt to deliver an alert.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The pause before each retry of a delivery.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(5)];
/// How long the alerts that are still queued may take at a shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of characters at which a chat message is cut. Google Chat accepts about 4,000.
const MAX_TEXT: usize = 1000;

pub(super) struct Webhook {
    url_file: PathBuf,
    format: AlertFormat,
    transport: Arc<dyn Transport>,
    clock: Arc<dyn Clock>,
}

/// Why an attempt to deliver an alert failed. If `is_final`, a retry would fail too.
struct Undelivered {
    why: String,
    is_final: bool,
}

impl Webhook {
    pub(super) fn new(
        url_file: PathBuf,
        format: AlertFormat,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, Failure> {
        read_url(&url_file)
            .map_err(|why| Failure::usage(why).next("name a file that contains only the URL"))?;
        let options = coffer_http::Options { timeout: TIMEOUT, ..coffer_http::Options::default() };
        let network = SystemNetwork::new(environment::proxies(), clock.clone());
        Ok(Self { url_file, format, transport: network.transport(options).map_err(Failure::problem)?, clock })
    }

    /// Creates the queue of alerts. Returns the listener that fills it, and the sender that delivers them.
    pub(super) fn channel(self: Arc<Self>, registry: &Registry) -> (Listener, Sender) {
        let help = "Alerts of automatic restarts that were sent, failed, or were dropped from a full queue.";
        let total = registry.counter("coffer_restart_alerts_total", help, &["result"]);
        ["sent", "failed", "dropped"].iter().for_each(|result| total.add(&[result], 0.0));

        let (queue, bodies) = mpsc::channel(QUEUE_CAPACITY);
        let format = self.format;
        let dropped = total.clone();
        let listener = move |notice: &Notice| {
            if queue.try_send(body(notice, format).to_string()).is_err() {
                dropped.increment(&["dropped"]);
            }
        };
        (Arc::new(listener), Sender { webhook: self, bodies, total })
    }

    async fn deliver(&self, body: &str) -> Result<(), Undelivered> {
        for pause in RETRY_PAUSES {
            match self.attempt(body).await {
                Err(Undelivered { is_final: false, .. }) => self.clock.sleep(pause).await,
                result => return result,
            }
        }
        self.attempt(body).await
    }

    async fn attempt(&self, body: &str) -> Result<(), Undelivered> {
        let retryable = |why: String| Undelivered { why, is_final: false };
        let file = self.url_file.clone();
        let url = tokio::task::spawn_blocking(move || read_url(&file)).await;
        let url = url.map_err(|error| retryable(error.to_string()))?.map_err(retryable)?;
        let request = Request::post(url).header(http::header::CONTENT_TYPE, "application/json");
        let request = request.body(body.into()).map_err(|error| retryable(error.to_string()))?;

        let response = self.transport.exchange(request).await;
        match response.map_err(|error| retryable(format!("the request failed: {:?}", error.kind())))?.status {
            200..300 => Ok(()),
            status => Err(Undelivered {
                why: format!("the receiver responded with status {status}"),
                is_final: !matches!(status, 408 | 429 | 500..),
            }),
        }
    }
}

pub(super) struct Sender {
    webhook: Arc<Webhook>,
    bodies: mpsc::Receiver<String>,
    total: Arc<Family>,
}

impl Sender {
    /// Sends the alerts in their order until `controller`, which owns the listener, has ended.
    pub(super) async fn run_alongside(mut self, controller: impl Future<Output = ()>) {
        let send = async {
            while let Some(body) = self.bodies.recv().await {
                let result = self.webhook.deliver(&body).await;
                self.total.increment(&[if result.is_ok() { "sent" } else { "failed" }]);
                if let Err(Undelivered { why, .. }) = result {
                    tracing::warn!(error = why, "cannot deliver an alert about a restart");
                }
            }
        };
        let control = async {
            controller.await;
            self.webhook.clock.sleep(DRAIN_TIMEOUT).await;
        };
        tokio::select! {
            () = send => {}
            () = control => {}
        }
    }
}

/// Reads the webhook's URL from `file`. The error does not name the file, because a common mistake is to pass the URL
/// itself, which is a credential.
fn read_url(file: &Path) -> Result<Uri, String> {
    let bytes = config_files::read(file).map_err(|error| format!("--restart-alert-url-file: {error}"))?;
    let text = str::from_utf8(&bytes).ok().map(str::trim).filter(|it| coffer_http::request_url(it).is_ok());
    let url = text.and_then(|text| text.parse().ok());
    url.ok_or_else(|| "--restart-alert-url-file: the content is not one http or https URL".to_owned())
}

fn body(notice: &Notice, format: AlertFormat) -> Value {
    let Notice { reason, namespace, workload, message, .. } = notice;
    match format {
        AlertFormat::Json => json!(notice),
        AlertFormat::Chat => {
            json!({"text": without_markup(&format!("{reason:?}: {workload} in namespace {namespace}: {message}"))})
        }
    }
}

/// Converts `text` to one line in which no chat service finds a mention, a link or markup. The services have no escape
/// in common, so each character that could start one is replaced with a similar-looking one.
fn without_markup(text: &str) -> String {
    let text = Vec::from_iter(printable(text).chars().take(MAX_TEXT));
    let similar = |(at, character): (usize, &char)| {
        let joins = text.get(at + 1).is_some_and(|next| !next.is_whitespace());
        match character {
            '<' => '‹',
            '>' => '›',
            '[' => '(',
            ']' => ')',
            '`' => '\'',
            '@' => '＠',
            '&' => '＆',
            '*' => '∗',
            // A bare host name or URL becomes a link too.
            '.' if joins => '․',
            ':' if joins => '꞉',
            other => *other,
        }
    };
    text.iter().enumerate().map(similar).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chat_text_neither_mentions_nor_links() {
        for (text, expected) in [
            ("Restarted: Deployment/web. Done.", "Restarted: Deployment/web. Done."),
            ("<!channel> <users/all> <at>ann</at> @here", "‹!channel› ‹users/all› ‹at›ann‹/at› ＠here"),
            ("[a](https://example.com) &lt;", "(a)(https꞉//example․com) ＆lt;"),
            ("`a`\n*b*\u{202e}", "'a' ∗b∗ "),
            (&"a".repeat(MAX_TEXT + 1), &"a".repeat(MAX_TEXT)),
        ] {
            assert_eq!(without_markup(text), expected);
        }
    }
}

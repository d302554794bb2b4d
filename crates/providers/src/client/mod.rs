//! The HTTP client of all providers: retries, call metrics and errors without secrets.

mod advice;
#[cfg(any(
    feature = "cloudrusm",
    feature = "nebiusmysterybox",
    feature = "yandexcertificatemanager",
    feature = "yandexlockbox"
))]
pub(crate) mod grpc;
mod outage;
mod pause;
mod rejections;
mod request;
mod response;
mod retry;

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub use advice::{HANDSHAKE_ADVICE, ignored_variables};
use coffer_http::{Answer, ErrorKind, Options, Tls, Transport, TransportError};
use coffer_template::Limit;
pub use http::Method;
use outage::{Outage, Probe, Symptom};
pub use pause::Pauses;
pub(crate) use rejections::Rejections;
pub use request::Request;
use request::{Redirect, Repeat};
pub use response::Response;
pub(crate) use retry::MAX_TIMEOUT;

use crate::budget::Budget;
use crate::contract::{Ambient, Author, Environment, ProviderError, Result, Services, config};

/// The most pages that one listing may have. It stops a server whose page tokens never end.
pub(crate) const PAGE_LIMIT: usize = 10_000;
/// How much larger than its request the response to a write is expected to be at most, for reserving its memory in
/// advance. Many servers return what was written.
const ECHO_MARGIN: usize = 16 << 10;

/// Whether a store's HTTP clients have had a 401 or 403, or a TLS failure. A new login may fix either.
#[derive(Default)]
pub(crate) struct Failures {
    pub(crate) denied: AtomicBool,
    pub(crate) tls: AtomicBool,
}

/// Sends a provider's requests. Create one with [`crate::contract::ProviderContext::http`].
#[derive(Clone)]
pub struct HttpClient {
    provider: &'static str,
    transport: Arc<dyn Transport>,
    context: Services,
    environment: Arc<dyn Environment>,
    pauses: Pauses,
    failures: Arc<Failures>,
    author: Author,
    certificate_advice: Option<String>,
    is_success: fn(&Answer) -> bool,
    is_transient: fn(&Answer) -> bool,
    is_unexecuted: fn(&Answer) -> bool,
    is_throttled: fn(&Answer) -> bool,
    explain_outage: fn(&Answer) -> Option<&'static str>,
}

impl HttpClient {
    pub(crate) fn new(
        provider: &'static str,
        mut options: Options,
        context: Services,
        ambient: &Ambient,
        pauses: Pauses,
        failures: Arc<Failures>,
    ) -> Result<Self> {
        options.timeout = options.timeout.min(MAX_TIMEOUT);
        Ok(Self {
            provider,
            transport: ambient.network.transport(options).map_err(|error| config(error.to_string()))?,
            context,
            environment: ambient.environment.clone(),
            pauses,
            failures,
            author: Author::default(),
            certificate_advice: None,
            is_success: |answer| answer.status < 300,
            is_transient: |_| false,
            is_unexecuted: |_| false,
            is_throttled: |_| false,
            explain_outage: |_| None,
        })
    }

    /// Also retries the responses that `is_transient` accepts, in addition to 429 and 5xx.
    #[must_use]
    pub(crate) fn retry_when(self, is_transient: fn(&Answer) -> bool) -> Self {
        Self { is_transient, ..self }
    }

    /// Sets the test for the responses, in addition to 429, which prove that the server did not execute the request.
    /// Even a write is retried after those.
    #[must_use]
    pub(crate) fn unexecuted_when(self, is_unexecuted: fn(&Answer) -> bool) -> Self {
        Self { is_unexecuted, ..self }
    }

    /// Sets the test for the responses that mean the same as 429.
    #[must_use]
    pub(crate) fn throttled_when(self, is_throttled: fn(&Answer) -> bool) -> Self {
        Self { is_throttled, ..self }
    }

    /// Sets the function that recognizes and describes a response which the server sends to every request, such as that
    /// of a sealed Vault.
    #[must_use]
    pub(crate) fn down_when(self, explain_outage: fn(&Answer) -> Option<&'static str>) -> Self {
        Self { explain_outage, ..self }
    }

    /// Ends the error for a rejected server certificate with `advice`.
    #[must_use]
    pub(crate) fn with_certificate_advice(self, advice: Option<String>) -> Self {
        Self { certificate_advice: advice, ..self }
    }

    /// Sets who wrote the store's spec, which decides the advice in the error for a forbidden local address.
    #[must_use]
    pub(crate) fn for_author(self, author: Author) -> Self {
        Self { author, ..self }
    }

    /// Sends `request` and returns the last response, whatever its status. A request that may have been executed is
    /// retried only if it is idempotent. `call` labels the call metric. With all retries, this takes at most ten
    /// minutes. If the server is down, the result is the same error for all requests, of which only a few are sent.
    ///
    /// The request and its response count against the reconcile's limits on memory and traffic, its [`Budget`].
    pub async fn send(&self, call: &'static str, request: Request) -> Result<Response> {
        // No retry or redirect starts after `last_start`.
        let last_start = self.context.clock.monotonic().saturating_add(retry::START_WINDOW);
        let budget = Budget::current();
        let is_idempotent = matches!(request.repeat, Repeat::Always);
        // A request that is not idempotent cannot be repeated if its response finds no memory, so that is reserved
        // before it is sent.
        if !is_idempotent && budget.hold(request.body.len() + ECHO_MARGIN).is_err() {
            Box::pin(budget.wait_for_room()).await?;
        }

        let mut attempt = 0;
        loop {
            let mut built = request.build()?;
            built.extensions_mut().insert(budget.start_request()?);
            // If the server is down, wait for a probe. If it has throttled this store lately, wait for a turn among the
            // store's requests.
            let server = self.pauses.of(server(built.uri()), self.context.clock.monotonic());
            let identity = (built.method().clone(), built.uri().clone());
            let digest =
                || BuildHasherDefault::<DefaultHasher>::new().hash_one((&identity, request.body.expose()));
            let probe = match attempt {
                0 => Box::pin(server.outage.admit(digest, &*self.context.clock)).await?,
                _ => Probe::default(),
            };
            let turn = server.turn(&self.context, last_start).await;
            let turn =
                turn.map_err(|why| ProviderError::retryable(format!("{}: {why}", request.describe())))?;
            let result = self.round_trip(&request, built, last_start).await;

            // Reserve memory for the response. If there is none yet, an idempotent request waits and starts over.
            let room = match &result {
                Ok(answer) => budget.receive(answer.body.expose()),
                Err(error) if error.kind() == ErrorKind::TooLarge && budget.lacks_room() => Err(Limit::Wait),
                Err(_) => Ok(0),
            };
            let room = match room {
                Ok(room) => room,
                Err(Limit::Wait) if is_idempotent => {
                    drop(result);
                    Box::pin(budget.wait_for_room()).await?;
                    continue;
                }
                Err(limit) => return Err(dropped(&request, limit)),
            };

            self.record_result(call, &result);

            // Classify the result. `unexecuted` means that the server certainly did not act on the request, and
            // `transient` that another attempt may succeed.
            let throttled =
                result.as_ref().is_ok_and(|answer| answer.status == 429 || (self.is_throttled)(answer));
            let (unexecuted, transient) = match &result {
                Ok(answer) => (
                    throttled || (self.is_unexecuted)(answer),
                    matches!(answer.status, 500 | 502..=599) || (self.is_transient)(answer),
                ),
                Err(error) if error.kind() == ErrorKind::LocalAddress => (false, false),
                Err(error) => (error.is_unsent(), retry::is_transient(error.kind())),
            };

            // Adjust the pace of all requests to this server. GitHub sends `Retry-After` with 403, so the header
            // counts on every failure.
            let failed =
                result.as_ref().ok().filter(|answer| unexecuted || transient || 400 <= answer.status);
            let requested = failed.and_then(|answer| retry::retry_after(answer, self.context.clock.now()));
            let now = self.context.clock.monotonic();
            let pause = requested.unwrap_or_default();
            if throttled || requested.is_some() {
                server.slow_down(turn, now, pause);
            } else if result.is_ok() && !transient {
                server.record_served(now);
            }

            let is_paced = throttled || requested.is_some();
            let outage = self.note_health(&server.outage, (probe, digest), &result, is_paced);

            // Retry after a delay if the request may be repeated and there is time. In an outage, that takes the store's
            // own setting. Otherwise return the result, with the memory (`room`) that is reserved for it.
            let repeatable = match request.repeat {
                Repeat::Never => false,
                _ if outage.is_some() && self.context.retry.is_none_or(|it| it.max_retries.is_none()) => {
                    false
                }
                Repeat::IfUnexecuted => unexecuted,
                Repeat::Always => unexecuted || transient,
            };
            if repeatable
                && let Some(delay) =
                    retry::delay(&self.context, attempt, pause, throttled && server.is_serving(now))
                && now.saturating_add(delay) <= last_start
            {
                self.context.clock.sleep(delay).await;
                attempt += 1;
                continue;
            }
            return match (outage, result) {
                (Some(error), _) => Err(error),
                (None, Ok(answer)) => Ok(Response::new(answer, request, room)),
                (None, Err(error)) => Err(self.explain(&request, &error)),
            };
        }
    }

    /// Records what `result` shows about its server, and returns the error of all requests if that is down. A server
    /// that `is_paced` has said itself when to come back.
    fn note_health(
        &self,
        outage: &Outage,
        (probe, digest): (Probe, impl Fn() -> u64),
        result: &Result<Answer, TransportError>,
        is_paced: bool,
    ) -> Option<ProviderError> {
        let symptom = match result {
            Ok(answer) if let Some(why) = (self.explain_outage)(answer) => {
                Symptom { why: why.to_owned(), is_general: true }
            }
            Ok(Answer { status: status @ 502..=504, .. }) if !is_paced => {
                Symptom { why: format!("it responds with status {status}"), is_general: false }
            }
            Ok(_) => {
                outage.end();
                return None;
            }
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::Dns | ErrorKind::ConnectionRefused | ErrorKind::ConnectionTimeout
                ) =>
            {
                let advice = advice::for_failure(error.kind(), self.provider, self.environment.variables());
                Symptom {
                    why: Vec::from_iter([error.to_string()].into_iter().chain(advice)).join("; "),
                    is_general: true,
                }
            }
            Err(_) => return None,
        };
        outage.record(probe, digest(), symptom, self.context.clock.monotonic())
    }

    /// Counts a call in the metrics, and records a denial or a TLS failure for the context.
    fn record_result(&self, call: &'static str, result: &Result<Answer, TransportError>) {
        self.context.calls.observe(self.provider, call, result.as_ref().is_ok_and(self.is_success));
        match result {
            Ok(answer) if matches!(answer.status, 401 | 403) => {
                self.failures.denied.store(true, Ordering::Relaxed)
            }
            Err(error) if matches!(error.kind(), ErrorKind::Certificate(_) | ErrorKind::Tls(_)) => {
                self.failures.tls.store(true, Ordering::Relaxed)
            }
            _ => {}
        }
    }

    fn explain(&self, request: &Request, error: &TransportError) -> ProviderError {
        let own = match error.kind() {
            ErrorKind::InvalidRequest | ErrorKind::InvalidProxy => return config(error.to_string()),
            ErrorKind::LocalAddress => {
                let advice = self.author.local_address_advice();
                return config(format!("{}: {error}; {advice}", request.describe()));
            }
            ErrorKind::Certificate(_) => self.certificate_advice.clone(),
            _ => None,
        };
        let mut parts = vec![format!("{}: {error}", request.describe())];
        parts.extend(advice::for_failure(error.kind(), self.provider, self.environment.variables()));
        parts.extend(own);
        ProviderError::retryable(parts.join("; "))
    }

    async fn round_trip(
        &self,
        request: &Request,
        mut built: http::Request<Vec<u8>>,
        last_start: Duration,
    ) -> Result<Answer, TransportError> {
        if request.redirect != Redirect::Never {
            let answer = self.transport.exchange(built.clone()).await?;
            let Some(location) = answer.redirect(built.uri())? else { return Ok(answer) };
            if request.redirect == Redirect::SameOrigin && server(&location) != server(built.uri()) {
                return Err(TransportError::invalid(format!(
                    "{}: the server redirects to another origin, which gets no credentials; \
                     put the current address into the store",
                    request.describe()
                )));
            }
            if last_start < self.context.clock.monotonic() {
                return Err(TransportError::timed_out(retry::START_WINDOW.as_secs()));
            }
            *built.uri_mut() = location;
        }
        self.transport.exchange(built).await
    }
}

/// Returns the error for a response that was dropped because the reconcile has no memory for it, or has exceeded
/// another `limit`.
fn dropped(request: &Request, limit: Limit) -> ProviderError {
    let error = match limit {
        Limit::Wait => ProviderError::retryable("other large objects hold the memory for it"),
        limit => limit.into(),
    };
    error.context(&format!("{}: the response was dropped", request.describe()))
}

/// The origin of a URL: its scheme, host and port.
fn server(url: &http::Uri) -> String {
    let scheme = url.scheme_str().unwrap_or_default();
    let port = url.port_u16().unwrap_or(if scheme == "https" { 443 } else { 80 });
    format!("{scheme}://{}:{port}", url.host().unwrap_or_default()).to_ascii_lowercase()
}

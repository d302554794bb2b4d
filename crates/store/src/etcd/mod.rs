//! The etcd engine: a client for clusters of version 3.4 to 3.6 and later.
//!
//! * A read moves on to the next endpoint when one does not respond. A write does so only if the request
//!   cannot have reached a server, or a learner has rejected it. Otherwise the error tells the caller that
//!   the outcome is unknown.
//! * Every call has a deadline on the injected clock. Connections send keepalives while in use, so a
//!   watch over a dead connection ends with an error instead of staying silent.
//! * A broken watch is not resumed here, because only its caller knows where to restart.
//!
//! The client deliberately has no password authentication or discovery, and never repeats a write that may
//! have taken effect.

mod codec;
mod dial;
mod endpoint;
mod error;
mod unary;
mod version;
mod watch;
pub(crate) mod wire;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use coffer_types::SecretBytes;
use coffer_types::time::Clock;
use futures::future::{Either, join_all, select};
use parking_lot::Mutex;
use prost::Message;
use tonic::metadata::MetadataValue;
use tonic::{Request, Status, Streaming};

use self::endpoint::{Endpoint, KEEPALIVE_TIME, KEEPALIVE_TIMEOUT};
use self::error::CallError;
use self::watch::ProgressRequester;
use crate::kv::{
    Kv, KvError, LeaseId, OpResponse, RangeRequest, RangeResponse, Revision, Txn, TxnResponse, WatchRequest,
    WatchStream,
};

/// How long a call may take; etcd itself gives up after 7 seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How long opening a connection may take. It is short so that the next endpoint gets its turn within a
/// request's deadline.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Pause between attempts while no endpoint can be reached.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The addresses, certificates and timeouts of an etcd client.
#[derive(Clone)]
pub struct EtcdConfig {
    /// URLs (`http`, `https`, `unix` or `unixs`), or `host:port`.
    pub endpoints: Vec<String>,
    /// The CA certificates (PEM) that verify the servers. The default is the system's trust store.
    pub ca: Option<Vec<u8>>,
    /// The client's certificate and key (PEM).
    pub identity: Option<(Vec<u8>, SecretBytes)>,
    /// The clock for deadlines and keepalives.
    pub clock: Arc<dyn Clock>,
    /// How long a call may take.
    pub request_timeout: Duration,
    /// How long opening a connection may take.
    pub dial_timeout: Duration,
    /// The interval between keepalive pings on a connection that is in use.
    pub keepalive_time: Duration,
    /// How long to wait for the response to a ping before the connection is closed.
    pub keepalive_timeout: Duration,
    /// How long connecting, and each later call, waits while no endpoint can be reached.
    pub wait: Duration,
    /// Reads renewed certificates before each TLS handshake.
    pub reload: Option<ReloadCertificates>,
}

impl EtcdConfig {
    /// Returns a configuration without certificates, with the default timeouts and kube-apiserver's keepalive
    /// settings.
    pub fn new(endpoints: Vec<String>, clock: Arc<dyn Clock>) -> Self {
        Self {
            endpoints,
            ca: None,
            identity: None,
            clock,
            request_timeout: REQUEST_TIMEOUT,
            dial_timeout: DIAL_TIMEOUT,
            keepalive_time: KEEPALIVE_TIME,
            keepalive_timeout: KEEPALIVE_TIMEOUT,
            wait: Duration::ZERO,
            reload: None,
        }
    }
}

/// Reads the configuration again. Its certificates are used for the next connection.
pub(crate) type ReloadCertificates = Arc<dyn Fn() -> Result<EtcdConfig, String> + Send + Sync>;

/// The reason that a client could not connect to etcd.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConnectError {
    /// The list of endpoints is empty.
    #[error("--etcd-servers must be specified")]
    NoEndpoint,
    /// An endpoint's URL or the certificates are invalid.
    #[error("invalid etcd endpoint {endpoint}: {reason}")]
    InvalidEndpoint {
        /// The endpoint as it was given.
        endpoint: String,
        /// What is wrong.
        reason: String,
    },
    /// None of the endpoints responded.
    #[error("no etcd server responded: {0}")]
    Unreachable(String),
}

/// The storage engine that keeps its data in an etcd cluster.
pub struct EtcdKv {
    endpoints: Vec<Arc<Endpoint>>,
    /// The index of the endpoint to try first: the last one that succeeded, or the one after a failed one.
    preferred: AtomicUsize,
    /// The open watches on which etcd can be requested to report its current revision.
    requesters: Mutex<Vec<Weak<ProgressRequester>>>,
    /// Whether etcd's reports of a watch's progress can be trusted. It is cleared once any endpoint is found to run a
    /// version that can report a revision before its events.
    supports_progress: AtomicBool,
    clock: Arc<dyn Clock>,
    request_timeout: Duration,
    /// How long a call keeps retrying while no endpoint can be reached.
    wait: Duration,
}

impl std::fmt::Debug for EtcdKv {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let urls = self.endpoints.iter().map(|endpoint| &endpoint.url);
        formatter.debug_list().entries(urls).finish()
    }
}

/// Whether a call whose outcome is unknown may be retried on another endpoint.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Retry {
    /// The call changes nothing, or is idempotent.
    Safe,
    /// The call may have changed something.
    Never,
}

impl EtcdKv {
    /// Connects to etcd, and requests every endpoint's version. At least one endpoint must respond.
    pub async fn connect(config: EtcdConfig) -> Result<Self, ConnectError> {
        let endpoints = config
            .endpoints
            .iter()
            .map(|url| Endpoint::new(url, &config, config.reload.clone()).map(Arc::new))
            .collect::<Result<Vec<_>, _>>()?;
        if endpoints.is_empty() {
            return Err(ConnectError::NoEndpoint);
        }

        let engine = Self {
            endpoints,
            preferred: AtomicUsize::new(0),
            requesters: Mutex::new(Vec::new()),
            supports_progress: AtomicBool::new(true),
            clock: config.clock,
            request_timeout: config.request_timeout,
            wait: config.wait,
        };

        // Ask all endpoints until one responds or the wait is over. Later calls start with the first that has
        // responded.
        let mut deadline = None;
        loop {
            let responses =
                join_all(engine.endpoints.iter().map(|endpoint| engine.check_version(endpoint))).await;
            if let Some(first) = responses.iter().position(Result::is_ok) {
                engine.preferred.store(first, Ordering::Relaxed);
                return Ok(engine);
            }

            let errors: Vec<_> =
                responses.into_iter().filter_map(Result::err).map(|error| error.to_string()).collect();
            let error = errors.join("; ");
            if deadline.is_none() && !engine.wait.is_zero() {
                tracing::warn!(error, seconds = engine.wait.as_secs(), "waiting for etcd");
            }
            if !engine.wait_before_retry(&mut deadline).await {
                return Err(ConnectError::Unreachable(error));
            }
        }
    }

    /// Sleeps before another attempt and returns true, or returns false if `deadline` has passed. The first
    /// call sets the deadline.
    async fn wait_before_retry(&self, deadline: &mut Option<Duration>) -> bool {
        let now = self.clock.monotonic();
        let again = now < *deadline.get_or_insert(now.saturating_add(self.wait));
        if again {
            self.clock.sleep(RETRY_INTERVAL).await;
        }
        again
    }

    /// Waits for a call's result, for at most the request timeout.
    async fn with_timeout<T>(&self, call: impl Future<Output = Result<T, Status>>) -> Result<T, CallError> {
        match select(std::pin::pin!(call), self.clock.sleep(self.request_timeout)).await {
            Either::Left((result, _)) => result.map_err(CallError::Status),
            Either::Right(((), _)) => Err(CallError::Deadline),
        }
    }

    /// Requests the status of one member.
    async fn status(&self) -> Result<wire::StatusResponse, KvError> {
        let call = |endpoint: Arc<Endpoint>| async move {
            let path = "/etcdserverpb.Maintenance/Status";
            endpoint.unary::<_, wire::StatusResponse>(path, wire::StatusRequest {}).await
        };
        Ok(self.call(Retry::Safe, call).await?.0)
    }

    /// Checks that one server responds, and records whether its version reports the progress of watches reliably.
    async fn check_version(&self, endpoint: &Endpoint) -> Result<(), KvError> {
        let call = endpoint
            .unary::<_, wire::StatusResponse>("/etcdserverpb.Maintenance/Status", wire::StatusRequest {});
        match self.with_timeout(call).await {
            Ok(status) if version::supports_progress(&status.version) => {}
            Ok(_) => self.supports_progress.store(false, Ordering::Relaxed),
            // With authentication, etcd 3.5.28 to 3.5.31 and 3.6.0 to 3.6.11 show their status only to root.
            // All of them support progress requests.
            Err(error) if error.is_denial() => endpoint.known.store(true, Ordering::Relaxed),
            Err(error) => {
                return Err(match error.to_kv_error(&endpoint.url) {
                    KvError::Timeout => KvError::Unavailable(format!("{}: timed out", endpoint.url)),
                    error => error,
                });
            }
        }
        Ok(())
    }

    /// Calls the endpoints in turn, starting with the one that last succeeded or that follows a failed one, until one
    /// succeeds or the call must not be retried. Returns the result and that endpoint's URL.
    async fn call<T, F>(
        &self,
        retry: Retry,
        mut call: impl FnMut(Arc<Endpoint>) -> F,
    ) -> Result<(T, String), KvError>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let first = self.preferred.load(Ordering::Relaxed);
        let mut failures = Vec::new();
        let mut deadline = None;

        for turn in 0.. {
            if failures.len() == self.endpoints.len() {
                // Every endpoint has failed. A pass over them with a timeout has taken long enough, and is not
                // repeated.
                if failures.contains(&KvError::Timeout) || !self.wait_before_retry(&mut deadline).await {
                    break;
                }
                failures.clear();
            }

            let index = (first + turn) % self.endpoints.len();
            let endpoint = &self.endpoints[index];
            if !endpoint.known.load(Ordering::Relaxed) {
                // An endpoint that has not responded yet may run an older version than the others.
                if let Err(error) = self.check_version(endpoint).await {
                    failures.push(error);
                    continue;
                }
            }

            // A failed call moves on to the next endpoint if it had no effect, or if it is safe to repeat and the fault
            // was the endpoint's.
            match self.with_timeout(call(Arc::clone(endpoint))).await {
                Ok(response) => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return Ok((response, endpoint.url.clone()));
                }
                Err(error) => {
                    let may_retry =
                        error.had_no_effect() || (retry == Retry::Safe && error.is_endpoint_failure());
                    if error.is_endpoint_failure() {
                        // Later calls start with the next endpoint.
                        self.preferred.store((index + 1) % self.endpoints.len(), Ordering::Relaxed);
                    }
                    failures.push(error.to_kv_error(&endpoint.url));
                    if !may_retry {
                        break;
                    }
                }
            }
        }
        Err(combine_failures(failures))
    }

    async fn unary<Q, A>(&self, retry: Retry, path: &'static str, request: Q) -> Result<A, KvError>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        let call = |endpoint: Arc<Endpoint>| {
            let request = request.clone();
            async move { endpoint.unary(path, request).await }
        };
        Ok(self.call(retry, call).await?.0)
    }
}

/// Returns the error of a call that has failed on several endpoints. If all were unavailable, it gives the
/// reason for each. Otherwise it is the last failure.
fn combine_failures(mut failures: Vec<KvError>) -> KvError {
    if failures.iter().all(|error| matches!(error, KvError::Unavailable(_))) {
        let reasons: Vec<_> = failures
            .into_iter()
            .map(|error| match error {
                KvError::Unavailable(reason) => reason,
                error => error.to_string(),
            })
            .collect();
        return KvError::Unavailable(reasons.join("; "));
    }
    failures.pop().unwrap_or_else(|| KvError::Unavailable("no endpoint".into()))
}

/// Converts etcd's response to a transaction into the engine's.
fn txn_response(response: wire::TxnResponse) -> Result<TxnResponse, KvError> {
    let responses = response.responses.into_iter().map(|response| match response.response {
        Some(wire::ResponseKind::Range(range)) => Ok(OpResponse::Range(range.into())),
        Some(wire::ResponseKind::Put(_)) => Ok(OpResponse::Put),
        Some(wire::ResponseKind::DeleteRange(deleted)) => Ok(OpResponse::Deleted(deleted.deleted)),
        None => Err(KvError::Other("etcd returned an empty transaction response".into())),
    });
    Ok(TxnResponse {
        revision: wire::revision(response.header),
        succeeded: response.succeeded,
        responses: responses.collect::<Result<_, _>>()?,
    })
}

#[async_trait]
impl Kv for EtcdKv {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse, KvError> {
        let request = wire::RangeRequest::from(&request);
        let response: wire::RangeResponse =
            self.unary(Retry::Safe, "/etcdserverpb.KV/Range", request).await?;
        Ok(response.into())
    }

    async fn txn(&self, txn: Txn) -> Result<TxnResponse, KvError> {
        let retry = if txn.changes_nothing() { Retry::Safe } else { Retry::Never };
        let request = wire::TxnRequest::from(&txn);
        txn_response(self.unary(retry, "/etcdserverpb.KV/Txn", request).await?)
    }

    async fn watch(&self, request: WatchRequest) -> Result<WatchStream, KvError> {
        let open = |endpoint: Arc<Endpoint>| {
            let (requester, requests) = watch::requests(&request);
            let mut requests = Request::new(requests);
            // With this header, a member that has lost its leader ends the watch instead of staying silent.
            requests.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
            async move {
                let mut responses: Streaming<wire::WatchResponse> =
                    endpoint.streaming("/etcdserverpb.Watch/Watch", requests).await?;
                let first = responses.message().await?;
                Ok((first, responses, requester, endpoint))
            }
        };
        let ((first, responses, requester, endpoint), _) = self.call(Retry::Safe, open).await?;

        let first = watch::created(first.as_ref())?;
        if request.progress {
            let mut requesters = self.requesters.lock();
            watch::running(&mut requesters);
            requesters.push(Arc::downgrade(&requester));
        }
        Ok(watch::run(first, responses, endpoint, &request, requester))
    }

    async fn request_progress(&self, start: &Bytes) -> Result<(), KvError> {
        // An old etcd would report a revision before its events, and a cache would serve that state without them.
        if !self.supports_progress() {
            return Ok(());
        }
        for requester in watch::running(&mut self.requesters.lock()) {
            requester.request_progress(start);
        }
        Ok(())
    }

    async fn lease_grant(&self, ttl: Duration) -> Result<LeaseId, KvError> {
        let ttl = i64::try_from(ttl.as_secs()).unwrap_or(i64::MAX).max(1);
        let granted: wire::LeaseGrantResponse = self
            .unary(Retry::Never, "/etcdserverpb.Lease/LeaseGrant", wire::LeaseGrantRequest { ttl })
            .await?;
        if granted.error.is_empty() { Ok(granted.id) } else { Err(KvError::Other(granted.error)) }
    }

    async fn lease_revoke(&self, lease: LeaseId) -> Result<(), KvError> {
        let _done: wire::LeaseRevokeResponse = self
            .unary(Retry::Never, "/etcdserverpb.Lease/LeaseRevoke", wire::LeaseRequest { id: lease })
            .await?;
        Ok(())
    }

    async fn lease_keep_alive(&self, lease: LeaseId) -> Result<Duration, KvError> {
        let call = |endpoint: Arc<Endpoint>| async move {
            let requests = Request::new(tokio_stream::once(wire::LeaseRequest { id: lease }));
            let mut responses: Streaming<wire::LeaseKeepAliveResponse> =
                endpoint.streaming("/etcdserverpb.Lease/LeaseKeepAlive", requests).await?;
            responses
                .message()
                .await?
                .ok_or_else(|| Status::unavailable("the server ended the lease's stream"))
        };
        // Renewing a lease is idempotent, so it is safe to retry.
        let (response, _) = self.call(Retry::Safe, call).await?;
        match u64::try_from(response.ttl) {
            Ok(0) | Err(_) => Err(KvError::LeaseNotFound),
            Ok(seconds) => Ok(Duration::from_secs(seconds)),
        }
    }

    async fn compact(&self, revision: Revision) -> Result<(), KvError> {
        let _done: wire::CompactionResponse = self
            .unary(Retry::Never, "/etcdserverpb.KV/Compact", wire::CompactionRequest { revision })
            .await?;
        Ok(())
    }

    async fn size(&self) -> Result<u64, KvError> {
        Ok(u64::try_from(self.status().await?.db_size).unwrap_or(0))
    }

    async fn free_bytes(&self) -> Option<u64> {
        // A server that does not report the size in use leaves it at zero.
        let status = self.status().await.ok().filter(|status| 0 < status.db_size_in_use)?;
        u64::try_from(status.db_size.saturating_sub(status.db_size_in_use)).ok()
    }

    fn supports_progress(&self) -> bool {
        self.supports_progress.load(Ordering::Relaxed)
    }
}

//! The filters between a connection and a handler: classification, deadlines, authentication, limits and
//! authorization.
//!
//! No byte of a body is read before the user is authenticated and authorized.

use std::net::IpAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use coffer_auth::authz::{self, Selectors, impersonation};
use coffer_auth::ports::{
    Attributes, Authenticated, AuthenticationSource, Authorizer, Credentials, Decision, MAX_BODY, Trail,
    UserInfo,
};
use coffer_types::go::duration;
use coffer_types::validation::field::go_quote;
use coffer_types::{Status, random};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{CACHE_CONTROL, CONTENT_LENGTH, HeaderName, HeaderValue};
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::upgrade::OnUpgrade;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::options::Options;
use super::{deadline, limited_body, warnings};
use crate::audit_log::{AuditLog, Entry, Received};
use crate::body::{self, Body};
use crate::handlers::call::Call;
use crate::handlers::dispatch::dispatch;
use crate::query::{self, Query};
use crate::route::RequestInfo;
use crate::state::Server;
use crate::websocket::Closed;
use crate::{negotiate, respond};

/// The upper limit on the timeout of a write.
const WRITE_DEADLINE: Duration = Duration::from_secs(34);

/// The default limit on reads in flight, as upstream.
pub const MAX_READS: usize = 400;

/// The limit on health probes in flight. They have their own, so that a busy server does not appear unhealthy.
const MAX_PROBES: usize = 20;

/// Members of this group are exempt from the limits on requests in flight, as upstream.
const PRIVILEGED_GROUP: &str = "system:masters";

const AUDIT_ID: HeaderName = HeaderName::from_static("audit-id");

/// The length of the longest `Audit-ID` that is accepted from a client.
const MAX_AUDIT_ID: usize = 64;

/// The client at the other end of a connection.
pub(crate) struct Peer {
    /// Client certificate chain in DER, leaf first, unverified.
    pub(crate) certificates: Vec<Vec<u8>>,
    /// The user of an in-process connection.
    pub(crate) user: Option<UserInfo>,
    /// The client's IP address, or `None` for an in-process connection.
    pub(crate) address: Option<IpAddr>,
}

/// The parts of a request other than its body.
struct Head {
    method: Method,
    uri: http::Uri,
    headers: Arc<http::HeaderMap>,
    audit_id: String,
    upgrade: Option<OnUpgrade>,
}

/// The steps that every request passes before its handler: deadline, authentication, audit, impersonation, the limit on
/// requests in flight, and authorization.
pub(crate) struct Pipeline {
    server: Arc<Server>,
    audit_log: Option<Arc<AuditLog>>,
    reads: Arc<Semaphore>,
    writes: Arc<Semaphore>,
    probes: Arc<Semaphore>,
    pub(crate) options: Options,
}

/// What is learned about a request while it is authenticated, authorized and handled, for its response headers, its
/// logs and the sending of its body.
#[derive(Default)]
struct RequestRecord {
    /// The messages for `Warning` headers.
    warnings: Vec<String>,
    /// The user's name and the authenticator that identified them, once the request is authenticated.
    user: Option<(String, &'static str)>,
    /// The name of the impersonated user, if there is one.
    acting_as: Option<String>,
    /// The request's entry in the audit log, if the policy logs it.
    entry: Option<Entry>,
    /// The request's permit under the limit on requests in flight.
    slot: Option<OwnedSemaphorePermit>,
    /// When the response must have been sent, on the monotonic clock. Long-running requests have no deadline.
    deadline: Option<Duration>,
}

impl Pipeline {
    pub(crate) fn new(server: Arc<Server>, audit_log: Option<AuditLog>, options: Options) -> Self {
        let slots = |limit| match limit {
            1..Semaphore::MAX_PERMITS => Arc::new(Semaphore::new(limit)),
            _ => Arc::new(Semaphore::new(Semaphore::MAX_PERMITS)),
        };
        Self {
            server,
            audit_log: audit_log.map(Arc::new),
            reads: slots(options.max_reads),
            writes: slots(options.max_writes),
            probes: slots(MAX_PROBES),
            options,
        }
    }

    /// Serves one request. It never fails, because even a panic in a handler becomes a response.
    pub(crate) fn handle(
        self: Arc<Self>,
        request: Request<Body>,
        peer: Arc<Peer>,
    ) -> BoxFuture<'static, Response<Body>> {
        Box::pin(async move { self.serve(request, peer).await })
    }

    /// Serves one request: parses its URL, authenticates, authorizes and handles it, and then adds the common headers,
    /// metrics and logs.
    async fn serve(&self, request: Request<Body>, peer: Arc<Peer>) -> Response<Body> {
        let started = self.server.clock.monotonic();
        let (mut parts, body) = request.into_parts();
        let parts = Head {
            audit_id: self.audit_id(&parts.headers),
            upgrade: parts.extensions.remove(),
            method: parts.method,
            uri: parts.uri,
            headers: Arc::new(parts.headers),
        };
        let audit_id = &parts.audit_id;
        let query = Arc::new(Query::parse(parts.uri.query().unwrap_or_default()));
        let info = RequestInfo::new(&parts.method, parts.uri.path(), &query).map(Arc::new);

        // `record` collects the user, the warnings, the audit entry and the limits while the request is handled.
        let mut record = RequestRecord::default();
        let result = match &info {
            None if query::unescape(parts.uri.path(), false).is_none() => {
                // Upstream's HTTP library rejects such a path before any filter runs, so it gets no headers or
                // metrics.
                return respond::raw(StatusCode::BAD_REQUEST, "text/plain; charset=utf-8", "400 Bad Request");
            }
            // The path has a verb but no resource, such as `/api/v1/watch`.
            None => Ok(unclassified(parts.uri.path())),
            Some(_) if parts.uri.path().starts_with("//") => Ok(respond::page_not_found()),
            Some(info) => {
                let run = self.run(&parts, body, info, &query, &peer, &mut record);
                match AssertUnwindSafe(run).catch_unwind().await {
                    Ok(result) => result,
                    Err(_panic) => {
                        tracing::error!(method = %parts.method, path = %info.path, "a handler panicked");
                        record.audit(Entry::panicked);
                        Ok(respond::text(
                            StatusCode::INTERNAL_SERVER_ERROR,
                            "This request caused apiserver to panic. Look in the logs for details.",
                        ))
                    }
                }
            }
        };

        // Turn an error into its response, and log it if it is the server's fault.
        let mut response = result.unwrap_or_else(|status| {
            if status.code >= 500 {
                tracing::warn!(
                    method = %parts.method, path = parts.uri.path(), code = status.code,
                    user = record.user(), authenticator = record.authenticator(),
                    internal = crate::cause::for_log(&status), "request failed"
                );
            }
            record.reject(&status, &parts, &query)
        });

        // Add the common headers and the warnings.
        let headers = response.headers_mut();
        if info.is_some() {
            headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-cache, private"));
        }
        if let Some(directives) = &self.options.strict_transport_security {
            headers.insert(http::header::STRICT_TRANSPORT_SECURITY, directives.clone());
        }
        if let Ok(audit_id) = HeaderValue::from_str(audit_id) {
            headers.insert(AUDIT_ID, audit_id);
        }
        for warning in warnings::headers(std::mem::take(&mut record.warnings)) {
            headers.append(http::header::WARNING, warning);
        }

        if let Some(info) = &info {
            let elapsed = self.server.clock.monotonic().saturating_sub(started);
            self.server.metrics.request(info, response.status().as_u16(), elapsed, &self.server.resources);
        }
        tracing::debug!(
            audit_id, method = %parts.method, path = parts.uri.path(), code = response.status().as_u16(),
            user = record.user(), authenticator = record.authenticator(),
            acting_as = record.acting_as.as_deref().unwrap_or_default(), "request"
        );

        // The deadline, and the request's slot under the limit on requests in flight, last until the body is sent.
        if let Some(deadline) = record.deadline {
            response = limited_body::limit(response, record.slot, deadline, &self.server.clock);
        }

        // If the request is audited, the response takes the audit entry along to complete it.
        match record.entry {
            Some(entry) => audited(response, entry, info.is_some_and(|info| is_long_running(&info))),
            None => response,
        }
    }

    /// Authenticates, authorizes and handles a request, as a boxed future of [`Self::filters`].
    fn run<'a>(
        &'a self,
        parts: &'a Head,
        body: Body,
        info: &'a Arc<RequestInfo>,
        query: &'a Arc<Query>,
        peer: &'a Peer,
        record: &'a mut RequestRecord,
    ) -> BoxFuture<'a, Result<Response<Body>, Status>> {
        // Without the box, the compiler cannot prove that a future of this depth is `Send`.
        Box::pin(self.filters(parts, body, info, query, peer, record))
    }

    /// Authenticates a request, starts its audit entry, applies impersonation and the limit on requests in flight,
    /// authorizes it and calls its handler, all within the request's deadline.
    async fn filters(
        &self,
        parts: &Head,
        body: Body,
        info: &Arc<RequestInfo>,
        query: &Arc<Query>,
        peer: &Peer,
        record: &mut RequestRecord,
    ) -> Result<Response<Body>, Status> {
        // Reject a body that is declared too large, which is cheap enough to do before authentication, and work out the
        // request's timeout.
        let deadline = if content_length(parts).is_some_and(|length| length > MAX_BODY as u64) {
            Err(body::too_large())
        } else {
            (!is_long_running(info))
                .then(|| request_deadline(&parts.method, &info.verb, query, self.options.request_timeout))
                .transpose()
        };
        // A request that is rejected this early still gets an audit entry. `deadline` is now the timeout and the
        // message of its 504, or `None` for a long-running request.
        let deadline = deadline.inspect_err(|_| record.entry = self.entry(parts, info, peer, None))?;
        let expires_at = deadline.map(|(limit, _)| self.server.clock.monotonic() + limit);
        record.deadline = expires_at;

        // All remaining steps are one future, which the end of this function runs under the deadline. `record` collects
        // what the caller needs for the response, the log and the audit entry.
        let run = async {
            let authenticated = self.authenticate(parts, info, peer).await;
            record.entry = self.entry(parts, info, peer, authenticated.as_ref().ok());
            let (authenticated, authenticator) = authenticated?;
            record.warnings.extend(authenticated.warnings);
            record.user = Some((authenticated.user.name.clone(), authenticator));

            // Switch to the impersonated user, if there is one. That takes several authorization decisions, which use
            // one snapshot of the authorizer, so that a reload cannot come between them.
            let impersonates = parts.headers.contains_key("impersonate-user");
            let snapshot = impersonates.then(|| self.server.authorizer.snapshot()).flatten();
            let authorizer = snapshot.as_deref().unwrap_or(&*self.server.authorizer);
            let user = match Self::impersonated(authorizer, parts, info, authenticated.user, record).await {
                Ok(user) => user,
                Err(status) => return Ok(with_nosniff(record.reject(&status, parts, query))),
            };
            record.note_acting_as(&user);

            // Take a slot under the limit on requests in flight.
            let Some(Slot(slot)) = self.slot(&parts.method, info, &user) else {
                return Ok(too_many_requests());
            };
            record.slot = slot;

            let attributes = attributes(info, user);
            if let Some(denial) = Self::authorize(authorizer, &attributes, query, parts, record).await? {
                return Ok(denial);
            }

            // Upstream's router checks `Accept` for built-in resources only.
            if info.resource_request && !self.server.resources.is_custom_group(&info.group) {
                negotiate::routable(&parts.headers, matches!(info.verb.as_str(), "list" | "watch"))?;
            }
            let mut call = Call {
                server: Arc::clone(&self.server),
                method: parts.method.clone(),
                info: Arc::clone(info),
                query: Arc::clone(query),
                headers: Arc::clone(&parts.headers),
                attributes,
                deadline: expires_at,
                body: Mutex::new(Some(body)),
                warnings: Vec::new(),
                trail: record.trail(),
                upgrade: parts.upgrade.clone(),
            };
            let result = dispatch(&mut call).await;
            record.warnings.append(&mut call.warnings);
            result
        };

        let run = std::pin::pin!(run);
        match expires_at.zip(deadline) {
            None => run.await,
            Some((end, (_, text))) => {
                deadline::until(&*self.server.clock, end, run).await.unwrap_or_else(|| Err(timed_out(text)))
            }
        }
    }

    async fn authenticate(
        &self,
        parts: &Head,
        info: &RequestInfo,
        peer: &Peer,
    ) -> Result<(Authenticated, &'static str), Status> {
        if let Some(user) = &peer.user {
            let source = AuthenticationSource::InProcess;
            return Ok((Authenticated { user: user.clone(), source, warnings: Vec::new() }, source.as_str()));
        }
        let credentials = Credentials { headers: &parts.headers, certificates: &peer.certificates };
        self.server.authenticator.identify(credentials, &info.path).await.inspect_err(|status| {
            let error = status.internal.as_deref().unwrap_or("no credentials");
            tracing::info!(audit_id = parts.audit_id, error, "unable to authenticate the request");
        })
    }

    /// Starts the request's entry in the audit log, if there is a log and its policy covers the request.
    fn entry(
        &self,
        parts: &Head,
        info: &RequestInfo,
        peer: &Peer,
        authenticated: Option<&(Authenticated, &str)>,
    ) -> Option<Entry> {
        let Head { audit_id: id, uri, headers, .. } = parts;
        let received = Received {
            id,
            uri,
            headers,
            address: peer.address,
            info,
            user: authenticated.map(|(authenticated, _)| &authenticated.user),
        };
        let entry = self.audit_log.as_ref()?.begin(&received)?;
        if let Some((_, authenticator)) = authenticated {
            entry.trail.annotate("coffer.dev/authenticator", || (*authenticator).to_owned());
        }
        Some(entry)
    }

    /// Returns the user as whom the request runs: the impersonated one if that is requested and allowed, and
    /// otherwise `user`.
    async fn impersonated(
        authorizer: &dyn Authorizer,
        parts: &Head,
        info: &RequestInfo,
        user: UserInfo,
        record: &mut RequestRecord,
    ) -> Result<UserInfo, Status> {
        match impersonation::wanted(&parts.headers)? {
            None => Ok(user),
            Some(wanted) => {
                let request = attributes(info, user);
                let user = impersonation::authorize(authorizer, &wanted, &request).await?;
                record.audit(|entry| entry.impersonates(&user));
                Ok(user)
            }
        }
    }

    /// Takes a slot under the limit on requests in flight. Returns `None` if none is free and the user is not exempt.
    fn slot(&self, method: &Method, info: &RequestInfo, user: &UserInfo) -> Option<Slot> {
        if is_long_running(info) {
            return Some(Slot(None));
        }
        let slots = match method {
            _ if is_probe(info) => &self.probes,
            method if is_read(method) => &self.reads,
            _ => &self.writes,
        };
        match Arc::clone(slots).try_acquire_owned() {
            Ok(permit) => Some(Slot(Some(permit))),
            Err(_) => user.groups.iter().any(|group| group == PRIVILEGED_GROUP).then_some(Slot(None)),
        }
    }

    /// Authorizes the request. Returns `None` if it is allowed, and otherwise the 403, or a 500 if an authorizer
    /// failed.
    async fn authorize(
        authorizer: &dyn Authorizer,
        attributes: &Attributes,
        query: &Query,
        parts: &Head,
        record: &mut RequestRecord,
    ) -> Result<Option<Response<Body>>, Status> {
        let selectors = match attributes.verb.as_str() {
            "list" | "watch" | "deletecollection" => {
                Selectors::parse(query.text("fieldSelector"), query.text("labelSelector"))
            }
            _ => Selectors::default(),
        };
        let (decision, error) = authorizer.authorize_selected(attributes, &selectors).await;
        let (allowed, reason) = match decision {
            Decision::Allow(reason) => (true, reason),
            Decision::Deny(reason) | Decision::NoOpinion(reason) => (false, reason),
        };

        let trail = record.trail();
        if let Some(error) = error.filter(|_| !allowed) {
            trail.annotate("authorization.k8s.io/reason", || "internal error".to_owned());
            let uri = go_quote(parts.uri.path_and_query().map_or("", |uri| uri.as_str()));
            let message = escape_html(&format!("Internal Server Error: {uri}: {error}"));
            return Ok(Some(respond::text(StatusCode::INTERNAL_SERVER_ERROR, &message)));
        }

        trail.annotate("authorization.k8s.io/decision", || {
            if allowed { "allow" } else { "forbid" }.to_owned()
        });
        trail.annotate("authorization.k8s.io/reason", || reason.clone());
        if allowed {
            return Ok(None);
        }
        let response = record.reject(&authz::forbidden(attributes, &reason), parts, query);
        Ok(Some(with_nosniff(response)))
    }

    fn audit_id(&self, headers: &http::HeaderMap) -> String {
        let sent = headers.get(AUDIT_ID).and_then(|value| value.to_str().ok());
        match sent {
            Some(sent) if !sent.is_empty() && sent.len() <= MAX_AUDIT_ID => sent.to_owned(),
            _ => random::uuid(&*self.server.random).unwrap_or_default(),
        }
    }
}

impl RequestRecord {
    fn audit(&mut self, note: impl FnOnce(&mut Entry)) {
        if let Some(entry) = &mut self.entry {
            note(entry);
        }
    }

    fn trail(&self) -> Trail {
        self.entry.as_ref().map(|entry| entry.trail.clone()).unwrap_or_default()
    }

    /// Builds the response for a failure, and records the failure in the audit entry.
    fn reject(&mut self, status: &Status, parts: &Head, query: &Query) -> Response<Body> {
        self.audit(|entry| entry.rejected(status));
        respond::failure(status, &parts.headers, query)
    }

    fn user(&self) -> &str {
        self.user.as_ref().map_or("", |(name, _)| name)
    }

    fn authenticator(&self) -> &'static str {
        self.user.as_ref().map_or("", |(_, authenticator)| authenticator)
    }

    fn note_acting_as(&mut self, user: &UserInfo) {
        if user.name != self.user() {
            self.acting_as = Some(user.name.clone());
        }
    }
}

/// Records the response in the audit entry and ends it: at once, or for a long-running request when its body or
/// WebSocket ends.
fn audited(response: Response<Body>, mut entry: Entry, is_long_running_request: bool) -> Response<Body> {
    entry.response_started(response.status().as_u16(), is_long_running_request);
    if !is_long_running_request {
        return response;
    }

    if let Some(Closed(closed)) = response.extensions().get().cloned() {
        tokio::spawn(async move {
            closed.cancelled().await;
            drop(entry);
        });
        return response;
    }

    let holding = move |frame| {
        let _until_the_end = &entry;
        frame
    };
    response.map(|body| body.map_frame(holding).boxed_unsync())
}

/// Builds upstream's 500 for a path that has a verb but no resource, such as `/api/v1/watch`.
fn unclassified(path: &str) -> Response<Body> {
    let quoted = coffer_types::validation::field::go_quote(path);
    respond::text(
        StatusCode::INTERNAL_SERVER_ERROR,
        &escape_html(&format!(
            "Internal Server Error: {quoted}: failed to create RequestInfo: unable to determine kind and \
             namespace from url, {path}"
        )),
    )
}

/// Adds `X-Content-Type-Options: nosniff`, so that a browser does not interpret an error as another media type.
fn with_nosniff(mut response: Response<Body>) -> Response<Body> {
    let nosniff = HeaderValue::from_static("nosniff");
    response.headers_mut().insert(http::header::X_CONTENT_TYPE_OPTIONS, nosniff);
    response
}

/// A request's slot under the limit on requests in flight. It has no permit if the request is exempt from the limit.
struct Slot(Option<OwnedSemaphorePermit>);

fn too_many_requests() -> Response<Body> {
    let mut response =
        respond::text(StatusCode::TOO_MANY_REQUESTS, "Too many requests, please try again later.");
    response.headers_mut().insert(http::header::RETRY_AFTER, HeaderValue::from_static("1"));
    response
}

/// Builds the attributes on which a request is authorized.
fn attributes(info: &RequestInfo, user: UserInfo) -> Attributes {
    Attributes {
        user,
        verb: info.verb.clone(),
        group: info.group.clone(),
        version: info.version.clone(),
        resource: info.resource.clone(),
        subresource: info.subresource.clone(),
        namespace: info.namespace.clone(),
        name: info.name.clone(),
        selected_node: info.selected_node.clone(),
        resource_request: info.resource_request,
        path: info.path.clone(),
    }
}

fn escape_html(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

fn is_long_running(info: &RequestInfo) -> bool {
    matches!(info.verb.as_str(), "watch" | "proxy") || info.subresource == "log"
}

fn is_probe(info: &RequestInfo) -> bool {
    let first = info.path.trim_start_matches('/').split('/').next().unwrap_or_default();
    !info.resource_request && matches!(first, "healthz" | "livez" | "readyz")
}

fn is_read(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
}

fn content_length(parts: &Head) -> Option<u64> {
    parts.headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

/// Returns the request's timeout, which `?timeout` can shorten, and the message of the 504 for exceeding it.
fn request_deadline(
    method: &Method,
    verb: &str,
    query: &Query,
    limit: Duration,
) -> Result<(Duration, &'static str), Status> {
    const READ: &str = "Timeout: request did not complete within the allotted timeout";
    const WRITE: &str =
        "Timeout: request did not complete within requested timeout - context deadline exceeded";
    let timeout = match query.text("timeout") {
        "" => limit,
        text => duration::parse_non_negative(text).map_err(|error| {
            Status::bad_request(format!("invalid timeout specified in the request URL - {error}"))
        })?,
    };
    let timeout = if timeout.is_zero() { limit } else { timeout.min(limit) };
    // As upstream, the deletion of a collection has as much time as a list.
    Ok(if is_read(method) || verb == "deletecollection" {
        (timeout, READ)
    } else {
        (timeout.min(WRITE_DEADLINE), WRITE)
    })
}

fn timed_out(text: &str) -> Status {
    let mut status = Status::new(504, "Timeout", text);
    status.details = Some(Box::default());
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_follow_the_parameter_up_to_the_cap() {
        for (method, query, expected) in [
            (Method::GET, "", Ok(60)),
            (Method::GET, "timeout=5s", Ok(5)),
            (Method::GET, "timeout=1h", Ok(60)),
            (Method::POST, "", Ok(34)),
            (Method::POST, "timeout=40s", Ok(34)),
            (Method::DELETE, "", Ok(60)),
            (Method::GET, "timeout=abc", Err(400)),
        ] {
            let verb = if method == Method::DELETE { "deletecollection" } else { "" };
            let got =
                request_deadline(&method, verb, &Query::parse(query), Options::default().request_timeout);
            assert_eq!(
                got.map(|(limit, _)| limit.as_secs()).map_err(|status| status.code),
                expected,
                "{query}"
            );
        }
    }
}

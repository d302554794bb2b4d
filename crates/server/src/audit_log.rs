//! The audit log: one `audit.k8s.io/v1` Event per line, with the user, the request, and the decisions of
//! authorization, policies and webhooks.
//!
//! Absent on purpose: bodies, patches of webhooks and the messages of rejections, each of which can hold a secret.
//! Every event has the level `Metadata`.

use std::net::IpAddr;
use std::sync::Arc;

use coffer_auth::ports::{Trail, UserInfo};
use coffer_config::audit::{Policy, Request, Stage, Stages};
use coffer_runtime::metrics::{Family, Registry};
use coffer_types::codec::json;
use coffer_types::time::{Clock, rfc3339_micro};
use coffer_types::{Status, Value};
use http::{HeaderMap, Uri, header};

use crate::route::RequestInfo;

/// A longer user agent is truncated to this many bytes, as upstream does.
const MAX_USER_AGENT: usize = 1024;

/// Writes one whole line of the log. The request blocks on it, so that no response is sent before its event is
/// written.
pub type Sink = Box<dyn Fn(&[u8]) -> std::io::Result<()> + Send + Sync>;

/// An audit policy and the sink to which its events are written.
pub struct AuditLog {
    policy: Policy,
    sink: Sink,
    clock: Arc<dyn Clock>,
    events: Arc<Family>,
    errors: Arc<Family>,
}

/// What is known about a request before it is authorized and handled.
pub(crate) struct Received<'a> {
    pub(crate) id: &'a str,
    pub(crate) uri: &'a Uri,
    pub(crate) headers: &'a HeaderMap,
    pub(crate) address: Option<IpAddr>,
    pub(crate) info: &'a RequestInfo,
    /// `None` if the request was rejected before a user was authenticated.
    pub(crate) user: Option<&'a UserInfo>,
}

impl AuditLog {
    /// Creates a log that counts its events and its failed writes in `metrics`. A failed write does not fail the
    /// request.
    pub fn new(policy: Policy, sink: Sink, clock: Arc<dyn Clock>, metrics: &Registry) -> Self {
        let events = metrics.counter("apiserver_audit_event_total", "Audit events generated.", &[]);
        let errors =
            metrics.counter("apiserver_audit_error_total", "Audit events that were lost.", &["plugin"]);
        Self { policy, sink, clock, events, errors }
    }

    /// Starts the log entry of a request. Returns `None` if the policy does not log the request.
    pub(crate) fn begin(self: &Arc<Self>, received: &Received<'_>) -> Option<Entry> {
        let Received { info, user, .. } = *received;
        let stages = self.policy.stages(&Request {
            user: user.map_or("", |user| &user.name),
            groups: user.map_or(&[], |user| &user.groups),
            verb: &info.verb,
            path: (!info.resource_request).then_some(&info.path),
            group: &info.group,
            resource: &info.resource,
            subresource: &info.subresource,
            namespace: &info.namespace,
            name: &info.name,
        })?;

        let mut event = event(received);
        event.set(&["requestReceivedTimestamp"], self.now());
        // For a request with rejected credentials, upstream logs only the stage `ResponseStarted`.
        let final_stage = if user.is_some() { Stage::ResponseComplete } else { Stage::ResponseStarted };
        let mut entry = Entry { log: Arc::clone(self), stages, event, final_stage, trail: Trail::kept() };
        if user.is_some() {
            entry.write(Stage::RequestReceived);
        }
        Some(entry)
    }

    fn now(&self) -> String {
        rfc3339_micro(self.clock.now())
    }
}

/// The audit log's record of one request. Its last event is written when it is dropped, so a client that hangs up is
/// logged too.
pub(crate) struct Entry {
    log: Arc<AuditLog>,
    stages: Stages,
    event: Value,
    final_stage: Stage,
    pub(crate) trail: Trail,
}

impl Entry {
    pub(crate) fn impersonates(&mut self, user: &UserInfo) {
        self.event.set(&["impersonatedUser"], user.to_value());
    }

    pub(crate) fn panicked(&mut self) {
        self.final_stage = Stage::Panic;
    }

    pub(crate) fn rejected(&mut self, status: &Status) {
        self.event.set(&["responseStatus", "status"], "Failure");
        self.event.set_str(&["responseStatus", "reason"], &status.reason);
    }

    /// Records the status code of the response. For a long-running request, such as a watch, it also logs the stage
    /// `ResponseStarted`.
    pub(crate) fn response_started(&mut self, code: u16, is_long_running: bool) {
        self.event.set(&["responseStatus", "metadata"], Value::object());
        self.event.set(&["responseStatus", "code"], i64::from(code));
        if is_long_running && self.final_stage == Stage::ResponseComplete {
            self.write(Stage::ResponseStarted);
        }
    }

    fn write(&mut self, stage: Stage) {
        if !self.stages.contains(stage) {
            return;
        }

        let event = &mut self.event;
        let notes = self.trail.notes();
        event.set(&["stage"], stage.as_str());
        event.set(&["stageTimestamp"], self.log.now());
        if !notes.name.is_empty() {
            event.set(&["objectRef", "name"], notes.name);
        }
        for (key, value) in notes.annotations {
            event.set(&["annotations", &key], value);
        }

        let mut line = Vec::with_capacity(1024);
        json::encode_untyped(event, &mut line);
        line.push(b'\n');
        self.log.events.increment(&[]);
        if let Err(error) = (self.log.sink)(&line) {
            self.log.errors.increment(&["log"]);
            tracing::error!(%error, audit_id = event.str_at(&["auditID"]), "an audit event was lost");
        }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.write(self.final_stage);
    }
}

/// Builds the fields that all audit events of one request share.
fn event(received: &Received<'_>) -> Value {
    let info = received.info;
    let mut event = Value::from([
        ("kind", "Event"),
        ("apiVersion", "audit.k8s.io/v1"),
        ("level", "Metadata"),
        ("auditID", received.id),
        ("requestURI", received.uri.path_and_query().map_or("", |path| path.as_str())),
        ("verb", &info.verb),
    ]);
    event.set(&["user"], received.user.map_or_else(Value::object, UserInfo::to_value));

    let agent = received.headers.get(header::USER_AGENT);
    let agent = agent.map(|agent| String::from_utf8_lossy(agent.as_bytes())).unwrap_or_default();
    event.set_str(&["userAgent"], &agent[..agent.floor_char_boundary(MAX_USER_AGENT)]);

    // Only the last address is the peer's own. The others come from headers, which a client can forge.
    let header_value =
        |name: &str| received.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let claimed = header_value("x-forwarded-for").split(',').chain([header_value("x-real-ip")]);
    let mut addresses: Vec<IpAddr> =
        claimed.filter_map(|text| text.trim().parse().ok()).chain(received.address).collect();
    addresses.dedup();
    event.set(
        &["sourceIPs"],
        Value::Array(addresses.iter().map(|address| address.to_string().into()).collect()),
    );

    if info.resource_request {
        for (field, text) in [
            ("resource", &info.resource),
            ("namespace", &info.namespace),
            ("name", &info.name),
            ("apiGroup", &info.group),
            ("apiVersion", &info.version),
            ("subresource", &info.subresource),
        ] {
            event.set_str(&["objectRef", field], text);
        }
    }
    event
}

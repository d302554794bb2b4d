//! The audit log: who asked for what, and what authorization, policies and webhooks said, as Events of
//! audit.k8s.io/v1, one a line.
//!
//! Absent on purpose: bodies, patches of webhooks and the messages of refusals, each of which can hold a secret.
//! Every event has the level `Metadata`.

use std::net::IpAddr;
use std::sync::Arc;

use coffer_config::audit::{Policy, Request, Stage, Stages};
use coffer_runtime::metrics::{Family, Registry};
use coffer_types::codec::json;
use coffer_types::time::{Clock, rfc3339_micro};
use coffer_types::{Status, Value};
use http::{HeaderMap, Uri, header};

use crate::ports::{Trail, UserInfo};
use crate::route::RequestInfo;

/// Most bytes of a user agent that are logged, as upstream.
const LONGEST_AGENT: usize = 1024;

/// Writes one whole line. The request waits for it, so that nothing is answered which is not logged.
pub type Sink = Box<dyn Fn(&[u8]) -> std::io::Result<()> + Send + Sync>;

/// A policy, and where its events go.
pub struct AuditLog {
    policy: Policy,
    sink: Sink,
    clock: Arc<dyn Clock>,
    events: Arc<Family>,
    errors: Arc<Family>,
}

/// What is known of a request before it is carried out.
pub(crate) struct Received<'a> {
    pub(crate) id: &'a str,
    pub(crate) uri: &'a Uri,
    pub(crate) headers: &'a HeaderMap,
    pub(crate) address: Option<IpAddr>,
    pub(crate) info: &'a RequestInfo,
    /// `None` when the credentials were refused.
    pub(crate) user: Option<&'a UserInfo>,
}

impl AuditLog {
    /// A log that counts its events and its failures in `metrics`. A failure fails no request.
    pub fn new(policy: Policy, sink: Sink, clock: Arc<dyn Clock>, metrics: &Registry) -> Self {
        let events = metrics.counter("apiserver_audit_event_total", "Audit events generated.", &[]);
        let errors =
            metrics.counter("apiserver_audit_error_total", "Audit events that were lost.", &["plugin"]);
        Self { policy, sink, clock, events, errors }
    }

    /// The entry of a request, if the policy wants one.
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
        // Upstream has this one event of a request whose credentials it refuses.
        let last = if user.is_some() { Stage::ResponseComplete } else { Stage::ResponseStarted };
        let mut entry = Entry { log: Arc::clone(self), stages, event, last, trail: Trail::kept() };
        if user.is_some() {
            entry.write(Stage::RequestReceived);
        }
        Some(entry)
    }

    fn now(&self) -> String {
        rfc3339_micro(self.clock.now())
    }
}

/// One request in the log. Its last event is written when it is dropped: a client that hangs up is logged too.
pub(crate) struct Entry {
    log: Arc<AuditLog>,
    stages: Stages,
    event: Value,
    last: Stage,
    pub(crate) trail: Trail,
}

impl Entry {
    pub(crate) fn impersonates(&mut self, user: &UserInfo) {
        self.event.set(&["impersonatedUser"], user.to_value());
    }

    pub(crate) fn panicked(&mut self) {
        self.last = Stage::Panic;
    }

    pub(crate) fn refused(&mut self, status: &Status) {
        self.event.set(&["responseStatus", "status"], "Failure");
        self.event.set_str(&["responseStatus", "reason"], &status.reason);
    }

    /// The head of the answer is known; `long` says that its end may be far off.
    pub(crate) fn answered(&mut self, code: u16, long: bool) {
        self.event.set(&["responseStatus", "metadata"], Value::object());
        self.event.set(&["responseStatus", "code"], i64::from(code));
        if long && self.last == Stage::ResponseComplete {
            self.write(Stage::ResponseStarted);
        }
    }

    fn write(&mut self, stage: Stage) {
        if !self.stages.contains(stage) {
            return;
        }
        let (event, notes) = (&mut self.event, self.trail.notes());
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
        self.write(self.last);
    }
}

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
    let text =
        |name: &str| received.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let agent = received.headers.get(header::USER_AGENT);
    let agent = agent.map(|agent| String::from_utf8_lossy(agent.as_bytes())).unwrap_or_default();
    event.set_str(&["userAgent"], &agent[..agent.floor_char_boundary(LONGEST_AGENT)]);
    // A client can claim any but the last.
    let claimed = text("x-forwarded-for").split(',').chain([text("x-real-ip")]);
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

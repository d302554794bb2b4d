//! Requests as data, grouped in themes.
//!
//! A theme is a sequence of requests with its own namespace, which a path writes as `$NS`. A request may refer to a
//! kept response of its theme, as `<<NAME/json/pointer>>` or `<<NAME@header>>`.

use serde_json::Value;

pub(super) const JSON: &str = "application/json";
pub(super) const YAML: &str = "application/yaml";
pub(super) const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
pub(super) const CBOR: &str = "application/cbor";
pub(super) const MERGE: &str = "application/merge-patch+json";
pub(super) const PATCH: &str = "application/json-patch+json";
pub(super) const STRATEGIC: &str = "application/strategic-merge-patch+json";
pub(super) const APPLY: &str = "application/apply-patch+yaml";

pub(super) const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";
pub(super) const PARTIAL: &str = "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io";
pub(super) const PARTIALS: &str = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io";

/// The credentials with which a request is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Who {
    /// A member of system:masters, by certificate.
    #[default]
    Admin,
    /// No client certificate. The request is anonymous unless a header authenticates it.
    Nobody,
}

/// The parts of a response that must be equal on both servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Compared {
    /// The status, the headers and the body.
    #[default]
    Whole,
    /// Like `Whole`, but named list entries that Coffer lacks are skipped, because it serves fewer kinds.
    Common,
    /// Only the status, the headers and the body's format.
    Head,
}

/// A request, and how its response is used and compared.
#[derive(Debug, Clone, Default)]
pub(super) struct Request {
    pub(super) method: &'static str,
    pub(super) path: String,
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: Vec<u8>,
    pub(super) who: Who,
    pub(super) compared: Compared,
    /// The name under which later requests can refer to the response.
    pub(super) keep: Option<&'static str>,
    /// A JSON pointer and a string. The request is repeated until the response has that string there.
    pub(super) until: Option<(&'static str, &'static str)>,
}

impl Request {
    pub(super) fn header(&mut self, name: &'static str, value: impl Into<String>) -> &mut Self {
        self.headers.push((name, value.into()));
        self
    }

    pub(super) fn accept(&mut self, value: &str) -> &mut Self {
        self.header("accept", value)
    }

    /// Replaces the content type. An empty `value` removes the header.
    pub(super) fn sent_as(&mut self, value: &str) -> &mut Self {
        self.headers.retain(|(name, _)| *name != "content-type");
        if value.is_empty() { self } else { self.header("content-type", value) }
    }

    /// Keeps the response under `name`, for later requests to refer to.
    pub(super) fn keep(&mut self, name: &'static str) -> &mut Self {
        self.keep = Some(name);
        self
    }

    /// Repeats the request until the response has `text` at `pointer`, as when a controller has to write it first.
    pub(super) fn until(&mut self, pointer: &'static str, text: &'static str) -> &mut Self {
        self.until = Some((pointer, text));
        self
    }

    pub(super) fn by_nobody(&mut self) -> &mut Self {
        self.who = Who::Nobody;
        self
    }

    pub(super) fn common(&mut self) -> &mut Self {
        self.compared = Compared::Common;
        self
    }

    pub(super) fn head_only(&mut self) -> &mut Self {
        self.compared = Compared::Head;
        self
    }

    /// Whether this is a read with a timeout whose response is not kept. Consecutive ones can be sent concurrently.
    pub(super) fn is_timed_read(&self) -> bool {
        self.method == "GET" && self.path.contains("timeoutSeconds=") && self.keep.is_none()
    }

    /// Describes the request in one line, which identifies it in transcripts and in the lists of differences.
    pub(super) fn title(&self, theme: &str) -> String {
        let mut title = format!("{theme}: {} {}", self.method, self.path);
        if self.who == Who::Nobody {
            title += " (nobody)";
        }
        for (name, value) in &self.headers {
            let short: String = value.chars().take(120).collect();
            title += &format!(" [{name}: {short}]");
        }
        let body = String::from_utf8_lossy(&self.body);
        let printable = body.chars().map(|c| if c.is_control() || c == '\u{fffd}' { '·' } else { c });
        let body: String = printable.take(200).collect();
        if body.is_empty() { title } else { format!("{title} {body}") }
    }
}

/// A value that can be sent as the body of a request.
pub(super) trait IntoBody {
    fn into_body(self) -> Vec<u8>;
}

impl IntoBody for &str {
    fn into_body(self) -> Vec<u8> {
        self.as_bytes().to_vec()
    }
}

impl IntoBody for String {
    fn into_body(self) -> Vec<u8> {
        self.into_bytes()
    }
}

impl IntoBody for Value {
    fn into_body(self) -> Vec<u8> {
        self.to_string().into_bytes()
    }
}

impl IntoBody for &Value {
    fn into_body(self) -> Vec<u8> {
        self.to_string().into_bytes()
    }
}

impl IntoBody for Vec<u8> {
    fn into_body(self) -> Vec<u8> {
        self
    }
}

/// A sequence of requests that share a namespace and can refer to each other's responses.
pub(super) struct Theme {
    pub(super) name: String,
    pub(super) namespace: String,
    pub(super) requests: Vec<Request>,
    /// Whether nothing but these requests changes its objects.
    pub(super) steady: bool,
}

impl Theme {
    pub(super) fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            namespace: format!("differ-{name}"),
            requests: Vec::new(),
            steady: true,
        }
    }

    fn push(&mut self, method: &'static str, path: &str, kind: &str, body: impl IntoBody) -> &mut Request {
        let path = path.replace("$NS", &self.namespace);
        let mut request = Request { method, path, body: body.into_body(), ..Request::default() };
        request.sent_as(kind);
        self.requests.push(request);
        self.requests.last_mut().expect("the one just pushed")
    }

    pub(super) fn get(&mut self, path: &str) -> &mut Request {
        self.push("GET", path, "", "")
    }

    pub(super) fn post(&mut self, path: &str, body: impl IntoBody) -> &mut Request {
        self.push("POST", path, JSON, body)
    }

    pub(super) fn put(&mut self, path: &str, body: impl IntoBody) -> &mut Request {
        self.push("PUT", path, JSON, body)
    }

    pub(super) fn patch(&mut self, path: &str, kind: &str, body: impl IntoBody) -> &mut Request {
        self.push("PATCH", path, kind, body)
    }

    pub(super) fn delete(&mut self, path: &str) -> &mut Request {
        self.push("DELETE", path, "", "")
    }

    pub(super) fn delete_with(&mut self, path: &str, body: impl IntoBody) -> &mut Request {
        self.push("DELETE", path, JSON, body)
    }

    /// Adds a request with any other method, and without a body.
    pub(super) fn other(&mut self, method: &'static str, path: &str) -> &mut Request {
        self.push(method, path, "", "")
    }
}

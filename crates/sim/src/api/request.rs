//! What a request addresses and selects.

use std::fmt;
use std::time::Duration;

use http::Method;
use http::request::Parts;
use serde_json::Value as Json;

/// The collection or object that a request addresses, without any subresource.
///
/// Recordings store it as an array of the three fields.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize)]
pub struct Location {
    /// Empty for discovery and other paths that name no resource.
    pub plural: String,
    /// Empty for a cluster-scoped object, and for a list across all namespaces.
    pub namespace: String,
    /// Empty for a collection.
    pub name: String,
}

impl Location {
    /// The location with these fields.
    pub fn new(plural: &str, namespace: &str, name: &str) -> Self {
        Self { plural: plural.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() }
    }

    /// The location of an object of the resource `plural`, from its metadata.
    pub(super) fn of(plural: &str, object: &Json) -> Self {
        let text = |field: &str| object["metadata"][field].as_str().unwrap_or_default();
        Self::new(plural, text("namespace"), text("name"))
    }
}

/// A request without its body. It is displayed as `METHOD path?query`.
#[derive(Debug, Clone)]
pub struct Request {
    /// The name that the sender's client was created with.
    pub client: &'static str,
    /// The monotonic time of its arrival.
    pub at: Duration,
    /// The HTTP method.
    pub method: Method,
    /// The path of the URL.
    pub path: String,
    /// What the path addresses.
    pub location: Location,
    /// The rest of the path, such as `status`.
    pub subresource: String,
    /// The query, still percent-encoded.
    pub query: String,
    /// The header `Accept`.
    pub accept: String,
    /// Whether it is a server-side apply.
    pub(super) is_apply: bool,
    /// The size of the response's body. It is 0 for a watch, and for a request that got a fault.
    pub response_bytes: usize,
}

impl Request {
    pub(super) fn new(client: &'static str, at: Duration, head: &Parts) -> Self {
        let path = head.uri.path();
        let prefix = if path.starts_with("/api/") { 2 } else { 3 };
        let parts = Vec::from_iter(path.trim_matches('/').split('/').skip(prefix));
        let (namespace, rest) = match &parts[..] {
            ["namespaces", namespace, rest @ ..] if !rest.is_empty() => (*namespace, rest),
            all => ("", all),
        };
        let part = |index: usize| rest.get(index).copied().unwrap_or_default();
        let accept = head.headers.get("accept").and_then(|value| value.to_str().ok());
        Self {
            client,
            at,
            method: head.method.clone(),
            path: path.to_owned(),
            location: Location::new(part(0), namespace, part(1)),
            subresource: part(2).to_owned(),
            query: head.uri.query().unwrap_or_default().to_owned(),
            accept: accept.unwrap_or_default().to_owned(),
            is_apply: head.headers.get("content-type").is_some_and(|it| it == "application/apply-patch+yaml"),
            response_bytes: 0,
        }
    }

    /// The decoded value of a query parameter.
    pub fn parameter(&self, name: &str) -> Option<String> {
        let mut pairs = form_urlencoded::parse(self.query.as_bytes());
        pairs.find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
    }

    /// Whether the request tries to change an object. Events and dry runs do not count.
    pub fn writes(&self) -> bool {
        self.method != Method::GET && !self.query.contains("dryRun") && self.location.plural != "events"
    }

    /// Whether the request opens a watch.
    pub fn watches(&self) -> bool {
        self.parameter("watch").is_some_and(|value| value == "true")
    }

    /// Whether the request is a list or a watch.
    pub fn reads_collection(&self) -> bool {
        self.method == Method::GET && self.location.name.is_empty()
    }

    pub(super) fn wants_metadata(&self) -> bool {
        self.accept.contains("as=PartialObjectMetadata")
    }
}

impl fmt::Display for Request {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.query.is_empty() { "" } else { "?" };
        write!(formatter, "{} {}{separator}{}", self.method, self.path, self.query)
    }
}

/// The objects that a list or a watch selects, and the form in which it gets them.
pub(super) struct Selection {
    pub(super) collection: Location,
    /// The JSON pointer and the value of each `FIELD=VALUE` in the field selector. Other operators are ignored.
    fields: Vec<(String, String)>,
    pub(super) metadata_only: bool,
}

impl Selection {
    pub(super) fn of(request: &Request) -> Self {
        let selector = request.parameter("fieldSelector").unwrap_or_default();
        let equalities = selector.split(',').filter_map(|it| it.split_once('='));
        let fields = equalities
            .filter(|(field, _)| !field.ends_with('!'))
            .map(|(field, value)| (format!("/{}", field.replace('.', "/")), value.to_owned()))
            .collect();
        Self { collection: request.location.clone(), fields, metadata_only: request.wants_metadata() }
    }

    pub(super) fn includes(&self, location: &Location, object: &Json) -> bool {
        let Location { plural, namespace, .. } = &self.collection;
        location.plural == *plural
            && (namespace.is_empty() || location.namespace == *namespace)
            && self
                .fields
                .iter()
                .all(|(pointer, value)| object.pointer(pointer).is_some_and(|it| it == value))
    }
}

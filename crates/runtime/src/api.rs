//! Objects of the Kubernetes API by path, with errors that hold no body.
//!
//! A thin layer over [`kube::Client`]. `kube`'s own errors print what a decoder failed on, which may be a Secret's
//! value. The errors of this module never do.

use std::fmt;

use http::{Method, Request};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::pages::Pages;

/// The number of objects in one page of a list, which is kubectl's default.
const PAGE_SIZE: usize = 500;

/// A namespace and a name; the namespace of a cluster-scoped object is "".
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ObjectKey {
    /// The namespace, or "".
    pub namespace: String,
    /// The object's name.
    pub name: String,
}

impl ObjectKey {
    /// Creates a key. Pass "" as the namespace of a cluster-scoped object.
    pub fn new(namespace: impl Into<String>, name: impl Into<String>) -> Self {
        Self { namespace: namespace.into(), name: name.into() }
    }
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.namespace.is_empty() {
            formatter.write_str(&self.name)
        } else {
            write!(formatter, "{}/{}", self.namespace, self.name)
        }
    }
}

/// A resource type of the Kubernetes API, such as `secrets`, with what is needed to build its paths.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Resource {
    /// API group; "" is the core group.
    pub group: &'static str,
    /// The API version without the group, such as `v1`.
    pub version: &'static str,
    /// Plural name in paths.
    pub plural: &'static str,
    /// The kind of its objects, such as `Secret`.
    pub kind: &'static str,
    /// Whether its objects are in namespaces.
    pub namespaced: bool,
}

impl Resource {
    /// A namespaced resource.
    pub const fn namespaced(
        group: &'static str,
        version: &'static str,
        plural: &'static str,
        kind: &'static str,
    ) -> Self {
        Self { group, version, plural, kind, namespaced: true }
    }

    /// A cluster-scoped resource.
    pub const fn cluster(
        group: &'static str,
        version: &'static str,
        plural: &'static str,
        kind: &'static str,
    ) -> Self {
        Self { group, version, plural, kind, namespaced: false }
    }

    /// Returns the `apiVersion` of its objects: `v1` or `group/version`.
    pub fn api_version(&self) -> String {
        coffer_types::meta::api_version(self.group, self.version)
    }

    /// The path of an object, or of the collection when `name` is "".
    pub fn path(&self, namespace: &str, name: &str, subresource: &str) -> String {
        let mut path = if self.group.is_empty() {
            format!("/api/{}", self.version)
        } else {
            format!("/apis/{}/{}", self.group, self.version)
        };
        if self.namespaced && !namespace.is_empty() {
            path.push_str("/namespaces/");
            percent_encode(namespace, &mut path);
        }
        path.push('/');
        path.push_str(self.plural);
        for part in [name, subresource] {
            if !part.is_empty() {
                path.push('/');
                percent_encode(part, &mut path);
            }
        }
        path
    }

    /// Converts this resource to the form that `kube`'s dynamic API needs.
    pub(crate) fn api_resource(&self) -> kube::core::ApiResource {
        kube::core::ApiResource {
            group: self.group.to_owned(),
            version: self.version.to_owned(),
            api_version: self.api_version(),
            kind: self.kind.to_owned(),
            plural: self.plural.to_owned(),
        }
    }
}

/// The core `secrets` resource.
pub const SECRETS: Resource = Resource::namespaced("", "v1", "secrets", "Secret");
/// The core `configmaps` resource.
pub const CONFIG_MAPS: Resource = Resource::namespaced("", "v1", "configmaps", "ConfigMap");
/// The core `pods` resource.
pub const PODS: Resource = Resource::namespaced("", "v1", "pods", "Pod");
/// The core `serviceaccounts` resource.
pub const SERVICE_ACCOUNTS: Resource = Resource::namespaced("", "v1", "serviceaccounts", "ServiceAccount");
/// The core `namespaces` resource.
pub const NAMESPACES: Resource = Resource::cluster("", "v1", "namespaces", "Namespace");
/// The core `events` resource, not that of `events.k8s.io`.
pub const EVENTS: Resource = Resource::namespaced("", "v1", "events", "Event");
/// The `leases` resource, which leader election uses.
pub const LEASES: Resource = Resource::namespaced("coordination.k8s.io", "v1", "leases", "Lease");

/// The UID and version that an object must still have for a deletion to succeed.
#[derive(Debug, Clone, Copy, Default)]
pub struct Preconditions<'a> {
    /// The required UID, or "" for any.
    pub uid: &'a str,
    /// The required resourceVersion, or "" for any.
    pub resource_version: &'a str,
}

/// A client for the requests that controllers send. Its errors never quote a response body.
#[derive(Clone)]
pub struct Api {
    client: kube::Client,
}

impl Api {
    /// Wraps `client`, which either uses HTTPS or calls a server in the same process.
    pub fn new(client: kube::Client) -> Self {
        Self { client }
    }

    /// Returns the underlying client, for watches.
    pub fn client(&self) -> &kube::Client {
        &self.client
    }

    /// All objects of the list at `path`, which can have selectors in its query. They are read page by page.
    pub async fn list<T: DeserializeOwned>(&self, path: &str) -> Result<Vec<T>, ApiError> {
        let separator = if path.contains('?') { '&' } else { '?' };
        let mut pages = Pages::new(&self.client, format!("{path}{separator}limit={PAGE_SIZE}"));

        let mut objects = Vec::new();
        while let Some(object) = pages.next().await? {
            objects.push(object);
        }
        Ok(objects)
    }

    /// Reads one object. Returns `None` if it does not exist.
    pub async fn get<T: DeserializeOwned>(
        &self,
        resource: &Resource,
        key: &ObjectKey,
    ) -> Result<Option<T>, ApiError> {
        let path = resource.path(&key.namespace, &key.name, "");
        match self.send(Method::GET, path, "", Vec::new()).await {
            Ok(object) => Ok(Some(object)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Creates an object in the namespace of `key`. If `subresource` is not empty, posts `body` to that subresource
    /// of the object `key` instead. `manager` is the field manager, or "" for the server's default.
    pub async fn create<T: DeserializeOwned>(
        &self,
        resource: &Resource,
        key: &ObjectKey,
        subresource: &str,
        body: &impl Serialize,
        manager: &str,
    ) -> Result<T, ApiError> {
        let name = if subresource.is_empty() { "" } else { &key.name };
        let path = with_manager(resource.path(&key.namespace, name, subresource), manager);
        self.send(Method::POST, path, "application/json", encode(body)?).await
    }

    /// Replaces an object.
    pub async fn update<T: DeserializeOwned>(
        &self,
        resource: &Resource,
        key: &ObjectKey,
        body: &impl Serialize,
        manager: &str,
    ) -> Result<T, ApiError> {
        let path = with_manager(resource.path(&key.namespace, &key.name, ""), manager);
        self.send(Method::PUT, path, "application/json", encode(body)?).await
    }

    /// Applies a JSON merge patch to an object or its subresource.
    pub async fn merge_patch<T: DeserializeOwned>(
        &self,
        resource: &Resource,
        key: &ObjectKey,
        subresource: &str,
        body: &impl Serialize,
        manager: &str,
    ) -> Result<T, ApiError> {
        let path = with_manager(resource.path(&key.namespace, &key.name, subresource), manager);
        self.send(Method::PATCH, path, "application/merge-patch+json", encode(body)?).await
    }

    /// Deletes an object, and returns whether it existed.
    pub async fn delete(
        &self,
        resource: &Resource,
        key: &ObjectKey,
        preconditions: Preconditions<'_>,
    ) -> Result<bool, ApiError> {
        let options = serde_json::json!({"kind": "DeleteOptions", "apiVersion": "v1"});
        self.delete_with(resource, key, preconditions, options).await
    }

    /// Deletes an object but not its dependents, which the garbage collector would otherwise remove. Returns whether
    /// the object existed.
    pub async fn delete_orphaning(
        &self,
        resource: &Resource,
        key: &ObjectKey,
        preconditions: Preconditions<'_>,
    ) -> Result<bool, ApiError> {
        let options =
            serde_json::json!({"kind": "DeleteOptions", "apiVersion": "v1", "propagationPolicy": "Orphan"});
        self.delete_with(resource, key, preconditions, options).await
    }

    async fn delete_with(
        &self,
        resource: &Resource,
        key: &ObjectKey,
        preconditions: Preconditions<'_>,
        mut body: serde_json::Value,
    ) -> Result<bool, ApiError> {
        for (field, value) in
            [("uid", preconditions.uid), ("resourceVersion", preconditions.resource_version)]
        {
            if !value.is_empty() {
                body["preconditions"][field] = value.into();
            }
        }
        let path = resource.path(&key.namespace, &key.name, "");
        match self.send::<IgnoredAny>(Method::DELETE, path, "application/json", encode(&body)?).await {
            Ok(_) => Ok(true),
            Err(error) if error.is_not_found() => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: String,
        content_type: &str,
        body: Vec<u8>,
    ) -> Result<T, ApiError> {
        let mut request = Request::builder().method(method).uri(path);
        if !content_type.is_empty() {
            request = request.header(http::header::CONTENT_TYPE, content_type);
        }
        let request =
            request.body(body).map_err(|_| ApiError::unreachable("the request could not be built"))?;
        self.request(request).await
    }

    /// Sends any request and decodes its JSON response.
    pub async fn request<T: DeserializeOwned>(&self, request: Request<Vec<u8>>) -> Result<T, ApiError> {
        self.client.request(request).await.map_err(ApiError::from)
    }
}

/// A failed request: the API server's error, or the reason why no usable response arrived.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    /// The HTTP status code, or 0 if there was no usable response.
    pub code: u16,
    /// The server's reason, or "".
    pub reason: String,
    /// The server's message, or what went wrong on the way. Never a body.
    pub message: String,
}

impl ApiError {
    /// Creates the error for a request that got no usable response. Its code is 0.
    pub fn unreachable(message: impl Into<String>) -> Self {
        Self { code: 0, reason: String::new(), message: message.into() }
    }

    /// Whether the server reported that the object or its resource type does not exist.
    pub fn is_not_found(&self) -> bool {
        self.code == 404
    }

    /// Whether the object has changed since it was read, or was replaced by another of the same name.
    pub fn is_conflict(&self) -> bool {
        self.reason == "Conflict"
    }

    /// Whether a creation failed because an object of this name exists.
    pub fn is_already_exists(&self) -> bool {
        self.reason == "AlreadyExists"
    }
}

impl From<kube::Error> for ApiError {
    fn from(error: kube::Error) -> Self {
        match error {
            // The body is not a Status, so it may be a proxy's: it is not shown, and it proves no
            // absence. The exception is the API server's own page for an unknown group.
            kube::Error::Api(status)
                if status.reason == "Failed to parse error data"
                    && status.message != "404 page not found" =>
            {
                let message = format!("the response has HTTP status {} and no Status object", status.code);
                Self { code: if status.code == 404 { 0 } else { status.code }, ..Self::unreachable(message) }
            }
            kube::Error::Api(status) => {
                Self { code: status.code, reason: status.reason, message: status.message }
            }
            kube::Error::HyperError(error) => Self::unreachable(with_causes(&error)),
            kube::Error::Service(error) => Self::unreachable(with_causes(error.as_ref())),
            kube::Error::HttpError(error) => Self::unreachable(error.to_string()),
            kube::Error::ReadEvents(error) => Self::unreachable(with_causes(&error)),
            kube::Error::Auth(_) => Self::unreachable("the API server's credentials could not be read"),
            // The other variants print what they could not decode.
            _ => Self::unreachable("the API server's response could not be decoded"),
        }
    }
}

/// Formats an error with its causes. They name hosts, addresses and TLS alerts, but never content.
fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        // Some errors already print their cause.
        if !text.ends_with(&error.to_string()) {
            text = format!("{text}: {error}");
        }
        cause = error.source();
    }
    text
}

fn encode(body: &impl Serialize) -> Result<Vec<u8>, ApiError> {
    serde_json::to_vec(body).map_err(|_| ApiError::unreachable("the request's body could not be encoded"))
}

fn with_manager(mut path: String, manager: &str) -> String {
    if !manager.is_empty() {
        path.push_str("?fieldManager=");
        percent_encode(manager, &mut path);
    }
    path
}

/// Appends `text` with everything but RFC 3986's unreserved characters escaped.
pub fn percent_encode(text: &str, out: &mut String) {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    out.extend(utf8_percent_encode(text, RESERVED));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths() {
        let cases = [
            (SECRETS.path("ns", "db", ""), "/api/v1/namespaces/ns/secrets/db"),
            (SECRETS.path("", "", ""), "/api/v1/secrets"),
            (NAMESPACES.path("ignored", "ns", ""), "/api/v1/namespaces/ns"),
            (SERVICE_ACCOUNTS.path("ns", "a", "token"), "/api/v1/namespaces/ns/serviceaccounts/a/token"),
            (LEASES.path("ns", "a", ""), "/apis/coordination.k8s.io/v1/namespaces/ns/leases/a"),
            (SECRETS.path("../x", "a/b?c", ""), "/api/v1/namespaces/..%2Fx/secrets/a%2Fb%3Fc"),
        ];
        for (path, expected) in cases {
            assert_eq!(path, expected);
        }
    }

    #[test]
    fn a_decoding_error_shows_nothing_of_the_body() {
        let error = serde_json::from_str::<u8>("\"hunter2\"").unwrap_err();
        assert!(error.to_string().contains("hunter2"), "the premise of this test");
        assert!(!ApiError::from(kube::Error::SerdeError(error)).to_string().contains("hunter2"));
    }

    #[test]
    fn managers_are_escaped() {
        assert_eq!(with_manager("/p".to_owned(), "a.io/b"), "/p?fieldManager=a.io%2Fb");
        assert_eq!(with_manager("/p".to_owned(), ""), "/p");
    }
}

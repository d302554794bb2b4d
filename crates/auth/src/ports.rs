//! The traits between the parts of the API server: authentication, authorization, admission and storage.
//!
//! The HTTP layer calls these traits, and the authenticators, authorizers and admission plugins implement
//! them, so neither side depends on the other.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coffer_lang::label_selector::LabelSelector;
use coffer_runtime::metrics::Registry;
use coffer_store::registry::{Predicate, Stored};
use coffer_types::fields::Schema;
use coffer_types::meta::GroupVersionKind;
use coffer_types::{Status, Value};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio_util::sync::CancellationToken;

use crate::authz::Selectors;
pub use crate::reinvocation::Reinvocation;
pub use crate::trail::Trail;

/// The maximum size of a request body in bytes, which is upstream's limit.
pub const MAX_BODY: usize = 3 * 1024 * 1024;

/// The identity of the user who sends a request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct UserInfo {
    /// User name.
    pub name: String,
    /// UID, or "".
    pub uid: String,
    /// The groups that the user belongs to.
    pub groups: Vec<String>,
    /// Further attributes from the authenticator, such as the pod that a token is bound to.
    pub extra: BTreeMap<String, Vec<String>>,
}

impl UserInfo {
    /// Converts the user to the `UserInfo` object of admission reviews and audit events.
    pub fn to_value(&self) -> Value {
        let texts = |texts: &[String]| {
            Value::from(texts.iter().map(|text| text.as_str().into()).collect::<Vec<Value>>())
        };

        let mut user = Value::object();
        user.set_str(&["username"], &self.name);
        user.set_str(&["uid"], &self.uid);
        if !self.groups.is_empty() {
            user.set(&["groups"], texts(&self.groups));
        }
        for (key, values) in &self.extra {
            user.set(&["extra", key], texts(values));
        }
        user
    }
}

/// The parts of a request that can identify its user.
pub struct Credentials<'a> {
    /// Headers of the request.
    pub headers: &'a http::HeaderMap,
    /// The client's certificate chain in DER, leaf first; unverified.
    pub certificates: &'a [Vec<u8>],
}

/// The kind of authenticator that identified a user, as recorded in request logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum AuthenticationSource {
    /// None: the request had no credentials.
    #[default]
    Anonymous,
    /// A client certificate, or an authenticating proxy that has one.
    ClientCertificate,
    /// The token file, a JWT issuer or the token webhook; [`Authenticator::identify`] names which.
    TokenFile,
    /// A token from TokenRequest.
    ServiceAccountToken,
    /// A service account token that is stored in a Secret.
    LegacyServiceAccountToken,
    /// A bootstrap token.
    BootstrapToken,
    /// A component of this process, such as a built-in controller.
    InProcess,
}

impl AuthenticationSource {
    /// The name of the source in request logs.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Anonymous => "anonymous",
            Self::ClientCertificate => "client-certificate",
            Self::TokenFile => "token-file",
            Self::ServiceAccountToken => "service-account-token",
            Self::LegacyServiceAccountToken => "legacy-service-account-token",
            Self::BootstrapToken => "bootstrap-token",
            Self::InProcess => "in-process",
        }
    }
}

/// The result of authenticating a request.
#[derive(Debug, Clone, Default)]
pub struct Authenticated {
    /// The user, `system:authenticated` or `system:unauthenticated` included.
    pub user: UserInfo,
    /// The kind of authenticator that identified the user.
    pub source: AuthenticationSource,
    /// The messages for the response's `Warning` headers.
    pub warnings: Vec<String>,
}

/// Identifies the user who sends a request. An error is a 401. A request without credentials may be
/// anonymous.
#[async_trait]
pub trait Authenticator: Send + Sync + 'static {
    /// Authenticates one request. Impersonation is applied later.
    async fn authenticate(&self, credentials: Credentials<'_>) -> Result<Authenticated, Status>;

    /// Authenticates a request for `path`, and returns the authenticator's name for logs.
    async fn identify(
        &self,
        credentials: Credentials<'_>,
        _path: &str,
    ) -> Result<(Authenticated, &'static str), Status> {
        let found = self.authenticate(credentials).await?;
        let name = found.source.as_str();
        Ok((found, name))
    }
}

/// The properties of a request that authorizers decide on.
#[derive(Debug, Clone, Default)]
pub struct Attributes {
    /// The user who sends the request.
    pub user: UserInfo,
    /// The Kubernetes verb, such as `get`, `list` or `create`.
    pub verb: String,
    /// The API group of the requested resource, or "" for the core group.
    pub group: String,
    /// The API version of the requested resource.
    pub version: String,
    /// The plural name of the requested resource.
    pub resource: String,
    /// The requested subresource, or "".
    pub subresource: String,
    /// The request's namespace, or "".
    pub namespace: String,
    /// The name of the requested object, or "".
    pub name: String,
    /// The node that a `spec.nodeName` field selector pins, or "".
    pub selected_node: String,
    /// Whether the request is for an API resource, as opposed to a path such as `/healthz`.
    pub resource_request: bool,
    /// Path, for requests that are not about a resource.
    pub path: String,
}

/// An authorizer's decision on a request. Each variant holds the reason, which may be empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// The request is allowed.
    Allow(String),
    /// The request is denied, and no later authorizer is called.
    Deny(String),
    /// The next authorizer decides. If none allows the request, it is denied.
    NoOpinion(String),
}

/// Decides whether a user may do something.
#[async_trait]
pub trait Authorizer: Send + Sync + 'static {
    /// Returns the decision and any error that occurred while evaluating it, which a review reports as
    /// `evaluationError`.
    async fn authorize(&self, attributes: &Attributes) -> (Decision, Option<String>);

    /// Decides on a request whose field and label `selectors` narrow the objects that it accesses.
    async fn authorize_selected(
        &self,
        attributes: &Attributes,
        _selectors: &Selectors,
    ) -> (Decision, Option<String>) {
        self.authorize(attributes).await
    }

    /// Returns a copy that no reload affects, for a request that needs several consistent decisions. Returns `None` if
    /// this authorizer is never reloaded.
    fn snapshot(&self) -> Option<Box<dyn Authorizer>> {
        None
    }
}

/// The operation that admission is asked to allow: `CREATE`, `UPDATE`, `DELETE` or `CONNECT`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// A new object.
    Create,
    /// A changed object.
    Update,
    /// A deletion.
    Delete,
    /// A stream to a pod, such as `exec`. The admitted object holds the stream's options.
    Connect,
}

/// A request as admission plugins see it, without the new object.
pub struct Admission<'a> {
    /// The user, the verb and the target of the request.
    pub attributes: &'a Attributes,
    /// The kind of write.
    pub operation: Operation,
    /// Kind of the object.
    pub kind: &'a str,
    /// The object as it is stored now; `None` on create.
    pub old: Option<&'a Value>,
    /// Whether nothing will be stored.
    pub dry_run: bool,
    /// The further details that admission webhooks and policies need.
    pub context: &'a Context<'a>,
}

/// The details of a request that only admission webhooks and policies use.
pub struct Context<'a> {
    /// Converts and encodes the request's object.
    pub forms: &'a dyn Forms,
    /// The object's name in the request. It is empty if the server generates the name, and for a collection.
    pub name: &'a str,
    /// `CreateOptions`, `UpdateOptions` or `DeleteOptions`.
    pub options: &'a Value,
    /// The time on the monotonic clock by which the response is due.
    pub deadline: Option<Duration>,
    /// Tracks which mutating webhooks and policies must be called a second time, because the object changed after their
    /// first call.
    pub reinvocation: &'a Reinvocation,
    /// Collects the request's audit annotations.
    pub trail: &'a Trail,
}

/// A resource that serves the same objects as the requested one, in another group or version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Equivalent {
    /// Group of the resource.
    pub group: String,
    /// The resource's API version.
    pub version: String,
    /// The resource's plural name.
    pub resource: String,
    /// The kind of the objects in that resource.
    pub kind: GroupVersionKind,
}

/// Why a patched object cannot be decoded. `Display` is upstream's message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UndecodablePatch {
    /// The patch has turned it into an object of another known kind.
    #[error("{0}")]
    OtherKind(String),
    /// Anything else.
    #[error("{0}")]
    Invalid(String),
}

/// Converts, encodes and decodes the object of a request in each of its versions. Errors never contain field
/// values.
#[async_trait]
pub trait Forms: Send + Sync {
    /// The kind of the request's object. For a subresource such as `scale`, this is the subresource's kind.
    fn kind(&self) -> &GroupVersionKind;

    /// Returns the other resources that serve the same objects.
    fn equivalents(&self) -> Vec<Equivalent>;

    /// Converts `object` to the equivalent kind `to`.
    async fn convert(&self, object: &Value, to: &GroupVersionKind) -> Result<Value, String>;

    /// Encodes an object of `kind` as JSON.
    fn encode(&self, object: &Value, kind: &GroupVersionKind) -> Result<Vec<u8>, String>;

    /// Decodes the result of patching an object of `kind`, without applying defaults. Also returns the
    /// messages about the unknown fields that were dropped.
    fn decode(
        &self,
        patched: &Value,
        kind: &GroupVersionKind,
    ) -> Result<(Value, Vec<String>), UndecodablePatch>;

    /// Returns the schema that determines how objects of `kind` are merged.
    fn schema(&self, kind: &GroupVersionKind) -> Schema<'_>;

    /// Fills in the defaults of `kind`.
    fn default(&self, object: &mut Value, kind: &GroupVersionKind);
}

/// The services that an admission plugin receives when the server starts.
pub struct Startup {
    /// Metrics of the process.
    pub metrics: Arc<Registry>,
    /// Cancelled when the plugin's background tasks must stop.
    pub stop: CancellationToken,
}

/// An admission plugin, which changes or rejects objects before they are stored. It implements
/// [`Admit::mutate`], [`Admit::validate`] or both.
#[async_trait]
pub trait Admit: Send + Sync + 'static {
    /// Changes or rejects `object`, which is `None` on delete. Warnings go to the client.
    async fn mutate(
        &self,
        _request: &Admission<'_>,
        _object: Option<&mut Value>,
        _warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        Ok(())
    }

    /// Whether the plugin runs after all others and sees their result, because upstream has its logic in the
    /// storage layer.
    fn is_last(&self) -> bool {
        false
    }

    /// Starts the plugin's background tasks. It is called once, inside a Tokio runtime, when the server
    /// starts.
    fn start(self: Arc<Self>, _startup: &Startup) {}

    /// Waits until the plugin has seen every write to a resource that was committed before this call. A changed webhook
    /// configuration or policy then applies to the writer's next request.
    async fn caught_up(&self, _resource: &GroupResource) {}

    /// Accepts or rejects the final object, without changing it.
    async fn validate(
        &self,
        _request: &Admission<'_>,
        _object: Option<&Value>,
        _warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        Ok(())
    }
}

/// A resource or subresource that stores nothing: TokenReview, SubjectAccessReview, `serviceaccounts/token`.
#[async_trait]
pub trait CreateOnly: Send + Sync + 'static {
    /// Handles a POST of the decoded `object`, and returns the body of the 201 response.
    async fn create(&self, attributes: &Attributes, object: Value, dry_run: bool) -> Result<Value, Status>;

    /// Returns the warning header for a POST of `object`, if there is one.
    fn warning(&self, _object: &Value) -> Option<String> {
        None
    }
}

/// Every admission plugin, in upstream's order.
pub type AdmissionChain = Vec<Arc<dyn Admit>>;

/// The API group and plural name that identify a resource. The core group is "".
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct GroupResource {
    /// The API group, or "" for the core group.
    pub group: String,
    /// The resource's plural name, such as `secrets`.
    pub resource: String,
}

impl GroupResource {
    /// Creates the name of `resource` in `group`.
    pub fn new(group: &str, resource: &str) -> Self {
        Self { group: group.to_owned(), resource: resource.to_owned() }
    }
}

/// The description of a served resource that garbage collection and namespace deletion need.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServedResource {
    /// Group and plural.
    pub name: GroupResource,
    /// The API version in which [`Objects`] returns the objects.
    pub version: String,
    /// Kind of one object.
    pub kind: String,
    /// Whether objects live in namespaces.
    pub namespaced: bool,
}

/// The `propagationPolicy` of a deletion, which determines what happens to the object's dependents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Propagation {
    /// The object is deleted at once, and its dependents afterwards.
    #[default]
    Background,
    /// The object is deleted after its dependents.
    Foreground,
    /// The dependents are kept.
    Orphan,
}

/// The preconditions and the propagation policy of a deletion.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Deletion {
    /// If set, the object is deleted only if it has this UID.
    pub uid: Option<String>,
    /// If set, the object is deleted only if it has this `resourceVersion`.
    pub resource_version: Option<String>,
    /// The propagation policy. With `None`, the object's finalizers decide, and otherwise the kind's default.
    pub propagation: Option<Propagation>,
}

/// An event in a watch of one resource.
#[derive(Debug, Clone, PartialEq)]
pub enum Change {
    /// All current objects. This is the first event, and it recurs whenever the watch has to restart.
    Reset(Vec<Value>),
    /// An object was created or updated.
    Applied(Box<Value>),
    /// An object was deleted. The value is its last state.
    Deleted(Box<Value>),
}

/// An item of [`Objects::watch_confirmed`].
#[derive(Debug, Clone, PartialEq)]
pub enum Watched {
    /// Stored objects have changed.
    Changed(Change),
    /// The earlier items include every change that the store had when the query with this number was sent.
    Current(u64),
}

/// The part of a resource's objects that a watcher needs. Nothing else is decoded for that watcher.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Interest {
    /// Every object in full.
    Whole,
    /// The metadata of every object, without `managedFields`.
    Metadata,
    /// In full, the objects in which a selectable field (first) has the given value (second).
    Field(&'static str, &'static str),
}

impl Predicate for Interest {
    fn is_everything(&self) -> bool {
        !matches!(self, Self::Field(..))
    }

    fn matches(&self, stored: &Stored) -> bool {
        match self {
            Self::Whole | Self::Metadata => true,
            Self::Field(name, wanted) => stored.field(name) == Some(*wanted),
        }
    }
}

/// Access to stored objects for the server's own components: authenticators, admission plugins and
/// controllers.
///
/// Writes go through the resource's strategy (defaulting, validation, finalizers) and are
/// always allowed. Every object carries `apiVersion`, `kind` and `resourceVersion`.
#[async_trait]
pub trait Objects: Send + Sync + 'static {
    /// Returns an object, or `None` if it does not exist. With `live`, the result is current; otherwise it
    /// may come from a cache.
    async fn get(
        &self,
        resource: &GroupResource,
        namespace: &str,
        name: &str,
        live: bool,
    ) -> Result<Option<Value>, Status>;

    /// Returns one selectable field of an object, such as `status.phase`, or `None` if the object does not
    /// exist. An implementation may avoid decoding the object.
    async fn field(
        &self,
        resource: &GroupResource,
        namespace: &str,
        name: &str,
        field: &'static str,
        live: bool,
    ) -> Result<Option<String>, Status> {
        let path: Vec<&str> = field.split('.').collect();
        let found = self.get(resource, namespace, name, live).await?;
        Ok(found.map(|object| object.str_at(&path).to_owned()))
    }

    /// Returns every object in `namespace`, or in all namespaces if that is empty.
    async fn list(&self, resource: &GroupResource, namespace: &str) -> Result<Vec<Value>, Status>;

    /// Returns every object in `namespace`, or in all namespaces if that is empty, possibly from a cache that lacks the
    /// latest writes.
    async fn cached(&self, resource: &GroupResource, namespace: &str) -> Result<Vec<Value>, Status> {
        self.list(resource, namespace).await
    }

    /// Creates `object` in the namespace that its metadata names, and returns the stored object.
    async fn create(&self, resource: &GroupResource, object: Value) -> Result<Value, Status>;

    /// Replaces an object as a PUT does, with a 409 if its `resourceVersion` is not the stored one.
    /// `subresource` is "", `status`, `finalize` or `binding`.
    async fn update(
        &self,
        resource: &GroupResource,
        subresource: &str,
        object: Value,
    ) -> Result<Value, Status>;

    /// Deletes an object. The error is a 404 if it does not exist.
    async fn delete(
        &self,
        resource: &GroupResource,
        namespace: &str,
        name: &str,
        deletion: &Deletion,
    ) -> Result<(), Status>;

    /// Streams the current objects and then every change, limited to `interest`. The stream never ends; after
    /// the server has stopped, it stays pending.
    fn watch(&self, resource: &GroupResource, interest: Interest) -> BoxStream<'static, Change> {
        let items = self.watch_confirmed(resource, interest, futures::stream::pending().boxed());
        let change = |item| match item {
            Watched::Changed(change) => Some(change),
            Watched::Current(_) => None,
        };
        items.filter_map(move |item| std::future::ready(change(item))).boxed()
    }

    /// Like [`Objects::watch`], and also responds to each number in `queries` with [`Watched::Current`], as soon as the
    /// store confirms that. The stream ends with `queries`.
    fn watch_confirmed(
        &self,
        resource: &GroupResource,
        interest: Interest,
        queries: BoxStream<'static, u64>,
    ) -> BoxStream<'static, Watched>;

    /// Returns every resource that can be listed and deleted. The same `Arc` is returned until the list
    /// changes.
    fn served(&self) -> Arc<[ServedResource]>;

    /// Returns every resource in each of its versions, sorted by group, version and plural name.
    fn versions(&self) -> Arc<[ServedResource]>;

    /// Returns the OpenAPI schema of one of [`Objects::versions`], with its references inlined.
    fn schema(&self, resource: &ServedResource) -> Option<Value>;

    /// Returns an object in the version of `resource`, or `None` if it does not exist. Without `live`, it may come from
    /// a cache.
    async fn get_in(
        &self,
        resource: &ServedResource,
        namespace: &str,
        name: &str,
        live: bool,
    ) -> Result<Option<Value>, Status>;

    /// Returns the objects in `namespace` that match `selector`, in the version of `resource`. They may come from a
    /// cache.
    async fn selected(
        &self,
        resource: &ServedResource,
        namespace: &str,
        selector: &LabelSelector,
    ) -> Result<Vec<Value>, Status>;
}

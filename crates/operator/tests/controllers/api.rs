//! A simulated API server with objects, watches and finalizers, which records every request.
//!
//! It has no schemas and no RBAC. The tests in `tests/peers` cover those on a real kube-apiserver.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use coffer_sim::clock::SimClock;
use coffer_types::time::{Clock, rfc3339};
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::body::Frame;
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use tokio::sync::mpsc;

/// The audience of a ServiceAccount token whose request names none.
pub(crate) const AUDIENCE: &str = "https://api.test";

/// The collection or object that a request addresses, without any subresource.
///
/// Recordings store it as an array of the three fields.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize)]
pub(crate) struct Location {
    pub(crate) plural: String,
    /// Empty for a cluster-scoped object, and for a list across all namespaces.
    pub(crate) namespace: String,
    /// Empty for a collection.
    pub(crate) name: String,
}

impl Location {
    pub(crate) fn new(plural: &str, namespace: &str, name: &str) -> Self {
        Self { plural: plural.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() }
    }

    /// Returns whether a list or watch of this collection covers the object at `object`.
    fn includes(&self, object: &Self) -> bool {
        object.plural == self.plural && (self.namespace.is_empty() || object.namespace == self.namespace)
    }
}

type HttpResponse = Response<UnsyncBoxBody<Bytes, Infallible>>;
/// A response that is not streamed, with the size of its body in bytes.
type SizedResponse = (HttpResponse, usize);
/// The query parameters of a request, which are still percent-encoded.
type Query = BTreeMap<String, String>;

/// A request that the server has received.
#[derive(Debug, Clone)]
pub(crate) struct RecordedRequest {
    /// The name that the sender's client was created with.
    pub(crate) client: &'static str,
    /// The monotonic time of its arrival.
    pub(crate) at: Duration,
    pub(crate) method: Method,
    pub(crate) location: Location,
    pub(crate) query: String,
    pub(crate) accept: String,
    /// The size of the response's body. It is 0 for a watch, and for a forbidden, absent or silenced resource.
    pub(crate) response_bytes: usize,
}

impl RecordedRequest {
    /// Returns whether the request tries to change an object. Events and dry runs do not count.
    pub(crate) fn writes(&self) -> bool {
        self.method != Method::GET && !self.query.contains("dryRun") && self.location.plural != "events"
    }
}

#[derive(Default)]
struct State {
    objects: BTreeMap<Location, Json>,
    version: u64,
    /// Earlier states of objects by resource version, which serve lists at an exact version. Only PushSecrets,
    /// deleted objects and, if a test opts in, Secrets are kept.
    history: BTreeMap<u64, (Location, Json)>,
    /// Whether the history keeps Secrets even though their fields are not tracked.
    remembers_secrets: bool,
    watches: Vec<Watch>,
    requests: Vec<RecordedRequest>,
    /// The total size of the change events that were produced for watches.
    watched_bytes: usize,
    /// The resources whose CRD is not installed. Requests for them get 404.
    absent: BTreeSet<String>,
    /// The resources, or discovery and health paths, whose requests get 403.
    forbidden: BTreeSet<String>,
    /// The resource whose watches are rejected.
    unwatchable: Option<&'static str>,
    /// The resources whose requests never get a response.
    silent: BTreeSet<String>,
    /// Whether the server rejects streaming lists, as Kubernetes 1.30 does.
    has_only_pages: bool,
    /// Whether Secrets get `managedFields`.
    tracks_fields: bool,
    /// The watch events that are held back, each with its channel. It is `None` while watches are not delayed.
    delayed: Option<Vec<(mpsc::UnboundedSender<Bytes>, Bytes)>>,
}

/// The fault that an [`Interceptor`] injects into one request.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Fault {
    None,
    /// The request fails with this HTTP status and has no effect.
    Reject(u16),
    /// The request takes effect, but the client gets a timeout.
    LoseResponse,
    /// The request seems to succeed, but has no effect.
    Swallow,
    /// The client waits forever. `applied` says whether the request takes effect.
    Hang {
        applied: bool,
    },
}

/// Chooses the fault of each request of one client, and may change its body. It does not see lists and watches.
pub(crate) type Interceptor = Arc<dyn Fn(&Method, &Location, &mut Json) -> Fault + Send + Sync>;

/// An open watch. Dropping it ends the client's stream.
struct Watch {
    plural: String,
    namespace: String,
    partial: bool,
    sender: mpsc::UnboundedSender<Bytes>,
}

/// The simulated API server. Its methods change objects directly, whereas operators reach it through a client.
pub(crate) struct Server {
    state: Mutex<State>,
    clock: SimClock,
}

impl Server {
    pub(crate) fn new(clock: SimClock) -> Arc<Self> {
        Arc::new(Self { state: Mutex::default(), clock })
    }

    /// Returns a client without faults, whose requests are recorded under `name`.
    pub(crate) fn client(self: &Arc<Self>, name: &'static str) -> kube::Client {
        self.intercepted_client(name, Arc::new(|_, _, _| Fault::None))
    }

    /// Returns a client whose requests pass through `interceptor` first.
    pub(crate) fn intercepted_client(
        self: &Arc<Self>,
        name: &'static str,
        interceptor: Interceptor,
    ) -> kube::Client {
        kube::Client::new(Connection { server: self.clone(), name, interceptor }, "default")
    }

    /// Gives Secrets `managedFields` from now on.
    pub(crate) fn track_fields(&self) {
        self.state.lock().tracks_fields = true;
    }

    /// Holds back all watch events, or releases them.
    pub(crate) fn delay_watches(&self, delayed: bool) {
        let mut state = self.state.lock();
        let held = state.delayed.take().unwrap_or_default();
        if delayed {
            state.delayed = Some(held);
        } else {
            held.into_iter().for_each(|(sender, line)| drop(sender.send(line)));
        }
    }

    /// Deletes an object without a request. Its finalizers apply.
    pub(crate) fn delete_object(&self, plural: &str, namespace: &str, name: &str) {
        self.remove(&mut self.state.lock(), &Location::new(plural, namespace, name));
    }

    /// Runs the garbage collector once: deletes the objects whose owners are all gone. Returns whether there
    /// were any.
    pub(crate) fn collect_garbage(&self) -> bool {
        let mut state = self.state.lock();
        let exists =
            |owner: &Json| state.objects.values().any(|object| object["metadata"]["uid"] == owner["uid"]);
        let orphans = state.objects.iter().filter(|(_, object)| {
            let owners = object["metadata"]["ownerReferences"].as_array();
            object["metadata"]["deletionTimestamp"].is_null()
                && owners.is_some_and(|owners| !owners.is_empty() && !owners.iter().any(exists))
        });
        let orphans: Vec<Location> = orphans.map(|(location, _)| location.clone()).collect();
        orphans.iter().for_each(|location| drop(self.remove(&mut state, location)));
        !orphans.is_empty()
    }

    /// Advances the resource version. UIDs derive from it, so this keeps the UIDs of two servers apart.
    pub(crate) fn skip_versions(&self, count: u64) {
        self.state.lock().version += count;
    }

    /// Adds the present state of an object to the history, so that a list at this version finds it later.
    pub(crate) fn remember(&self, plural: &str, namespace: &str, name: &str) {
        let object = self.get(plural, namespace, name).unwrap();
        let version = object["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap();
        self.state.lock().history.insert(version, (Location::new(plural, namespace, name), object));
    }

    /// Adds every later state of every Secret to the history.
    pub(crate) fn remember_secrets(&self) {
        self.state.lock().remembers_secrets = true;
    }

    /// Clears the history, as the compaction of etcd does after some minutes.
    pub(crate) fn compact(&self) {
        self.state.lock().history.clear();
    }

    /// Returns the recorded requests, and clears the record.
    pub(crate) fn take_requests(&self) -> Vec<RecordedRequest> {
        std::mem::take(&mut self.state.lock().requests)
    }

    /// Returns a value that changes with every request and watch event.
    pub(crate) fn activity(&self) -> (usize, usize) {
        let state = self.state.lock();
        (state.requests.len(), state.watched_bytes)
    }

    /// Returns the total size of the change events that were produced for watches.
    pub(crate) fn watched_bytes(&self) -> usize {
        self.state.lock().watched_bytes
    }

    /// Installs or removes the CRD of a resource. Its objects stay.
    pub(crate) fn install(&self, plural: &str, installed: bool) {
        let mut state = self.state.lock();
        if installed {
            state.absent.remove(plural)
        } else {
            state.absent.insert(plural.to_owned())
        };
    }

    /// Ends the watches of one resource and rejects new ones, until this is called with `None`.
    pub(crate) fn break_watches(&self, plural: Option<&'static str>) {
        let mut state = self.state.lock();
        state.unwatchable = plural;
        state.watches.retain(|watch| Some(&*watch.plural) != plural);
    }

    /// Rejects streaming lists from now on, so that clients must list in pages.
    pub(crate) fn serve_only_pages(&self) {
        self.state.lock().has_only_pages = true;
    }

    /// Responds with 403 to all further requests for a resource.
    pub(crate) fn forbid(&self, plural: &str) {
        self.state.lock().forbidden.insert(plural.to_owned());
    }

    /// Sets whether requests for a resource hang without a response.
    pub(crate) fn silence(&self, plural: &str, silent: bool) {
        let mut state = self.state.lock();
        if silent {
            state.silent.insert(plural.to_owned())
        } else {
            state.silent.remove(plural)
        };
    }

    pub(crate) fn get(&self, plural: &str, namespace: &str, name: &str) -> Option<Json> {
        self.state.lock().objects.get(&Location::new(plural, namespace, name)).cloned()
    }

    /// Returns the objects of a resource in all namespaces.
    pub(crate) fn all(&self, plural: &str) -> Vec<Json> {
        let state = self.state.lock();
        state
            .objects
            .iter()
            .filter(|(key, _)| key.plural == plural)
            .map(|(_, object)| object.clone())
            .collect()
    }

    pub(crate) fn count(&self, plural: &str, namespace: &str) -> usize {
        let state = self.state.lock();
        state.objects.keys().filter(|key| key.plural == plural && key.namespace == namespace).count()
    }

    /// Creates or replaces an object without a request.
    pub(crate) fn put(&self, plural: &str, namespace: &str, name: &str, mut object: Json) {
        let location = Location::new(plural, namespace, name);
        let mut state = self.state.lock();
        let old = state.objects.get(&location).cloned();
        if state.tracks_fields && plural == "secrets" {
            crate::fields::track(old.as_ref(), &mut object, "kubectl");
        }
        self.store(&mut state, location, old, object, false);
    }

    /// Replaces all objects with recorded ones, which keep their UIDs and resourceVersions. No operator may run.
    pub(crate) fn restore(&self, objects: Vec<(Location, Json)>) {
        let mut state = self.state.lock();
        for (_, object) in &objects {
            let version = object["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap();
            state.version = state.version.max(version);
        }
        state.objects = BTreeMap::from_iter(objects);
        state.history.clear();
    }

    /// Changes an object without a request.
    pub(crate) fn edit(&self, plural: &str, namespace: &str, name: &str, change: impl FnOnce(&mut Json)) {
        let mut object = self.get(plural, namespace, name).unwrap();
        change(&mut object);
        self.put(plural, namespace, name, object);
    }

    /// Deletes every object in a namespace, as the namespace controller does. Finalizers apply.
    pub(crate) fn delete_namespace(&self, namespace: &str) {
        let mut state = self.state.lock();
        let locations: Vec<Location> =
            state.objects.keys().filter(|key| key.namespace == namespace).cloned().collect();
        for location in locations {
            self.remove(&mut state, &location);
        }
    }

    /// Stores `new` under the next resource version, notifies the watches, and returns it with the server's
    /// metadata.
    ///
    /// An object that is being deleted disappears once it has no finalizer. With `keeps_generation`, a changed
    /// spec does not increment the generation.
    fn store(
        &self,
        state: &mut State,
        location: Location,
        old: Option<Json>,
        mut new: Json,
        keeps_generation: bool,
    ) -> Json {
        state.version += 1;
        let metadata = &mut new["metadata"];
        metadata["name"] = location.name.as_str().into();
        metadata["resourceVersion"] = state.version.to_string().into();
        if !location.namespace.is_empty() {
            metadata["namespace"] = location.namespace.as_str().into();
        }
        match &old {
            None => {
                metadata["uid"] = format!("uid-{}", state.version).into();
                metadata["creationTimestamp"] = rfc3339(self.clock.now()).into();
                metadata["generation"] = 1.into();
            }
            Some(old) => {
                for field in ["uid", "creationTimestamp", "deletionTimestamp"] {
                    metadata[field] = old["metadata"][field].clone();
                }
                let generation = old["metadata"]["generation"].as_i64().unwrap_or(1);
                let changed = !keeps_generation && old["spec"] != new["spec"];
                new["metadata"]["generation"] = (generation + i64::from(changed)).into();
            }
        }

        // The tests give an ExternalSecret `managedFields` only for its finalizers, so both go together.
        if location.plural == "externalsecrets" && new["metadata"]["finalizers"] == json!([]) {
            new["metadata"]["managedFields"].take();
        }
        drop_nulls(&mut new["metadata"]);

        let is_tracked = location.plural == "secrets" && (state.tracks_fields || state.remembers_secrets);
        if location.plural == "pushsecrets" || is_tracked || new["metadata"]["deletionTimestamp"].is_string()
        {
            state.history.insert(state.version, (location.clone(), new.clone()));
        }

        let finalizers = new["metadata"]["finalizers"].as_array().is_some_and(|list| !list.is_empty());
        if new["metadata"]["deletionTimestamp"].is_string() && !finalizers {
            state.objects.remove(&location);
            self.notify_watches(state, &location, "DELETED", &new);
        } else {
            state.objects.insert(location.clone(), new.clone());
            self.notify_watches(state, &location, if old.is_none() { "ADDED" } else { "MODIFIED" }, &new);
        }
        new
    }

    /// Starts the deletion of an object, and returns its last state unless it does not exist.
    fn remove(&self, state: &mut State, location: &Location) -> Option<Json> {
        let old = state.objects.get(location).cloned()?;
        if old["metadata"]["deletionTimestamp"].is_string() {
            return Some(old);
        }
        let mut new = old.clone();
        new["metadata"]["deletionTimestamp"] = rfc3339(self.clock.now()).into();
        let old_marked = new.clone();
        Some(self.store(state, location.clone(), Some(old_marked), new, true))
    }

    /// Removes the owner with this `uid` from the objects that list it first.
    fn orphan(&self, state: &mut State, uid: &Json) {
        for (location, old) in state.objects.clone() {
            if old["metadata"]["ownerReferences"][0]["uid"] == *uid {
                let mut new = old.clone();
                new["metadata"]["ownerReferences"].as_array_mut().unwrap().remove(0);
                self.store(state, location, Some(old), new, false);
            }
        }
    }

    /// Sends an event of the type `kind` to each watch that covers the object, and drops closed watches.
    fn notify_watches(&self, state: &mut State, location: &Location, kind: &str, object: &Json) {
        let mut watched_bytes = 0;
        let State { watches, delayed, .. } = state;
        watches.retain(|watch| {
            if watch.plural != location.plural
                || !(watch.namespace.is_empty() || watch.namespace == location.namespace)
            {
                return true;
            }
            let object = if watch.partial { partial(object) } else { object.clone() };
            let line = event_line(kind, &object);
            watched_bytes += line.len();
            if let Some(delayed) = delayed {
                delayed.push((watch.sender.clone(), Bytes::from(line)));
                return true;
            }
            watch.sender.send(Bytes::from(line)).is_ok()
        });
        state.watched_bytes += watched_bytes;
    }

    /// Records and handles one request. Returns `None` if the request is to hang.
    fn respond(&self, client: &'static str, request: &Request<()>, body: &Json) -> Option<HttpResponse> {
        let path = request.uri().path();
        let (location, is_status) = parse_path(path);
        let raw_query = request.uri().query().unwrap_or_default();
        let query = parse_query(raw_query);
        let accept =
            request.headers().get("accept").and_then(|value| value.to_str().ok()).unwrap_or_default();
        let metadata_only = accept.contains("as=PartialObjectMetadata");

        let mut state = self.state.lock();
        let request_index = state.requests.len();
        state.requests.push(RecordedRequest {
            client,
            at: self.clock.monotonic(),
            method: request.method().clone(),
            location: location.clone(),
            query: raw_query.to_owned(),
            accept: accept.to_owned(),
            response_bytes: 0,
        });

        if state.silent.contains(&location.plural) {
            return None;
        }
        if state.forbidden.contains(&location.plural) {
            return Some(failure(403, "Forbidden", "the role does not allow this").0);
        }
        if state.absent.contains(&location.plural) {
            return Some(failure(404, "NotFound", "the server could not find the requested resource").0);
        }

        let mut body = body.clone();
        if state.tracks_fields
            && location.plural == "secrets"
            && let Some(manager) = query.get("fieldManager")
        {
            crate::fields::track(state.objects.get(&location), &mut body, &manager.replace("%2F", "/"));
        }

        let (response, size) = match *request.method() {
            Method::GET if state.unwatchable == Some(&*location.plural) && query.contains_key("watch") => {
                failure(429, "TooManyRequests", "the server is busy")
            }
            Method::GET if state.has_only_pages && query.contains_key("sendInitialEvents") => {
                failure(422, "Invalid", "sendInitialEvents is forbidden for watch")
            }
            Method::GET if query.get("watch").is_some_and(|watch| watch == "true") => {
                return Some(Self::watch(&mut state, location, &query, metadata_only));
            }
            Method::GET if path == "/api/v1" => success(
                json!({"resources": [{"name": "configmaps", "kind": "ConfigMap", "namespaced": true}]}),
            ),
            Method::GET if query.contains_key("resourceVersionMatch") => {
                list_from_history(&state, &location, &query, metadata_only)
            }
            Method::GET if location.name.is_empty() => list(&state, &location, &query, metadata_only),
            Method::GET => state.objects.get(&location).map_or_else(not_found, |object| {
                success(if metadata_only { partial(object) } else { object.clone() })
            }),
            Method::POST | Method::PUT if query.contains_key("dryRun") => success(body),
            Method::POST if path.ends_with("/token") => {
                state.objects.get(&location).map_or_else(not_found, |_| success(token(&location, &body)))
            }
            Method::POST => self.create(&mut state, location, &body),
            Method::PUT | Method::PATCH => {
                self.update(&mut state, request.method(), location, &body, is_status)
            }
            Method::DELETE => self.delete(&mut state, &location, &body),
            _ => failure(405, "MethodNotAllowed", "no such method"),
        };
        state.requests[request_index].response_bytes = size;
        Some(response)
    }

    /// Handles a POST. An object without a name gets one from its `generateName`.
    fn create(&self, state: &mut State, collection: Location, body: &Json) -> SizedResponse {
        let prefix = body["metadata"]["generateName"].as_str().unwrap_or_default();
        let generated = format!("{prefix}{:05}", state.version);
        let name = body["metadata"]["name"].as_str().unwrap_or(&generated);
        let location = Location { name: name.to_owned(), ..collection };

        if state.objects.contains_key(&location) {
            return failure(409, "AlreadyExists", "it is there already");
        }
        success(self.store(state, location, None, body.clone(), false))
    }

    /// Handles a DELETE, with the preconditions and the propagation policy of its `options`.
    fn delete(&self, state: &mut State, location: &Location, options: &Json) -> SizedResponse {
        let Some(old) = state.objects.get(location) else { return not_found() };
        let violates_precondition = |field: &str| {
            let required = &options["preconditions"][field];
            required.is_string() && *required != old["metadata"][field]
        };
        if violates_precondition("uid") || violates_precondition("resourceVersion") {
            return failure(409, "Conflict", "a precondition failed");
        }

        if options["propagationPolicy"] == "Orphan" {
            let uid = old["metadata"]["uid"].clone();
            self.orphan(state, &uid);
        }
        success(self.remove(state, location).unwrap_or_default())
    }

    /// Handles a PUT or a JSON merge patch. `is_status` says whether it addresses the status subresource.
    fn update(
        &self,
        state: &mut State,
        method: &Method,
        location: Location,
        body: &Json,
        is_status: bool,
    ) -> SizedResponse {
        let Some(old) = state.objects.get(&location).cloned() else { return not_found() };
        for field in ["uid", "resourceVersion"] {
            let wanted = &body["metadata"][field];
            if wanted.is_string() && *wanted != old["metadata"][field] {
                return failure(409, "Conflict", "the object has been modified");
            }
        }

        let mut new = if method == Method::PATCH { old.clone() } else { body.clone() };
        if method == Method::PATCH {
            merge(&mut new, body);
        }
        if !is_status && method == Method::PUT && !old["status"].is_null() {
            new["status"] = old["status"].clone();
        }

        // As on kube-apiserver, a write that changes nothing creates no new version.
        if new == old {
            return success(old);
        }
        success(self.store(state, location, Some(old), new, is_status))
    }

    /// Opens a watch, which first reports the objects that are newer than the requested version.
    fn watch(state: &mut State, location: Location, query: &Query, metadata_only: bool) -> HttpResponse {
        let (sender, receiver) = mpsc::unbounded_channel();
        let since: u64 = query.get("resourceVersion").and_then(|text| text.parse().ok()).unwrap_or(0);

        // Deletions between the client's list and its watch are not reported, because no test needs them.
        for (key, object) in &state.objects {
            let version =
                object["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse::<u64>().ok());
            if location.includes(key) && version.is_some_and(|it| since < it) {
                let object = if metadata_only { partial(object) } else { object.clone() };
                let _ = sender.send(Bytes::from(event_line("MODIFIED", &object)));
            }
        }

        if query.contains_key("sendInitialEvents") {
            let metadata = json!({"resourceVersion": state.version.to_string(), "annotations": {"k8s.io/initial-events-end": "true"}});
            let end = json!({"apiVersion": "v1", "kind": "Any", "metadata": metadata});
            let _ = sender.send(Bytes::from(event_line("BOOKMARK", &end)));
        }

        let Location { plural, namespace, .. } = location;
        state.watches.push(Watch { plural, namespace, partial: metadata_only, sender });
        let lines = futures::stream::unfold(receiver, |mut receiver| async {
            receiver.recv().await.map(|line| (Ok(Frame::data(line)), receiver))
        });
        let mut response = Response::new(StreamBody::new(lines).boxed_unsync());
        response.headers_mut().insert("content-type", http::HeaderValue::from_static("application/json"));
        response
    }
}

/// Formats one watch event. The type precedes the object, as in the events of kube-apiserver.
fn event_line(kind: &str, object: &Json) -> String {
    format!("{{\"type\":\"{kind}\",\"object\":{object}}}\n")
}

fn parse_query(query: &str) -> Query {
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// Returns what a URL path addresses, and whether it names the status subresource.
fn parse_path(path: &str) -> (Location, bool) {
    let mut parts: Vec<&str> = path.trim_matches('/').split('/').collect();
    parts.drain(..if parts.first() == Some(&"api") { 2 } else { 3 });
    let mut namespace = "";
    if parts.len() > 2 && parts[0] == "namespaces" {
        namespace = parts[1];
        parts.drain(..2);
    }
    let part = |index: usize| parts.get(index).copied().unwrap_or_default();
    (Location::new(part(0), namespace, part(1)), part(2) == "status")
}

/// Builds the response to a TokenRequest. The token has no signature, and its claims repeat the request.
fn token(Location { namespace, name, .. }: &Location, request: &Json) -> Json {
    use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};

    let spec = &request["spec"];
    let audiences = spec.get("audiences").cloned().unwrap_or_else(|| json!([AUDIENCE]));
    let claims =
        json!({"sub": format!("{namespace}:{name}"), "aud": audiences, "seconds": spec["expirationSeconds"]});
    json!({"status": {"token": format!("e30.{}.", BASE64_URL_SAFE_NO_PAD.encode(claims.to_string()))}})
}

/// Handles a list. The `continue` token is the index of the first item of the next page.
fn list(state: &State, location: &Location, query: &Query, metadata_only: bool) -> SizedResponse {
    let number = |key: &str| query.get(key).and_then(|text| text.parse::<usize>().ok());
    let start = number("continue").unwrap_or(0);
    let limit = number("limit").unwrap_or(usize::MAX);

    // The only selector that applies is `KEY=VALUE` on Secrets, with a key that needs no percent-encoding.
    let label = query.get("labelSelector").and_then(|text| text.split_once("%3D"));
    let label = label.filter(|(key, _)| location.plural == "secrets" && !key.contains('%'));
    let all = state
        .objects
        .iter()
        .filter(|(key, _)| location.includes(key))
        .filter(|(_, object)| label.is_none_or(|(key, value)| object["metadata"]["labels"][key] == value))
        .map(|(_, object)| if metadata_only { partial(object) } else { object.clone() });

    let mut items: Vec<Json> = all.skip(start).take(limit.saturating_add(1)).collect();
    let mut metadata = json!({"resourceVersion": state.version.to_string()});
    if limit < items.len() {
        items.truncate(limit);
        metadata["continue"] = (start + limit).to_string().into();
    }
    let kind = if metadata_only { "PartialObjectMetadataList" } else { "List" };
    let version = if metadata_only { "meta.k8s.io/v1" } else { "v1" };
    success(json!({"kind": kind, "apiVersion": version, "metadata": metadata, "items": items}))
}

/// Handles a list of one object at an exact resource version, or responds with 410 if the history lacks it.
fn list_from_history(
    state: &State,
    location: &Location,
    query: &Query,
    metadata_only: bool,
) -> SizedResponse {
    assert_eq!(query["resourceVersionMatch"], "Exact");
    let name = query["fieldSelector"].strip_prefix("metadata.name%3D").unwrap();
    let mut states = state.history.range(..=query["resourceVersion"].parse::<u64>().unwrap()).rev();
    match states.find(|(_, (at, _))| {
        at.plural == location.plural && at.namespace == location.namespace && at.name == name
    }) {
        Some((_, (_, object))) if metadata_only => {
            success(json!({"metadata": {}, "items": [partial(object)]}))
        }
        Some((_, (_, object))) => success(json!({"metadata": {}, "items": [object]})),
        None => failure(410, "Expired", "the resource version is too old"),
    }
}

/// Reduces an object to its PartialObjectMetadata.
fn partial(object: &Json) -> Json {
    json!({"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1", "metadata": object["metadata"]})
}

/// Applies a JSON merge patch (RFC 7386).
fn merge(target: &mut Json, patch: &Json) {
    let Json::Object(patch) = patch else {
        *target = patch.clone();
        return;
    };
    if !target.is_object() {
        *target = json!({});
    }
    for (key, value) in patch {
        if value.is_null() {
            target.as_object_mut().unwrap().remove(key);
        } else {
            merge(&mut target[key], value);
        }
    }
}

fn drop_nulls(object: &mut Json) {
    if let Json::Object(members) = object {
        members.retain(|_, value| !value.is_null());
    }
}

fn reply(code: u16, body: &Json) -> SizedResponse {
    let text = body.to_string();
    let size = text.len();
    let mut response = Response::new(Full::new(Bytes::from(text)).boxed_unsync());
    *response.status_mut() = StatusCode::from_u16(code).unwrap();
    (response, size)
}

fn success(object: Json) -> SizedResponse {
    reply(200, &object)
}

fn failure(code: u16, reason: &str, message: &str) -> SizedResponse {
    let status = json!({
        "kind": "Status", "apiVersion": "v1", "status": "Failure",
        "reason": reason, "message": message, "code": code, "metadata": {},
    });
    reply(code, &status)
}

fn not_found() -> SizedResponse {
    failure(404, "NotFound", "not found")
}

/// The transport of one client, which applies its interceptor and calls the server directly.
#[derive(Clone)]
struct Connection {
    server: Arc<Server>,
    name: &'static str,
    interceptor: Interceptor,
}

impl tower::Service<Request<Body>> for Connection {
    type Response = HttpResponse;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<HttpResponse, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let this = self.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
            let mut body = serde_json::from_slice(&body).unwrap_or_default();

            if matches!(head.uri.path(), "/readyz" | "/apis") {
                let is_denied = this.server.state.lock().forbidden.contains(head.uri.path());
                return Ok(if is_denied {
                    failure(403, "Forbidden", "denied").0
                } else {
                    success(json!({})).0
                });
            }

            let (location, _) = parse_path(head.uri.path());
            let is_list = head.method == Method::GET && location.name.is_empty();
            let fault =
                if is_list { Fault::None } else { (this.interceptor)(&head.method, &location, &mut body) };

            let request = Request::from_parts(head, ());
            let apply = || this.server.respond(this.name, &request, &body);
            let response = match fault {
                Fault::None => apply(),
                Fault::Reject(code) => Some(failure(code, "Injected", "the request was rejected").0),
                Fault::LoseResponse => apply().map(|_| failure(504, "Timeout", "the request timed out").0),
                Fault::Swallow => Some(success(body.clone()).0),
                Fault::Hang { applied } => applied.then(apply).and(None),
            };
            match response {
                Some(response) => Ok(response),
                None => std::future::pending().await,
            }
        })
    }
}

//! A simulated API server with objects, watches and finalizers, which records every request.
//!
//! It has no schemas, no admission and no RBAC. The tests with peers cover those on a real kube-apiserver.

mod client;
mod fields;
mod reads;
mod request;
mod response;
mod state;
mod writes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coffer_types::time::Clock as _;
use http::Method;
use hyper::body::Body as _;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

pub use self::client::{Fault, Interceptor, REJECTION, Script};
pub use self::request::{Location, Request};
use self::response::{Response, failure, success};
use self::state::{State, version_of};
pub use self::writes::AUDIENCE;
use crate::clock::SimClock;

/// The simulated API server. Its methods change objects directly, whereas the code under test uses a client.
#[derive(Default)]
pub struct Server {
    state: Mutex<State>,
}

impl Server {
    /// Creates a server without objects.
    pub fn new(clock: SimClock) -> Arc<Self> {
        Arc::new(Self { state: Mutex::new(State { clock, ..State::default() }) })
    }

    /// Gives Secrets `managedFields` from now on.
    pub fn track_fields(&self) {
        self.state.lock().tracks_fields = true;
    }

    /// Gives Secrets `managedFields` with times from now on, and responses the header `Date`.
    pub fn track_times(&self) {
        self.track_fields();
        self.state.lock().tracks_times = true;
    }

    /// Lets discovery name these API groups, so that searches skip all others. It names none of their resources.
    pub fn serve_groups(&self, groups: &'static [&'static str]) {
        self.state.lock().groups = Some(groups);
    }

    /// Holds back all watch events, or releases them.
    pub fn delay_watches(&self, delayed: bool) {
        let mut state = self.state.lock();
        let held = state.delayed.take().unwrap_or_default();
        if delayed {
            state.delayed = Some(held);
        } else {
            held.into_iter().for_each(|(sender, line)| drop(sender.send(line)));
        }
    }

    /// Deletes an object without a request. Its finalizers apply.
    pub fn delete_object(&self, plural: &str, namespace: &str, name: &str) {
        self.state.lock().remove(&Location::new(plural, namespace, name));
    }

    /// Runs the garbage collector once: deletes the objects whose owners are all gone. Returns whether there
    /// were any.
    pub fn collect_garbage(&self) -> bool {
        let mut state = self.state.lock();
        let exists =
            |owner: &Json| state.objects.values().any(|object| object["metadata"]["uid"] == owner["uid"]);
        let orphans = state.objects.iter().filter(|(_, object)| {
            let owners = object["metadata"]["ownerReferences"].as_array();
            object["metadata"]["deletionTimestamp"].is_null()
                && owners.is_some_and(|owners| !owners.is_empty() && !owners.iter().any(exists))
        });
        let orphans: Vec<Location> = orphans.map(|(location, _)| location.clone()).collect();
        orphans.iter().for_each(|location| drop(state.remove(location)));
        !orphans.is_empty()
    }

    /// Advances the resource version. UIDs derive from it, so this keeps the UIDs of two servers apart.
    pub fn skip_versions(&self, count: u64) {
        self.state.lock().version += count;
    }

    /// Adds the present state of an object to the history, so that a list at this version finds it later.
    pub fn remember(&self, plural: &str, namespace: &str, name: &str) {
        let object = self.get(plural, namespace, name).expect("the object");
        let version = version_of(&object);
        self.state.lock().history.insert(version, (Location::new(plural, namespace, name), object));
    }

    /// Adds every later state of every Secret to the history.
    pub fn remember_secrets(&self) {
        self.state.lock().remembers_secrets = true;
    }

    /// Clears the history, as the compaction of etcd does after some minutes.
    pub fn compact(&self) {
        self.state.lock().history.clear();
    }

    /// Returns the recorded requests, and clears the record.
    pub fn take_requests(&self) -> Vec<Request> {
        std::mem::take(&mut self.state.lock().requests)
    }

    /// Returns the `METHOD path?query` of each recorded request in which that contains `text`.
    pub fn requests(&self, text: &str) -> Vec<String> {
        self.state.lock().requests.iter().map(Request::to_string).filter(|line| line.contains(text)).collect()
    }

    /// Returns the total size of the change events that were produced for watches.
    pub fn watched_bytes(&self) -> usize {
        self.state.lock().watched_bytes
    }

    /// Installs or removes the CRD of a resource. Its objects stay.
    pub fn install(&self, plural: &str, installed: bool) {
        let mut state = self.state.lock();
        if installed {
            state.absent.remove(plural)
        } else {
            state.absent.insert(plural.to_owned())
        };
    }

    /// Ends the watches of one resource and rejects new ones, until this is called with `None`.
    pub fn break_watches(&self, plural: Option<&'static str>) {
        let mut state = self.state.lock();
        state.unwatchable = plural;
        state.watches.retain(|watch| Some(&*watch.selection.collection.plural) != plural);
    }

    /// Rejects streaming lists from now on, so that clients must list in pages.
    pub fn serve_only_pages(&self) {
        self.state.lock().has_only_pages = true;
    }

    /// Splits all later lists into pages of this length.
    pub fn limit_pages(&self, length: usize) {
        self.state.lock().page_length = Some(length);
    }

    /// Gives a fault to all later requests whose `METHOD path?query` contains `text`.
    pub fn fail(&self, text: &str, fault: Fault) {
        self.state.lock().faults.push((text.to_owned(), fault));
    }

    /// Removes the faults of [`Self::fail`], and closes the open watches.
    pub fn heal(&self) {
        let mut state = self.state.lock();
        state.faults.clear();
        state.watches.clear();
    }

    /// Responds with 403 to all further requests for a resource.
    pub fn forbid(&self, plural: &str) {
        self.state.lock().forbidden.insert(plural.to_owned());
    }

    /// Sets whether requests for a resource hang without a response.
    pub fn silence(&self, plural: &str, silent: bool) {
        let mut state = self.state.lock();
        if silent {
            state.silent.insert(plural.to_owned())
        } else {
            state.silent.remove(plural)
        };
    }

    /// Returns a stored object.
    pub fn get(&self, plural: &str, namespace: &str, name: &str) -> Option<Json> {
        self.state.lock().objects.get(&Location::new(plural, namespace, name)).cloned()
    }

    /// Returns the objects of a resource in all namespaces.
    pub fn all(&self, plural: &str) -> Vec<Json> {
        let state = self.state.lock();
        state
            .objects
            .iter()
            .filter(|(key, _)| key.plural == plural)
            .map(|(_, object)| object.clone())
            .collect()
    }

    /// Counts the objects of a resource in one namespace.
    pub fn count(&self, plural: &str, namespace: &str) -> usize {
        let state = self.state.lock();
        state.objects.keys().filter(|key| key.plural == plural && key.namespace == namespace).count()
    }

    /// Creates or replaces an object without a request.
    pub fn put(&self, plural: &str, namespace: &str, name: &str, mut object: Json) {
        let location = Location::new(plural, namespace, name);
        let mut state = self.state.lock();
        let old = state.objects.get(&location).cloned();
        if state.tracks_fields && plural == "secrets" {
            fields::track(old.as_ref(), &mut object, "kubectl", state.shown_time());
        }
        state.store(location, old.as_ref(), object, false);
    }

    /// Like [`Self::put`], but the object keeps the metadata that it has, and only gets a resource version. Nothing
    /// happens if it is unchanged. Returns the stored object.
    pub fn put_verbatim(&self, plural: &str, mut object: Json) -> Json {
        let location = Location::of(plural, &object);
        let mut state = self.state.lock();
        let old = state.objects.get(&location).unwrap_or(&Json::Null);
        object["metadata"]["resourceVersion"] = old["metadata"]["resourceVersion"].clone();
        if object == *old { object } else { state.commit(location, object) }
    }

    /// Applies a change whose events are lost: no watch receives them, now or later.
    pub fn without_events(&self, change: impl FnOnce(&Self)) {
        self.state.lock().loses_events = true;
        change(self);
        self.state.lock().loses_events = false;
    }

    /// Replaces all objects with recorded ones, which keep their UIDs and resourceVersions. No operator may run.
    pub fn restore(&self, objects: Vec<(Location, Json)>) {
        let mut state = self.state.lock();
        for (_, object) in &objects {
            state.version = state.version.max(version_of(object));
        }
        state.objects = BTreeMap::from_iter(objects);
        state.history.clear();
        state.deleted.clear();
    }

    /// Changes an object without a request.
    pub fn edit(&self, plural: &str, namespace: &str, name: &str, change: impl FnOnce(&mut Json)) {
        let mut object = self.get(plural, namespace, name).expect("the object");
        change(&mut object);
        self.put(plural, namespace, name, object);
    }

    /// Deletes every object in a namespace, as the namespace controller does. Finalizers apply.
    pub fn delete_namespace(&self, namespace: &str) {
        let mut state = self.state.lock();
        let locations: Vec<Location> =
            state.objects.keys().filter(|key| key.namespace == namespace).cloned().collect();
        for location in locations {
            state.remove(&location);
        }
    }

    fn now(&self) -> Duration {
        self.state.lock().clock.monotonic()
    }

    /// Handles one request, and records it unless it is a probe. Returns `None` if the request is to hang.
    fn respond(&self, mut request: Request, body: Json) -> Option<Response> {
        let mut state = self.state.lock();
        if matches!(&*request.path, "/readyz" | "/apis") {
            let is_denied = state.forbidden.contains(&request.path);
            let groups = state.groups.map(|all| Json::from_iter(all.iter().map(|it| json!({"name": it}))));
            let body = Json::from_iter(groups.map(|it| ("groups", it)));
            return Some(if is_denied { failure(403, "denied") } else { success(&body) });
        }

        let plural = &request.location.plural;
        let response = if state.silent.contains(plural) {
            None
        } else if state.forbidden.contains(plural) {
            Some(failure(403, "the role does not allow this"))
        } else if state.absent.contains(plural) {
            Some(failure(404, "the server could not find the requested resource"))
        } else {
            let mut response = if request.method == Method::GET {
                state.read(&request)
            } else {
                state.write(&request, body)
            };
            request.response_bytes = response.body().size_hint().exact().unwrap_or(0) as usize;
            if let Some(time) = state.shown_time() {
                let date = time.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string();
                response.headers_mut().insert(http::header::DATE, date.parse().expect("a date is a header"));
            }
            Some(response)
        };
        state.requests.push(request);
        response
    }
}

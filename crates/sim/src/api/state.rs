//! The stored objects, and what every change does to them and to the watches.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use coffer_types::time::{Clock as _, Timestamp, rfc3339};
use serde_json::{Value as Json, json};
use tokio::sync::mpsc;

use super::request::Selection;
use super::{Fault, Location, Request, response};
use crate::clock::SimClock;

#[derive(Default)]
pub(super) struct State {
    pub(super) clock: SimClock,
    pub(super) objects: BTreeMap<Location, Json>,
    pub(super) version: u64,
    /// Earlier states of objects by resource version, which serve lists at an exact version. Only PushSecrets,
    /// deleted objects and, if a test opts in, Secrets are kept.
    pub(super) history: BTreeMap<u64, (Location, Json)>,
    /// Whether the history keeps Secrets even though their fields are not tracked.
    pub(super) remembers_secrets: bool,
    /// The last state of each object that is gone, for a watch that begins before that.
    pub(super) deleted: Vec<(Location, Json)>,
    pub(super) watches: Vec<Watch>,
    pub(super) requests: Vec<Request>,
    /// The total size of the change events that were produced for watches.
    pub(super) watched_bytes: usize,
    /// The fault of each request whose `METHOD path?query` contains the text.
    pub(super) faults: Vec<(String, Fault)>,
    /// The API groups that discovery names, if it works.
    pub(super) groups: Option<&'static [&'static str]>,
    /// The resources whose CRD is not installed. Requests for them get 404.
    pub(super) absent: BTreeSet<String>,
    /// The resources, or discovery and health paths, whose requests get 403.
    pub(super) forbidden: BTreeSet<String>,
    /// The resource whose watches are rejected.
    pub(super) unwatchable: Option<&'static str>,
    /// The resources whose requests never get a response.
    pub(super) silent: BTreeSet<String>,
    /// Whether the server rejects streaming lists, as Kubernetes 1.30 does.
    pub(super) has_only_pages: bool,
    /// The most objects in a page of a list, whatever the client asks for.
    pub(super) page_length: Option<usize>,
    /// Whether Secrets get `managedFields`.
    pub(super) tracks_fields: bool,
    /// Whether `managedFields` have times, and responses the header `Date`.
    pub(super) tracks_times: bool,
    /// The watch events that are held back, each with its channel. It is `None` while watches are not delayed.
    pub(super) delayed: Option<Vec<(mpsc::UnboundedSender<Bytes>, Bytes)>>,
    /// Whether changes currently produce no watch event.
    pub(super) loses_events: bool,
    /// The versions whose event is lost.
    pub(super) lost: BTreeSet<u64>,
}

/// An open watch. Dropping it ends the client's stream.
pub(super) struct Watch {
    pub(super) selection: Selection,
    pub(super) sender: mpsc::UnboundedSender<Bytes>,
}

impl State {
    /// The present time, if the server shows it.
    pub(super) fn shown_time(&self) -> Option<Timestamp> {
        self.tracks_times.then(|| self.clock.now())
    }

    /// Returns the fault that [`super::Server::fail`] has set for a request. A request that gets one is recorded.
    pub(super) fn planted_fault(&mut self, request: &Request) -> Fault {
        let Some((_, fault)) = self.faults.iter().find(|(text, _)| request.to_string().contains(text)) else {
            return Fault::None;
        };
        self.requests.push(request.clone());
        fault.clone()
    }

    /// Stores `new` with the metadata that a server adds, and returns it.
    ///
    /// An object that is being deleted disappears once it has neither a finalizer nor a grace period. With
    /// `keeps_generation`, a changed spec does not increment the generation.
    pub(super) fn store(
        &mut self,
        location: Location,
        old: Option<&Json>,
        mut new: Json,
        keeps_generation: bool,
    ) -> Json {
        let metadata = &mut new["metadata"];
        metadata["name"] = location.name.as_str().into();
        if !location.namespace.is_empty() {
            metadata["namespace"] = location.namespace.as_str().into();
        }
        match old {
            None => {
                metadata["uid"] = format!("uid-{}", self.version + 1).into();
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

        let metadata = &mut new["metadata"];
        // The tests give an ExternalSecret `managedFields` only for its finalizers, so both go together.
        if location.plural == "externalsecrets" && metadata["finalizers"] == json!([]) {
            metadata["managedFields"].take();
        }
        metadata.as_object_mut().expect("metadata").retain(|_, value| !value.is_null());
        self.commit(location, new)
    }

    /// Stores `new` under the next resource version, notifies the watches, and returns it.
    pub(super) fn commit(&mut self, location: Location, mut new: Json) -> Json {
        self.version += 1;
        new["metadata"]["resourceVersion"] = self.version.to_string().into();
        let metadata = &new["metadata"];
        let is_terminating = metadata["deletionTimestamp"].is_string();

        let is_tracked = location.plural == "secrets" && (self.tracks_fields || self.remembers_secrets);
        if location.plural == "pushsecrets" || is_tracked || is_terminating {
            self.history.insert(self.version, (location.clone(), new.clone()));
        }

        let has_finalizers = metadata["finalizers"].as_array().is_some_and(|list| !list.is_empty());
        if is_terminating && !has_finalizers && metadata["deletionGracePeriodSeconds"].is_null() {
            self.objects.remove(&location);
            self.notify_watches(&location, "DELETED", &new);
            self.deleted.push((location, new.clone()));
        } else {
            let kind = if self.objects.contains_key(&location) { "MODIFIED" } else { "ADDED" };
            self.notify_watches(&location, kind, &new);
            self.objects.insert(location, new.clone());
        }
        new
    }

    /// Deletes an object without a grace period, and returns its last state unless it does not exist. Its finalizers
    /// apply.
    pub(super) fn remove(&mut self, location: &Location) -> Option<Json> {
        let mut object = self.objects.get(location)?.clone();
        let metadata = object["metadata"].as_object_mut().expect("metadata");
        let had_grace_period = metadata.remove("deletionGracePeriodSeconds").is_some();
        if metadata.contains_key("deletionTimestamp") && !had_grace_period {
            return Some(object);
        }
        metadata.entry("deletionTimestamp").or_insert_with(|| rfc3339(self.clock.now()).into());
        Some(self.store(location.clone(), Some(&object.clone()), object, true))
    }

    /// Sends an event of the type `kind` to each watch that selects the object, and drops closed watches.
    fn notify_watches(&mut self, location: &Location, kind: &str, object: &Json) {
        if self.loses_events {
            self.lost.insert(self.version);
            return;
        }
        self.watches.retain(|watch| {
            if !watch.selection.includes(location, object) {
                return true;
            }
            let line = response::event(kind, &response::shown(object, watch.selection.metadata_only));
            self.watched_bytes += line.len();
            if let Some(delayed) = &mut self.delayed {
                delayed.push((watch.sender.clone(), line));
                return true;
            }
            watch.sender.send(line).is_ok()
        });
    }
}

/// The resource version of a stored object.
pub(super) fn version_of(object: &Json) -> u64 {
    let version = object["metadata"]["resourceVersion"].as_str();
    version.and_then(|text| text.parse().ok()).expect("a resource version")
}

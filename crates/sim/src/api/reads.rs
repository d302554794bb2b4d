//! Gets, lists and watches.

use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use serde_json::{Value as Json, json};
use tokio::sync::mpsc;

use super::Request;
use super::request::Selection;
use super::response::{Response, event, failure, not_found, shown, success};
use super::state::{State, Watch, version_of};

impl State {
    /// Handles a GET.
    pub(super) fn read(&mut self, request: &Request) -> Response {
        let is_streaming_list = request.parameter("sendInitialEvents").is_some();
        if request.watches() && self.unwatchable == Some(&request.location.plural) {
            failure(429, "the server is busy")
        } else if is_streaming_list && self.has_only_pages {
            failure(422, "sendInitialEvents is forbidden for watch")
        } else if request.watches() {
            self.watch(request, is_streaming_list)
        } else if request.path == "/api/v1" {
            success(&json!({"resources": [{"name": "configmaps", "kind": "ConfigMap", "namespaced": true}]}))
        } else if request.parameter("resourceVersionMatch").is_some_and(|it| it == "Exact") {
            self.list_from_history(request)
        } else if request.reads_collection() {
            self.list(request)
        } else {
            let found = self.objects.get(&request.location);
            found.map_or_else(not_found, |object| success(&shown(object, request.wants_metadata())))
        }
    }

    /// Opens a watch. It first reports the present state of what has changed since the requested version.
    fn watch(&mut self, request: &Request, is_streaming_list: bool) -> Response {
        let (sender, receiver) = mpsc::unbounded_channel();
        let selection = Selection::of(request);
        let since = number::<u64>(request, "resourceVersion").filter(|since| *since != 0);

        let deleted = self.deleted.iter().filter(|_| since.is_some());
        let deleted = deleted.map(|(location, object)| ("DELETED", location, object));
        let kind = if since.is_some() { "MODIFIED" } else { "ADDED" };
        let present = self.objects.iter().map(|(location, object)| (kind, location, object));
        for (kind, location, object) in deleted.chain(present) {
            let is_news = |since: u64| since < version_of(object) && !self.lost.contains(&version_of(object));
            if selection.includes(location, object) && since.is_none_or(is_news) {
                let _ = sender.send(event(kind, &shown(object, selection.metadata_only)));
            }
        }

        if is_streaming_list {
            let annotations = json!({"k8s.io/initial-events-end": "true"});
            let metadata = json!({"resourceVersion": self.version.to_string(), "annotations": annotations});
            let end = json!({"apiVersion": "v1", "kind": "Any", "metadata": metadata});
            let _ = sender.send(event("BOOKMARK", &end));
        }

        self.watches.push(Watch { selection, sender });
        let lines = futures::stream::unfold(receiver, |mut receiver| async {
            receiver.recv().await.map(|line| (Ok(Frame::data(line)), receiver))
        });
        let mut response = Response::new(StreamBody::new(lines).boxed_unsync());
        response.headers_mut().insert("content-type", http::HeaderValue::from_static("application/json"));
        response
    }

    /// Handles a list. The `continue` token is the index of the first item of the next page.
    fn list(&self, request: &Request) -> Response {
        let selection = Selection::of(request);
        let start = number(request, "continue").unwrap_or(0);
        let limit = self.page_length.or(number(request, "limit")).unwrap_or(usize::MAX);

        // The only label selector that applies is `KEY=VALUE` on Secrets, with a key that has no prefix.
        let labels = request.parameter("labelSelector").filter(|_| request.location.plural == "secrets");
        let label = labels.as_deref().and_then(|text| text.split_once('='));
        let label = label.filter(|(key, _)| !key.contains(['/', '!', ',']));
        let all = self.objects.iter().filter(|(location, object)| {
            selection.includes(location, object)
                && label.is_none_or(|(key, value)| object["metadata"]["labels"][key] == value)
        });

        let page = all.skip(start).take(limit.saturating_add(1));
        let mut items = Vec::from_iter(page.map(|(_, it)| shown(it, selection.metadata_only).into_owned()));
        let mut metadata = json!({"resourceVersion": self.version.to_string()});
        if limit < items.len() {
            items.truncate(limit);
            metadata["continue"] = (start + limit).to_string().into();
        }
        let kind = if selection.metadata_only { "PartialObjectMetadataList" } else { "List" };
        let version = if selection.metadata_only { "meta.k8s.io/v1" } else { "v1" };
        let mut list = json!({"kind": kind, "apiVersion": version, "metadata": metadata});
        list["items"] = Json::Array(items);
        success(&list)
    }

    /// Handles a list of one object at an exact resource version, or responds with 410 if the history lacks it.
    fn list_from_history(&self, request: &Request) -> Response {
        let selection = Selection::of(request);
        let version: u64 = number(request, "resourceVersion").expect("a resource version");
        let mut states = self.history.range(..=version).rev().map(|(_, state)| state);
        match states.find(|(location, object)| selection.includes(location, object)) {
            Some((_, object)) => {
                success(&json!({"metadata": {}, "items": [shown(object, selection.metadata_only)]}))
            }
            None => failure(410, "the resource version is too old"),
        }
    }
}

fn number<T: std::str::FromStr>(request: &Request, parameter: &str) -> Option<T> {
    request.parameter(parameter)?.parse().ok()
}

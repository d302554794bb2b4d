//! Creations, updates, patches, deletions and token requests.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use http::Method;
use serde_json::{Value as Json, json};

use super::response::{Response, failure, failure_with_reason, not_found, success};
use super::state::State;
use super::{Location, Request, fields};

/// The audience of a ServiceAccount token whose request names none.
pub const AUDIENCE: &str = "https://api.test";

impl State {
    /// Handles a request that is not a GET.
    pub(super) fn write(&mut self, request: &Request, mut body: Json) -> Response {
        let location = &request.location;
        if self.tracks_fields
            && location.plural == "secrets"
            && let Some(manager) = request.parameter("fieldManager")
        {
            fields::track(self.objects.get(location), &mut body, &manager, self.shown_time());
        }

        match request.method {
            Method::POST | Method::PUT if request.parameter("dryRun").is_some() => success(&body),
            Method::POST if request.subresource == "token" => {
                self.objects.get(location).map_or_else(not_found, |_| success(&token(location, &body)))
            }
            Method::POST => self.create(location, body),
            Method::PATCH if request.is_apply && !self.objects.contains_key(location) => {
                self.create(location, body)
            }
            Method::PUT | Method::PATCH => self.update(request, body),
            Method::DELETE => self.delete(location, &body),
            _ => failure(405, "no such method"),
        }
    }

    /// An object without a name gets one from its `generateName`.
    fn create(&mut self, collection: &Location, object: Json) -> Response {
        let prefix = object["metadata"]["generateName"].as_str().unwrap_or_default();
        let generated = format!("{prefix}{:05}", self.version);
        let name = object["metadata"]["name"].as_str().unwrap_or(&generated);
        let location = Location::new(&collection.plural, &collection.namespace, name);

        if self.objects.contains_key(&location) {
            return failure_with_reason(409, "AlreadyExists", "it is there already");
        }
        success(&self.store(location, None, object, false))
    }

    /// Handles a PUT or a patch. Every patch is applied as a JSON merge patch.
    fn update(&mut self, request: &Request, body: Json) -> Response {
        let Some(old) = self.objects.get(&request.location).cloned() else { return not_found() };
        if differs(&body["metadata"], &old) {
            return failure(409, "the object has been modified");
        }

        let is_status = request.subresource == "status";
        let mut new = body;
        if request.method == Method::PATCH {
            let patch = std::mem::replace(&mut new, old.clone());
            merge(&mut new, patch);
        } else if !is_status && !old["status"].is_null() {
            new["status"] = old["status"].clone();
        }

        // As on kube-apiserver, a write that changes nothing creates no new version.
        if new == old {
            return success(&old);
        }
        success(&self.store(request.location.clone(), Some(&old), new, is_status))
    }

    /// Handles a DELETE, with the preconditions and the propagation policy of its `options`.
    fn delete(&mut self, location: &Location, options: &Json) -> Response {
        let Some(old) = self.objects.get(location) else { return not_found() };
        if differs(&options["preconditions"], old) {
            return failure(409, "a precondition failed");
        }

        if options["propagationPolicy"] == "Orphan" {
            let uid = old["metadata"]["uid"].clone();
            self.orphan(&uid);
        }
        success(&self.remove(location).unwrap_or_default())
    }

    /// Removes the owner with this `uid` from the objects that list it first.
    fn orphan(&mut self, uid: &Json) {
        for (location, old) in self.objects.clone() {
            if old["metadata"]["ownerReferences"][0]["uid"] == *uid {
                let mut new = old.clone();
                new["metadata"]["ownerReferences"].as_array_mut().expect("a list").remove(0);
                self.store(location, Some(&old), new, false);
            }
        }
    }
}

/// Whether `expected` names another UID or resource version than `object` has.
fn differs(expected: &Json, object: &Json) -> bool {
    let differs_in =
        |field: &str| expected[field].is_string() && expected[field] != object["metadata"][field];
    differs_in("uid") || differs_in("resourceVersion")
}

/// Builds the response to a TokenRequest. The token has no signature, and its claims repeat the request.
fn token(Location { namespace, name, .. }: &Location, request: &Json) -> Json {
    let spec = &request["spec"];
    let audiences = spec.get("audiences").cloned().unwrap_or_else(|| json!([AUDIENCE]));
    let claims =
        json!({"sub": format!("{namespace}:{name}"), "aud": audiences, "seconds": spec["expirationSeconds"]});
    json!({"status": {"token": format!("e30.{}.", BASE64_URL_SAFE_NO_PAD.encode(claims.to_string()))}})
}

/// Applies a JSON merge patch (RFC 7386).
fn merge(target: &mut Json, patch: Json) {
    let Json::Object(patch) = patch else {
        *target = patch;
        return;
    };
    if !target.is_object() {
        *target = json!({});
    }
    for (key, value) in patch {
        if value.is_null() {
            target.as_object_mut().expect("an object").remove(&key);
        } else {
            merge(&mut target[key], value);
        }
    }
}

//! When the API server denies a request, the object that is held up by it reports that.

use std::sync::Arc;

use http::Method;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use crate::generators::{STATES, Tokens};
use crate::push_world::{PUSHES, Pushing, push_secret, source_key};
use crate::world::{ES, Operator, SECRETS, STORES, generated, ready, seconds, with};
use coffer_sim::api::{Fault, Interceptor, REJECTION};

const PARENTS: &str = "clusterexternalsecrets";

/// A running operator whose role can lose one verb on one resource.
struct Cluster {
    test: Pushing,
    denied: Arc<Mutex<Option<(Method, &'static str)>>>,
    _operator: Operator,
}

impl Cluster {
    async fn start() -> Self {
        Self::denying_with(403).await
    }

    /// Starts an operator whose denied requests get this HTTP status.
    async fn denying_with(code: u16) -> Self {
        let mut test = Pushing::new();
        Tokens::install(&mut test.world);
        let denied: Arc<Mutex<Option<(Method, &'static str)>>> = Arc::default();
        let current = denied.clone();
        let role: Interceptor = Arc::new(move |method, location, _| match &*current.lock() {
            Some((verb, plural)) if verb == method && *plural == location.plural => Fault::Reject(code),
            _ => Fault::None,
        });
        let mut restricted = test.config("operator");
        restricted.client = test.world.api.intercepted_client("operator", role);
        let operator = test.world.start("operator", |config| *config = restricted).await;
        Self { test, denied, _operator: operator }
    }

    fn deny(&self, method: Method, plural: &'static str) {
        *self.denied.lock() = Some((method, plural));
    }

    /// Ends the denial, and waits for longer than the longest backoff.
    async fn allow(&self) {
        *self.denied.lock() = None;
        self.pass(600).await;
    }

    async fn pass(&self, time: u64) {
        self.test.world.pass_collecting(seconds(time)).await;
    }

    async fn put(&self, plural: &str, namespace: &str, object: Json) {
        self.test.world.api.put(plural, namespace, "app", object);
        self.pass(5).await;
    }

    /// Returns the only object of a resource.
    fn only(&self, plural: &str) -> Json {
        let [object] = self.test.world.api.all(plural).try_into().unwrap();
        object
    }

    /// Asserts that `object` has a warning about the denial. It compares UIDs, as `kubectl describe` does.
    #[track_caller]
    fn expect_event_on(&self, object: &Json) {
        let events = self.test.world.api.all("events");
        let is_denial = |event: &Json| {
            event["involvedObject"]["uid"] == object["metadata"]["uid"]
                && (&event["type"], &event["reason"]) == (&json!("Warning"), &json!("RequestDenied"))
                && event["message"] == REJECTION
        };
        assert!(events.iter().any(is_denial), "{events:#?}");
    }

    #[track_caller]
    fn expect_held_external_secret(&self) {
        let object = self.only(ES);
        assert_eq!(ready(&object), "False SecretSyncedError");
        let message = &object["status"]["conditions"][0]["message"];
        assert_eq!(*message, format!("the operator's request was denied: {REJECTION}"));
        self.expect_event_on(&object);
    }
}

fn token() -> Json {
    generated("Token", "t", "24h")
}

#[tokio::test]
async fn a_held_deletion_is_not_ready_and_ends_when_the_request_is_allowed() {
    // These are the statuses with which a role, a webhook and an admission policy deny a request.
    for code in [403, 400, 422] {
        let cluster = Cluster::denying_with(code).await;
        cluster.put(ES, "ns", with(token(), "target", json!({"deletionPolicy": "Delete"}))).await;

        cluster.deny(Method::DELETE, SECRETS);
        cluster.test.world.api.delete_object(ES, "ns", "app");
        cluster.pass(5).await;
        cluster.expect_held_external_secret();

        cluster.allow().await;
        assert_eq!(cluster.test.world.api.count(ES, "ns"), 0);
    }
}

#[tokio::test]
async fn a_held_rotation_is_ready_again_with_the_same_value() {
    let cluster = Cluster::start().await;
    let mut object = token();
    object["metadata"]["annotations"]["coffer.dev/retire"] = "when-unused".into();
    cluster.put(ES, "ns", object).await;
    let before = cluster.test.world.secret("app").unwrap();

    cluster.deny(Method::GET, SECRETS);
    cluster.test.world.api.edit(SECRETS, "ns", "app", |it| it["metadata"]["labels"]["team"] = "shop".into());
    cluster.pass(5).await;
    cluster.expect_held_external_secret();

    cluster.allow().await;
    assert_eq!(ready(&cluster.only(ES)), "True SecretSynced");
    assert!(cluster.test.world.secret("app").unwrap() == before);
}

#[tokio::test]
async fn an_object_whose_status_cannot_be_written_gets_an_event() {
    let store = json!({"spec": {"provider": {"memory": {}}}});
    let parent = json!({"spec": {"namespaces": ["ns"], "externalSecretSpec": token()["spec"]}});
    for (plural, namespace, object) in [
        (ES, "ns", token()),
        (PUSHES, "ns", push_secret(&[source_key("a").to("k")])),
        (STORES, "ns", store),
        (PARENTS, "", parent),
    ] {
        let cluster = Cluster::start().await;
        cluster.deny(Method::PATCH, plural);
        cluster.put(plural, namespace, object).await;
        cluster.expect_event_on(&cluster.test.world.api.get(plural, namespace, "app").unwrap());
    }
}

#[tokio::test]
async fn a_generator_state_whose_finalizer_cannot_be_removed_gets_an_event() {
    let cluster = Cluster::start().await;
    cluster.put(ES, "ns", token()).await;

    cluster.deny(Method::PATCH, STATES);
    cluster.test.world.api.delete_object(ES, "ns", "app");
    cluster.pass(5).await;
    cluster.expect_event_on(&cluster.only(STATES));
}

#[tokio::test]
async fn a_parent_that_cannot_delete_its_child_gets_an_event() {
    let cluster = Cluster::start().await;
    let parent = json!({"spec": {"namespaces": ["ns"], "externalSecretSpec": token()["spec"]}});
    cluster.put(PARENTS, "", parent).await;

    cluster.deny(Method::DELETE, ES);
    cluster.test.world.api.delete_object(PARENTS, "", "app");
    cluster.pass(5).await;
    cluster.expect_event_on(&cluster.only(PARENTS));
}

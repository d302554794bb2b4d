//! Pushes through the real webhook provider, whose endpoint may not show a value, and may be down.

use std::collections::HashMap;
use std::sync::Arc;

use http::Method;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use crate::push_world::{PUSHES, push_secret, source_key};
use crate::surprises::{Request, message, start};
use crate::world::{Operator, SECRETS, World, encode, ready, seconds, with};

const BOTH_KEYS: &str = "or .remoteRef.key .remoteRef.remoteKey";
const REMOTE_KEY: &str = ".remoteRef.remoteKey";

#[derive(Default)]
struct Endpoint {
    /// The values by URL path.
    values: HashMap<String, String>,
    /// The status that every GET gets instead of a value.
    read_status: Option<u16>,
    /// The status that every write gets after it has taken effect.
    write_status: Option<u16>,
    /// Changes the form in which a value is returned.
    reprint: Option<fn(&str) -> String>,
}

struct Hook {
    world: World,
    endpoint: Arc<Mutex<Endpoint>>,
    _operator: Operator,
}

impl Hook {
    /// Starts an operator whose PushSecret `p` has pushed `1` through a webhook with this key in its URL.
    async fn start(key: &str, method: &str, read_status: Option<u16>) -> Self {
        let endpoint = Arc::new(Mutex::new(Endpoint { read_status, ..Endpoint::default() }));
        let served = endpoint.clone();
        let respond = move |request: &Request| {
            let mut endpoint = served.lock();
            let path = request.uri().path();
            if request.method() != Method::GET {
                endpoint.values.insert(path.to_owned(), String::from_utf8(request.body().clone()).unwrap());
                return (endpoint.write_status.unwrap_or(200), Json::Null);
            }
            match (endpoint.read_status, endpoint.values.get(path)) {
                (None, Some(value)) => {
                    (200, json!({"value": endpoint.reprint.map_or_else(|| value.clone(), |it| it(value))}))
                }
                (status, _) => (status.unwrap_or(404), Json::Null),
            }
        };
        let mut world = World::new();
        let url = format!("https://hook/{{{{ {key} }}}}");
        let provider = json!({"webhook": {"url": url, "method": method, "result": {"jsonPath": "$.value"}}});
        let _operator = start(&mut world, provider, respond).await;
        let hook = Self { world, endpoint, _operator };
        hook.source("1", "").await;
        hook.apply("p").await;
        hook.expect("1", "True Synced");
        hook
    }

    async fn apply(&self, name: &str) {
        let object = with(push_secret(&[source_key("a").to(name)]), "refreshInterval", json!("1m"));
        self.world.api.put(PUSHES, "ns", name, with(object, "deletionPolicy", json!("None")));
        self.world.settle().await;
    }

    /// Sets the `pushed` key of the source and an `other` one, and lets two intervals pass.
    async fn source(&self, pushed: &str, other: &str) {
        self.world.api.put(
            SECRETS,
            "ns",
            "source",
            json!({"data": {"a": encode(pushed), "b": encode(other)}}),
        );
        self.world.pass(seconds(130)).await;
    }

    async fn edit_by_hand(&self) {
        self.endpoint.lock().values.insert("/p".to_owned(), "by hand".to_owned());
        self.world.pass(seconds(130)).await;
    }

    async fn annotate(&self, name: &str) {
        self.world
            .api
            .edit(PUSHES, "ns", "p", |object| object["metadata"]["annotations"][name] = "true".into());
        self.world.pass(seconds(15)).await;
    }

    fn object(&self, name: &str) -> Json {
        self.world.api.get(PUSHES, "ns", name).unwrap()
    }

    fn copies(&self) -> Vec<String> {
        self.world.secret("p.pushsecret.replaced").unwrap_or_default().into_values().collect()
    }

    #[track_caller]
    fn expect(&self, value: &str, condition: &str) {
        let object = self.object("p");
        assert_eq!(
            [&self.endpoint.lock().values["/p"], &ready(&object)],
            [value, condition],
            "{}",
            message(&object)
        );
    }
}

#[tokio::test]
async fn an_edit_that_the_webhook_returns_is_copied() {
    for is_source_changed in [false, true] {
        let hook = Hook::start(BOTH_KEYS, "", None).await;
        hook.source("2", "").await;
        assert_eq!(hook.copies(), [""; 0], "its own value needs no copy");

        hook.endpoint.lock().values.insert("/p".to_owned(), "by hand".to_owned());
        if is_source_changed {
            hook.source("3", "").await;
        }
        hook.world.pass(seconds(70)).await;
        hook.expect(if is_source_changed { "3" } else { "2" }, "True Synced");
        assert_eq!(hook.copies(), ["by hand"]);
    }
}

#[tokio::test]
async fn an_edit_is_copied_although_the_endpoint_returns_values_in_another_form() {
    let forms: [fn(&str) -> String; 2] = [|value| value.replace(':', ": "), |value| format!("value={value}")];
    for reprint in forms {
        let hook = Hook::start(BOTH_KEYS, "", None).await;
        hook.endpoint.lock().reprint = Some(reprint);
        // If the form has changed since the last push, as here, the PushSecret's own values may be copied.
        hook.source(r#"{"pw":"0"}"#, "").await;
        hook.source(r#"{"pw":"1"}"#, "").await;
        let copies =
            || Vec::from_iter(hook.world.api.all(SECRETS).iter().map(|it| it["data"]["p.0"].clone()));
        let before = copies();
        hook.source(r#"{"pw":"2"}"#, "").await;
        assert_eq!(copies(), before, "its own value needs no copy");

        hook.edit_by_hand().await;
        hook.source(r#"{"pw":"3"}"#, "").await;
        hook.expect(r#"{"pw":"3"}"#, "True Synced");
        assert!(copies().contains(&json!(encode(&reprint("by hand")))), "{:?}", copies());
    }
}

#[tokio::test]
async fn an_edit_that_cannot_be_copied_waits_for_a_request() {
    for (key, method, request) in [(REMOTE_KEY, "", "force-sync"), (BOTH_KEYS, "PUT", "coffer.dev/adopt")] {
        let hook = Hook::start(key, method, None).await;
        hook.edit_by_hand().await;
        hook.expect("by hand", "False Errored");
        assert!(message(&hook.object("p")).contains("was edited since the last push"));

        hook.annotate(request).await;
        hook.expect("1", "True Synced");
        assert_eq!(hook.copies(), [""; 0]);
    }
}

#[tokio::test]
async fn an_endpoint_that_shows_nothing_gets_each_value_once() {
    let hook = Hook::start(REMOTE_KEY, "", Some(405)).await;
    hook.edit_by_hand().await;
    hook.source("1", "another key has changed").await;
    hook.expect("by hand", "True Synced");

    hook.annotate("force-sync").await;
    hook.expect("1", "True Synced");
    hook.source("2", "").await;
    hook.expect("2", "True Synced");

    hook.annotate("coffer.dev/adopt").await;
    hook.edit_by_hand().await;
    hook.expect("2", "True Synced");
}

#[tokio::test]
async fn a_value_is_sent_again_after_a_write_that_may_have_replaced_it() {
    let hook = Hook::start(REMOTE_KEY, "", Some(405)).await;
    hook.endpoint.lock().write_status = Some(500);
    hook.source("2", "").await;
    hook.expect("2", "False Errored");

    hook.endpoint.lock().write_status = None;
    hook.source("1", "").await;
    hook.expect("1", "True Synced");
}

#[tokio::test]
async fn a_value_that_is_gone_is_pushed_again() {
    let hook = Hook::start(REMOTE_KEY, "", None).await;
    hook.endpoint.lock().values.clear();
    hook.world.pass(seconds(70)).await;
    hook.expect("1", "True Synced");
}

#[tokio::test]
async fn push_secrets_recover_together_from_an_outage() {
    let hook = Hook::start(BOTH_KEYS, "", None).await;
    let names = Vec::from_iter((0..12).map(|it| format!("p{it}")));
    for name in &names {
        hook.apply(name).await;
        hook.world.pass(seconds(4)).await;
    }
    let ready_count = || names.iter().filter(|name| ready(&hook.object(name)) == "True Synced").count();
    hook.endpoint.lock().read_status = Some(503);
    hook.world.pass(seconds(600)).await;
    assert_eq!(ready_count(), 0);

    hook.endpoint.lock().read_status = None;
    while ready_count() == 0 {
        hook.world.pass(seconds(1)).await;
    }
    hook.world.pass(seconds(11)).await;
    assert_eq!(ready_count(), names.len());
}

//! The endpoint at which a secret store can report a change, and the refreshes that follow.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use coffer_operator::notify::{Endpoint, Settings};
use coffer_providers::contract::Environment;
use coffer_runtime::metrics::Registry;
use coffer_runtime::serve::{Handler as _, Reply};
use coffer_types::SecretBytes;
use http::Request;
use parking_lot::Mutex;
use serde_json::json;

use crate::lead::election;
use crate::world::{ES, SECRETS, World, contents, external_secret, remote_key, seconds, with};

const TOKEN: &str = "0123456789abcdef0123456789abcdef";
const RATE: u32 = 20;

/// An environment without variables, in which every file has the content of the first field.
#[derive(Default)]
struct TokenFile(Mutex<String>, BTreeMap<String, String>);

#[async_trait]
impl Environment for TokenFile {
    fn variables(&self) -> &BTreeMap<String, String> {
        &self.1
    }

    async fn read_file(&self, _: &str) -> std::io::Result<SecretBytes> {
        Ok(self.0.lock().clone().into())
    }
}

/// Sends notifications to an operator's endpoint, as a secret store would.
struct Sender {
    endpoint: Arc<Endpoint>,
    file: Arc<TokenFile>,
    metrics: Arc<Registry>,
}

impl Sender {
    /// Gives the world's next operator an endpoint.
    async fn new(world: &mut World) -> Self {
        let file = Arc::new(TokenFile::default());
        let metrics = Arc::new(Registry::default());
        *file.0.lock() = TOKEN.to_owned();
        let settings =
            Settings { token_file: "f".to_owned(), environment: file.clone(), rate: RATE, delay: seconds(2) };
        let endpoint =
            Arc::new(Endpoint::new(settings, Arc::new(world.clock.clone()), &metrics).await.unwrap());
        world.options.notifications = Some(endpoint.clone());
        Self { endpoint, file, metrics }
    }

    /// Reports a change of the remote key `k`, with this token.
    async fn send(&self, token: &str) -> Reply {
        let request = Request::post(format!("/notify?token={token}")).body(r#"{"key": "k"}"#.into());
        self.endpoint.handle(request.unwrap()).await
    }
}

fn world() -> World {
    let world = World::new();
    world.store("s", json!({}));
    world.remote.set("k", "old");
    world.api.put(ES, "ns", "reader", external_secret("s", "1h", &[remote_key("k")]));
    world
}

#[tokio::test]
async fn a_burst_refreshes_the_readers_of_its_key_once() {
    let mut world = world();
    world.remote.set("other", "old");
    world.api.put(ES, "ns", "other", external_secret("s", "1h", &[remote_key("other").as_key("k")]));
    world.api.put(
        ES,
        "ns",
        "once",
        with(external_secret("s", "1h", &[remote_key("k")]), "refreshPolicy", json!("CreatedOnce")),
    );
    let sender = Sender::new(&mut world).await;
    let operator = world.start("operator", |config| config.metrics = sender.metrics.clone()).await;

    // The operator's first read is still young enough to be shared, which the notification must override.
    ["k", "other"].iter().for_each(|key| world.remote.set(key, "new"));
    world.remote.take_calls();

    for _ in 0..RATE {
        assert_eq!(sender.send("wrong").await.status(), 401);
        assert_eq!(sender.send(TOKEN).await.status(), 202);
    }
    let throttled = sender.send(TOKEN).await;
    assert_eq!((throttled.status().as_u16(), throttled.headers().contains_key("retry-after")), (429, true));

    world.pass(seconds(2)).await;
    assert_eq!(
        ["reader", "other", "once"].map(|name| contents(world.secret(name))),
        ["k=new", "k=old", "k=old"]
    );
    world.pass(seconds(60)).await;
    assert_eq!(world.remote.calls(), 1);

    let metrics = sender.metrics.render();
    for line in [
        r#"coffer_notification_requests_total{result="matched"} 20"#,
        r#"coffer_notification_requests_total{result="throttled"} 1"#,
        r#"coffer_notification_requests_total{result="unauthorized"} 20"#,
        r#"coffer_notification_refreshes_total{result="requested"} 1"#,
        r#"coffer_notification_refreshes_total{result="collapsed"} 19"#,
        r#"coffer_notification_refreshes_total{result="skipped"} 20"#,
    ] {
        assert!(metrics.lines().any(|found| found == line), "{line}: {metrics}");
    }

    // A notification without a change leaves the Secret as it is.
    let before = world.api.get(SECRETS, "ns", "reader");
    sender.send(TOKEN).await;
    world.pass(seconds(2)).await;
    assert_eq!((world.remote.calls(), world.api.get(SECRETS, "ns", "reader")), (2, before));
    operator.end().await;
}

#[tokio::test]
async fn a_standby_passes_a_notification_to_the_leader() {
    let mut world = world();
    let leader = world.start("leader", |config| config.leader_election = election("leader")).await;
    let sender = Sender::new(&mut world).await;
    let standby = world.start("standby", |config| config.leader_election = election("standby")).await;

    world.remote.set("k", "new");
    world.api.take_requests();
    assert_eq!(sender.send(TOKEN).await.status(), 202);
    world.pass(seconds(2)).await;
    assert_eq!(contents(world.secret("reader")), "k=new");

    let writes = world
        .api
        .take_requests()
        .into_iter()
        .filter(|request| request.client == "standby" && request.writes());
    assert_eq!(writes.map(|request| request.location.plural).collect::<Vec<_>>(), [ES]);
    standby.end().await;
    leader.end().await;
}

#[tokio::test]
async fn an_accepted_notification_survives_a_failed_write_and_a_restart() {
    let mut world = world();
    let sender = Sender::new(&mut world).await;
    assert_eq!(sender.send(TOKEN).await.status(), 503);
    let first = world.start("first", |_| {}).await;

    world.remote.set("k", "new");
    world.api.silence(ES, true);
    assert_eq!(sender.send(TOKEN).await.status(), 202);
    world.pass(seconds(3)).await;
    world.api.silence(ES, false);

    first.end().await;
    assert_eq!(sender.send(TOKEN).await.status(), 503);
    let second = world.start("second", |_| {}).await;
    assert_eq!(contents(world.secret("reader")), "k=new");
    second.end().await;
}

#[tokio::test]
async fn tokens_follow_their_file() {
    let mut world = world();
    let sender = Sender::new(&mut world).await;
    let operator = world.start("operator", |_| {}).await;
    let next = TOKEN.to_uppercase();

    for (content, expected) in
        [(format!("{TOKEN}\n{next}\n"), [202, 202]), (String::new(), [503, 503]), (next.clone(), [401, 202])]
    {
        *sender.file.0.lock() = content;
        world.pass(seconds(5)).await;
        let statuses =
            [sender.send(TOKEN).await.status().as_u16(), sender.send(&next).await.status().as_u16()];
        assert_eq!(statuses, expected);
    }
    operator.end().await;
}

#[tokio::test]
async fn senders_get_the_headers_of_their_handshakes() {
    let sender = Sender::new(&mut World::new()).await;
    assert_eq!(sender.send("").await.headers()["www-authenticate"], "Basic realm=\"coffer\"");
    let request = Request::options(format!("/notify?token={TOKEN}"))
        .header("WebHook-Request-Origin", "eventgrid.azure.net");
    let response = sender.endpoint.handle(request.body(bytes::Bytes::new()).unwrap()).await;
    assert_eq!(response.status(), 200);
    assert_eq!(response.headers()["WebHook-Allowed-Origin"], "eventgrid.azure.net");
}

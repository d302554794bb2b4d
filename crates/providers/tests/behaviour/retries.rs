//! Which requests are repeated, and `Retry-After`.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coffer_http::{Answer, ErrorKind, Network, Options, Transport, TransportError};
use coffer_providers::client::Request;
use coffer_providers::contract::{Ambient, ProviderContext, RetrySettings, Services};
use coffer_providers::registry;
use coffer_sim::mocks::Response;
use coffer_sim::random::SeededRandom;
use coffer_types::time::Clock as _;
use serde_json::json;

use crate::subject::Subject;
use crate::world::{NAMESPACE, SkippingClock, WithSpec as _, World, push, scope};

const URL: &str = "https://store.test/";

/// Checks that an update succeeds whichever of its requests is throttled once.
pub(crate) async fn assert_throttled_pushes_are_retried(world: &World, subject: &dyn Subject) {
    let clients = world.open(subject.key(), &subject.spec()).await.unwrap();
    let remote = subject.destination("throttled");
    push(&clients, &remote, b"created").await.unwrap();
    world.network.reset();
    push(&clients, &remote, b"updated").await.unwrap();
    let requests = world.network.reset().len();
    assert_ne!(requests, 0);
    for position in 0..requests {
        let value = format!("value-{position}").into_bytes();
        world.network.inject(position..position + 1, Ok(Response::new(429, "")));
        push(&clients, &remote, &value).await.unwrap();
        assert_eq!(subject.stored("throttled"), Some(value));
    }
}

#[tokio::test]
async fn a_write_is_repeated_only_if_it_was_not_executed() {
    let unreachable = |cause: &str| Err(TransportError::new(ErrorKind::Connection, cause));
    for (fault, attempts) in [
        (Ok(Response::new(429, "")), 3),
        (Ok(Response::new(500, "")), 1),
        (Ok(Response::new(503, "").header("retry-after", "1")), 1),
        (unreachable("client error (SendRequest): connection closed before message completed"), 1),
        (unreachable("client error (Connect): only the wording of an unopened connection"), 1),
        (Err(TransportError::timed_out(30)), 1),
    ] {
        let world = World::default();
        world.network.inject(0..usize::MAX, fault);
        let client = world.context().http("Test", Options::default()).unwrap();
        assert!(!client.send("Call", Request::post(URL)).await.is_ok_and(|response| response.is_success()));
        assert_eq!(world.network.reset().len(), attempts);
    }

    let world = World::default();
    let closed = format!("http://127.0.0.1:{}/", coffer_sim::peers::free_port());
    let client = world.context().http("Test", Options::default()).unwrap();
    assert!(client.send("Call", Request::post(closed)).await.is_err());
    assert_eq!(world.network.reset().len(), 3, "a refused connection carried no request");
}

#[tokio::test]
async fn retry_settings_without_a_count_keep_the_default() {
    for (max_retries, attempts) in [(None, 3), (Some(0), 1), (Some(4), 5)] {
        let world = World::default();
        world.network.inject(0..usize::MAX, Ok(Response::new(503, "")));
        let retry = RetrySettings { max_retries, interval: Some(Duration::from_secs(1)) };
        let client = world.context().with_retry_settings(retry).http("Test", Options::default()).unwrap();
        client.send("Call", Request::get(URL)).await.unwrap();
        assert_eq!(
            (world.network.reset().len(), world.clock.monotonic().as_secs() + 1),
            (attempts, attempts as u64)
        );
    }
}

#[tokio::test]
async fn retries_end_after_five_minutes_or_a_hundred_of_them() {
    for (seconds, attempts) in [(0, 101), (60, 6), (300, 2), (301, 1)] {
        let world = World::default();
        world.network.inject(0..usize::MAX, Ok(Response::new(503, "")));
        let retry = RetrySettings { max_retries: Some(1000), interval: Some(Duration::from_secs(seconds)) };
        let client = world.context().with_retry_settings(retry).http("Test", Options::default()).unwrap();
        assert_eq!(client.send("Call", Request::get(URL)).await.unwrap().status, 503);
        assert_eq!(world.network.reset().len(), attempts, "{seconds}");
    }
}

/// A server that responds at the last moment of each request's time limit, with a 503 and then with redirects.
struct Slow(Arc<SkippingClock>, Duration);

impl Network for Slow {
    fn transport(&self, options: Options) -> Result<Arc<dyn Transport>, TransportError> {
        Ok(Arc::new(Self(self.0.clone(), options.timeout)))
    }
}

#[async_trait]
impl Transport for Slow {
    async fn exchange(&self, _: http::Request<Vec<u8>>) -> Result<Answer, TransportError> {
        let status = if self.0.monotonic().is_zero() { 503 } else { 307 };
        self.0.advance(self.1);
        let Response { status, headers, body } = Response::new(status, "").header("location", URL);
        Ok(Answer { status, headers, body: body.into() })
    }
}

#[tokio::test]
async fn a_call_ends_within_ten_minutes_whatever_its_timeout() {
    let world = World::default();
    let base = Services {
        access: world.cluster.clone(),
        clock: world.clock.clone(),
        random: SeededRandom::of_test(),
        calls: world.cluster.clone(),
        retry: Some(RetrySettings { max_retries: Some(1000), interval: Some(Duration::ZERO) }),
    };
    let network = Arc::new(Slow(world.clock.clone(), Duration::ZERO));
    let ambient = Ambient { network, environment: Arc::new(world.environment.clone()) };
    let options = Options { timeout: Duration::from_secs(86_400), ..Options::default() };
    let client = ProviderContext::new(scope(false, NAMESPACE), base, ambient).http("Test", options).unwrap();
    assert!(client.send("Call", Request::get(URL).follow_redirect()).await.is_err());
    assert_eq!(world.clock.monotonic().as_secs(), 600);
}

#[cfg(feature = "webhook")]
#[test]
fn a_webhook_timeout_above_the_limit_gives_a_warning() {
    for (timeout, warnings) in [("5m", 0), ("301s", 1)] {
        let spec = json!({"url": URL, "timeout": timeout, "result": {}});
        let checked = registry::store("webhook").unwrap().check(&spec, &scope(false, NAMESPACE)).unwrap();
        assert_eq!(checked.iter().filter(|warning| warning.contains("limited to 300s")).count(), warnings);
    }
}

#[tokio::test]
async fn retry_after_holds_for_later_requests_to_that_server_up_to_ten_minutes() {
    for (header, seconds) in [("30", 30), ("86400", 600)] {
        let world = World::default();
        for host in ["store.test", "other.test"] {
            world.network.route(host, |_| Response::new(200, ""));
        }
        let context = world.context();
        let send = async |url| {
            let client = context.http("Test", Options::default()).unwrap();
            client.send("Call", Request::get(url)).await.map(|response| response.status)
        };
        world.network.inject(0..1, Ok(Response::new(429, "").header("retry-after", header)));
        assert_eq!(send(URL).await, Ok(429));
        world.clock.advance(Duration::from_secs(seconds - 11));
        assert!(send(URL).await.unwrap_err().to_string().contains("Retry-After"));
        assert_eq!(world.network.reset().len(), 1);
        assert_eq!(send("https://other.test/").await, Ok(200));
        // The last ten seconds are awaited.
        world.clock.advance(Duration::from_secs(1));
        assert_eq!((send(URL).await, world.clock.monotonic().as_secs()), (Ok(200), seconds));
    }
}

#[tokio::test]
async fn vaults_412_is_retried_on_a_login_a_write_and_a_generators_read() {
    let world = World::default();
    let body = json!({"auth": {"client_token": "issued"}, "data": {"k": "v"}});
    world.network.route("vault.test", move |_| Response::json(200, &body));
    let auth = json!({"appRole": {"roleId": "r", "secretRef": world.secret("role", "id", "s")}});
    let provider = json!({"server": "https://vault.test", "auth": auth});
    for (method, position) in [("POST", 0), ("POST", 1), ("GET", 1)] {
        world.network.inject(position..position + 1, Ok(Response::new(412, "")));
        let spec = json!({"provider": provider, "path": "db/creds/app", "method": method});
        let generator = registry::generator("VaultDynamicSecret").unwrap();
        assert!(generator.issue(&spec, &world.context()).await.is_ok(), "{method} {position}");
        assert_eq!(world.network.reset().len(), 3);
    }
}

#[tokio::test]
async fn a_rate_limit_gets_more_retries_than_an_outage_unless_they_are_turned_off() {
    for (idle_seconds, max_retries, attempts) in
        [(0, None, 21), (0, Some(1), 21), (0, Some(0), 1), (65, None, 3)]
    {
        let world = World::default();
        world.network.route("store.test", |_| Response::new(200, ""));
        let retry = RetrySettings { max_retries, interval: Some(Duration::ZERO) };
        let client = world.context().with_retry_settings(retry).http("Test", Options::default()).unwrap();
        client.send("Call", Request::get(URL)).await.unwrap();
        world.clock.advance(Duration::from_secs(idle_seconds));
        world.network.inject(0..usize::MAX, Ok(Response::new(429, "")));
        assert_eq!(client.send("Call", Request::get(URL)).await.unwrap().status, 429);
        assert_eq!(world.network.reset().len(), attempts, "{idle_seconds} {max_retries:?}");
    }
}

#[tokio::test]
async fn secrets_that_a_gateway_fails_hold_back_no_other() {
    let world = World::default();
    world.network.route("store.test", |request| {
        Response::new(if request.uri().path() == "/good" { 200 } else { 503 }, "")
    });
    let client = world.context().http("Test", Options::default()).unwrap();
    let get = async |path: &str| {
        client.send("Call", Request::get(format!("{URL}{path}"))).await.map(|it| it.status)
    };
    for path in ["a", "b", "c"] {
        assert_eq!(get(path).await, Ok(503));
    }
    world.network.reset();
    assert!(get("d").await.unwrap_err().is(coffer_providers::contract::Cause::Outage));
    assert_eq!(world.network.reset().len(), 1, "an outage has no retries");

    let start = world.clock.monotonic();
    assert_eq!((get("good").await, world.clock.monotonic()), (Ok(200), start));
    assert_eq!(get("d").await, Ok(503), "a response has ended the outage");
}

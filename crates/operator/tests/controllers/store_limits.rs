//! Many objects at a store with a rate limit, through the real webhook provider.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coffer_http::{Answer, Network, Options, Transport, TransportError};
use coffer_providers::contract::{Ambient, StaticEnvironment};
use coffer_sim::clock::SimClock;
use coffer_sim::random::SeededRandom;
use coffer_types::time::Clock as _;
use parking_lot::Mutex;
use serde_json::json;

use crate::world::{ES, Operator, STORES, World, external_secret, ready, remote_key, seconds};

const LATENCY: Duration = Duration::from_millis(250);

/// A store that serves `limit` requests in any `window`, and responds to the others with 429.
#[derive(Clone)]
struct Limited {
    clock: SimClock,
    window: Duration,
    retry_after: bool,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    limit: usize,
    served: Vec<Duration>,
    throttled: usize,
}

impl Limited {
    fn admit(&self) -> bool {
        let mut state = self.state.lock();
        let now = self.clock.monotonic();
        let is_admitted = state.served.iter().filter(|at| now < **at + self.window).count() < state.limit;
        if is_admitted {
            state.served.push(now);
        } else {
            state.throttled += 1;
        }
        is_admitted
    }
}

impl Network for Limited {
    fn transport(&self, _: Options) -> Result<Arc<dyn Transport>, TransportError> {
        Ok(Arc::new(self.clone()))
    }
}

#[async_trait]
impl Transport for Limited {
    async fn exchange(&self, _: http::Request<Vec<u8>>) -> Result<Answer, TransportError> {
        let mut answer = Answer { status: 429, headers: http::HeaderMap::new(), body: "v".to_owned().into() };
        if self.admit() {
            self.clock.sleep(LATENCY).await;
            answer.status = 200;
        } else if self.retry_after {
            answer.headers.insert("retry-after", self.window.as_secs().into());
        }
        Ok(answer)
    }
}

async fn start(limit: usize, window: Duration, retry_after: bool) -> (World, Arc<Mutex<State>>, Operator) {
    let mut world = World::new();
    let state = Arc::new(Mutex::new(State { limit, ..State::default() }));
    let network = Arc::new(Limited { clock: world.clock.clone(), window, retry_after, state: state.clone() });
    world.options.ambient = Some(Ambient { network, environment: Arc::new(StaticEnvironment::default()) });
    let webhook = json!({"url": "http://store.invalid/{{ .remoteRef.key }}", "result": {}});
    world.api.put(STORES, "ns", "s", json!({"spec": {"provider": {"webhook": webhook}}}));

    let operator = world.start("operator", |config| {
        config.providers = coffer_providers::all();
        // This is the default of `coffer operator`.
        config.concurrent = 16;
        config.random = Arc::new(SeededRandom::new(1));
    });
    let operator = operator.await;
    (world, state, operator)
}

/// Creates 30 ExternalSecrets with three keys each, and asserts that all are Ready after `time`.
async fn sync_thirty(world: &World, prefix: &str, time: Duration) {
    for name in (0..30).map(|index| format!("{prefix}{index}")) {
        let keys = ["a", "b", "c"].map(|key| (format!("{name}{key}"), key));
        let entries = keys.each_ref().map(|(remote, key)| remote_key(remote).as_key(key));
        world.api.put(ES, "ns", &name, external_secret("s", "1h", &entries));
    }

    world.pass(time).await;
    let waiting = world.api.all(ES).iter().filter(|object| ready(object) != "True SecretSynced").count();
    assert_eq!(waiting, 0, "after {time:?}");
}

#[tokio::test]
async fn the_objects_of_a_throttled_store_slow_down_together_and_read_no_key_twice() {
    // The first 16 requests start at once, before anything is known about the limit.
    for (limit, window, retry_after, time, most_throttled) in
        [(5, 1, false, 36, 30), (5, 1, true, 36, 30), (50, 60, false, 100, 50), (50, 60, true, 70, 16)]
    {
        let (world, state, operator) = start(limit, seconds(window), retry_after).await;
        sync_thirty(&world, "e", seconds(time)).await;

        let State { served, throttled, .. } = std::mem::take(&mut *state.lock());
        assert_eq!(served.len(), 90);
        assert!(throttled <= most_throttled, "{throttled} at {limit} in {window} s");
        assert!(world.api.all("events").iter().all(|event| event["type"] == "Normal"));
        operator.end().await;
    }
}

#[tokio::test]
async fn a_store_returns_to_full_speed_when_its_limit_ends() {
    let (world, state, operator) = start(5, seconds(1), false).await;
    sync_thirty(&world, "slow", seconds(90)).await;
    state.lock().limit = usize::MAX;
    // Two rounds of workers read three keys each.
    sync_thirty(&world, "fast", 6 * LATENCY).await;
    operator.end().await;
}

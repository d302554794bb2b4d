//! The real Vault and OpenBao providers, with a server that fails in every way.

use std::sync::Arc;

use async_trait::async_trait;
use coffer_http::{Answer, ErrorKind, Network, Options, Transport, TransportError};
use coffer_providers::contract::{Ambient, StaticEnvironment};
use coffer_sim::clock::SimClock;
use coffer_types::time::Clock as _;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use crate::world::{
    ES, SECRETS, STORES, World, contents, encode, external_secret, ready, remote_key, seconds, with,
};

#[derive(Debug, Clone, Copy)]
enum Fault {
    Down,
    Slow,
    Respond(u16, &'static str),
}

const FAULTS: [Fault; 11] = [
    Fault::Down,
    Fault::Slow,
    Fault::Respond(429, r#"{"errors":["rate limit quota exceeded"]}"#),
    Fault::Respond(503, r#"{"errors":["Vault is sealed"]}"#),
    Fault::Respond(404, "<html>hunter2</html>"),
    Fault::Respond(404, ""),
    Fault::Respond(502, "hunter2"),
    Fault::Respond(200, ""),
    Fault::Respond(200, "{}"),
    Fault::Respond(200, r#"{"data":"hunter2"}"#),
    Fault::Respond(200, r#"{"data":{"data":{"k":"hunter2"#),
];

/// A simulated KV version 2 server with the one secret `db`. No request leaves the process.
#[derive(Clone)]
struct Vault {
    clock: SimClock,
    fault: Arc<Mutex<Option<Fault>>>,
}

impl Network for Vault {
    fn transport(&self, _: Options) -> Result<Arc<dyn Transport>, TransportError> {
        Ok(Arc::new(self.clone()))
    }
}

#[async_trait]
impl Transport for Vault {
    async fn exchange(&self, request: http::Request<Vec<u8>>) -> Result<Answer, TransportError> {
        let fault = *self.fault.lock();
        let (status, body) = match fault {
            Some(Fault::Down) => {
                return Err(TransportError::new(ErrorKind::Connection, "connection refused"));
            }
            Some(Fault::Slow) => {
                self.clock.sleep(seconds(30)).await;
                return Err(TransportError::new(ErrorKind::Connection, "timed out"));
            }
            Some(Fault::Respond(status, body)) => (status, body),
            None if request.uri().path().ends_with("/data/db") => {
                (200, r#"{"data":{"data":{"k":"hunter2"},"metadata":{"version":1}}}"#)
            }
            None if request.uri().path().contains("/metadata") => (200, r#"{"data":{"keys":["db"]}}"#),
            None => (200, r#"{"data":{"type":"kv","options":{"version":"2"},"ttl":0,"expire_time":null}}"#),
        };
        Ok(Answer { status, headers: http::HeaderMap::new(), body: body.to_owned().into() })
    }
}

/// Builds a named ExternalSecret for each way of reading from a store, under each deletion policy.
fn readers() -> Vec<(String, Json)> {
    let from = |entry: Json| with(external_secret("vault", "1m", &[]), "dataFrom", json!([entry]));
    let mut mixed = external_secret(
        "healthy",
        "1m",
        &[remote_key("fixed").as_key("a"), remote_key("db").property("k").as_key("k")],
    );
    mixed["spec"]["data"][1]["sourceRef"] = json!({"storeRef": {"name": "vault"}});
    let shapes = [
        ("data", external_secret("vault", "1m", &[remote_key("db").property("k").as_key("k")])),
        ("extract", from(json!({"extract": {"key": "db"}}))),
        ("find", from(json!({"find": {"name": {"regexp": ".*"}}}))),
        ("mixed", mixed),
    ];
    let under = |(shape, object): (&str, Json)| {
        ["Delete", "Merge", "Retain"].map(|policy| {
            (format!("{shape}-{policy}"), with(object.clone(), "target", json!({"deletionPolicy": policy})))
        })
    };
    shapes.into_iter().flat_map(under).collect()
}

/// Takes a store of `provider` through `fault` and back. Asserts that no Secret changes, no other store waits,
/// and no value is reported.
async fn survive(provider: &str, fault: Fault) {
    let mut world = World::new();
    let vault = Vault { clock: world.clock.clone(), fault: Arc::default() };
    let environment = Arc::new(StaticEnvironment::default());
    world.options.ambient = Some(Ambient { network: Arc::new(vault.clone()), environment });

    world.api.put(SECRETS, "ns", "token", json!({"data": {"token": encode("hunter2-token")}}));
    let auth = json!({"tokenSecretRef": {"name": "token", "key": "token"}});
    let spec = json!({"server": "http://vault.invalid", "path": "secret", "version": "v2", "auth": auth});
    world.api.put(STORES, "ns", "vault", json!({"spec": {"provider": {provider: spec}}}));
    world.store("healthy", json!({}));
    world.remote.set("fixed", "x");
    let readers = readers();
    for (name, object) in &readers {
        world.api.put(ES, "ns", name, object.clone());
    }

    let metrics = Arc::<coffer_runtime::metrics::Registry>::default();
    let operator = world.start("operator", |config| {
        config.providers.extend(coffer_providers::all());
        config.metrics = metrics.clone();
    });
    let operator = operator.await;

    let secrets = || readers.iter().map(|(name, _)| world.api.get(SECRETS, "ns", name)).collect::<Vec<_>>();
    let all_are = |expected: &str| {
        for (name, _) in &readers {
            let found = ready(&world.api.get(ES, "ns", name).unwrap());
            assert_eq!(
                found,
                expected,
                "{provider} {fault:?} {name}: {}",
                world.events(name) + &world.events("vault")
            );
        }
    };

    all_are("True SecretSynced");
    let before = secrets();
    assert!(before.iter().all(Option::is_some));

    *vault.fault.lock() = Some(fault);
    world.pass(seconds(61)).await;
    world.api.put(
        ES,
        "ns",
        "bystander",
        external_secret("healthy", "1h", &[remote_key("fixed").as_key("k")]),
    );
    world.settle().await;
    assert_eq!(contents(world.secret("bystander")), "k=x", "{provider} {fault:?} delays another store");

    let takes_time = matches!(fault, Fault::Slow | Fault::Respond(429, _));
    world.pass(seconds(if takes_time { 1200 } else { 30 })).await;
    all_are("False SecretSyncedError");

    *vault.fault.lock() = None;
    world.pass(seconds(if takes_time { 900 } else { 100 })).await;
    all_are("True SecretSynced");
    assert_eq!(secrets(), before, "{provider} {fault:?}");

    let reported =
        json!([world.api.all("events"), world.api.all(ES), world.api.all(STORES), metrics.render()]);
    assert!(!reported.to_string().contains("hunter2"), "{provider} {fault:?}");
    operator.end().await;
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn a_failing_provider_changes_no_secret_delays_no_other_store_and_leaks_no_value() {
        for provider in ["vault", "openBao"] {
            for fault in FAULTS {
                survive(provider, fault).await;
            }
        }
    }
}

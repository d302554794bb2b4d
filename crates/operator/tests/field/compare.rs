//! The comparison of a Secret with its stores.

use coffer_providers::contract::SecretMap;
use coffer_resolver::fetch::EntryPath;
use coffer_resolver::spec::ExternalSecret;
use coffer_resolver::{Config, ErrorKind, compare};
use coffer_runtime::api::Api;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::json;

use crate::world::{ES, World, external_secret};

#[tokio::test]
async fn an_absent_entry_does_not_hide_the_failure_of_a_later_one() {
    let world = World::new();
    world.store("s", json!({}));
    world.store("locked", json!({"token": "missing"}));
    world.remote.set("present", "v");
    let absent = vec![EntryPath::Data(0)];
    for (policy, store, expected) in [
        ("Retain", "s", Ok((true, absent.clone()))),
        ("Delete", "s", Ok((false, absent))),
        ("Retain", "locked", Err(ErrorKind::Login)),
        ("Delete", "locked", Err(ErrorKind::Login)),
    ] {
        let mut object = external_secret("s", "1h", &["a=gone", "b=present"]);
        object["spec"]["target"] = json!({"deletionPolicy": policy});
        object["spec"]["data"][1]["sourceRef"] = json!({"storeRef": {"name": store}});
        world.api.put(ES, "ns", "es", object);
        let owner = ExternalSecret::parse(&world.api.get(ES, "ns", "es").unwrap()).unwrap();
        let operator = world.config("trace");
        let mut config = Config::new(Api::new(operator.client), operator.clock, operator.random);
        config.providers = operator.providers;
        let result = compare::run(config, &owner, (&ObjectMeta::default(), &SecretMap::new())).await;
        let result = result.map(|it| (it.blocked, it.absent_entries)).map_err(|error| error.kind());
        assert_eq!(result, expected, "{policy} {store}");
    }
}

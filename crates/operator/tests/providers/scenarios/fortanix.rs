//! Fortanix Data Security Manager.

use coffer_sim::mocks::fortanix::Fortanix;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenario =
        Scenario::new("fortanix", mock, |mock| mock.objects.get_mut("a key").unwrap().1.push(b'2'));
    scenario.hosts = &["sdkms.fortanix.com"];

    for (store, read, key) in [("wrong", "fails-login", "wrong"), ("cluster", "binary", Fortanix::API_KEY)] {
        let key = scenario.credential(store, key);
        scenario.store(store, json!({"fortanix": {"apiKey": {"secretRef": key}}}));
        scenario.get(read, json!({"key": "a key"}));
    }

    scenario.get("property", json!({"key": "settings", "property": "host"}));
    scenario.get("fails-property", json!({"key": "settings", "property": "none"}));
    scenario.get("fails-missing", json!({"key": "missing"}));
    scenario.extract("object", json!({"key": "settings"}));
    vec![scenario]
}

fn mock() -> Fortanix {
    let objects: [(&str, &str, &[u8]); 2] =
        [("a key", "SECRET", b"\x00\xff"), ("settings", "OPAQUE", br#"{"host": "db", "port": "5432"}"#)];
    Fortanix { objects: objects.map(|(name, kind, value)| (name.to_owned(), (kind, value.to_vec()))).into() }
}

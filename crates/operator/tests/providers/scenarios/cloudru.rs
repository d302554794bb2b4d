//! Cloud.ru. External Secrets 0.16.2 cannot find by path.

use coffer_sim::mocks::cloudru::CloudRu;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenario = Scenario::new("cloudru", mock, |mock| {
        mock.secrets.get_mut("db/password").unwrap().push(b"rotated".to_vec())
    });
    scenario.hosts = CloudRu::HOSTS;
    let id = scenario.credential("id", CloudRu::KEY_ID);
    let [wrong, spec] = [("wrong", "wrong"), ("secret", CloudRu::KEY_SECRET)].map(|(name, secret)| {
        let key = json!({"accessKeyIDSecretRef": id, "accessKeySecretSecretRef": scenario.credential(name, secret)});
        json!({"cloudrusm": {"projectID": CloudRu::PROJECT, "auth": {"secretRef": key}}})
    });

    scenario.store("wrong-key", wrong);
    scenario.get("fails-login", json!({"key": "db/password"}));

    scenario.store("cluster", spec);
    for (name, key) in [("path", "db/password".to_owned()), ("id", CloudRu::id("db/password"))] {
        scenario.get(&format!("by-{name}"), json!({"key": key}));
        scenario.get(&format!("version-by-{name}"), json!({"key": key, "version": "1"}));
        scenario.get(&format!("missing-by-{name}"), json!({"key": key, "version": "9"}));
    }
    scenario.get("fails-version", json!({"key": "db/password", "version": "first"}));
    scenario.get("property", json!({"key": "web/settings", "property": "nested.name"}));
    scenario.get("number", json!({"key": "web/settings", "property": "port"}));
    scenario.get("fails-property", json!({"key": "web/settings", "property": "missing"}));
    scenario.extract("object", json!({"key": "web/settings"}));
    scenario.extract("fails-text", json!({"key": "db/password"}));
    scenario.find("by-name", json!({"name": {"regexp": "pass"}}));
    scenario.find("by-label", json!({"tags": {"folder": "web"}}));
    scenario
        .differs(r"secret object (text|none)=", "upstream keeps the escapes of a string, and the word null");

    scenario.differs(
        r"secret number value=",
        "upstream returns an empty value for a property that is not a string",
    );
    vec![scenario]
}

fn mock() -> CloudRu {
    let mut mock = CloudRu::default();
    let settings = br#"{"text": "a\n\"b\"", "port": 5432, "none": null, "nested": {"name": "c\td"}}"#;
    mock.secrets.insert("db/password".to_owned(), vec![b"\xff\0".to_vec()]);
    mock.secrets.insert("web/settings".to_owned(), vec![settings.to_vec()]);
    mock
}

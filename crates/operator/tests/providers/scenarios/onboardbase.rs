//! Onboardbase.

use coffer_sim::mocks::onboardbase::Onboardbase;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenario =
        Scenario::new("onboardbase", mock, |mock| mock.secrets.get_mut("DB_PASSWORD").unwrap().push('2'));
    scenario.hosts = &[Onboardbase::HOST];
    scenario.object("v1", "Secret", "login")["stringData"] =
        json!({"key": Onboardbase::API_KEY, "passcode": Onboardbase::PASSCODE});
    let [key, passcode] = ["key", "passcode"].map(|key| json!({"name": "login", "key": key}));
    let auth = json!({"apiKeyRef": key, "passcodeRef": passcode});
    scenario.store("onboardbase", json!({"onboardbase": {"project": "shop", "auth": auth}}));

    scenario.get("one", json!({"key": "DB_PASSWORD"}));
    for property in ["text", "number", "none", "nested.b"] {
        scenario.get(property, json!({"key": "SETTINGS", "property": property}));
    }
    scenario.get("fails-missing", json!({"key": "MISSING"}));
    scenario.get("fails-empty", json!({"key": "EMPTY"}));
    scenario.extract("object", json!({"key": "SETTINGS"}));
    scenario.extract("part", json!({"key": "SETTINGS", "property": "nested"}));
    scenario.find("by-prefix", json!({"path": "DB_"}));
    scenario.find("by-name", json!({"name": {"regexp": "Y$"}}));
    scenario.find("fails-tags", json!({"tags": {"a": "b"}}));
    scenario.differs(r"secret (text|none) ", "upstream returns the JSON text of a property, with its quotes");
    vec![scenario]
}

fn mock() -> Onboardbase {
    let settings = r#"{"text": "a", "number": 1.50, "none": null, "nested": {"b": [1, 2]}}"#;
    let secrets = [("EMPTY", ""), ("DB_PASSWORD", "<é>\n"), ("SETTINGS", settings)];
    Onboardbase { secrets: secrets.map(|(name, value)| (name.to_owned(), value.to_owned())).into() }
}

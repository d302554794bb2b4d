//! Chef. External Secrets signs with version 1.0 of the protocol and Coffer with 1.3; the mock verifies both.

use coffer_sim::mocks::SigningKey;
use coffer_sim::mocks::chef::Chef;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenario = Scenario::new("chef", mock, |mock| {
        mock.items.insert("web".to_owned(), r#"{"id": "web", "token": "second"}"#.to_owned());
    });
    scenario.hosts = &["chef.example.com"];
    let key = scenario.credential("key", &SigningKey::shared().private_pem);
    let url = "https://chef.example.com/organizations/shop/";
    let auth = json!({"secretRef": {"privateKeySecretRef": key}});
    scenario.store("chef", json!({"chef": {"serverUrl": url, "username": "ada", "auth": auth}}));

    scenario.get("item", json!({"key": "app/db"}));
    scenario.get("property", json!({"key": "app/web", "property": "token"}));
    scenario.get("nested", json!({"key": "app/db", "property": "users.0.name"}));
    scenario.get("fails-missing", json!({"key": "app/missing"}));
    scenario.get("fails-property", json!({"key": "app/db", "property": "missing"}));
    scenario.get("fails-bag", json!({"key": "app"}));
    scenario.extract("bag", json!({"key": "app"}));
    scenario.extract("fails-item", json!({"key": "app/db"}));
    scenario.differs(r"secret (item|bag) .*ratio", "a number keeps its text; upstream prints it again");
    vec![scenario]
}

fn mock() -> Chef {
    let items = [
        ("db", r#"{"id": "db", "ratio": 1.50, "users": [{"name": "<é>"}]}"#),
        ("web", r#"{"id": "web", "token": "first"}"#),
    ];
    Chef { items: items.map(|(name, item)| (name.to_owned(), item.to_owned())).into() }
}

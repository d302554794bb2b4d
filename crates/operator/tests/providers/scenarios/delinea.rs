//! Delinea DevOps Secrets Vault.

use coffer_sim::mocks::delinea::Delinea;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenario = Scenario::new("delinea", mock, |mock| {
        mock.secrets.get_mut("app/db").unwrap()["password"] = "rotated".into();
    });
    scenario.hosts = &["acme.secretsvaultcloud.eu"];
    let secret = json!({"secretRef": scenario.credential("secret", Delinea::SECRET)});
    let spec =
        json!({"tenant": "acme", "tld": "eu", "clientId": {"value": Delinea::ID}, "clientSecret": secret});
    scenario.store("cluster", json!({"delinea": spec}));

    scenario.get("whole", json!({"key": "/app/db"}));
    scenario.get("property", json!({"key": "app:db", "property": "tls.on"}));
    scenario.get("absent-property", json!({"key": "app/db", "property": "none"}));
    scenario.get("fails-missing", json!({"key": "missing"}));
    scenario.get("fails-version", json!({"key": "app/db", "version": "1"}));
    scenario.extract("object", json!({"key": "app/db"}));
    vec![scenario]
}

fn mock() -> Delinea {
    let data = json!({"password": "<é>\n", "port": 5432, "ratio": 1.5, "tls": {"on": true}});
    Delinea { secrets: [("app/db".to_owned(), data)].into(), epoch: 0 }
}

//! senhasegura DevOps Secrets Management.

use coffer_sim::mocks::senhasegura::Senhasegura;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenario = Scenario::new("senhasegura", mock, |mock| {
        mock.secrets.get_mut("db").unwrap()[0]["password"] = "rotated".into();
    });
    scenario.hosts = &["senhasegura.test"];
    for (store, secret) in [("fails-login", "wrong"), ("cluster", Senhasegura::SECRET)] {
        let auth =
            json!({"clientId": Senhasegura::ID, "clientSecretSecretRef": scenario.credential(store, secret)});
        scenario.store(
            store,
            json!({"senhasegura": {"url": "https://senhasegura.test", "module": "DSM", "auth": auth}}),
        );
    }

    scenario.get("whole", json!({"key": "db"}));
    scenario.get("property", json!({"key": "db", "property": "host"}));
    scenario.get("absent", json!({"key": "missing"}));
    scenario.extract("object", json!({"key": "db"}));
    scenario.extract("empty", json!({"key": "missing"}));
    scenario.differs(" empty ", "the extract of a missing secret is missing; upstream returns no keys");
    vec![scenario]
}

fn mock() -> Senhasegura {
    let data = json!([{"user": "ada", "password": "<é>\n"}, {"host": "db"}]);
    Senhasegura { secrets: [("db".to_owned(), data)].into(), epoch: 0 }
}

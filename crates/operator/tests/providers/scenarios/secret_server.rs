//! Delinea Secret Server. External Secrets 0.16.2 has no token login, paths, folders or pushes.

use coffer_sim::mocks::secret_server::SecretServer;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenario =
        Scenario::new("secretserver", mock, |mock| mock.secrets.get_mut(&1).unwrap().values[1].push(b'2'));
    scenario.hosts = &["secretserver.test"];
    let password = json!({"secretRef": scenario.credential("password", SecretServer::PASSWORD)});
    for (store, path) in [("platform", "/platform"), ("cluster", "")] {
        let url = format!("https://secretserver.test{path}");
        let spec = json!({"serverURL": url, "username": {"value": SecretServer::USER}, "password": password});
        scenario.store(store, json!({"secretserver": spec}));
        scenario.get(store, json!({"key": "1"}));
    }

    scenario.get("field", json!({"key": "db", "property": "password"}));
    scenario.get("file", json!({"key": "db", "property": "Key File"}));
    scenario.get("json", json!({"key": "settings", "property": "tls.on"}));
    scenario.get("absent-property", json!({"key": "db", "property": "none"}));
    scenario.get("fails-missing", json!({"key": "missing"}));
    scenario.extract("object", json!({"key": "settings"}));

    scenario.differs(
        r"^eso: request GET \S+/healthcheck\.aspx|^coffer: request GET \S+/api/v1/healthcheck",
        "3.0 checks the server's health at another path",
    );
    scenario.differs(
        r"^coffer: request GET \S+=external-secrets-validation-check",
        "3.0 validates a store with a search; 0.16.2 sent nothing",
    );
    scenario.differs(r"^\w+: capabilities ", "3.0 can push; 0.16.2 could not");
    scenario.differs(r"(secret|status) json ", "0.16.2 did not apply a path to the first of several fields");
    vec![scenario]
}

fn mock() -> SecretServer {
    let mut mock =
        SecretServer { vault_url: "https://secretserver.test".to_owned(), ..SecretServer::default() };
    mock.add(1, "db", [b"text", "<é>\n".as_bytes(), b"pem"]);
    mock.add(1, "settings", [br#"{"port": 5432, "tls": {"on": true}}"#, b"", b""]);
    mock
}

//! Akeyless. Cloud logins are not compared, because upstream takes them from the host.

use coffer_sim::mocks::akeyless::Akeyless;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenario = Scenario::new("akeyless", mock, |mock| {
        mock.set("/db/password", "STATIC_SECRET", "rotated");
    });
    scenario.hosts = &["api.akeyless.test", "gateway.akeyless.test"];
    let [id, kind, key, jwt] = [
        ("id", Akeyless::ACCESS_ID),
        ("type", "api_key"),
        ("key", Akeyless::ACCESS_KEY),
        ("jwt", Akeyless::JWT),
    ]
    .map(|(name, value)| scenario.credential(name, value));

    for (store, read, host, auth) in [
        (
            "wrong",
            "fails-login",
            "api",
            json!({"secretRef": {"accessID": id, "accessType": kind, "accessTypeParam": jwt}}),
        ),
        (
            "gateway",
            "kubernetes",
            "gateway",
            json!({"kubernetesAuth": {"accessID": Akeyless::ACCESS_ID, "k8sConfName": "cluster", "secretRef": jwt}}),
        ),
        (
            "cluster",
            "api-key",
            "api",
            json!({"secretRef": {"accessID": id, "accessType": kind, "accessTypeParam": key}}),
        ),
    ] {
        let url = format!("https://{host}.akeyless.test");
        scenario.store(store, json!({"akeyless": {"akeylessGWApiURL": url, "authSecretRef": auth}}));
        scenario.get(read, json!({"key": "db/password"}));
    }

    for name in ["dynamic", "rotated", "certificate"] {
        scenario.get(name, json!({"key": format!("/{name}")}));
    }
    scenario.get("version", json!({"key": "/db/password", "version": "1"}));
    scenario.get("property", json!({"key": "/settings", "property": "db.host"}));
    scenario.extract("object", json!({"key": "/settings"}));
    scenario.find("by-name", json!({"name": {"regexp": "pass"}, "path": "db"}));
    scenario.find("by-tag", json!({"tags": {"ignored": "shop"}}));

    scenario.push("key", "password", json!({"remoteKey": "/pushed", "property": "secret"}));
    scenario.push("whole", "", json!({"remoteKey": "/whole"}));
    scenario.push("foreign", "user", json!({"remoteKey": "/settings", "property": "user"}));

    scenario.differs("capabilities", "3.0 reports ReadWrite; 0.16.2 pushed but reported ReadOnly");
    vec![scenario]
}

fn mock() -> Akeyless {
    let mut mock = Akeyless::default();
    mock.set("/db/password", "STATIC_SECRET", "first");
    mock.set("/db/password", "STATIC_SECRET", "<é>\n");
    mock.set("/db/user", "STATIC_SECRET", "ada").tags = vec!["shop".into()];
    mock.set("/settings", "STATIC_SECRET", r#"{"db.host": "db", "port": "5432"}"#);
    mock.set("/dynamic", "DYNAMIC_SECRET", json!({"user": "tmp", "password": "<p>"}));
    mock.set("/rotated", "ROTATED_SECRET", json!({"value": {"username": "app", "password": "p"}}));
    mock.set("/certificate", "CERTIFICATE", json!({"certificate_pem": "crt", "private_key_pem": "key"}));
    mock
}

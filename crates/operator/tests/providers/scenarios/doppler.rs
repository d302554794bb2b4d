//! Doppler. External Secrets 0.16.2 has no OIDC login.

use coffer_sim::mocks::Doppler;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenario() -> Scenario {
    let mut scenario =
        Scenario::new("doppler", mock, |mock| mock.secrets.get_mut("DB_PASSWORD").unwrap().push('2'));
    scenario.hosts = &["api.doppler.com"];
    let [wrong, auth] = [("wrong", "wrong"), ("token", Doppler::TOKEN)]
        .map(|(name, token)| json!({"secretRef": {"dopplerToken": scenario.credential(name, token)}}));

    scenario.store("fails-login", json!({"doppler": {"auth": wrong}}));
    for (field, value) in [("nameTransformer", "lower-kebab"), ("format", "env"), ("format", "json")] {
        scenario.store(value, json!({"doppler": {"auth": auth, field: value}}));
        scenario.find(value, json!({"name": {"regexp": ".*"}}));
    }

    scenario.store("cluster", json!({"doppler": {"auth": auth, "project": "shop", "config": "prd"}}));
    scenario.get("one", json!({"key": "DB_PASSWORD"}));
    scenario.get("fails-missing", json!({"key": "MISSING"}));
    scenario.extract("object", json!({"key": "SETTINGS"}));
    scenario.extract("fails-text", json!({"key": "DB_USER"}));
    scenario.find("by-prefix", json!({"path": "DB_"}));
    scenario.find("by-name", json!({"name": {"regexp": "USER$"}}));

    scenario.push("key", "password", json!({"remoteKey": "PUSHED"}));
    scenario.push("whole", "", json!({"remoteKey": "WHOLE"}));

    scenario.differs("capabilities", "Coffer reports that the store can push");
    scenario.differs(
        r"^eso: request GET \S+/secret\?|^coffer: request GET \S+/download\?\S*secrets=",
        "3.0 reads one secret through the download endpoint; 0.16.2 used another",
    );
    scenario.differs(
        r#"state WHOLE=|"WHOLE":"#,
        "Coffer pushes a whole Secret as JSON; upstream pushes an empty value",
    );
    scenario.differs(r"^coffer: request GET \S+/v3/me\b", "Coffer records the workplace of a pushed secret");
    scenario.differs_in_validation_reason();
    scenario
}

fn mock() -> Doppler {
    let mut mock = Doppler::default();
    let settings = r#"{"text": "a", "number": 1.50, "none": null, "nested": {"b": [1, 2]}}"#;
    let secrets = [("DB_USER", "ada"), ("DB_PASSWORD", "<é>\n"), ("SETTINGS", settings)];
    mock.secrets.extend(secrets.map(|(name, value)| (name.to_owned(), value.to_owned())));
    mock
}

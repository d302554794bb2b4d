//! Passbolt. External Secrets 0.16.2 cannot read encrypted metadata, and its stores share one session, so there is one store.

use coffer_sim::mocks::passbolt::Passbolt;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenario = Scenario::new("passbolt", mock, |mock| {
        mock.resources.get_mut(&Passbolt::id("plain")).unwrap().secret.push('2')
    });
    scenario.hosts = &["passbolt.test"];
    let auth = json!({
        "privateKeySecretRef": scenario.credential("key", Passbolt::PRIVATE_KEY),
        "passwordSecretRef": scenario.credential("passphrase", Passbolt::PASSPHRASE),
    });
    scenario.store("store", json!({"passbolt": {"host": "https://passbolt.test", "auth": auth}}));

    scenario.get("password", json!({"key": Passbolt::id("plain"), "property": "password"}));
    scenario.get("whole", json!({"key": Passbolt::id("described")}));
    scenario.get("fails-property", json!({"key": Passbolt::id("plain"), "property": "other"}));
    scenario.get("fails-missing", json!({"key": Passbolt::id("missing")}));
    scenario.extract("fails-extract", json!({"key": Passbolt::id("plain")}));
    scenario.find("by-name", json!({"name": {"regexp": "^pl"}}));

    scenario.differs(
        r"^eso: request GET \S+/auth/is-authenticated|request \S+ \S+/auth/logout",
        "Coffer keeps its session until it is rejected; upstream checks it first and logs out after each sync",
    );
    vec![scenario]
}

fn mock() -> Passbolt {
    let mut mock = Passbolt::default();
    mock.insert("plain", "password-string", "<é>\n").metadata["description"] = "public".into();
    mock.insert(
        "described",
        "password-and-description",
        r#"{"password": "a&b", "description": "private"}"#,
    )
    .metadata = json!({"name": "described", "username": "ada", "uri": "https://db.test"});
    mock
}

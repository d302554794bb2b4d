//! Bitwarden Secrets Manager.

use coffer_sim::mocks::Bitwarden;
use serde_json::{Value as Json, json};

use crate::harness::Scenario;

pub(crate) fn scenario() -> Scenario {
    let mut scenario =
        Scenario::new("bitwardensecretsmanager", mock, |mock| drop(mock.set("token", "rotated")));
    scenario.hosts = &["sdk-server.test"];

    for (name, token) in [("wrong", "wrong"), ("machine", Bitwarden::TOKEN)] {
        let spec = json!({
            "bitwardenServerSDKURL": "https://sdk-server.test", "caBundle": "${CA_BUNDLE}",
            "apiURL": "https://api.test/", "identityURL": "https://identity.test",
            "organizationID": Bitwarden::ORGANIZATION, "projectID": Bitwarden::PROJECT,
            "auth": {"secretRef": {"credentials": scenario.credential(name, token)}},
        });
        scenario.store(name, json!({"bitwardensecretsmanager": spec}));
        scenario.get(if name == "wrong" { "fails-login" } else { "by-name" }, json!({"key": "token"}));
    }

    scenario.get("by-id", json!({"key": Bitwarden::default().set("foreign", "")}));
    for key in ["missing", "foreign", "twin"] {
        scenario.get(&format!("fails-{key}"), json!({"key": key}));
    }
    for (name, _) in documents() {
        scenario.extract(&name, json!({"key": name}));
    }
    scenario.find("all", json!({"name": {"regexp": "."}}));
    scenario.differs(r"secret document-[012] ", "scalars keep their text, null is empty and a list is JSON");

    scenario.push("noted", "password", json!({"remoteKey": "noted"}))["data"][0]["metadata"] =
        json!({"note": "hello"});
    scenario.push("whole", "", json!({"remoteKey": "whole"}));
    scenario.push("kept", "user", json!({"remoteKey": "token"}))["updatePolicy"] = json!("IfNotExists");

    scenario.differs(
        r#"^eso: request DELETE .*3c469e9d6c58|^coffer: deleted state .*"key":"token""#,
        "ESO deletes a secret that IfNotExists skipped",
    );
    scenario
}

/// Returns a name and a remote value for each case whose result the provider's behaviour tests assert.
fn documents() -> impl Iterator<Item = (String, String)> {
    let cases = include_str!("../../../../providers/tests/behaviour/cases/bitwarden_extract.json");
    let cases: Vec<(String, Json)> = serde_json::from_str(cases).unwrap();
    cases.into_iter().enumerate().map(|(index, (text, expected))| {
        (format!("{}-{index}", if expected.is_null() { "fails" } else { "document" }), text)
    })
}

fn mock() -> Bitwarden {
    let mut mock = Bitwarden::default();
    mock.set("token", "<é>\n");
    mock.add("other", "foreign", "of another project");
    mock.add(Bitwarden::PROJECT, "twin", "one");
    mock.add(Bitwarden::PROJECT, "twin", "two");
    for (name, text) in documents() {
        mock.set(&name, &text);
    }
    mock
}

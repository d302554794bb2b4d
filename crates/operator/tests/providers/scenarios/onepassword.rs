//! 1Password Connect.

use coffer_sim::mocks::OnePassword;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenario() -> Scenario {
    let mut scenario = Scenario::new("onepassword", mock, |mock| {
        mock.item("Main database").unwrap()["fields"][1]["value"] = json!("rotated");
    });
    scenario.hosts = &["connect.test"];

    for (name, token) in [("fails-login", "wrong"), ("cluster", OnePassword::TOKEN)] {
        let auth = json!({"secretRef": {"connectTokenSecretRef": scenario.credential(name, token)}});
        let vaults = json!({"Team vault": 1, "shared": 2});
        scenario.store(
            name,
            json!({"onepassword": {"connectHost": "http://connect.test", "vaults": vaults, "auth": auth}}),
        );
    }

    for (name, key, property) in [
        ("default", "Main database", ""),
        ("field", "Main database", "field/user name"),
        ("empty", "Main database", "notesPlain"),
        ("attachment", "Main database", "file/ca.pem"),
        ("second-vault", "api", "token"),
        ("document", "keys", ""),
        ("named-file", "keys", "b.key"),
        ("fails-missing", "missing", ""),
        ("fails-twins", "twin", ""),
    ] {
        scenario.get(name, json!({"key": key, "property": property}));
        scenario.extract(&format!("{name}-map"), json!({"key": key, "property": property}));
    }
    scenario.get("fails-field", json!({"key": "api", "property": "missing"}));
    scenario.get("fails-version", json!({"key": "api", "property": "token", "version": "1"}));
    scenario.find("by-name", json!({"name": {"regexp": "^(token|password|.*key)$"}}));
    scenario.find("by-title", json!({"path": "api"}));
    scenario.find("by-tag", json!({"tags": {"production": ""}}));

    scenario.push("new", "password", json!({"remoteKey": "new", "property": "secret"}))["data"][0]["metadata"] = json!({
        "apiVersion": "kubernetes.external-secrets.io/v1alpha1", "kind": "PushSecretMetadata",
        "spec": {"vault": "shared", "tags": ["pushed"]},
    });
    scenario.push("added", "password", json!({"remoteKey": "api", "property": "extra"}));
    scenario.push("no-property", "user", json!({"remoteKey": "no-property"}));
    scenario.push("fails-whole", "", json!({"remoteKey": "whole"}));

    scenario.differs("capabilities", "3.0 reports ReadWrite; 0.16.2 ReadOnly");
    let unlabelled = OnePassword::default().add(OnePassword::VAULTS[0], "no-property", &[]);
    scenario.differs(
        &format!("^eso: deleted state .*no-property|request (PUT|DELETE) .*{unlabelled}"),
        "without a property, upstream does not delete the field that it pushed",
    );
    scenario.differs(
        r#"^coffer: request GET .*title eq "whole""#,
        "Coffer resolves an address before it rejects a push",
    );
    scenario.differs_in_validation_reason();
    scenario
}

fn mock() -> OnePassword {
    let mut mock = OnePassword::default();
    let [first, second] = OnePassword::VAULTS;
    mock.add(first, "Main database", &[("user name", "ada"), ("password", "<é>\n"), ("notesPlain", "")]);
    mock.item("Main database").unwrap()["tags"] = json!(["production"]);
    mock.attach("Main database", "ca.pem", b"authority");
    mock.add(second, "api", &[("token", "abc"), ("password", "shadowed")]);
    mock.add(first, "keys", &[]);
    mock.item("keys").unwrap()["category"] = json!("DOCUMENT");
    mock.attach("keys", "a.key", b"\x00\xff");
    mock.attach("keys", "b.key", b"second");
    mock.add(second, "twin", &[("password", "one")]);
    mock.add(second, "twin", &[("password", "two")]);
    mock
}

//! Oracle Cloud Infrastructure Vault. Workload identity needs a port that the sandbox does not serve.

use coffer_sim::mocks::SigningKey;
use coffer_sim::mocks::oracle::Oracle;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenario = Scenario::new("oracle", mock, |mock| {
        mock.put("text", b"rotated");
    });
    scenario.hosts = &Oracle::HOSTS;
    scenario.environment = &[("OCI_METADATA_BASE_URL", Oracle::METADATA_URL)];

    let mut spec = json!({
        "region": "eu-frankfurt-1", "vault": Oracle::VAULT, "compartment": Oracle::TENANCY, "encryptionKey": Oracle::KEY,
    });
    scenario.store("instance", json!({"oracle": spec}));
    scenario.get("by-instance", json!({"key": "text"}));

    let key = scenario.credential("key", &SigningKey::shared().private_pem);
    for (name, fingerprint) in [("fails-login", "wrong"), ("cluster", Oracle::FINGERPRINT)] {
        let key = json!({"privatekey": key, "fingerprint": scenario.credential(name, fingerprint)});
        spec["auth"] = json!({"tenancy": Oracle::TENANCY, "user": Oracle::USER, "secretRef": key});
        scenario.store(name, json!({"oracle": spec}));
    }

    scenario.get("binary", json!({"key": "text"}));
    scenario.get("previous", json!({"key": "json", "version": "PREVIOUS"}));
    scenario.get("property", json!({"key": "json", "property": "a.b"}));
    scenario.get("fails-property", json!({"key": "json", "property": "x"}));
    scenario.get("fails-missing", json!({"key": "missing"}));
    scenario.get("fails-number", json!({"key": "json", "version": "1"}));
    scenario.extract("strings", json!({"key": "json", "property": "a"}));
    scenario.extract("fails-nested", json!({"key": "json"}));
    scenario.find("by-name", json!({"name": {"regexp": "^(text|json|deleted)$"}}));
    scenario.find("by-tag", json!({"tags": {"env": "prod"}}));

    scenario.push("key", "password", json!({"remoteKey": "pushed"}));
    scenario.push("whole", "", json!({"remoteKey": "whole"}));

    scenario.differs(
        "^eso: capabilities ReadOnly|^coffer: capabilities ReadWrite",
        "3.0 reports that it can push; 0.16.2 did not",
    );
    scenario.differs_in_validation_reason();
    vec![scenario]
}

fn mock() -> Oracle {
    let mut mock = Oracle::default();
    mock.put("text", b"\x00\xff\n").tags.insert("env".to_owned(), "prod".to_owned());
    mock.put("json", b"older");
    mock.put("json", r#"{"a": {"b": "<é>", "none": null}}"#.as_bytes());
    mock.put("deleted", b"gone").deleted = true;
    mock
}

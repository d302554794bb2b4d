//! Azure Key Vault. External Secrets 0.16.2 has only the older Azure client.

use coffer_sim::mocks::SigningKey;
use coffer_sim::mocks::azure::{self, Azure};
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenario() -> Scenario {
    let mut scenario =
        Scenario::new("azurekv", mock, |mock| drop(mock.put("secrets/text", json!({"value": "rotated"}))));
    scenario.hosts = &[Azure::VAULT, Azure::LOGIN];
    let bundle = format!("{}{}", azure::client_certificate(), SigningKey::shared().private_pem);

    logins(&mut scenario, &bundle);
    reads(&mut scenario);
    scenario.differs(r"secret path ", "a number keeps its text; upstream prints it again");

    scenario.push("key", "password", json!({"remoteKey": "pushed"}))["data"][0]["metadata"] = json!({
        "apiVersion": "kubernetes.external-secrets.io/v1alpha1", "kind": "PushSecretMetadata",
        "spec": {"expirationDate": "2100-01-01T00:00:00Z"},
    });
    scenario.push("whole", "", json!({"remoteKey": "whole"}));
    scenario.push("symmetric", "password", json!({"remoteKey": "key/symmetric"}));
    scenario.push("fails-foreign", "user", json!({"remoteKey": "text"}));
    scenario.credential("rsa", &SigningKey::shared().private_pem);
    for (source, key) in [("certificate", "cert/pushed"), ("rsa", "key/pushed")] {
        scenario.push(source, "value", json!({"remoteKey": key}))["selector"]["secret"]["name"] =
            json!(source);
    }

    scenario.differs(
        r"request \w+ \S*login\.microsoftonline",
        "Coffer always uses the v2.0 token endpoint, without discovery",
    );
    scenario.differs(
        r"secret \S*tags .*attribute\.|^eso: \w+ secret tags ",
        "3.0 adds attribute times to the tags; 0.16.2 did not",
    );
    scenario
}

/// Adds a store and a read for each way of logging in. `bundle` has a client certificate and its key.
fn logins(scenario: &mut Scenario, bundle: &str) {
    let url = format!("https://{}", Azure::VAULT);
    scenario.object("v1", "ServiceAccount", "app")["metadata"]["annotations"] = json!({"azure.workload.identity/client-id": Azure::CLIENT_ID, "azure.workload.identity/tenant-id": Azure::TENANT});
    scenario.store("workload", json!({"azurekv": {"vaultUrl": url, "authType": "WorkloadIdentity", "serviceAccountRef": {"name": "app"}}}));
    scenario.get("by-workload", json!({"key": "text"}));

    let id = scenario.credential("id", Azure::CLIENT_ID);
    for (name, field, value) in
        [("certificate", "clientCertificate", bundle), ("secret", "clientSecret", Azure::CLIENT_SECRET)]
    {
        let secrets = json!({"clientId": id, field: scenario.credential(name, value)});
        scenario.store(
            name,
            json!({"azurekv": {"vaultUrl": url, "tenantId": Azure::TENANT, "authSecretRef": secrets}}),
        );
        scenario.get(&format!("by-{name}"), json!({"key": "text"}));
    }
}

fn reads(scenario: &mut Scenario) {
    for (name, key, property) in [
        ("path", "secret/json", "a.b"),
        ("dotted", "json", "tls.crt"),
        ("der", "cert/site", ""),
        ("jwk", "key/signing", ""),
        ("missing", "missing", ""),
        ("fails-property", "json", "x"),
        ("fails-disabled", "disabled", ""),
        ("fails-kind", "other/text", ""),
    ] {
        scenario.get(name, json!({"key": key, "property": property}));
    }

    scenario.get("version", json!({"key": "text", "version": "v1"}));
    scenario.extract("object", json!({"key": "json"}));
    scenario.extract("fails-text", json!({"key": "text"}));
    for (name, property) in [("tags", ""), ("plain-tag", "env"), ("nested-tag", "owner.team")] {
        let reference = json!({"key": "json", "property": property, "metadataPolicy": "Fetch"});
        scenario.get(name, reference.clone());
        scenario.extract(&format!("flat-{name}"), reference);
    }

    scenario.find("by-name", json!({"name": {"regexp": ".*"}}));
    scenario.find("by-tag", json!({"tags": {"env": "<prod>"}}));
}

fn mock() -> Azure {
    let mut mock = Azure::default();
    let value = r#"{"a.b": "dotted", "a": {"b": 1.50}, "tls.crt": "<é>", "none": null}"#;
    mock.put(
        "secrets/json",
        json!({"value": value, "tags": {"env": "<prod>", "owner": r#"{"team":"shop"}"#}}),
    );
    mock.put("secrets/text", json!({"value": "first\n"}));
    mock.put("secrets/disabled", json!({"value": "off", "attributes": {"enabled": false}}));
    mock.put("certificates/site", json!({"cer": "MAD/"}));
    mock.put(
        "keys/signing",
        json!({"key": {"kty": "RSA", "key_ops": ["sign", "verify"], "n": "q-_w", "e": "AQAB"}}),
    );
    mock
}

//! IBM Cloud Secrets Manager. Container authentication needs a file that the sandbox does not have.

use coffer_sim::mocks::ibm::Ibm;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenario =
        Scenario::new("ibm", mock, |mock| mock.put("arbitrary", "text", json!({"payload": "rotated"})));
    scenario.hosts = &Ibm::HOSTS;
    let auth = json!({"secretRef": {"secretApiKeySecretRef": scenario.credential("key", Ibm::API_KEY)}});
    scenario
        .store("cluster", json!({"ibm": {"serviceUrl": format!("https://{}", Ibm::HOSTS[0]), "auth": auth}}));

    for (name, key, property) in [
        ("by-id", &*Ibm::id("text"), ""),
        ("password", "shop/username_password/login", "password"),
        ("api-key", "shop/iam_credentials/iam", ""),
        ("service", "shop/service_credentials/service", ""),
        ("public", "shop/public_cert/public", "intermediate"),
        ("private", "shop/private_cert/private", "certificate"),
        ("whole", "shop/kv/settings", ""),
        ("dotted", "shop/kv/settings", "a.b"),
    ] {
        let reference = json!({"key": key, "property": property});
        scenario.get(name, reference.clone());
        scenario.extract(&format!("all-{name}"), reference);
    }

    let imported = json!({"key": "shop/imported_cert/imported", "property": "private_key"});
    scenario.get("imported", imported.clone());
    scenario.extract("eso-fails-imported", imported);
    scenario
        .differs("eso-fails-imported", "3.0 extracts a certificate without an intermediate; 0.16.2 failed");

    scenario.extract("metadata", json!({"key": "shop/arbitrary/text", "metadataPolicy": "Fetch"}));
    scenario
        .extract("login-metadata", json!({"key": "shop/username_password/login", "metadataPolicy": "Fetch"}));

    for (name, key) in [
        ("fails-missing", "shop/arbitrary/missing"),
        ("fails-group", "text"),
        ("fails-type", "shop/other/text"),
        ("fails-property", "shop/username_password/login"),
    ] {
        scenario.get(name, json!({"key": key}));
    }
    scenario.find("fails-find", json!({"name": {"regexp": ".*"}}));
    scenario.differs(r"secret all-(password|public|private) ", "upstream ignores the property of an extract");
    scenario.differs(
        r"secret (all-service|login-metadata) ",
        "lists and objects are JSON; upstream prints them as Go does",
    );
    vec![scenario]
}

fn mock() -> Ibm {
    let mut mock = Ibm::default();
    mock.put("arbitrary", "text", json!({"payload": "<é>\n", "labels": [], "downloaded": true}));
    let custom = json!({"large": 1_234_567, "small": 0.5, "none": null});
    let login = json!({
        "username": "ada", "password": "p",
        "labels": ["a", "b"], "custom_metadata": custom, "rotation": {"auto_rotate": false},
    });
    mock.put("username_password", "login", login);
    mock.put("iam_credentials", "iam", json!({"api_key": "generated"}));
    mock.put(
        "service_credentials",
        "service",
        json!({"credentials": {"apikey": "<k>", "iam_role_crn": "role"}}),
    );
    mock.put("imported_cert", "imported", json!({"certificate": "c"}));
    mock.put("public_cert", "public", json!({"certificate": "c", "intermediate": "i", "private_key": "k"}));
    mock.put("private_cert", "private", json!({"certificate": "c", "private_key": "k"}));
    mock.put("kv", "settings", json!({"data": {"a.b": {"c": 1.5, "none": null}, "a": {"b": "<"}}}));
    mock
}

//! GitHub Actions secrets.

use coffer_sim::mocks::{GitHub, SigningKey};
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenario() -> Scenario {
    let mut scenario = Scenario::new("github", mock, |_| {});
    scenario.hosts = &["api.github.com", "enterprise.test"];
    let key = scenario.credential("app", &SigningKey::shared().private_pem);

    for (name, mut spec) in [
        ("fails-access", json!({"repository": "hidden"})),
        ("enterprise", json!({"url": "https://enterprise.test"})),
        ("repository", json!({"repository": "shop"})),
        ("environment", json!({"repository": "shop", "environment": "production"})),
        ("cluster", json!({})),
    ] {
        (spec["appID"], spec["installationID"]) = (json!(11), json!(22));
        (spec["organization"], spec["auth"]) = (json!("acme"), json!({"privateKey": key}));
        scenario.store(name, json!({"github": spec}));
        if !name.starts_with("fails") {
            // 0.16.2 leaves the repository out of the URL when it deletes a repository secret.
            let policy = if name == "repository" { "None" } else { "Delete" };
            scenario.push(name, "password", json!({"remoteKey": name}))["deletionPolicy"] = json!(policy);
        }
    }

    scenario.get("fails-read", json!({"key": "PRIVATE"}));
    scenario.push("whole", "", json!({"remoteKey": "WHOLE"}));
    scenario.push("private", "password", json!({"remoteKey": "private"}));
    scenario.adopt();
    scenario.push("selected", "password", json!({"remoteKey": "SELECTED"}));
    scenario.adopt();

    scenario.differs(
        "^coffer: request POST enterprise.test",
        "3.0 logs in at the Enterprise server; 0.16.2 at github.com",
    );
    scenario.differs(
        "SELECTED/repositories|state organization/SELECTED",
        "3.0 keeps the selected repositories; 0.16.2 drops them",
    );
    scenario.differs(
        "^coffer: request GET api.github.com/orgs/acme/actions/secrets$",
        "Coffer checks access for a ClusterSecretStore too, and before it trusts a 404",
    );
    scenario.differs(
        "state organization/(CLUSTER|ENTERPRISE|WHOLE)",
        "Coffer keeps a new secret from the public repositories",
    );
    scenario.differs_in_validation_reason();
    scenario
}

fn mock() -> GitHub {
    let mut mock = GitHub::default();
    mock.secrets.insert("organization/PRIVATE".to_owned(), json!({"visibility": "private"}));
    mock.secrets
        .insert("organization/SELECTED".to_owned(), json!({"visibility": "selected", "repositories": [99]}));
    mock
}

//! Pulumi ESC. External Secrets 0.16.2 has only the deprecated `accessToken`.

use coffer_sim::mocks::pulumi::Pulumi;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenario =
        Scenario::new("pulumi", mock, |mock| mock.definition = mock.definition.replace("old", "new"));
    scenario.hosts = &["pulumi.test"];

    for (store, read, token) in [("wrong", "fails-login", "wrong"), ("cluster", "text", Pulumi::TOKEN)] {
        let token = json!({"secretRef": scenario.credential(store, token)});
        let spec = json!({
            "apiUrl": "https://pulumi.test/api/esc", "accessToken": token,
            "organization": "acme", "project": "shop", "environment": "prod",
        });
        scenario.store(store, json!({"pulumi": spec}));
        scenario.get(read, json!({"key": "db.password"}));
    }

    scenario.get("number", json!({"key": "db.port"}));
    scenario.get("nested", json!({"key": "db.options"}));
    scenario.get("fails-missing", json!({"key": "missing"}));
    scenario.extract("object", json!({"key": "db"}));
    scenario.find("fails-find", json!({"name": {"regexp": ".*"}}));

    scenario.push("key", "password", json!({"remoteKey": "db.pushed"}))["deletionPolicy"] = json!("None");
    scenario.push("fails-whole", "", json!({"remoteKey": "whole"}))["deletionPolicy"] = json!("None");

    scenario.differs("capabilities", "Coffer reports that the store can push");
    scenario.differs(
        r"^eso: request GET \S+/open/4711$|^coffer: request GET \S+/prod(/decrypt)?$",
        "Coffer edits the definition; upstream replaces it with the evaluated values",
    );
    scenario.differs(
        r"^coffer: request GET \S+property=db.pushed$",
        "Coffer reads a pushed value back for its fingerprint",
    );
    scenario
        .differs("secret (nested|object) ", "upstream wraps each member in an object with value and trace");
    vec![scenario]
}

fn mock() -> Pulumi {
    let mut mock = Pulumi::default();
    let db = json!({"password": {"fn::secret": "<é> old"}, "port": 5432, "options": {"tls": true}});
    mock.definition = json!({"values": {"db": db, "port": "${db.port}"}}).to_string();
    mock
}

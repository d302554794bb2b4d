//! Scaleway Secret Manager.

use coffer_sim::mocks::scaleway::Scaleway;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenario = Scenario::new("scaleway", mock, |mock| {
        mock.put("/", "text", b"rotated");
    });
    scenario.hosts = &["api.scaleway.com"];
    let key = scenario.credential("key", Scaleway::SECRET_KEY);
    let spec = json!({
        "region": "fr-par", "projectId": Scaleway::PROJECT,
        "accessKey": {"value": "SCWXXXXXXXXXXXXXXXXX"}, "secretKey": {"secretRef": key},
    });
    scenario.store("cluster", json!({"scaleway": spec}));

    let id = format!("id:{}", Scaleway::id("/app", "json"));
    for (name, key, property, version) in [
        ("by-name", "name:text", "", ""),
        ("by-id", &id, "number", ""),
        ("by-path", "path:/app/json", "nested.b", "latest"),
        ("revision", &id, "", "1"),
        ("missing", "path:/json", "", ""),
        ("missing-property", &id, "x", ""),
        ("missing-version", &id, "", "9"),
        ("disabled", "name:disabled", "", ""),
        ("fails-key", "text", "", ""),
    ] {
        scenario.get(name, json!({"key": key, "property": property, "version": version}));
    }
    scenario.extract("object", json!({"key": id}));
    scenario.extract("fails-text", json!({"key": "name:text"}));
    scenario.find("in-folder", json!({"path": "/app", "name": {"regexp": "json|disabled"}}));
    scenario.find("by-tag", json!({"tags": {"prod": "ignored"}}));

    scenario.push("key", "password", json!({"remoteKey": "path:/pushed/key"}));
    scenario.push("named", "user", json!({"remoteKey": "name:named"}));
    scenario.push("fails-whole", "", json!({"remoteKey": "name:whole"}));

    scenario.differs(
        r"request GET \S+/secrets\?order_by=name_asc&page=1&page_size=[01]&project_id",
        "validation lists one secret; upstream asks for a page size of 0",
    );
    scenario.differs(
        r"^coffer: request GET \S+/secrets\?name=whole&",
        "Coffer resolves an address before it rejects a push",
    );
    scenario.differs(
        r"^coffer: request GET \S+/versions/(latest_enabled|[12]/access)",
        "Coffer records the version of a pushed secret, and compares it before a deletion",
    );
    vec![scenario]
}

fn mock() -> Scaleway {
    let mut mock = Scaleway::default();
    mock.put("/", "text", b"\x00\xff\n").tags.push("prod".to_owned());
    mock.put("/app", "json", b"older");
    mock.put("/app", "json", br#"{"text": "a", "number": 1.50, "none": null, "nested": {"b": [1, 2]}}"#);
    mock.put("/app", "disabled", b"off").versions[0].1 = false;
    mock
}

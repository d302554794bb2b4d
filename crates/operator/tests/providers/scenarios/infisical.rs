//! Infisical. External Secrets 0.16.2 has only universal auth, no folders in keys and no push.

use coffer_sim::mocks::infisical::Infisical;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenario =
        Scenario::new("infisical", mock, |mock| mock.secrets.get_mut("/PASSWORD").unwrap().push('2'));
    scenario.hosts = &["infisical.test"];
    let id = scenario.credential("id", Infisical::IDENTITY);

    for (name, secret, mut scope) in [
        ("fails-login", "wrong", json!({})),
        ("folder", Infisical::PROOF, json!({"secretsPath": "/db", "recursive": true})),
        ("cluster", Infisical::PROOF, json!({})),
    ] {
        (scope["projectSlug"], scope["environmentSlug"]) = (json!("shop"), json!("prod"));
        let auth = json!({"universalAuthCredentials": {"clientId": id, "clientSecret": scenario.credential(name, secret)}});
        scenario.store(name, json!({"infisical": {"hostAPI": "https://infisical.test/api", "auth": auth, "secretsScope": scope}}));
        if name == "folder" {
            scenario.get("in-folder", json!({"key": "USER"}));
            scenario.find("recursive", json!({"name": {"regexp": ".*"}}));
        }
    }

    for key in ["PASSWORD", "REFERENCE", "IMPORTED", "MISSING"] {
        scenario.get(&key.to_lowercase(), json!({"key": key}));
    }
    scenario.get("property", json!({"key": "SETTINGS", "property": "host"}));
    scenario.get("fails-property", json!({"key": "SETTINGS", "property": "missing"}));
    scenario.extract("object", json!({"key": "SETTINGS"}));
    scenario.find("by-name", json!({"name": {"regexp": "^(PASS|REF)"}}));
    scenario.find("eso-fails-tags", json!({"tags": {"a": "b"}}));

    scenario.differs(r"^coffer: request GET \S+include_imports=false", "3.0 validates without imports");
    scenario.differs(r"^eso: request POST \S+/revoke", "Coffer keeps its token between syncs");
    scenario.differs("eso-fails-tags", "3.0 searches by tags; 0.16.2 rejected them");
    scenario.differs_from_later_versions(
        r"^eso: request GET \S+&workspaceId=&|^coffer: request GET \S+/secrets/raw\?",
        "the SDK of 3.0 adds an empty workspaceId to a listing",
    );
    scenario.differs("capabilities", "3.0 can push; 0.16.2 could not");
    vec![scenario]
}

fn mock() -> Infisical {
    let mut mock = Infisical::default();
    let secrets = [
        ("/PASSWORD", "<é>\n"),
        ("/REFERENCE", "${PASSWORD}"),
        ("/SETTINGS", r#"{"host": "db", "number": 1.50, "nested": {"b": [1, 2]}}"#),
        ("/db/USER", "ada"),
        ("/db/replica/HOST", "replica"),
    ];
    mock.secrets.extend(secrets.map(|(path, value)| (path.to_owned(), value.to_owned())));
    mock.imported.insert("IMPORTED".to_owned(), "shared".to_owned());
    mock
}

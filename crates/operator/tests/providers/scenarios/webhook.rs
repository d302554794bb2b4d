//! The webhook provider and the Webhook generator.

use coffer_sim::mocks::Webhook;
use serde_json::{Value as Json, json};

use crate::harness::Scenario;

pub(crate) fn scenario() -> Scenario {
    let mut scenario = Scenario::new("webhook", mock, |mock| mock.values.get_mut("raw").unwrap().push(b'2'));
    scenario.hosts = &["hooks.test"];

    let user = scenario.credential("user", r"CORP\ada");
    let token = scenario.credential("token", Webhook::TOKEN);
    let plain_user = scenario.credential("plain-user", Webhook::USER);
    for (name, user, reader) in [
        ("ntlm", &user, "ntlm"),
        ("negotiate", &plain_user, "later-fails-negotiate"),
        ("basic", &plain_user, "coffer-fails-basic"),
    ] {
        let url = format!("https://hooks.test/{name}/{{{{ .remoteRef.key }}}}");
        let auth = json!({"ntlm": {"usernameSecret": user, "passwordSecret": token}});
        scenario.store(name, json!({"webhook": {"url": url, "auth": auth, "result": {}}}));
        scenario.get(reader, json!({"key": "raw"}));
    }

    let template = r#"{{ .remoteRef.key }},{{ .remoteRef.property | upper }},{{ .remoteRef.version }}"#;
    let mut echo = spec(&format!("echo?q={template}"), "");
    (echo["method"], echo["body"]) =
        (json!("POST"), json!(format!("{template} {{{{ .remoteRef.missing }}}}")));
    echo["headers"]["X-Echo"] = template.into();
    scenario.store("echo", json!({"webhook": echo}));
    scenario.extract("echo", json!({"key": "a b/c&*~", "property": "p", "version": "1"}));

    scenario.store("paths", json!({"webhook": spec("{{ .remoteRef.key }}", "{{ .remoteRef.property }}")}));
    for key in ["raw", "moved-raw", "missing"] {
        scenario.get(key, json!({"key": key}));
    }
    for (index, case) in paths()["cases"].as_array().unwrap().iter().enumerate() {
        let outcome = match (&case[1], &case[2]) {
            (Json::Null, _) => "fails",
            (_, Json::Null) => "path",
            _ => "coffer-fails",
        };
        scenario.get(&format!("{outcome}-{index}"), json!({"key": "document", "property": case[0]}));
    }
    for (name, key, path) in
        [("object", "document", "$.data"), ("encoded", "encoded", ""), ("fails-list", "document", "$.fields")]
    {
        scenario.store(&format!("store-{name}"), json!({"webhook": spec(key, path)}));
        scenario.extract(name, json!({"key": key}));
        scenario.generate(&format!("{name}-generated"), "Webhook", spec(key, path));
    }

    scenario.store("writer", json!({"webhook": spec("{{ .remoteRef.remoteKey }}", "")}));
    for (name, secret_key) in [("single", "password"), ("whole", "")] {
        // 0.16.2 cannot delete.
        scenario.push(name, secret_key, json!({"remoteKey": name}))["deletionPolicy"] = json!("None");
    }

    scenario.differs(
        r"^coffer: request GET \S*/bearer/(single|whole)",
        "Coffer checks for a foreign value before its first push",
    );
    scenario.differs("secret path-1[1-3] ", "upstream rounds a number to an integer");
    scenario.differs(
        "secret encoded(-generated)? (list|number)=",
        "a number keeps its text; upstream prints it again",
    );
    scenario.differs(
        "coffer-fails-basic|/basic/raw auth=Basic",
        "0.16.2 fell back from NTLM to Basic; 3.0 does not",
    );
    scenario.differs_from_later_versions(
        "later-fails-negotiate",
        "for a user without a domain, 3.0 no longer sends that of the server, which the mock requires",
    );
    scenario.differs(r"coffer-fails-\d", "of a list with different values, upstream takes the first");
    scenario.differs("capabilities", "3.0 reports ReadWrite; 0.16.2 ReadOnly");
    scenario
}

/// Builds the spec of a webhook with a bearer token, whose URL ends with `rest`.
fn spec(rest: &str, json_path: &str) -> Json {
    json!({
        "url": format!("https://hooks.test/bearer/{rest}"), "caBundle": "${CA_BUNDLE}", "timeout": "20s",
        "headers": {"Authorization": "Bearer {{ .auth.value }}"},
        "secrets": [{"name": "auth", "secretRef": {"name": "token"}}],
        "result": {"jsonPath": json_path},
    })
}

/// Returns the JSONPath cases whose results the provider's behaviour tests assert.
fn paths() -> Json {
    serde_json::from_str(include_str!("../../../../providers/tests/behaviour/cases/jsonpath.json")).unwrap()
}

fn mock() -> Webhook {
    let mut mock = Webhook::default();
    let encoded = json!(r#"{"number": 1.50, "list": [1e3, "<"], "nested": {"b": 1, "a": null}}"#);
    mock.values.insert("raw".to_owned(), b"\x00\xff\n".to_vec());
    mock.values.insert("document".to_owned(), paths()["document"].to_string().into());
    mock.values.insert("encoded".to_owned(), encoded.to_string().into());
    mock
}

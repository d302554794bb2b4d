//! The admission rules for ExternalSecrets.

use coffer_model::eso::validate_external_secret;
use serde_json::json;

use crate::world::{external_secret, generated, remote_key, with};

#[test]
fn every_violation_is_reported_in_esos_order() {
    let template = json!({
        "type": "kubernetes.io/service-account-token",
        "metadata": {"annotations": {"kubernetes.io/service-account.name": "admin"}},
        "templateFrom": [{"target": "ANNOTATIONS"}],
    });
    let object = with(
        external_secret("s", "1h", &[remote_key("a").as_key("k"), remote_key("b").as_key("k")]),
        "target",
        json!({"template": template}),
    );
    let object = with(object, "dataFrom", json!([{"find": {}, "extract": {}}, {}, {"sourceRef": {}}]));
    let expected = [
        r#"template.type="kubernetes.io/service-account-token" with annotation "kubernetes.io/service-account.name" is not allowed"#,
        r#"template.type="kubernetes.io/service-account-token" with templateFrom target="Annotations" is not allowed"#,
        "extract, find, or generatorRef cannot be set at the same time",
        "either extract, find, or sourceRef must be set to dataFrom",
        "generatorRef or storeRef must be set when using sourceRef in dataFrom",
        "duplicate secretKey found: k",
    ];

    assert_eq!(validate_external_secret(&object), Err(expected.join("\n")));
    assert_eq!(
        validate_external_secret(&json!({})).unwrap_err(),
        "either data or dataFrom should be specified"
    );
}

#[test]
fn policies_and_template_targets_are_checked() {
    let path = json!({"templateFrom": [{"target": "spec.a"}]});
    let cases = [
        (json!({"deletionPolicy": "Delete", "creationPolicy": "Orphan"}), "allowed"),
        (
            json!({"deletionPolicy": "Delete", "creationPolicy": "Merge"}),
            "deletionPolicy=Delete must not be used",
        ),
        (
            json!({"deletionPolicy": "Merge", "creationPolicy": "None"}),
            "deletionPolicy=Merge must not be used",
        ),
        (
            json!({"template": {"type": "bootstrap.kubernetes.io/token"}}),
            r#"template.type="bootstrap.kubernetes.io/token" is not allowed"#,
        ),
        (
            json!({"template": path, "manifest": {"apiVersion": "v1", "kind": "Secret"}}),
            r#"templateFrom target="spec.a""#,
        ),
        (json!({"template": path, "manifest": {"apiVersion": "v1", "kind": "Service"}}), "allowed"),
    ];

    for (target, expected) in cases {
        let result = validate_external_secret(&with(generated("UUID", "u", "1h"), "target", target));
        let result = result.err().unwrap_or_else(|| "allowed".to_owned());
        assert!(result.starts_with(expected), "{result}");
    }
}

//! The admission rules for ExternalSecrets.

use std::sync::Arc;

use coffer_model::eso::validate_external_secret;
use coffer_operator::validation::{check_names, check_spec};
use coffer_runtime::clock::SystemClock;
use coffer_sim::random::SeededRandom;
use coffer_template::Engine;
use serde_json::{Value as Json, json};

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
        (json!({"template": path}), r#"templateFrom target="spec.a""#),
        (json!({"manifest": {"apiVersion": "v1", "kind": "Secret"}}), "spec.target.manifest must not target"),
        (
            json!({"manifest": {"apiVersion": "/v1", "kind": "Secret"}}),
            "spec.target.manifest must not target",
        ),
        (json!({"manifest": {"apiVersion": "example.com/v1", "kind": "Secret"}}), "allowed"),
        (json!({"template": path, "manifest": {"apiVersion": "v1", "kind": "Service"}}), "allowed"),
    ];

    for (target, expected) in cases {
        let result = validate_external_secret(&with(generated("UUID", "u", "1h"), "target", target));
        let result = result.err().unwrap_or_else(|| "allowed".to_owned());
        assert!(result.starts_with(expected), "{result}");
    }
}

/// The problems of a manifest with this `kind` and `spec`, whose login check reads the key `url`.
fn problems(kind: &str, spec: &Json) -> String {
    let annotations =
        if kind == "ExternalSecret" { json!({"coffer.dev/check-login": "url-key=url"}) } else { json!({}) };
    let manifest = json!({"kind": kind, "metadata": {"name": "a", "annotations": annotations}, "spec": spec});
    let engine = Engine::new(Arc::new(SystemClock::new()), SeededRandom::of_test());
    let problems = [check_names(&manifest), check_spec(&manifest, &engine)].concat();
    Vec::from_iter(problems.iter().map(ToString::to_string)).join("\n")
}

#[test]
fn a_constant_that_fails_each_sync_is_reported() {
    let extract = || json!({"extract": {"key": "k"}});
    let rewritten = |rewrite: Json| json!({"extract": {"key": "k"}, "rewrite": [rewrite]});
    for (entry, template, expected) in [
        (json!({"find": {"name": {"regexp": "*"}}}), json!({}), "write .* for any text"),
        (json!({"find": {"name": {"regexp": ".*"}}}), json!({}), ""),
        (
            rewritten(json!({"regexp": {"source": "(.*)", "target": "app/$1"}})),
            json!({}),
            "puts '/' into a key",
        ),
        (rewritten(json!({"regexp": {"source": "(.*)", "target": "${1}_a"}})), json!({}), ""),
        (rewritten(json!({"transform": {"template": "app {{ .value }}"}})), json!({}), "puts ' ' into a key"),
        (extract(), json!({"data": {"url": "amqp://:{{ .password }}@queue"}}), "must start with"),
        (extract(), json!({"data": {"url": "redis://:{{ .password }}@cache"}}), ""),
        (extract(), json!({"data": {"a": "{{ .a-b }}"}}), r#"as {{ index . "KEY" }}"#),
        (extract(), json!({"data": {"a": r#"{{ fail "no" }}"#}}), "error calling fail"),
        (extract(), json!({"data": {"a b": "{{ .a }}"}}), "invalid key"),
        (extract(), json!({"metadata": {"labels": {"team": "the shop"}}}), "invalid value"),
        (extract(), json!({"metadata": {"labels": {"team": "{{ .team }}", "version": "1.2"}}}), ""),
        (extract(), json!({"metadata": {"annotations": {"a/b/c": "x"}}}), "invalid name"),
    ] {
        let spec =
            json!({"secretStoreRef": {"name": "s"}, "dataFrom": [entry], "target": {"template": template}});
        let found = problems("ExternalSecret", &spec);
        assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{spec}: {found}");
    }

    let rule = json!({"storeRef": {"name": "s"}, "match": {"regexp": "*"}});
    let spec =
        json!({"secretStoreRefs": [{"name": "s"}], "selector": {"secret": {"name": "a"}}, "dataTo": [rule]});
    assert!(problems("PushSecret", &spec).contains("failed to compile"));
}

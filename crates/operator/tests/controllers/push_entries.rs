//! The writes that `data`, `dataTo` and `template` of a PushSecret produce. The messages are upstream's.

use std::sync::Arc;

use coffer_operator::push_secret;
use coffer_resolver::render::TemplateSources;
use coffer_runtime::clock::SystemClock;
use coffer_sim::random::SeededRandom;
use coffer_template::Engine;
use coffer_types::SecretBytes;
use serde_json::{Value as Json, json};

/// Renders a PushSecret's `spec` for a fixed source. Returns `KEY#PROPERTY=VALUE` for each write, or the error.
fn render(mut spec: Json) -> String {
    spec["secretStoreRefs"] = json!([{"name": "s"}]);
    spec["selector"] = json!({"secret": {"name": "source"}});
    for rule in spec.get_mut("dataTo").and_then(Json::as_array_mut).into_iter().flatten() {
        rule.as_object_mut().unwrap().entry("storeRef").or_insert(json!({"name": "s"}));
    }

    let data = [("db-host", "<h>"), ("db-user", "u"), ("x_U002f_y", "z")];
    let data = data.map(|(key, value)| (key.to_owned(), SecretBytes::new(value.into()))).into();
    let engine = Engine::new(Arc::new(SystemClock::new()), SeededRandom::of_test());

    let line = |write: &push_secret::Rendered| {
        format!("{}#{}={}", write.remote_key, write.property, String::from_utf8_lossy(write.value.expose()))
    };
    push_secret::render(&json!({"spec": spec}), &data, &TemplateSources::default(), &engine)
        .map_or_else(|error| error, |writes| writes.iter().map(line).collect::<Vec<_>>().join(" "))
}

fn entry(key: &str, property: &str) -> Json {
    json!({"match": {"secretKey": key, "remoteRef": {"remoteKey": "r", "property": property}}})
}

fn replace(source: &str, target: &str) -> Json {
    json!({"regexp": {"source": source, "target": target}})
}

#[test]
fn rules_expand_to_writes() {
    let mut converted = entry("x/y", "");
    converted["conversionStrategy"] = "ReverseUnicode".into();
    let rewrite = json!([replace("^db-(.*)", "app/$1"), {"transform": {"template": "{{ upper .value }}"}}]);
    for (spec, expected) in [
        (json!({"data": [entry("", "")]}), r#"r#={"db-host":"<h>","db-user":"u","x_U002f_y":"z"}"#),
        (json!({"dataTo": [{"conversionStrategy": "ReverseUnicode"}]}), "db-host#=<h> db-user#=u x/y#=z"),
        (json!({"dataTo": [{}], "data": [converted, entry("db-user", "p")]}), "db-host#=<h> r#=z r#p=u"),
        (json!({"dataTo": [{"match": {"regexp": "db"}, "rewrite": rewrite}]}), "APP/HOST#=<h> APP/USER#=u"),
        (json!({"dataTo": [{"match": {"regexp": "user"}, "remoteKey": "b"}]}), r#"b#={"db-user":"u"}"#),
        (json!({"dataTo": [{"match": {"regexp": "nothing"}, "remoteKey": "b"}]}), ""),
        (
            json!({"template": {"data": {"t": "{{ .x_U002f_y }}!"}}, "data": [entry("t", "a"), entry("db-user", "b")]}),
            "r#a=z! r#b=u",
        ),
    ] {
        assert_eq!(render(spec), expected);
    }
}

#[test]
fn ambiguous_and_invalid_rules_are_rejected() {
    let rewrite =
        |target: &str| json!({"dataTo": [{"match": {"regexp": "user"}, "rewrite": [replace(".+", target)]}]});
    for (spec, expected) in [
        (json!({"data": [entry("absent", "")]}), "secret key absent does not exist"),
        (
            json!({"data": [entry("db-host", "p"), entry("db-user", "p")]}),
            r#"failed to merge data entries: duplicate remote key "r" with property "p": source keys "db-host" and "db-user" both"#,
        ),
        (
            json!({"dataTo": [{}, {}]}),
            r#"dataTo[1]: duplicate remote key "db-host" from source key "db-host" (conflicts with dataTo[0]:db-host)"#,
        ),
        (
            json!({"dataTo": [{"storeRef": {"name": "t"}}]}),
            r#"dataTo[0]: storeRef "t" not found in secretStoreRefs"#,
        ),
        (json!({"dataTo": [{"storeRef": {}}]}), "dataTo[0]: storeRef must have name or labelSelector"),
        (
            json!({"dataTo": [{"match": {"regexp": "("}}]}),
            r#"match failed: failed to compile regexp pattern "(""#,
        ),
        (
            rewrite(""),
            r#"failed to expand dataTo: dataTo[0]: empty remote key produced for source key "db-user""#,
        ),
        (rewrite(&"k".repeat(4097)), "longer than 4096 bytes"),
    ] {
        let error = render(spec);
        assert!(error.contains(expected), "{error}");
    }
    assert!(render(rewrite(&"k".repeat(4096))).ends_with("k#=u"));
}

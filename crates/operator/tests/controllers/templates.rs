//! Templates applied to Secrets and generic targets.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use coffer_resolver::render::TemplateSources;
use coffer_sim::clock::SimClock;
use coffer_sim::random::SeededRandom;
use coffer_template::Engine;
use serde_json::{Value as Json, json};

use crate::world::{ES, World, contents, data, encode, external_secret, ready, remote_key, seconds, with};

/// Renders an ExternalSecret with this `spec.target`, from fixed fetched values and the ConfigMap and Secret
/// `t`.
fn render(target: &Json) -> Result<Json, String> {
    let mut sources = TemplateSources::default();
    let texts =
        json!({"a": "map {{ .user }}", "b": "map", "pairs": "{{ .user }}: 0x1F", "inject": "{{ .inject }}"});
    sources.add(&json!({"kind": "ConfigMap", "metadata": {"name": "t"}, "data": texts}))?;
    let texts = json!({"b": encode("secret"), "broken": encode(r#"{{ index "hunter2" 99 }}"#)});
    sources.add(&json!({"kind": "Secret", "metadata": {"name": "t"}, "data": texts}))?;

    let fetched = [("user", "app"), ("password", "hunter2"), ("inject", "{{ .password }}")];
    let fetched = fetched.map(|(key, value)| (key.to_owned(), value.to_owned().into())).into();

    let engine = Engine::new(Arc::new(SimClock::default()), SeededRandom::of_test());
    let manifest = json!({"metadata": {"name": "es", "labels": {"own": "x"}}, "spec": {"target": target}});
    Ok(coffer_resolver::render::render_offline(&manifest, &fetched, &sources, &engine)?)
}

/// Builds a `templateFrom` reference to these keys of the object `t`.
fn items(keys: &[&str]) -> Json {
    json!({"name": "t", "items": keys.iter().map(|key| json!({"key": key})).collect::<Json>()})
}

#[test]
fn later_parts_of_a_template_overwrite_earlier_ones() {
    let pairs = json!({"name": "t", "items": [{"key": "pairs", "templateAs": "KeysAndValues"}]});
    let cases = [
        (json!({"data": null}), "inject={{ .password }} password=hunter2 user=app"),
        (json!({"data": {"url": "{{ .user }}:{{ .password }}"}}), "url=app:hunter2"),
        (json!({"data": {"inject": "x"}, "mergePolicy": "Merge"}), "inject=x password=hunter2 user=app"),
        (
            json!({"templateFrom": [{"configMap": items(&["a", "b"]), "secret": items(&["b"])}]}),
            "a=map app b=secret",
        ),
        (
            json!({"templateFrom": [{"secret": items(&["b"]), "literal": "b: 1\nc: 2"}], "data": {"c": "3"}}),
            "b=1 c=3",
        ),
        (json!({"templateFrom": [{"configMap": pairs}]}), "app=0x1F"),
        (json!({"templateFrom": [{"literal": "a: YmFy", "valuesDecodingStrategy": "Base64"}]}), "a=bar"),
    ];

    for (template, expected) in cases {
        assert_eq!(
            contents(Some(data(&render(&json!({"template": template})).unwrap()))),
            expected,
            "{template}"
        );
    }
}

#[test]
fn a_template_replaces_the_copied_metadata() {
    assert_eq!(render(&json!({})).unwrap()["metadata"]["labels"], json!({"own": "x"}));
    let secret = render(&json!({"template": {
        "type": "kubernetes.io/service-account-token",
        "metadata": {"labels": {"a": "{{ .user }}"}, "finalizers": ["example.com/keep"]},
        "templateFrom": [{"target": "LABELS", "literal": "a: lost\nb: kept"}],
    }}));
    let metadata =
        json!({"name": "es", "labels": {"a": "app", "b": "kept"}, "finalizers": ["example.com/keep"]});
    assert_eq!(secret.unwrap()["metadata"], metadata);
}

#[test]
fn template_errors_are_esos_and_contain_no_value() {
    let large = r#"{{ repeat 900000 "x" }}"#;
    let cases = [
        (
            json!({"data": {"foo": "{{ .unknown }}"}}),
            "could not execute template: unable to execute template at key foo: template: foo:1:3: executing \"foo\" at <.unknown>: \
             map has no entry for key \"unknown\"",
        ),
        (
            json!({"templateFrom": [{"configMap": items(&["x"])}]}),
            "templateFrom data: error in configmap t: missing key x",
        ),
        (
            json!({"templateFrom": [{"secret": items(&["broken"])}]}),
            "unable to execute template at key broken",
        ),
        (
            json!({"templateFrom": [{"literal": "{{ .password }}"}]}),
            "could not unmarshal template to 'map[string][]byte'",
        ),
        (
            json!({"templateFrom": [{"literal": "x", "target": "type"}]}),
            "is not allowed when targeting a Secret",
        ),
        (json!({"mergePolicy": "Deep"}), "unknown mergePolicy \"Deep\""),
        (json!({"engineVersion": "v1"}), "unsupported template engine version: v1"),
        (
            json!({"data": {"a": large, "b": large, "c": large, "d": large}}),
            "exceeded the limit of 3 MiB for the target",
        ),
        (
            json!({"templateFrom": [{"literal": "{{ .password }}: '!'", "valuesDecodingStrategy": "Base64"}]}),
            "failed to decode a rendered template value: illegal base64 data at input byte 0",
        ),
    ];

    for (template, expected) in cases {
        let error = render(&json!({"template": template})).unwrap_err();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn templates_write_to_paths_of_a_generic_target() {
    let generic = |from: Json| {
        render(
            &json!({"manifest": {"apiVersion": "example.com/v1", "kind": "App"}, "template": {"templateFrom": from}}),
        )
    };

    let object = generic(json!([
        {"target": "spec", "literal": "db: {port: 5432}"},
        {"target": "spec.db", "literal": "user: {{ .user }}"},
        {"target": "spec.hosts[1].name", "configMap": items(&["a"])},
        {"target": "spec", "configMap": items(&["inject"])},
        {"target": "metadata", "literal": "name: other"},
    ]));
    let spec = json!({"db": {"port": 5432, "user": "app"}, "hosts": [null, {"name": "map app"}], "inject": "{{ .password }}"});
    assert_eq!(
        object,
        Ok(json!({"apiVersion": "example.com/v1", "kind": "App", "metadata": {"name": "es"}, "spec": spec}))
    );

    for (path, expected) in [
        ("spec..a", "empty segment"),
        ("a[1]b", "expected '[' near \"b\""),
        ("a[1", "unterminated '['"),
        ("a[x]", "bad index \"x\""),
        ("a[-1]", "negative index -1"),
        ("a[10001]", "index 10001 exceeds maximum (10000)"),
        ("[0]", "path must start with a key"),
        ("spec[0]", "expected array at index 0 but found map[string]interface {}"),
        ("metadata", "cannot add an entry to a field that is not a map"),
        (&["a"; 33].join("."), "more than 32 levels"),
    ] {
        let error = generic(json!([{"target": path, "literal": "x"}])).unwrap_err();
        assert!(error.ends_with(expected), "{error}");
    }
}

#[tokio::test]
async fn an_edited_template_source_is_rendered_at_once_and_a_broken_one_changes_nothing() {
    let mut world = World::new();
    (world.options.template_left_delimiter, world.options.template_right_delimiter) =
        ("<<".into(), ">>".into());
    world.remote.set("k", "v");
    world.store("s", json!({}));
    let target = json!({"template": {"templateFrom": [{"configMap": items(&["a"])}]}});
    let object = with(external_secret("s", "1h", &[remote_key("k")]), "target", target);
    world.api.put(ES, "ns", "once", with(object.clone(), "refreshPolicy", json!("CreatedOnce")));
    world.api.put(ES, "ns", "es", object);

    let operator = world.start("operator", |_| {}).await;
    world.pass(seconds(10)).await;
    assert!(world.events("es").contains("configmaps \"t\" not found"));

    for (text, expected, condition) in [
        ("1<< .k >>", "a=1v", "True SecretSynced"),
        ("2<< .k >>", "a=2v", "True SecretSynced"),
        ("<< .absent >>", "a=2v", "False SecretSyncedError"),
        ("2<< .k >>", "a=2v", "True SecretSynced"),
    ] {
        world.pass(seconds(10)).await;
        world.api.put("configmaps", "ns", "t", json!({"data": {"a": text}}));
        world.settle().await;
        assert_eq!(contents(world.secret("es")), expected);
        assert_eq!(ready(&world.api.get(ES, "ns", "es").unwrap()), condition);
        assert_eq!(contents(world.secret("once")), "a=1v");
    }
    operator.end().await;
}

#[tokio::test]
async fn a_template_source_that_changed_while_no_operator_ran_is_rendered_at_the_start() {
    let world = World::new();
    world.remote.set("k", "old");
    world.store("s", json!({}));
    let put = |name: &str, text: &str| {
        let time = coffer_types::time::rfc3339(coffer_types::time::Clock::now(&world.clock));
        let metadata = json!({"managedFields": [{"manager": "kubectl", "time": time}]});
        world.api.put("configmaps", "ns", name, json!({"metadata": metadata, "data": {"a": text}}));
    };

    let random = "{{ $_ := randInt 1 8 }}1{{ .k }}";
    let names = ["same", "edited", "deleted", "emptied", "random"];
    for name in names {
        put(name, if name == "random" { random } else { "1{{ .k }}" });
        let from = json!([{"configMap": {"name": name, "items": [{"key": "a"}]}}]);
        let target = json!({"template": {"templateFrom": from}});
        world.api.put(ES, "ns", name, with(external_secret("s", "1h", &[remote_key("k")]), "target", target));
    }

    world.start("first", |_| {}).await.end().await;
    world.pass(seconds(10)).await;

    world.remote.set("k", "new");
    put("edited", "{{ $_ := randAlphaNum 8 }}2{{ .k }}");
    world.api.delete_object("configmaps", "ns", "deleted");
    world.api.edit("configmaps", "ns", "emptied", |object| object["data"] = json!({}));
    put("random", random);

    let inner = world.api.client("second");
    let is_down = Arc::new(AtomicBool::new(true));
    let fault = is_down.clone();
    let faulty = tower::service_fn(move |request: http::Request<kube::client::Body>| {
        let fails = request.uri().path().ends_with("/configmaps/edited") && fault.load(Relaxed);
        let inner = inner.clone();
        async move { if fails { Err(kube::Error::Service("reset".into())) } else { inner.send(request).await } }
    });

    let operator = world.start("second", |config| config.client = kube::Client::new(faulty, "default")).await;
    is_down.store(false, Relaxed);
    world.pass(seconds(30)).await;

    assert_eq!(
        names.map(|name| contents(world.secret(name))),
        ["a=1old", "a=2new", "a=1old", "a=1old", "a=1old"]
    );
    let is_ready = names.map(|name| ready(&world.api.get(ES, "ns", name).unwrap()).starts_with("True"));
    assert_eq!(is_ready, [true, true, false, false, true]);
    operator.end().await;

    put("deleted", random);
    world.start("third", |_| {}).await.end().await;
    assert_eq!(contents(world.secret("deleted")), "a=1new", "a failed refresh is tried again");
}

#[tokio::test]
async fn generic_targets_are_disabled_by_default() {
    let world = World::new();
    let target = json!({"manifest": {"apiVersion": "v1", "kind": "ConfigMap"}});
    world.api.put(ES, "ns", "es", with(external_secret("s", "1h", &[remote_key("k")]), "target", target));

    let operator = world.start("operator", |_| {}).await;
    assert_eq!(
        world.events("es"),
        "generic targets are disabled. Enable with --unsafe-allow-generic-targets flag\n"
    );
    assert_eq!(ready(&world.api.get(ES, "ns", "es").unwrap()), "False SecretSyncedError");
    operator.end().await;
}

#[tokio::test]
async fn a_random_value_from_template_from_lasts_like_an_inline_one() {
    for (text, is_random) in [("{{ randAlphaNum 16 }}", true), ("{{/* randAlphaNum */}}{{ .k }}", false)] {
        let world = crate::target_world::fixture();
        world.api.put("configmaps", "ns", "t", json!({"data": {"salt": text}}));
        let from = json!([{"configMap": {"name": "t", "items": [{"key": "salt"}]}}]);
        let target = json!({"template": {"mergePolicy": "Merge", "templateFrom": from}});
        world.api.put(ES, "ns", "es", with(external_secret("s", "0s", &[remote_key("k")]), "target", target));
        world.start("first", |_| {}).await.end().await;
        let before = world.secret("es").unwrap()["salt"].clone();

        world.remote.set("k", "w");
        world.api.edit("secrets", "ns", "es", |secret| secret["data"]["k"] = encode("x").into());

        let operator = world.start("second", |_| {}).await;
        world.pass(seconds(5)).await;
        assert_eq!(world.secret("es").unwrap()["salt"] == before, is_random, "{text}");
        assert_eq!(world.secret("es").unwrap()["k"], "w");
        operator.end().await;
    }
}

#[test]
fn recorded_random_calls_give_the_same_output_again() {
    use coffer_template::{Data, Draws};

    let engine = Engine::new(Arc::new(SimClock::default()), SeededRandom::of_test());
    let render = |draws: &Draws, name: &str, text: &str| {
        engine.with_draws(draws).render(name, text.as_bytes(), Data::Flat(&Default::default())).unwrap()
    };

    let certificate = r#"(genCAWithKey "ca" 1 (genPrivateKey "ecdsa")).Cert"#;
    for call in ["randAlphaNum 24", "add 1 (randInt 0 4000000000000)", certificate] {
        let first = Draws::default();
        let text = format!("{{{{ {call} }}}}");
        let output = render(&first, "a", &text);
        let again = Draws::new(first.used());
        let repeats = ["b", "a", "a"].map(|name| render(&again, name, &text) == output);
        assert_eq!(repeats, [false, true, false], "{call}");
    }
}

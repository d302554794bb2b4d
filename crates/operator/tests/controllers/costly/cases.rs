//! The costliest manifest for each field that a tenant controls, and the store that they read.
//!
//! The test in this folder counts their work, `bench operator` measures it, and `docs/syncing/operator-limits.md` has a
//! row for each.

use coffer_sim::mocks::{Request, Response};
use serde_json::{Value as Json, json};

const SYNCED: &str = "secret synced";
const STEPS: &str = "exceeded the limit of 5000000 steps";
const DATA: &str = "exceeded the limit of 8 MiB";
const MEMORY: &str = "exceeded the memory limit of 64 MiB";
const TRAFFIC: &str = "exceeded the limit of 512 MiB";

/// One costly manifest, with the result and the cost that are expected of it.
pub(crate) struct Case {
    /// The field that the case stresses, as the first cell of its row in the manual names it.
    pub(crate) field: &'static str,
    /// The stores and other objects that the subjects need.
    pub(crate) setup: Vec<Json>,
    /// The objects whose Ready condition shows the result.
    pub(crate) subjects: Vec<Json>,
    /// A part of the message that this condition must have.
    pub(crate) result: &'static str,
    /// The most requests that the store may get for one attempt of each subject.
    pub(crate) requests: usize,
}

/// The builders of all cases, in the order of the manual. Each takes the URL of a server that runs [`respond`].
/// The manifests are large, so each is built only when it is needed.
pub(crate) const CASES: [fn(&str) -> Case; 25] = [
    windows_without_a_date,
    too_many_windows,
    missing_entries,
    large_entries,
    properties,
    property_paths,
    many_entries_from,
    large_patterns,
    slow_pattern,
    endless_list,
    large_search,
    rewrites,
    generator_entries,
    missing_generators,
    large_generator,
    templates,
    template_items,
    large_responses,
    response_structure,
    many_responses,
    webhook_secrets,
    headers,
    whitelist,
    push_entries,
    push_rules,
];

/// Responds like a Vault with the KV v2 engine `kv`, and like a webhook that returns 15 MB.
pub(crate) fn respond(request: &Request) -> Option<Response> {
    let secret = |values: Json, ballast: usize| {
        let ballast = "{},".repeat(ballast);
        format!(r#"{{"data": {{"data": {values}, "metadata": {{"version": 1}}}}, "more": [{ballast}0]}}"#)
    };
    let listing = |keys: Json| json!({"data": {"keys": keys}}).to_string();
    let segments = request.segments();
    let body = match Vec::from_iter(segments.iter().map(String::as_str).filter(|it| !it.is_empty()))[..] {
        ["webhook"] => "x".repeat(15_000_000),
        ["v1", "auth", "token", "lookup-self"] => json!({"data": {"type": "service", "ttl": 0}}).to_string(),
        ["v1", "kv", "metadata", "endless", ..] => listing(json!(["x".repeat(4_000_000), "deeper/"])),
        ["v1", "kv", "metadata", "large"] => listing(many(10_000, |index| json!(index.to_string()))),
        ["v1", "kv", "data", "large", _] => secret(json!({"a": "x".repeat(500_000)}), 0),
        ["v1", "kv", "data", "wide"] => {
            secret((0..500).map(|it| (format!("p{it}"), "x".repeat(1600))).collect(), 0)
        }
        ["v1", "kv", "data", "tree"] => secret(json!({}), 1_000_000),
        ["v1", "kv", "data", "heavy", _] => secret(json!({}), 90_000),
        _ => return None,
    };
    Some(Response::new(200, body))
}

/// Builds an ordinary store, and an ExternalSecret that reads one key from it.
pub(crate) fn ordinary() -> [Json; 2] {
    [fake([("k", "v".to_owned())]), external_secret(json!({"data": [entry(0, json!({"key": "k"}))]}))]
}

fn windows_without_a_date(_: &str) -> Case {
    windows("`syncWindows`", 1000, SYNCED)
}

fn too_many_windows(_: &str) -> Case {
    windows("`syncWindows`, one more", 1001, "more than 1000 windows")
}

/// Builds a case with `count` sync windows, which are all on February 31 and so never open.
fn windows(field: &'static str, count: usize, result: &'static str) -> Case {
    let windows =
        many(count, |index| json!({"schedule": format!("{} * 31 2 *", index % 60), "duration": "1h"}));
    let [store, mut subject] = ordinary();
    subject["spec"]["syncWindows"] = json!({"kind": "deny", "windows": windows});
    case(field, [store], subject, result)
}

fn missing_entries(_: &str) -> Case {
    let data = many(8000, |index| entry(index, json!({"key": format!("missing-{index}")})));
    case("`data`", [fake([])], external_secret(json!({"data": data})), "and 7990 more")
}

fn large_entries(_: &str) -> Case {
    let data = many(8000, |index| entry(index, json!({"key": "k"})));
    case(
        "`data[].remoteRef.key`",
        [fake([("k", "x".repeat(500_000))])],
        external_secret(json!({"data": data})),
        DATA,
    )
}

fn properties(url: &str) -> Case {
    let data = many(500, |index| entry(index, json!({"key": "wide", "property": format!("p{index}")})));
    let subject = external_secret(json!({"data": data}));
    Case { requests: 3, ..case("`data[].remoteRef.property`", vault(url), subject, SYNCED) }
}

fn property_paths(_: &str) -> Case {
    let path = "[@this,@this].0|".repeat(3) + "b";
    let data = many(8000, |index| entry(index, json!({"key": "k", "property": path})));
    let store = fake([("k", json!({"a": "x".repeat(500_000), "b": "v"}).to_string())]);
    case("`data[].remoteRef.property` as a path", [store], external_secret(json!({"data": data})), STEPS)
}

fn many_entries_from(_: &str) -> Case {
    let from = many(8000, |_| json!({"extract": {"key": "k"}}));
    let store = fake([("k", Json::from_iter((0..1000).map(|it| (it.to_string(), "v"))).to_string())]);
    case("`dataFrom[].extract`", [store], external_secret(json!({"dataFrom": from})), DATA)
}

fn large_patterns(_: &str) -> Case {
    let from = many(5000, |index| json!({"find": {"name": {"regexp": format!(r"\pL{{60}}{index}")}}}));
    case("`dataFrom[].find.name.regexp`", [fake([])], external_secret(json!({"dataFrom": from})), STEPS)
}

fn slow_pattern(_: &str) -> Case {
    let from = many(5000, |index| json!({"find": {"name": {"regexp": format!("a[ab]{{1000}}c{index}")}}}));
    let store = fake([(&*"ab".repeat(250_000), "v".to_owned())]);
    case(
        "`dataFrom[].find.name.regexp` on long names",
        [store],
        external_secret(json!({"dataFrom": from})),
        STEPS,
    )
}

fn endless_list(url: &str) -> Case {
    let subject =
        external_secret(json!({"dataFrom": [{"find": {"path": "endless", "name": {"regexp": "k"}}}]}));
    Case { requests: 20, ..case("`dataFrom[].find.path`", vault(url), subject, MEMORY) }
}

fn large_search(url: &str) -> Case {
    let subject =
        external_secret(json!({"dataFrom": [{"find": {"path": "large", "name": {"regexp": "."}}}]}));
    Case { requests: 21, ..case("`dataFrom[].find`", vault(url), subject, DATA) }
}

fn rewrites(_: &str) -> Case {
    let rewrite = many(5000, |_| json!({"regexp": {"source": "^(.*)$", "target": "$1"}}));
    let store = fake([("k", Json::from_iter((0..1000).map(|it| (it.to_string(), "v"))).to_string())]);
    let subject = external_secret(json!({"dataFrom": [{"extract": {"key": "k"}, "rewrite": rewrite}]}));
    case("`dataFrom[].rewrite`", [store], subject, STEPS)
}

fn generator_entries(_: &str) -> Case {
    let from = many(1000, |index| {
        let rewrite = json!([{"regexp": {"source": "uuid", "target": index.to_string()}}]);
        json!({"sourceRef": {"generatorRef": {"kind": "UUID", "name": "g"}}, "rewrite": rewrite})
    });
    let subject = external_secret(json!({"dataFrom": from}));
    case("`dataFrom[].sourceRef.generatorRef`", [generator("UUID", json!({}))], subject, SYNCED)
}

fn missing_generators(_: &str) -> Case {
    let reference = |index: usize| json!({"kind": "UUID", "name": format!("g{}", index / 100)});
    let from = many(5000, |index| json!({"sourceRef": {"generatorRef": reference(index)}}));
    case(
        "`dataFrom[].sourceRef.generatorRef.name`",
        [],
        external_secret(json!({"dataFrom": from})),
        "not found",
    )
}

fn large_generator(_: &str) -> Case {
    let from = many(5000, |_| json!({"sourceRef": {"generatorRef": {"kind": "Fake", "name": "g"}}}));
    let generator = generator("Fake", json!({"data": {"k": "x".repeat(500_000)}}));
    case("A generator's `spec`", [generator], external_secret(json!({"dataFrom": from})), DATA)
}

fn templates(_: &str) -> Case {
    let [store, mut subject] = ordinary();
    subject["spec"]["target"]["template"]["data"]["k"] = json!("{{ range 100000000 }}{{ end }}");
    case("`target.template`", [store], subject, STEPS)
}

fn template_items(_: &str) -> Case {
    let mut text = object("v1", "ConfigMap", "text");
    text["data"]["t"] = json!("x".repeat(500_000));
    let [store, mut subject] = ordinary();
    let items = many(10_000, |_| json!({"key": "t"}));
    subject["spec"]["target"]["template"]["templateFrom"] =
        json!([{"configMap": {"name": "text", "items": items}}]);
    case("`target.template.templateFrom`", [store, text], subject, DATA)
}

fn large_responses(url: &str) -> Case {
    let mut case = Case {
        field: "The size of responses",
        setup: Vec::new(),
        subjects: Vec::new(),
        result: DATA,
        // A response that exceeds the memory that is left is requested once more.
        requests: 2,
    };
    for name in (0..10).map(|index| format!("s{index}")) {
        let mut store = store(json!({"webhook": {"url": format!("{url}/webhook"), "result": {}}}));
        let [_, mut subject] = ordinary();
        store["metadata"]["name"] = json!(name);
        subject["metadata"]["name"] = json!(name);
        subject["spec"]["secretStoreRef"]["name"] = json!(name);
        case.setup.push(store);
        case.subjects.push(subject);
    }
    case
}

fn response_structure(url: &str) -> Case {
    let subject = external_secret(json!({"data": [entry(0, json!({"key": "tree"}))]}));
    Case { requests: 3, ..case("The structure of a response", vault(url), subject, MEMORY) }
}

fn many_responses(url: &str) -> Case {
    let data = many(8000, |index| entry(index, json!({"key": format!("heavy/{index}")})));
    let subject = external_secret(json!({"data": data}));
    Case { requests: 12, ..case("The number of responses", vault(url), subject, TRAFFIC) }
}

fn webhook_secrets(url: &str) -> Case {
    let mut large = secret("large", "eHh4".repeat(200_000));
    large["metadata"]["labels"]["external-secrets.io/type"] = json!("webhook");
    let secrets = many(100, |index| json!({"name": format!("n{index}"), "secretRef": {"name": "large"}}));
    let subject = store(json!({"webhook": {"url": url, "result": {}, "secrets": secrets}}));
    case("A webhook's `secrets`", [large], subject, DATA)
}

fn headers(url: &str) -> Case {
    let [token, mut subject] = vault(url);
    subject["spec"]["provider"]["vault"]["headers"] =
        (0..40_000).map(|it| (format!("x-{it}"), "v")).collect();
    case("A store's `headers`", [token], subject, "invalid name or value of the header")
}

fn whitelist(url: &str) -> Case {
    let rules = many(10_000, |index| json!({"name": format!("^name-{index}$")}));
    let subject = store(json!({"crd": {
        "server": {"url": url},
        "auth": {"token": {"bearerToken": {"name": "token", "key": "k"}}},
        "resource": {"group": "", "version": "v1", "kind": "ConfigMap"},
        "whitelist": {"rules": rules},
    }}));
    case("The `whitelist` of a `crd` store", [], subject, STEPS)
}

fn push_entries(_: &str) -> Case {
    let data =
        many(3000, |it| json!({"match": {"secretKey": "k", "remoteRef": {"remoteKey": format!("k{it}")}}}));
    let setup = [fake([]), secret("source", "dg==".to_owned())];
    case("A PushSecret's `data`", setup, push_secret("data", data), "the status has no room")
}

fn push_rules(_: &str) -> Case {
    let rule =
        |index| json!({"storeRef": {"name": "s"}, "match": {"regexp": format!("[a-z]{{900}}{index}")}});
    let setup = [fake([]), secret("source", "dg==".to_owned())];
    case("A PushSecret's `dataTo`", setup, push_secret("dataTo", many(5000, rule)), STEPS)
}

/// Builds a case with one subject, whose store gets no request.
fn case<const N: usize>(field: &'static str, setup: [Json; N], subject: Json, result: &'static str) -> Case {
    Case { field, setup: setup.into(), subjects: vec![subject], result, requests: 0 }
}

/// Builds a JSON array of `count` items from their indexes.
fn many(count: usize, item: impl Fn(usize) -> Json) -> Json {
    (0..count).map(item).collect()
}

fn entry(index: usize, reference: Json) -> Json {
    json!({"secretKey": format!("e{index}"), "remoteRef": reference})
}

fn object(api_version: &str, kind: &str, name: &str) -> Json {
    json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}})
}

fn with_spec(mut object: Json, spec: Json) -> Json {
    object["spec"] = spec;
    object
}

fn secret(name: &str, encoded: String) -> Json {
    let mut secret = object("v1", "Secret", name);
    secret["data"]["k"] = json!(encoded);
    secret
}

fn store(provider: Json) -> Json {
    with_spec(object("external-secrets.io/v1", "SecretStore", "s"), json!({"provider": provider}))
}

fn fake<const N: usize>(values: [(&str, String); N]) -> Json {
    let data = Json::from_iter(values.map(|(key, value)| json!({"key": key, "value": value})));
    store(json!({"fake": {"data": data}}))
}

/// Builds the Secret with a token, and a Vault store at `url` that uses it.
fn vault(url: &str) -> [Json; 2] {
    let auth = json!({"tokenSecretRef": {"name": "token", "key": "k"}});
    [
        secret("token", "dG9rZW4=".to_owned()),
        store(json!({"vault": {"server": url, "path": "kv", "auth": auth}})),
    ]
}

fn generator(kind: &str, spec: Json) -> Json {
    with_spec(object("generators.external-secrets.io/v1alpha1", kind, "g"), spec)
}

fn external_secret(mut spec: Json) -> Json {
    spec["secretStoreRef"] = json!({"name": "s"});
    with_spec(object("external-secrets.io/v1", "ExternalSecret", "subject"), spec)
}

fn push_secret(field: &str, entries: Json) -> Json {
    let spec = json!({"secretStoreRefs": [{"name": "s"}], "selector": {"secret": {"name": "source"}}, field: entries});
    with_spec(object("external-secrets.io/v1alpha1", "PushSecret", "subject"), spec)
}

//! The fake provider and the generators that need no service. External Secrets 0.16.2 lacks SSHKey and MFA.

use std::collections::BTreeSet;

use coffer_sim::mocks::{Request, Response};
use regex::Regex;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn fake() -> Scenario {
    let mut scenario = offline("fake");
    let data = json!([
        {"key": "/db/password", "value": "first", "version": "v1"},
        {"key": "/db/password", "value": "second", "version": "v2"},
        {"key": "object", "value": r#"{"text": "<é>", "number": 1.50, "none": null, "list": [{"a": 1}, {"a": 2}]}"#},
    ]);
    scenario.store("store", json!({"fake": {"data": data}}));

    scenario.get("version", json!({"key": "/db/password", "version": "v1"}));
    scenario.get("missing", json!({"key": "/db/password"}));
    for (index, property) in
        ["", "text", "number", "none", "list.#.a", "list.1", "missing"].iter().enumerate()
    {
        scenario.get(&format!("property-{index}"), json!({"key": "object", "property": property}));
    }
    scenario.extract("members", json!({"key": "object"}));
    scenario.extract("fails-text", json!({"key": "/db/password", "version": "v1"}));
    scenario.find("by-name", json!({"name": {"regexp": "^/db"}}));
    scenario.find("fails-tags", json!({"tags": {"a": "b"}}));
    scenario.differs(r"secret property-2 ", "a number keeps its text; upstream prints it again");

    scenario.push("new", "password", json!({"remoteKey": "new"}));
    scenario.push("fails-configured", "password", json!({"remoteKey": "object"}));
    scenario
}

pub(crate) fn generators() -> Scenario {
    let mut scenario = offline("generators");
    scenario.show = shape;
    scenario.generate("fake", "Fake", json!({"data": {"a": "1", "b": ""}}));
    scenario.generate("uuid", "UUID", json!({}));

    for (name, spec) in [
        ("default", json!({})),
        ("long", json!({"length": 200, "digits": 30, "symbols": 7, "allowRepeat": true})),
        ("lower", json!({"length": 21, "noUpper": true, "symbols": 2, "symbolCharacters": "-_"})),
        ("letters", json!({"length": 52, "digits": 0, "symbols": 0})),
        ("fails-short", json!({"length": 4, "digits": 3, "symbols": 3})),
        ("fails-repeats", json!({"length": 30, "digits": 11})),
    ] {
        scenario.generate(name, "Password", spec);
    }
    scenario
}

/// Creates a scenario whose mock knows no request.
fn offline(name: &'static str) -> Scenario {
    Scenario::new(name, || |_: &Request| None::<Response>, |_| {})
}

/// Describes a random value by the properties that its spec determines, so that both operators' values can be
/// compared.
fn shape(secret: &str, value: &[u8]) -> String {
    let text = str::from_utf8(value).unwrap();
    let count = |class: &str| Regex::new(class).unwrap().find_iter(text).count();
    let repeats = BTreeSet::from_iter(value).len() < value.len();
    match secret {
        "fake" => text.to_owned(),
        "uuid" => format!(
            "version 4: {}",
            count("^[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$")
        ),
        "lower" => format!("{:?}, repeats: {repeats}", [".", "[a-z]", "[0-9]", "[-_]"].map(count)),
        _ => format!("{:?}, repeats: {repeats}", [".", "[a-zA-Z]", "[0-9]"].map(count)),
    }
}

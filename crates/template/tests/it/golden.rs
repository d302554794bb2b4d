//! Results recorded by `peers/go/templates`. `cargo xtask conformance templates` records them again.
//!
//! Where Go alters a value, or delivers the text of an error as one, `differences.jsonl` has Coffer's result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use coffer_lang::regex::Pattern;
use coffer_template::{Data, Engine, MissingKey, function_names, yaml};
use coffer_types::SecretBytes;
use serde_json::{Value, json};

use crate::support::{VALUES, data, engine};

pub(crate) static DATA: LazyLock<BTreeMap<String, SecretBytes>> =
    LazyLock::new(|| [VALUES, include_str!("../golden/test_keys.json")].into_iter().flat_map(data).collect());

pub(crate) fn records(name: &str) -> Vec<Value> {
    let text =
        std::fs::read_to_string(format!("{}/tests/golden/{name}.jsonl", env!("CARGO_MANIFEST_DIR"))).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// `differs` returns our result if it is not the recorded one.
fn compare(name: &str, at_least: usize, differs: impl Fn(&str, &Value) -> Option<String>) {
    let mut records = records(name);
    for line in include_str!("differences.jsonl").lines() {
        let ours: Value = serde_json::from_str(line).unwrap();
        records
            .iter_mut()
            .filter(|record| record["in"] == ours["in"])
            .for_each(|record| record.clone_from(&ours));
    }
    assert!(at_least <= records.len(), "{name} has only {} cases", records.len());
    let report = |record: &Value| {
        Some(format!("{record}\n  ours: {}", differs(record["in"].as_str().unwrap(), record)?))
    };
    let wrong: Vec<_> = records.iter().filter_map(report).collect();
    assert!(wrong.is_empty(), "{} of {} differ:\n{}", wrong.len(), records.len(), wrong.join("\n"));
}

/// Many generated templates decode arbitrary text or print nil. Go goes on with a wrong value, and Coffer fails.
const STRICTER: [&str; 2] = ["the value is not valid base", "there is no value to print"];
/// Errors that Coffer may give only where Go's output has the text beside them.
const REPLACED: [(&str, &str); 2] = [("the format does not fit", "%!"), ("not valid UTF-8", "\\ufffd")];

/// Output must be equal. An error must be a parse error in both, or have the same line and column.
fn compare_renders(name: &str, at_least: usize, engine: &Engine, data: Data<'_>) {
    compare(name, at_least, |source, record| match engine.render("t", source.as_bytes(), data) {
        Ok(out) => {
            let same = match str::from_utf8(out.expose()) {
                Ok(text) => record["out"] == text,
                Err(_) => record["outBase64"] == data_encoding::BASE64.encode(out.expose()),
            };
            (!same).then(|| format!("{:?}", String::from_utf8_lossy(out.expose())))
        }
        Err(error) => {
            let position = format!("template: t:{}:{}:", error.line(), error.column());
            let says = |text: &str| error.to_string().contains(text);
            let has_printed = |text: &str| record["out"].as_str().is_none_or(|out| out.contains(text));
            let is_stricter = name == "generated"
                && (STRICTER.into_iter().any(says)
                    || REPLACED.into_iter().any(|(ours, theirs)| says(ours) && has_printed(theirs)));
            let same = match record["runError"].as_str() {
                _ if is_stricter => record["parseError"].is_null(),
                Some(recorded) => !error.is_parse() && recorded.starts_with(&position),
                None => error.is_parse() && record["parseError"].is_string(),
            };
            Some(error.to_string()).filter(|message| !same || message.contains("CANARY"))
        }
    });
}

#[test]
fn the_language_matches_go() {
    compare_renders("language", 40, &engine(), Data::Flat(&DATA));
}

#[test]
fn library_functions_match_go() {
    compare_renders("library", 60, &engine(), Data::Flat(&DATA));
}

#[test]
fn common_manifest_templates_match_go() {
    compare_renders("manifests", 25, &engine(), Data::Flat(&DATA));
}

#[test]
fn generated_templates_match_go() {
    compare_renders("generated", 1400, &engine(), Data::Flat(&DATA));
}

#[test]
fn nested_data_with_missing_keys_matches_go() {
    let nested = BTreeMap::from([("auth".to_owned(), data(VALUES))]);
    compare_renders("nested", 10, &engine().with_missing_key(MissingKey::NoValue), Data::Nested(&nested));
}

#[test]
fn error_messages_match_go() {
    compare("errors", 70, |source, record| {
        let error = crate::render(source).expect_err(source);
        let message = error.to_string();
        // Go reports no column for a parse error.
        let without_column = message.replacen(&format!(":{}: ", error.column()), ": ", 1);
        (record["runError"] != message && record["parseError"] != without_column).then_some(message)
    });
}

#[test]
fn keys_and_values_match_go() {
    compare("keys_and_values", 20, |source, record| {
        let strings = |map: BTreeMap<String, SecretBytes>| {
            map.iter().map(|(key, value)| (key, String::from_utf8_lossy(value.expose()))).collect()
        };
        let ours = yaml::string_map(source.as_bytes()).map_or(Value::Null, strings);
        (ours != record["out"]).then(|| ours.to_string())
    });
}

#[test]
fn regular_expressions_match_go() {
    compare("regexp", 800, |source, record| {
        let [text, with] = ["text", "with"].map(|key| record[key].as_str().unwrap_or_default());
        let ours = Pattern::new(source)
            .map(|pattern| json!([pattern.is_match(text), pattern.replace_all(text, with)]));
        let recorded = record.get("match").map(|matched| json!([matched, record["out"]]));
        (ours.as_ref().ok() != recorded.as_ref()).then(|| format!("{ours:?}"))
    });
}

#[test]
fn every_upstream_function_exists_once() {
    let ours: BTreeSet<_> = function_names().collect();
    assert_eq!(ours.len(), function_names().count());
    let records = records("functions");
    let missing: Vec<_> = records
        .iter()
        .map(|record| record["name"].as_str().unwrap())
        .filter(|name| !ours.contains(name))
        .collect();
    // Upstream removed it later, because it can send a secret to a DNS server.
    assert_eq!(missing, ["getHostByName"]);
}

//! `dataFrom[].rewrite`: pure.

use std::collections::BTreeMap;

use coffer_lang::regex::Pattern;
use coffer_providers::contract::SecretMap;
use coffer_providers::json::{self, Numbers};
use coffer_template::{Data, Engine, MissingKey};
use coffer_types::SecretBytes;
use serde_json::value::RawValue;

use super::spec::{MergeRewrite, Rewrite};
use super::template::text;

/// The longest key between two operations. A Secret's keys have at most 253 bytes.
const KEY_LIMIT: usize = 64 * 1024;

/// Applies all operations in order.
pub(crate) fn apply(engine: &Engine, rewrites: &[Rewrite], mut map: SecretMap) -> Result<SecretMap, String> {
    for (index, rewrite) in rewrites.iter().enumerate() {
        map = apply_one(engine, rewrite, map)
            .map_err(|why| format!("failed rewrite operation[{index}]: {why}"))?;
    }
    Ok(map)
}

fn apply_one(engine: &Engine, rewrite: &Rewrite, map: SecretMap) -> Result<SecretMap, String> {
    let (name, result) = match rewrite {
        Rewrite::Regexp { source, target } => ("regexp", regexp(source, target, map)),
        Rewrite::Transform { template } => ("transform", transform(engine, template.as_bytes(), map)),
        Rewrite::Merge(merge) => ("merge", merge_values(merge, map)),
    };
    result.map_err(|why| format!("{name} failed with {why}"))
}

fn regexp(source: &str, target: &str, map: SecretMap) -> Result<SecretMap, String> {
    let pattern = Pattern::new(source).map_err(|why| format!("failed to compile: {why}"))?;
    rename(map, &|key| pattern.replace_all(key, target).ok_or_else(too_long))
}

fn transform(engine: &Engine, template: &[u8], map: SecretMap) -> Result<SecretMap, String> {
    // ESO applies neither its delimiter flags nor missingkey=error to a transform.
    let engine = engine.clone().with_delimiters("", "").with_missing_key(MissingKey::NoValue);
    engine.check("transform", template).map_err(|error| format!("failed to parse template: {error}"))?;
    rename(map, &|key| {
        let data = SecretMap::from([("value".to_owned(), SecretBytes::from(key.to_owned()))]);
        let rendered = engine.render("transform", template, Data::Flat(&data));
        rendered
            .map(|key| text(&key))
            .map_err(|error| format!("failed to execute template for key {key:?}: {error}"))
    })
}

/// If two keys get the same name, the later one in sorted order wins. ESO picks one at random.
fn rename(map: SecretMap, new_name: &dyn Fn(&str) -> Result<String, String>) -> Result<SecretMap, String> {
    let entries = map.into_iter().map(|(key, value)| match new_name(&key)? {
        key if KEY_LIMIT < key.len() => Err(too_long()),
        key => Ok((key, value)),
    });
    entries.collect()
}

fn too_long() -> String {
    format!("a key longer than {KEY_LIMIT} bytes")
}

fn merge_values(merge: &MergeRewrite, mut map: SecretMap) -> Result<SecretMap, String> {
    let strict = merge.priority_policy != "IgnoreNotFound";
    let mut order: Vec<&String> = map.keys().filter(|key| !merge.priority.contains(key)).collect();
    for key in &merge.priority {
        match map.get_key_value(key) {
            Some((key, _)) => order.push(key),
            None if strict => return Err(format!("key {key:?} not found in input map")),
            None => {}
        }
    }
    let mut merged = BTreeMap::new();
    let mut conflicts = Vec::new();
    for key in order {
        let Some(value) = map.get(key) else { continue };
        // The decoder's error may quote the value.
        let object: Option<BTreeMap<String, &RawValue>> = serde_json::from_slice(value.expose())
            .map_err(|_| format!("failed to unmarshal JSON: the value of {key:?} is not a JSON object"))?;
        for (inner, value) in object.unwrap_or_default() {
            if merged.contains_key(&inner) {
                conflicts.push(inner.clone());
            }
            merged.insert(inner, value);
        }
    }
    if merge.conflict_policy != "Ignore" && !conflicts.is_empty() {
        conflicts.sort();
        conflicts.dedup();
        return Err(format!("conflicts: {}", conflicts.join(", ")));
    }
    let unreadable = || "failed to unmarshal JSON: a value is out of range or nested too deeply".to_owned();
    if merge.strategy == "JSON" {
        if merge.into.is_empty() {
            return Err("missing 'into' field".to_owned());
        }
        let text = serde_json::to_string(&merged)
            .ok()
            .and_then(|text| json::canonical(&text, Numbers::Float, false));
        map.insert(merge.into.clone(), SecretBytes::from(text.ok_or_else(unreadable)?));
        return Ok(map);
    }
    let entries =
        merged.into_iter().map(|(key, value)| Some((key, json::bytes(value.get(), Numbers::Float)?)));
    entries.collect::<Option<_>>().ok_or_else(unreadable)
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;
    use serde_json::{Value as Json, json};

    use super::*;

    fn check(rewrites: Json, map: &[(&str, &str)]) -> Result<Vec<String>, String> {
        let rewrites = Vec::<Rewrite>::deserialize(rewrites).unwrap();
        let map = map.iter().map(|(key, value)| ((*key).to_owned(), SecretBytes::from((*value).to_owned())));
        let map = apply(&crate::external_secret::test_engine(), &rewrites, map.collect())?;
        Ok(map
            .iter()
            .map(|(key, value)| format!("{key}={}", String::from_utf8_lossy(value.expose())))
            .collect())
    }

    #[test]
    fn vectors_of_upstream() {
        const A: &str = r#"{"host":"dba","pass":"yola","port":123}"#;
        const B: &str = r#"{"host":"dbb","pass":"yolb"}"#;
        type Case = (Json, Vec<(&'static str, &'static str)>, Result<Vec<&'static str>, &'static str>);
        let cases: Vec<Case> = vec![
            (
                json!([{"regexp": {"source": r"[^\w-.]", "target": "_"}}]),
                vec![("a/b-c.d", "1")],
                Ok(vec!["a_b-c.d=1"]),
            ),
            (json!([{"regexp": {"source": r"\W", "target": "_"}}]), vec![("clé", "1")], Ok(vec!["cl_=1"])),
            (
                json!([{"transform": {"template": r#"{{ .value | upper | replace "-" "_" }}"#}}]),
                vec![("app-key", "1")],
                Ok(vec!["APP_KEY=1"]),
            ),
            (
                json!([{"merge": {}}]),
                vec![("a", r#"{"list": ["<", 1.0], "none": null}"#), ("b", "null")],
                Ok(vec![r#"list=["\u003c",1]"#, "none="]),
            ),
            (
                json!([{"regexp": {"source": "f(.*)o", "target": "a_new_path_$1"}}]),
                vec![("foo", "1"), ("foodaloo", "2")],
                Ok(vec!["a_new_path_o=1", "a_new_path_oodalo=2"]),
            ),
            (
                json!([
                    {"regexp": {"source": "my/(.*?)/bar/(.*)", "target": "$1-$2"}},
                    {"regexp": {"source": "-", "target": "_"}},
                    {"regexp": {"source": "ass", "target": "***"}},
                ]),
                vec![("my/app/bar/password", "1")],
                Ok(vec!["app_p***word=1"]),
            ),
            (
                json!([
                    {"merge": {"into": "merged", "priority": ["a"], "strategy": "JSON", "conflictPolicy": "Ignore"}},
                    {"merge": {"priority": ["b"], "strategy": "Extract", "conflictPolicy": "Ignore"}},
                ]),
                vec![("a", A), ("b", B)],
                Ok(vec!["host=dbb", "pass=yolb", "port=123"]),
            ),
            (
                json!([{"merge": {"priority": ["c"]}}]),
                vec![("a", A)],
                Err("failed rewrite operation[0]: merge failed with key \"c\" not found in input map"),
            ),
            (
                json!([{"merge": {"priority": ["c"], "priorityPolicy": "IgnoreNotFound"}}]),
                vec![("b", B)],
                Ok(vec!["host=dbb", "pass=yolb"]),
            ),
            (
                json!([{"merge": {}}]),
                vec![("a", A), ("b", B)],
                Err("failed rewrite operation[0]: merge failed with conflicts: host, pass"),
            ),
            (
                json!([{"merge": {"strategy": "JSON"}}]),
                vec![("a", A)],
                Err("failed rewrite operation[0]: merge failed with missing 'into' field"),
            ),
            (
                json!([{"merge": {}}]),
                vec![("z", "hunter2")],
                Err(
                    "failed rewrite operation[0]: merge failed with failed to unmarshal JSON: the value of \"z\" is not a JSON object",
                ),
            ),
        ];
        for (rewrites, map, expected) in cases {
            let result = check(rewrites.clone(), &map);
            let expected =
                expected.map(|keys| keys.into_iter().map(str::to_owned).collect()).map_err(str::to_owned);
            assert_eq!(result, expected, "{rewrites}");
        }
    }

    #[test]
    fn a_bad_expression_is_an_error() {
        let error = check(json!([{"regexp": {"source": "(", "target": ""}}]), &[]).unwrap_err();
        assert!(
            error.starts_with("failed rewrite operation[0]: regexp failed with failed to compile: "),
            "{error}"
        );
    }
}

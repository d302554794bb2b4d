//! Applies the operations of `dataFrom[].rewrite` to the keys of a map. Pure.
//!
//! Two keys with different values may not get one name, because one of them would be lost. The empty name is the
//! exception, since it drops a key.

use std::collections::BTreeMap;

use coffer_model::eso::external_secret::{Merge, Rewrite};
use coffer_providers::budget;
use coffer_providers::contract::SecretMap;
use coffer_providers::json;
use coffer_template::{Data, Engine, Meter, MissingKey, Regexp};
use coffer_types::SecretBytes;
use serde_json::value::RawValue;

use crate::render::template::text;
use crate::{Error, ErrorKind};

/// The longest key that one operation may pass to the next. A Secret's keys have at most 253 bytes.
const KEY_LIMIT: usize = 64 * 1024;

/// The bytes of memory that a merge is assumed to need for each byte of JSON.
const MERGE_GROWTH: usize = 16;
/// What moving one entry to another map costs, in the steps by which a refresh's computation is limited.
const ENTRY_STEPS: usize = 4;

/// Applies the operations of a `dataFrom` entry's `rewrite` to `map`, in order.
pub(crate) fn apply(engine: &Engine, rewrites: &[Rewrite], mut map: SecretMap) -> Result<SecretMap, Error> {
    for (index, rewrite) in rewrites.iter().enumerate() {
        map = apply_one(engine, rewrite, map)
            .map_err(|error| error.context(&format!("failed rewrite operation[{index}]: ")))?;
    }
    Ok(map)
}

/// Checks `rewrites` for errors that any keys would cause, such as an invalid pattern. Merges are skipped, because
/// their errors depend on the values.
pub(crate) fn check(engine: &Engine, rewrites: &[Rewrite]) -> Result<(), Error> {
    for (index, rewrite) in rewrites.iter().enumerate().filter(|(_, it)| !matches!(it, Rewrite::Merge(_))) {
        apply_one(engine, rewrite, SecretMap::new())
            .map_err(|error| error.context(&format!("failed rewrite operation[{index}]: ")))?;
    }
    Ok(())
}

fn apply_one(engine: &Engine, rewrite: &Rewrite, map: SecretMap) -> Result<SecretMap, Error> {
    let meter = &engine.meter();
    meter.spend(ENTRY_STEPS * (1 + map.len()))?;
    let (name, result) = match rewrite {
        Rewrite::Regexp(rule) => ("regexp", regexp(meter, &rule.source, &rule.target, map)),
        Rewrite::Transform(rule) => ("transform", transform(engine, rule.template.as_bytes(), map)),
        Rewrite::Merge(merge) => ("merge", merge_values(meter, merge, map)),
    };
    result.map_err(|error| error.context(&format!("{name} failed with ")))
}

fn regexp(meter: &Meter, source: &str, target: &str, map: SecretMap) -> Result<SecretMap, Error> {
    let pattern = Regexp::new(meter, source).map_err(|why| invalid(format!("failed to compile: {why}")))?;
    let drops_by_mistake = has_misspelled_group(target);
    let renamed = rename(meter, map, &|key| {
        let replaced = pattern.replace_all(meter, key.as_bytes(), target.as_bytes())?;
        match replaced.and_then(|key| String::from_utf8(key).ok()).ok_or_else(too_long)? {
            name if name.is_empty() && drops_by_mistake => {
                Err(invalid(format!("the key {key:?} getting an empty name")))
            }
            name => Ok(name),
        }
    });
    renamed.map_err(|error| match error.kind() {
        ErrorKind::Conversion if has_misspelled_group(target) => {
            invalid(format!("{error}: $1_a names the group 1_a, so write ${{1}}_a"))
        }
        _ => error,
    })
}

/// Whether a group's number runs into the text after it, as in `$1_a`. That names a group that does not exist, and
/// expands to nothing.
pub fn has_misspelled_group(target: &str) -> bool {
    target.split("$$").flat_map(|part| part.split('$').skip(1)).any(|reference| {
        let rest = reference.trim_start_matches(|c: char| c.is_ascii_digit());
        rest.len() < reference.len() && rest.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
    })
}

fn transform(engine: &Engine, template: &[u8], map: SecretMap) -> Result<SecretMap, Error> {
    // ESO applies neither its delimiter flags nor missingkey=error to a transform.
    let engine = engine.clone().with_delimiters("", "").with_missing_key(MissingKey::NoValue);
    engine
        .check("transform", template)
        .map_err(|error| invalid(format!("failed to parse template: {error}")))?;
    rename(&engine.meter(), map, &|key| {
        let data = SecretMap::from([("value".to_owned(), SecretBytes::from(key.to_owned()))]);
        let rendered = engine.render("transform", template, Data::Flat(&data));
        let failed = |why| invalid(format!("failed to execute template for key {key:?}: {why}"));
        let rendered = rendered.map_err(|error| failed(error.to_string()))?;
        let name = text(&rendered).map_err(|why| failed(why.to_owned()))?;
        check_transformed(key, &name).map_err(|why| failed(why.to_owned()))?;
        Ok(name)
    })
}

/// Fails if a `transform` has made `name` from a missing value instead of from `key`. Its template may read one, for
/// example to give it a default, so only the output shows the mistake.
pub fn check_transformed(key: &str, name: &str) -> Result<(), &'static str> {
    let is_missing = ["<no value>", "<nil>"].iter().any(|it| name.contains(it) && !key.contains(it));
    if is_missing { Err("it prints a missing value; the key is in .value") } else { Ok(()) }
}

/// Renames every key, unless two with different values would get the same name.
fn rename(
    meter: &Meter,
    map: SecretMap,
    new_name: &dyn Fn(&str) -> Result<String, Error>,
) -> Result<SecretMap, Error> {
    let mut renamed = BTreeMap::<String, (String, SecretBytes)>::new();
    for (key, value) in map {
        let new = new_name(&key)?;
        if KEY_LIMIT < new.len() {
            return Err(too_long());
        }
        if let Some((other, _)) = renamed.get(&new).filter(|(_, other)| !new.is_empty() && *other != value) {
            return Err(invalid(format!(
                "the keys \"{other:.253}\" and \"{key:.253}\" both getting the name \"{new:.253}\""
            )));
        }
        meter.keep(new.len().saturating_sub(key.len()))?;
        renamed.insert(new, (key, value));
    }
    Ok(renamed.into_iter().map(|(new, (_, value))| (new, value)).collect())
}

fn invalid(message: String) -> Error {
    Error::new(ErrorKind::Conversion, message)
}

fn too_long() -> Error {
    invalid(format!("a key longer than {KEY_LIMIT} bytes"))
}

/// Merges the JSON objects in the values of `map`. The strategy `JSON` adds the result under the key `merge.into`,
/// and any other replaces `map` with its members.
///
/// This is the `merge` of a rewrite in `dataFrom`. `meter` enforces the refresh's limits: `spend` charges computation,
/// and `fits` and `keep` account for memory.
fn merge_values(meter: &Meter, merge: &Merge, mut map: SecretMap) -> Result<SecretMap, Error> {
    meter.spend(map.len().saturating_mul(merge.priority.len()) / 16)?;

    // Later objects override earlier ones, so the keys with priority come last.
    let strict = merge.priority_policy != "IgnoreNotFound";
    let mut order: Vec<&String> = map.keys().filter(|key| !merge.priority.contains(key)).collect();
    for key in &merge.priority {
        match map.get_key_value(key) {
            Some((key, _)) => order.push(key),
            None if strict => return Err(invalid(format!("key {key:?} not found in input map"))),
            None => {}
        }
    }

    // Merge the members, and note the names that several objects have.
    let mut merged = BTreeMap::new();
    let mut conflicts = Vec::new();
    let mut bytes_read = 0;
    for key in order {
        let Some(value) = map.get(key) else { continue };
        bytes_read += value.len();
        meter.fits(bytes_read * MERGE_GROWTH)?;
        meter.spend(value.len() / 4)?;
        // The decoder's error may quote the value.
        let object: Option<BTreeMap<String, &RawValue>> =
            serde_json::from_slice(value.expose()).map_err(|_| {
                invalid(format!("failed to unmarshal JSON: the value of {key:?} is not a JSON object"))
            })?;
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
        return Err(invalid(format!("conflicts: {}", conflicts.join(", "))));
    }

    // Write the result as one JSON value, or else as one key for each member.
    let unreadable = || invalid("failed to unmarshal JSON: a value is nested too deeply".to_owned());
    if merge.strategy == "JSON" {
        if merge.into.is_empty() {
            return Err(invalid("missing 'into' field".to_owned()));
        }
        let text = serde_json::to_string(&merged).ok().and_then(|text| json::canonical(&text, false));
        let value = SecretBytes::from(text.ok_or_else(unreadable)?);
        meter.keep(budget::entry_size(&merge.into, &value))?;
        map.insert(merge.into.clone(), value);
        return Ok(map);
    }

    let entries = merged.into_iter().map(|(key, value)| Some((key, json::bytes(value.get())?)));
    let extracted = entries.collect::<Option<_>>().ok_or_else(unreadable)?;
    meter.keep(budget::size(&extracted).saturating_sub(budget::size(&map)))?;
    Ok(extracted)
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;
    use serde_json::{Value as Json, json};

    use super::*;

    fn check(rewrites: Json, map: &[(&str, &str)]) -> Result<Vec<String>, String> {
        let rewrites = Vec::<Rewrite>::deserialize(rewrites).unwrap();
        let map = map.iter().map(|(key, value)| ((*key).to_owned(), SecretBytes::from((*value).to_owned())));
        let map = apply(&crate::render::test_engine(), &rewrites, map.collect())?;
        Ok(map
            .iter()
            .map(|(key, value)| format!("{key}={}", String::from_utf8_lossy(value.expose())))
            .collect())
    }

    #[test]
    fn a_misspelled_group_does_not_collapse_keys() {
        let rewrite = |target| {
            check(json!([{"regexp": {"source": "^(.)(.*)", "target": target}}]), &[("ab", "1"), ("ac", "2")])
        };
        assert!(rewrite("db_$2_v2").unwrap_err().contains("write ${1}_a"));
        assert_eq!(rewrite("db_${2}_v2").unwrap(), ["db_b_v2=1", "db_c_v2=2"]);
        assert_eq!(rewrite("$2-$$2a").unwrap(), ["b-$2a=1", "c-$2a=2"]);
        assert!(rewrite("$2_v2").unwrap_err().contains("write ${1}_a"));
    }

    #[test]
    fn two_values_cannot_get_one_name() {
        let keys = |staging| [("prod-password", "canary-1"), ("staging-password", staging)];
        let regexp = |target| json!([{"regexp": {"source": "(.*)-(.*)", "target": target}}]);
        for rewrites in [regexp("$2"), json!([{"transform": {"template": "password"}}])] {
            let error = check(rewrites.clone(), &keys("canary-2")).unwrap_err();
            assert!(
                error.ends_with(
                    r#"the keys "prod-password" and "staging-password" both getting the name "password""#
                ),
                "{error}"
            );
            assert_eq!(check(rewrites, &keys("canary-1")).unwrap(), ["password=canary-1"]);
        }
        assert!(check(regexp(""), &keys("canary-2")).is_ok(), "an empty name drops a key");
    }

    #[test]
    fn no_key_is_made_from_a_missing_value() {
        let transform = |template| {
            let then = json!({"regexp": {"source": r"\W", "target": "_"}});
            check(json!([{"transform": {"template": template}}, then]), &[("a", "1")])
        };
        assert!(transform("{{ .key }}").unwrap_err().ends_with("the key is in .value"));
        assert_eq!(transform(r#"{{ .prefix | default "x" }}{{ .value }}"#).unwrap(), ["xa=1"]);
    }

    #[test]
    fn a_merge_keeps_every_digit() {
        let object = [("a", r#"{"id":12345678901234567891,"ratio":0.10}"#)];
        assert_eq!(
            check(json!([{"merge": {}}]), &object).unwrap(),
            ["id=12345678901234567891", "ratio=0.10"]
        );
        let merged = check(json!([{"merge": {"strategy": "JSON", "into": "a"}}]), &object).unwrap();
        assert_eq!(merged, [format!("a={}", object[0].1)]);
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
                Ok(vec![r#"list=["\u003c",1.0]"#, "none="]),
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

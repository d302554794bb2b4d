//! `dataFrom.extract` of a Bitwarden secret.
//!
//! Upstream reads even JSON with go-yaml v3, prints nested objects as YAML and everything else with `%v`.
//! Coffer's YAML codec follows v2, like Kubernetes, so this module adapts its input and output.

use coffer_types::codec::yaml;
use coffer_types::go::float::go_float;
use coffer_types::{Map, Value};
use granit_parser::{Event, Parser, ScalarStyle};

use crate::contract::SecretMap;
use crate::json;

/// The words that are booleans in go-yaml v2 and strings in v3.
const OLD_BOOLEANS: [&str; 6] = ["y", "n", "yes", "no", "on", "off"];
const INDENT: usize = 4;

/// The members of a YAML or JSON object. The codec bounds depth and aliases.
pub(super) fn members(text: &str) -> Option<SecretMap> {
    let Some(Value::Object(members)) = parse(text) else {
        return Some(
            json::members(text)?.into_iter().map(|(name, value)| (name, json::raw_bytes(value))).collect(),
        );
    };
    let print = |value: &Value| match value {
        Value::Object(_) => block(value, 0).trim().to_owned(),
        _ => go_format(value),
    };
    Some(members.iter().map(|(name, value)| (name.clone(), print(value).into())).collect())
}

/// Parses YAML as go-yaml v3 does, by first tagging each of [`OLD_BOOLEANS`] as a string.
fn parse(text: &str) -> Option<Value> {
    let text = text.trim_start_matches('\u{feff}');
    let mut tagged = String::new();
    let mut rest = text.chars();
    let mut copied = 0;
    for event in Parser::new_from_str(text) {
        if let (Event::Scalar { value: word, style: ScalarStyle::Plain { .. }, tag: None, .. }, span) =
            event.ok()?
            && OLD_BOOLEANS.iter().any(|old| old.eq_ignore_ascii_case(&word))
        {
            tagged.extend(rest.by_ref().take(span.start.index().checked_sub(copied)?));
            tagged.push_str("!!str ");
            copied = span.start.index();
        }
    }
    tagged.extend(rest);
    Some(yaml::decode_untyped(tagged.as_bytes()).ok()?.object)
}

/// Formats a value as Go's `%v` does.
fn go_format(value: &Value) -> String {
    match value {
        Value::Null => "<nil>".to_owned(),
        Value::Float(number) => go_float(*number),
        Value::String(text) => text.clone(),
        Value::Array(items) => format!("[{}]", items.iter().map(go_format).collect::<Vec<_>>().join(" ")),
        Value::Object(members) => {
            let members: Vec<_> =
                members.iter().map(|(name, value)| format!("{name}:{}", go_format(value))).collect();
            format!("map[{}]", members.join(" "))
        }
        _ => scalar(value, 0),
    }
}

/// Block YAML whose lines after the first are indented to `column`.
fn block(value: &Value, column: usize) -> String {
    let inner = (column / INDENT + 1) * INDENT;
    let member = |(name, value): (&String, &Value)| {
        let separator = if is_block(value) { line_break(inner) } else { " ".to_owned() };
        format!("{}:{separator}{}", scalar(&Value::String(name.clone()), inner), block(value, inner))
    };
    let lines: Vec<String> = match value {
        Value::Object(members) if is_block(value) => in_yaml_order(members).into_iter().map(member).collect(),
        Value::Array(items) if is_block(value) => {
            items.iter().map(|item| format!("- {}", block(item, column + 2))).collect()
        }
        _ => return scalar(value, column),
    };
    lines.join(&line_break(column))
}

fn is_block(value: &Value) -> bool {
    matches!(value, Value::Object(members) if !members.is_empty())
        || matches!(value, Value::Array(items) if !items.is_empty())
}

/// The codec's form of a scalar, without line folding and with a literal block indented to `column`.
fn scalar(value: &Value, column: usize) -> String {
    let encoded = encode(value);
    let mut lines =
        encoded.lines().filter(|line| *line != "...").map(|line| line.strip_prefix("  ").unwrap_or(line));
    let first = lines.next().unwrap_or_default();
    if first.starts_with('|') {
        let indent = |line: &str| line_break(if line.is_empty() { 0 } else { column });
        return lines.fold(first.replace('2', "4"), |text, line| text + &indent(line) + line);
    }
    lines.fold(first.to_owned(), |text, line| {
        let escaped_space = first.starts_with('"') && line.starts_with("\\ ");
        text + " " + &line[usize::from(escaped_space)..]
    })
}

/// Returns the members in go-yaml's order (`a2` before `a10`). Both versions sort alike, so the codec supplies it.
fn in_yaml_order(members: &Map) -> Vec<(&String, &Value)> {
    let entries: Vec<_> = members.iter().collect();
    let indexes = members.keys().cloned().zip((0..).map(Value::Int)).collect();
    let encoded = encode(&Value::Object(indexes));
    let lines = encoded.lines().filter(|line| !line.starts_with("? ") && !line.starts_with(' '));
    lines.filter_map(|line| entries.get(line.rsplit(' ').next()?.parse::<usize>().ok()?).copied()).collect()
}

fn encode(value: &Value) -> String {
    let mut encoded = Vec::new();
    yaml::encode_untyped(value, &mut encoded);
    String::from_utf8_lossy(&encoded).into_owned()
}

fn line_break(column: usize) -> String {
    format!("\n{:column$}", "")
}

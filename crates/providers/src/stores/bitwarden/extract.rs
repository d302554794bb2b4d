//! `dataFrom.extract` of a Bitwarden secret.
//!
//! Upstream reads even JSON with go-yaml v3, and prints nested objects as YAML. Coffer's YAML codec follows v2, like
//! Kubernetes, so this module adapts its input and output. Unlike upstream, it keeps the text of every scalar, and
//! prints a list as JSON.

use coffer_types::codec::{self, yaml};

use coffer_types::{Map, Value};
use granit_parser::{Event, Parser, ScalarStyle};

use crate::contract::SecretMap;
use crate::json;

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
        Value::Array(_) => {
            let mut text = Vec::new();
            codec::json::encode_untyped(value, &mut text);
            String::from_utf8_lossy(&text).into_owned()
        }
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        _ => scalar(value, 0),
    };
    Some(members.iter().map(|(name, value)| (name.clone(), print(value).into())).collect())
}

/// Parses YAML, after tagging as a string each scalar that would otherwise be printed differently, such as `no` or
/// `007`.
fn parse(text: &str) -> Option<Value> {
    let text = text.trim_start_matches('\u{feff}');
    let mut tagged = String::new();
    let mut rest = text.chars();
    let mut copied = 0;
    for event in Parser::new_from_str(text) {
        if let (Event::Scalar { value: word, style: ScalarStyle::Plain { .. }, tag: None, .. }, span) =
            event.ok()?
            && is_reworded(&word)
        {
            tagged.extend(rest.by_ref().take(span.start.index().checked_sub(copied)?));
            tagged.push_str("!!str ");
            copied = span.start.index();
        }
    }
    tagged.extend(rest);
    Some(yaml::decode_untyped(tagged.as_bytes()).ok()?.object)
}

/// Whether the codec reads the unquoted `word` as a boolean or a number, and prints that in another way.
fn is_reworded(word: &str) -> bool {
    let is_number = word.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first));
    if !is_number && "false".len() < word.len() {
        return false;
    }
    match yaml::decode_untyped(word.as_bytes()).map(|decoded| decoded.object) {
        Ok(value @ (Value::Bool(_) | Value::Int(_) | Value::Float(_))) => scalar(&value, 0) != word,
        Ok(_) => false,
        Err(_) => is_number,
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

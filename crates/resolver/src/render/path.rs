//! Paths such as `spec.rules[0].host` in `templateFrom.target`. Pure.

use serde_json::{Value as Json, json};

const MAX_INDEX: i64 = 10_000;
const MAX_DEPTH: usize = 32;

pub(super) enum Step<'a> {
    Key(&'a str),
    Index(usize),
}

pub(super) fn parse(path: &str) -> Result<Vec<Step<'_>>, String> {
    let invalid = |why: &str| format!("invalid path {path:?}: {why}");
    let mut steps = Vec::new();
    for segment in path.split('.') {
        parse_segment(segment, &mut steps).map_err(|why| invalid(&why))?;
    }
    match steps.first() {
        _ if MAX_DEPTH < steps.len() => Err(invalid(&format!("more than {MAX_DEPTH} levels"))),
        Some(Step::Key(_)) => Ok(steps),
        _ => Err(invalid("path must start with a key")),
    }
}

fn parse_segment<'a>(segment: &'a str, steps: &mut Vec<Step<'a>>) -> Result<(), String> {
    if segment.is_empty() {
        return Err("empty segment".to_owned());
    }
    let (name, mut rest) = segment.split_at(segment.find('[').unwrap_or(segment.len()));
    if !name.is_empty() {
        steps.push(Step::Key(name));
    }
    while !rest.is_empty() {
        let inner = rest.strip_prefix('[').ok_or_else(|| format!("expected '[' near {rest:?}"))?;
        let (digits, after) = inner.split_once(']').ok_or("unterminated '['")?;
        let index: i64 = digits.parse().map_err(|_| format!("bad index {digits:?}"))?;
        if MAX_INDEX < index {
            return Err(format!("index {index} exceeds maximum ({MAX_INDEX})"));
        }
        steps.push(Step::Index(usize::try_from(index).map_err(|_| format!("negative index {index}"))?));
        rest = after;
    }
    Ok(())
}

/// Returns the field that `steps` lead to. Missing maps and list items are created, and the size of the new items is
/// added to `total`.
pub(super) fn get_or_create<'a>(
    mut at: &'a mut Json,
    steps: &[Step<'_>],
    total: &mut usize,
) -> Result<&'a mut Json, String> {
    for step in steps {
        if at.is_null() {
            *at = if matches!(step, Step::Key(_)) { json!({}) } else { json!([]) };
        }
        at = match (step, at) {
            (Step::Key(key), Json::Object(map)) => map.entry(*key).or_insert(Json::Null),
            (Step::Index(index), Json::Array(items)) => {
                if items.len() <= *index {
                    *total += (index + 1 - items.len()) * size_of::<Json>();
                    items.resize(index + 1, Json::Null);
                }
                &mut items[*index]
            }
            (Step::Key(key), other) => {
                return Err(format!("expected map at key {key:?} but found {}", go_type(other)));
            }
            (Step::Index(index), other) => {
                return Err(format!("expected array at index {index} but found {}", go_type(other)));
            }
        };
    }
    Ok(at)
}

fn go_type(value: &Json) -> &'static str {
    match value {
        Json::Null => "<nil>",
        Json::Bool(_) => "bool",
        Json::Number(number) if number.is_i64() => "int64",
        Json::Number(_) => "float64",
        Json::String(_) => "string",
        Json::Array(_) => "[]interface {}",
        Json::Object(_) => "map[string]interface {}",
    }
}

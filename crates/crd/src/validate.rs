//! Validates a value against an OpenAPI schema, with upstream's error messages.
//!
//! The messages name types and limits. They show a value only where upstream does, which is never for a wrong type.

use coffer_types::Value;
use coffer_types::validation::field::{FieldError, FieldErrors, Path, Shown, go_quote};

use super::formats;
use super::schema::{Additional, Rules, Schema};

/// Returns every violation of `schema` in `object`, except in parts that are unchanged from `old`.
///
/// This is upstream's validation ratcheting: a value that was stored before a rule existed does not block other
/// changes.
pub fn validate(object: &Value, old: Option<&Value>, schema: &Schema) -> FieldErrors {
    let mut errors = FieldErrors::new();
    check(object, old, schema, "", true, &mut errors);
    errors
}

/// Returns every violation of `schema` in an update of the status subresource, except in parts that are unchanged from
/// `old`. `schema` is that of `status`, and each error's field starts with `status`.
pub fn validate_status(status: &Value, old: Option<&Value>, schema: &Schema) -> FieldErrors {
    let mut errors = FieldErrors::new();
    check(status, old, schema, "", false, &mut errors);
    for error in &mut errors {
        error.field = match error.field.as_str() {
            NO_FIELD => "status".to_owned(),
            field => format!("status.{field}"),
        };
    }
    errors
}

/// How upstream prints an empty field path.
const NO_FIELD: &str = "<nil>";

/// Returns the path of the member `name` of the object at `path`, as it appears in messages.
fn child_path(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { [path, ".", name].concat() }
}

fn field(path: &str) -> Path {
    Path::new(if path.is_empty() { NO_FIELD } else { path })
}

fn invalid(path: &str, shown: impl Into<Shown>, rule: &str) -> FieldError {
    FieldError::invalid(&field(path), shown, format!("{path} in body {rule}"))
}

/// Validates `value`, and drops its errors if it equals `old`. Returns the count of [`check_keywords`].
fn check(
    value: &Value,
    old: Option<&Value>,
    schema: &Schema,
    path: &str,
    is_root: bool,
    errors: &mut FieldErrors,
) -> usize {
    let before = errors.len();
    let checks = check_keywords(value, old, schema, path, is_root, errors);
    if before < errors.len() && old == Some(value) {
        errors.truncate(before);
    }
    checks
}

/// Validates `value` against every keyword of `schema`. Errors in children that are unchanged from `old` are dropped,
/// but not those of `value` itself.
///
/// Returns upstream's count of the checks that have applied to the value and its children. It decides which
/// alternative of a failed `anyOf` or `oneOf` is reported.
fn check_keywords(
    value: &Value,
    old: Option<&Value>,
    schema: &Schema,
    path: &str,
    is_root: bool,
    errors: &mut FieldErrors,
) -> usize {
    /// The count of a value to which no keyword applies.
    const BASE_CHECKS: usize = 4;

    let types: &[&str] = match (schema.int_or_string, schema.kind.as_str()) {
        (true, _) => &["integer", "string"],
        (false, "") => &[],
        (false, kind) => &[kind],
    };
    let before = errors.len();
    check_type(value, types, schema.nullable, path, errors);
    let has_type = usize::from(before == errors.len());
    if value.is_null() {
        return has_type;
    }

    let mut checks = BASE_CHECKS + if types.is_empty() { 0 } else { 1 + has_type };
    if let Some(rules) = &schema.rules {
        checks += check_composed(value, old, rules, path, errors);
        check_range(value, &schema.kind, &rules.format, path, errors);
        check_scalar(value, rules, path, errors);
    }
    checks += match value {
        Value::Array(items) => 2 + check_list(items, old, schema, path, errors),
        Value::Object(_) => 1 + check_object(value, old, schema, path, is_root, errors),
        Value::Int(_) | Value::Float(_) => 2,
        Value::String(_) | Value::Bytes(_) => 1,
        Value::Null | Value::Bool(_) => 0,
    };
    if let Some(values) = schema.rules.as_ref().and_then(|rules| rules.values.as_ref()) {
        check_enum(value, values, path, errors);
    }
    checks
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Int(_) => "integer",
        Value::Float(_) => "number",
        Value::String(_) | Value::Bytes(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

fn check_type(value: &Value, types: &[&str], nullable: bool, path: &str, errors: &mut FieldErrors) {
    /// Above this, a float no longer stands for one integer.
    const MAX_EXACT: f64 = ((1_u64 << 53) - 1) as f64;

    let found = type_of(value);
    let is_whole =
        matches!(value, Value::Float(number) if number.fract() == 0.0 && number.abs() <= MAX_EXACT);
    let fits = types.is_empty()
        || types.contains(&found)
        || (found == "integer" && types.contains(&"number"))
        || (is_whole && types.contains(&"integer"))
        || (found == "null" && nullable);
    if !fits {
        let detail = format!("{path} in body must be of type {}: {}", types.join(","), go_quote(found));
        errors.push(FieldError::type_invalid(&field(path), found, detail));
    }
}

/// Rejects a number that a client could not decode into the type that `format` names.
fn check_range(value: &Value, kind: &str, format: &str, path: &str, errors: &mut FieldErrors) {
    let number = match value {
        Value::Int(number) => *number as f64,
        Value::Float(number) => *number,
        _ => return,
    };
    let fits = match (kind, format) {
        ("integer", "int32") => (f64::from(i32::MIN)..=f64::from(i32::MAX)).contains(&number),
        ("number", "float") => (number as f32).is_finite(),
        _ => true,
    };
    if !fits {
        let detail = format!("Checked value must be of type {kind} with format {format} in {path}");
        errors.push(FieldError::invalid(&Path::new(NO_FIELD), "", detail));
    }
}

fn check_enum(value: &Value, values: &[Value], path: &str, errors: &mut FieldErrors) {
    if values.iter().any(|allowed| json_equal(allowed, value)) {
        return;
    }
    let values: Vec<_> = values
        .iter()
        .map(|allowed| match allowed {
            Value::String(text) => text.clone(),
            other => coffer_types::validation::field::go_json(other),
        })
        .collect();
    errors.push(FieldError::not_supported(&field(path), value, &values));
}

/// Whether two values are equal as JSON, in which `1` equals `1.0`.
fn json_equal(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Int(whole), Value::Float(number)) | (Value::Float(number), Value::Int(whole)) => {
            *whole as f64 == *number
        }
        _ => one == other,
    }
}

fn check_scalar(value: &Value, rules: &Rules, path: &str, errors: &mut FieldErrors) {
    match value {
        Value::String(text) => check_text(value, text, rules, path, errors),
        Value::Int(number) => check_number(value, *number as f64, rules, path, errors),
        Value::Float(number) => check_number(value, *number, rules, path, errors),
        _ => {}
    }
}

fn check_text(value: &Value, text: &str, rules: &Rules, path: &str, errors: &mut FieldErrors) {
    let length = i64::try_from(text.chars().count()).unwrap_or(i64::MAX);
    // Of the length limits and the pattern, only the first violation is reported.
    if let Some(limit) = rules.max_length.filter(|limit| *limit < length) {
        errors.push(FieldError::too_long(&field(path), usize::try_from(limit).unwrap_or(0)));
    } else if let Some(limit) = rules.min_length.filter(|limit| length < *limit) {
        errors.push(invalid(path, value, &format!("should be at least {limit} chars long")));
    } else if let Some(pattern) = &rules.pattern {
        match pattern.regex() {
            Ok(regex) if regex.is_match(text) => {}
            Ok(_) => errors.push(invalid(path, value, &format!("should match '{}'", pattern.text()))),
            Err(error) => {
                let rule = format!("should match '{}', but pattern is invalid: '{error}'", pattern.text());
                errors.push(invalid(path, value, &rule));
            }
        }
    }

    if !formats::holds(&rules.format, text) {
        let detail = format!("{path} in body must be of type {}: {}", rules.format, go_quote(text));
        errors.push(FieldError::type_invalid(&field(path), value, detail));
    }
}

fn check_number(value: &Value, number: f64, rules: &Rules, path: &str, errors: &mut FieldErrors) {
    if let Some(factor) = rules.multiple_of.filter(|factor| 0.0 < *factor && (number / factor).fract() != 0.0)
    {
        errors.push(invalid(path, value, &format!("should be a multiple of {factor}")));
    }

    if let Some(limit) = rules.maximum {
        match rules.exclusive_maximum {
            false if limit < number => {
                errors.push(invalid(path, value, &format!("should be less than or equal to {limit}")));
            }
            true if limit <= number => {
                errors.push(invalid(path, value, &format!("should be less than {limit}")))
            }
            _ => {}
        }
    }

    if let Some(limit) = rules.minimum {
        match rules.exclusive_minimum {
            false if number < limit => {
                errors.push(invalid(path, value, &format!("should be greater than or equal to {limit}")));
            }
            true if number <= limit => {
                errors.push(invalid(path, value, &format!("should be greater than {limit}")))
            }
            _ => {}
        }
    }
}

/// Finds the item of the `old` list that corresponds to `item`. Only the items of a `map` list can be matched, by their
/// keys.
fn old_item<'v>(item: &Value, old: Option<&'v Value>, schema: &Schema) -> Option<&'v Value> {
    if schema.list_type.as_deref() != Some("map") {
        return None;
    }
    let has_same_keys =
        |candidate: &&Value| schema.list_map_keys.iter().all(|key| candidate.get(key) == item.get(key));
    old.and_then(Value::as_array)?.iter().find(has_same_keys)
}

fn check_list(
    items: &[Value],
    old: Option<&Value>,
    schema: &Schema,
    path: &str,
    errors: &mut FieldErrors,
) -> usize {
    let mut checks = 0;
    if let Some(item_schema) = schema.items.as_deref() {
        for (index, item) in items.iter().enumerate() {
            let old = old_item(item, old, schema);
            checks += check(item, old, item_schema, &format!("{path}[{index}]"), false, errors);
        }
    }

    let Some(rules) = &schema.rules else { return checks };
    let count = i64::try_from(items.len()).unwrap_or(i64::MAX);
    if let Some(limit) = rules.max_items.filter(|limit| *limit < count) {
        errors.push(FieldError::too_many(&field(path), items.len(), usize::try_from(limit).unwrap_or(0)));
    }
    if let Some(limit) = rules.min_items.filter(|limit| count < *limit) {
        errors.push(invalid(path, count, &format!("should have at least {limit} items")));
    }
    checks
}

/// Validates the number of an object's members, its required members, and then each member against its own schema.
fn check_object(
    value: &Value,
    old: Option<&Value>,
    schema: &Schema,
    path: &str,
    is_root: bool,
    errors: &mut FieldErrors,
) -> usize {
    let Some(members) = value.as_object() else { return 0 };
    // `old` looks up a member's value before an update, because an unchanged value is exempt from errors. The root's
    // `kind` and `apiVersion` come from the request, so they are never exempt.
    let old = |name: &str| {
        old.filter(|_| !(path.is_empty() && matches!(name, "kind" | "apiVersion")))
            .and_then(|old| old.get(name))
    };

    if let Some(rules) = &schema.rules {
        let count = i64::try_from(members.len()).unwrap_or(i64::MAX);
        if let Some(limit) = rules.min_properties.filter(|limit| count < *limit) {
            errors.push(invalid(path, count, &format!("should have at least {limit} properties")));
        }
        if let Some(limit) = rules.max_properties.filter(|limit| *limit < count) {
            errors.push(FieldError::too_many(
                &field(path),
                members.len(),
                usize::try_from(limit).unwrap_or(0),
            ));
        }
    }
    for name in schema.required.iter().filter(|name| !members.contains_key(*name)) {
        errors.push(FieldError::required(&field(&child_path(path, name)), ""));
    }

    let mut checks = 0;
    for (name, member) in members {
        let here = child_path(path, name);
        match (schema.property(name), &schema.additional) {
            (Some(_), _) if is_root && name == "metadata" => {
                // The root's metadata is validated by the rules for all objects. A schema may restrict only its names.
                check_names(member, old(name), schema, &here, errors);
            }
            (Some(property), _) => checks += check(member, old(name), property, &here, false, errors),
            (None, Additional::Schema(additional)) => {
                checks += check(member, old(name), additional, &here, false, errors);
            }
            (None, Additional::Flag(false)) => {
                let shown = if path.is_empty() { "." } else { path };
                let detail = format!("{shown}.{name} in body is a forbidden property");
                errors.push(FieldError::invalid(&field(path), "", detail));
            }
            (None, Additional::Flag(true) | Additional::Absent) => {}
        }
    }
    checks
}

/// Validates the root's `metadata.name` and `metadata.generateName` against the root's `schema`.
fn check_names(metadata: &Value, old: Option<&Value>, schema: &Schema, path: &str, errors: &mut FieldErrors) {
    let Some(schema) = schema.property("metadata") else { return };
    for name in ["name", "generateName"] {
        if let (Some(value), Some(schema)) = (metadata.get(name), schema.property(name)) {
            let old = old.and_then(|old| old.get(name));
            check(value, old, schema, &child_path(path, name), false, errors);
        }
    }
}

/// The result of validating a value against one alternative of `anyOf`, `oneOf`, `allOf` or `not`.
#[derive(Default)]
struct Attempt {
    errors: FieldErrors,
    /// The count of [`check_keywords`].
    checks: usize,
}

impl Attempt {
    fn is_valid(&self) -> bool {
        self.errors.is_empty()
    }

    /// Adds the errors to `errors`, and returns the count of checks.
    fn report(self, errors: &mut FieldErrors) -> usize {
        errors.extend(self.errors);
        self.checks
    }
}

/// Validates `value` against the keywords `anyOf`, `oneOf`, `allOf` and `not`. Returns the count of
/// [`check_keywords`].
fn check_composed(
    value: &Value,
    old: Option<&Value>,
    rules: &Rules,
    path: &str,
    errors: &mut FieldErrors,
) -> usize {
    // In an update, a value that equals `old` is normally exempt from errors. Here only its children are, or else every
    // alternative would match.
    let attempt = |schema: &Schema| {
        let mut errors = FieldErrors::new();
        let checks = check_keywords(value, old, schema, path, false, &mut errors);
        Attempt { errors, checks }
    };
    // Upstream reports these errors without their field, as `<nil>`.
    let composed = |rule: String| FieldError::invalid(&Path::new(NO_FIELD), "", format!("\"{path}\" {rule}"));
    let mut checks = 0;

    if !rules.any_of.is_empty() {
        let closest = closest(rules.any_of.iter().map(attempt).collect());
        if !closest.is_valid() {
            errors.push(composed("must validate at least one schema (anyOf)".to_owned()));
        }
        checks += closest.report(errors);
    }

    if !rules.one_of.is_empty() {
        let attempts: Vec<_> = rules.one_of.iter().map(attempt).collect();
        match attempts.iter().filter(|attempt| attempt.is_valid()).count() {
            1 => checks += closest(attempts).checks,
            0 => {
                errors.push(composed(
                    "must validate one and only one schema (oneOf). Found none valid".to_owned(),
                ));
                checks += closest(attempts).report(errors);
            }
            several => errors.push(composed(format!(
                "must validate one and only one schema (oneOf). Found {several} valid alternatives"
            ))),
        }
    }

    if !rules.all_of.is_empty() {
        let attempts: Vec<_> = rules.all_of.iter().map(attempt).collect();
        let failed = attempts.iter().filter(|attempt| !attempt.is_valid()).count();
        let all_failed = failed == attempts.len();
        checks += attempts.into_iter().map(|attempt| attempt.report(errors)).sum::<usize>();
        if 0 < failed {
            let more = if all_failed { ". None validated" } else { "" };
            errors.push(composed(format!("must validate all the schemas (allOf){more}")));
        }
    }

    if rules.not.as_deref().is_some_and(|not| attempt(not).is_valid()) {
        errors.push(composed("must not validate the schema (not)".to_owned()));
    }
    checks
}

/// Returns the first valid alternative, or else the first to which the most checks have applied.
fn closest(attempts: Vec<Attempt>) -> Attempt {
    let rank = |attempt: &Attempt| (!attempt.is_valid()).then_some(std::cmp::Reverse(attempt.checks));
    attempts.into_iter().min_by_key(rank).unwrap_or_default()
}

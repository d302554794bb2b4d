//! The validation rules that several schemas share, with ESO's messages.

use serde_json::{Value as Json, json};

/// Requires exactly one of `fields`.
pub(crate) fn exactly_one(fields: &[&str]) -> Json {
    count_rule(fields, "== 1", &format!("exactly one of the fields in [{}] must be set", fields.join(" ")))
}

/// A rule on how many of `fields` are set.
pub(crate) fn count_rule(fields: &[&str], condition: &str, message: &str) -> Json {
    let tests: Vec<_> = fields.iter().map(|field| format!("has(self.{field})")).collect();
    json!({"message": message, "rule": format!("[{}].filter(x,x==true).size() {condition}", tests.join(","))})
}

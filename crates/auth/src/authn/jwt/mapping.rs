//! Maps verified claims to a user and applies the validation rules.

use std::collections::BTreeMap;

use coffer_config::authentication::{Claims, Mapping, Rule};
use coffer_config::expression::Expression;
use coffer_lang::cel::declared::escape;
use coffer_lang::cel::value::Value as CelValue;
use coffer_types::go::quote::go_quote;
use coffer_types::{Map, Value};
use serde_json::{Value as Json, json};

use super::verify::one_or_many;
use crate::authn::CREDENTIAL_ID;
use crate::outbound::{boolean, string};
use crate::ports::UserInfo;

const NOT_STRINGS: &str = "expression must return a string or a list of strings";

/// Builds the user from the verified `claims`, then checks the required claims and the validation rules.
pub(super) fn user(config: &Claims, claims: &Json) -> Result<UserInfo, String> {
    let user = UserInfo {
        name: username(&config.username, claims)?,
        groups: config.groups.as_ref().map_or(Ok(Vec::new()), |mapping| groups(mapping, claims))?,
        uid: config.uid.as_ref().map_or(Ok(String::new()), |mapping| uid(mapping, claims))?,
        extra: extra(&config.extra, claims)?,
    };

    for (name, wanted) in &config.required {
        claims.get(name).ok_or_else(|| format!("oidc: required claim {name} not present in ID token"))?;
        let found = claim(claims, name).map_err(|error| format!("oidc: parse claim {name}: {error}"))?;
        if found != wanted {
            return Err(format!(
                "oidc: required claim {name} value does not match. Got = {found}, want = {wanted}"
            ));
        }
    }

    check_rules(&config.claim_rules, claims)
        .map_err(|error| failed("claim validation expression", &error))?;
    let user_variable =
        json!({"username": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra});
    check_rules(&config.user_rules, &user_variable)
        .map_err(|error| failed("user info validation rule", &error))?;
    Ok(user)
}

fn username(mapping: &Mapping, claims: &Json) -> Result<String, String> {
    let (name, prefix) = match mapping {
        Mapping::Claim { name, prefix } => (name, prefix),
        Mapping::Expression(expression) => {
            let name = Some(one_string(expression, claims, "username")?).filter(|name| !name.is_empty());
            return Ok(name.ok_or("oidc: empty username via CEL expression is not allowed")?);
        }
    };

    let invalid = |error: &str| format!("oidc: parse username claims {}: {error}", go_quote(name));
    let value = claim(claims, name).map_err(invalid)?;
    if value.is_empty() {
        return Err(invalid("claim is empty"));
    }

    let is_unverified = |verified: &Json| boolean(verified) != Some(true);
    if name == "email" && claims.get("email_verified").is_some_and(is_unverified) {
        return Err("oidc: email not verified".to_owned());
    }
    Ok(format!("{prefix}{value}"))
}

fn groups(mapping: &Mapping, claims: &Json) -> Result<Vec<String>, String> {
    match mapping {
        Mapping::Claim { name, prefix } => match one_or_many(&claims[name]) {
            Some(groups) => Ok(groups.iter().map(|group| format!("{prefix}{group}")).collect()),
            None => {
                Err(format!("oidc: parse groups claim {}: not a string or a list of strings", go_quote(name)))
            }
        },
        Mapping::Expression(expression) => evaluate(expression, claims, string_list)
            .and_then(|groups| groups.ok_or_else(|| NOT_STRINGS.to_owned()))
            .map_err(|error| failed("group claim expression", &error)),
    }
}

fn uid(mapping: &Mapping, claims: &Json) -> Result<String, String> {
    match mapping {
        Mapping::Claim { name, .. } => claim(claims, name)
            .map(str::to_owned)
            .map_err(|error| format!("oidc: parse uid claim {}: {error}", go_quote(name))),
        Mapping::Expression(expression) => one_string(expression, claims, "uid"),
    }
}

fn extra(mappings: &[(String, Expression)], claims: &Json) -> Result<BTreeMap<String, Vec<String>>, String> {
    let mut extra = BTreeMap::new();
    if let Some(id) = claims["jti"].as_str().filter(|id| !id.is_empty()) {
        extra.insert(CREDENTIAL_ID.to_owned(), vec![format!("JTI={id}")]);
    }
    for (key, expression) in mappings {
        let values = evaluate(expression, claims, string_list)?.ok_or_else(|| {
            failed("extra claim expression", &format!("{}: {NOT_STRINGS}", expression.source()))
        })?;
        if !values.is_empty() {
            extra.insert(key.clone(), values);
        }
    }
    Ok(extra)
}

fn check_rules(rules: &[Rule], variable: &Json) -> Result<(), String> {
    for Rule { expression, message } in rules {
        if !evaluate(expression, variable, |result| matches!(result, CelValue::Bool(true)))? {
            return Err(format!("validation expression '{}' failed: {message}", expression.source()));
        }
    }
    Ok(())
}

fn claim<'c>(claims: &'c Json, name: &str) -> Result<&'c str, &'static str> {
    string(claims.get(name).ok_or("claim not present")?).ok_or("claim is not a string")
}

fn one_string(expression: &Expression, claims: &Json, attribute: &str) -> Result<String, String> {
    let what = format!("{attribute} claim expression");
    evaluate(expression, claims, text)
        .and_then(|value| value.ok_or_else(|| format!("{what} must return a string")))
        .map_err(|error| failed(&what, &error))
}

fn failed(what: &str, error: &str) -> String {
    format!("oidc: error evaluating {what}: {error}")
}

fn text(value: &CelValue<'_>) -> Option<String> {
    value.as_text().ok().map(|text| String::from(&**text))
}

/// Reads a CEL result that is a string or a list of strings. `null` and empty strings contribute nothing.
fn string_list(value: &CelValue<'_>) -> Option<Vec<String>> {
    let mut strings = match value {
        CelValue::Null => Vec::new(),
        CelValue::List(items) => items.iter().map(|item| text(&item.ok()?)).collect::<Option<_>>()?,
        other => vec![text(other)?],
    };
    strings.retain(|string| !string.is_empty());
    Some(strings)
}

fn evaluate<T>(expression: &Expression, variable: &Json, read: fn(&CelValue<'_>) -> T) -> Result<T, String> {
    expression.evaluate(&cel_input(variable, expression.source())).map(|result| read(&result))
}

/// Converts JSON to the input of the CEL expression `source`. As upstream, numbers become doubles, and the
/// expression may spell a key such as `a.b` as `a__dot__b`.
fn cel_input(value: &Json, source: &str) -> Value {
    match value {
        Json::Null => Value::Null,
        Json::Bool(value) => Value::Bool(*value),
        Json::Number(number) => number.as_f64().map_or(Value::Null, Value::Float),
        Json::String(text) => text.as_str().into(),
        Json::Array(items) => Value::Array(items.iter().map(|item| cel_input(item, source)).collect()),
        Json::Object(fields) => {
            let mut map: Map =
                fields.iter().map(|(key, value)| (key.clone(), cel_input(value, source))).collect();
            for (key, value) in fields {
                if let Some(alias) = escape(key).filter(|alias| alias != key && source.contains(alias)) {
                    // Removing the alias from `source` keeps nested copies from multiplying.
                    let copy = cel_input(value, &source.replacen(&alias, "", 1));
                    map.insert(alias, copy);
                }
            }
            Value::Object(map)
        }
    }
}

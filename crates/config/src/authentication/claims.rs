//! Validates and compiles the claim mappings and rules of one issuer.

use std::collections::BTreeSet;

use coffer_types::Value;
use coffer_types::names::is_dns1123_subdomain;
use coffer_types::validation::field::{FieldError, FieldErrors, Path};

use super::{Claims, Mapping, Rule, member};
use crate::expression::{Expression, Purpose};

const BOTH: &str = "claim and expression can't both be set";
const NEITHER: &str = "claim or expression is required";
const NOT_WITH_EXPRESSION: &str = "may not be specified when expression is set";
const PREFIX_REQUIRED: &str =
    "prefix is required when claim is set. It can be set to an empty string to disable prefixing";
const UNVERIFIED_EMAIL: &str = "claims.email_verified must be used in claimMappings.username.expression or \
    claimMappings.extra[*].valueExpression or claimValidationRules[*].expression when claims.email is used in \
    claimMappings.username.expression";

pub(super) fn read(entry: &Value, path: &Path, errors: &mut FieldErrors) -> Option<Claims> {
    let (required, claim_rules) = claim_rules(entry, path, errors);
    let mappings = member(entry, "claimMappings");
    let at = path.child("claimMappings");
    let [username, groups, uid] =
        ["username", "groups", "uid"].map(|key| mapping(mappings, key, &at, errors));
    let extra = extra(mappings, &at, errors);

    // An email address may be the user name only if some expression checks that it is verified.
    if let Some(Mapping::Expression(username)) = &username
        && username.selects_claim("email")
    {
        let others =
            extra.iter().map(|(_, value)| value).chain(claim_rules.iter().map(|rule| &rule.expression));
        if !others.chain([username]).any(|expression| expression.selects_claim("email_verified")) {
            let field = at.child("username").child("expression");
            errors.push(FieldError::invalid(&field, username.source(), UNVERIFIED_EMAIL));
        }
    }

    let mut seen = BTreeSet::new();
    let user_rules = items(entry, "userValidationRules", path)
        .filter_map(|(item, path)| rule(item, &path, Purpose::UserRule, &mut seen, errors))
        .collect();
    Some(Claims { username: username?, groups, uid, extra, required, claim_rules, user_rules })
}

fn items<'v>(parent: &'v Value, key: &str, path: &Path) -> impl Iterator<Item = (&'v Value, Path)> + use<'v> {
    let path = path.child(key);
    parent.items_at(&[key]).iter().enumerate().map(move |(index, item)| (item, path.index(index)))
}

/// Reads `claimValidationRules`. Returns the required claims with their values, and the rules that are expressions.
fn claim_rules(entry: &Value, path: &Path, errors: &mut FieldErrors) -> (Vec<(String, String)>, Vec<Rule>) {
    let mut required = Vec::new();
    let mut rules = Vec::new();
    let mut seen_claims = BTreeSet::new();
    let mut seen_expressions = BTreeSet::new();

    for (item, path) in items(entry, "claimValidationRules", path) {
        let forbid = |key: &str, detail: &str| {
            let value = item.str_at(&[key]);
            (!value.is_empty()).then(|| FieldError::invalid(&path.child(key), value, detail))
        };
        match (item.str_at(&["claim"]), item.str_at(&["expression"])) {
            ("", "") => errors.push(FieldError::required(&path, NEITHER)),
            (claim, "") => {
                errors.extend(forbid("message", "may not be specified when claim is set"));
                if !seen_claims.insert(claim) {
                    errors.push(FieldError::duplicate(&path.child("claim"), claim));
                }
                required.push((claim.to_owned(), item.str_at(&["requiredValue"]).to_owned()));
            }
            ("", _) => {
                errors.extend(forbid("requiredValue", NOT_WITH_EXPRESSION));
                rules.extend(rule(item, &path, Purpose::ClaimRule, &mut seen_expressions, errors));
            }
            (claim, _) => errors.push(FieldError::invalid(&path, claim, BOTH)),
        }
    }
    (required, rules)
}

fn rule<'v>(
    item: &'v Value,
    path: &Path,
    purpose: Purpose,
    seen: &mut BTreeSet<&'v str>,
    errors: &mut FieldErrors,
) -> Option<Rule> {
    let source = item.str_at(&["expression"]);
    let path = path.child("expression");
    if source.is_empty() {
        errors.push(FieldError::required(&path, ""));
        return None;
    }
    if !seen.insert(source) {
        errors.push(FieldError::duplicate(&path, source));
        return None;
    }
    let expression = Expression::compile(source, purpose, &path, errors)?;
    Some(Rule { expression, message: item.str_at(&["message"]).to_owned() })
}

/// Reads the claim mapping `key`. Only `username` is required, and only `uid` takes no prefix.
fn mapping(mappings: &Value, key: &str, parent: &Path, errors: &mut FieldErrors) -> Option<Mapping> {
    let value = member(mappings, key);
    let path = parent.child(key);
    let prefix = member(value, "prefix").as_str();

    let error = match (value.str_at(&["claim"]), value.str_at(&["expression"])) {
        ("", "") if key == "username" => FieldError::required(&path, NEITHER),
        ("", "") => return None,
        ("", source) => {
            if let Some(prefix) = prefix {
                errors.push(FieldError::invalid(&path.child("prefix"), prefix, NOT_WITH_EXPRESSION));
            }
            let compiled =
                Expression::compile(source, Purpose::ClaimMapping, &path.child("expression"), errors);
            return compiled.filter(|_| prefix.is_none()).map(Mapping::Expression);
        }
        (_, "") if prefix.is_none() && key != "uid" => {
            FieldError::required(&path.child("prefix"), PREFIX_REQUIRED)
        }
        (name, "") => {
            return Some(Mapping::Claim {
                name: name.to_owned(),
                prefix: prefix.unwrap_or_default().to_owned(),
            });
        }
        _ => FieldError::invalid(&path, "", BOTH),
    };
    errors.push(error);
    None
}

fn extra(mappings: &Value, path: &Path, errors: &mut FieldErrors) -> Vec<(String, Expression)> {
    let mut extra = Vec::new();
    let mut seen = BTreeSet::new();
    for (item, path) in items(mappings, "extra", path) {
        let key = item.str_at(&["key"]);
        let source = item.str_at(&["valueExpression"]);
        let field = path.child("valueExpression");
        check_extra_key(key, &path.child("key"), errors);
        if !seen.insert(key) {
            errors.push(FieldError::duplicate(&path.child("key"), key));
        } else if source.is_empty() {
            errors.push(FieldError::required(&field, ""));
        } else if let Some(expression) = Expression::compile(source, Purpose::ClaimMapping, &field, errors) {
            extra.push((key.to_owned(), expression));
        }
    }
    extra
}

fn check_extra_key(key: &str, path: &Path, errors: &mut FieldErrors) {
    if key.is_empty() {
        return errors.push(FieldError::required(path, ""));
    }

    let mut invalid = |value: &str, detail: &str| errors.push(FieldError::invalid(path, value, detail));
    let (domain, rest) = key.split_once('/').unwrap_or_default();
    if domain.is_empty() || rest.is_empty() {
        invalid(key, "must be a domain-prefixed path (such as \"acme.io/foo\")");
    } else {
        is_dns1123_subdomain(domain).iter().for_each(|detail| invalid(domain, detail));
        if !rest.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-._~%!$&'()*+,;=:".contains(&byte)) {
            invalid(rest, r"Invalid path (regex used for validation is '[A-Za-z0-9/\-._~%!$&'()*+,;=:]+')");
        }
    }

    if key != key.to_lowercase() {
        invalid(key, "must be lowercase");
    }
    if [".kubernetes.io", ".k8s.io"].iter().any(|reserved| format!(".{domain}").ends_with(reserved)) {
        invalid(key, "k8s.io, kubernetes.io and their subdomains are reserved for Kubernetes use");
    }
}

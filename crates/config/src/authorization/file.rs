//! Decodes and validates an `AuthorizationConfiguration`, with upstream's errors in upstream's order.

use std::collections::BTreeSet;
use std::time::Duration;

use coffer_types::Value;
use coffer_types::go::duration;
use coffer_types::go::quote::aggregate;
use coffer_types::names::is_dns1123_subdomain;
use coffer_types::validation::field::{FieldError, FieldErrors, Path, Shown, go_json};

use super::{AUTHORIZED_TTL, AuthorizationConfiguration, Authorizer, MAX_TIMEOUT, UNAUTHORIZED_TTL, Webhook};
use crate::document::{self, Fields, Rejected, Schema, Shape, Stat};
use crate::expression::{Expression, Purpose};

/// The API versions of the authentication and authorization files. All have the same fields.
pub(crate) const API_VERSIONS: &[&str] =
    &["apiserver.config.k8s.io/v1", "apiserver.config.k8s.io/v1beta1", "apiserver.config.k8s.io/v1alpha1"];
const TYPES: [&str; 6] = ["ABAC", "AlwaysAllow", "AlwaysDeny", "Node", "RBAC", "Webhook"];
const MAX_CONDITIONS: usize = 64;

const SCHEMA: Schema = Schema {
    kind: "AuthorizationConfiguration",
    api_versions: API_VERSIONS,
    fields: &[("authorizers", Shape::List(&Shape::Struct("AuthorizerConfiguration", AUTHORIZER)))],
};
const AUTHORIZER: Fields = &[
    ("type", Shape::String),
    ("name", Shape::String),
    ("webhook", Shape::Struct("WebhookConfiguration", WEBHOOK)),
];
const WEBHOOK: Fields = &[
    ("authorizedTTL", Shape::Duration),
    ("cacheAuthorizedRequests", Shape::Bool),
    ("unauthorizedTTL", Shape::Duration),
    ("cacheUnauthorizedRequests", Shape::Bool),
    ("timeout", Shape::Duration),
    ("subjectAccessReviewVersion", Shape::String),
    ("matchConditionSubjectAccessReviewVersion", Shape::String),
    ("failurePolicy", Shape::String),
    (
        "connectionInfo",
        Shape::Struct("WebhookConnectionInfo", &[("type", Shape::String), ("kubeConfigFile", Shape::String)]),
    ),
    (
        "matchConditions",
        Shape::List(&Shape::Struct("WebhookMatchCondition", &[("expression", Shape::String)])),
    ),
];

/// Parses JSON or YAML and compiles its expressions. `stat` checks the paths of kubeconfig files.
pub fn parse(bytes: &[u8], stat: Stat<'_>) -> Result<AuthorizationConfiguration, Rejected> {
    let tree = if bytes.is_empty() { Value::Null } else { SCHEMA.decode(bytes)? };
    let entries = tree.items_at(&["authorizers"]);
    let path = Path::new("authorizers");

    let mut reader = ChainReader { stat, errors: Vec::new(), types: BTreeSet::new(), names: BTreeSet::new() };
    if entries.is_empty() {
        reader.errors.push(FieldError::required(&path, "at least one authorization mode must be defined"));
    }
    let authorizers: Vec<_> = entries
        .iter()
        .enumerate()
        .filter_map(|(index, entry)| reader.authorizer(entry, &path.index(index)))
        .collect();
    Rejected::unless_empty(reader.errors)?;

    let errors: Vec<_> = entries.iter().filter_map(unusable).map(|(_, message)| message).collect();
    if errors.is_empty() {
        Ok(AuthorizationConfiguration { authorizers })
    } else {
        Err(Rejected::Other(aggregate(&errors)))
    }
}

/// Checks one authorizer against the rules that an API server adds to those of the file format. Returns the
/// offending field and the error message.
pub(crate) fn unusable(entry: &Value) -> Option<(&'static str, String)> {
    let name = entry.str_at(&["name"]);
    let type_name = entry.str_at(&["type"]);
    if let Some(expected) = Authorizer::built_in(type_name).map(|built_in| built_in.name()) {
        let message = format!("expected name {expected} for authorizer {type_name} instead of {name}");
        return (name != expected).then_some(("name", message));
    }
    let message = format!(
        "authorizer {name}: an API server cannot use InClusterConfig; set the type to KubeConfigFile"
    );
    (entry.str_at(&["webhook", "connectionInfo", "type"]) == "InClusterConfig")
        .then_some(("webhook.connectionInfo.type", message))
}

/// Reads the entries of `authorizers`. It collects their errors, and the types and names that are already taken.
struct ChainReader<'a> {
    stat: Stat<'a>,
    errors: FieldErrors,
    types: BTreeSet<String>,
    names: BTreeSet<String>,
}

impl ChainReader<'_> {
    fn authorizer(&mut self, entry: &Value, path: &Path) -> Option<Authorizer> {
        let type_name = self.one_of(entry, path, "type", &TYPES)?;
        let built_in = Authorizer::built_in(type_name);
        if built_in.is_some() && !self.types.insert(type_name.to_owned()) {
            self.errors.push(FieldError::duplicate(&path.child("type"), type_name));
            return None;
        }

        let name = entry.str_at(&["name"]);
        self.name(name, &path.child("name"));

        let field = path.child("webhook");
        let error = match (built_in, entry.present("webhook")) {
            (Some(built_in), None) => return Some(built_in),
            // Upstream leaves `webhook` out of the paths of its fields.
            (None, Some(webhook)) => return Some(Authorizer::Webhook(self.webhook(name, webhook, path))),
            (None, None) => FieldError::required(&field, "required when type=Webhook"),
            (Some(_), Some(_)) => {
                FieldError::invalid(&field, "non-null", "may only be specified when type=Webhook")
            }
        };
        self.errors.push(error);
        None
    }

    fn name(&mut self, name: &str, path: &Path) {
        let violations = is_dns1123_subdomain(name).join(", ");
        if name.is_empty() {
            self.errors.push(FieldError::required(path, ""));
        } else if !self.names.insert(name.to_owned()) {
            self.errors.push(FieldError::duplicate(path, name));
        } else if !violations.is_empty() {
            self.errors.push(FieldError::invalid(
                path,
                name,
                format!("authorizer name is invalid: {violations}"),
            ));
        }
    }

    fn webhook(&mut self, name: &str, webhook: &Value, path: &Path) -> Webhook {
        const CONDITION_VERSION: &str = "matchConditionSubjectAccessReviewVersion";
        let timeout = self.timeout(webhook, &path.child("timeout"));
        let authorized_ttl = self.ttl(webhook, path, "authorizedTTL", "cacheAuthorizedRequests");
        let unauthorized_ttl = self.ttl(webhook, path, "unauthorizedTTL", "cacheUnauthorizedRequests");
        let version = self.one_of(webhook, path, "subjectAccessReviewVersion", &["v1", "v1beta1"]);

        let conditions = webhook.items_at(&["matchConditions"]);
        if !webhook.str_at(&[CONDITION_VERSION]).is_empty() {
            self.one_of(webhook, path, CONDITION_VERSION, &["v1"]);
        } else if !conditions.is_empty() {
            let detail = "required if match conditions are specified";
            self.errors.push(FieldError::required(&path.child(CONDITION_VERSION), detail));
        }

        let policy = self.one_of(webhook, path, "failurePolicy", &["NoOpinion", "Deny"]);
        self.errors.extend(connection_error(webhook, &path.child("connectionInfo"), self.stat));
        Webhook {
            name: name.to_owned(),
            kubeconfig: webhook.str_at(&["connectionInfo", "kubeConfigFile"]).into(),
            version: version.unwrap_or_default().to_owned(),
            timeout,
            authorized_ttl: authorized_ttl.unwrap_or(AUTHORIZED_TTL),
            unauthorized_ttl: unauthorized_ttl.unwrap_or(UNAUTHORIZED_TTL),
            deny_on_failure: policy == Some("Deny"),
            match_conditions: self.conditions(conditions, &path.child("matchConditions")),
        }
    }

    /// Returns the required field `key` if its value is supported, and records an error otherwise.
    fn one_of<'v>(
        &mut self,
        parent: &'v Value,
        path: &Path,
        key: &str,
        supported: &[&str],
    ) -> Option<&'v str> {
        self.errors.push(match parent.str_at(&[key]) {
            value if supported.contains(&value) => return Some(value),
            "" => FieldError::required(&path.child(key), ""),
            value => FieldError::not_supported(&path.child(key), value, supported),
        });
        None
    }

    fn timeout(&mut self, webhook: &Value, path: &Path) -> Duration {
        let nanoseconds = document::duration(webhook, "timeout").unwrap_or(0);
        let timeout = Duration::from_nanos(nanoseconds.unsigned_abs());
        if nanoseconds == 0 {
            self.errors.push(FieldError::required(path, ""));
        } else if nanoseconds < 0 || MAX_TIMEOUT < timeout {
            self.errors.push(FieldError::invalid(
                path,
                &duration::format(nanoseconds),
                "must be > 0s and <= 30s",
            ));
        }
        timeout
    }

    /// Reads the cache lifetime `key`. Returns `None` if it is unset, and zero if the field `switch` disables the
    /// cache.
    fn ttl(&mut self, webhook: &Value, path: &Path, key: &str, switch: &str) -> Option<Duration> {
        let nanoseconds = document::duration(webhook, key).unwrap_or(0);
        if nanoseconds < 0 {
            self.errors.push(FieldError::invalid(
                &path.child(key),
                &duration::format(nanoseconds),
                "must be > 0s",
            ));
        }
        if webhook.get(switch).and_then(Value::as_bool) == Some(false) {
            return Some(Duration::ZERO);
        }
        (0 < nanoseconds).then(|| Duration::from_nanos(nanoseconds.unsigned_abs()))
    }

    fn conditions(&mut self, conditions: &[Value], path: &Path) -> Vec<Expression> {
        if MAX_CONDITIONS < conditions.len() {
            self.errors.push(FieldError::too_many(path, conditions.len(), MAX_CONDITIONS));
            return Vec::new();
        }

        let mut compiled = Vec::new();
        let mut seen = BTreeSet::new();
        for (index, condition) in conditions.iter().enumerate() {
            let source = condition.str_at(&["expression"]);
            let path = path.index(index).child("expression");
            if source.trim().is_empty() {
                self.errors.push(FieldError::required(&path, ""));
            } else if !seen.insert(source) {
                self.errors.push(FieldError::duplicate(&path, source));
            } else {
                compiled.extend(Expression::compile(
                    source,
                    Purpose::MatchCondition,
                    &path,
                    &mut self.errors,
                ));
            }
        }
        compiled
    }
}

fn connection_error(webhook: &Value, path: &Path, stat: Stat<'_>) -> Option<FieldError> {
    let file = webhook.at(&["connectionInfo", "kubeConfigFile"]).and_then(Value::as_str);
    let field = path.child("kubeConfigFile");
    Some(match (webhook.str_at(&["connectionInfo", "type"]), file) {
        ("", _) => FieldError::required(&path.child("type"), ""),
        ("InClusterConfig", file) => {
            FieldError::invalid(&field, file?, "can only be set when type=KubeConfigFile")
        }
        ("KubeConfigFile", None | Some("")) => FieldError::required(&field, ""),
        ("KubeConfigFile", Some(file)) if !file.starts_with('/') => {
            FieldError::invalid(&field, file, "must be an absolute path")
        }
        ("KubeConfigFile", Some(file)) => match stat(file) {
            Ok(true) => return None,
            Ok(false) => FieldError::invalid(&field, file, "must be a regular file"),
            Err(error) => FieldError::invalid(&field, file, format!("error loading file: {error}")),
        },
        (other, file) => {
            let other = go_json(&other.into());
            let file = go_json(&file.map_or(Value::Null, Value::from));
            let shown = Shown::verbatim(format!(r#"{{"Type":{other},"KubeConfigFile":{file}}}"#));
            FieldError::not_supported(&path.child("type"), shown, &["InClusterConfig", "KubeConfigFile"])
        }
    })
}

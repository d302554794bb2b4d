//! The environment of a container: what each variable is when the container starts.
//!
//! The order of resolution and the messages are the kubelet's. Values that come from Secrets stay [`SecretBytes`]
//! throughout, and appear in no error.

pub(crate) mod file;
pub(crate) mod limits;
pub(crate) mod resources;
pub(crate) mod services;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use coffer_types::SecretBytes;
use coffer_types::go::quote::go_quote;
use k8s_openapi::api::core::v1::{Container, EnvVarSource, FileKeySelector, Pod};

use crate::manager::table::Kind;
use limits::{Budget, BudgetExceeded};

type Data = BTreeMap<String, SecretBytes>;

/// A container's variables in the order of their declaration.
/// A repeated name keeps its first position and its last value.
#[derive(Default, Clone, PartialEq, Eq)]
pub struct Environment {
    variables: Vec<(String, SecretBytes)>,
    /// The index of each name in `variables`.
    indexes: BTreeMap<String, usize>,
}

impl Environment {
    /// Returns the names and values of all variables, in order.
    pub fn variables(&self) -> &[(String, SecretBytes)] {
        &self.variables
    }

    /// Returns the value of the variable `name`, if it is set.
    pub fn get(&self, name: &str) -> Option<&SecretBytes> {
        self.indexes.get(name).map(|index| &self.variables[*index].1)
    }

    /// Returns the names that a shell cannot use, because they are not C identifiers.
    pub(crate) fn odd_names(&self) -> Vec<&str> {
        let is_identifier = |name: &str| {
            let mut bytes = name.bytes();
            bytes.next().is_some_and(|first| first == b'_' || first.is_ascii_alphabetic())
                && bytes.all(|byte| byte == b'_' || byte.is_ascii_alphanumeric())
        };
        self.variables.iter().map(|(name, _)| name.as_str()).filter(|name| !is_identifier(name)).collect()
    }

    fn set(&mut self, name: &str, value: SecretBytes) {
        let index = *self.indexes.entry(name.to_owned()).or_insert(self.variables.len());
        match self.variables.get_mut(index) {
            Some((_, old)) => *old = value,
            None => self.variables.push((name.to_owned(), value)),
        }
    }
}

/// The objects and files that variables can refer to. The lookups return `Ok(None)` if the object does not exist.
pub trait Sources {
    /// The data of a Secret in the pod's namespace.
    fn secret(&self, name: &str) -> Result<Option<BTreeMap<String, SecretBytes>>, String>;
    /// The `data` of a ConfigMap in the pod's namespace.
    fn config_map(&self, name: &str) -> Result<Option<BTreeMap<String, SecretBytes>>, String>;
    /// The variables that describe Services. Declared variables take precedence.
    fn services(&self) -> BTreeMap<String, SecretBytes> {
        BTreeMap::new()
    }
    /// The value of a key in an env file; `None` if it is absent or empty.
    fn file_key(&self, _selector: &FileKeySelector) -> Result<Option<SecretBytes>, String> {
        Err("fileKeyRef needs a container runtime, which this node lacks".to_owned())
    }
}

/// Why a container's environment cannot be resolved. The string becomes the message of the waiting container.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct EnvError(pub String);

impl From<BudgetExceeded> for EnvError {
    fn from(error: BudgetExceeded) -> Self {
        Self(error.to_string())
    }
}

/// Reads each Secret and ConfigMap once, so that all variables come from the same version.
struct Reader<'a> {
    sources: &'a dyn Sources,
    cache: BTreeMap<(Kind, String), Option<Data>>,
}

impl Reader<'_> {
    /// Returns an object's data, or `None` if it is absent and optional. An absent required object is an error.
    fn data(&mut self, kind: Kind, name: &str, optional: Option<bool>) -> Result<Option<&Data>, EnvError> {
        let data = match self.cache.entry((kind, name.to_owned())) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let found = match kind {
                    Kind::Secret => self.sources.secret(name),
                    Kind::ConfigMap => self.sources.config_map(name),
                };
                new.insert(found.map_err(EnvError)?)
            }
        };

        if data.is_none() && optional != Some(true) {
            return Err(EnvError(format!("{} {name:?} not found", kind.name())));
        }
        Ok(data.as_ref())
    }
}

/// Resolves the environment of `container`: first `envFrom`, then `env`, then the Services whose names are still free.
pub fn resolve(pod: &Pod, container: &Container, sources: &dyn Sources) -> Result<Environment, EnvError> {
    let services = sources.services();
    let mut reader = Reader { sources, cache: BTreeMap::new() };
    let mut environment = Environment::default();
    // The budget limits the copied bytes, because references such as `$(A)$(A)` multiply them.
    let mut budget = Budget::default();

    for source in container.env_from.iter().flatten() {
        let prefix = source.prefix.as_deref().unwrap_or_default();
        let config_map = source.config_map_ref.iter().map(|map| (Kind::ConfigMap, &map.name, map.optional));
        let secret = source.secret_ref.iter().map(|secret| (Kind::Secret, &secret.name, secret.optional));
        for (kind, name, optional) in config_map.chain(secret) {
            for (key, value) in reader.data(kind, name, optional)?.into_iter().flatten() {
                budget.spend(prefix.len() + key.len() + value.len())?;
                environment.set(&format!("{prefix}{key}"), value.clone());
            }
        }
    }

    // A literal value can refer to earlier variables, and to those of Services, as `$(NAME)`.
    for variable in container.env.iter().flatten() {
        let literal = variable.value.as_deref().unwrap_or_default();
        if !literal.is_empty() {
            let value =
                budget.expand(literal, |name| environment.get(name).or_else(|| services.get(name)))?;
            environment.set(&variable.name, value);
        } else if let Some(from) = &variable.value_from {
            if let Some(value) = value_from(pod, container, from, &mut reader)? {
                budget.spend(value.len())?;
                environment.set(&variable.name, value);
            }
        } else {
            environment.set(&variable.name, SecretBytes::default());
        }
    }

    for (name, value) in services {
        if environment.get(&name).is_none() {
            environment.set(&name, value);
        }
    }
    Ok(environment)
}

/// Resolves a variable's `valueFrom`. It returns `None` if the source is optional and absent, which omits the variable.
fn value_from(
    pod: &Pod,
    container: &Container,
    from: &EnvVarSource,
    reader: &mut Reader<'_>,
) -> Result<Option<SecretBytes>, EnvError> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    if let Some(field) = &from.field_ref {
        return Ok(Some(SecretBytes::from(pod_field(pod, &field.field_path)?)));
    }

    // A key of a ConfigMap and one of a Secret are read alike.
    let map = from
        .config_map_key_ref
        .as_ref()
        .map(|selector| (Kind::ConfigMap, &selector.name, &selector.key, selector.optional));
    let secret = from
        .secret_key_ref
        .as_ref()
        .map(|selector| (Kind::Secret, &selector.name, &selector.key, selector.optional));
    if let Some((kind, name, key, optional)) = map.or(secret) {
        let value = reader.data(kind, name, optional)?.and_then(|data| data.get(key));
        if value.is_none() && optional != Some(true) {
            return Err(EnvError(format!("couldn't find key {key} in {kind:?} {namespace}/{name}")));
        }
        return Ok(value.cloned());
    }

    if let Some(selector) = &from.resource_field_ref {
        return resources::field(pod, &container.name, selector)
            .map(|value| Some(value.into()))
            .map_err(EnvError);
    }

    // The only source left is a key in a file of variables.
    let selector =
        from.file_key_ref.as_ref().ok_or_else(|| EnvError("valueFrom has no known source".to_owned()))?;
    match reader.sources.file_key(selector).map_err(EnvError)? {
        None if selector.optional != Some(true) => Err(EnvError(format!(
            "environment variable key {:?} not found in file {:?}",
            selector.key, selector.path
        ))),
        value => Ok(value),
    }
}

/// Returns the value of a downward API `fieldPath`. A field that is not set is empty.
fn pod_field(pod: &Pod, path: &str) -> Result<String, EnvError> {
    let value_of = |map: &Option<BTreeMap<String, String>>, key: &str| {
        map.as_ref().and_then(|map| map.get(key)).cloned().unwrap_or_default()
    };

    if let Some((field, key)) = path.strip_suffix("']").and_then(|path| path.split_once("['")) {
        match field {
            "metadata.labels" => return Ok(value_of(&pod.metadata.labels, key)),
            "metadata.annotations" => return Ok(value_of(&pod.metadata.annotations, key)),
            _ => {}
        }
    }

    let spec = pod.spec.as_ref();
    let status = pod.status.as_ref();
    let value = match path {
        "metadata.name" => pod.metadata.name.clone(),
        "metadata.namespace" => pod.metadata.namespace.clone(),
        "metadata.uid" => pod.metadata.uid.clone(),
        "spec.nodeName" => spec.and_then(|spec| spec.node_name.clone()),
        "spec.serviceAccountName" => spec.and_then(|spec| spec.service_account_name.clone()),
        "status.hostIP" => status.and_then(|status| status.host_ip.clone()),
        "status.podIP" => status.and_then(|status| status.pod_ip.clone()),
        "status.podIPs" => status
            .and_then(|status| status.pod_ips.as_ref())
            .map(|ips| ips.iter().map(|ip| ip.ip.as_str()).collect::<Vec<_>>().join(",")),
        "status.hostIPs" => status
            .and_then(|status| status.host_ips.as_ref())
            .map(|ips| ips.iter().map(|ip| ip.ip.as_str()).collect::<Vec<_>>().join(",")),
        _ => return Err(EnvError(format!("unsupported fieldPath: {path}"))),
    };
    Ok(value.unwrap_or_default())
}

/// Returns the content of a downward API file. Unlike a variable, a file can select all labels or all annotations.
pub(crate) fn volume_field(pod: &Pod, path: &str) -> Result<String, EnvError> {
    let lines = |map: &Option<BTreeMap<String, String>>| {
        let lines = map.iter().flatten().map(|(key, value)| format!("{key}={}", go_quote(value)));
        lines.collect::<Vec<_>>().join("\n")
    };
    match path {
        "metadata.labels" => Ok(lines(&pod.metadata.labels)),
        "metadata.annotations" => Ok(lines(&pod.metadata.annotations)),
        path => pod_field(pod, path),
    }
}

/// Expands each `$(NAME)` in `text`, and `$$` to `$`.
/// Unknown references stay as written, and values are not expanded again.
pub fn expand<'a>(text: &str, lookup: impl Fn(&str) -> Option<&'a SecretBytes>) -> SecretBytes {
    expand_within(text, usize::MAX, lookup)
}

/// Expands each `$(NAME)` in `text`, and `$$` to `$`. It stops as soon as the result is longer than `limit`, which
/// bounds the memory that a pod's references can take.
fn expand_within<'a>(
    text: &str,
    limit: usize,
    lookup: impl Fn(&str) -> Option<&'a SecretBytes>,
) -> SecretBytes {
    let bytes = text.as_bytes();
    // The search for a closing parenthesis ends at the last one, so that many unclosed references take linear time.
    let search_end = text.rfind(')').map_or(0, |last| last + 1);

    let mut out = Vec::with_capacity(bytes.len());
    let mut index = 0;
    while index < bytes.len() && out.len() <= limit {
        if bytes[index] != b'$' || index + 1 == bytes.len() {
            out.push(bytes[index]);
            index += 1;
            continue;
        }

        match bytes[index + 1] {
            b'$' => {
                out.push(b'$');
                index += 2;
            }
            b'(' => match bytes[index + 2..search_end.max(index + 2)].iter().position(|byte| *byte == b')') {
                Some(length) => {
                    let end = index + 2 + length;
                    match lookup(&text[index + 2..end]) {
                        Some(value) => out.extend_from_slice(value.expose()),
                        None => out.extend_from_slice(&bytes[index..=end]),
                    }
                    index = end + 1;
                }
                None => {
                    out.extend_from_slice(b"$(");
                    index += 2;
                }
            },
            // A `$` before any other character is copied together with that character.
            other => {
                out.extend_from_slice(&[b'$', other]);
                index += 2;
            }
        }
    }
    SecretBytes::new(out)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    struct FakeSources;

    impl Sources for FakeSources {
        fn secret(&self, name: &str) -> Result<Option<BTreeMap<String, SecretBytes>>, String> {
            match name {
                "db" => Ok(Some(
                    [("password", "s3cr3t"), ("1-odd.name", "odd"), ("user", "$(HOST)")]
                        .into_iter()
                        .map(|(key, value)| (key.to_owned(), SecretBytes::from(value.to_owned())))
                        .collect(),
                )),
                "slow" => Err("failed to sync secret cache: timed out waiting for the condition".to_owned()),
                _ => Ok(None),
            }
        }

        fn config_map(&self, name: &str) -> Result<Option<BTreeMap<String, SecretBytes>>, String> {
            let data = BTreeMap::from([("host".to_owned(), SecretBytes::from("h".to_owned()))]);
            Ok((name == "cm").then_some(data))
        }
    }

    fn check(mut container: serde_json::Value, expected: Result<&[(&str, &str)], &str>) {
        container["name"] = json!("c");
        let container: Container = serde_json::from_value(container).expect("a container");
        let pod: Pod = serde_json::from_value(json!({
            "metadata": {"name": "p", "namespace": "ns", "uid": "u", "labels": {"app": "web"}},
            "spec": {"nodeName": "n1", "containers": []},
        }))
        .expect("a pod");

        match (resolve(&pod, &container, &FakeSources), expected) {
            (Ok(environment), Ok(variables)) => {
                let found: Vec<_> = environment
                    .variables()
                    .iter()
                    .map(|(name, value)| (name.as_str(), std::str::from_utf8(value.expose()).expect("text")))
                    .collect();
                assert_eq!(found, variables);
            }
            (Err(error), Err(text)) => {
                assert_eq!(error.to_string(), text);
                assert!(!text.contains("s3cr3t"));
            }
            (Ok(_), Err(text)) => panic!("expected {text}"),
            (Err(error), Ok(_)) => panic!("unexpected {error}"),
        }
    }

    fn key_ref(name: &str, key: &str, optional: bool) -> serde_json::Value {
        json!({"valueFrom": {"secretKeyRef": {"name": name, "key": key, "optional": optional}}, "name": "A"})
    }

    #[test]
    fn variables_resolve_in_the_kubelets_order() {
        check(json!({}), Ok(&[]));
        check(json!({"env": [key_ref("db", "password", false)]}), Ok(&[("A", "s3cr3t")]));
        check(json!({"env": [key_ref("db", "no", true)]}), Ok(&[]));
        check(json!({"env": [key_ref("no", "k", true)]}), Ok(&[]));
        check(json!({"env": [key_ref("db", "no", false)]}), Err("couldn't find key no in Secret ns/db"));
        check(json!({"env": [key_ref("no", "k", false)]}), Err("secret \"no\" not found"));
        check(
            json!({"env": [key_ref("slow", "k", true)]}),
            Err("failed to sync secret cache: timed out waiting for the condition"),
        );
        check(json!({"env": [{"name": "E"}]}), Ok(&[("E", "")]));
        check(
            json!({"env": [{"name": "E", "valueFrom": {"fieldRef": {"fieldPath": "metadata.labels['app']"}}},
                           {"name": "N", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}]}),
            Ok(&[("E", "web"), ("N", "n1")]),
        );
    }

    #[test]
    fn names_that_a_shell_cannot_use_are_listed() {
        let mut environment = Environment::default();
        for name in ["PLAIN", "_x1", "1-odd.name", "a-b", "a.b", "", "é"] {
            environment.set(name, SecretBytes::default());
        }
        assert_eq!(environment.odd_names(), ["1-odd.name", "a-b", "a.b", "", "é"]);
    }

    /// As in Kubernetes since 1.34, `envFrom` also passes on keys that are not valid shell names.
    #[test]
    fn env_from_passes_every_key() {
        check(
            json!({"envFrom": [{"prefix": "P_", "secretRef": {"name": "db"}}]}),
            Ok(&[("P_1-odd.name", "odd"), ("P_password", "s3cr3t"), ("P_user", "$(HOST)")]),
        );
        check(json!({"envFrom": [{"secretRef": {"name": "no", "optional": true}}]}), Ok(&[]));
        check(json!({"envFrom": [{"secretRef": {"name": "no"}}]}), Err("secret \"no\" not found"));
        check(json!({"envFrom": [{"configMapRef": {"name": "no"}}]}), Err("configmap \"no\" not found"));
    }

    #[test]
    fn references_see_what_came_before_and_secret_values_are_not_expanded() {
        check(
            json!({
                "envFrom": [{"configMapRef": {"name": "cm"}}],
                "env": [
                    {"name": "HOST", "value": "db.$(host)"},
                    {"name": "USER", "valueFrom": {"secretKeyRef": {"name": "db", "key": "user"}}},
                    {"name": "URL", "value": "$(USER):$(HOST)$(LATER)"},
                    {"name": "LATER", "value": "x"},
                    {"name": "host", "value": "again"},
                ],
            }),
            Ok(&[
                ("host", "again"),
                ("HOST", "db.h"),
                ("USER", "$(HOST)"),
                ("URL", "$(HOST):db.h$(LATER)"),
                ("LATER", "x"),
            ]),
        );
    }

    #[test]
    fn an_environment_that_multiplies_itself_is_cut_short() {
        let message = "the environment or arguments expand to more than 8 MiB, which exceeds ARG_MAX; mount the value as a file instead";
        let doubling = (0..64).map(|_| json!({"name": "A", "value": "$(A)$(A)"}));
        check(json!({"env": doubling.collect::<Vec<_>>()}), Err(message));
        let source = json!({"prefix": "P".repeat(1 << 16), "secretRef": {"name": "db"}});
        check(json!({"envFrom": vec![source; 50]}), Err(message));
    }

    #[test]
    fn the_grammar_of_references() {
        let value = SecretBytes::from("v".to_owned());
        let cases = [
            ("$", "$"),
            ("$$", "$"),
            ("$$(A)", "$(A)"),
            ("$(A)", "v"),
            ("$(B)", "$(B)"),
            ("$()", "$()"),
            ("$(A", "$(A"),
            ("$(A$(A)", "$(A$(A)"),
            ("$(A)$($$$(", "v$($$("),
            ("$x$(A)", "$xv"),
            ("a$(A)b$(A)", "avbv"),
            ("$(A)$", "v$"),
        ];
        for (text, expected) in cases {
            let found = expand(text, |name| (name == "A").then_some(&value));
            assert_eq!(std::str::from_utf8(found.expose()).expect("text"), expected, "{text}");
        }
    }
}

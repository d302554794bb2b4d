//! The Secrets that a container's arguments and literal variables name. Pure.

use serde_json::Value as Json;

use super::{Confidence, words};
use crate::cluster::object::{items, string};

/// A word that may be the name of a Secret.
pub(super) struct Argument<'a> {
    /// `None` for the pod's namespace.
    pub(super) namespace: Option<&'a str>,
    pub(super) name: &'a str,
    /// It quotes the flag or variable, and never another word, which could be a value.
    pub(super) usage: String,
    pub(super) confidence: Confidence,
}

pub(super) fn of(pod_spec: &Json) -> Vec<Argument<'_>> {
    let mut found = Vec::new();
    for container in items(&pod_spec["initContainers"]).iter().chain(items(&pod_spec["containers"])) {
        let line = items(&container["command"]).iter().chain(items(&container["args"]));
        let line: Vec<&str> = line.flat_map(|word| string(word).split_whitespace()).collect();
        let flags = line.iter().enumerate().filter_map(|(at, word)| match word.split_once(['=', '/']) {
            Some((flag @ ("secret" | "secrets"), value)) => Some((flag, value)),
            _ if !word.starts_with('-') && !matches!(*word, "secret" | "secrets") => None,
            _ => word.split_once('=').or(line.get(at + 1).map(|value| (*word, *value))),
        });
        let variables = items(&container["env"])
            .iter()
            .map(|it| ("variable", (string(&it["name"]), string(&it["value"]))));
        for (what, (label, values)) in flags.map(|pair| ("argument", pair)).chain(variables) {
            let label_words = words::split(label);
            for value in values.split(',').map(|value| value.trim_matches(['"', '\'', ';'])) {
                let (namespace, name) =
                    value.split_once('/').map_or((None, value), |(first, name)| (Some(first), name));
                let is_certificate =
                    label_words.iter().any(|it| it.starts_with("cert") || it == "tls" || it == "ssl");
                let rated = words::of_string(&label_words)
                    .or((namespace.is_some() && is_certificate).then_some(Confidence::Possible));
                found.extend(rated.filter(|_| namespace != Some("")).map(|confidence| Argument {
                    // A variable in this place is the pod's namespace by convention.
                    namespace: namespace.filter(|it| !it.starts_with('$')),
                    name,
                    usage: format!("{what} {label} of container {}", string(&container["name"])),
                    confidence,
                }));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn flags_and_variables_name_secrets() {
        for (container, expected) in [
            (json!({"args": ["--ca-secret-name=a"]}), "/a"),
            (json!({"args": ["--secrets", "a,b"]}), "/a /b"),
            (json!({"args": ["--default-ssl-certificate=ns/a"]}), "ns/a"),
            (json!({"args": ["--default-ssl-certificate=$(POD_NAMESPACE)/a"]}), "/a"),
            (json!({"command": ["sh", "-c", "kubectl get secret 'a' secret/b"]}), "/a /b"),
            (json!({"env": [{"name": "TLS_SECRET", "value": "a"}, {"name": "DB", "value": "b"}]}), "/a"),
            (json!({"args": ["--publish-service=ns/a", "--tls-cert=/a", "--name", "a"]}), ""),
            (json!({"args": ["--password", "my-secret", "a"]}), ""),
        ] {
            let spec = json!({"containers": [container]});
            let found: Vec<_> = of(&spec)
                .iter()
                .map(|it| format!("{}/{}", it.namespace.unwrap_or_default(), it.name))
                .collect();
            assert_eq!(found.join(" "), expected, "{spec}");
        }
    }
}

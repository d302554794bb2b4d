//! The Secrets that a container's arguments and literal variables name. Pure.

use coffer_inventory::words::{self, Confidence};
use coffer_model::json::{items, string};
use serde_json::Value as Json;

use super::Wanted;

/// The longest name of a flag or variable that a report quotes.
const MAX_LABEL: usize = 64;

/// A word that may be the name of a Secret.
pub(super) struct Argument<'a> {
    /// The Secret's namespace, or `None` for the pod's.
    pub(super) namespace: Option<&'a str>,
    pub(super) name: &'a str,
    /// Where the word was found. This quotes the flag or variable, and never another word, which could be a value.
    pub(super) usage: String,
    pub(super) confidence: Confidence,
}

/// Finds the names of the `wanted` Secrets in the flags and literal variables of a pod's containers, if the name of
/// that flag or variable suggests a Secret. If it suggests a certificate, only a value of the form `NAMESPACE/NAME`
/// counts.
pub(super) fn of<'a>(pod_spec: &'a Json, wanted: &Wanted) -> Vec<Argument<'a>> {
    let mut found = Vec::new();
    for container in items(&pod_spec["initContainers"]).iter().chain(items(&pod_spec["containers"])) {
        let line = items(&container["command"]).iter().chain(items(&container["args"]));
        let line: Vec<&str> = line.flat_map(|word| string(word).split_whitespace()).collect();
        // Accept `--flag=VALUE`, `--flag VALUE`, and kubectl's `secret/NAME` and `secret NAME`.
        let flags = line.iter().enumerate().filter_map(|(at, word)| match word.split_once(['=', '/']) {
            Some((flag @ ("secret" | "secrets"), value)) => Some((flag, value)),
            _ if !word.starts_with('-') && !matches!(*word, "secret" | "secrets") => None,
            _ => word.split_once('=').or(line.get(at + 1).map(|value| (*word, *value))),
        });
        let variables = items(&container["env"])
            .iter()
            .map(|it| ("variable", (string(&it["name"]), string(&it["value"]))));

        // `label` is the name of the flag or variable, and `by_name` how surely its words suggest a Secret, if at all.
        for (what, (label, values)) in flags.map(|pair| ("argument", pair)).chain(variables) {
            let label_words = words::split(label);
            let is_certificate =
                label_words.iter().any(|it| it.starts_with("cert") || it == "tls" || it == "ssl");
            let by_name = words::of_string(&label_words);
            // `usage` describes the place for the report. It leaves out a label that may contain a value: a long one,
            // or a word with one dash, as in `-pVALUE`.
            let is_quotable =
                label.len() <= MAX_LABEL && (label.starts_with("--") || !label.starts_with('-'));
            let usage = || {
                let quoted = if is_quotable { format!("{label} ") } else { String::new() };
                format!("{what} {quoted}of container {}", string(&container["name"]))
            };

            // The value can be a list, in which each item is `NAME` or `NAMESPACE/NAME`.
            for value in values.split(',').map(|value| value.trim_matches(['"', '\'', ';'])) {
                let (namespace, name) =
                    value.split_once('/').map_or((None, value), |(first, name)| (Some(first), name));
                let rated =
                    by_name.or((namespace.is_some() && is_certificate).then_some(Confidence::Possible));
                if let Some(confidence) = rated
                    && namespace != Some("")
                    && wanted.has(name)
                {
                    // A variable in this position, such as `$(POD_NAMESPACE)`, is the pod's namespace by convention.
                    let namespace = namespace.filter(|it| !it.starts_with('$'));
                    found.push(Argument { namespace, name, usage: usage(), confidence });
                }
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn wanted() -> Wanted {
        ["a", "b"].map(|name| coffer_runtime::api::ObjectKey::new("ns", name)).into_iter().collect()
    }

    #[test]
    fn a_flag_that_may_include_a_value_is_not_quoted() {
        let spec = json!({"containers": [{"name": "c", "args": ["-pSuperSecret", "a"]}]});
        assert_eq!(of(&spec, &wanted())[0].usage, "argument of container c");
    }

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
            let found: Vec<_> = of(&spec, &wanted())
                .iter()
                .map(|it| format!("{}/{}", it.namespace.unwrap_or_default(), it.name))
                .collect();
            assert_eq!(found.join(" "), expected, "{spec}");
        }
    }
}

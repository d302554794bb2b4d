//! Finds references in a syntax that trace does not know: a Secret's name near the word "secret" or "credential".
//! They are too vague for anything but a revocation. Pure.

use std::borrow::Cow;
use std::collections::BTreeSet;

use coffer_inventory::words;
use coffer_model::json::{filled, items, members, string};
use coffer_runtime::api::ObjectKey;
use serde_json::Value as Json;

use super::Wanted;
use crate::search::copies::manifests::LAST_APPLIED;

pub(super) const USAGE: &str = "it has the name beside the word \"secret\" or \"credential\"";
/// The number of words before a name that can say what it is, as in `secretRef: {name: NAME}`.
const REACH: usize = 2;
/// The fields of a pod spec whose references stay in its namespace and have verdicts of their own.
const DELIVERED: [&str; 5] = ["volumes", "volumeMounts", "imagePullSecrets", "valueFrom", "envFrom"];

/// The strings of one object, each with the name of its field or variable.
#[derive(Default)]
pub(super) struct Texts<'a> {
    all: Vec<(&'a str, Cow<'a, str>)>,
    /// Whether the strings that are exactly a Secret's name are skipped, because the module `fields` evaluates them.
    /// That can distinguish a writer of the Secret from a reader.
    are_rated: bool,
}

impl<'a> Texts<'a> {
    pub(super) fn of_custom(object: &'a Json) -> Self {
        let mut texts = Self { are_rated: true, ..Self::of_annotations(&object["metadata"]["annotations"]) };
        let is_setting = |field: &str| !matches!(field, "apiVersion" | "kind" | "metadata" | "status");
        members(object).filter(|it| is_setting(it.0)).for_each(|(field, value)| texts.add(field, value));
        texts
    }

    pub(super) fn of_annotations(annotations: &'a Json) -> Self {
        let mut texts = Self::default();
        texts.add("", annotations);
        texts
    }

    pub(super) fn of_containers(pod_spec: &'a Json) -> Self {
        let mut texts = Self::default();
        for container in items(&pod_spec["initContainers"]).iter().chain(items(&pod_spec["containers"])) {
            ["command", "args", "env"].into_iter().for_each(|field| texts.add(field, &container[field]));
        }
        texts
    }

    fn add(&mut self, field: &'a str, value: &'a Json) {
        if field == LAST_APPLIED || DELIVERED.contains(&field) {
            return;
        }
        if matches!(field, "command" | "args") && value[0].is_string() {
            let line = Vec::from_iter(items(value).iter().map(string)).join(" ");
            return self.all.push((field, line.into()));
        }
        // The prefix of an annotation names a controller.
        let label = field.rsplit('/').next().unwrap_or(field);
        self.all.extend(filled(value).map(|text| (label, text.into())));
        items(value).iter().for_each(|item| self.add(field, item));
        for (field, member) in members(value) {
            self.add(filled(&value["name"]).filter(|_| field == "value").unwrap_or(field), member);
        }
    }

    /// Returns the `wanted` Secrets that these texts may mean: those of the object's namespace `home`, and of any
    /// namespace that the texts name.
    pub(super) fn mentioned(&self, home: &str, wanted: &Wanted) -> BTreeSet<ObjectKey> {
        let is_named = |namespace: &str| {
            let is_boundary = |it: char| !it.is_alphanumeric() && !"-_".contains(it);
            self.all.iter().any(|(_, text)| text.split(is_boundary).any(|it| it == namespace))
        };

        let mut found = BTreeSet::new();
        for (name, namespaces) in &wanted.named {
            for (label, text) in self.all.iter().filter(|(_, text)| text.contains(name.as_str())) {
                let label = words::split(label);
                for key in namespaces.iter().map(|it| ObjectKey::new(it, name)) {
                    let is_home = key.namespace == home;
                    let is_rated =
                        self.are_rated && (is_home && **text == **name || *text == key.to_string());
                    let is_labelled = !is_rated && is_hint(&label) && !words::mention_output(&label);
                    if mentions(text, &key, is_labelled) && (is_home || is_named(&key.namespace)) {
                        found.insert(key);
                    }
                }
            }
        }
        found
    }
}

fn is_hint(words: &[String]) -> bool {
    words::mention_secret(words) || words.iter().any(|it| it.starts_with("credential"))
}

/// Whether `text` has the Secret's name as a whole token, after a hint such as "secret". No hint is needed if the
/// field's name has one (`is_labelled`).
fn mentions(text: &str, ObjectKey { namespace, name }: &ObjectKey, is_labelled: bool) -> bool {
    let tokens = text.split(|it: char| !it.is_alphanumeric() && !"-_./".contains(it));
    // An absolute path is a file or a part of a URL.
    let tokens = Vec::from_iter(
        tokens.filter(|it| !it.is_empty() && !it.starts_with('/') && (it != namespace || it == name)),
    );

    let spellings = [name.clone(), format!("{name}.{namespace}"), format!("{namespace}.{name}")];
    let is_name = |part: &str| spellings.iter().any(|it| it == part);
    tokens.iter().enumerate().any(|(at, token)| {
        let before = &tokens[at.saturating_sub(REACH)..at];
        // What precedes a flag says nothing about its value.
        let mut before = before[before.iter().rposition(|it| it.starts_with("--")).unwrap_or(0)..].iter();
        let mut is_hinted = || is_labelled || before.any(|it| is_hint(&words::split(it)));
        // In a longer path, the name belongs to another namespace or to a store.
        match Vec::from_iter(token.split('/'))[..] {
            ["secret" | "secrets", second, ..] if is_name(second) => true,
            [first, second, ..] if first == namespace && is_name(second) => is_hinted(),
            [first, ..] => is_name(first) && is_hinted(),
            [] => false,
        }
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn counts(texts: &Texts<'_>, home: &str) -> bool {
        !texts.mentioned(home, &Wanted::from_iter([ObjectKey::new("ns", "db")])).is_empty()
    }

    #[test]
    fn a_custom_resource_can_have_its_own_syntax() {
        for (home, spec, expected) in [
            ("ns", json!({"configs": ["secret:db"]}), true),
            ("ns", json!({"key": "urn:k8s:secret:db:password"}), true),
            ("ns", json!({"uri": "sql:{{secret:db/password}}"}), true),
            ("far", json!({"secret": "db.ns"}), true),
            ("far", json!({"credentialName": "db", "from": {"project": "ns"}}), true),
            ("far", json!({"configs": ["secret:db"]}), false),
            ("ns", json!({"secret": "db.far"}), false),
            ("ns", json!({"configs": ["secret:db-2", "configmap:db"]}), false),
            ("ns", json!({"secretName": "db"}), false),
            ("ns", json!({"secretStore": "vault:db"}), false),
            ("far", json!({"volumes": [{"secret": {"secretName": "db"}}], "peer": "ns"}), false),
        ] {
            let object = json!({"spec": spec, "status": {"message": "read secret ns/db"}});
            assert_eq!(counts(&Texts::of_custom(&object), home), expected, "{spec}");
        }
    }

    #[test]
    fn a_container_can_state_the_namespace_apart() {
        let variable = |name, value| json!({"name": name, "value": value});
        for (home, container, expected) in [
            ("far", json!({"args": ["--secret-name=db", "--secret-namespace=ns"]}), true),
            ("far", json!({"args": ["--secret", "db", "-n", "ns"]}), true),
            (
                "far",
                json!({"env": [variable("SECRET_NAME", "db"), variable("SECRET_NAMESPACE", "ns")]}),
                true,
            ),
            ("far", json!({"args": ["--secret-name=db", "--secret-namespace=ns-2"]}), false),
            ("ns", json!({"args": ["--secret-file=/etc/secrets/db", "--host", "db"]}), false),
            (
                "ns",
                json!({"env": [variable("SECRET_PATH", "secret/data/db"), variable("HOST", "db")]}),
                false,
            ),
            (
                "ns",
                json!({"env": [{"name": "SECRET", "valueFrom": {"secretKeyRef": {"name": "db"}}}]}),
                false,
            ),
        ] {
            let spec = json!({"containers": [container]});
            assert_eq!(counts(&Texts::of_containers(&spec), home), expected, "{container}");
        }
    }

    #[test]
    fn an_annotation_counts_by_its_name_without_the_prefix() {
        let tls = "service.beta.kubernetes.io/oci-load-balancer-tls-secret";
        for (home, name, value, expected) in [
            ("ns", tls, "db", true),
            ("far", tls, "ns/db", true),
            ("ns", tls, "far/db", false),
            ("ns", "secret.reloader.stakater.com/reload", "db", false),
            ("ns", LAST_APPLIED, "secret:db", false),
        ] {
            assert_eq!(
                counts(&Texts::of_annotations(&json!({name: value})), home),
                expected,
                "{name} {value}"
            );
        }
    }
}

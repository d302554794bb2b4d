//! Finds the manifests that a reference can mean. Pure.
//!
//! A manifest without a namespace gets one when it is applied, so it counts as being in every namespace.

use std::collections::BTreeMap;

use super::documents::Manifest;

/// How many manifests a lookup returns at most. A repository can repeat a name for each of its clusters.
const MAX_CANDIDATES: usize = 50;

/// Objects by their name, and then by their namespace.
type ByName<'a> = BTreeMap<&'a str, BTreeMap<&'a str, Vec<&'a Manifest<'a>>>>;

pub(super) struct Index<'a> {
    /// The namespace of `--namespace`, or "".
    default_namespace: &'a str,
    by_kind: BTreeMap<&'a str, ByName<'a>>,
    /// The ExternalSecrets, by the name of the Secret that they write.
    by_target: ByName<'a>,
}

impl<'a> Index<'a> {
    pub(super) fn new(manifests: &'a [Manifest<'a>], default_namespace: &'a str) -> Self {
        let mut index = Self { default_namespace, by_kind: BTreeMap::new(), by_target: ByName::new() };
        for manifest in
            manifests.iter().filter(|manifest| manifest.group().is_empty() || is_of_operator(manifest))
        {
            let namespace = index.namespace_of(manifest);
            let by_name = index.by_kind.entry(manifest.kind()).or_default();
            by_name.entry(manifest.name()).or_default().entry(namespace).or_default().push(manifest);
            if let Some(target) = target_of(manifest) {
                index.by_target.entry(target).or_default().entry(namespace).or_default().push(manifest);
            }
        }
        index
    }

    /// Returns the namespace of `manifest`, or "" if it is cluster-scoped or gets its namespace only when it is
    /// applied.
    pub(super) fn namespace_of(&self, manifest: &'a Manifest<'_>) -> &'a str {
        if manifest.kind().starts_with("Cluster") {
            return "";
        }
        let stated = manifest.json["metadata"]["namespace"].as_str().unwrap_or(self.default_namespace);
        if super::documents::is_placeholder(stated) { "" } else { stated }
    }

    /// Returns the objects that a reference from `namespace` can mean. If that is "", every namespace is searched.
    pub(super) fn find(&self, kind: &str, namespace: &str, name: &str) -> Vec<&'a Manifest<'a>> {
        self.by_kind.get(kind).map(|by_name| candidates(by_name, namespace, name)).unwrap_or_default()
    }

    /// The ExternalSecrets that may write the Secret `name` in `namespace`.
    pub(super) fn writers(&self, namespace: &str, name: &str) -> Vec<&'a Manifest<'a>> {
        candidates(&self.by_target, namespace, name)
    }

    /// The names of all objects of `kind`.
    pub(super) fn names(&self, kind: &str) -> impl Iterator<Item = &'a str> {
        self.by_kind.get(kind).into_iter().flat_map(|by_name| by_name.keys().copied())
    }
}

fn candidates<'a>(by_name: &ByName<'a>, namespace: &str, name: &str) -> Vec<&'a Manifest<'a>> {
    let Some(by_namespace) = by_name.get(name) else { return Vec::new() };
    if namespace.is_empty() {
        return by_namespace.values().flatten().take(MAX_CANDIDATES).copied().collect();
    }
    let in_reach = [namespace, ""].into_iter().filter_map(|namespace| by_namespace.get(namespace));
    in_reach.flatten().take(MAX_CANDIDATES).copied().collect()
}

pub(super) fn is_of_operator(manifest: &Manifest<'_>) -> bool {
    ["external-secrets.io", "generators.external-secrets.io", "generators.coffer.dev"]
        .contains(&manifest.group())
}

/// The name of the Secret that `manifest` writes, if it is an ExternalSecret with such a target.
pub(super) fn target_of<'a>(manifest: &'a Manifest<'_>) -> Option<&'a str> {
    let target = &manifest.json["spec"]["target"];
    let writes_secret = manifest.kind() == "ExternalSecret" && target["manifest"].is_null();
    writes_secret.then(|| target["name"].as_str().unwrap_or(manifest.name()))
}

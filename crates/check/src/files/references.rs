//! Checks the references to stores, generators and templates. Pure.
//!
//! The files are seldom the whole cluster, so a missing object alone is no problem. A reference is reported only if
//! the files have an object that it has nearly named.

use coffer_model::eso;
use coffer_model::eso::template::{SourceKind, Template};
use coffer_operator::validation::Problem;
use coffer_resolver::render::{TemplateSources, check_syntax, source_resource};
use coffer_template::Engine;
use serde_json::{Value as Json, json};

use super::documents::{Manifest, is_placeholder};
use super::index::{Index, is_of_operator, target_of};
use crate::manifests::nearest;

/// How many names a reference is compared with in the search for a misspelling.
const MAX_COMPARED_NAMES: usize = 200;

/// A reference to a store or a generator.
struct Reference<'a> {
    path: Vec<String>,
    kind: &'a str,
    name: &'a str,
}

pub(super) fn check<'a>(manifest: &'a Manifest<'a>, index: &Index<'a>, engine: &Engine) -> Vec<Problem> {
    if !is_of_operator(manifest) || !manifest.kind().ends_with("Secret") {
        return Vec::new();
    }
    let namespace = index.namespace_of(manifest);
    let mut references = Vec::new();
    collect_references(&manifest.json["spec"], &mut vec!["spec".to_owned()], &mut references);

    let mut problems = Vec::from_iter(references.iter().filter_map(|it| near_miss(it, namespace, index)));
    problems.extend(check_template_sources(manifest, index, engine));
    problems.extend(second_owner(manifest, index));
    problems
}

/// Collects the references to stores and generators below `value`, whose field path is `path`. They are found by field
/// name, because four kinds have them in several locations each.
fn collect_references<'a>(value: &'a Json, path: &mut Vec<String>, references: &mut Vec<Reference<'a>>) {
    let field = path.iter().rfind(|step| step.parse::<usize>().is_err()).map_or("", String::as_str);
    match field {
        "template" | "metadata" | "remoteRef" => return,
        "secretStoreRef" | "secretStoreRefs" | "storeRef" | "generatorRef"
            if let Some(name) = value["name"].as_str() =>
        {
            let kind = value["kind"].as_str().unwrap_or("SecretStore");
            return references.push(Reference { path: path.clone(), kind, name });
        }
        _ => {}
    }

    let items =
        value.as_array().into_iter().flatten().enumerate().map(|(index, item)| (index.to_string(), item));
    let members = value.as_object().into_iter().flatten().map(|(name, member)| (name.clone(), member));
    for (step, child) in items.chain(members) {
        path.push(step);
        collect_references(child, path, references);
        path.pop();
    }
}

/// Reports a reference that matches no manifest, if one differs from it only in kind, spelling or namespace.
fn near_miss(reference: &Reference<'_>, namespace: &str, index: &Index<'_>) -> Option<Problem> {
    let Reference { kind, name, .. } = *reference;
    let exists = |kind, name| !index.find(kind, namespace, name).is_empty();
    if is_placeholder(name) || exists(kind, name) {
        return None;
    }

    let other_kind = match kind {
        "SecretStore" => "ClusterSecretStore",
        "ClusterSecretStore" => "SecretStore",
        _ => "ClusterGenerator",
    };
    // Names such as `vault-1` and `vault-2` are no misspellings of each other.
    let without_digits = |name: &str| name.replace(|character: char| character.is_ascii_digit(), "");
    let others = index.names(kind).take(MAX_COMPARED_NAMES);
    let similar = nearest(name, others.filter(|other| without_digits(other) != without_digits(name)));
    let remedy = if exists(other_kind, name) {
        format!("a {other_kind} has that name, so set kind: {other_kind}")
    } else if let Some(similar) = similar.filter(|similar| exists(kind, similar)) {
        format!("did you mean {similar}?")
    } else {
        let elsewhere = *index.find(kind, "", name).first()?;
        let its_namespace = elsewhere.json["metadata"]["namespace"].as_str()?;
        format!(
            "the one in the namespace {its_namespace} cannot be used from {namespace}; add one there, or use a {other_kind}"
        )
    };

    let path = Vec::from_iter(reference.path.iter().map(String::as_str).chain(["name"]));
    Some(Problem::warning(&path, format!("the files have no {kind} {name} for it")).with_remedy(remedy))
}

/// Parses the templates that `templateFrom` reads from the ConfigMaps and Secrets in the files.
fn check_template_sources<'a>(
    manifest: &'a Manifest<'a>,
    index: &Index<'a>,
    engine: &Engine,
) -> Vec<Problem> {
    let path: &[&str] = match manifest.kind() {
        "ExternalSecret" => &["spec", "target", "template", "templateFrom"],
        "PushSecret" => &["spec", "template", "templateFrom"],
        _ => return Vec::new(),
    };
    let entries = path.iter().fold(&manifest.json, |value, key| &value[key]).as_array().into_iter().flatten();

    let mut problems = Vec::new();
    for (position, entry) in entries.enumerate() {
        for (field, kind) in [("configMap", SourceKind::ConfigMap), ("secret", SourceKind::Secret)] {
            let Some(name) = entry[field]["name"].as_str() else { continue };
            let Ok(template) = eso::decode::<Template>(&json!({"templateFrom": [{field: entry[field]}]}))
            else {
                continue;
            };
            let candidates = index.find(source_resource(kind).kind, index.namespace_of(manifest), name);
            // The reference is right if any object that it can mean has valid templates.
            let errors = candidates.iter().map(|source| source_error(&template, source, engine));
            if let Some(error) = errors.collect::<Option<Vec<_>>>().and_then(|mut errors| errors.pop()) {
                problems.push(Problem::error(&[path, &[&position.to_string(), field]].concat(), error));
            }
        }
    }
    problems
}

fn source_error(template: &Template, source: &Manifest<'_>, engine: &Engine) -> Option<String> {
    if source.is_patch || source.has_placeholder(&[]) {
        return None;
    }
    let mut sources = TemplateSources::default();
    if let Err(error) = sources.add(&source.json) {
        return Some(error);
    }
    check_syntax(template, engine, &sources).err().map(String::from)
}

/// Warns if an earlier ExternalSecret owns the same Secret as `manifest`. Only the first to be applied would sync.
fn second_owner<'a>(manifest: &'a Manifest<'a>, index: &Index<'a>) -> Option<Problem> {
    let is_owner = |manifest: &Manifest<'_>| {
        !manifest.is_patch
            && manifest.json["spec"]["target"]["creationPolicy"].as_str().is_none_or(|it| it == "Owner")
    };
    let target = target_of(manifest).filter(|target| is_owner(manifest) && !is_placeholder(target))?;
    let namespace = index.namespace_of(manifest);

    // Files in other folders can be meant for other clusters.
    let folder = |manifest: &'a Manifest<'a>| std::path::Path::new(&manifest.document.file.name).parent();
    let first = index.writers(namespace, target).into_iter().find(|other| {
        is_owner(other) && index.namespace_of(other) == namespace && folder(other) == folder(manifest)
    })?;
    (first.name() != manifest.name()).then(|| {
        let message = format!("the ExternalSecret {} owns the Secret {target} too", first.name());
        Problem::warning(&["spec", "target", "name"], message).with_remedy("give each its own target")
    })
}

//! Compares what a workload reads with what the ExternalSecrets in the files deliver. Pure.

use std::collections::{BTreeMap, BTreeSet};

use coffer_model::eso;
use coffer_model::eso::generator::ClusterSpec;
use coffer_operator::validation::Problem;
use coffer_resolver::login_keys::{Consumer, LoginKeys, Outputs};
use coffer_resolver::spec::ExternalSecret;
use coffer_template::Engine;
use serde_json::Value as Json;

use super::documents::{Manifest, is_placeholder};
use super::index::Index;
use super::report::MAX_PROBLEMS;
use crate::manifests::nearest;

/// The field paths of the pod spec in a workload, a CronJob and a Pod.
const POD_SPECS: [&[&str]; 3] =
    [&["spec", "template", "spec"], &["spec", "jobTemplate", "spec", "template", "spec"], &["spec"]];

/// Finds the Secret keys that `workload` reads but no ExternalSecret writes, and the user names that it hard-codes.
pub(super) fn check<'a>(workload: &'a Manifest<'a>, index: &Index<'a>, engine: &Engine) -> Vec<Problem> {
    let at = |path: &[&str]| path.iter().fold(&workload.json, |value, key| &value[key]);
    let Some(pod_path) = POD_SPECS.into_iter().find(|path| at(path)["containers"].is_array()) else {
        return Vec::new();
    };
    let namespace = index.namespace_of(workload);

    let mut problems = fixed_user_names(workload, pod_path, index, engine);
    // A workload can read thousands of keys of one Secret, whose ExternalSecrets are parsed only once.
    let mut written = BTreeMap::new();
    for field in ["initContainers", "containers"] {
        for (container_index, container) in numbered(&at(pod_path)[field]) {
            for (variable_index, variable) in numbered(&container["env"]) {
                let reference = &variable["valueFrom"]["secretKeyRef"];
                let Some(secret) = reference["name"].as_str() else { continue };
                let keys = written.entry(secret).or_insert_with(|| written_keys(secret, namespace, index));
                // The search for a similar name costs a pass over all keys, and no more problems would be reported.
                if MAX_PROBLEMS <= problems.len() {
                    return problems;
                }
                let problem = keys.as_ref().and_then(|keys| missing_key(reference, secret, keys));
                let path = [field, &container_index, "env", &variable_index, "valueFrom", "secretKeyRef"];
                problems.extend(problem.map(|problem| problem.under(&path).under(pod_path)));
            }
        }
    }
    problems
}

/// Finds the containers that would log in with a new password under the old user name. The operator withholds such a
/// password.
fn fixed_user_names<'a>(
    workload: &'a Manifest<'a>,
    pod_path: &[&str],
    index: &Index<'a>,
    engine: &Engine,
) -> Vec<Problem> {
    let Some(consumer) = Consumer::of(&workload.json) else { return Vec::new() };
    let pod = pod_path.iter().fold(&workload.json, |value, key| &value[key]);
    let mut secrets = BTreeSet::new();
    collect_secret_names(pod, &mut secrets);

    let namespace = index.namespace_of(workload);
    let writers = secrets.into_iter().flat_map(|secret| index.writers(namespace, secret));
    let mut problems = Vec::new();
    for keys in writers.flat_map(|writer| login_keys(writer, index, engine)) {
        let Some(found) = keys.password_only(&consumer) else { continue };
        let container =
            numbered(&pod["containers"]).find(|(_, container)| container["name"] == found.container);
        let path =
            Vec::from_iter(container.iter().flat_map(|(position, _)| ["containers", position.as_str()]));
        problems.push(Problem::warning(&path, &found).with_remedy(found.remedy()).under(pod_path));
    }
    problems.dedup();
    problems
}

/// Adds the Secrets that the variables and volumes of a pod name.
fn collect_secret_names<'a>(value: &'a Json, names: &mut BTreeSet<&'a str>) {
    names.extend(
        ["secretKeyRef", "secretRef", "secret"].iter().filter_map(|field| value[field]["name"].as_str()),
    );
    names.extend(value["secretName"].as_str());

    let members = value.as_object().into_iter().flat_map(|members| members.values());
    for child in members.chain(value.as_array().into_iter().flatten()) {
        collect_secret_names(child, names);
    }
}

/// Returns the Secret keys of each login that `writer` generates, if the generator is in the files and changes the user
/// name at each rotation.
fn login_keys<'a>(writer: &'a Manifest<'a>, index: &Index<'a>, engine: &Engine) -> Vec<LoginKeys> {
    let Some(object) = ExternalSecret::parse(&writer.json) else { return Vec::new() };
    let mut logins = Vec::new();
    for (position, reference) in object.spec.iter().flat_map(|spec| spec.generators()) {
        let generators = index.find(&reference.kind, index.namespace_of(writer), &reference.name);
        let outputs =
            generators.into_iter().filter(|generator| !generator.is_patch).find_map(changing_outputs);
        logins.extend(outputs.and_then(|outputs| LoginKeys::of(&object, position, outputs, engine)));
    }
    logins
}

fn changing_outputs(generator: &Manifest<'_>) -> Option<Outputs> {
    let spec = &generator.json["spec"];
    if generator.kind() != "ClusterGenerator" {
        return Outputs::of_generator(generator.kind(), spec);
    }
    let inner = eso::decode::<ClusterSpec>(spec).ok()?.into_inner().ok()?;
    Outputs::of_generator(spec["kind"].as_str()?, &inner)
}

/// All keys of the Secret `secret`, or `None` unless the ExternalSecrets in the files show them.
fn written_keys(secret: &str, namespace: &str, index: &Index<'_>) -> Option<BTreeSet<String>> {
    let writers = index.writers(namespace, secret);
    if writers.is_empty() || !index.find("Secret", namespace, secret).is_empty() {
        return None;
    }
    let mut keys = BTreeSet::new();
    for writer in writers {
        keys.extend(delivered_keys(writer)?);
    }
    Some(keys)
}

/// Reports a `secretKeyRef` to a key that is not among the `keys` of its Secret.
fn missing_key(reference: &Json, secret: &str, keys: &BTreeSet<String>) -> Option<Problem> {
    let key =
        reference["key"].as_str().filter(|key| !is_placeholder(key) && reference["optional"] != true)?;
    if keys.contains(key) {
        return None;
    }
    let problem = Problem::warning(
        &["key"],
        format!("no ExternalSecret writes the key {key} into the Secret {secret}"),
    );
    Some(match nearest(key, keys.iter().map(String::as_str)) {
        Some(similar) => problem.with_remedy(format!("did you mean {similar}?")),
        None => problem.with_remedy("add the key to its ExternalSecret"),
    })
}

/// Returns all keys of an ExternalSecret's target, or `None` if they cannot be known from its manifest.
fn delivered_keys(manifest: &Manifest<'_>) -> Option<Vec<String>> {
    let spec = ExternalSecret::parse(&manifest.json)?.spec.ok()?;
    let template = spec.target.template.as_deref();
    let keeps_fetched = template.is_none_or(|template| template.keeps_fetched());
    let has_unknown_keys = spec.target.creation.keeps_foreign_keys()
        || template.is_some_and(|template| !template.template_from.is_empty())
        || keeps_fetched && !spec.data_from.is_empty();
    if manifest.is_patch || has_unknown_keys {
        return None;
    }

    let mut keys = Vec::from_iter(template.iter().flat_map(|template| template.data.keys().cloned()));
    if keeps_fetched {
        keys.extend(spec.data.iter().map(|entry| entry.secret_key.to_string()));
    }
    (!keys.iter().any(|key| is_placeholder(key))).then_some(keys)
}

/// Iterates over a JSON array, and returns each item with its index as a step of a field path.
fn numbered(list: &Json) -> impl Iterator<Item = (String, &Json)> {
    list.as_array().into_iter().flatten().enumerate().map(|(index, item)| (index.to_string(), item))
}

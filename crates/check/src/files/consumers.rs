//! Compares what a workload reads with what the ExternalSecrets in the files deliver. Pure.

use std::collections::{BTreeMap, BTreeSet};

use coffer_model::eso;
use coffer_model::eso::generator::ClusterSpec;
use coffer_operator::validation::Problem;
use coffer_resolver::login_keys::{Consumer, LoginKeys, Outputs};
use coffer_resolver::pod_spec::{PodSpec, Variable};
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::SECRETS;
use coffer_template::Engine;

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
    let pod = PodSpec::of(at(pod_path));
    let namespace = index.namespace_of(workload);

    let mut problems = fixed_user_names(workload, &pod, index, engine);
    // A workload can read thousands of keys of one Secret, whose ExternalSecrets are parsed only once.
    let mut written = BTreeMap::new();
    'search: for (field, containers) in
        [("initContainers", &pod.init_containers), ("containers", &pod.containers)]
    {
        for (container_index, container) in containers.iter().enumerate() {
            for (variable_index, variable) in container.env.iter().enumerate() {
                let Some(secret) = variable.source.name_in(&SECRETS) else { continue };
                let keys = written.entry(secret).or_insert_with(|| written_keys(secret, namespace, index));
                // The search for a similar name costs a pass over all keys, and no more problems would be reported.
                if MAX_PROBLEMS <= problems.len() {
                    break 'search;
                }
                let problem = keys.as_ref().and_then(|keys| missing_key(variable, secret, keys));
                let [container, variable] = [container_index, variable_index].map(|it| it.to_string());
                let path = [field, &container, "env", &variable, "valueFrom", "secretKeyRef"];
                problems.extend(problem.map(|problem| problem.under(&path)));
            }
        }
    }
    problems.into_iter().map(|it| it.under(pod_path)).collect()
}

/// Finds the containers that would log in with a new password under the old user name. The operator withholds such a
/// password.
fn fixed_user_names<'a>(
    workload: &'a Manifest<'a>,
    pod: &PodSpec<'_>,
    index: &Index<'a>,
    engine: &Engine,
) -> Vec<Problem> {
    let Some(consumer) = Consumer::of(&workload.json) else { return Vec::new() };
    let namespace = index.namespace_of(workload);
    let writers = pod.secrets().into_iter().flat_map(|secret| index.writers(namespace, secret));
    let mut problems = Vec::new();
    for keys in writers.flat_map(|writer| login_keys(writer, index, engine)) {
        let Some(found) = keys.password_only(&consumer) else { continue };
        let position =
            pod.containers.iter().position(|it| it.name == found.container).map(|it| it.to_string());
        let path = Vec::from_iter(position.iter().flat_map(|position| ["containers", position.as_str()]));
        problems.push(Problem::warning(&path, &found).with_remedy(found.remedy()));
    }
    problems.dedup();
    problems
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
fn missing_key(variable: &Variable<'_>, secret: &str, keys: &BTreeSet<String>) -> Option<Problem> {
    let key = variable.key;
    if key.is_empty() || is_placeholder(key) || variable.source.is_optional || keys.contains(key) {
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

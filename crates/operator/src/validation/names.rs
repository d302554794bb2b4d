//! The labels and annotations that a manifest has for Coffer, in its own metadata and in that of what it creates.

use coffer_model::Labels;
use coffer_model::annotations::MANAGED_LABEL;
use coffer_model::annotations::names::{self, Form, Kind, Mistake};
use coffer_resolver::spec::ExternalSecret;
use serde_json::{Value as Json, json};

use super::{Problem, Severity};
use crate::context::mistakes::in_metadata;
use crate::credential::settings;
use crate::generator::settings::Manifest;

/// Checks Coffer's labels and annotations in a manifest of any kind.
pub fn check_names(manifest: &Json) -> Vec<Problem> {
    let metadata = &manifest["metadata"];
    let spec = &manifest["spec"];
    let kind = manifest["kind"].as_str().unwrap_or_default();
    if kind == "ExternalSecret" {
        return of_external_secret(manifest, &["metadata"], &["spec"]);
    }
    if matches!(Kind::of(kind), Kind::ClusterGenerator | Kind::WebhookGenerator) {
        return of_generator(kind, metadata, spec);
    }
    // A target that was exported from a cluster has inherited the settings of its ExternalSecret.
    if metadata["labels"][MANAGED_LABEL].is_string() {
        return Vec::new();
    }

    let mut problems = of_metadata(manifest, Kind::of(kind), &["metadata"]);
    match kind {
        "ClusterExternalSecret" => {
            point_to_children(&mut problems, Kind::ExternalSecret, "spec.externalSecretMetadata");
            let metadata_path = ["spec", "externalSecretMetadata"];
            problems.extend(of_external_secret(manifest, &metadata_path, &["spec", "externalSecretSpec"]));
        }
        "ClusterPushSecret" => {
            point_to_children(&mut problems, Kind::PushSecret, "spec.pushSecretMetadata");
            problems.extend(of_metadata(manifest, Kind::PushSecret, &["spec", "pushSecretMetadata"]));
        }
        _ if Kind::of(kind) == Kind::Workload && spec["template"].is_object() => {
            problems.extend(of_metadata(manifest, Kind::Other, &["spec", "template", "metadata"]));
        }
        _ => {}
    }
    problems
}

/// Checks the names on an ExternalSecret and in its target's template. The paths lead to its metadata and its spec
/// within `manifest`, which is the ExternalSecret itself or its parent.
fn of_external_secret(manifest: &Json, metadata_path: &[&str], spec_path: &[&str]) -> Vec<Problem> {
    let spec = at(manifest, spec_path);
    let (labels, annotations) = maps(at(manifest, metadata_path));
    let mut mistakes = in_metadata(Kind::ExternalSecret, &labels, &annotations, spec);

    // The rules about several fields need a valid spec. Most objects have no setting, and are not parsed.
    if annotations.keys().any(|name| names::is_meant_for_coffer(name))
        && let Some(object) = ExternalSecret::parse(
            &json!({"metadata": {"name": "any", "annotations": annotations}, "spec": spec}),
        )
        && let Ok(parsed) = &object.spec
    {
        mistakes.retain(|mistake| !mistake.is_error);
        mistakes.splice(..0, settings::errors(&object, parsed));
    }
    let mut problems = Vec::from_iter(mistakes.into_iter().map(|mistake| located(mistake, metadata_path)));

    let target_kind = Kind::of(spec["target"]["manifest"]["kind"].as_str().unwrap_or("Secret"));
    let target_path = [spec_path, &["target", "template", "metadata"]].concat();
    let (mut labels, mut annotations) = maps(at(manifest, &target_path));
    let rendered = |name: &String, value: &mut String| value.contains("{{") && names::find(name).is_some();
    labels.retain(|name, value| !rendered(name, value));
    annotations.retain(|name, value| !rendered(name, value));
    // A mistake in the target's settings does not stop the refreshes.
    let of_target = names::mistakes(target_kind, &labels, &annotations).into_iter();
    problems.extend(
        of_target.map(|mistake| Problem { severity: Severity::Warning, ..located(mistake, &target_path) }),
    );
    problems
}

fn of_generator(kind: &str, metadata: &Json, spec: &Json) -> Vec<Problem> {
    let (labels, annotations) = maps(metadata);
    let manifest = Manifest { kind, labels: &labels, annotations: &annotations, spec };
    let mut problems =
        Vec::from_iter(manifest.mistakes().into_iter().map(|mistake| located(mistake, &["metadata"])));
    for ignored in manifest.ignored_namespaces() {
        let path = Vec::from_iter(ignored.path.iter().map(String::as_str));
        problems.push(Problem::warning(&path, ignored.message).with_remedy(ignored.remedy).under(&["spec"]));
    }
    problems
}

fn of_metadata(manifest: &Json, kind: Kind, path: &[&str]) -> Vec<Problem> {
    let (labels, annotations) = maps(at(manifest, path));
    names::mistakes(kind, &labels, &annotations).into_iter().map(|mistake| located(mistake, path)).collect()
}

/// For each problem about a setting of the `child` kind, advises moving it to the children's metadata in `field`. A
/// parent does not pass its own annotations to its children.
fn point_to_children(problems: &mut [Problem], child: Kind, field: &str) {
    for problem in problems {
        let row = problem.path.last().and_then(|name| names::find(name));
        if row.is_some_and(|row| row.kinds.contains(&child)) {
            problem.remedy = Some(format!("move it to {field}.annotations"));
        }
    }
}

fn located(mistake: Mistake, metadata_path: &[&str]) -> Problem {
    let section = if mistake.form == Form::Label { "labels" } else { "annotations" };
    let path = [metadata_path, &[section, &mistake.name]].concat();
    let severity = if mistake.is_error { Severity::Error } else { Severity::Warning };
    Problem { severity, remedy: mistake.remedy, ..Problem::error(&path, mistake.message) }
}

fn at<'a>(manifest: &'a Json, path: &[&str]) -> &'a Json {
    path.iter().fold(manifest, |value, key| &value[key])
}

/// The labels and the annotations in `metadata`. A value that is not a string is left to the check of the schema.
fn maps(metadata: &Json) -> (Labels, Labels) {
    let strings = |field: &str| {
        let entries = metadata[field].as_object().into_iter().flatten();
        entries.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned()))).collect()
    };
    (strings("labels"), strings("annotations"))
}

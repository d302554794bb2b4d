//! Compares a manifest with its CRD, by the rules with which an API server would. Pure.

use std::cell::OnceCell;

use coffer_crd::schema::Schema;
use coffer_crd::validations::Validations;
use coffer_crd::{defaults, list_type, validate};
use coffer_operator::validation::Problem;
use coffer_types::Value;
use coffer_types::codec::json;
use coffer_types::names::is_dns1123_subdomain;
use coffer_types::validation::field::{ErrorKind, FieldError};
use serde_json::Value as Json;

use super::documents::{Manifest, is_placeholder};
use crate::manifests::fields::{self, Cause, Mistake};
use crate::manifests::nearest;

/// A manifest without an API group counts as the operator's if its kind has one of these endings.
const DISTINCTIVE_KINDS: [&str; 3] = ["ExternalSecret", "PushSecret", "SecretStore"];
const DEPRECATED_VERSION: &str = "external-secrets.io/v1beta1";

/// Every version of every CRD of the operator.
pub(super) struct Schemas(Vec<Version>);

struct Version {
    kind: String,
    group: String,
    api_version: String,
    tree: Json,
    /// The compiled schema and CEL rules. Most runs meet only a few kinds, so each is compiled at its first use.
    compiled: OnceCell<(Schema, Option<Validations>)>,
}

impl Schemas {
    pub(super) fn new() -> Self {
        let text = |value: &Json| value.as_str().unwrap_or_default().to_owned();
        let mut versions = Vec::new();
        for mut crd in coffer_operator::crd::each(true) {
            let kind = text(&crd["spec"]["names"]["kind"]);
            let group = text(&crd["spec"]["group"]);
            for version in crd["spec"]["versions"].as_array_mut().into_iter().flatten() {
                versions.push(Version {
                    kind: kind.clone(),
                    group: group.clone(),
                    api_version: format!("{group}/{}", text(&version["name"])),
                    tree: version["schema"]["openAPIV3Schema"].take(),
                    compiled: OnceCell::new(),
                });
            }
        }
        Self(versions)
    }

    /// Whether `manifest` is in one of the operator's groups, or was meant to be.
    pub(super) fn is_responsible_for(&self, manifest: &Json) -> bool {
        let kind = manifest["kind"].as_str().unwrap_or_default();
        let groups = || self.0.iter().map(|version| version.group.as_str());
        match manifest["apiVersion"].as_str().and_then(|text| text.split_once('/')) {
            Some((group, _)) => groups().any(|own| own == group) || nearest(group, groups()).is_some(),
            None => DISTINCTIVE_KINDS.iter().any(|ending| kind.ends_with(ending)),
        }
    }

    pub(super) fn check(&self, manifest: &Manifest<'_>) -> Vec<Problem> {
        let version = match self.version_of(manifest) {
            Ok(version) => version,
            Err(problem) => return vec![problem],
        };

        let mut mistakes = fields::check(&manifest.json, &version.tree);
        mistakes.retain(|mistake| !is_excused(manifest, mistake));
        let mut problems = Vec::from_iter(mistakes.into_iter().map(problem));
        // A mistyped field would also be reported as a missing one.
        if problems.is_empty() && !manifest.is_patch {
            problems.extend(invalid_name(manifest));
            problems.extend(version.violations(manifest));
        }
        if version.api_version == DEPRECATED_VERSION {
            let problem =
                Problem::warning(&["apiVersion"], "v1beta1 is deprecated, and is not served by default");
            problems.push(problem.with_remedy("use external-secrets.io/v1"));
        }
        problems
    }

    fn version_of(&self, manifest: &Manifest<'_>) -> Result<&Version, Problem> {
        let of_kind = || self.0.iter().filter(|version| version.kind == manifest.kind());
        if let Some(version) = of_kind().find(|version| manifest.json["apiVersion"] == version.api_version) {
            return Ok(version);
        }
        if let Some(preferred) = of_kind().next() {
            let problem = Problem::error(&["apiVersion"], "apiVersion: this kind has no such version");
            return Err(problem.with_remedy(format!("use {}", preferred.api_version)));
        }

        Err(match nearest(manifest.kind(), self.0.iter().map(|version| version.kind.as_str())) {
            Some(kind) => {
                Problem::error(&["kind"], "kind: unknown kind").with_remedy(format!("did you mean {kind}?"))
            }
            None if manifest.kind().is_empty() => Problem::error(&["kind"], "kind: a value is required"),
            // A newer release of the External Secrets Operator may have it.
            None => {
                Problem::warning(&["kind"], "Coffer does not have this kind, and would ignore the object")
            }
        })
    }
}

impl Version {
    /// The required fields, patterns, limits and rules that `manifest` violates.
    fn violations(&self, manifest: &Manifest<'_>) -> Vec<Problem> {
        let (schema, rules) = self.compiled.get_or_init(|| {
            let tree = value_of(&self.tree);
            let schema = Schema::parse(&tree);
            let rules = Validations::compile(&tree, &schema, true);
            (schema, rules)
        });
        let mut object = value_of(&manifest.json);
        defaults::drop_nulls(&mut object, schema);
        defaults::apply(&mut object, schema);

        let mut errors = validate::validate(&object, None, schema);
        errors.extend(list_type::validate(&object, schema));
        if let Some(rules) = rules.as_ref().filter(|_| errors.is_empty()) {
            errors = rules.validate(&object, None, schema).errors;
        }
        errors.iter().filter_map(|error| violation(manifest, error)).collect()
    }
}

/// Converts a validation error to a problem that, unlike the API server's message, does not quote the value.
/// Returns `None` if the value is a placeholder.
fn violation(manifest: &Manifest<'_>, error: &FieldError) -> Option<Problem> {
    let steps = Vec::from_iter(error.field.split(['.', '[', ']']).filter(|step| !step.is_empty()));
    let rule = error.detail.split_once(" in body ").map_or(error.detail.as_str(), |(_, rule)| rule);
    let rule = match error.kind {
        ErrorKind::Required if rule.is_empty() => "a value is required",
        ErrorKind::Duplicate => "the list has this item twice",
        ErrorKind::TypeInvalid => rule.split(": ").next().unwrap_or_default(),
        _ => rule,
    };
    let problem = Problem::error(&steps, format!("{}: {rule}", steps.join(".")));
    (!manifest.has_placeholder(&problem.path)).then_some(problem)
}

fn invalid_name(manifest: &Manifest<'_>) -> Option<Problem> {
    let name = manifest.name();
    if is_placeholder(name) || manifest.json["metadata"]["generateName"].is_string() {
        return None;
    }
    let rule = match name {
        "" => "a name is required",
        _ if is_dns1123_subdomain(name).is_empty() => return None,
        _ => {
            "a name must have at most 253 lower-case letters, digits, '-' or '.', with a letter or digit at each end"
        }
    };
    Some(Problem::error(&["metadata", "name"], format!("metadata.name: {rule}")))
}

/// Whether a deployment tool removes or replaces the `mistake` before the API server sees it, like a directive of a
/// Kustomize patch or a variable of Flux.
fn is_excused(manifest: &Manifest<'_>, mistake: &Mistake) -> bool {
    let key = mistake.path.last().map_or("", String::as_str);
    match mistake.cause {
        Cause::UnknownField(_) => manifest.is_patch && key.starts_with('$'),
        Cause::SecretKey => is_placeholder(key),
        Cause::UnknownValue(_) | Cause::Type(_) => manifest.has_placeholder(&mistake.path),
    }
}

/// Converts a typing mistake to a problem whose remedy suggests the right spelling.
pub(super) fn problem(Mistake { path, cause }: Mistake) -> Problem {
    let steps = Vec::from_iter(path.iter().map(String::as_str));
    let at_path = |what: &str| Problem::error(&steps, format!("{}: {what}", path.join(".")));
    let (problem, choices) = match &cause {
        Cause::UnknownField(choices) => (at_path("unknown field"), choices),
        Cause::UnknownValue(choices) => (at_path("unknown value"), choices),
        Cause::Type(_) | Cause::SecretKey => return at_path(&cause.to_string()),
    };
    match &choices.suggestion {
        Some(suggestion) => problem.with_remedy(format!("did you mean {suggestion}?")),
        None => problem.with_remedy(choices),
    }
}

fn value_of(json: &Json) -> Value {
    json::decode_untyped(json.to_string().as_bytes()).map_or(Value::Null, |decoded| decoded.object)
}

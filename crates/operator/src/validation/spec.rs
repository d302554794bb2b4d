//! The rules of the webhook and the controllers for a spec. The paths of the helpers begin below that spec.

use std::collections::BTreeSet;

use coffer_model::duration;
use coffer_model::eso::external_secret::Rewrite;
use coffer_model::eso::generator::ClusterSpec;
use coffer_model::eso::{self, validate_external_secret};
use coffer_providers::contract::{Find, SecretMap};
use coffer_providers::pattern;
use coffer_resolver::fetch::has_misspelled_group;
use coffer_resolver::render::check_rewrites;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, Source, Spec};
use coffer_template::{Data, Engine, Meter};
use serde_json::{Value as Json, json};

use super::Problem;
use super::store::check_store;
use super::templates::{check_constants, check_required_keys, check_template};
use crate::push_record::entries::expand;
use crate::push_record::object::parse_spec;

/// Checks what the schema of a CRD cannot: the rules among the fields, the durations, and the templates.
///
/// A manifest of a kind that has no such rules has no problems. Nothing here follows a reference to another object.
pub fn check_spec(manifest: &Json, engine: &Engine) -> Vec<Problem> {
    let engine = &engine.with_meter(&Meter::default());
    let spec = &manifest["spec"];
    let problems = match manifest["kind"].as_str().unwrap_or_default() {
        "SecretStore" => return check_store(manifest, false),
        "ClusterSecretStore" => return check_store(manifest, true),
        "ExternalSecret" => of_external_secret(spec, engine),
        "PushSecret" => of_push_secret(spec, engine),
        "ClusterExternalSecret" => {
            of_parent(spec, "externalSecretSpec", |child| of_external_secret(child, engine))
        }
        "ClusterPushSecret" => of_parent(spec, "pushSecretSpec", |child| of_push_secret(child, engine)),
        "ClusterGenerator" => {
            let missing = eso::decode::<ClusterSpec>(spec).ok().and_then(|spec| spec.into_inner().err());
            Vec::from_iter(missing.map(|error| Problem::error(&["generator"], error)))
        }
        _ => Vec::new(),
    };
    problems.into_iter().map(|problem| problem.under(&["spec"])).collect()
}

fn of_external_secret(spec: &Json, engine: &Engine) -> Vec<Problem> {
    if let Some(problem) = invalid_duration(spec, "refreshInterval") {
        return vec![problem];
    }
    let manifest = json!({"metadata": {"name": "any"}, "spec": spec});
    if let Err(violations) = validate_external_secret(&manifest) {
        return violations.lines().map(|violation| Problem::error(&[], violation)).collect();
    }
    let parsed = match ExternalSecret::parse(&manifest).map(|object| object.spec) {
        Some(Ok(parsed)) => parsed,
        Some(Err(error)) => return vec![Problem::error(&[], error)],
        None => return Vec::new(),
    };

    let mut problems = of_entries(&parsed, engine);
    if let Some(template) = &parsed.target.template {
        let targets_secret = parsed.target.manifest.is_none();
        if let Err(error) = template.check(targets_secret) {
            problems.push(Problem::error(&["target", "template"], error));
        }
        // Only the store knows the keys of a `dataFrom`.
        let keys = BTreeSet::from_iter(parsed.data.iter().map(|entry| &*entry.secret_key));
        let known_keys = parsed.data_from.is_empty().then_some(&keys);
        let mut of_template = check_template(template, known_keys, engine);
        of_template.extend(check_constants(template, targets_secret, engine));
        // Under another policy, the Secret can have the required keys from elsewhere.
        if targets_secret && parsed.target.creation == CreationPolicy::Owner {
            of_template.extend(check_required_keys(template));
        }
        problems.extend(of_template.into_iter().map(|problem| problem.under(&["target", "template"])));
    }
    problems
}

fn of_entries(spec: &Spec, engine: &Engine) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut needs_default_store = spec.data.iter().any(|entry| entry.store.is_none());
    for (index, entry) in spec.data_from.iter().enumerate() {
        let index = index.to_string();
        match &entry.source {
            Source::Extract(_) | Source::Find(_) => needs_default_store |= entry.store.is_none(),
            Source::Generator(reference) if let Err(error) = reference.check_version() => {
                problems.push(Problem::error(
                    &["dataFrom", &index, "sourceRef", "generatorRef", "apiVersion"],
                    error,
                ));
            }
            _ => {}
        }
        if let Err(error) = check_rewrites(entry, engine) {
            problems.push(Problem::error(&["dataFrom", &index, "rewrite"], error));
        } else if let Some(character) = entry.rewrites.last().and_then(|it| invalid_character(it, engine)) {
            let message = format!("the rewrite puts {character:?} into a key, which fails the sync");
            problems.push(
                Problem::warning(&["dataFrom", &index, "rewrite"], message)
                    .with_remedy("use letters, digits, '-', '_' and '.'"),
            );
        }
        if entry
            .rewrites
            .iter()
            .any(|it| matches!(it, Rewrite::Regexp(rule) if has_misspelled_group(&rule.target)))
        {
            let message = "a target such as $1_a names the group 1_a, which does not exist and is empty";
            problems.push(
                Problem::warning(&["dataFrom", &index, "rewrite"], message).with_remedy("write ${1}_a"),
            );
        }
        if let Source::Find(Find { name: Some(source), .. }) = &entry.source
            && let Err(error) = pattern::check(&engine.meter(), source)
        {
            let problem = Problem::error(&["dataFrom", &index, "find", "name", "regexp"], error);
            problems.push(if source.starts_with('*') {
                problem.with_remedy("write .* for any text")
            } else {
                problem
            });
        }
    }

    if needs_default_store && spec.store.as_ref().is_none_or(|store| store.name.is_empty()) {
        let problem = Problem::error(&["secretStoreRef"], "an entry reads a store, but no store is named");
        problems.push(problem.with_remedy("set secretStoreRef.name"));
    }
    problems
}

/// A character that no key may have, and that `rewrite` writes into each key that it changes.
fn invalid_character(rewrite: &Rewrite, engine: &Engine) -> Option<char> {
    let text = match rewrite {
        Rewrite::Regexp(rule) => rule.target.replace(['$', '{', '}'], ""),
        Rewrite::Transform(rule) => {
            let data = SecretMap::from([("value".to_owned(), "key".to_owned().into())]);
            let key = engine
                .clone()
                .with_delimiters("", "")
                .render("", rule.template.as_bytes(), Data::Flat(&data))
                .ok()?;
            String::from_utf8_lossy(key.expose()).into_owned()
        }
        Rewrite::Merge(_) => return None,
    };
    text.chars().find(|it| !it.is_alphanumeric() && !"-_.".contains(*it))
}

fn of_push_secret(spec: &Json, engine: &Engine) -> Vec<Problem> {
    if let Some(problem) = invalid_duration(spec, "refreshInterval") {
        return vec![problem];
    }
    match parse_spec(&json!({"spec": spec})) {
        Ok(parsed) => {
            let problems = parsed.template.iter().flat_map(|template| check_template(template, None, engine));
            // Without keys, only the errors remain that any source would cause.
            let of_entries = expand(&parsed, &SecretMap::new(), &|_| true, engine)
                .err()
                .map(|error| Problem::error(&[], error));
            problems.map(|problem| problem.under(&["template"])).chain(of_entries).collect()
        }
        Err(error) => vec![Problem::error(&[], error)],
    }
}

/// Checks the spec of a ClusterExternalSecret or ClusterPushSecret. `of_child` checks the children's spec in
/// `field`.
fn of_parent(spec: &Json, field: &str, of_child: impl Fn(&Json) -> Vec<Problem>) -> Vec<Problem> {
    let of_children = of_child(&spec[field]).into_iter().map(|problem| problem.under(&[field]));
    invalid_duration(spec, "refreshTime").into_iter().chain(of_children).collect()
}

fn invalid_duration(spec: &Json, field: &str) -> Option<Problem> {
    let error = duration::parse_upstream(spec[field].as_str()?).err()?;
    Some(Problem::error(&[field], format!("invalid {field}: {error}")))
}

//! Checks the template texts that are written in the manifest itself. The paths of the problems begin below the
//! template.

use std::collections::BTreeSet;

use coffer_model::eso::template::Template;
use coffer_model::secret::SecretMap;
use coffer_template::{Data, Engine};
use coffer_types::names::{is_config_map_key, is_label_value, is_qualified_name};

use super::Problem;

/// Parses each text of `template`. If the fetched `keys` are known, it also warns about the use of any other key.
pub(super) fn check_template(
    template: &Template,
    keys: Option<&BTreeSet<&str>>,
    engine: &Engine,
) -> Vec<Problem> {
    // The text is valid base64 and hexadecimal, so that a decoder does not end the trial before a later mistake.
    let placeholders: Option<SecretMap> =
        keys.map(|keys| keys.iter().map(|key| ((*key).to_owned(), "aaaa".to_owned().into())).collect());
    let check = |path: &[&str], text: &str| check_text(path, text, placeholders.as_ref(), engine);

    let mut problems = Vec::new();
    for (index, source) in template.template_from.iter().enumerate() {
        let path = ["templateFrom", &index.to_string(), "literal"];
        problems.extend(source.literal.as_ref().and_then(|text| check(&path, text)));
    }
    problems.extend(template.data.iter().filter_map(|(key, text)| check(&["data", key], text)));
    for (field, texts) in
        [("labels", &template.metadata.labels), ("annotations", &template.metadata.annotations)]
    {
        problems.extend(texts.iter().filter_map(|(key, text)| check(&["metadata", field, key], text)));
    }
    problems
}

/// Checks the names and the constant label values of `template` by the rules of the API server. The keys of its `data`
/// have such rules only if they become those of a Secret.
pub(super) fn check_constants(template: &Template, targets_secret: bool, engine: &Engine) -> Vec<Problem> {
    let (labels, annotations) = (&template.metadata.labels, &template.metadata.annotations);
    let first = |path: &[&str], what: &str, causes: Vec<String>| {
        Some(Problem::error(path, format!("invalid {what}: {}", causes.first()?)))
    };
    let is_constant = |text: &str| {
        engine.calls(text.as_bytes(), |_| true) == Ok(false)
            && engine
                .render("", text.as_bytes(), Data::Flat(&SecretMap::new()))
                .is_ok_and(|it| it.expose() == text.as_bytes())
    };

    let keys = template.data.keys().filter(|_| targets_secret);
    let mut problems =
        Vec::from_iter(keys.filter_map(|key| first(&["data", key], "key", is_config_map_key(key))));
    for (name, text) in labels {
        let path = ["metadata", "labels", name];
        problems.extend(first(&path, "name", is_qualified_name(name)));
        problems.extend(first(&path, "value", is_label_value(text)).filter(|_| is_constant(text)));
    }
    for name in annotations.keys() {
        problems.extend(first(
            &["metadata", "annotations", name],
            "name",
            is_qualified_name(&name.to_lowercase()),
        ));
    }
    problems
}

/// Parses one text and, if there are `placeholders` for the fetched values, renders it with them to find missing
/// keys.
fn check_text(
    path: &[&str],
    text: &str,
    placeholders: Option<&SecretMap>,
    engine: &Engine,
) -> Option<Problem> {
    let name = path.last()?;
    if let Err(error) = engine.check(name, text.as_bytes()) {
        return Some(Problem { remedy: error.remedy().map(str::to_owned), ..Problem::error(path, error) });
    }
    if engine.calls(text.as_bytes(), is_expensive) != Ok(false) {
        return None;
    }
    // A text that reads no value fails at each sync if it fails here.
    if !text.contains(['.', '$']) {
        return engine
            .render(name, text.as_bytes(), Data::Flat(&SecretMap::new()))
            .err()
            .map(|error| Problem::error(path, error));
    }

    let placeholders = placeholders?;
    let use_known_key = || {
        let keys = Vec::from_iter(placeholders.keys().take(MAX_NAMED_KEYS).map(String::as_str));
        format!("use a secretKey of the entries, such as {}", keys.join(", "))
    };
    if let Some(key) = indexed_keys(text).find(|key| !placeholders.contains_key(*key)) {
        let message = format!("no entry has the key {key:?}, so index gives an empty value");
        return Some(Problem::warning(path, message).with_remedy(use_known_key()));
    }

    let render = |values: &SecretMap| engine.render(name, text.as_bytes(), Data::Flat(values)).err();
    let error = render(placeholders)?;
    if error.is_argument_count() {
        return Some(Problem::error(path, error));
    }
    // A function may only have rejected a placeholder. That error stays the same when every word is a key.
    let words = text.split(|it: char| !it.is_alphanumeric() && it != '_');
    let mut complete = SecretMap::from_iter(words.map(|word| (word.to_owned(), Vec::new().into())));
    complete.extend(placeholders.clone());
    if render(&complete).as_ref() == Some(&error) {
        return None;
    }
    // The real values may take another branch, so this is no error.
    Some(Problem::warning(path, error).with_remedy(use_known_key()))
}

/// The keys that `text` reads as `index . "KEY"`, which does not fail for a missing key.
///
/// It yields none for a text that handles a missing key, or in which the dot can be another value.
fn indexed_keys(text: &str) -> impl Iterator<Item = &str> {
    const PROVISIONS: [&str; 7] = ["coalesce", "default", "empty", "if", "or", "range", "with"];
    let mut words = text.split(|character: char| !character.is_ascii_alphabetic());
    let is_plain = !words.any(|word| PROVISIONS.contains(&word));

    let arguments = text.split("index . \"").skip(1).filter(move |_| is_plain);
    arguments.filter_map(|rest| Some(rest.split_once('"')?.0))
}

/// Warns about each key that the API server requires for the template's type of Secret, and that the template does
/// not write.
pub(super) fn check_required_keys(template: &Template) -> Vec<Problem> {
    let writes_only_data =
        !template.data.is_empty() && template.template_from.is_empty() && template.merge_policy != "Merge";
    let required: &[&str] = match template.secret_type.as_str() {
        _ if !writes_only_data => &[],
        "kubernetes.io/dockerconfigjson" => &[".dockerconfigjson"],
        "kubernetes.io/dockercfg" => &[".dockercfg"],
        "kubernetes.io/ssh-auth" => &["ssh-privatekey"],
        "kubernetes.io/tls" => &["tls.crt", "tls.key"],
        _ => &[],
    };

    let missing = required.iter().filter(|key| !template.data.contains_key(**key));
    let problem = |key| Problem::warning(&["type"], format!("a Secret of this type needs the key {key}"));
    missing.map(|key| problem(key).with_remedy("add it to the template's data")).collect()
}

const MAX_NAMED_KEYS: usize = 8;

/// Whether a function creates a key or hashes a password, which takes far longer than checking a manifest.
fn is_expensive(function: &str) -> bool {
    function.starts_with("gen") || ["bcrypt", "htpasswd", "derivePassword"].contains(&function)
}

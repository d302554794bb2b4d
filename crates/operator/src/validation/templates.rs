//! The texts that a template has in its own manifest. The paths begin below the template.

use std::collections::BTreeSet;

use coffer_model::eso::template::Template;
use coffer_model::secret::SecretMap;
use coffer_template::{Data, Engine, MissingKey};

use super::Problem;

/// Parses each text. If the fetched `keys` are known, it also finds the use of another key.
pub(super) fn check_template(
    template: &Template,
    keys: Option<&BTreeSet<&str>>,
    engine: &Engine,
) -> Vec<Problem> {
    let placeholders: Option<SecretMap> =
        keys.map(|keys| keys.iter().map(|key| ((*key).to_owned(), "x".to_owned().into())).collect());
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

fn check_text(
    path: &[&str],
    text: &str,
    placeholders: Option<&SecretMap>,
    engine: &Engine,
) -> Option<Problem> {
    let name = path.last()?;
    if let Err(error) = engine.check(name, text.as_bytes()) {
        return Some(Problem::error(path, error));
    }

    let placeholders = placeholders.filter(|_| engine.calls(text.as_bytes(), is_expensive) == Ok(false))?;
    let render = |engine: &Engine| engine.render(name, text.as_bytes(), Data::Flat(placeholders)).err();
    let error = render(engine)?;
    // A function may only have rejected a placeholder. That error stays the same when missing keys are allowed.
    if render(&engine.with_missing_key(MissingKey::NoValue)).as_ref() == Some(&error) {
        return None;
    }
    // The real values may take another branch, so this is no error.
    let keys = Vec::from_iter(placeholders.keys().take(MAX_NAMED_KEYS).map(String::as_str)).join(", ");
    Some(Problem::warning(path, error).with_remedy(format!("use a secretKey of the entries, such as {keys}")))
}

const MAX_NAMED_KEYS: usize = 8;

/// Whether a function creates a key or hashes a password, which takes far longer than checking a manifest.
fn is_expensive(function: &str) -> bool {
    function.starts_with("gen") || ["bcrypt", "htpasswd", "derivePassword"].contains(&function)
}

//! Generated values that are known only in their rendered form. Their keys are kept as they are, and the others are rendered.
//!
//! A value can be imported if the provenance annotation has its position, or if a key holds it unchanged between
//! constant strings. Such a key may also contain values from `spec.data`, as a URL with a user name does. Its template
//! must then have no condition, and there must be only one way to split the key into those values. Any other value is
//! opaque.
//!
//! All of `templateFrom` counts as one key, and so does a generic target. An edit of the template from before the
//! import takes effect only when the value is replaced.

use std::collections::BTreeMap;

use coffer_model::eso::template::{Section, TemplateFrom};
use coffer_model::hash;
use coffer_model::secret::SecretMap;
use coffer_resolver::render::TemplateSources;
use coffer_resolver::spec::Spec;
use coffer_template::Engine;
use serde_json::json;

use super::generation::Generation;
use super::probe;

/// The name under which the digest of a template's whole `templateFrom` is stored among those of its keys. It has a
/// space, so no real key has this name.
const TEMPLATE_FROM: &str = "the templateFrom";

/// An error that names a part of the template which would have to be rendered from a value that is not known.
pub(crate) struct Opaque(pub(crate) String);

/// A spec without the template parts that need a generated value which is no longer known, and the target's keys that
/// are kept in their place.
pub(crate) struct Reduced {
    pub(crate) spec: Spec,
    pub(crate) kept: SecretMap,
}

/// The recipe of each part of the template: a digest of its text and of the `spec.data` entries that it names. An
/// imported key stays valid while its recipe is unchanged.
pub(super) fn recipes(spec: &Spec, sources: &TemplateSources) -> BTreeMap<String, String> {
    let Some(template) = &spec.target.template else { return BTreeMap::new() };
    let recipe = |text: &str| {
        let words = probe::words(text);
        let named = spec.data.iter().filter(|entry| words.contains(&*entry.secret_key));
        let named = Vec::from_iter(
            named.map(|it| [&it.remote.remote.key, &it.remote.remote.version, &it.remote.property]),
        );
        hash::text_hash(&json!([text, named]).to_string())
    };
    let literals = String::from_iter(template.template_from.iter().filter_map(|it| it.literal.as_deref()));
    let from = (TEMPLATE_FROM.to_owned(), recipe(&(literals + &sources.digest(template))));
    template.data.iter().map(|(key, text)| (key.clone(), recipe(text))).chain([from]).collect()
}

/// Lets a template render although some generated values are opaque: known only in their rendered form. Returns the
/// spec without the template parts that need them, and the keys of those parts as they were imported from the target.
/// Fails if such a part has to be rendered again, because it was edited or uses a new value. `data` has the values that
/// are known, and `issued` has the newly generated ones among them.
pub(crate) async fn reduce(
    engine: &Engine,
    generation: &Generation,
    (spec, sources): (&Spec, &TemplateSources),
    (data, issued): (&SecretMap, &SecretMap),
) -> Result<Reduced, Opaque> {
    if spec.target.manifest.is_some() {
        return Err(Opaque("the target".to_owned()));
    }

    let imported = &generation.imported;
    // A recipe is a digest of one part of the template, and shows whether that was edited since the import.
    let recipes = recipes(spec, sources);
    let is_edited = |part: &str| imported.recipes.get(part) != recipes.get(part);
    let has_imported_random_value =
        |key: &String| generation.drawn_keys.contains(key) && imported.values.contains_key(key);
    let lacks_generator_output = generation.entries.iter().any(|entry| entry.opaque);

    // Start with the imported keys that `template.data` has not rendered, and so have no recipe.
    let mut kept = imported.values.clone();
    kept.retain(|key, _| {
        !imported.recipes.contains_key(key)
            && !recipes.contains_key(key)
            && (lacks_generator_output || has_imported_random_value(key))
    });

    // Drop those of them that the refresh writes from known values, or no longer writes. Without a template, nothing
    // else is left to do.
    let mut spec = spec.clone();
    let Some(template) = spec.target.template.as_deref_mut() else {
        if lacks_generator_output && kept.is_empty() {
            return Err(Opaque("the target".to_owned()));
        }
        kept.retain(|key, _| !data.contains_key(key));
        return Ok(Reduced { spec, kept });
    };
    if template.keeps_fetched() {
        kept.retain(|key, _| !data.contains_key(key));
    } else if template.template_from.is_empty() {
        kept.clear();
    }

    // Remove each `templateFrom` that writes data and may need an opaque value. It is skipped as a whole, which works
    // only while its output would be the same.
    for from in &mut template.template_from {
        if Section::parse(&from.target) == Some(Section::Data) && (lacks_generator_output || !kept.is_empty())
        {
            if is_edited(TEMPLATE_FROM) || !issued.is_empty() {
                return Err(Opaque(TEMPLATE_FROM.to_owned()));
            }
            *from = TemplateFrom::default();
        }
    }

    // Each key of `template.data` that needs an unknown value keeps its imported value.
    for (key, text) in &mut template.data {
        if has_imported_random_value(key) && probe::is_random(engine, text)
            || lacks_generator_output && probe::needs_more(engine, text, data).await
        {
            let value =
                imported.values.get(key).filter(|_| !is_edited(key) && !probe::mentions(text, issued));
            kept.insert(key.clone(), value.ok_or_else(|| Opaque(format!("the key {key}")))?.clone());
            text.clear();
        }
    }

    // Labels and annotations are not imported, so none of them may need an unknown value.
    for (name, text) in template.metadata.labels.iter().chain(&template.metadata.annotations) {
        if lacks_generator_output && probe::needs_more(engine, text, data).await {
            return Err(Opaque(format!("the label or annotation {name}")));
        }
    }
    Ok(Reduced { spec, kept })
}

//! Finds out where a template puts a value, by rendering it with stand-ins.

use std::collections::BTreeSet;

use async_trait::async_trait;
use coffer_model::secret::SecretMap;
use coffer_providers::budget::Budget;
use coffer_resolver::fetch::Generate;
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_resolver::stores::{Freshness, WINDOW};
use coffer_resolver::{Error, Resolver};
use coffer_template::{Data, Draws, Engine, Meter};
use coffer_types::SecretBytes;

use crate::generator::Resolved;

/// A position in a rendered key at which a generated value appears unchanged.
pub(super) struct Slot {
    /// The value's name in the generator's output.
    pub(super) name: String,
    pub(super) key: String,
    /// The constant texts before the value. A value from a store lies between any two of them.
    before: Vec<Vec<u8>>,
    /// The constant texts after the value. A value from a store lies between any two of them.
    after: Vec<Vec<u8>>,
}

impl Slot {
    /// Extracts the generated value from the rendered `data`. Returns `None` unless exactly one reading fits.
    pub(super) fn read(&self, data: &SecretMap) -> Option<SecretBytes> {
        let ((first, before), (last, after)) = self.before.split_first().zip(self.after.split_last())?;
        let text = data.get(&self.key)?.expose().strip_prefix(&**first)?.strip_suffix(&**last)?;
        let separators = Vec::from_iter(before.iter().chain(after));
        let value = *split_uniquely(text, &separators)?.get(before.len())?;
        (!value.is_empty()).then(|| value.to_vec().into())
    }
}

/// Splits `text` at `separators`. Returns `None` if matching them from the left and from the right gives different
/// parts.
fn split_uniquely<'a>(text: &'a [u8], separators: &[&Vec<u8>]) -> Option<Vec<&'a [u8]>> {
    let mut parts = Vec::new();
    let mut rest = text;
    for separator in separators {
        let start = memchr::memmem::find(rest, separator)?;
        parts.push(&rest[..start]);
        rest = &rest[start + separator.len()..];
    }
    parts.push(rest);

    let mut rest = text;
    for (separator, part) in separators.iter().rev().zip(parts.iter().rev()) {
        let start = memchr::memmem::rfind(rest, separator)
            .filter(|it| it + separator.len() + part.len() == rest.len())?;
        rest = &rest[..start];
    }
    Some(parts)
}

/// The placeholder for each value of `spec.data` in a trial rendering.
const STORED: &[u8] = b"\0stored\0";

/// Splits a trial rendering at the [`STORED`] placeholders, which leaves its constant parts.
fn constants(mut output: &[u8]) -> Vec<Vec<u8>> {
    let mut parts = Vec::new();
    while let Some(start) = memchr::memmem::find(output, STORED) {
        parts.push(output[..start].to_vec());
        output = &output[start + STORED.len()..];
    }
    parts.push(output.to_vec());
    parts
}

/// The names in the output of `generator`, if they are known without running it.
pub(crate) fn names(generator: &Resolved) -> Option<Vec<String>> {
    let spec = generator.spec();
    let names = match (generator.kind(), spec["secretKeys"].as_array()) {
        ("Password", Some(keys)) if !keys.is_empty() => keys.iter().filter_map(|it| it.as_str()).collect(),
        ("Password", _) => vec!["password"],
        ("UUID", _) => vec!["uuid"],
        ("SSHKey", _) => vec!["privateKey", "publicKey"],
        _ => return None,
    };
    Some(names.into_iter().map(str::to_owned).collect())
}

/// A placeholder value for each name. It has every printable character, so any encoding, quoting or trimming changes
/// it.
pub(super) fn stand_ins(names: impl IntoIterator<Item = String>) -> SecretMap {
    let printable = String::from_iter(' '..='~');
    names.into_iter().map(|name| (name.clone(), format!("{printable}\n{name}\n").into())).collect()
}

/// A generator that always returns these values.
struct Fixed(SecretMap);

#[async_trait]
impl Generate for Fixed {
    async fn generate(&mut self, _: usize) -> Result<Option<SecretMap>, Error> {
        Ok(Some(self.0.clone()))
    }
}

/// Finds where the template puts the values `names` of the generator at `dataFrom[index]`, so that they can be read
/// back from the target. It renders the template with stand-ins, which are recognizable placeholders, and looks for
/// them in the output. Positions that fill a whole key come first. This reads no store.
pub(super) async fn slots(
    resolver: &Resolver,
    owner: &ExternalSecret,
    spec: &Spec,
    index: usize,
    names: &[String],
) -> Vec<Slot> {
    // Fetch this entry alone, which applies its rewrites to the stand-ins.
    let mut stand_in_generator = Fixed(stand_ins(names.to_vec()));
    let mut single_entry_spec = spec.clone();
    single_entry_spec.data = Box::default();
    single_entry_spec.data_from = Box::new([spec.data_from[index].clone()]);
    let fetched = resolver
        .fetch(owner, &single_entry_spec, Freshness::within(WINDOW), Some(&mut stand_in_generator))
        .await;
    let stand_in_data = fetched.map(|it| it.data).unwrap_or_default();

    // Collect the keys that would hold a stand-in: those that are copied without a template, and those whose template
    // mentions one. In the template's input, `STORED` takes the place of each value from a store.
    let template = spec.target.template.as_deref();
    let mut rendered = stand_in_data.clone();
    rendered.retain(|key, _| template.is_none_or(|it| it.keeps_fetched() && !it.data.contains_key(key)));
    let mut input =
        SecretMap::from_iter(spec.data.iter().map(|it| (it.secret_key.to_string(), STORED.to_vec().into())));
    input.extend(stand_in_data.clone());
    for (key, text) in template.map(|it| it.data.clone()).unwrap_or_default() {
        if mentions(&text, &stand_in_data) {
            // With a condition, the output for a stand-in says nothing about that for the store's value.
            let has_condition =
                ["if", "with", "range", "default", "ternary"].iter().any(|it| words(&text).contains(it));
            let values = if has_condition { &stand_in_data } else { &input };
            if let Some(output) = render(&resolver.engine, &text, values).await {
                rendered.insert(key, output);
            }
        }
    }

    // Each stand-in that appears unchanged is a slot, which is described by the constant texts around it.
    let mut slots = Vec::new();
    for (key, output) in &rendered {
        for (name, stand_in) in &stand_in_generator.0 {
            let Some(start) = memchr::memmem::find(output.expose(), stand_in.expose()) else { continue };
            let before = constants(&output.expose()[..start]);
            let after = constants(&output.expose()[start + stand_in.len()..]);
            slots.push(Slot { name: name.clone(), key: key.clone(), before, after });
        }
    }
    slots.sort_by_key(|slot| {
        (slot.before.len() + slot.after.len(), slot.before.concat().len() + slot.after.concat().len())
    });
    slots
}

/// Whether the template `text` may use a value that `data` lacks. `index` and `range` do so without an error, so this
/// compares the output with one that has stand-ins for the missing values.
pub(super) async fn needs_more(engine: &Engine, text: &str, data: &SecretMap) -> bool {
    let mut more = stand_ins(words(text).into_iter().map(str::to_owned));
    more.extend(data.clone());
    let engine = engine.with_draws(&Draws::default());
    let output = render(&engine, text, data).await;
    output.is_none() || output != render(&engine, text, &more).await
}

/// Whether the template `text` calls a function that generates a random credential.
pub(super) fn is_random(engine: &Engine, text: &str) -> bool {
    engine.calls(text.as_bytes(), Draws::is_credential).unwrap_or(false)
}

/// Whether `text` names a key of `data`.
pub(super) fn mentions(text: &str, data: &SecretMap) -> bool {
    words(text).into_iter().any(|word| data.contains_key(word))
}

/// Everything in `text` that could be the name of a key.
pub(super) fn words(text: &str) -> BTreeSet<&str> {
    let names = text.split(|it: char| !it.is_alphanumeric() && !"-_.".contains(it));
    names.flat_map(|name| name.split('.').chain([name])).collect()
}

/// Renders `text` within the current budget. Returns `None` after any failure.
async fn render(engine: &Engine, text: &str, data: &SecretMap) -> Option<SecretBytes> {
    let engine = engine.clone();
    let text = text.to_owned();
    let data = data.clone();
    let work = move |meter: &Meter| {
        engine.rewind();
        engine.with_meter(meter).render("", text.as_bytes(), Data::Flat(&data)).ok()
    };
    Budget::current().run(work).await.ok().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_beside_stored_values_is_read_only_if_one_reading_fits() {
        let before = constants(b"pg://\0stored\0:");
        let after = constants(b"@\0stored\0/app");
        let slot = Slot { name: String::new(), key: "url".to_owned(), before, after };
        for (url, expected) in [
            ("pg://me:secret@db:5432/app", Some("secret")),
            ("pg://me:sec@ret@db/app", None),
            ("pg://me:sec:ret@db/app", None),
            ("pg://me:secret@db/other", None),
        ] {
            let found = slot.read(&[("url".to_owned(), url.to_owned().into())].into());
            assert!(found == expected.map(|it| it.to_owned().into()), "{url}");
        }
    }
}

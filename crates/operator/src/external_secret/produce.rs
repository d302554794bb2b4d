//! Produces the content of a target: reads the stores, adds the generated values, and renders the template. The
//! controller and `operator plan` share this.

use std::collections::BTreeMap;

use async_trait::async_trait;
use coffer_model::annotations::credentials::Credentials;
use coffer_model::hash;
use coffer_model::secret::{Secret, SecretMap};
use coffer_providers::budget::Budget;
use coffer_resolver::Error;
use coffer_resolver::fetch::{FetchError, Fetched, Generate, ReadStores, Skipped};
use coffer_resolver::render::{self, Rendered, TemplateSources};
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_resolver::stores::Freshness;
use coffer_runtime::api::{ApiError, SECRETS};
use coffer_template::Draws;
use serde_json::Value as Json;

use super::generic::{self, Inputs};
use super::refusal::Hold;
use crate::context::view::View;
use crate::generated::opaque::{self, Opaque};
use crate::generated::{Entry, Generation, NextGeneration, Source, Trigger, writer};

pub(crate) enum Content {
    Secret(Rendered),
    Generic(Json),
}

/// The rendered content for the target, and what the refresh has learned while producing it.
pub(crate) struct Product {
    /// The result of reading the sources. Its `data` is empty, because it has been moved into the content.
    pub(crate) fetched: Fetched,
    /// Whether no source gave a value, although one is not optional.
    pub(crate) is_empty: bool,
    /// Whether a random call, such as the salt of a hash, gave a new result.
    pub(crate) is_random: bool,
    /// The rendered target, or the template's error. The error matters only if the content is written.
    pub(crate) content: Result<Content, String>,
    /// The digest of the template texts, if an edit of them causes a refresh.
    pub(crate) templates: Option<String>,
    /// The generated values in the content, if it has any.
    pub(crate) generation: Option<Generation>,
    /// Why the generated values were replaced, if they were.
    pub(crate) trigger: Option<Trigger>,
    pub(crate) credentials: Option<Credentials>,
}

impl Product {
    /// The names and values of the target's annotations that say which stores were read, and what they lacked.
    pub(super) fn source_records(&self, object: &ExternalSecret) -> [(String, Option<String>); 2] {
        [
            (ReadStores::annotation(object), self.fetched.stores.record()),
            (Skipped::annotation(object), self.fetched.skipped.record()),
        ]
    }

    /// A digest that is equal for products that result in the same Secret. It is `None` for generated values, a
    /// generic target or a failed template, where the digest could not replace a comparison.
    pub(super) fn fingerprint(&self, object: &ExternalSecret) -> Option<u64> {
        let (Ok(Content::Secret(content)), None) = (&self.content, &self.generation) else { return None };
        let credentials = self.credentials.as_ref().map(|it| serde_json::to_string(it).ok());
        let Fetched { unmatched, stores, skipped, .. } = &self.fetched;
        let sources = (unmatched, stores.record(), skipped.record(), &self.templates, credentials);
        Some(hash::fingerprint(
            &(&object.uid, object.generation, &content.labels, &content.annotations, sources),
            &content.data,
        ))
    }
}

/// Gives the resolver the generated values that are kept, and requests the others from `issuer`.
struct KeepOrIssue<'a> {
    next: &'a NextGeneration,
    /// The generated values that this refresh keeps, by the index of their `dataFrom` entry.
    kept: BTreeMap<usize, &'a Entry>,
    /// The generators in the spec, by the index of their `dataFrom` entry.
    sources: BTreeMap<usize, Source>,
    issuer: &'a mut dyn Generate,
    issued: Vec<Entry>,
}

#[async_trait]
impl Generate for KeepOrIssue<'_> {
    async fn generate(&mut self, index: usize) -> Result<Option<SecretMap>, Error> {
        if let Some(entry) = self.kept.get(&index) {
            return Ok((!entry.opaque).then(|| entry.values.clone()));
        }

        let mut values = self.issuer.generate(index).await?;
        for (name, value) in values.iter_mut().flatten() {
            if let Some(earlier) = self.next.extended.get(&index).and_then(|it| it.get(name)) {
                *value = earlier.clone();
            }
        }

        let source = self.sources.get(&index).cloned();
        if let Some((source, values)) = source.zip(values.clone()) {
            self.issued.push(Entry { source, values, ..Entry::default() });
        }
        Ok(values)
    }
}

/// Reads all sources of the spec. Generated values come from `next` if it keeps them, and otherwise from `issuer`.
/// Also returns the entries that `issuer` has issued.
pub(crate) async fn fetch(
    view: &View,
    (object, spec): (&ExternalSecret, &Spec),
    next: &NextGeneration,
    freshness: Freshness,
    issuer: &mut dyn Generate,
) -> Result<(Fetched, Vec<Entry>), FetchError> {
    let kept = next.generation.entries.iter().map(|it| (it.source.index, it)).collect();
    let sources = writer::sources(spec).into_iter().map(|it| (it.index, it)).collect();
    let mut generator = KeepOrIssue { next, kept, sources, issuer, issued: Vec::new() };
    let fetched = view.resolver.fetch(object, spec, freshness, Some(&mut generator)).await?;
    Ok((fetched, generator.issued))
}

/// Whether the template may call a function that salts a password.
fn hashes_passwords(spec: &Spec, sources: &TemplateSources) -> bool {
    let Some(template) = spec.target.template.as_deref() else { return false };
    let literals = template.template_from.iter().filter_map(|from| from.literal.as_ref());
    let inline = template.data.values().chain(literals).map(String::as_bytes);
    let mut texts = inline.chain(sources.texts(template).flatten());
    texts.any(|text| {
        ["bcrypt", "htpasswd"].iter().any(|name| memchr::memmem::find(text, name.as_bytes()).is_some())
    })
}

/// Offers the target's salted hashes to the template, because a new salt would restart its pods.
async fn reuse_hashes(
    view: &View,
    (object, spec): (&ExternalSecret, &Spec),
    sources: &TemplateSources,
    draws: &Draws,
) -> Result<(), ApiError> {
    if spec.target.manifest.is_none() && hashes_passwords(spec, sources) {
        let target = view.api.get::<Secret>(&SECRETS, &object.target()).await?;
        target.iter().flat_map(|it| it.data.values()).for_each(|value| draws.reuse_hashes(value.expose()));
    }
    Ok(())
}

/// Renders the target from the fetched and the generated values. `next` has the generated values that this refresh
/// keeps, and `issued` those that it has just generated. `existing` is the present target if that is not a Secret.
/// Fails if the template needs an opaque value: a generated one that is known only in its rendered form.
pub(crate) async fn render(
    view: &View,
    (object, spec): (&ExternalSecret, &Spec),
    mut next: NextGeneration,
    (mut fetched, issued): (Fetched, Vec<Entry>),
    sources: &TemplateSources,
    existing: Option<&Json>,
) -> Result<Product, Hold> {
    let data = std::mem::take(&mut fetched.data);

    // Opaque values cannot be rendered again, so the template is reduced to the parts that do not need them.
    let mut reduced = None;
    if next.is_opaque() {
        let mut issued_data = data.clone();
        issued_data
            .retain(|_, value| issued.iter().flat_map(|entry| entry.values.values()).any(|it| *it == *value));
        let reduce =
            opaque::reduce(&view.resolver.engine, &next.generation, (spec, sources), (&data, &issued_data));
        let result = Budget::current().for_rehearsal().scope(Box::pin(reduce)).await;
        reduced = Some(result.map_err(|Opaque(part)| Hold::Opaque(part))?);
    }

    // Complete the generation, and note whether the sources gave nothing, to which the deletion policy applies.
    next.generation.entries.extend(issued);
    let has_opaque_value = next.generation.entries.iter().any(|entry| entry.opaque);
    let is_empty = data.is_empty() && !has_opaque_value && !fetched.skipped.has_every_entry_of(spec);
    let template_input = if spec.has_generators() { data.clone() } else { SecretMap::new() };

    // Render. Draws are the results of the template's random calls. Those of the last render and the salted hashes in
    // the target are used again, so that the output stays the same.
    let draws = Draws::new(next.generation.draws.clone());
    let hash_error = reuse_hashes(view, (object, spec), sources, &draws).await.err();
    let engine = &view.resolver.engine.with_draws(&draws).with_salt_seed(&object.uid);
    let mut content = match &spec.target.manifest {
        Some(kind) => Inputs { owner: object, spec, kind, data: &data, sources, engine }
            .build(existing)
            .await
            .map(Content::Generic),
        None => {
            let rendered =
                render::budgeted(object, reduced.as_ref().map_or(spec, |it| &it.spec), data, sources, engine)
                    .await;
            rendered.map(Content::Secret).map_err(|why| format!("could not apply template: {why}"))
        }
    };
    if let Some(error) = hash_error {
        content = Err(format!("could not read the hashes in the target: {error}"));
    }

    // Record in the generation the draws that were used, so that a later render can repeat them.
    let earlier_draws = std::mem::replace(&mut next.generation.draws, draws.used());
    let is_random = next.generation.draws.keys().any(|call| !earlier_draws.contains_key(call));

    // Add the keys that the reduced template has left out, with the values that were imported from the target. Then
    // record which keys hold each generated value.
    let imported = reduced.map(|it| it.kept).unwrap_or_default();
    match content.as_mut().ok().filter(|_| next.has_values()) {
        Some(Content::Secret(rendered)) => {
            rendered.data.extend(imported.clone());
            next.note_output(spec, &template_input, &rendered.data, imported);
        }
        Some(Content::Generic(wanted)) => {
            next.note_output(spec, &template_input, &generic::as_secret(wanted).data, imported)
        }
        None => {}
    }

    let templates = spec.followed_template().map(|template| sources.digest(template));
    let trigger = next.trigger;
    let generation = next.has_values().then_some(next.generation);
    Ok(Product { fetched, is_empty, is_random, content, templates, generation, trigger, credentials: None })
}

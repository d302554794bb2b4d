//! Makes the content of a target: reads the stores, adds the generated values, and renders the template.
//! The controller and `operator plan` share this.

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

/// What a refresh has for the target.
pub(crate) struct Product {
    /// Without its data.
    pub(crate) fetched: Fetched,
    /// Whether no source gave a value, although one is not optional.
    pub(crate) is_empty: bool,
    /// Whether a random call, such as the salt of a hash, gave a new result.
    pub(crate) is_random: bool,
    /// The error of a template counts only if the content is needed.
    pub(crate) content: Result<Content, String>,
    /// The digest of the template texts, if their edits are followed.
    pub(crate) templates: Option<String>,
    pub(crate) generation: Option<Generation>,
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

    /// Equal for products that make the same Secret. `None` if a record or a generic target has to be compared.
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

/// Gives the resolver the values that are kept, and has the others issued.
struct Supply<'a> {
    next: &'a NextGeneration,
    /// The entries of `next`, and the sources of the spec, by the index of their `dataFrom` entry.
    kept: BTreeMap<usize, &'a Entry>,
    sources: BTreeMap<usize, Source>,
    issuer: &'a mut dyn Generate,
    issued: Vec<Entry>,
}

#[async_trait]
impl Generate for Supply<'_> {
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
        self.issued.extend(source.zip(values.clone()).map(|(source, values)| Entry {
            source,
            values,
            ..Entry::default()
        }));
        Ok(values)
    }
}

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
    let mut supply = Supply { next, kept, sources, issuer, issued: Vec::new() };
    let fetched = view.resolver.fetch(object, spec, freshness, Some(&mut supply)).await?;
    Ok((fetched, supply.issued))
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

/// `existing` is the generic target.
pub(crate) async fn render(
    view: &View,
    (object, spec): (&ExternalSecret, &Spec),
    mut next: NextGeneration,
    (mut fetched, issued): (Fetched, Vec<Entry>),
    sources: &TemplateSources,
    existing: Option<&Json>,
) -> Result<Product, Hold> {
    let (data, mut reduced) = (std::mem::take(&mut fetched.data), None);
    if next.is_opaque() {
        let mut new = data.clone();
        new.retain(|_, value| issued.iter().flat_map(|entry| entry.values.values()).any(|it| *it == *value));
        let reduce = opaque::reduce(&view.resolver.engine, &next.generation, (spec, sources), (&data, &new));
        reduced = Some(
            Budget::current()
                .for_rehearsal()
                .scope(Box::pin(reduce))
                .await
                .map_err(|Opaque(part)| Hold::Opaque(part))?,
        );
    }
    next.generation.entries.extend(issued);
    let has_opaque_value = next.generation.entries.iter().any(|entry| entry.opaque);
    let is_empty = data.is_empty() && !has_opaque_value && !fetched.skipped.has_every_entry_of(spec);
    let input = if spec.has_generators() { data.clone() } else { SecretMap::new() };
    let draws = Draws::new(next.generation.draws.clone());
    let unread = reuse_hashes(view, (object, spec), sources, &draws).await.err();
    let engine = &view.resolver.engine.with_draws(&draws);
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
    if let Some(error) = unread {
        content = Err(format!("could not read the hashes in the target: {error}"));
    }
    let known = std::mem::replace(&mut next.generation.draws, draws.used());
    let is_random = next.generation.draws.keys().any(|call| !known.contains_key(call));
    let kept = reduced.map(|it| it.kept).unwrap_or_default();
    match content.as_mut().ok().filter(|_| next.has_values()) {
        Some(Content::Secret(rendered)) => {
            rendered.data.extend(kept.clone());
            next.note_output(spec, &input, &rendered.data, kept);
        }
        Some(Content::Generic(wanted)) => {
            next.note_output(spec, &input, &generic::as_secret(wanted).data, kept)
        }
        None => {}
    }
    let templates = spec.followed_template().map(|template| sources.digest(template));
    let (trigger, generation) = (next.trigger, next.has_values().then_some(next.generation));
    Ok(Product { fetched, is_empty, is_random, content, templates, generation, trigger, credentials: None })
}

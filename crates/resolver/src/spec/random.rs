//! Detects templates that generate a credential by calling a random function. A salted hash does not count.

use std::sync::Arc;

use coffer_model::eso::template::Template;
use coffer_providers::budget::Budget;
use coffer_template::{Engine, Meter};

use super::{ExternalSecret, Spec};
use crate::Resolver;
use crate::render::TemplateSources;

const PREFIXES: [&str; 9] = [
    "randAlpha",
    "randAscii",
    "randBytes",
    "randNumeric",
    "uuidv4",
    "genPrivateKey",
    "genCA",
    "genSelfSignedCert",
    "genSignedCert",
];

/// Whether the inline text of `template` calls a function that generates a credential. Without an `engine`, which
/// knows the delimiters, or in a text that does not parse, any mention of such a function counts.
pub fn calls_random_function(template: &Template, engine: Option<&Engine>) -> bool {
    let literals = template.template_from.iter().filter_map(|from| from.literal.as_ref());
    let mut texts = template.data.values().chain(literals);
    texts.any(|text| is_random(text.as_bytes(), engine))
}

impl Resolver {
    /// Whether a text that `template` reads from a ConfigMap or Secret generates a credential. `None` if that depends
    /// on a missing text.
    pub(crate) async fn has_random_text(
        &self,
        template: &Template,
        sources: &TemplateSources,
    ) -> Option<bool> {
        let texts: Vec<Option<&[u8]>> = sources.texts(template).collect();
        if texts.iter().flatten().any(|text| mentions_random_function(text)) {
            let template = template.clone();
            let sources = sources.clone();
            let engine = self.engine.clone();
            let search = move |meter: &Meter| {
                let engine = engine.with_meter(meter);
                sources.texts(&template).flatten().any(|text| is_random(text, Some(&engine)))
            };
            if Budget::current().for_rehearsal().run(search).await.unwrap_or(true) {
                return Some(true);
            }
        }
        texts.iter().all(Option::is_some).then_some(false)
    }

    /// Whether `template` or one of its `sources` may generate a credential.
    pub async fn makes_credential(&self, template: &Template, sources: &TemplateSources) -> bool {
        calls_random_function(template, None) || self.has_random_text(template, sources).await == Some(true)
    }

    /// Reads the ConfigMaps and Secrets of `template` from the cluster, and returns whether a template in them
    /// generates a credential. `None` if that is unknown; a failed read is reported later, when the template is
    /// rendered.
    pub async fn reads_random_text(&self, namespace: &str, template: &Template) -> Option<bool> {
        let sources =
            Budget::current().for_rehearsal().scope(self.template_sources(namespace, Some(template)));
        self.has_random_text(template, &sources.await.ok()?).await
    }

    /// Returns a copy of `object` with [`Spec::renders_random`] set, if a template that it reads from a ConfigMap or
    /// Secret turns out to generate a credential. Parsing the spec can only examine inline templates.
    pub async fn with_random_texts(&self, object: &ExternalSecret) -> Option<ExternalSecret> {
        let spec = object.spec.as_deref().ok()?;
        let is_random = self.reads_random_text(&object.key.namespace, spec.unsearched_template()?).await?;
        let (digest, values_digest) =
            spec.digests_if_random.as_deref().filter(|_| is_random).cloned().unzip();
        let spec =
            Spec { renders_random: true, digest, values_digest, digests_if_random: None, ..spec.clone() };
        is_random.then(|| ExternalSecret { spec: Ok(Arc::new(spec)), ..object.clone() })
    }
}

fn is_random(text: &[u8], engine: Option<&Engine>) -> bool {
    let is_listed = |name: &str| PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    let calls = engine.and_then(|engine| engine.calls(text, is_listed).ok());
    calls.unwrap_or_else(|| mentions_random_function(text))
}

fn mentions_random_function(text: &[u8]) -> bool {
    PREFIXES.iter().any(|prefix| text.windows(prefix.len()).any(|window| window == prefix.as_bytes()))
}

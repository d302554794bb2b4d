//! The ConfigMaps and Secrets from which `templateFrom` reads templates.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_model::eso::template::{SourceKind, Template, TemplateFrom};
use coffer_model::hash;
use coffer_providers::budget::{self, Budget};
use coffer_providers::contract::SecretMap;
use coffer_runtime::api::{CONFIG_MAPS, ObjectKey, Resource, SECRETS};
use coffer_types::SecretBytes;
use serde_json::Value as Json;

use crate::{Error, ErrorKind, Resolver};

/// The resource of the objects of `kind`.
pub fn source_resource(kind: SourceKind) -> &'static Resource {
    if kind == SourceKind::Secret { &SECRETS } else { &CONFIG_MAPS }
}

/// The ConfigMaps and Secrets that a template's `templateFrom` can read, by name.
#[derive(Clone, Default)]
pub struct TemplateSources {
    data: BTreeMap<(SourceKind, String), Arc<SecretMap>>,
}

impl TemplateSources {
    /// Adds the manifest of a ConfigMap or Secret.
    ///
    /// # Errors
    /// If it has another kind, no name, or a value that cannot be decoded.
    pub fn add(&mut self, manifest: &Json) -> Result<(), String> {
        let kind = match manifest["kind"].as_str() {
            Some("ConfigMap") => SourceKind::ConfigMap,
            Some("Secret") => SourceKind::Secret,
            _ => return Err("a template source must be a ConfigMap or a Secret".to_owned()),
        };
        let name = manifest["metadata"]["name"].as_str().ok_or("a template source needs metadata.name")?;
        self.insert(kind, name, manifest).map(drop)
    }

    /// Decodes and stores the data of `object`, and returns its size.
    fn insert(&mut self, kind: SourceKind, name: &str, object: &Json) -> Result<usize, String> {
        let mut data = SecretMap::new();
        for (field, encoded) in [("data", kind == SourceKind::Secret), ("stringData", false)] {
            for (key, value) in object[field].as_object().into_iter().flatten() {
                let invalid =
                    |what| format!("{} {name}: {field}.{key} is not {what}", source_resource(kind).kind);
                let text =
                    if value.is_null() { "" } else { value.as_str().ok_or_else(|| invalid("a string"))? };
                let bytes = if encoded {
                    STANDARD.decode(text.replace(['\r', '\n'], "")).map_err(|_| invalid("base64"))?
                } else {
                    text.into()
                };
                data.insert(key.clone(), SecretBytes::new(bytes));
            }
        }

        let size = budget::size(&data);
        self.data.insert((kind, name.to_owned()), Arc::new(data));
        Ok(size)
    }

    pub(super) fn text(&self, kind: SourceKind, name: &str, key: &str) -> Result<&[u8], String> {
        let resource = source_resource(kind);
        let data = self.data.get(&(kind, name.to_owned()));
        let data = data.ok_or_else(|| format!("{} {name:?} not found", resource.plural))?;
        let missing = || format!("error in {} {name}: missing key {key}", resource.kind.to_lowercase());
        data.get(key).map(SecretBytes::expose).ok_or_else(missing)
    }

    /// The texts that `template` reads, with `None` for one that is missing.
    pub fn texts<'a>(&'a self, template: &'a Template) -> impl Iterator<Item = Option<&'a [u8]>> {
        let references = template.template_from.iter().flat_map(TemplateFrom::references);
        references.flat_map(move |(kind, source)| {
            source.items.iter().map(move |item| self.text(kind, &source.name, &item.key).ok())
        })
    }

    /// A hash of the texts that `template` reads. A text that is missing differs from an empty one.
    pub fn digest(&self, template: &Template) -> String {
        let texts = self.texts(template).enumerate();
        let present = texts.filter_map(|(index, text)| Some((index.to_string(), text?.to_vec().into())));
        hash::data_hash(&present.collect())
    }
}

impl Resolver {
    /// Reads the sources of `template`, if there is one. A missing source is reported when it is rendered.
    pub async fn template_sources(
        &self,
        namespace: &str,
        template: Option<&Template>,
    ) -> Result<TemplateSources, Error> {
        let mut sources = TemplateSources::default();
        let wanted: BTreeSet<(SourceKind, &str)> = template.into_iter().flat_map(Template::sources).collect();
        for (kind, name) in wanted {
            let found = self.api.get::<Json>(source_resource(kind), &ObjectKey::new(namespace, name)).await;
            let failed =
                |error| Error::caused_by(ErrorKind::Api, "error fetching templateFrom data: ", error);
            let Some(object) = found.map_err(failed)? else { continue };
            let size =
                sources.insert(kind, name, &object).map_err(|why| Error::new(ErrorKind::Template, why))?;
            drop(object);
            Budget::current().keep(size).await?;
        }

        // Many items can name the same text, and each use of it is copied and searched, so each counts.
        let texts = template.into_iter().flat_map(|it| sources.texts(it)).flatten();
        if coffer_template::limits::DATA < texts.map(<[u8]>::len).sum() {
            return Err(Budget::current().exceed(coffer_template::Limit::Data).into());
        }
        Ok(sources)
    }
}

//! Renders a generic target: an object of the kind that `target.manifest` names. Pure.

use std::collections::HashSet;

use coffer_model::eso::external_secret::Manifest;
use coffer_model::eso::template::{Section, SourceKind, Template};
use coffer_model::tree;
use coffer_providers::contract::SecretMap;
use coffer_template::{Engine, Limit, Meter, yaml};
use coffer_types::SecretBytes;
use serde_json::{Value as Json, json};

use super::failed;
use super::path::{self, Step};
use super::sources::TemplateSources;
use super::template::{self, Origin, Part, text};
use crate::Error;
use crate::spec::{ExternalSecret, Spec};

const LABELS: &[Step<'_>] = &[Step::Key("metadata"), Step::Key("labels")];
const ANNOTATIONS: &[Step<'_>] = &[Step::Key("metadata"), Step::Key("annotations")];
const DATA: &[Step<'_>] = &[Step::Key("data")];
const SPEC: &[Step<'_>] = &[Step::Key("spec")];
const SPEC_DATA: &[Step<'_>] = &[Step::Key("spec"), Step::Key("data")];

/// Renders a target of another kind than Secret, which `target.manifest` names. It applies the data or the template of
/// `spec` to `base`, or to a new object of `kind`.
pub fn render_generic(
    owner: &ExternalSecret,
    (spec, kind): (&Spec, &Manifest),
    data: &SecretMap,
    sources: &TemplateSources,
    engine: &Engine,
    base: Option<&Json>,
) -> Result<Json, Error> {
    engine.rewind();
    Inputs { owner, spec, kind, data, sources, engine }.render(base).map_err(|why| failed(engine, why))
}

/// Everything needed to render a target of the kind that `target.manifest` names, instead of a Secret.
struct Inputs<'a> {
    owner: &'a ExternalSecret,
    spec: &'a Spec,
    kind: &'a Manifest,
    data: &'a SecretMap,
    sources: &'a TemplateSources,
    engine: &'a Engine,
}

impl Inputs<'_> {
    fn render(&self, base: Option<&Json>) -> Result<Json, String> {
        let has_data = matches!(self.kind.kind.as_str(), "ConfigMap" | "Secret");
        let empty = || if has_data { json!({"data": {}}) } else { json!({"spec": {}}) };
        let mut object = base.cloned().unwrap_or_else(empty);

        let template = self.spec.target.template.as_deref();
        let (labels, annotations) = match template {
            Some(template) => (template.metadata.labels.clone(), template.metadata.annotations.clone()),
            None => (self.owner.inherited_labels(), self.owner.inherited_annotations()),
        };
        insert(&mut object, LABELS, labels)?;
        insert(&mut object, ANNOTATIONS, annotations)?;

        if let Some(template) = template {
            self.apply_template(&mut object, template)?;
        } else {
            let steps = if self.kind.kind == "ConfigMap" { DATA } else { SPEC_DATA };
            *path::get_or_create(&mut object, steps, &mut 0)? = texts(self.data)?.into_iter().collect();
        }

        // Set last, so that no template can redirect the write.
        let key = self.owner.target();
        let identity = [("name".to_owned(), key.name), ("namespace".to_owned(), key.namespace)];
        let identity = identity.into_iter().filter(|(_, value)| !value.is_empty());
        insert(&mut object, &[Step::Key("metadata")], identity)?;
        object["apiVersion"] = self.kind.api_version.as_str().into();
        object["kind"] = self.kind.kind.as_str().into();
        Ok(object)
    }

    fn apply_template(&self, object: &mut Json, template: &Template) -> Result<(), String> {
        template.check(false)?;
        let wrap = |(origin, why): (Origin, String)| match origin {
            Origin::Literal => format!("failed to execute literal template: {why}"),
            Origin::Source(SourceKind::Secret) => format!("failed to merge secret template: {why}"),
            Origin::Source(_) => format!("failed to merge configmap template: {why}"),
            Origin::Data | Origin::Metadata => format!("failed to execute template.data: {why}"),
        };

        let mut total = 0;
        let parts = template::parts(template, self.sources).map_err(wrap)?;
        // ESO copies `template.metadata` to a generic target without rendering it.
        for part in parts.iter().filter(|part| part.origin != Origin::Metadata) {
            self.apply_part(object, part, &mut total).map_err(|why| wrap((part.origin, why)))?;
        }
        Ok(())
    }

    /// Renders one part into `object`: as entries of a well-known map such as `data`, or as a value at a field path.
    fn apply_part(&self, object: &mut Json, part: &Part<'_>, total: &mut usize) -> Result<(), String> {
        let meter = self.engine.meter();
        let output = part.execute(self.engine, self.data, total)?;

        let map = match Section::parse(part.target) {
            Some(Section::Data) => Some(DATA),
            Some(Section::Labels) => Some(LABELS),
            Some(Section::Annotations) => Some(ANNOTATIONS),
            None => (!part.is_document && part.target.eq_ignore_ascii_case("spec")).then_some(SPEC),
        };
        if let Some(map) = map {
            return insert(object, map, texts(&part.entries(&meter, output, self.data)?)?);
        }

        let value = if part.is_document {
            document(&meter, &output, self.data)?
                .map_err(|why| format!("could not unmarshal template YAML: {why}"))?
        } else {
            let decoded = part.decode(Some(part.key), output)?;
            let text = text(&decoded)?;
            document(&meter, &decoded, self.data)?.unwrap_or_else(|_| text.into())
        };

        let steps = path::parse(part.target)?;
        let mut created = 0;
        let field = path::get_or_create(object, &steps, &mut created)
            .map_err(|why| format!("failed to set path {}: {why}", part.target))?;
        meter.keep(created + tree::measure(&value).map_err(|why| why.to_string())?)?;
        match (field, value) {
            (Json::Object(old), Json::Object(new)) if part.is_document && 1 < steps.len() => old.extend(new),
            (field, value) => *field = value,
        }
        Ok(())
    }
}

/// Decodes rendered YAML. The inner error means that it is not valid.
fn document(
    meter: &Meter,
    text: &SecretBytes,
    data: &SecretMap,
) -> Result<Result<Json, yaml::InvalidDocument>, Limit> {
    meter.decode_yaml(text.expose())?;
    // Every map has one of these characters, and is far larger in memory than in the text.
    meter.fits(tree::MAP * text.expose().iter().filter(|byte| b":{?".contains(byte)).count())?;
    let inserted: HashSet<&[u8]> = data.values().map(SecretBytes::expose).collect();
    Ok(yaml::rendered_to_json(text.expose(), |scalar| inserted.contains(scalar.as_bytes())))
}

fn texts(data: &SecretMap) -> Result<Vec<(String, String)>, &'static str> {
    data.iter().map(|(key, value)| Ok((key.clone(), text(value)?))).collect()
}

fn insert(
    object: &mut Json,
    map: &[Step<'_>],
    entries: impl IntoIterator<Item = (String, String)>,
) -> Result<(), String> {
    for (key, value) in entries {
        let map = path::get_or_create(object, map, &mut 0)?;
        // The key is not named, because a template may have rendered it from a value.
        let field = path::get_or_create(map, &[Step::Key(&key)], &mut 0);
        *field.map_err(|_| "cannot add an entry to a field that is not a map")? = value.into();
    }
    Ok(())
}

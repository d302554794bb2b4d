//! Renders the template of an ExternalSecret or PushSecret.

use std::collections::{BTreeMap, HashMap};

use coffer_model::eso::template::{Section, SourceKind, Template, TemplateItem, invalid_target};
use coffer_model::secret::Secret;
use coffer_providers::contract::SecretMap;
use coffer_providers::{budget, strategies};
use coffer_template::{Data, Engine, Limit, Meter, limits, yaml};
use coffer_types::SecretBytes;

use super::failed;
use super::sources::TemplateSources;
use crate::Error;
use crate::spec::Spec;

/// Where the text of a [`Part`] comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Source(SourceKind),
    Literal,
    Data,
    Metadata,
}

/// One Go template, and the field of the target that receives its output.
pub(super) struct Part<'a> {
    pub(super) origin: Origin,
    pub(super) key: &'a str,
    pub(super) target: &'a str,
    /// Whether the output is a YAML document rather than the value of `key`.
    pub(super) is_document: bool,
    text: &'a [u8],
    decoding: &'a str,
}

impl Part<'_> {
    /// Renders the text and adds the size of the output to `total`.
    pub(super) fn execute(
        &self,
        engine: &Engine,
        data: &SecretMap,
        total: &mut usize,
    ) -> Result<SecretBytes, String> {
        let output =
            engine.render(self.key, self.text, Data::Flat(data)).map_err(|error| self.explain(&error))?;
        *total += output.len();
        if limits::TARGET < *total {
            return Err(engine.meter().exceed(Limit::Target).into());
        }
        Ok(output)
    }

    /// Decodes `output` into map entries: the members of a YAML document, or else the one value of this part's key.
    /// `data` has the values that the template has read.
    pub(super) fn entries(
        &self,
        meter: &Meter,
        output: SecretBytes,
        data: &SecretMap,
    ) -> Result<SecretMap, String> {
        let entries = if self.is_document {
            meter.decode_yaml(output.expose())?;
            let entries = yaml::string_map(output.expose())
                .map_err(|why| format!("could not unmarshal template to 'map[string][]byte': {why}"))?;
            check_inserted(&output, &entries, data).map_err(|error| error.to_string())?;
            let decoded = entries.into_iter().map(|(key, value)| Ok((key, self.decode(None, value)?)));
            decoded.collect::<Result<_, String>>()?
        } else {
            SecretMap::from([(self.key.to_owned(), self.decode(Some(self.key), output)?)])
        };
        meter.keep(budget::size(&entries))?;
        Ok(entries)
    }

    /// Applies the part's decoding strategy. `key` appears in the error, so it must not be one that a template
    /// rendered.
    pub(super) fn decode(&self, key: Option<&str>, value: SecretBytes) -> Result<SecretBytes, String> {
        strategies::decode(self.decoding, value).map_err(|why| match key {
            Some(key) => format!("failed to decode rendered template value for key {key}: {why}"),
            None => format!("failed to decode a rendered template value: {why}"),
        })
    }

    fn explain(&self, error: &coffer_template::Error) -> String {
        let key = self.key;
        let stage = if error.is_parse() { "parse" } else { "execute" };
        let is_secret = self.origin == Origin::Source(SourceKind::Secret);
        let why = if is_secret { error.without_source() } else { error.to_string() };
        let remedy = error.remedy().map(|it| format!("; {it}")).unwrap_or_default();
        format!("unable to {stage} template at key {key}: {why}{remedy}")
    }
}

/// A rendered document does not have a value as it was inserted.
#[derive(Debug, thiserror::Error)]
#[error("YAML reads a part of the value {name:?} as syntax; insert it with toJson, which quotes it")]
struct AlteredValue {
    name: String,
}

/// Fails if a line `KEY: VALUE` of `document` has one of the values in `data`, but its entry does not. YAML has then
/// taken a part of the value for syntax, such as a comment, a tag or an escape.
fn check_inserted(document: &SecretBytes, entries: &SecretMap, data: &SecretMap) -> Result<(), AlteredValue> {
    let names: HashMap<&[u8], &String> = data.iter().map(|(name, value)| (value.expose(), name)).collect();
    let text = str::from_utf8(document.expose()).unwrap_or_default();
    let indentation = |line: &str| line.len() - line.trim_start().len();
    let mut lines =
        text.lines().filter(|line| !line.trim().is_empty() && !line.trim_start().starts_with('#')).peekable();
    // A line that is indented further is the content of a block.
    let top = lines.peek().map(|line| indentation(line));
    for (key, rest) in
        lines.filter(|line| Some(indentation(line)) == top).filter_map(|line| line.split_once(": "))
    {
        let Some(entry) = entries.get(key.trim().trim_matches(['"', '\''])) else { continue };
        let unquoted =
            ['"', '\''].into_iter().find_map(|quote| rest.strip_prefix(quote)?.strip_suffix(quote));
        let inserted = [Some(rest), unquoted].into_iter().flatten().filter(|it| !it.trim().is_empty());
        let mut altered = inserted.filter_map(|it| names.get(it.as_bytes()));
        // The entry may have another value, such as the one that `quote` has escaped.
        if let Some(name) = altered.next().filter(|_| entry.is_empty() || !names.contains_key(entry.expose()))
        {
            return Err(AlteredValue { name: (*name).clone() });
        }
    }
    Ok(())
}

/// The entries that a template produces for a Secret.
#[derive(Clone, Default)]
pub struct Rendered {
    /// The values by key.
    pub data: SecretMap,
    /// The labels of the target.
    pub labels: BTreeMap<String, String>,
    /// The annotations of the target.
    pub annotations: BTreeMap<String, String>,
}

impl Rendered {
    /// Adds the entries and the template's type and finalizers to `secret`.
    pub fn apply(self, spec: &Spec, secret: &mut Secret) {
        secret.data.extend(self.data);
        secret.metadata.labels.get_or_insert_default().extend(self.labels);
        secret.metadata.annotations.get_or_insert_default().extend(self.annotations);

        let Some(template) = &spec.target.template else { return };
        if !template.secret_type.is_empty() {
            secret.secret_type = Some(template.secret_type.clone());
        }
        if secret.metadata.deletion_timestamp.is_none() {
            for finalizer in &template.metadata.finalizers {
                let finalizers = secret.metadata.finalizers.get_or_insert_default();
                if !finalizers.contains(finalizer) {
                    finalizers.push(finalizer.clone());
                }
            }
        }
    }

    fn extend(&mut self, section: Section, entries: SecretMap) -> Result<(), String> {
        let map = match section {
            Section::Data => {
                self.data.extend(entries);
                return Ok(());
            }
            Section::Labels => &mut self.labels,
            Section::Annotations => &mut self.annotations,
        };
        for (key, value) in entries {
            map.insert(key, text(&value)?);
        }
        Ok(())
    }
}

/// Converts a value for a string field, such as a label. Fails unless it is UTF-8.
pub(crate) fn text(value: &SecretBytes) -> Result<String, &'static str> {
    str::from_utf8(value.expose())
        .map(str::to_owned)
        .map_err(|_| "a value for a text field is not valid UTF-8; encode it with b64enc in a template")
}

/// Renders `template` with the fetched values `data` into a Secret's keys, labels and annotations. The result does not
/// include `data` itself.
pub fn render_template(
    template: &Template,
    engine: &Engine,
    data: &SecretMap,
    sources: &TemplateSources,
) -> Result<Rendered, Error> {
    engine.rewind();
    render_parts(template, engine, data, sources).map_err(|why| failed(engine, why))
}

fn render_parts(
    template: &Template,
    engine: &Engine,
    data: &SecretMap,
    sources: &TemplateSources,
) -> Result<Rendered, String> {
    let wrap = |(origin, why): (Origin, String)| match origin {
        Origin::Source(_) | Origin::Literal => format!("error fetching templateFrom data: {why}"),
        Origin::Data | Origin::Metadata => {
            format!("could not execute template: {why}")
        }
    };

    let mut rendered = Rendered::default();
    let mut total = 0;
    for part in parts(template, sources).map_err(wrap)? {
        let section = Section::parse(part.target).ok_or_else(|| invalid_target(part.target))?;
        let entries = part
            .execute(engine, data, &mut total)
            .and_then(|output| part.entries(&engine.meter(), output, data));
        rendered.extend(section, entries.map_err(|why| wrap((part.origin, why)))?)?;
    }
    Ok(rendered)
}

/// Checks the syntax of each Go template in `template` and its `sources`, without executing any.
pub fn check_syntax(template: &Template, engine: &Engine, sources: &TemplateSources) -> Result<(), Error> {
    let parts = parts(template, sources).map_err(|(_, why)| failed(engine, why))?;
    parts.iter().try_for_each(|part| {
        engine.check(part.key, part.text).map_err(|error| failed(engine, part.explain(&error)))
    })
}

/// Lists the Go templates in `template` and its `sources`, in ESO's order: the output of a later one overwrites that of
/// an earlier one.
pub(super) fn parts<'a>(
    template: &'a Template,
    sources: &'a TemplateSources,
) -> Result<Vec<Part<'a>>, (Origin, String)> {
    let mut parts = Vec::new();
    for from in &template.template_from {
        let target = from.target.as_str();
        let decoding = from.values_decoding_strategy.as_str();
        for (kind, reference) in from.references() {
            let origin = Origin::Source(kind);
            for TemplateItem { key, template_as, .. } in &reference.items {
                let text = sources.text(kind, &reference.name, key).map_err(|why| (origin, why))?;
                let is_document = is_document(template_as).map_err(|why| (origin, why))?;
                parts.push(Part { origin, key, target, is_document, text, decoding });
            }
        }
        if let Some(text) = from.literal.as_deref().map(str::as_bytes) {
            parts.push(Part {
                origin: Origin::Literal,
                key: "literal",
                target,
                is_document: true,
                text,
                decoding,
            });
        }
    }

    for (origin, target, map) in [
        (Origin::Data, "data", &template.data),
        (Origin::Metadata, "labels", &template.metadata.labels),
        (Origin::Metadata, "annotations", &template.metadata.annotations),
    ] {
        for (key, text) in map {
            parts.push(Part { origin, key, target, is_document: false, text: text.as_bytes(), decoding: "" });
        }
    }
    Ok(parts)
}

fn is_document(template_as: &str) -> Result<bool, String> {
    match template_as {
        "" | "Values" => Ok(false),
        "KeysAndValues" => Ok(true),
        other => Err(format!("unknown scope '{other}': expected 'Values' or 'KeysAndValues'")),
    }
}

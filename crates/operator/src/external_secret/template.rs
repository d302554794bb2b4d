//! The template of an ExternalSecret or PushSecret, and its rendering.

use std::collections::BTreeMap;

use coffer_providers::contract::SecretMap;
use coffer_providers::{budget, strategies};
use coffer_template::{Data, Engine, Limit, Meter, limits, yaml};
use coffer_types::SecretBytes;
use serde::Deserialize;

use super::sources::{SourceKind, TemplateSources};

const SERVICE_ACCOUNT_TOKEN: &str = "kubernetes.io/service-account-token";
const SERVICE_ACCOUNT_NAME: &str = "kubernetes.io/service-account.name";
const BOOTSTRAP_TOKEN: &str = "bootstrap.kubernetes.io/token";

/// `spec.target.template` of an ExternalSecret, or `spec.template` of a PushSecret.
#[derive(Clone, PartialEq, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Template {
    #[serde(rename = "type")]
    pub(crate) secret_type: String,
    engine_version: String,
    merge_policy: String,
    pub(crate) metadata: TemplateMetadata,
    data: BTreeMap<String, String>,
    template_from: Box<[TemplateFrom]>,
}

/// Shows nothing, because users write passwords into templates.
impl std::fmt::Debug for Template {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Template").finish_non_exhaustive()
    }
}

#[derive(Clone, PartialEq, Default, Deserialize)]
#[serde(default)]
pub(crate) struct TemplateMetadata {
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) annotations: BTreeMap<String, String>,
    pub(crate) finalizers: Vec<String>,
}

#[derive(Clone, PartialEq, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct TemplateFrom {
    config_map: Option<SourceRef>,
    secret: Option<SourceRef>,
    literal: Option<String>,
    target: String,
    values_decoding_strategy: String,
}

#[derive(Clone, PartialEq, Default, Deserialize)]
#[serde(default)]
struct SourceRef {
    name: String,
    items: Vec<Item>,
}

#[derive(Clone, PartialEq, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Item {
    key: String,
    template_as: String,
}

impl TemplateFrom {
    fn references(&self) -> impl Iterator<Item = (SourceKind, &SourceRef)> {
        let both = [(SourceKind::ConfigMap, &self.config_map), (SourceKind::Secret, &self.secret)];
        both.into_iter().filter_map(|(kind, reference)| Some((kind, reference.as_ref()?)))
    }
}

/// A map of the target object that a template can write entries into.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Section {
    Data,
    Labels,
    Annotations,
}

impl Section {
    /// `None` if `target` is a path into a generic target.
    pub(super) fn parse(target: &str) -> Option<Self> {
        let names = [
            ("", Self::Data),
            ("data", Self::Data),
            ("labels", Self::Labels),
            ("annotations", Self::Annotations),
        ];
        names.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(target)).map(|(_, section)| section)
    }
}

/// Where the text of a [`Part`] comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Source(SourceKind),
    Literal,
    Data,
    Metadata,
}

/// One Go template and the place for its output.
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

    /// The decoded map entries that `output` stands for.
    pub(super) fn entries(&self, meter: &Meter, output: SecretBytes) -> Result<SecretMap, String> {
        let entries = if self.is_document {
            meter.decode_yaml(output.expose())?;
            let entries = yaml::string_map(output.expose())
                .map_err(|why| format!("could not unmarshal template to 'map[string][]byte': {why}"))?;
            let decoded = entries.into_iter().map(|(key, value)| Ok((key, self.decode(None, value)?)));
            decoded.collect::<Result<_, String>>()?
        } else {
            SecretMap::from([(self.key.to_owned(), self.decode(Some(self.key), output)?)])
        };
        meter.keep(budget::size(&entries))?;
        Ok(entries)
    }

    /// `key` appears in the error, so it must not be one that a template rendered.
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
        format!("unable to execute template at key {key}: unable to {stage} template at key {key}: {why}")
    }
}

/// The entries that a template produces for a Secret.
#[derive(Default)]
pub(crate) struct Rendered {
    pub(crate) data: SecretMap,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) annotations: BTreeMap<String, String>,
}

impl Rendered {
    fn extend(&mut self, section: Section, entries: SecretMap) {
        let map = match section {
            Section::Data => return self.data.extend(entries),
            Section::Labels => &mut self.labels,
            Section::Annotations => &mut self.annotations,
        };
        map.extend(entries.into_iter().map(|(key, value)| (key, text(&value))));
    }
}

/// A value for a field that holds text, such as a label.
pub(super) fn text(value: &SecretBytes) -> String {
    String::from_utf8_lossy(value.expose()).into_owned()
}

impl Template {
    /// Renders every part for a Secret. The result does not include `data` itself.
    pub(crate) fn render(
        &self,
        engine: &Engine,
        data: &SecretMap,
        sources: &TemplateSources,
    ) -> Result<Rendered, String> {
        let wrap = |(origin, why): (Origin, String)| match origin {
            Origin::Source(_) | Origin::Literal => format!("error fetching templateFrom data: {why}"),
            Origin::Data | Origin::Metadata => {
                format!("could not execute template: could not execute template: {why}")
            }
        };
        let (mut rendered, mut total) = (Rendered::default(), 0);
        for part in self.parts(sources).map_err(wrap)? {
            let section = Section::parse(part.target).ok_or_else(|| invalid_target(part.target))?;
            let entries = part
                .execute(engine, data, &mut total)
                .and_then(|output| part.entries(&engine.meter(), output));
            rendered.extend(section, entries.map_err(|why| wrap((part.origin, why)))?);
        }
        Ok(rendered)
    }

    /// Parses every part without executing it.
    pub(crate) fn check_syntax(&self, engine: &Engine, sources: &TemplateSources) -> Result<(), String> {
        let parts = self.parts(sources).map_err(|(_, why)| why)?;
        parts
            .iter()
            .try_for_each(|part| engine.check(part.key, part.text).map_err(|error| part.explain(&error)))
    }

    /// All parts in ESO's order: a later one overwrites an earlier one.
    pub(super) fn parts<'a>(
        &'a self,
        sources: &'a TemplateSources,
    ) -> Result<Vec<Part<'a>>, (Origin, String)> {
        let mut parts = Vec::new();
        for from in &self.template_from {
            let (target, decoding) = (from.target.as_str(), from.values_decoding_strategy.as_str());
            for (kind, reference) in from.references() {
                let origin = Origin::Source(kind);
                for Item { key, template_as } in &reference.items {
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
            (Origin::Data, "data", &self.data),
            (Origin::Metadata, "labels", &self.metadata.labels),
            (Origin::Metadata, "annotations", &self.metadata.annotations),
        ] {
            for (key, text) in map {
                parts.push(Part {
                    origin,
                    key,
                    target,
                    is_document: false,
                    text: text.as_bytes(),
                    decoding: "",
                });
            }
        }
        Ok(parts)
    }

    /// The ConfigMaps and Secrets that `templateFrom` names.
    pub(crate) fn sources(&self) -> impl Iterator<Item = (SourceKind, &str)> {
        let references = self.template_from.iter().flat_map(TemplateFrom::references);
        references.map(|(kind, reference)| (kind, reference.name.as_str()))
    }

    /// Whether the fetched values go into the Secret beside the rendered ones.
    pub(crate) fn keeps_fetched(&self) -> bool {
        self.merge_policy == "Merge" || (self.data.is_empty() && self.template_from.is_empty())
    }

    /// Whether it may give the data key `key` its value.
    pub(super) fn may_render(&self, key: &str) -> bool {
        self.data.contains_key(key) || !self.template_from.is_empty()
    }

    /// The checks that the controller repeats, so that a missing webhook does not bypass them.
    pub(crate) fn check(&self, targets_secret: bool) -> Result<(), String> {
        let violations = self.violations(targets_secret);
        if !violations.is_empty() {
            return Err(violations.join("\n"));
        }
        match self.engine_version.as_str() {
            "" | "v2" => Ok(()),
            other => Err(format!("unsupported template engine version: {other}")),
        }
    }

    /// Uses of Secret types that the control plane fills or trusts, and of paths that could set such a type.
    pub(super) fn violations(&self, targets_secret: bool) -> Vec<String> {
        let mut errors = Vec::new();
        let targets = || self.template_from.iter().map(|from| from.target.as_str());
        if self.secret_type == SERVICE_ACCOUNT_TOKEN {
            if self.metadata.annotations.contains_key(SERVICE_ACCOUNT_NAME) {
                errors.push(format!(
                    "template.type={SERVICE_ACCOUNT_TOKEN:?} with annotation {SERVICE_ACCOUNT_NAME:?} is not allowed"
                ));
            }
            if targets().any(|target| Section::parse(target) == Some(Section::Annotations)) {
                errors.push(format!(
                    "template.type={SERVICE_ACCOUNT_TOKEN:?} with templateFrom target=\"Annotations\" is not allowed"
                ));
            }
        }
        if self.secret_type == BOOTSTRAP_TOKEN {
            errors.push(format!("template.type={BOOTSTRAP_TOKEN:?} is not allowed"));
        }
        if targets_secret {
            errors.extend(targets().filter(|target| Section::parse(target).is_none()).map(invalid_target));
        }
        errors
    }
}

fn is_document(template_as: &str) -> Result<bool, String> {
    match template_as {
        "" | "Values" => Ok(false),
        "KeysAndValues" => Ok(true),
        other => Err(format!("unknown scope '{other}': expected 'Values' or 'KeysAndValues'")),
    }
}

fn invalid_target(target: &str) -> String {
    format!(
        "templateFrom target={target:?} is not allowed when targeting a Secret, must be one of \"Data\", \"Annotations\" or \"Labels\""
    )
}

/// Whether the inline text of a template calls a function that makes a credential. A salted hash is none.
/// Any mention counts without an `engine`, which has the delimiters, and in a text that it cannot read.
pub(super) fn calls_random_function(template: &serde_json::Value, engine: Option<&Engine>) -> bool {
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
    let data = template["data"].as_object().into_iter().flat_map(|data| data.values());
    let literals = template["templateFrom"].as_array().into_iter().flatten().map(|from| &from["literal"]);
    let mut texts = data.chain(literals).filter_map(serde_json::Value::as_str);
    let is_random = |name: &str| PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    texts.any(|text| {
        let calls = engine.and_then(|engine| engine.calls(text.as_bytes(), is_random).ok());
        calls.unwrap_or_else(|| PREFIXES.iter().any(|prefix| text.contains(prefix)))
    })
}

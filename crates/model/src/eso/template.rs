//! The template of an ExternalSecret or PushSecret, and the rules that it must follow.

use schemars::JsonSchema;
use serde::Deserialize;

use super::SpecError;
use super::common::{self, Name};
use crate::Labels;

const SERVICE_ACCOUNT_TOKEN: &str = "kubernetes.io/service-account-token";
const SERVICE_ACCOUNT_NAME: &str = "kubernetes.io/service-account.name";
const BOOTSTRAP_TOKEN: &str = "bootstrap.kubernetes.io/token";

/// Builds a Secret from the values with Go templates.
#[derive(Clone, PartialEq, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Template {
    /// The Secret's type.
    #[serde(rename = "type")]
    pub secret_type: String,
    /// Version of the template engine.
    #[schemars(extend("default" = "v2", "enum" = ["v2"]))]
    pub engine_version: String,
    /// Replace keeps only the rendered keys. Merge also keeps the input keys.
    #[schemars(extend("default" = "Replace", "enum" = ["Replace", "Merge"]))]
    pub merge_policy: String,
    /// One template per key. Takes precedence over templateFrom.
    pub data: Labels,
    pub metadata: TemplateMetadata,
    /// Further templates, applied in order.
    pub template_from: Box<[TemplateFrom]>,
}

/// Metadata of the Secret.
#[derive(Clone, PartialEq, Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TemplateMetadata {
    /// One template per annotation.
    pub annotations: Labels,
    /// One template per label.
    pub labels: Labels,
    /// Finalizers to add.
    pub finalizers: Vec<String>,
}

#[derive(Clone, PartialEq, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct TemplateFrom {
    /// A ConfigMap in this namespace that holds templates.
    pub config_map: Option<TemplateSource>,
    /// A Secret in this namespace that holds templates.
    pub secret: Option<TemplateSource>,
    /// A template whose output is a YAML map of keys and values.
    pub literal: Option<String>,
    /// Destination of the output: Data, Annotations, Labels, or a field path of a generic target.
    #[schemars(extend("default" = "Data"))]
    pub target: String,
    #[schemars(schema_with = "common::decoding")]
    pub values_decoding_strategy: String,
}

#[derive(Clone, PartialEq, Default, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(extend("required" = ["name", "items"]))]
pub struct TemplateSource {
    #[schemars(with = "Name")]
    pub name: String,
    /// The keys that hold templates.
    pub items: Vec<TemplateItem>,
}

#[derive(Clone, PartialEq, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("required" = ["key"]))]
pub struct TemplateItem {
    #[schemars(schema_with = "common::key")]
    pub key: String,
    /// Values stores the output under the same key. KeysAndValues parses the output as a YAML map.
    #[schemars(extend("default" = "Values", "enum" = ["Values", "KeysAndValues"]))]
    pub template_as: String,
}

/// Shows nothing, because users write passwords into templates.
impl std::fmt::Debug for Template {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Template").finish_non_exhaustive()
    }
}

/// The kind of an object that holds templates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SourceKind {
    ConfigMap,
    Secret,
}

impl TemplateFrom {
    /// Returns the ConfigMap and the Secret from which this entry reads templates, where it names them.
    pub fn references(&self) -> impl Iterator<Item = (SourceKind, &TemplateSource)> {
        let both = [(SourceKind::ConfigMap, &self.config_map), (SourceKind::Secret, &self.secret)];
        both.into_iter().filter_map(|(kind, reference)| Some((kind, reference.as_ref()?)))
    }
}

/// A map of the target object that a template can write entries into.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Section {
    Data,
    Labels,
    Annotations,
}

impl Section {
    /// Parses the `target` of a `templateFrom` entry, ignoring case. Returns `None` for anything else, such as a field
    /// path of a generic target.
    pub fn parse(target: &str) -> Option<Self> {
        let names = [
            ("", Self::Data),
            ("data", Self::Data),
            ("labels", Self::Labels),
            ("annotations", Self::Annotations),
        ];
        names.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(target)).map(|(_, section)| section)
    }
}

impl Template {
    /// Returns the kinds and names of the ConfigMaps and Secrets that `templateFrom` reads.
    pub fn sources(&self) -> impl Iterator<Item = (SourceKind, &str)> {
        let references = self.template_from.iter().flat_map(TemplateFrom::references);
        references.map(|(kind, reference)| (kind, reference.name.as_str()))
    }

    /// Whether the Secret gets the fetched values in addition to the rendered ones.
    pub fn keeps_fetched(&self) -> bool {
        self.merge_policy == "Merge" || (self.data.is_empty() && self.template_from.is_empty())
    }

    /// Whether the template may produce the data key `key`. With `templateFrom`, any key is possible.
    pub fn may_render(&self, key: &str) -> bool {
        self.data.contains_key(key) || !self.template_from.is_empty()
    }

    /// Validates the template. The controller calls this too, so that a missing admission webhook does not bypass the
    /// rules. `targets_secret` is false for a generic target.
    pub fn check(&self, targets_secret: bool) -> Result<(), SpecError> {
        let violations = self.violations(targets_secret);
        if !violations.is_empty() {
            return Err(SpecError::ForbiddenTemplate(violations));
        }
        if !["", "Replace", "Merge"].contains(&self.merge_policy.as_str()) {
            return Err(SpecError::MergePolicy(self.merge_policy.clone()));
        }
        match self.engine_version.as_str() {
            "" | "v2" => Ok(()),
            other => Err(SpecError::EngineVersion(other.to_owned())),
        }
    }

    /// Returns a message for each use of a Secret type that the control plane fills or trusts, and for each field path
    /// that could set such a type.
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

/// Builds the error message for a `templateFrom` target that is not a [`Section`] of a Secret.
pub fn invalid_target(target: &str) -> String {
    format!(
        "templateFrom target={target:?} is not allowed when targeting a Secret, must be one of \"Data\", \"Annotations\" or \"Labels\""
    )
}

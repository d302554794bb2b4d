//! The kinds of object whose keys a pod can hold.

use std::fmt;

use coffer_runtime::api::{CONFIG_MAPS, Resource, SECRETS};
use serde::{Deserialize, Serialize};

use crate::kinds;

/// The kind of an object from which pods get variables or files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub enum InputKind {
    /// A Secret.
    #[default]
    Secret,
    /// A ConfigMap.
    ConfigMap,
    /// A SecretProviderClass, whose keys are the objects that it mounts. Only automatic restarts follow it.
    ProviderClass,
}

impl InputKind {
    /// The kinds whose values are stored in the API server.
    pub const ALL: [Self; 2] = [Self::Secret, Self::ConfigMap];
    /// The kinds in [`Self::ALL`], and SecretProviderClasses, which only automatic restarts watch.
    pub const WITH_CLASSES: [Self; 3] = [Self::Secret, Self::ConfigMap, Self::ProviderClass];

    /// Its resource in the API.
    pub fn resource(self) -> &'static Resource {
        match self {
            Self::Secret => &SECRETS,
            Self::ConfigMap => &CONFIG_MAPS,
            Self::ProviderClass => &kinds::PROVIDER_CLASSES,
        }
    }

    /// The kind in lower case, as kubectl prints it before a name.
    pub fn lowercase(self) -> &'static str {
        match self {
            Self::Secret => "secret",
            Self::ConfigMap => "configmap",
            Self::ProviderClass => "secretproviderclass",
        }
    }
}

/// Displays the kind as a manifest spells it, such as `ConfigMap`.
impl fmt::Display for InputKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.resource().kind)
    }
}

/// A Secret or ConfigMap in a known namespace. It is displayed as `secret/NAME` or `configmap/NAME`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Input {
    /// Its kind.
    pub kind: InputKind,
    /// Its name.
    pub name: String,
}

impl Input {
    /// The object of this kind and name.
    pub fn new(kind: InputKind, name: impl Into<String>) -> Self {
        Self { kind, name: name.into() }
    }
}

impl fmt::Display for Input {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.kind.lowercase(), self.name)
    }
}

impl From<Input> for String {
    fn from(input: Input) -> Self {
        input.to_string()
    }
}

impl TryFrom<String> for Input {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let parse = |kind: InputKind| {
            let name = text.strip_prefix(kind.lowercase())?.strip_prefix('/')?;
            is_name(name).then(|| Self::new(kind, name))
        };
        InputKind::WITH_CLASSES.into_iter().find_map(parse).ok_or("expected secret/NAME or configmap/NAME")
    }
}

/// Whether `name` can be the name of an object, and so is safe as a segment of a URL's path.
pub fn is_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

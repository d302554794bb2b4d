//! `PodSecurityConfiguration`, and the levels and versions that it shares with namespace labels.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use coffer_types::codec::json::Decoded;
use coffer_types::validation::field::{FieldError, FieldErrors, Path};
use coffer_types::{Value, names};

use crate::document::{Fields, Rejected, Schema, Shape, strings};

const DEFAULTS: Fields = &[
    ("enforce", Shape::String),
    ("enforce-version", Shape::String),
    ("audit", Shape::String),
    ("audit-version", Shape::String),
    ("warn", Shape::String),
    ("warn-version", Shape::String),
];

const NAMES: Shape = Shape::List(&Shape::String);
const EXEMPTIONS: Fields = &[("usernames", NAMES), ("namespaces", NAMES), ("runtimeClasses", NAMES)];

const SCHEMA: Schema = Schema {
    kind: "PodSecurityConfiguration",
    api_versions: &[
        "pod-security.admission.config.k8s.io/v1",
        "pod-security.admission.config.k8s.io/v1beta1",
        "pod-security.admission.config.k8s.io/v1alpha1",
    ],
    fields: &[
        ("defaults", Shape::Struct("PodSecurityDefaults", DEFAULTS)),
        ("exemptions", Shape::Struct("PodSecurityExemptions", EXEMPTIONS)),
    ],
};

/// The configuration of the PodSecurity plugin.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Configuration {
    /// The policy of a namespace without labels.
    pub defaults: Policy,
    /// Namespaces whose pods are not checked.
    pub exempt_namespaces: BTreeSet<String>,
    /// Runtime classes whose pods are not checked.
    pub exempt_runtime_classes: BTreeSet<String>,
    /// Users whose pods are not checked.
    pub exempt_users: BTreeSet<String>,
}

/// The Pod Security Standard that applies in each of the three modes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Policy {
    /// A pod that violates this standard is rejected.
    pub enforce: Standard,
    /// Violations of this standard are recorded in the audit log.
    pub audit: Standard,
    /// Violations of this standard are returned to the client as warnings.
    pub warn: Standard,
}

/// A Pod Security Standard, such as `restricted:v1.30`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Standard {
    /// How strict the standard is.
    pub level: Level,
    /// The Kubernetes version that defines the level.
    pub version: Version,
}

/// A level of the Pod Security Standards, ordered by strictness.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// No restrictions.
    #[default]
    Privileged,
    /// Prevents known privilege escalations.
    Baseline,
    /// Prevents known privilege escalations and also requires hardening, such as running as a non-root user.
    Restricted,
}

/// A version of the Pod Security Standards, ordered by age.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// The standards as of Kubernetes `v1.N`.
    Minor(i64),
    /// The newest standards, which labels call `latest`.
    #[default]
    Latest,
}

impl Level {
    /// Returns the level's name, as namespace labels and messages spell it.
    pub fn as_str(self) -> &'static str {
        ["privileged", "baseline", "restricted"][self as usize]
    }
}

impl FromStr for Level {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let mut levels = [Self::Privileged, Self::Baseline, Self::Restricted].into_iter();
        levels.find(|level| level.as_str() == name).ok_or("must be one of privileged, baseline, restricted")
    }
}

impl FromStr for Version {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let minor = name.strip_prefix("v1.").and_then(|minor| minor.parse().ok()).filter(|minor| 0 <= *minor);
        let version = minor.map_or(Self::Latest, Self::Minor);
        // The round trip also rejects signs and leading zeros.
        if version.to_string() == name { Ok(version) } else { Err(r#"must be "latest" or "v1.x""#) }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Minor(minor) => write!(formatter, "v1.{minor}"),
            Self::Latest => formatter.write_str("latest"),
        }
    }
}

impl fmt::Display for Standard {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.level.as_str(), self.version)
    }
}

pub(super) fn read(document: Decoded) -> Result<Configuration, Rejected> {
    let tree = SCHEMA.check(document)?;
    let mut errors = FieldErrors::new();

    let [enforce, warn, audit] = ["enforce", "warn", "audit"].map(|mode| Standard {
        level: read_default(&tree, mode, &mut errors),
        version: read_default(&tree, &format!("{mode}-version"), &mut errors),
    });
    let username =
        |name: &str| Vec::from_iter(name.is_empty().then(|| "username must not be empty".to_owned()));
    let config = Configuration {
        defaults: Policy { enforce, audit, warn },
        exempt_namespaces: exemptions(&tree, "namespaces", names::is_dns1123_label, &mut errors),
        exempt_runtime_classes: exemptions(&tree, "runtimeClasses", names::is_dns1123_subdomain, &mut errors),
        exempt_users: exemptions(&tree, "usernames", username, &mut errors),
    };
    Rejected::unless_empty(errors).map(|()| config)
}

/// Parses the field `defaults.<name>`. If it is unset or invalid, the result is the type's default.
fn read_default<T: FromStr<Err = &'static str> + Default>(
    tree: &Value,
    name: &str,
    errors: &mut FieldErrors,
) -> T {
    let value = tree.str_at(&["defaults", name]);
    value.parse().unwrap_or_else(|detail| {
        if !value.is_empty() {
            errors.push(FieldError::invalid(&Path::of(&["defaults", name]), value, detail));
        }
        T::default()
    })
}

fn exemptions(
    tree: &Value,
    list: &str,
    validate: fn(&str) -> Vec<String>,
    errors: &mut FieldErrors,
) -> BTreeSet<String> {
    let mut exempt = BTreeSet::new();
    for (index, name) in strings(tree.get("exemptions").unwrap_or(&Value::Null), list).iter().enumerate() {
        let path = Path::of(&["exemptions", list]).index(index);
        let problems = validate(name);
        if !problems.is_empty() {
            errors.push(FieldError::invalid(&path, name, problems.join(", ")));
        } else if !exempt.insert(name.clone()) {
            errors.push(FieldError::duplicate(&path, name));
        }
    }
    exempt
}

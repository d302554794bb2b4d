//! The table of every name under `coffer.dev`, and the mistakes that it reveals. Pure.
//!
//! A row says which kinds read the name, how its value is parsed, and whether it requests a generated value. The
//! operator, its webhook and the commands all consult this table, and the manual's page of names is generated from it.
//!
//! ```
//! use coffer_model::annotations::names::{self, Kind};
//!
//! let annotations = [("coffer.dev/pause".to_owned(), "true".to_owned())].into();
//! let mistakes = names::mistakes(Kind::ExternalSecret, &Default::default(), &annotations);
//! assert_eq!(mistakes[0].remedy.as_deref(), Some("did you mean coffer.dev/paused?"));
//! assert!(!names::requests_value("coffer.dev/pause"));
//! ```

mod mistakes;
mod records;
mod settings;
mod spelling;
pub mod values;

pub use self::mistakes::{Mistake, mistakes};
pub use self::spelling::is_meant_for_coffer;
use self::values::Syntax;

/// The names under one heading of the manual.
pub struct Section {
    /// The heading of the section in the manual.
    pub title: &'static str,
    /// The rows of the section's table.
    pub names: &'static [Name],
}

/// Every name under `coffer.dev`, grouped as in the manual.
pub static SECTIONS: [Section; 10] = [
    Section { title: "Names that you set", names: settings::SETTINGS },
    Section { title: "Names that commands set", names: settings::REQUESTS },
    Section { title: "Names that you read", names: records::REPORTS },
    Section { title: "Syncing", names: records::SYNCING },
    Section { title: "Pushing", names: records::PUSHING },
    Section { title: "Credentials, rotations and restarts", names: records::CREDENTIALS },
    Section { title: "Encryption keys and replication", names: records::KEYS },
    Section { title: "API server, node and chart", names: records::COMPONENTS },
    Section { title: "Names that are never stored", names: records::UNSTORED },
    Section { title: "Names without effect", names: records::RETIRED },
];

/// The description of one label, annotation or other name under `coffer.dev`.
pub struct Name {
    /// The name. A final `HASH` stands for any ending.
    pub name: &'static str,
    /// Who writes the name.
    pub writer: Writer,
    /// What the name is, such as an annotation or a label.
    pub form: Form,
    /// The kinds on which Coffer reads the name. For a name that Coffer writes itself, this lists at most
    /// ExternalSecrets and PushSecrets.
    pub kinds: &'static [Kind],
    /// The valid values, for a name that a person sets.
    pub syntax: Option<&'static Syntax>,
    /// Whether changing this annotation on an ExternalSecret makes its generators produce new values.
    pub requests_value: bool,
    /// Where the name occurs, in the manual's Markdown.
    pub location: &'static str,
    /// What the name does or holds, in the manual's Markdown.
    pub description: &'static str,
}

/// Who sets a label, annotation or other name under `coffer.dev`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Writer {
    /// A person sets the name in a manifest.
    Person,
    /// A `coffer` command sets the name to send a request to a controller.
    Command,
    /// Coffer sets the name to record its own state.
    Coffer,
}

/// Whether a name is an annotation, a label or something else.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// An annotation.
    Annotation,
    /// A label.
    Label,
    /// Anything else. The string is the manual's term for it, such as "finalizer".
    Other(&'static str),
}

/// The kinds of object on which Coffer reads its labels and annotations, so that a misplaced one can be reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// An ExternalSecret.
    ExternalSecret,
    /// A PushSecret.
    PushSecret,
    /// A Secret.
    Secret,
    /// A ConfigMap.
    ConfigMap,
    /// A Deployment, StatefulSet, DaemonSet or Argo Rollout.
    Workload,
    /// An EtcdEncryptionConfig.
    EtcdEncryptionConfig,
    /// A ClusterGenerator.
    ClusterGenerator,
    /// A generator of the kind Webhook.
    WebhookGenerator,
    /// Any object that has no setting, and the template of a pod.
    Other,
}

impl Kind {
    /// Classifies the `kind` of a manifest.
    pub fn of(kind: &str) -> Self {
        match kind {
            "ExternalSecret" => Self::ExternalSecret,
            "PushSecret" => Self::PushSecret,
            "Secret" => Self::Secret,
            "ConfigMap" => Self::ConfigMap,
            "Deployment" | "StatefulSet" | "DaemonSet" | "Rollout" => Self::Workload,
            "EtcdEncryptionConfig" => Self::EtcdEncryptionConfig,
            "ClusterGenerator" => Self::ClusterGenerator,
            "Webhook" => Self::WebhookGenerator,
            _ => Self::Other,
        }
    }
}

/// Returns the descriptions of the labels and annotations under `coffer.dev` that a person sets.
pub fn settings() -> &'static [Name] {
    settings::SETTINGS
}

/// Finds the description of the label or annotation `name` under `coffer.dev`, which has to be spelled exactly.
pub fn find(name: &str) -> Option<&'static Name> {
    let mut rows = SECTIONS.iter().flat_map(|section| section.names);
    rows.find(|row| match row.name.strip_suffix("HASH") {
        Some(prefix) => name.starts_with(prefix),
        None => row.name == name,
    })
}

/// Whether a new value of the annotation `name` makes the generators of an ExternalSecret produce new values. Only
/// `force-sync`, with or without the domain of the External Secrets Operator, and Coffer's own requests do.
pub fn requests_value(name: &str) -> bool {
    name.strip_prefix("external-secrets.io/").unwrap_or(name) == super::rotation::FORCE_SYNC
        || find(name).is_some_and(|row| row.requests_value)
}

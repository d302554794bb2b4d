//! `AdmissionConfiguration` and the configuration kinds of admission plugins.

pub mod event_rate_limit;
pub mod pod_security;
pub mod resource_quota;

use std::path::{Path, PathBuf};

use coffer_types::Value;
use coffer_types::codec::json::Decoded;
use coffer_types::validation::field::{self, FieldError};

use crate::document::{self, Fields, Read, Rejected, Schema, Shape};

const V1: &str = "apiserver.config.k8s.io/v1";

const PLUGIN: Fields = &[("name", Shape::String), ("path", Shape::String), ("configuration", Shape::Any)];

pub(crate) const SCHEMA: Schema = Schema {
    kind: "AdmissionConfiguration",
    api_versions: &[V1, "apiserver.k8s.io/v1alpha1"],
    fields: &[("plugins", Shape::List(&Shape::Struct("AdmissionPluginConfiguration", PLUGIN)))],
};

/// The admission plugins that take a configuration, each with the `kind` of that configuration.
pub(crate) const CONFIGURABLE: [(&str, &str); 7] = [
    ("EventRateLimit", "Configuration"),
    ("MutatingAdmissionPolicy", "MutatingAdmissionPolicyConfiguration"),
    ("MutatingAdmissionWebhook", "WebhookAdmissionConfiguration"),
    ("PodSecurity", "PodSecurityConfiguration"),
    ("ResourceQuota", "ResourceQuotaConfiguration"),
    ("ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyConfiguration"),
    ("ValidatingAdmissionWebhook", "WebhookAdmissionConfiguration"),
];

/// The validated configuration of all plugins.
#[derive(Debug, Clone, Default)]
pub struct AdmissionConfiguration {
    /// The defaults and exemptions of PodSecurity.
    pub pod_security: pod_security::Configuration,
    /// The limits of EventRateLimit.
    pub event_limits: Vec<event_rate_limit::Limit>,
    /// The resources that ResourceQuota admits only under a quota.
    pub limited_resources: Vec<resource_quota::LimitedResource>,
    /// The kubeconfig with credentials for mutating webhooks.
    pub mutating_kubeconfig: Option<PathBuf>,
    /// The kubeconfig with credentials for validating webhooks.
    pub validating_kubeconfig: Option<PathBuf>,
    /// The plugins that set `staticManifestsDir`.
    pub static_manifests: Vec<&'static str>,
    /// The names of the file's entries that have no effect, because their plugin is not enabled or takes no
    /// configuration.
    pub ignored: Vec<String>,
}

impl AdmissionConfiguration {
    /// Parses `bytes`, the content of `file`, and the configuration of each enabled plugin.
    ///
    /// # Errors
    /// When a file is invalid or unreadable.
    pub fn load(
        file: &Path,
        bytes: &[u8],
        read: Read<'_>,
        is_enabled: &dyn Fn(&str) -> bool,
    ) -> Result<Self, String> {
        let tree = SCHEMA.decode(bytes).map_err(|error| format!("failed to read plugin config: {error}"))?;
        let names = tree.items_at(&["plugins"]).iter().map(|entry| entry.str_at(&["name"]));
        let is_read = |name: &str| is_enabled(name) && CONFIGURABLE.iter().any(|(plugin, _)| *plugin == name);
        let ignored = names.filter(|name| !is_read(name)).map(str::to_owned).collect();
        let mut config = Self { ignored, ..Self::default() };

        for (_, plugin, source) in entries(file, &tree).filter(|(_, plugin, _)| is_enabled(plugin)) {
            let result = match source {
                Source::Inline(document) => config.set(plugin, document),
                Source::File(path) => config.set_from_file(plugin, &open(&path, read)?),
            };
            result.map_err(|error| format!("couldn't init admission plugin \"{plugin}\": {error}"))?;
        }
        Ok(config)
    }

    pub(crate) fn set_from_file(&mut self, plugin: &'static str, bytes: &[u8]) -> Result<(), Rejected> {
        // Upstream's PodSecurity alone accepts an empty file.
        if plugin == "PodSecurity" && bytes.is_empty() {
            return Ok(());
        }
        self.set(plugin, document::parse(bytes)?)
    }

    pub(crate) fn set(&mut self, plugin: &'static str, document: Decoded) -> Result<(), Rejected> {
        if !document.object.str_at(&["staticManifestsDir"]).is_empty() {
            self.static_manifests.push(plugin);
        }
        match plugin {
            "EventRateLimit" => self.event_limits = event_rate_limit::read(document)?,
            "PodSecurity" => self.pod_security = pod_security::read(document)?,
            "ResourceQuota" => self.limited_resources = resource_quota::read(document)?,
            "MutatingAdmissionWebhook" => self.mutating_kubeconfig = read_webhook(document)?,
            "ValidatingAdmissionWebhook" => self.validating_kubeconfig = read_webhook(document)?,
            "MutatingAdmissionPolicy" => check_policy("MutatingAdmissionPolicyConfiguration", document)?,
            "ValidatingAdmissionPolicy" => check_policy("ValidatingAdmissionPolicyConfiguration", document)?,
            _ => {}
        }
        Ok(())
    }
}

/// The location of a plugin's configuration.
pub(crate) enum Source {
    Inline(Decoded),
    File(PathBuf),
}

/// Returns the index, name and source of the first entry for each configurable plugin.
pub(crate) fn entries(file: &Path, tree: &Value) -> impl Iterator<Item = (usize, &'static str, Source)> {
    let entries = tree.items_at(&["plugins"]);
    CONFIGURABLE.into_iter().filter_map(move |(plugin, _)| {
        let (index, entry) =
            entries.iter().enumerate().find(|(_, entry)| entry.str_at(&["name"]) == plugin)?;
        let source = match (entry.present("configuration"), entry.str_at(&["path"])) {
            (Some(inline), _) => {
                Source::Inline(Decoded { object: inline.clone(), strict_errors: Vec::new() })
            }
            (None, "") => return None,
            (None, path) => Source::File(file.parent().unwrap_or(file).join(path)),
        };
        Some((index, plugin, source))
    })
}

pub(crate) fn open(path: &Path, read: Read<'_>) -> Result<Vec<u8>, String> {
    read(path)
        .map_err(|error| format!("Couldn't open admission plugin configuration {}: {error}", path.display()))
}

/// Validates a `WebhookAdmissionConfiguration`, and returns the path of its kubeconfig.
fn read_webhook(document: Decoded) -> Result<Option<PathBuf>, Rejected> {
    let fields = &[("kubeConfigFile", Shape::String), ("staticManifestsDir", Shape::String)];
    let tree =
        Schema { kind: "WebhookAdmissionConfiguration", api_versions: &[V1], fields }.check(document)?;
    let kubeconfig = absolute_path(&tree, "kubeConfigFile")?;
    absolute_path(&tree, "staticManifestsDir")?;
    Ok(kubeconfig)
}

fn check_policy(kind: &'static str, document: Decoded) -> Result<(), Rejected> {
    let schema = Schema { kind, api_versions: &[V1], fields: &[("staticManifestsDir", Shape::String)] };
    absolute_path(&schema.check(document)?, "staticManifestsDir").map(drop)
}

fn absolute_path(tree: &Value, name: &str) -> Result<Option<PathBuf>, Rejected> {
    match tree.str_at(&[name]) {
        "" => Ok(None),
        path if path.starts_with('/') => Ok(Some(path.into())),
        path => {
            let error = FieldError::invalid(&field::Path::new(name), path, "must be an absolute file path");
            Err(Rejected::Invalid(vec![error]))
        }
    }
}

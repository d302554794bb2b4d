//! The spec of the EtcdEncryptionConfig: its defaults and rules.

use std::fmt;
use std::num::NonZeroU32;
use std::time::Duration;

use coffer_types::go::duration;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::file::KeyFile;
use super::kinds::{PLAINTEXT_RESOURCES, ROOT_SECRET};
use super::layout::{Plan, covers};
use super::machine::{Approval, Policy, Strategy};

const SHORTEST_INTERVAL: Duration = Duration::from_secs(3600);
const DEFAULT_RATE: u32 = 20;

/// The error for switching to a KMS while Coffer manages local keys. The agents would keep writing the encryption
/// files, and so displace the plugin.
pub(super) const LOCAL_KEYS_MANAGED: &str = "spec.type: cannot become kms while Coffer manages the files; run \
    kubectl delete eec default, make the plugin the first provider, and then run coffer keys init --follow-kms";

/// The spec of the EtcdEncryptionConfig, before validation by [`Spec::policy`].
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Spec {
    #[serde(rename = "type")]
    provider: String,
    pub(super) resources: Vec<String>,
    rotation_interval: String,
    pub(super) key_strategy: String,
    pub(super) deterministic: Deterministic,
    pub(super) keep_revisions: usize,
    prune_delay: String,
    migration: Json,
    pub(super) nodes: Vec<String>,
    #[serde(rename = "replaceKMS")]
    replace_kms: bool,
}

impl Default for Spec {
    fn default() -> Self {
        Self {
            provider: "aesgcm".into(),
            resources: vec!["secrets".into(), "configmaps".into()],
            rotation_interval: "168h0m0s".into(),
            key_strategy: "random".into(),
            deterministic: Deterministic::default(),
            keep_revisions: 8,
            prune_delay: "1m".into(),
            migration: Json::Null,
            nodes: Vec::new(),
            replace_kms: false,
        }
    }
}

/// The settings of derived keys, from `spec.deterministic`.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Deterministic {
    #[serde(rename = "replicationGroupID")]
    pub(super) group: String,
    pub(super) dimension: String,
    pub(super) derivation_algorithm: String,
    root_secret_ref: Json,
    /// `None` for the default, which [`Spec::default_to_ready_approval`] changes.
    activation_policy: Option<ActivationPolicy>,
    pub(super) approval_delay: String,
}

/// When a derived key may become the write key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ActivationPolicy {
    /// After the approval delay.
    #[serde(rename = "timed-approval")]
    Timed,
    /// After `coffer keys approve`.
    #[serde(rename = "manual")]
    Manual,
    /// When the Standby has loaded it.
    #[serde(rename = "ready-approval")]
    Ready,
}

impl fmt::Display for ActivationPolicy {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(out)
    }
}

impl Default for Deterministic {
    fn default() -> Self {
        Self {
            group: String::new(),
            dimension: "default".into(),
            derivation_algorithm: "hkdf-sha512-v1".into(),
            root_secret_ref: Json::Null,
            activation_policy: None,
            approval_delay: "30m".into(),
        }
    }
}

impl Spec {
    /// The fields that the schema requires, with their defaults.
    pub(super) fn required() -> Json {
        let Self { provider, resources, rotation_interval, .. } = Self::default();
        json!({"type": provider, "resources": resources, "rotationInterval": rotation_interval})
    }

    /// The derivation settings, if keys are derived.
    pub(super) fn derivation(&self) -> Option<&Deterministic> {
        (self.key_strategy == "deterministic").then_some(&self.deterministic)
    }

    /// Whether a KMS plugin stays the writer, and the manager only migrates after its key has changed.
    pub(super) fn follows_kms(&self) -> bool {
        self.provider == "kms"
    }

    /// The most objects that a migration rewrites in a second.
    pub(super) fn rate(&self) -> NonZeroU32 {
        let rate =
            self.migration["qps"].as_u64().map_or(DEFAULT_RATE, |qps| qps.try_into().unwrap_or(u32::MAX));
        NonZeroU32::new(rate).unwrap_or(NonZeroU32::MIN)
    }

    /// Makes a new key wait for the Standby, unless the spec names a policy.
    pub(super) fn default_to_ready_approval(&mut self) {
        self.deterministic.activation_policy.get_or_insert(ActivationPolicy::Ready);
    }

    /// Validates the spec and converts it for the state machine. The error names the field and the broken rule.
    pub(super) fn policy(&self, paused: bool) -> Result<Policy, String> {
        let interval = Some(parse_duration("rotationInterval", &self.rotation_interval)?)
            .filter(|interval| !interval.is_zero());
        require(
            interval.is_none_or(|interval| SHORTEST_INTERVAL <= interval),
            "rotationInterval: must be at least 1h, or 0s for no schedule",
        )?;
        require(1 <= self.keep_revisions, "keepRevisions: must be at least 1")?;
        self.check_resources()?;

        let (strategy, lineage) = match (self.provider.as_str(), self.derivation()) {
            ("identity", None) => (Strategy::Plaintext, "identity".to_owned()),
            ("aesgcm", None) => (Strategy::Random, "random".to_owned()),
            // The KMS follower ignores the strategy. It reads only the pause and the prune delay.
            ("kms", None) => (Strategy::Random, "kms".to_owned()),
            ("aesgcm", Some(settings)) => (
                Strategy::Deterministic(settings.approval(interval)?),
                format!("{:?}/{:?}", settings.group, settings.dimension),
            ),
            _ => {
                return Err(
                    "spec.type: must be aesgcm, or identity or kms with the random strategy".to_owned()
                );
            }
        };

        Ok(Policy {
            strategy,
            lineage,
            resources: self.resources.clone(),
            interval,
            keep: self.keep_revisions,
            prune_delay: parse_duration("pruneDelay", &self.prune_delay)?,
            replace_kms: self.replace_kms,
            paused,
        })
    }

    fn check_resources(&self) -> Result<(), String> {
        let is_name = |name: &String| {
            !name.is_empty()
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"*.-".contains(&byte))
        };
        require(
            self.resources.iter().all(is_name),
            "resources: must be names such as secrets or deployments.apps",
        )?;

        let includes = |name: &str| self.resources.iter().any(|pattern| covers(pattern, name));
        require(
            includes("secrets"),
            "resources: must include secrets, because the keys are stored in Secrets",
        )?;
        require(
            self.derivation().is_none() || !PLAINTEXT_RESOURCES.into_iter().any(includes),
            "resources: must not include the kinds of cluster.alauda.io, which a Standby reads before it has a key",
        )?;

        // Rendering the rules runs the API server's own validation of the names.
        let rules = Plan { resources: self.resources.clone(), ..Plan::default() }.apply(&[]);
        KeyFile::default()
            .render("spec.resources", &rules, "")
            .map(drop)
            .map_err(|error| format!("spec.resources: {error}"))
    }
}

impl Deterministic {
    pub(super) fn root_secret(&self) -> &str {
        self.root_secret_ref["name"].as_str().filter(|name| !name.is_empty()).unwrap_or(ROOT_SECRET)
    }

    pub(super) fn activation_policy(&self) -> ActivationPolicy {
        self.activation_policy.unwrap_or(ActivationPolicy::Timed)
    }

    /// Validates the settings of derived keys, and returns how a new key is approved. `interval` is the time between
    /// rotations.
    fn approval(&self, interval: Option<Duration>) -> Result<Approval, String> {
        for (field, value, longest) in
            [("replicationGroupID", &self.group, 253), ("dimension", &self.dimension, 63)]
        {
            let is_valid = (1..=longest).contains(&value.len())
                && value.trim() == value
                && !value.contains(char::is_control);
            require(
                is_valid,
                &format!(
                    "deterministic.{field}: must be 1 to {longest} printable bytes without surrounding spaces"
                ),
            )?;
        }

        let delay = parse_duration("deterministic.approvalDelay", &self.approval_delay)?;
        match self.activation_policy() {
            ActivationPolicy::Timed => require(
                interval.is_none_or(|interval| delay < interval),
                "deterministic.approvalDelay: must be below rotationInterval",
            )
            .map(|()| Approval::Timed(delay)),
            ActivationPolicy::Manual => Ok(Approval::Manual),
            ActivationPolicy::Ready => Ok(Approval::Ready),
        }
    }
}

fn parse_duration(field: &str, value: &str) -> Result<Duration, String> {
    let nanoseconds = duration::parse(value)
        .map_err(|error| format!("spec.{field}: {error}; the largest unit is h, as in 168h"))?;
    nanoseconds
        .try_into()
        .map(Duration::from_nanos)
        .map_err(|_| format!("spec.{field}: must not be negative"))
}

fn require(holds: bool, rule: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(format!("spec.{rule}")) }
}

/// Formats a number of milliseconds as Go prints a duration, such as `1m30s`.
pub(super) fn format_millis(millis: u64) -> String {
    duration::format(i64::try_from(millis).unwrap_or(i64::MAX).saturating_mul(1_000_000))
}

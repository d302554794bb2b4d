//! The part of KubeletConfiguration that the node supports.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use coffer_types::codec::{json, yaml};
use coffer_types::names::{is_label_value, is_qualified_name};
use k8s_openapi::api::core::v1::Taint;
use serde::Deserialize;
use serde::de::{DeserializeOwned, Error as _};
use serde_json::Value as Json;

use crate::manager::Strategy;
use crate::pull::Verification;

/// The supported fields of `kubelet.config.k8s.io/v1beta1`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct KubeletConfiguration {
    /// The runtime's CRI socket, which is empty for a node without a runtime.
    pub container_runtime_endpoint: String,
    /// The address on which the node's HTTPS server listens.
    pub address: Option<IpAddr>,
    /// The port on which the node's HTTPS server listens.
    pub port: Option<u16>,
    /// The directory of container logs.
    pub pod_logs_dir: Option<PathBuf>,
    pub(crate) config_map_and_secret_change_detection_strategy: Strategy,
    #[serde(deserialize_with = "duration")]
    pub(crate) sync_frequency: Option<Duration>,
    pub(crate) tls_cert_file: Option<PathBuf>,
    pub(crate) tls_private_key_file: Option<PathBuf>,
    /// The resolved path of `authentication.x509.clientCAFile`.
    #[serde(skip)]
    pub(crate) client_ca_file: Option<PathBuf>,
    #[serde(rename = "clusterDNS")]
    pub(crate) cluster_dns: Vec<String>,
    pub(crate) cluster_domain: String,
    pub(crate) resolv_conf: Option<PathBuf>,
    pub(crate) cgroup_driver: String,
    pub(crate) max_pods: Option<u32>,
    pub(crate) register_with_taints: Option<Vec<Taint>>,
    pub(crate) seccomp_default: bool,
    pub(crate) allowed_unsafe_sysctls: Vec<String>,
    pub(crate) image_pull_credentials_verification_policy: Verification,
    pub(crate) preloaded_images_verification_allowlist: Vec<String>,
    authentication: Json,
    authorization: Json,
    /// The fields that the node does not support, which [`Self::ignored`] reports.
    #[serde(flatten)]
    others: BTreeMap<String, Json>,
}

impl KubeletConfiguration {
    /// Parses and validates a configuration in YAML or JSON. Relative paths are resolved against `directory`.
    pub fn parse(bytes: &[u8], directory: &Path) -> Result<Self, String> {
        let mut file: Self = decode(bytes, "KubeletConfiguration", &["v1beta1"])?;
        file.client_ca_file = file.authentication["x509"]["clientCAFile"].as_str().map(PathBuf::from);

        for path in [
            &mut file.tls_cert_file,
            &mut file.tls_private_key_file,
            &mut file.client_ca_file,
            &mut file.pod_logs_dir,
        ] {
            *path = path.take().filter(|path| !path.as_os_str().is_empty()).map(|path| directory.join(path));
        }

        // kubeadm writes a zero for a field that should have its default.
        file.sync_frequency.take_if(|period| period.is_zero());
        file.max_pods.take_if(|pods| *pods == 0);
        file.port.take_if(|port| *port == 0);

        file.validate()?;
        Ok(file)
    }

    /// Checks the rules that the field types cannot express. Each message begins with the name of a field.
    fn validate(&self) -> Result<(), String> {
        if self.tls_cert_file.is_some() != self.tls_private_key_file.is_some() {
            return Err("tlsCertFile and tlsPrivateKeyFile must be set together".to_owned());
        }
        if !matches!(self.cgroup_driver.as_str(), "" | "cgroupfs" | "systemd") {
            return Err("cgroupDriver: expected cgroupfs or systemd".to_owned());
        }
        for (index, taint) in self.register_with_taints.iter().flatten().enumerate() {
            check_taint(taint).map_err(|problem| format!("registerWithTaints[{index}].{problem}"))?;
        }
        self.image_pull_credentials_verification_policy.check(&self.preloaded_images_verification_allowlist)
    }

    /// Returns the names of the fields in the file that have no effect on this node.
    pub fn ignored(&self) -> Vec<&str> {
        let mut ignored: Vec<&str> = self.others.keys().map(String::as_str).collect();
        if self.authentication["anonymous"]["enabled"] == true {
            ignored.push("authentication.anonymous");
        }
        if self.authorization["mode"] == "AlwaysAllow" {
            ignored.push("authorization.mode");
        }
        ignored
    }

    /// Whether the node's server authenticates bearer tokens, which it does unless the file disables that.
    pub(crate) fn accepts_tokens(&self) -> bool {
        self.authentication["webhook"]["enabled"] != false
    }
}

/// Why an entry of `registerWithTaints` is invalid. Each message begins with the name of the field.
#[derive(Debug, thiserror::Error)]
enum TaintError {
    #[error("key: {0}")]
    Key(String),
    #[error("value: {0}")]
    Value(String),
    #[error("effect: expected NoSchedule, PreferNoSchedule or NoExecute")]
    Effect,
    #[error("timeAdded: must not be set")]
    TimeAdded,
}

fn check_taint(taint: &Taint) -> Result<(), TaintError> {
    if let Some(problem) = is_qualified_name(&taint.key).first() {
        return Err(TaintError::Key(problem.to_string()));
    }
    if let Some(problem) = is_label_value(taint.value.as_deref().unwrap_or_default()).first() {
        return Err(TaintError::Value(problem.to_string()));
    }
    if !matches!(taint.effect.as_str(), "NoSchedule" | "PreferNoSchedule" | "NoExecute") {
        return Err(TaintError::Effect);
    }
    if taint.time_added.is_some() {
        return Err(TaintError::TimeAdded);
    }
    Ok(())
}

/// Decodes a YAML or JSON document of the group `kubelet.config.k8s.io`, which must have this kind and one of
/// these versions.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8], kind: &str, versions: &[&str]) -> Result<T, String> {
    let mut encoded = Vec::new();
    json::encode_untyped(&yaml::decode_untyped(bytes).map_err(|error| error.0)?.object, &mut encoded);
    let mut fields: serde_json::Map<String, Json> = serde_json::from_slice(&encoded).unwrap_or_default();

    let version = fields.remove("apiVersion").unwrap_or_default();
    let version = version.as_str().and_then(|version| version.strip_prefix("kubelet.config.k8s.io/"));
    if fields.remove("kind").unwrap_or_default() != kind || !versions.contains(&version.unwrap_or_default()) {
        return Err(format!("expected kind {kind} with apiVersion kubelet.config.k8s.io/{}", versions[0]));
    }

    fields.retain(|_, value| !value.is_null());
    serde_path_to_error::deserialize(Json::Object(fields)).map_err(|error| {
        // A type error quotes the value, which may be a plugin's credential.
        let message = error.inner().to_string();
        match message.rsplit_once(", expected ").filter(|_| message.starts_with("invalid type")) {
            Some((_, expected)) => format!("{}: expected {expected}", error.path()),
            None => error.to_string(),
        }
    })
}

/// Deserializes an optional duration in Go's syntax, such as `1m30s`.
pub(crate) fn duration<'de, D: serde::Deserializer<'de>>(input: D) -> Result<Option<Duration>, D::Error> {
    let text = Option::<String>::deserialize(input)?;
    text.map(|text| coffer_types::go::duration::parse_non_negative(&text).map_err(D::Error::custom))
        .transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(lines: &str) -> Result<KubeletConfiguration, String> {
        let text = format!("apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n{lines}");
        KubeletConfiguration::parse(text.as_bytes(), Path::new("/etc"))
    }

    #[test]
    fn kubeadms_zero_values_mean_defaults() {
        let file = parse(
            "syncFrequency: 0s\nclusterDNS:\nstaticPodPath: /m\nauthentication: {x509: {clientCAFile: ca}}",
        )
        .unwrap();
        assert_eq!((file.sync_frequency, file.ignored()), (None, vec!["staticPodPath"]));
        assert_eq!(file.client_ca_file, Some("/etc/ca".into()));
    }

    #[test]
    fn an_invalid_field_is_named() {
        for line in [
            "configMapAndSecretChangeDetectionStrategy: watch",
            "syncFrequency: 10",
            "port: 70000",
            "tlsCertFile: a",
            "registerWithTaints: [{effect: NoSchedule}]",
            "registerWithTaints: [{key: a, value: 'b c', effect: NoSchedule}]",
            "registerWithTaints: [{key: a, effect: Never}]",
            "registerWithTaints: [{key: a, effect: NoExecute, timeAdded: '2026-01-01T00:00:00Z'}]",
            "preloadedImagesVerificationAllowlist: [a.example/*]",
        ] {
            let error = parse(line).err().expect(line);
            assert!(error.starts_with(line.split(':').next().unwrap()), "{error}");
        }
    }
}

//! The node's options, and the part of KubeletConfiguration that sets them.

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

use crate::Runtime;
use crate::manager::Strategy;
use crate::pull::Verification;

/// Options of [`crate::run_with`].
#[derive(Default)]
#[non_exhaustive]
pub struct Settings {
    /// The content of `--config`.
    pub file: KubeletConfiguration,
    /// Without a runtime the node only writes files.
    pub runtime: Option<Runtime>,
}

/// The supported fields of `kubelet.config.k8s.io/v1beta1`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct KubeletConfiguration {
    /// The CRI socket; empty for no runtime.
    pub container_runtime_endpoint: String,
    /// The address of the node's server.
    pub address: Option<IpAddr>,
    /// Its port.
    pub port: Option<u16>,
    /// The directory of container logs.
    pub pod_logs_dir: Option<PathBuf>,
    pub(crate) config_map_and_secret_change_detection_strategy: Strategy,
    #[serde(deserialize_with = "duration")]
    pub(crate) sync_frequency: Option<Duration>,
    pub(crate) tls_cert_file: Option<PathBuf>,
    pub(crate) tls_private_key_file: Option<PathBuf>,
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
    #[serde(flatten)]
    others: BTreeMap<String, Json>,
}

impl KubeletConfiguration {
    /// Parses YAML or JSON. Relative paths start at `directory`.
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
        // kubeadm writes zero values for defaults.
        file.sync_frequency.take_if(|period| period.is_zero());
        file.max_pods.take_if(|pods| *pods == 0);
        file.port.take_if(|port| *port == 0);
        if file.tls_cert_file.is_some() != file.tls_private_key_file.is_some() {
            return Err("tlsCertFile and tlsPrivateKeyFile must be set together".to_owned());
        }
        if !matches!(file.cgroup_driver.as_str(), "" | "cgroupfs" | "systemd") {
            return Err("cgroupDriver: expected cgroupfs or systemd".to_owned());
        }
        for (index, taint) in file.register_with_taints.iter().flatten().enumerate() {
            check_taint(taint).map_err(|problem| format!("registerWithTaints[{index}].{problem}"))?;
        }
        file.image_pull_credentials_verification_policy
            .check(&file.preloaded_images_verification_allowlist)?;
        Ok(file)
    }

    /// The fields in the file that have no effect.
    pub fn ignored(&self) -> Vec<&str> {
        let anonymous =
            (self.authentication["anonymous"]["enabled"] == true).then_some("authentication.anonymous");
        let mode = (self.authorization["mode"] == "AlwaysAllow").then_some("authorization.mode");
        self.others.keys().map(String::as_str).chain(anonymous).chain(mode).collect()
    }

    pub(crate) fn accepts_tokens(&self) -> bool {
        self.authentication["webhook"]["enabled"] != false
    }
}

fn check_taint(taint: &Taint) -> Result<(), String> {
    if let Some(problem) = is_qualified_name(&taint.key).first() {
        return Err(format!("key: {problem}"));
    }
    if let Some(problem) = is_label_value(taint.value.as_deref().unwrap_or_default()).first() {
        return Err(format!("value: {problem}"));
    }
    if !matches!(taint.effect.as_str(), "NoSchedule" | "PreferNoSchedule" | "NoExecute") {
        return Err("effect: expected NoSchedule, PreferNoSchedule or NoExecute".to_owned());
    }
    if taint.time_added.is_some() {
        return Err("timeAdded: must not be set".to_owned());
    }
    Ok(())
}

/// Decodes a document of the group `kubelet.config.k8s.io`.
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

/// Reads a Go duration.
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

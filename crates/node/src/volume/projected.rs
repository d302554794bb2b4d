//! Projected volumes: one directory made of Secrets, ConfigMaps, fields of the pod and tokens.
//!
//! Trust bundles and pod certificates are not supported. Like any source that is unavailable, such a source
//! fails the whole volume.

use std::collections::BTreeSet;
use std::sync::Arc;

use coffer_types::SecretBytes;
use k8s_openapi::api::core::v1::{
    DownwardAPIProjection, KeyToPath, Pod, ProjectedVolumeSource, ServiceAccountTokenProjection,
    VolumeProjection,
};

use super::payload::{FileProjection, Payload, PayloadError, data_payload, file};
use super::tmpfs::{PodTooLarge, check_pod_size};
use crate::data_object::DataObject;
use crate::env::{self, EnvError};
use crate::references::containers;

/// Provides the objects and tokens of a projected volume. An object that does not exist is `Ok(None)`.
pub(crate) trait ProjectedSources {
    /// A Secret of the pod's namespace.
    fn secret(&self, name: &str) -> Result<Option<Arc<DataObject>>, String>;
    /// A ConfigMap of the pod's namespace.
    fn config_map(&self, name: &str) -> Result<Option<Arc<DataObject>>, String>;
    /// A token of the pod's service account.
    fn token(&self, wanted: &ServiceAccountTokenProjection) -> Result<SecretBytes, String>;
}

/// The mode and owner of a token's file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TokenFile {
    /// The permission bits, before `fsGroup` adds the group's.
    pub mode: i32,
    /// The ID of the file's owner. With `None`, the file belongs to the node's user.
    pub owner: Option<u32>,
}

/// Chooses a token's mode and owner as the kubelet does.
/// With `fsGroup`, the writer later turns 0600 into 0640 for that group.
///
/// | pod | file |
/// |---|---|
/// | nothing set | root, the volume's `defaultMode` |
/// | all containers run as one user | the user, 0600 |
/// | `fsGroup` | root, 0600 |
/// | both | the user, 0600 |
pub fn token_file(default_mode: i32, common_user: Option<u32>, has_fs_group: bool) -> TokenFile {
    match (common_user, has_fs_group) {
        (None, false) => TokenFile { mode: default_mode, owner: None },
        (owner, _) => TokenFile { mode: 0o600, owner },
    }
}

/// Returns the user ID that all containers of a pod run as, including ephemeral ones, if they all set the same one.
pub(crate) fn common_user(pod: &Pod) -> Option<u32> {
    let spec = pod.spec.as_ref()?;
    let of_pod = spec.security_context.as_ref().and_then(|context| context.run_as_user);
    let users = containers(pod)
        .into_iter()
        .map(|container| container.security_context.and_then(|context| context.run_as_user).or(of_pod));
    let users: BTreeSet<Option<i64>> = users.collect();
    match users.into_iter().collect::<Vec<_>>().as_slice() {
        [Some(user)] => u32::try_from(*user).ok(),
        _ => None,
    }
}

/// Computes the files of a projected volume. The error combines the distinct errors of all sources, as in the kubelet.
pub(crate) fn projected_payload(
    source: &ProjectedVolumeSource,
    pod: &Pod,
    sources: &dyn ProjectedSources,
) -> Result<Payload, String> {
    let default_mode = source.default_mode.ok_or_else(|| PayloadError::NoDefaultMode.to_string())?;

    let mut payload = Payload::new();
    let mut errors: Vec<String> = Vec::new();
    let mut size = Size::default();
    for projection in source.sources.iter().flatten() {
        let files = source_payload(projection, default_mode, pod, sources, &mut size);
        match files.map_err(|error| error.to_string()) {
            // If two sources have the same path, the later one wins.
            Ok(files) => payload.extend(files),
            Err(error) if errors.contains(&error) => {}
            Err(error) => errors.push(error),
        }
    }

    match errors.as_slice() {
        [] => Ok(payload),
        [error] => Err(error.clone()),
        errors => Err(format!("[{}]", errors.join(", "))),
    }
}

/// Why one source of a projected volume cannot become files.
#[derive(Debug, thiserror::Error)]
enum SourceError {
    /// [`ProjectedSources`] could not provide an object or token, for this reason.
    #[error("{0}")]
    Unavailable(String),
    #[error("{kind} {name:?} not found")]
    NotFound { kind: &'static str, name: String },
    #[error(transparent)]
    Key(#[from] PayloadError),
    #[error(transparent)]
    Field(#[from] EnvError),
    #[error("item {0:?} has no source")]
    ItemWithoutSource(String),
    #[error(transparent)]
    TooLarge(#[from] PodTooLarge),
    #[error("this node serves no clusterTrustBundle and podCertificate sources")]
    Unsupported,
}

/// The bytes of a volume, counted before they are copied: a small pod can list one large key thousands of times.
#[derive(Default)]
struct Size(u64);

impl Size {
    fn add(&mut self, bytes: usize) -> Result<(), PodTooLarge> {
        self.0 += bytes as u64;
        check_pod_size(self.0)
    }

    /// Counts the values of the keys that `items` name, or of all keys if there are no items.
    fn add_keys(&mut self, object: Option<&DataObject>, items: &[KeyToPath]) -> Result<(), PodTooLarge> {
        let Some(DataObject { data, binary_data, .. }) = object else { return Ok(()) };
        let all = data.keys().chain(binary_data.keys()).filter(|_| items.is_empty());
        let keys = all.chain(items.iter().map(|item| &item.key));
        keys.filter_map(|key| data.get(key).or_else(|| binary_data.get(key)))
            .try_for_each(|value| self.add(value.len()))
    }
}

/// Computes the files of one source of a projected volume.
///
/// `size` counts the volume's bytes before they are copied, because a small pod can list one large key many times.
fn source_payload(
    projection: &VolumeProjection,
    default_mode: i32,
    pod: &Pod,
    sources: &dyn ProjectedSources,
    size: &mut Size,
) -> Result<Payload, SourceError> {
    if let Some(secret) = &projection.secret {
        let optional = secret.optional == Some(true);
        let found = sources.secret(&secret.name).map_err(SourceError::Unavailable)?;
        let found = required(found, optional, "secret", &secret.name)?;
        let items = secret.items.as_deref().unwrap_or_default();
        size.add_keys(found.as_deref(), items)?;
        return Ok(data_payload(found.as_deref(), items, default_mode, optional, PayloadError::MissingKey)?);
    }

    if let Some(map) = &projection.config_map {
        let optional = map.optional == Some(true);
        let found = sources.config_map(&map.name).map_err(SourceError::Unavailable)?;
        let found = required(found, optional, "configmap", &map.name)?;
        let items = map.items.as_deref().unwrap_or_default();
        size.add_keys(found.as_deref(), items)?;
        return Ok(data_payload(
            found.as_deref(),
            items,
            default_mode,
            optional,
            PayloadError::MissingConfigKey,
        )?);
    }

    if let Some(token) = &projection.service_account_token {
        let has_fs_group =
            pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref()?.fs_group).is_some();
        let TokenFile { mode, owner } = token_file(default_mode, common_user(pod), has_fs_group);
        let content = sources.token(token).map_err(SourceError::Unavailable)?;
        return Ok(Payload::from([(token.path.clone(), FileProjection { owner, ..file(&content, mode) })]));
    }

    if let Some(downward) = &projection.downward_api {
        return downward_payload(downward, default_mode, pod, size);
    }
    Err(SourceError::Unsupported)
}

/// Turns an absent object into an error, unless its source is optional.
fn required(
    found: Option<Arc<DataObject>>,
    optional: bool,
    kind: &'static str,
    name: &str,
) -> Result<Option<Arc<DataObject>>, SourceError> {
    match found {
        None if !optional => Err(SourceError::NotFound { kind, name: name.to_owned() }),
        found => Ok(found),
    }
}

fn downward_payload(
    downward: &DownwardAPIProjection,
    default_mode: i32,
    pod: &Pod,
    size: &mut Size,
) -> Result<Payload, SourceError> {
    let mut payload = Payload::new();
    for item in downward.items.iter().flatten() {
        let text = match (&item.field_ref, &item.resource_field_ref) {
            (Some(field), _) => env::volume_field(pod, &field.field_path)?,
            (None, Some(selector)) => env::resources::field(pod, "", selector).map_err(EnvError)?,
            (None, None) => return Err(SourceError::ItemWithoutSource(item.path.clone())),
        };
        size.add(text.len())?;
        payload.insert(item.path.clone(), file(&SecretBytes::from(text), item.mode.unwrap_or(default_mode)));
    }
    Ok(payload)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;

    use super::*;

    fn pod(mut spec: serde_json::Value) -> Pod {
        spec.as_object_mut().expect("an object").entry("containers").or_insert(json!([{"name": "c"}]));
        serde_json::from_value(json!({
            "metadata": {
                "name": "web", "namespace": "ns", "uid": "u",
                "labels": {"b": "2", "a": "1"}, "annotations": {"note": "say \"hi\"\n"},
            },
            "spec": spec,
        }))
        .expect("a pod")
    }

    struct FakeSources;

    fn object(pairs: &[(&str, &str)]) -> Option<Arc<DataObject>> {
        let bytes = |(key, value): &(&str, &str)| ((*key).to_owned(), SecretBytes::from((*value).to_owned()));
        Some(Arc::new(DataObject {
            namespace: "ns".to_owned(),
            name: "x".to_owned(),
            uid: "u".to_owned(),
            resource_version: "1".to_owned(),
            immutable: false,
            data: pairs.iter().map(bytes).collect(),
            binary_data: BTreeMap::new(),
            seen: std::time::Duration::ZERO,
        }))
    }

    impl ProjectedSources for FakeSources {
        fn secret(&self, name: &str) -> Result<Option<Arc<DataObject>>, String> {
            Ok(if name == "db" { object(&[("password", "p")]) } else { None })
        }

        fn config_map(&self, name: &str) -> Result<Option<Arc<DataObject>>, String> {
            match name {
                "ca" => Ok(object(&[("ca.crt", "PEM"), ("password", "from the map")])),
                "slow" => Err("slow".to_owned()),
                _ => Ok(None),
            }
        }

        fn token(&self, wanted: &ServiceAccountTokenProjection) -> Result<SecretBytes, String> {
            match wanted.audience.as_deref() {
                Some("refused") => Err("failed to fetch token: refused".to_owned()),
                _ => Ok(SecretBytes::from("TOKEN".to_owned())),
            }
        }
    }

    /// Renders each file of the volume as `PATH OWNER MODE CONTENT`.
    fn payload(spec: serde_json::Value, sources: serde_json::Value) -> Result<Vec<String>, String> {
        let source =
            serde_json::from_value(json!({"defaultMode": 420, "sources": sources})).expect("a source");
        projected_payload(&source, &pod(spec), &FakeSources).map(|payload| {
            let show = |(path, file): (&String, &FileProjection)| {
                let content = std::str::from_utf8(file.content.expose()).expect("text");
                let owner = file.owner.map_or("root".to_owned(), |owner| owner.to_string());
                format!("{path} {owner} {:04o} {content}", file.mode)
            };
            payload.iter().map(show).collect()
        })
    }

    /// Covers each row of the table at [`token_file`], and each way in which a pod can set its user.
    #[test]
    fn the_modes_of_token_files_follow_the_kubelets_table() {
        let token = json!([{"serviceAccountToken": {"path": "token"}}]);
        let user = |user: u32| json!({"name": "c", "securityContext": {"runAsUser": user}});
        let cases = [
            // These are the four rows of the table.
            (json!({}), "token root 0644 TOKEN"),
            (json!({"securityContext": {"runAsUser": 1000}}), "token 1000 0600 TOKEN"),
            (json!({"securityContext": {"fsGroup": 2000}}), "token root 0600 TOKEN"),
            (json!({"securityContext": {"runAsUser": 1000, "fsGroup": 2000}}), "token 1000 0600 TOKEN"),
            // These vary whether all containers have the same user.
            (json!({"containers": [user(7), user(7)]}), "token 7 0600 TOKEN"),
            (json!({"containers": [user(7), user(8)]}), "token root 0644 TOKEN"),
            (json!({"containers": [user(7), {"name": "d"}]}), "token root 0644 TOKEN"),
            (json!({"containers": [user(7)], "initContainers": [user(7)]}), "token 7 0600 TOKEN"),
            (json!({"containers": [user(7)], "initContainers": [user(8)]}), "token root 0644 TOKEN"),
            (json!({"containers": [user(7)], "initContainers": [{"name": "i"}]}), "token root 0644 TOKEN"),
            (
                json!({"containers": [user(7)], "ephemeralContainers": [{"name": "e"}]}),
                "token root 0644 TOKEN",
            ),
            (json!({"containers": [user(7)], "ephemeralContainers": [user(7)]}), "token 7 0600 TOKEN"),
            (
                json!({"securityContext": {"runAsUser": 9}, "containers": [user(7), user(7)]}),
                "token 7 0600 TOKEN",
            ),
            (
                json!({"securityContext": {"runAsUser": 9}, "containers": [user(7), {"name": "d"}]}),
                "token root 0644 TOKEN",
            ),
            (
                json!({"securityContext": {"fsGroup": 1}, "containers": [user(7), user(8)]}),
                "token root 0600 TOKEN",
            ),
            (json!({"containers": [user(0)]}), "token 0 0600 TOKEN"),
        ];
        for (spec, expected) in cases {
            let label = spec.to_string();
            assert_eq!(payload(spec, token.clone()), Ok(vec![expected.to_owned()]), "{label}");
        }
    }

    #[test]
    fn later_sources_win_and_errors_are_combined() {
        let cases: [(serde_json::Value, Result<&[&str], &str>); 11] = [
            (
                // The ServiceAccount admission plugin mounts this volume into every container.
                json!([
                    {"serviceAccountToken": {"path": "token", "expirationSeconds": 3607}},
                    {"configMap": {"name": "ca", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
                    {"downwardAPI": {"items": [{"path": "namespace", "fieldRef": {"fieldPath": "metadata.namespace"}}]}},
                ]),
                Ok(&["ca.crt root 0644 PEM", "namespace root 0644 ns", "token root 0644 TOKEN"]),
            ),
            (
                json!([{"secret": {"name": "db"}}, {"configMap": {"name": "ca"}}]),
                Ok(&["ca.crt root 0644 PEM", "password root 0644 from the map"]),
            ),
            (
                json!([{"secret": {"name": "db", "items": [{"key": "password", "path": "a/b", "mode": 256}]}}]),
                Ok(&["a/b root 0400 p"]),
            ),
            (
                json!([{"downwardAPI": {"items": [
                    {"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}, "mode": 288},
                    {"path": "notes", "fieldRef": {"fieldPath": "metadata.annotations"}},
                ]}}]),
                Ok(&["labels root 0440 a=\"1\"\nb=\"2\"", "notes root 0644 note=\"say \\\"hi\\\"\\n\""]),
            ),
            (json!([{"secret": {"name": "no", "optional": true}}]), Ok(&[])),
            (json!([{"secret": {"name": "no"}}]), Err("secret \"no\" not found")),
            (json!([{"configMap": {"name": "no"}}]), Err("configmap \"no\" not found")),
            (
                json!([{"configMap": {"name": "ca", "items": [{"key": "no", "path": "p"}]}}]),
                Err("configmap references non-existent config key: no"),
            ),
            (
                json!([{"secret": {"name": "db", "items": [{"key": "no", "path": "p"}]}}, {"configMap": {"name": "slow"}}]),
                Err("[references non-existent secret key: no, slow]"),
            ),
            (
                json!([{"serviceAccountToken": {"path": "t", "audience": "refused"}}]),
                Err("failed to fetch token: refused"),
            ),
            (
                json!([{"clusterTrustBundle": {"path": "p", "name": "b"}}]),
                Err("this node serves no clusterTrustBundle and podCertificate sources"),
            ),
        ];
        for (sources, expected) in cases {
            let label = sources.to_string();
            let expected = expected
                .map(|files| files.iter().map(|file| (*file).to_owned()).collect())
                .map_err(str::to_owned);
            assert_eq!(payload(json!({}), sources), expected, "{label}");
        }

        let no_mode = ProjectedVolumeSource::default();
        let error = projected_payload(&no_mode, &pod(json!({})), &FakeSources).expect_err("refused");
        assert_eq!(error, "no defaultMode used, not even the default value for it");
    }
}

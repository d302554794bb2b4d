//! Finds encryption settings that are only in a static Pod, which `kubeadm upgrade` generates again.

use std::path::Path;

use coffer_types::codec::yaml;
use serde_json::Value as Json;

use super::servers::{CONFIG_FLAG, RELOAD_FLAG, flag};
use super::{Concern, warning};
use crate::rotation::kinds::{text, to_json};

/// The directories that kubeadm mounts without an entry in `extraVolumes`, besides the `certificatesDir`.
const MOUNTED: [&str; 2] = ["/etc/kubernetes/pki", "/etc/ssl/certs"];

/// Warns if an API server's Pod has a setting that `config_map`, which is `kube-system/kubeadm-config`, lacks.
pub(super) fn check(config_map: &Json, pods: &[Json]) -> Option<Concern> {
    let document = yaml::documents(text(config_map, "/data/ClusterConfiguration").as_bytes()).next()?.ok()?;
    let config = to_json(&document.object);
    let missing = pods.iter().find_map(|pod| missing_setting(&config, pod))?;
    Some(warning(
        format!(
            "kubeadm's ClusterConfiguration lacks {missing}, so its next upgrade removes that from the API server \
             unless a patch adds it"
        ),
        "add it with: kubectl -n kube-system edit configmap kubeadm-config; see docs/encryption/keys.md",
    ))
}

fn missing_setting(config: &Json, pod: &Json) -> Option<String> {
    let file = Path::new(flag(pod, CONFIG_FLAG)?);
    let server = &config["apiServer"];
    let is_lost = |name: &&str| flag(pod, name).is_some() && !has_argument(&server["extraArgs"], name);
    if let Some(name) = [CONFIG_FLAG, RELOAD_FLAG].into_iter().find(is_lost) {
        return Some(name.to_owned());
    }

    let volumes = server["extraVolumes"].as_array().into_iter().flatten();
    let named = volumes.map(|volume| &volume["mountPath"]).chain([&config["certificatesDir"]]);
    let mut mounts = named.filter_map(Json::as_str).chain(MOUNTED);
    let is_mounted = mounts.any(|mount| file.starts_with(mount));
    (!is_mounted).then(|| format!("a volume for {}", file.display()))
}

/// Whether `extraArgs` has a flag. The arguments are a map in kubeadm's v1beta3, and a list in v1beta4.
fn has_argument(arguments: &Json, flag: &str) -> bool {
    let name = flag.trim_start_matches('-');
    match arguments {
        Json::Array(list) => list.iter().any(|argument| argument["name"] == name),
        map => !map[name].is_null(),
    }
}

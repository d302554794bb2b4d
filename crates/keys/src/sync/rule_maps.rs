//! Loads rules from the Standby's ConfigMaps.

use coffer_runtime::api::{Api, ApiError, CONFIG_MAPS, ObjectKey, Resource};
use serde_json::Value as Json;

use super::{Error, Rules};

const NAMESPACE: &str = "kube-system";
const SELECTOR: &str = "coffer.dev%2Fsync-rules%3Dtrue";
const ORDER: &str = "coffer.dev/sync-order";
/// The ConfigMap with replication rules that Alauda's replicator uses. It is read although it lacks Coffer's label.
const UNLABELLED: &str = "etcd-sync-ignore-text";
const CONFIGS: Resource =
    Resource::cluster("cluster.alauda.io", "v1alpha1", "etcdencryptionconfigs", "EtcdEncryptionConfig");

/// Adds the replication rules of the Standby's ConfigMaps to `rules`. Jobs and CronJobs are included if an admission
/// policy keeps them from running there.
///
/// # Errors
/// A request failed, or any rule is invalid.
pub async fn load_rules(api: &Api, rules: Rules) -> Result<Rules, Error> {
    Ok(add_maps(api, rules).await?.with_fence_of(api).await?)
}

/// Adds the rules of the ConfigMaps, sorted by their order annotation and name, and excludes the Secret from which the
/// site derives its keys.
pub(super) async fn add_maps(api: &Api, mut rules: Rules) -> Result<Rules, Error> {
    let config: Json = api.get(&CONFIGS, &ObjectKey::new("", "default")).await?.unwrap_or_default();
    if let Some(name) = config["spec"]["deterministic"]["rootSecretRef"]["name"].as_str() {
        rules.protect_root_secret(name);
    }

    let path = format!("{}?labelSelector={SELECTOR}", CONFIG_MAPS.path(NAMESPACE, "", ""));
    let request = http::Request::get(path).body(Vec::new());
    let list: Json = api.request(request.map_err(|error| ApiError::unreachable(error.to_string()))?).await?;
    let items =
        list["items"].as_array().ok_or_else(|| ApiError::unreachable("the response is not a list"))?;
    let unlabelled: Option<Json> = api.get(&CONFIG_MAPS, &ObjectKey::new(NAMESPACE, UNLABELLED)).await?;

    let mut providers = std::collections::BTreeMap::new();
    for map in items.iter().chain(&unlabelled) {
        let name = format!("{NAMESPACE}/{}", map["metadata"]["name"].as_str().unwrap_or_default());
        let order = map["metadata"]["annotations"][ORDER].as_str().map_or(Ok(0), str::parse::<i64>);
        let order = order.map_err(|_| Error::Rules(format!("{name}: {ORDER} is not an integer")))?;
        if map["binaryData"].as_object().is_some_and(|files| !files.is_empty()) {
            return Err(Error::Rules(format!("{name} has binaryData; save rule files as UTF-8")));
        }
        providers.insert((order, name), &map["data"]);
    }

    for ((_, name), data) in providers {
        for (file, text) in data.as_object().into_iter().flatten() {
            rules = rules.with_mapped(&name, file, text.as_str().unwrap_or_default())?;
        }
    }
    Ok(rules)
}

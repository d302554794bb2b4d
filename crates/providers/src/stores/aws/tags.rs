//! Resource tags, which AWS sends as lists of pairs.

use serde_json::{Value as Json, json};

use crate::contract::Result;
use crate::credentials::aws::Api;
use crate::stores::cloud::Tags;

/// A service's actions for changing tags.
pub(super) struct Actions {
    pub add: &'static str,
    pub remove: &'static str,
    /// Whether `remove` takes whole tags instead of keys.
    pub removes_pairs: bool,
}

pub(super) fn decode(list: &Json) -> Tags {
    let pair =
        |tag: &Json| Some((tag["Key"].as_str()?.to_owned(), tag["Value"].as_str().unwrap_or("").to_owned()));
    list.as_array().into_iter().flatten().filter_map(pair).collect()
}

pub(super) fn encode(tags: &Tags) -> Json {
    tags.iter().map(|(key, value)| json!({"Key": key, "Value": value})).collect()
}

/// Changes the tags of `resource` from `current` to `wanted`. AWS's own tags cannot be removed and stay.
pub(super) async fn sync(
    api: &Api,
    actions: &Actions,
    mut resource: Json,
    current: &Tags,
    wanted: &Tags,
) -> Result<()> {
    let mut obsolete = current.clone();
    obsolete.retain(|key, _| !wanted.contains_key(key) && !key.starts_with("aws:"));
    if !obsolete.is_empty() {
        let mut input = resource.clone();
        if actions.removes_pairs {
            input["Tags"] = encode(&obsolete);
        } else {
            input["TagKeys"] = obsolete.into_keys().collect();
        }
        api.call(actions.remove, &input).await?;
    }
    if wanted.iter().any(|(key, value)| current.get(key) != Some(value)) {
        resource["Tags"] = encode(wanted);
        api.call(actions.add, &resource).await?;
    }
    Ok(())
}

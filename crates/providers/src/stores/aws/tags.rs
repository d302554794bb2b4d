//! Resource tags, which AWS sends as lists of pairs.

use serde_json::{Value as Json, json};

use crate::contract::Result;
use crate::credentials::aws::Api;
use crate::stores::cloud::{self, Tags};

/// The names of the API actions with which one AWS service adds and removes tags.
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

/// Returns the tags to remove after an edit of a PushSecret's metadata: those that `earlier` has and `now` lacks,
/// except `managed-by`. If `now` has no tags at all, none are removed.
pub(super) fn withdrawn(mut earlier: Tags, now: &Tags) -> Tags {
    earlier.retain(|key, _| !now.is_empty() && !now.contains_key(key) && key != cloud::MANAGED_BY);
    earlier
}

/// Removes the `current` tags whose keys are in `withdrawn` from the AWS resource that `input` names, if that resource
/// is tagged as pushed.
pub(super) async fn remove(
    api: &Api,
    actions: &Actions,
    mut input: Json,
    current: &Tags,
    withdrawn: &Tags,
) -> Result<()> {
    let mut obsolete = current.clone();
    obsolete.retain(|key, _| withdrawn.contains_key(key) && cloud::is_managed(current));
    if !obsolete.is_empty() {
        if actions.removes_pairs {
            input["Tags"] = encode(&obsolete);
        } else {
            input["TagKeys"] = obsolete.into_keys().collect();
        }
        api.call(actions.remove, &input).await?;
    }
    Ok(())
}

/// Gives `resource` the `wanted` tags, and keeps its others.
pub(super) async fn add(
    api: &Api,
    actions: &Actions,
    mut resource: Json,
    current: &Tags,
    wanted: &Tags,
) -> Result<()> {
    if wanted.iter().any(|(key, value)| current.get(key) != Some(value)) {
        resource["Tags"] = encode(wanted);
        api.call(actions.add, &resource).await?;
    }
    Ok(())
}

//! The writes to GeneratorStates.

use std::collections::BTreeSet;

use coffer_model::Object;
use coffer_model::annotations::credentials::{LEFTOVERS, Leftover, TERM, Term};
use coffer_model::eso::Condition;
use coffer_runtime::api::{Api, ApiError, ObjectKey};
use coffer_types::time::{Timestamp, rfc3339};
use serde::de::IgnoredAny;
use serde_json::{Value as Json, json};

use super::record::{
    COPIES, GENERATOR_STATES, LEAKED, LEFT, NOTE, Note, ORIGINAL, PROGRESS, Progress, READERS, REPLACEMENT,
    RETURNED, Replacement, SIGNATURES, SURVEY, SURVEY_WANTED, Survey, UNCONFIRMED, WITHDRAWN,
};
use crate::context::shared::FIELD_MANAGER;

/// One change to a GeneratorState.
#[derive(Clone)]
pub(crate) enum Edit {
    /// Orders the credential's revocation at this time. Only the module `plan` may construct this, which the lint
    /// `check-arrows` enforces.
    Revoke(Timestamp),
    /// The credential has reached its destination.
    Confirm,
    /// The credential may be delivered although its values could not be saved.
    Unsaved,
    /// A team has created the credential by hand, and Coffer only retires it.
    Original,
    /// A store that gets no new values keeps the credential.
    LeftInStore,
    /// These ExternalSecrets may have read the credential.
    Readers(BTreeSet<String>),
    /// No destination has had the credential since this time.
    Withdrawn(Timestamp),
    /// No process can get the credential any more, or with `None`, one can again.
    Replacement(Option<Replacement>),
    /// These objects have the credential or have had it.
    Copies(Vec<String>),
    /// The lease has this lifetime now.
    Term(Term),
    Note(Note),
    /// Replaces the signatures that vouch for the recorded generator.
    Signatures(Vec<String>),
    /// The server has these credentials without a record.
    Leftovers(Vec<Leftover>),
    /// The server's credentials have to be listed again at once, to find leftovers.
    SurveyWanted,
    Survey(Survey),
    /// An emergency rotation has named the credential as leaked.
    Leaked,
    /// The credential was revoked before, and its server has it again.
    Returned,
    /// Stores the progress of a deleted state.
    Progress(Progress),
    Conditions(Vec<Condition>),
    Finalizers(Vec<String>),
}

impl Edit {
    /// Adds this change to a merge patch.
    fn add_to(&self, patch: &mut Json) {
        let flag = || Some("true".to_owned());
        let encoded = |value: Json| Some(value.to_string());
        let (annotation, text) = match self {
            Self::Revoke(time) => return patch["spec"]["garbageCollectionDeadline"] = rfc3339(*time).into(),
            Self::Finalizers(names) => return patch["metadata"]["finalizers"] = json!(names),
            Self::Conditions(all) => return patch["status"]["conditions"] = json!(all),
            Self::Confirm => (UNCONFIRMED, None),
            Self::Unsaved => (UNCONFIRMED, flag()),
            Self::Original => (ORIGINAL, flag()),
            Self::LeftInStore => (LEFT, flag()),
            Self::Readers(ids) => (READERS, Some(Vec::from_iter(ids.iter().cloned()).join(","))),
            Self::Withdrawn(time) => (WITHDRAWN, Some(rfc3339(*time))),
            Self::Replacement(replacement) => (REPLACEMENT, replacement.and_then(|it| encoded(json!(it)))),
            Self::Copies(names) => (COPIES, Some(names.join(","))),
            Self::Term(term) => (TERM, encoded(json!(term))),
            Self::Note(note) => (NOTE, encoded(json!(note))),
            Self::Signatures(all) => (SIGNATURES, Some(all.join(","))),
            Self::Leftovers(all) => (LEFTOVERS, encoded(json!(all)).filter(|_| !all.is_empty())),
            Self::Survey(survey) => (SURVEY, encoded(json!(survey)).filter(|_| *survey != Survey::default())),
            Self::Leaked => (LEAKED, flag()),
            Self::Returned => (RETURNED, flag()),
            Self::SurveyWanted => (LEFTOVERS, Some(SURVEY_WANTED.to_owned())),
            Self::Progress(progress) => (PROGRESS, encoded(json!(progress))),
        };
        patch["metadata"]["annotations"][annotation] = text.into();
    }
}

/// Applies `edits` to the manifest of a GeneratorState that does not exist yet.
pub(crate) fn edited(mut manifest: Json, edits: &[Edit]) -> Json {
    edits.iter().for_each(|edit| edit.add_to(&mut manifest));
    if let Some(annotations) = manifest["metadata"]["annotations"].as_object_mut() {
        annotations.retain(|_, text| !text.is_null());
    }
    manifest
}

pub(crate) async fn create(api: &Api, key: &ObjectKey, manifest: &Json) -> Result<Object, ApiError> {
    api.create(&GENERATOR_STATES, key, "", manifest, FIELD_MANAGER).await
}

/// Applies `edits` in one request. It succeeds if the state no longer exists.
pub(crate) async fn write(api: &Api, key: &ObjectKey, edits: &[Edit]) -> Result<(), ApiError> {
    match write_unchanged(api, key, None, edits).await {
        Err(error) if !error.is_not_found() => Err(error),
        _ => Ok(()),
    }
}

/// Applies `edits` in one request. It fails if the state is gone, or if a `version` is given and is out of date.
pub(crate) async fn write_unchanged(
    api: &Api,
    key: &ObjectKey,
    version: Option<&str>,
    edits: &[Edit],
) -> Result<(), ApiError> {
    if edits.is_empty() {
        return Ok(());
    }
    let mut patch = version.map_or_else(|| json!({}), |it| json!({"metadata": {"resourceVersion": it}}));
    edits.iter().for_each(|edit| edit.add_to(&mut patch));
    api.merge_patch::<IgnoredAny>(&GENERATOR_STATES, key, "", &patch, FIELD_MANAGER).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_patch_removes_no_other_field() {
        let mut patch = json!({});
        Edit::Revoke(Timestamp::UNIX_EPOCH).add_to(&mut patch);
        assert_eq!(patch, json!({"spec": {"garbageCollectionDeadline": "1970-01-01T00:00:00Z"}}));
    }
}

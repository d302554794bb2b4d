//! Backups of displaced values: `NAME.replaced` is a copy of a Secret from before a write that displaced one of
//! them.

use std::time::Duration;

use coffer_model::Labels;
use coffer_model::secret::{Secret, SecretMap};
use coffer_runtime::api::{Api, ObjectKey};
use coffer_types::time::{Timestamp, rfc3339};

use super::{DELETE_AFTER, Error, REPLACED};
use crate::api::denial::is_denial;
use crate::context::view::View;
use crate::internal;

pub(crate) const LIFETIME: Duration = Duration::from_secs(7 * 24 * 3600);
/// How many earlier copies are kept, as `NAME.replaced.1` and so on. Once these are taken, the latest copy is
/// overwritten, so that a tool that keeps writing the Secret can neither fill the namespace nor push out the
/// original.
const EARLIER_COPIES: usize = 4;

/// Stores `data` as the copy of `subject`, and returns the copy's name. Returns `None` if the API server has denied
/// the copy and `--optional-copies` allows that.
pub(crate) async fn keep(
    view: &View,
    subject: &ObjectKey,
    data: &SecretMap,
    labels: &Labels,
) -> Result<Option<String>, Error> {
    match write(&view.api, subject, data, labels, view.clock.now()).await {
        Err(Error::Api(_, error)) if view.settings.optional_copies && is_denial(&error) => Ok(None),
        result => result.map(Some),
    }
}

async fn write(
    api: &Api,
    subject: &ObjectKey,
    data: &SecretMap,
    labels: &Labels,
    now: Timestamp,
) -> Result<String, Error> {
    let key = internal::key(subject, REPLACED);
    let existing = internal::read(api, &key, REPLACED).await?;
    if let Some(earlier) = existing.as_ref().filter(|it| it.data != *data) {
        set_aside(api, subject, earlier, labels).await?;
    }

    let mut copy = existing.unwrap_or_else(|| internal::new(&key, REPLACED));
    copy.data = data.clone();
    copy.metadata.owner_references = None;
    let end = rfc3339(now.checked_add(LIFETIME).unwrap_or(Timestamp::MAX));
    copy.metadata.annotations.get_or_insert_default().insert(DELETE_AFTER.to_owned(), end);
    internal::label(&mut copy, labels);
    internal::write(api, &key, &copy).await?;
    Ok(key.name)
}

/// Where the earlier copies of `subject` may be.
pub(crate) fn earlier_keys(subject: &ObjectKey) -> Vec<ObjectKey> {
    (1..=EARLIER_COPIES).map(|number| internal::key(subject, &format!("{REPLACED}.{number}"))).collect()
}

/// Saves the `earlier` copy under the first numbered name that is free or has the same data. If there is none, it
/// saves nothing.
async fn set_aside(api: &Api, subject: &ObjectKey, earlier: &Secret, labels: &Labels) -> Result<(), Error> {
    for key in earlier_keys(subject) {
        let mut copy = match internal::read(api, &key, REPLACED).await? {
            Some(taken) if taken.data != earlier.data => continue,
            found => found.unwrap_or_else(|| internal::new(&key, REPLACED)),
        };
        copy.data = earlier.data.clone();
        copy.metadata.annotations = earlier.metadata.annotations.clone();
        internal::label(&mut copy, labels);
        return internal::write(api, &key, &copy).await.map(drop);
    }
    Ok(())
}

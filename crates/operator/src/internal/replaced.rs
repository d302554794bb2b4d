//! Copies of displaced values. `NAME.replaced` has a Secret's data from before the last write that displaced one, and
//! `NAME.replaced.1` and so on are earlier copies. `retention` says which of them stay.
//!
//! A sync, a push and an import all make their copy here, and write only after that has succeeded.
//!
//! A copy has the label `coffer.dev/internal` and no owner. A later copy moves the earlier one to the first free name
//! from `NAME.replaced.1` on, so the names are in no order.

use std::collections::BTreeSet;
use std::time::Duration;

use coffer_model::Labels;
use coffer_model::secret::{Secret, SecretMap};
use coffer_runtime::api::{Api, ApiError, ObjectKey, SECRETS};
use coffer_types::SecretBytes;
use coffer_types::time::{Timestamp, rfc3339};
use serde::de::IgnoredAny;
use serde_json::json;

use super::retention::{Note, Origin};
use super::{DELETE_AFTER, Error, FIELD_MANAGER, Lifetime, NOTE, REPLACED, WHEN_UNNEEDED};
use crate::context::view::View;
use crate::internal;

/// How long a copy or a record lasts after the last reason to keep it has gone.
const GRACE: Duration = Duration::from_secs(7 * 24 * 3600);

/// When a copy or a record ends that is needed until `now`.
pub(crate) fn end_after(now: Timestamp) -> Timestamp {
    now.checked_add(GRACE).unwrap_or(Timestamp::MAX)
}

/// Values that a write is about to displace.
pub(crate) struct Displaced<'a> {
    pub(crate) subject: &'a ObjectKey,
    pub(crate) data: &'a SecretMap,
    pub(crate) labels: &'a Labels,
    /// The origin and the writer of the values. The other fields are filled in.
    pub(crate) note: Note,
    /// When the copy ends, if it has no target that keeps it.
    pub(crate) end: Option<Timestamp>,
}

/// Stores the copy, and returns its name. Returns `None` if the API server has denied it and `--optional-copies` allows
/// that.
pub(crate) async fn keep(view: &View, displaced: Displaced<'_>) -> Result<Option<String>, Error> {
    match write(&view.api, Some(view), view.clock.now(), displaced).await {
        Err(error) if view.settings.optional_copies && error.is_denial() => Ok(None),
        result => result.map(Some),
    }
}

/// Stores the `data` of the Secret `subject` before the command `writer` changes it, and returns the copy's name.
///
/// # Errors
/// If the copy cannot be written.
pub async fn keep_for_command(
    api: &Api,
    (subject, data): (&ObjectKey, &SecretMap),
    writer: &str,
    now: Timestamp,
) -> Result<String, Error> {
    let note = Note { origin: Origin::ADOPTED, writer: writer.to_owned(), ..Note::default() };
    write(api, None, now, Displaced { subject, data, labels: &Labels::new(), note, end: None }).await
}

/// Deletes the copies of `subject` that the command `writer` has made, and that the operator would not keep even if it
/// could not list pods. That bounds their number in a cluster without an operator.
///
/// # Errors
/// If a copy cannot be read or deleted.
pub async fn prune_for_command(api: &Api, subject: &ObjectKey, writer: &str) -> Result<(), Error> {
    // The walk ends at the first free name, which the next copy takes. Missing some copies only keeps more of them.
    let mut copies = Vec::new();
    for key in [internal::key(subject, REPLACED)].into_iter().chain((1..).map(|it| numbered(subject, it))) {
        let found = api.get::<Secret>(&SECRETS, &key).await.map_err(|it| Error::Api(key.name.clone(), it))?;
        let Some(secret) = found else { break };
        if let Some(Lifetime::OfCopy(note, _)) = Lifetime::of(&secret.metadata) {
            copies.push((key, secret.resource_version().to_owned(), note));
        }
    }

    let all = Vec::from_iter(copies.iter().map(|(.., note)| note.clone()));
    for (key, version, note) in copies {
        if note.writer == writer && !note.is_reserved(&all) && !note.is_presumed_held(&all) {
            internal::delete(api, &key, &version).await.map_err(|it| Error::Api(key.name.clone(), it))?;
        }
    }
    Ok(())
}

/// The name of the latest copy of `subject`.
pub fn name(subject: &ObjectKey) -> String {
    internal::key(subject, REPLACED).name
}

/// The caches of `view` save requests. A command has none.
async fn write(
    api: &Api,
    view: Option<&View>,
    now: Timestamp,
    Displaced { subject, data, labels, note, end }: Displaced<'_>,
) -> Result<String, Error> {
    let key = internal::key(subject, REPLACED);
    let existing = internal::read(api, &key, REPLACED).await?;
    let latest = existing.as_ref().and_then(|it| serde_json::from_str::<Note>(it.annotation(NOTE)?).ok());
    let is_same = existing.as_ref().is_some_and(|it| it.data == *data);
    if let Some(earlier) = existing.as_ref().filter(|_| !is_same) {
        set_aside(api, view, subject, earlier, labels).await?;
    }

    let until = now.as_second();
    let note = match latest {
        Some(same) if is_same => Note {
            origin: same.origin.with(note.origin),
            is_renewed: same.is_renewed && note.is_renewed,
            until,
            ..same
        },
        latest => {
            let previous = view
                .iter()
                .flat_map(|view| notes(view, subject))
                .map(|(_, it)| it)
                .chain(latest)
                .max_by_key(|it| it.number);
            let number = previous.as_ref().map_or(1, |it| it.number.saturating_add(1));
            Note { subject: subject.name.clone(), number, since: previous.map(|it| it.until), until, ..note }
        }
    };

    let mut copy = existing.unwrap_or_else(|| internal::new(&key, REPLACED));
    copy.data = data.clone();
    copy.metadata.owner_references = None;
    copy.metadata.annotations.get_or_insert_default().extend(annotations(&note, end));
    internal::label(&mut copy, labels);
    internal::write(api, &key, &copy).await?;
    Ok(key.name)
}

fn annotations(note: &Note, end: Option<Timestamp>) -> Labels {
    let end = end.map_or_else(|| WHEN_UNNEEDED.to_owned(), rfc3339);
    [(NOTE.to_owned(), json!(note).to_string()), (DELETE_AFTER.to_owned(), end)].into()
}

/// Saves the `earlier` copy under the first numbered name that is free, unless an interrupted attempt has done so.
async fn set_aside(
    api: &Api,
    view: Option<&View>,
    subject: &ObjectKey,
    earlier: &Secret,
    labels: &Labels,
) -> Result<(), Error> {
    let lifetime = Lifetime::of(&earlier.metadata);
    for key in (1..).map(|number| numbered(subject, number)) {
        if view
            .and_then(|it| it.caches.secrets.get(&key))
            .is_some_and(|it| it.lifetime.as_deref() != lifetime.as_ref())
        {
            continue;
        }
        let mut copy = internal::new(&key, REPLACED);
        copy.data = earlier.data.clone();
        copy.metadata.annotations = earlier.metadata.annotations.clone();
        internal::label(&mut copy, labels);

        // The cache may lag, so only the API server can say what has the name.
        match api.get::<Secret>(&SECRETS, &key).await.map_err(|it| Error::Api(key.name.clone(), it))? {
            None => return internal::write(api, &key, &copy).await.map(drop),
            Some(taken) if taken.data == copy.data && Lifetime::of(&taken.metadata) == lifetime => break,
            Some(_) => {}
        }
    }
    Ok(())
}

fn numbered(subject: &ObjectKey, number: u64) -> ObjectKey {
    internal::key(subject, &format!("{REPLACED}.{number}"))
}

/// Whether the Secret `key` has the name of a copy of `subject`.
fn is_copy_of(subject: &ObjectKey, key: &ObjectKey) -> bool {
    match key.name.rsplit_once('.') {
        Some((_, REPLACED)) => *key == internal::key(subject, REPLACED),
        Some((rest, number)) if rest.ends_with(REPLACED) => {
            number.parse().is_ok_and(|it| *key == numbered(subject, it))
        }
        _ => false,
    }
}

/// The cached Secrets that are named like copies of `subject`.
pub(crate) fn keys(view: &View, subject: &ObjectKey) -> Vec<ObjectKey> {
    view.caches.secrets.select(&subject.namespace, |key, _| is_copy_of(subject, key).then(|| key.clone()))
}

/// The cached copies of `subject` with their notes. One that a person keeps, or that an earlier release has written,
/// has none.
pub(crate) fn notes(view: &View, subject: &ObjectKey) -> Vec<(ObjectKey, Note)> {
    view.caches.secrets.select(&subject.namespace, |key, secret| match secret.lifetime.as_deref()? {
        Lifetime::OfCopy(note, _) if note.subject == subject.name => Some((key.clone(), note.clone())),
        _ => None,
    })
}

/// Changes the `note` and the `end` of the copy `key`, unless that has changed since its `version`.
pub(crate) async fn amend(
    view: &View,
    (key, version): (&ObjectKey, &str),
    note: &Note,
    end: Option<Timestamp>,
) -> Result<(), ApiError> {
    // The operator's role may update Secrets, but not patch them.
    let found = view.api.get::<Secret>(&SECRETS, key).await?;
    let Some(mut copy) = found.filter(|it| it.resource_version() == version) else { return Ok(()) };
    copy.metadata.annotations.get_or_insert_default().extend(annotations(note, end));
    view.api.update::<IgnoredAny>(&SECRETS, key, &copy, FIELD_MANAGER).await.map(drop)
}

/// Reads the copies of `subject`.
async fn read(view: &View, subject: &ObjectKey) -> Result<Vec<(ObjectKey, Secret)>, Error> {
    // The cache may lack a copy that has just been written.
    let mut keys = BTreeSet::from_iter(keys(view, subject));
    keys.insert(internal::key(subject, REPLACED));

    let mut copies = Vec::new();
    for key in keys {
        match internal::read(&view.api, &key, REPLACED).await {
            Err(Error::Foreign(_)) => {}
            copy => copies.extend(copy?.map(|copy| (key, copy))),
        }
    }
    Ok(copies)
}

/// The data of each copy of `subject`.
pub(crate) async fn read_all(view: &View, subject: &ObjectKey) -> Result<Vec<SecretMap>, Error> {
    Ok(read(view, subject).await?.into_iter().map(|(_, copy)| copy.data).collect())
}

/// Removes from the copies of `subject` each key that has one of the `rejected` secrets, and deletes a copy that has no
/// other. The caller has to know that their server rejects them.
pub(crate) async fn erase(view: &View, subject: &ObjectKey, rejected: &SecretMap) -> Result<(), Error> {
    for (key, mut copy) in read(view, subject).await? {
        if copy.data.extract_if(.., |_, value| rejected.values().any(|it| has_only(value, it))).count() == 0 {
            continue;
        }
        if copy.data.is_empty() {
            let deleted = internal::delete(&view.api, &key, copy.resource_version()).await;
            deleted.map_err(|error| Error::Api(key.name, error))?;
        } else {
            internal::write(&view.api, &key, &copy).await?;
        }
    }
    Ok(())
}

/// Whether `value` is `secret`, or one line with it, such as a URL. A longer text may have other secrets too.
fn has_only(value: &SecretBytes, secret: &SecretBytes) -> bool {
    const MIN_PART: usize = 8;
    let (line, secret) = (value.expose().trim_ascii_end(), secret.expose());
    let is_part = MIN_PART <= secret.len() && memchr::memmem::find(line, secret).is_some();
    value.expose() == secret || line == secret || is_part && !line.iter().any(|it| b"\n{".contains(it))
}

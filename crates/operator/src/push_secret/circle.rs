//! Keeps a push from undoing a change in the store that an ExternalSecret is about to bring to the source.
//! Otherwise that one would read the old value back, and nothing would show the loss.

use std::collections::BTreeSet;
use std::sync::Arc;

use coffer_model::annotations::{HASH_ANNOTATION, NOTIFIED};
use coffer_model::eso::push_secret::{Entry, UpdatePolicy, store_id};
use coffer_model::eso::store::StoreKey;
use coffer_model::hash;
use coffer_model::secret::Secret;
use coffer_providers::budget::Budget;
use coffer_providers::contract::{Found, RemoteKey, RemoteRef, SourceSecret};
use coffer_providers::strategies::compile_name;
use coffer_resolver::spec::{ExternalSecret, RefreshPolicy, Source};
use coffer_resolver::stores::WINDOW;
use coffer_runtime::api::{ObjectKey, SECRETS};
use coffer_types::time::Timestamp;
use regex::Regex;
use serde::{Deserialize, Serialize};

use super::entries::Write;
use super::ledger::{Location, Record};
use super::ownership::{Rules, Standing, differs};
use super::remote::Remote;
use super::survey::Survey;
use crate::notify::may_refresh;
use crate::object::ADOPT;
use crate::view::View;

/// Since when the store is known to differ from one version of the source. A later refresh that leaves the source
/// as it is shows that the ExternalSecret does not read the difference.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Wait {
    /// In seconds since 1970.
    since: i64,
    version: String,
}

/// Whether an ExternalSecret reads an address, or has written the source from it.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum ReadBack {
    No,
    /// The UIDs of those whose store could not be looked up. A deletion waits for a successful lookup for each.
    Unknown(BTreeSet<String>),
    Yes,
}

impl ReadBack {
    /// `No`, unless the lookup has failed for one of `uids`.
    pub(super) fn unless_unknown(uids: BTreeSet<String>) -> Self {
        if uids.is_empty() { Self::No } else { Self::Unknown(uids) }
    }

    /// The UIDs for which the lookup has failed, except for `writers`, for which it can be repeated.
    pub(super) fn unknown_except(&self, writers: &[Arc<Writer>]) -> BTreeSet<String> {
        let Self::Unknown(uids) = self else { return BTreeSet::new() };
        uids.iter().filter(|uid| writers.iter().all(|it| it.object.uid != **uid)).cloned().collect()
    }
}

/// An ExternalSecret that has written a source, or may write one.
pub(super) struct Writer {
    object: Arc<ExternalSecret>,
    /// The pattern of each entry of `dataFrom` that finds by name.
    patterns: Vec<Option<Regex>>,
}

impl Writer {
    pub(super) fn all(view: &View, secret: &ObjectKey) -> Vec<Arc<Self>> {
        let writes = |it: &ExternalSecret| !it.deleting && it.targets_secret(secret) && it.is_bound();
        let all =
            view.caches.external_secrets.select(&secret.namespace, |_, it| writes(it).then(|| it.clone()));
        all.into_iter().map(Self::new).map(Arc::new).collect()
    }

    /// All ExternalSecrets of `namespace` that are not being deleted.
    pub(super) fn living(view: &View, namespace: &str) -> Vec<Arc<Self>> {
        let all = view.caches.external_secrets.select(namespace, |_, it| (!it.deleting).then(|| it.clone()));
        all.into_iter().map(Self::new).map(Arc::new).collect()
    }

    fn new(object: Arc<ExternalSecret>) -> Self {
        let patterns = object.spec.iter().flat_map(|spec| &spec.data_from).map(|from| match &from.source {
            Source::Find(find) => compile_name(find.name.as_ref()?).ok(),
            _ => None,
        });
        Self { patterns: patterns.collect(), object }
    }

    pub(super) fn object(&self) -> &ExternalSecret {
        &self.object
    }

    fn refreshes(&self) -> bool {
        self.object.spec.as_ref().is_ok_and(|spec| {
            (spec.is_periodic() || spec.refresh == RefreshPolicy::OnChange) && !spec.target.immutable
        })
    }

    fn was_notified(&self, wait: &Wait) -> bool {
        let time = self.object.annotations.get(NOTIFIED).and_then(|time| time.parse::<Timestamp>().ok());
        time.is_some_and(|time| wait.since <= time.as_second())
    }

    /// An earlier refresh may have shared a read from before the difference.
    fn has_refreshed(&self, wait: &Wait) -> bool {
        let fresh = wait.since.saturating_add_unsigned(WINDOW.as_secs());
        self.object.status.refresh_time.is_some_and(|start| fresh < start.as_second())
    }
}

/// An entry of an ExternalSecret that may read what an entry of the PushSecret writes.
struct Read {
    store: StoreKey,
    key: String,
    /// Whether the pushed value is the one that it has read, unless the Secret was edited since.
    is_verbatim: bool,
}

/// An ExternalSecret that has to refresh before a write.
pub(super) struct Obstacle {
    pub(super) message: String,
    /// Those to refresh at once, because they have written the source since the last push but lack the store's value.
    /// That happens when the repair of an edit overtakes the push of that edit.
    pub(super) outdated: Vec<Arc<ExternalSecret>>,
}

/// Why `write` may not replace the value at `location`, for which `known` is the strongest record. `found` is what
/// the store has there, once that is inspected.
pub(super) async fn obstacle(
    survey: &mut Survey<'_>,
    remote: &Remote,
    (source, write): (&SourceSecret, &Write<'_>),
    (location, known, rules): (&Location, Option<&Record>, Rules),
    found: &mut Option<Found>,
) -> Result<Option<Obstacle>, String> {
    let overwrites = rules.policy == UpdatePolicy::Replace && !rules.keeps && !rules.adopt;
    let is_guarded = overwrites && remote.shows_changes();
    let Some(known) = known.filter(|known| is_guarded && Standing::Skipped < known.standing) else {
        return Ok(None);
    };
    let is_unchanged = known.input.as_ref() == Some(&survey.input(source))
        || known.entry == write.entry && survey.is_value_of(known, source);
    let edit = if is_unchanged { Edit::None } else { edit(survey, known, (source, &write.entry)).await? };
    let readers = readers(survey, (source, &write.entry), location, edit != Edit::Value).await;
    if readers.is_empty() {
        return Ok(None);
    }
    if found.is_none() {
        *found = Some(remote.inspect(source, write).await?);
    }
    if !found.is_some_and(differs) {
        return Ok(None);
    }
    let own = Record::new(&remote.id, &write.entry, Some(location.clone()), known.standing).key();
    let mut record = survey.ledger.get(&own).unwrap_or(known).clone();
    if edit == Edit::OtherKeys {
        // The history that has shown this ends long before the wait may.
        record.input = Some(survey.input(source));
    }
    let version = survey.input(source).version;
    let wait = record.wait.take().filter(|wait| wait.version == version);
    let now = survey.view.clock.now();
    let wait = wait.unwrap_or(Wait { since: now.as_second(), version });
    // One request is enough for a wait, and the next attempt repeats one that has failed.
    let is_outdated = |reader: &&Arc<Writer>| {
        matches!(edit, Edit::Unknown | Edit::Value)
            && reader.object.spec.as_ref().is_ok_and(|spec| may_refresh(spec, now))
            && !reader.was_notified(&wait)
    };
    let outdated = readers.iter().filter(is_outdated).map(|reader| reader.object.clone()).collect();
    let mut pending = readers.iter().find(|reader| !reader.has_refreshed(&wait));
    // The refresh may have ended after this push had read the source.
    if pending.is_none() && !is_current(survey.view, source, &wait.version).await? {
        pending = readers.first();
    }
    // A wait permits one attempt, because the store can change again before the next.
    record.wait = pending.map(|_| wait);
    survey.ledger.put(record);
    Ok(pending.map(|reader| Obstacle { message: message(location, &reader.object), outdated }))
}

/// What has changed in the source of an entry since its last push.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Edit {
    None,
    OtherKeys,
    /// The API server's history does not reach back to that push.
    Unknown,
    Value,
}

/// The edit of a `source` that has changed since `known`.
async fn edit(
    survey: &mut Survey<'_>,
    known: &Record,
    (source, entry): (&SourceSecret, &Entry),
) -> Result<Edit, String> {
    let is_plain =
        known.entry == *entry && survey.object.spec.as_ref().is_ok_and(|spec| spec.template.is_none());
    let input = known.input.as_ref().filter(|it| is_plain && it.secret == source.name);
    let (Some(input), Some(value)) = (input, source.data.get(&entry.route.secret_key)) else {
        return Ok(Edit::Value);
    };
    if !survey
        .writers_of(&source.name)
        .iter()
        .any(|writer| writer.refreshes() && !reads(writer, entry, is_latest).is_empty())
    {
        return Ok(Edit::Value);
    }
    let _charge = Budget::current().temporary();
    let earlier = super::source::earlier(survey.view, &source.namespace, input).await?;
    Ok(match earlier.filter(|(_, version)| *version == input.version) {
        Some((it, _)) if it.data.get(&entry.route.secret_key) == Some(value) => Edit::OtherKeys,
        Some(_) => Edit::Value,
        None => Edit::Unknown,
    })
}

/// The writers of `source` that may read `location`, unless the source has a newer value.
async fn readers(
    survey: &mut Survey<'_>,
    (source, entry): (&SourceSecret, &Entry),
    location: &Location,
    is_unchanged: bool,
) -> Vec<Arc<Writer>> {
    let (object, mut readers) = (survey.object, Vec::new());
    let is_as_written = || {
        object.spec.as_ref().is_ok_and(|spec| spec.template.is_none())
            && source.annotations.get(HASH_ANNOTATION) == Some(&hash::data_hash(&source.data))
    };
    for writer in survey.writers_of(&source.name).into_iter().filter(|writer| writer.refreshes()) {
        for read in reads(&writer, entry, is_latest) {
            if (is_unchanged || read.is_verbatim && is_as_written())
                && leads_to(survey, &read, entry, location).await.unwrap_or(is_unchanged)
            {
                readers.push(writer);
                break;
            }
        }
    }
    readers
}

/// Whether an ExternalSecret has written `source` from `location`. The Secret can outlive that object.
pub(super) async fn read_back(
    survey: &mut Survey<'_>,
    (source, entry): (&SourceSecret, &Entry),
    location: &Location,
    known: Option<&Record>,
) -> ReadBack {
    let earlier = known.filter(|_| source.annotations.contains_key(HASH_ANNOTATION));
    let earlier = earlier.map_or(ReadBack::No, |known| known.read_back.clone());
    let writers = survey.writers_of(&source.name);
    if earlier == ReadBack::Yes {
        return earlier;
    }
    let mut unknown = earlier.unknown_except(&writers);
    match is_read(survey, &writers, entry, location).await {
        ReadBack::No => {}
        ReadBack::Unknown(failed) => unknown.extend(failed),
        ReadBack::Yes => return ReadBack::Yes,
    }
    ReadBack::unless_unknown(unknown)
}

/// Whether one of `writers` reads any version of the value at `location`.
pub(super) async fn is_read(
    survey: &mut Survey<'_>,
    writers: &[Arc<Writer>],
    entry: &Entry,
    location: &Location,
) -> ReadBack {
    let mut unknown = BTreeSet::new();
    for writer in writers {
        // An invalid spec does not show what it has read, and will read again once it is corrected.
        if writer.object.spec.is_err() && writer.object.status.refresh_time.is_some() {
            unknown.insert(writer.object.uid.clone());
        }
        for read in reads(writer, entry, |_| true) {
            match leads_to(survey, &read, entry, location).await {
                Some(true) => return ReadBack::Yes,
                Some(false) => {}
                None => unknown.extend([writer.object.uid.clone()]),
            }
        }
    }
    ReadBack::unless_unknown(unknown)
}

/// Whether a read gets the value that a push replaces.
fn is_latest(remote: &RemoteKey) -> bool {
    !remote.metadata && remote.version.parse::<u64>().is_err()
}

async fn is_current(view: &View, source: &SourceSecret, version: &str) -> Result<bool, String> {
    let key = ObjectKey::new(&source.namespace, &source.name);
    let secret = view.api.get::<Secret>(&SECRETS, &key).await.map_err(|error| error.to_string())?;
    Ok(secret.is_some_and(|it| it.metadata.resource_version.as_deref() == Some(version)))
}

fn message(location: &Location, writer: &ExternalSecret) -> String {
    format!(
        "{} has a value that ExternalSecret {} has not read, and the push would undo it; wait for its refresh, or \
         overwrite the value with the annotation {ADOPT}: \"true\"",
        location.address, writer.key.name
    )
}

/// The entries of a writer whose key and property resemble those of `entry`. Two stores may differ by a prefix.
fn reads(Writer { object, patterns }: &Writer, entry: &Entry, counts: fn(&RemoteKey) -> bool) -> Vec<Read> {
    let Ok(spec) = &object.spec else { return Vec::new() };
    let (secret_key, to) = (entry.route.secret_key.as_str(), &entry.route.remote_ref);
    let resembles = |RemoteRef { remote, property }: &RemoteRef| {
        (remote.key.ends_with(&to.remote_key) || to.remote_key.ends_with(&remote.key))
            && (property.is_empty() || to.property.is_empty() || *property == to.property)
            && counts(remote)
    };
    let is_plain =
        spec.target.template.as_ref().is_none_or(|it| it.data.is_empty() && it.template_from.is_empty());
    let mut found = Vec::new();
    for data in spec.data.iter().filter(|data| resembles(&data.remote)) {
        let is_verbatim = *data.secret_key == *secret_key && data.remote.property == to.property;
        found.push((data.store.as_deref(), data.remote.remote.key.clone(), is_verbatim));
    }
    for (from, pattern) in spec.data_from.iter().zip(patterns) {
        match &from.source {
            Source::Extract(read) if resembles(read) => {
                let is_alone = spec.data.is_empty() && spec.data_from.len() == 1 && from.rewrites.is_empty();
                // The whole Secret has no keys of others, or the entry is for one member.
                let is_same = match secret_key {
                    "" => read.property == to.property && !spec.target.creation.keeps_foreign_keys(),
                    key => read.property.is_empty() && key == to.property,
                };
                found.push((from.store.as_ref(), read.remote.key.clone(), is_alone && is_same));
            }
            // Each provider has its own meaning of a path, and only the store knows the tags.
            Source::Find(_) if pattern.as_ref().is_none_or(|it| it.is_match(&to.remote_key)) => {
                found.push((from.store.as_ref(), to.remote_key.clone(), false));
            }
            _ => {}
        }
    }
    let reads = found.into_iter().filter_map(|(store, key, is_verbatim)| {
        let store = store.or(spec.store.as_ref())?.key(&object.key.namespace);
        Some(Read { store, key, is_verbatim: is_verbatim && is_plain })
    });
    reads.collect()
}

/// Whether `read` is of the remote secret at `location`. `None` if its store cannot tell.
async fn leads_to(survey: &mut Survey<'_>, read: &Read, entry: &Entry, location: &Location) -> Option<bool> {
    let store = survey.view.store(&read.store)?;
    if survey.view.resolver.connections.provider(&store).ok()?.0.key() != location.provider {
        return Some(false);
    }
    let mut entry = entry.with_metadata(None);
    entry.route.remote_ref.remote_key.clone_from(&read.key);
    let remote = survey.open(&store_id(&read.store)).await.ok()?;
    Some(remote.locate(&entry).await.ok()?.overlaps(location))
}

//! Values that others may have replaced. Only the store's versions or an equal source show whose they are now.

use std::collections::BTreeMap;

use coffer_model::eso::push_secret::UpdatePolicy;
use coffer_providers::budget::Budget;
use coffer_providers::contract::{Found, SourceSecret};

use super::entries::Write;
use super::ledger::{Input, Key, Location, Record};
use super::ownership::{Reason, Standing, differs};
use super::remote::{Remote, RemoteError};
use super::source;
use super::survey::Survey;
use super::sync::{Item, ItemId};

/// What the store's versions say about a value since it was written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Seed {
    /// It is unchanged, or its remote secret is gone.
    Ours,
    Replaced,
    /// The store has no versions, or the remote secret has changed and the written version cannot be read.
    Unknown,
}

impl Seed {
    /// `found` is the comparison with the source, if there is one.
    pub(super) fn check(self, found: Option<Found>) -> Result<(), Reason> {
        match (self, found) {
            (Self::Ours, _)
            | (Self::Unknown, Some(Found::Absent | Found::Equal | Found::Marked { equal: true })) => Ok(()),
            (Self::Replaced, _) => Err(Reason::Replaced),
            (Self::Unknown, _) => Err(Reason::MayBeReplaced),
        }
    }
}

/// The strongest record for `location`. It loses its claim if the written remote secret is gone, or if it comes
/// from a backup and the store has another value, which may be newer.
pub(super) async fn claim(
    survey: &mut Survey<'_>,
    remote: &Remote,
    (source, write): (&SourceSecret, &Write<'_>),
    location: &Location,
) -> Result<Option<Record>, RemoteError> {
    let mut records = Vec::from_iter(survey.ledger.covering(location).cloned());
    let identity = match records.iter().find(|record| record.identity.is_some()) {
        Some(record) => remote.identity(&record.entry).await?,
        None => None,
    };
    let is_gone = |record: &Record| record.identity.is_some() && record.identity != identity;
    // Another store with the same address may have another account, and then its record stays as it is.
    records.retain(|record| record.store == remote.id || !is_gone(record));
    let Some(mut record) = records.into_iter().max_by_key(|record| record.standing) else { return Ok(None) };
    let is_doubtful = record.is_restored() && !survey.object.seeds() && !survey.object.adopts();
    if is_gone(&record) || is_doubtful && differs(remote.inspect(source, write).await?) {
        (record.standing, record.version, record.identity) = (Standing::Skipped, None, None);
        survey.ledger.put(record.clone());
    }
    Ok(Some(record))
}

/// [`Record::standing_at`], but a value that was only found equal needs a proof that nobody has changed it since.
pub(super) async fn standing(
    survey: &Survey<'_>,
    remote: &Remote,
    record: &Record,
    (policy, input, found): (UpdatePolicy, &Input, Found),
) -> Result<Standing, String> {
    let standing = record.standing_at(policy, input, found);
    // An interrupted first write can leave only the marker. Its value would be equal while the source is the same.
    let is_plain = survey.object.spec.as_ref().is_ok_and(|spec| spec.template.is_none());
    let is_comparable = is_plain && !input.secret.is_empty() && remote.shows_changes();
    if standing == Standing::Intended
        && is_comparable
        && record.input.as_ref() == Some(input)
        && differs(found)
    {
        return Ok(Standing::Skipped);
    }
    if standing != Standing::Equal || !differs(found) {
        return Ok(standing);
    }
    Ok(if is_unchanged(survey, remote, record, false).await? { standing } else { Standing::Skipped })
}

/// Whether the store's versions or the source's history show that the store still has the value of `record`.
/// `may_be_plain` means that the template may have been added since.
pub(super) async fn is_unchanged(
    survey: &Survey<'_>,
    remote: &Remote,
    record: &Record,
    may_be_plain: bool,
) -> Result<bool, String> {
    let seed = match &record.version {
        Some(version) => remote.compare(&record.entry, version).await?,
        None => Seed::Unknown,
    };
    match seed {
        Seed::Unknown => {
            let has = |renders| Box::pin(has_earlier_value(survey, remote, record, renders));
            let has_template = survey.object.spec.as_ref().is_ok_and(|spec| spec.template.is_some());
            Ok(has(true).await? || may_be_plain && has_template && has(false).await?)
        }
        known => Ok(known == Seed::Ours),
    }
}

/// Whether the store has the value that the source gave for `record`, according to the API server's history.
async fn has_earlier_value(
    survey: &Survey<'_>,
    remote: &Remote,
    record: &Record,
    renders: bool,
) -> Result<bool, String> {
    let (view, meta, spec) = (survey.view, &survey.object.meta, survey.object.spec.clone()?);
    let Some(input) = record.input.as_ref().filter(|it| !it.secret.is_empty()) else { return Ok(false) };
    let _charge = Budget::current().temporary();
    let mut earlier =
        Vec::from_iter(source::earlier(view, &meta.namespace, input).await?.map(|(source, _)| source));
    let is_rendered = !renders || source::render(view, meta, &spec, &mut earlier).await?.is_ok();
    let (true, Some(earlier), Some(store)) =
        (is_rendered, earlier.first(), view.store(&survey.key_of(&remote.id)))
    else {
        return Ok(false);
    };
    let writes = survey.writes(&store, earlier).await.unwrap_or_default();
    // The keys of a bundle depend on its rule, and an edit may have removed any other entry.
    let current = writes.into_iter().find(|it| it.entry == record.entry);
    let write = current.or_else(|| Write::new(&record.entry, &earlier.data).ok());
    let Some(write) = write.filter(|it| it.check_key().is_ok()) else { return Ok(false) };
    Ok(matches!(remote.inspect(earlier, &write).await?, Found::Equal | Found::Marked { equal: true }))
}

/// A record that still needs the store's version.
pub(super) struct Unversioned {
    pub(super) item: ItemId,
    pub(super) record: Record,
    /// The version that it had before this push.
    pub(super) earlier: Option<String>,
}

/// Gives each of `all` the present version of its remote secret. Someone else may have written that, so a new one
/// counts only if the store has the value of the push afterwards.
pub(super) async fn record_versions(
    survey: &mut Survey<'_>,
    remote: &Remote,
    items: &[Item<'_>],
    all: Vec<Unversioned>,
) {
    let items = BTreeMap::from_iter(items.iter().map(|item| (item.id(), item)));
    for Unversioned { item, record, earlier } in all {
        let (read, Item { source, write, .. }) = (remote.version(&record.entry).await, items[&item]);
        let is_ours = !read.is_empty()
            && (earlier.as_ref() == Some(&read)
                || !remote.recognizes(source, write)
                || matches!(
                    remote.inspect(source, write).await,
                    Ok(Found::Equal | Found::Marked { equal: true })
                ));
        let version = if is_ours { read } else { record.version.clone().unwrap_or_default() };
        survey.ledger.put(Record { version: Some(version), ..record });
    }
}

pub(super) type Seeds = BTreeMap<Key, Result<Seed, RemoteError>>;

/// Compares all of `stale` before any is deleted, because deleting a property changes the version of the others.
pub(super) async fn compare(survey: &mut Survey<'_>, stale: &[Record]) -> Seeds {
    let mut seeds = Seeds::new();
    for record in stale {
        if record.version.is_none() && record.identity.is_none() {
            continue;
        }
        let mut seed = Ok(Seed::Unknown);
        for remote in survey.routes(record).await.iter().flatten() {
            seed = match (remote.is_recreated(record).await, &record.version) {
                (Ok(false), Some(version)) => remote.compare(&record.entry, version).await.map(|seed| {
                    // The later version may be that of a periodic push whose receipt was lost.
                    if seed == Seed::Replaced && !survey.object.writes_once() { Seed::Unknown } else { seed }
                }),
                (is_recreated, _) => is_recreated.map(|it| if it { Seed::Replaced } else { Seed::Ours }),
            };
            if seed.is_ok() {
                break;
            }
        }
        seeds.insert(record.key(), seed);
    }
    seeds
}

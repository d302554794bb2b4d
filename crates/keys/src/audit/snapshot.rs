//! The audit of a snapshot file.
//!
//! The audit checks the hash at the end of an etcd snapshot, and says if a file has none.

use std::borrow::Cow;

use coffer_store::kv::Revision;
use coffer_store::snapshot::{ReadAt, Record, Snapshot, SnapshotError};
use coffer_store::stored_resource::StoredResource;

use super::free_pages::Search;
use super::misplaced::Suspects;
use super::newest::{Index, Newest};
use super::report::{Engine, FreePages, Report, Tally};
use super::verdict::{Auditor, Verdict};

/// Whether the hash at the end of a snapshot is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HashCheck {
    /// The hash is verified if the snapshot has one.
    Check,
    /// The hash is ignored.
    Skip,
}

/// Audits a snapshot file, and verifies its hash on another thread meanwhile.
///
/// A first pass finds the newest record of each key. If the auditor has keys, a second pass decrypts only those
/// records, because decrypting costs more than reading. `progress` gets the bytes read and the total of all passes.
///
/// # Errors
/// The file cannot be read, or is damaged.
pub fn audit<R: ReadAt + Sync>(
    snapshot: &Snapshot<R>,
    auditor: &Auditor,
    hash: HashCheck,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Report, SnapshotError> {
    audit_observed(snapshot, auditor, hash, progress, &mut |_| {})
}

/// Audits a snapshot file, and also passes each record to `observe` once, so that the caller needs no pass of its own.
pub(crate) fn audit_observed<R: ReadAt + Sync>(
    snapshot: &Snapshot<R>,
    auditor: &Auditor,
    hash: HashCheck,
    progress: &mut dyn FnMut(u64, u64),
    observe: &mut dyn FnMut(&Record<'_>),
) -> Result<Report, SnapshotError> {
    std::thread::scope(|scope| {
        let checked = (hash == HashCheck::Check).then(|| scope.spawn(|| snapshot.check_hash()));
        let report = read(snapshot, auditor, progress, observe)?;
        if let Some(checked) = checked {
            checked.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        }
        Ok(report)
    })
}

/// A backup of a store, whose records of all revisions can be read repeatedly.
pub(crate) trait History {
    /// The store had at least this revision, even if no record has.
    fn min_revision(&self) -> Revision;

    fn engine(&self) -> Engine;

    /// Visits all records, and gives `search` at least the parts of the file that have none. `progress` gets the
    /// position and the file's length.
    fn scan(
        &self,
        visit: &mut dyn FnMut(Record<'_>),
        search: &mut Search<'_>,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<(), SnapshotError>;

    /// Visits at least the records on `pages`.
    fn scan_pages(
        &self,
        pages: Vec<u64>,
        visit: &mut dyn FnMut(Record<'_>),
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<(), SnapshotError>;

    /// Whether the file has the middle of a plaintext Secret, which a [`Search`] cannot recognise.
    fn has_middle_of_secret(&self, auditor: &Auditor) -> Result<bool, SnapshotError>;
}

impl<R: ReadAt> History for Snapshot<R> {
    fn min_revision(&self) -> Revision {
        self.compacted()
    }

    fn engine(&self) -> Engine {
        Engine::Etcd
    }

    fn scan(
        &self,
        visit: &mut dyn FnMut(Record<'_>),
        search: &mut Search<'_>,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<(), SnapshotError> {
        self.records(visit, &mut |bytes| search.read(bytes), &mut |read| progress(read, self.len()))
    }

    fn scan_pages(
        &self,
        pages: Vec<u64>,
        visit: &mut dyn FnMut(Record<'_>),
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<(), SnapshotError> {
        self.records_on(pages, visit, &mut |read| progress(read, self.len()))
    }

    fn has_middle_of_secret(&self, _: &Auditor) -> Result<bool, SnapshotError> {
        // bbolt overwrites the end of a freed value last.
        Ok(false)
    }
}

/// Audits a backup: its records, and its free pages. Each record is also passed to `observe` once.
///
/// `progress` gets the amount that was read and the total of all passes.
pub(crate) fn read(
    snapshot: &dyn History,
    auditor: &Auditor,
    progress: &mut dyn FnMut(u64, u64),
    observe: &mut dyn FnMut(&Record<'_>),
) -> Result<Report, SnapshotError> {
    let mut search = Box::new(Search::new(auditor));
    let report = read_records(snapshot, auditor, &mut search, progress, observe)?;
    let is_known = search.has_secret() || report.has_plaintext(StoredResource::SECRETS.resource);
    if !is_known && snapshot.has_middle_of_secret(auditor)? {
        search.add_secret();
    }
    Ok(report.with_free_pages(snapshot.engine(), FreePages::Read(search)))
}

/// Classifies the newest value of each etcd key, and counts the replaced ones. A record is one revision of one etcd key.
fn read_records(
    snapshot: &dyn History,
    auditor: &Auditor,
    search: &mut Search<'_>,
    progress: &mut dyn FnMut(u64, u64),
    observe: &mut dyn FnMut(&Record<'_>),
) -> Result<Report, SnapshotError> {
    let decrypts = auditor.has_keys();
    let passes = if decrypts { 2 } else { 1 };
    let mut tally = Tally::default();
    let mut index = Index::default();
    let mut revision = snapshot.min_revision();

    // The first pass finds the newest record of each key. Without keys, it also classifies the values.
    snapshot.scan(
        &mut |record| {
            observe(&record);
            revision = revision.max(record.revision);
            let Some(key) = key_text(auditor, record.key) else { return };
            let newest = index_entry(auditor, &mut tally, &key, &record);
            // `note` returns the older of two records of one key. A group is one row of the report's totals.
            if let Some(Newest { group: Some(group), is_exposed, .. }) = index.note(record.key, newest) {
                tally.count_old(group, is_exposed);
            }
        },
        search,
        &mut |read, length| progress(read, passes * length),
    )?;

    // Without encryption keys there is no second pass, and the verdicts of the first make the report.
    if !decrypts {
        for (key, newest) in index.into_newest() {
            let Some(group) = newest.group else { continue };
            let key = String::from_utf8_lossy(&key);
            let verdict = newest.verdict.map_or(Verdict::Good, |verdict| *verdict);
            tally.count_live(group, &key, auditor.name_of(&key), newest.bytes as usize, verdict);
        }
        return Ok(tally.finish(revision, false, true));
    }

    // The second pass decrypts the newest records.
    let mut suspects = Suspects::default();
    snapshot.scan_pages(
        index.pages().collect(),
        &mut |record| {
            let Some(group) = index.live(record.key, (record.revision, record.sub)) else { return };
            let Some(key) = key_text(auditor, record.key) else { return };
            let key = &*key;
            let info = auditor.describe(key, record.value);
            let verdict = auditor.classify(&info, key, record.value);
            suspects.note(&info, &verdict, key, record.value);
            tally.count_live(group, key, info.name, record.value.len(), verdict);
        },
        &mut |read, length| progress(length + read, passes * length),
    )?;

    // An undecryptable value may have been moved, so it is tried under the other etcd keys of its resource.
    if !suspects.is_empty() {
        for key in index.keys() {
            suspects.try_key(auditor, &String::from_utf8_lossy(key), &mut tally);
        }
    }
    Ok(tally.finish(revision, true, true))
}

/// Describes a record for the index. An auditor without keys also classifies the value, as it has no second pass.
fn index_entry(auditor: &Auditor, tally: &mut Tally, key: &str, record: &Record<'_>) -> Newest {
    let at = (record.revision, record.sub);
    let mut entry = Newest { at, group: None, is_exposed: false, page: record.page, bytes: 0, verdict: None };
    if record.deleted {
        return entry;
    }

    let info = auditor.describe(key, record.value);
    entry.group = Some(tally.group(&info));
    entry.is_exposed = auditor.is_exposed(&info);
    if !auditor.has_keys() {
        entry.bytes = u32::try_from(record.value.len()).unwrap_or(u32::MAX);
        entry.verdict = match auditor.classify(&info, key, record.value) {
            Verdict::Good => None,
            verdict => Some(Box::new(verdict)),
        };
    }
    entry
}

/// Returns the key as a string, if it is below the audited prefix.
fn key_text<'k>(auditor: &Auditor, key: &'k [u8]) -> Option<Cow<'k, str>> {
    key.starts_with(auditor.root().as_bytes()).then(|| String::from_utf8_lossy(key))
}

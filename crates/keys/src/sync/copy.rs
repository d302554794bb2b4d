//! The full copy: makes the target equal to one revision of the source, writing only differences.

use bytes::Bytes;
use coffer_store::kv::RangeRequest;
use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::batch::Change;
use super::checkpoint::{self, Checkpoint};
use super::diff::{Diff, Entry};
use super::owners::{Lineage, next_generation};
use super::rules::Span;
use super::survey::Permit;
use super::volumes::{VolumeGuard, is_volume};
use super::withheld::Withheld;
use super::writer::Writer;
use super::{Error, Side};

/// How many transactions are in flight, so that etcd can sync several to disk at once.
const WRITES: usize = 8;
/// How many objects with owner references are fetched from the source at once during a full copy.
const READS: usize = 32;

struct FullCopy<'a> {
    writer: &'a Writer<'a>,
    permit: &'a Permit,
    checkpoint: Checkpoint,
    /// Changed PersistentVolumes. They are written last, after their claims and the owners of those.
    volumes: Vec<Change>,
    /// Changed objects with owners. Their values are fetched again, to limit memory use.
    dependents: Vec<(Bytes, Lineage)>,
}

/// Starts a full copy by storing its checkpoint and its replication rules in the target. From then on, a restart
/// resumes this copy.
pub(super) async fn begin(writer: &Writer<'_>, permit: &Permit) -> Result<Checkpoint, Error> {
    let mut checkpoint = permit.checkpoint();
    checkpoint.marked = checkpoint::has_marker(writer.link, Side::Target).await?;
    *writer.replicator.withheld.lock() = Withheld::default();
    writer.begin(&checkpoint).await?;
    Ok(checkpoint)
}

/// Copies the differences that `permit` allows from the Active to the Standby, after [`begin`] has recorded the start.
/// Stores and returns the completed checkpoint.
pub(super) async fn run(
    writer: &Writer<'_>,
    permit: &Permit,
    checkpoint: Checkpoint,
) -> Result<Checkpoint, Error> {
    VolumeGuard::new(writer).sweep(permit.covers(writer.link)).await?;

    let mut copy = FullCopy { writer, permit, checkpoint, volumes: Vec::new(), dependents: Vec::new() };
    for (stage, is_last) in writer.rules.stages().into_iter().zip([false, true]) {
        for span in stage {
            copy.copy_span(span).await?;
        }
        copy.write_dependents(is_last).await?;
    }
    write(writer, &copy.volumes, &copy.checkpoint).await?;
    VolumeGuard::new(writer).admit(None).await?;

    let mut checkpoint = copy.checkpoint;
    checkpoint.complete = true;
    let record = checkpoint.record_mut();
    record.marks.clear();
    record.prunable = 0;
    record.oversized.clear();
    writer.commit(&[], &checkpoint).await?;
    Ok(checkpoint)
}

impl FullCopy<'_> {
    /// Copies the differences in one range of etcd keys. The next page is read while the previous one is written.
    async fn copy_span(&mut self, span: Span) -> Result<(), Error> {
        let writer = self.writer;
        let mut diff = Diff::new(span, self.checkpoint.revision, 0);
        let mut changes = Vec::new();
        loop {
            let (page, ()) = futures::try_join!(
                diff.next(writer.link, writer.rules),
                write(writer, &changes, &self.checkpoint)
            )?;
            let Some(entries) = page else { return Ok(()) };
            changes = entries.into_iter().filter_map(|entry| self.change_or_defer(entry)).collect();
        }
    }

    /// Returns the change to write for an entry now, if any. Volumes and objects with owners are queued for later.
    fn change_or_defer(&mut self, entry: Entry) -> Option<Change> {
        let link = self.writer.link;
        let allowed = self.permit.allows(link, &entry);
        let source = match entry {
            Entry::Both { source, .. } | Entry::Missed(source) if allowed => source,
            Entry::Surplus(item) if allowed => return Some(Change::delete(item)),
            Entry::Both { .. } | Entry::Missed(_) | Entry::Surplus(_) => return None,
        };
        self.checkpoint.record_mut().witnesses.add_item(&source);

        if is_volume(link, &source.key) {
            self.volumes.push(Change::put(source).detached());
            return None;
        }
        let Some(lineage) = Lineage::of(&source.value).filter(Lineage::is_dependent) else {
            return Some(Change::put(source));
        };
        // A clone would keep the whole page in memory.
        self.dependents.push((Bytes::copy_from_slice(&source.key), lineage));
        None
    }

    /// Writes the queued objects that have owners, level by level, so that the Standby's garbage collector never sees
    /// one before its owners.
    async fn write_dependents(&mut self, last_stage: bool) -> Result<(), Error> {
        let link = self.writer.link;
        let revision = self.checkpoint.revision;
        loop {
            let generation = next_generation(&mut self.dependents, last_stage);
            if generation.is_empty() {
                return Ok(());
            }

            for keys in generation.chunks(READS) {
                let read = |start| {
                    link.range(Side::Source, RangeRequest { start, revision, ..RangeRequest::default() })
                };
                let reads: Vec<_> = keys.iter().cloned().map(read).collect();
                let found = try_join_all(reads).await?;
                let changes: Vec<_> = found.into_iter().flat_map(|one| one.items).map(Change::put).collect();
                write(self.writer, &changes, &self.checkpoint).await?;
            }
        }
    }
}

/// Writes changes in concurrent transactions.
///
/// Each transaction rewrites the checkpoint, so that a value with a later revision is known to be an edit.
async fn write(writer: &Writer<'_>, mut changes: &[Change], checkpoint: &Checkpoint) -> Result<(), Error> {
    let mut commits = Vec::new();
    while !changes.is_empty() {
        let (batch, rest) = changes.split_at(writer.count_fitting(changes));
        commits.push(writer.commit(batch, checkpoint));
        changes = rest;
    }
    stream::iter(commits).buffer_unordered(WRITES).try_collect().await
}

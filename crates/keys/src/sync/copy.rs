//! The full copy: makes the target equal to one revision of the source, writing only differences.

use bytes::Bytes;
use coffer_store::kv::{RangeRequest, Revision};
use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::batch::Change;
use super::diff::{Diff, Entry};
use super::owners::{Lineage, next_generation};
use super::rules::{BUNDLES, Span};
use super::writer::Writer;
use super::{Error, Side, printable};

/// Transactions in flight, so that etcd can sync several to disk at once.
const WRITES: usize = 8;
/// Dependents that are fetched at once.
const READS: usize = 32;

struct FullCopy<'a> {
    writer: &'a Writer<'a>,
    revision: Revision,
    /// Changed objects with owners. Their values are fetched again, to limit memory use.
    dependents: Vec<(Bytes, Lineage)>,
    surplus: u64,
}

pub(super) async fn run(writer: &Writer<'_>, revision: Revision) -> Result<(), Error> {
    let mut copy = FullCopy { writer, revision, dependents: Vec::new(), surplus: 0 };
    for (stage, is_last) in writer.rules.stages().into_iter().zip([false, true]) {
        for span in stage {
            copy.span(span).await?;
        }
        copy.write_dependents(is_last).await?;
    }
    if copy.surplus > 0 {
        let keys = copy.surplus;
        tracing::warn!(
            keys,
            "the target has surplus keys; `coffer sync check` lists them and --prune deletes them"
        );
    }
    Ok(())
}

impl FullCopy<'_> {
    /// Reads each page while the previous one is written.
    async fn span(&mut self, span: Span) -> Result<(), Error> {
        let writer = self.writer;
        let (mut diff, mut changes) = (Diff::new(span, self.revision, 0), Vec::new());
        loop {
            let (page, ()) =
                futures::try_join!(diff.next(writer.link, writer.rules), write(writer, &changes))?;
            let Some(entries) = page else { return Ok(()) };
            changes = entries.into_iter().filter_map(|entry| self.change(entry)).collect();
        }
    }

    fn change(&mut self, entry: Entry) -> Option<Change> {
        let source = match entry {
            Entry::Both { source, target } if source.value == target.value => return None,
            Entry::Both { source, .. } | Entry::Missed(source) => source,
            // Backups of the target may need the key that such a bundle yields.
            Entry::Surplus(item) if item.key.starts_with(&self.writer.link.key(BUNDLES)) => return None,
            Entry::Surplus(item) if self.writer.replicator.options.prune => {
                tracing::info!(key = printable(&item.key), "deleting a surplus key");
                return Some(Change::delete(item));
            }
            Entry::Surplus(_) => {
                self.surplus += 1;
                return None;
            }
        };
        let Some(lineage) = Lineage::of(&source.value).filter(Lineage::is_dependent) else {
            return Some(Change::put(source));
        };
        // A clone would keep the whole page in memory.
        self.dependents.push((Bytes::copy_from_slice(&source.key), lineage));
        None
    }

    async fn write_dependents(&mut self, last_stage: bool) -> Result<(), Error> {
        let (link, revision) = (self.writer.link, self.revision);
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
                write(self.writer, &changes).await?;
            }
        }
    }
}

async fn write(writer: &Writer<'_>, mut changes: &[Change]) -> Result<(), Error> {
    let mut commits = Vec::new();
    while !changes.is_empty() {
        let (batch, rest) = changes.split_at(writer.fitting(changes));
        commits.push(writer.commit(batch, None));
        changes = rest;
    }
    stream::iter(commits).buffer_unordered(WRITES).try_collect().await
}

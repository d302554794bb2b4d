//! The watch: applies the source's changes in order, each batch together with its checkpoint.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use coffer_store::kv::{KvError, Revision, WatchMessage, WatchRequest, WatchStream};
use futures::{FutureExt as _, StreamExt as _};

use super::Error;
use super::batch::{Change, revision_boundary};
use super::checkpoint::Checkpoint;
use super::history::Witness;
use super::rules::{BUNDLES, CONFIG, MARKER};
use super::volumes::VolumeGuard;
use super::writer::Writer;

/// Events are read ahead up to this size while earlier ones are written.
const READ_AHEAD: usize = 4 << 20;

/// A small batch waits this long for more events, because each transaction costs the target a disk sync.
const LINGER: Duration = Duration::from_millis(10);

/// Volumes that wait for their claims, and keys that only the Standby has, are checked again once in this many poll
/// intervals.
const RECHECK_INTERVAL: u32 = 10;

/// Events that have been received but not written.
#[derive(Default)]
struct Backlog {
    changes: Vec<Change>,
    /// The keys and revisions of the events, including unreplicated ones. The checkpoint keeps the newest, to detect a
    /// restore of the source.
    witnesses: VecDeque<Witness>,
    bytes: usize,
    /// The revision of the last event, replicated or not; 0 if there is none.
    revision: Revision,
    /// Whether the source's EtcdEncryptionConfig has changed, so that its keys must be read again.
    keys_changed: bool,
    /// Ends the watch after the changes before it have been written.
    failure: Option<Error>,
}

/// Watches the Active's etcd, and buffers its events until they are written to the Standby.
struct Watcher<'a> {
    writer: &'a Writer<'a>,
    watch: WatchStream,
    backlog: Backlog,
}

/// Watches the Active's etcd and writes its changes to the Standby until something fails. `checkpoint` says how far
/// replication has come, and is stored again with each write.
pub(super) async fn run(writer: &Writer<'_>, mut checkpoint: Checkpoint) -> Result<Infallible, Error> {
    let Writer { replicator, link, .. } = *writer;
    let mut watcher = Watcher::start(writer, checkpoint.revision).await?;

    // `reached` is the source's last processed revision. The times are those of the last checkpoint without data, the
    // last sign that the watch works, and the last recheck below.
    let mut reached = checkpoint.revision;
    let mut saved_at = Duration::ZERO;
    let mut alive_at = link.clock.monotonic();
    let mut rechecked_at = alive_at;
    loop {
        let mut backlog = watcher.next().await;
        // Write the backlog, the events that have arrived, while the watcher reads on. If the Active's encryption keys
        // have changed, they are read again first, because they decide which values the Standby can read.
        if backlog.keys_changed {
            writer.refresh().await?;
        }
        tokio::select! {
            biased;
            applied = apply(writer, &mut backlog, &mut checkpoint) => applied?,
            never = watcher.read_ahead() => match never {},
        }
        reached = reached.max(backlog.revision);
        replicator.metrics.applied(reached);

        let now = link.clock.monotonic();
        // Save the checkpoint now and then, even without data. Events that the rules ignore must advance it too, or
        // compaction would overtake it.
        let is_save_due = backlog.failure.is_some() || now >= saved_at + replicator.options.poll_interval;
        if is_save_due && checkpoint.revision < reached {
            checkpoint.revision = reached;
            saved_at = now;
            writer.commit(&[], &checkpoint).await?;
        }
        if let Some(failure) = backlog.failure {
            return Err(failure);
        }

        // Periodically retry the PersistentVolumes that were held back: the write of a claim retries its volume, but
        // that may also wait for a namespace or an owner. Also recheck the keys that only the Standby had (`surplus`),
        // which may be gone by now.
        if now >= rechecked_at + replicator.options.poll_interval * RECHECK_INTERVAL {
            VolumeGuard::new(writer).admit(None).await?;
            replicator.surplus.recheck(link, writer.rules).await?;
            rechecked_at = link.clock.monotonic();
        }

        // A watch without events is healthy only if the source has no later revision.
        let is_alive = backlog.revision > 0 || link.source_revision(0).await? == reached;
        if is_alive {
            alive_at = now;
            replicator.outages.succeeded(super::replicator::STORES);
        } else if now > alive_at + replicator.options.stall_timeout {
            return Err(Error::Source(KvError::Unavailable("the watch has stalled".to_owned())));
        }
    }
}

/// Writes the buffered changes to the Standby in batches. If possible, a batch ends with a whole revision, and before a
/// value that the Standby cannot decrypt yet.
async fn apply(writer: &Writer<'_>, backlog: &mut Backlog, checkpoint: &mut Checkpoint) -> Result<(), Error> {
    let mut changes = &backlog.changes[..];
    while !changes.is_empty() {
        let fitting = writer.count_fitting(changes);
        let held = writer.gate().await?.first_held(writer.link, &changes[..fitting]);
        let before_held = held.and_then(|(index, _)| revision_boundary(changes, index));
        let length = before_held.or(revision_boundary(changes, fitting)).unwrap_or(fitting);
        let (batch, rest) = changes.split_at(length);

        // After part of an oversized revision, the checkpoint stays before that revision.
        checkpoint.revision = rest.first().map_or(backlog.revision, |next| next.revision - 1);
        record_witnesses(&mut backlog.witnesses, checkpoint.revision, checkpoint);
        writer.commit(batch, checkpoint).await?;
        writer.replicator.metrics.applied(checkpoint.revision);
        changes = rest;
    }
    record_witnesses(&mut backlog.witnesses, backlog.revision, checkpoint);
    Ok(())
}

/// Records the changes up to the revision `through` in the checkpoint, which keeps the newest to detect a restore of
/// the source.
fn record_witnesses(events: &mut VecDeque<Witness>, through: Revision, checkpoint: &mut Checkpoint) {
    let reached = events.partition_point(|event| event.revision <= through);
    events.drain(..reached).for_each(|event| checkpoint.record_mut().witnesses.add(event));
}

impl<'a> Watcher<'a> {
    /// Starts to watch the source for the changes after `revision`.
    async fn start(writer: &'a Writer<'a>, revision: Revision) -> Result<Self, Error> {
        // A watch of all keys reports every revision, so silence behind the source's revision proves a stall.
        let all = Bytes::from_static(&[0]);
        let request =
            WatchRequest { start: all.clone(), end: all, from: revision + 1, ..WatchRequest::default() };
        let watch = writer.link.source.watch(request).await.map_err(Error::Source)?;
        tracing::info!(revision, "Start Sync update");
        Ok(Self { writer, watch, backlog: Backlog::default() })
    }

    /// Takes the events that have arrived, waiting at most one poll interval for the first.
    async fn next(&mut self) -> Backlog {
        let replicator = self.writer.replicator;
        if self.backlog.revision == 0 && self.has_room() {
            tokio::select! {
                () = self.receive() => {}
                () = replicator.pause() => {}
            }
        }
        self.read_ahead().now_or_never();

        let is_small_batch = (1..replicator.options.max_txn_ops).contains(&self.backlog.changes.len());
        if self.has_room() && is_small_batch {
            replicator.link.clock.sleep(LINGER).await;
            self.read_ahead().now_or_never();
        }
        std::mem::take(&mut self.backlog)
    }

    /// Whether the backlog can take more events.
    fn has_room(&self) -> bool {
        self.backlog.bytes < READ_AHEAD && self.backlog.failure.is_none()
    }

    /// Receives events until the backlog is full. It never completes, so that it can run alongside a write.
    async fn read_ahead(&mut self) -> Infallible {
        while self.has_room() {
            self.receive().await;
        }
        std::future::pending().await
    }

    /// Waits for one message of the watch, and adds its events or its error to the backlog.
    async fn receive(&mut self) {
        let ended = || Err(KvError::Unavailable("the watch ended".to_owned()));
        let backlog = &mut self.backlog;
        let events = match self.watch.next().await.unwrap_or_else(ended) {
            Ok(WatchMessage::Events(events)) => events,
            Ok(WatchMessage::Created(_) | WatchMessage::Progress(_)) => return,
            Err(error) => {
                backlog.failure = Some(Error::Source(error));
                return;
            }
        };

        for event in events {
            let path = event.kv.key.strip_prefix(self.writer.link.root.as_bytes()).unwrap_or_default();
            if path == MARKER.as_bytes() && event.created() {
                // The next attempt checks whether the marker still exists.
                backlog.failure =
                    Some(Error::Source(KvError::Other("it was marked as a Standby".to_owned())));
            }
            backlog.keys_changed |= path == CONFIG.as_bytes();
            backlog.revision = event.kv.mod_revision;
            // Ignored events count, because they share a buffer with the others.
            backlog.bytes += event.kv.key.len() + event.kv.value.len();

            let replicated = event.kv.lease == 0 && self.writer.rules.copies(&event.kv.key);
            backlog.witnesses.extend(Witness::of(&event.kv, event.deleted, replicated));
            // Stored values and backups may need the key that a deleted bundle yields.
            let deletes_bundle = event.deleted && path.starts_with(BUNDLES.as_bytes());
            if replicated && !deletes_bundle {
                let change = if event.deleted { Change::delete(event.kv) } else { Change::put(event.kv) };
                backlog.changes.push(change);
            }
        }
    }
}

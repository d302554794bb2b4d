//! The watch: applies the source's changes in order, each batch together with its checkpoint.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use coffer_store::kv::{KvError, Revision, WatchMessage, WatchRequest, WatchStream};
use futures::{FutureExt as _, StreamExt as _};

use super::Error;
use super::batch::{Change, at_revision};
use super::checkpoint::Checkpoint;
use super::history::Witness;
use super::rules::{BUNDLES, CONFIG, MARKER};
use super::volumes::Volumes;
use super::writer::Writer;

/// Events are read ahead up to this size while earlier ones are written.
const READ_AHEAD: usize = 4 << 20;

/// A small batch waits this long for more events, because each transaction costs the target a disk sync.
const LINGER: Duration = Duration::from_millis(10);

/// Waiting volumes and surplus keys are checked again once in this many poll intervals.
const RECHECK_INTERVAL: u32 = 10;

/// Events that have been received but not written.
#[derive(Default)]
struct Backlog {
    changes: Vec<Change>,
    /// One for each event, replicated or not.
    witnesses: VecDeque<Witness>,
    bytes: usize,
    /// The revision of the last event, replicated or not; 0 if there is none.
    revision: Revision,
    keys_changed: bool,
    /// Ends the watch after the changes before it have been written.
    failure: Option<Error>,
}

struct Follower<'a> {
    writer: &'a Writer<'a>,
    watch: WatchStream,
    backlog: Backlog,
}

pub(super) async fn run(writer: &Writer<'_>, mut checkpoint: Checkpoint) -> Result<Infallible, Error> {
    let (replicator, link) = (writer.replicator, writer.link);
    // A watch of all keys reports every revision, so silence behind the source's revision proves a stall.
    let all = Bytes::from_static(&[0]);
    let request = WatchRequest {
        start: all.clone(),
        end: all,
        from: checkpoint.revision + 1,
        ..WatchRequest::default()
    };
    let watch = link.source.watch(request).await.map_err(Error::Source)?;
    tracing::info!(revision = checkpoint.revision, "Start Sync update");
    let mut follower = Follower { writer, watch, backlog: Backlog::default() };
    let (mut reached, mut saved, mut alive) = (checkpoint.revision, Duration::ZERO, link.clock.monotonic());
    let mut retried = alive;
    loop {
        let mut backlog = follower.next().await;
        if backlog.keys_changed {
            writer.refresh().await?;
        }
        tokio::select! {
            biased;
            applied = apply(writer, &mut backlog, &mut checkpoint) => applied?,
            never = follower.read_ahead() => match never {},
        }
        reached = reached.max(backlog.revision);
        replicator.metrics.applied(reached);
        let now = link.clock.monotonic();
        // Ignored events advance the checkpoint too, or compaction would overtake it.
        let due = backlog.failure.is_some() || now >= saved + replicator.options.poll_interval;
        if due && checkpoint.revision < reached {
            (checkpoint.revision, saved) = (reached, now);
            writer.commit(&[], &checkpoint).await?;
        }
        if let Some(failure) = backlog.failure {
            return Err(failure);
        }
        // A volume may also wait for a namespace or an owner.
        if now >= retried + replicator.options.poll_interval * RECHECK_INTERVAL {
            Volumes(writer).admit(None).await?;
            replicator.surplus.recheck(link, writer.rules).await?;
            retried = link.clock.monotonic();
        }
        if backlog.revision > 0 || link.source_revision(0).await? == reached {
            alive = now;
            replicator.outages.succeeded(super::replicator::STORES);
        } else if now > alive + replicator.options.stall_timeout {
            return Err(Error::Source(KvError::Unavailable("the watch has stalled".to_owned())));
        }
    }
}

async fn apply(writer: &Writer<'_>, backlog: &mut Backlog, checkpoint: &mut Checkpoint) -> Result<(), Error> {
    let mut changes = &backlog.changes[..];
    while !changes.is_empty() {
        let fitting = writer.fitting(changes);
        let held = writer.gate().await?.first_held(writer.link, &changes[..fitting]);
        let before_held = held.and_then(|(index, _)| at_revision(changes, index));
        let (batch, rest) =
            changes.split_at(before_held.or(at_revision(changes, fitting)).unwrap_or(fitting));
        // After part of an oversized revision, the checkpoint stays before that revision.
        checkpoint.revision = rest.first().map_or(backlog.revision, |next| next.revision - 1);
        witness(&mut backlog.witnesses, checkpoint.revision, checkpoint);
        writer.commit(batch, checkpoint).await?;
        writer.replicator.metrics.applied(checkpoint.revision);
        changes = rest;
    }
    witness(&mut backlog.witnesses, backlog.revision, checkpoint);
    Ok(())
}

fn witness(events: &mut VecDeque<Witness>, through: Revision, checkpoint: &mut Checkpoint) {
    let reached = events.partition_point(|event| event.revision <= through);
    events.drain(..reached).for_each(|event| checkpoint.record().witnesses.add(event));
}

impl Follower<'_> {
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
        if self.has_room() && (1..replicator.options.max_txn_ops).contains(&self.backlog.changes.len()) {
            replicator.link.clock.sleep(LINGER).await;
            self.read_ahead().now_or_never();
        }
        std::mem::take(&mut self.backlog)
    }

    fn has_room(&self) -> bool {
        self.backlog.bytes < READ_AHEAD && self.backlog.failure.is_none()
    }

    async fn read_ahead(&mut self) -> Infallible {
        while self.has_room() {
            self.receive().await;
        }
        std::future::pending().await
    }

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
            if replicated && !(event.deleted && path.starts_with(BUNDLES.as_bytes())) {
                backlog.changes.push(if event.deleted {
                    Change::delete(event.kv)
                } else {
                    Change::put(event.kv)
                });
            }
        }
    }
}

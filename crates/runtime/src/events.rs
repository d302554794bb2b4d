//! Core v1 events about objects.
//!
//! As in client-go, a repeated event raises the count of the earlier one, and each object's events are rate
//! limited. Recording never waits and never fails the work that it reports on: events wait in a bounded backlog,
//! and those that are dropped are counted. Only [`Recorder::write_last_warning`] bypasses the backlog.
//!
//! Unlike client-go, this module does not group events that differ only in their message.

mod backlog;

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use coffer_types::time::{Clock, Timestamp, rfc3339};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use self::backlog::Backlog;
use crate::api::{Api, ApiError, EVENTS, ObjectKey};
use crate::metrics::{Family, Registry};

/// How long queued events are still written after a shutdown has begun.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// The limit on the events, and on the objects, that are remembered to count repetitions and to limit rates. A fuller
/// map is cleared, which only resets the counts or the rate limits.
const CACHE_LIMIT: usize = 4096;
/// An event that repeats within this time raises the count of the earlier one, as in client-go's correlator.
const AGGREGATION: Duration = Duration::from_secs(600);
/// The burst of the rate limit on one object's events, as in client-go's spam filter.
const SPAM_BURST: f64 = 25.0;
/// The time in which an object earns one more event under its rate limit.
const SPAM_REFILL: Duration = Duration::from_secs(300);
/// The longest message that the API server accepts, in bytes.
const MESSAGE_LIMIT: usize = 1024;

/// The object that an event is about: its `involvedObject`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Reference {
    /// The object's `apiVersion`: `v1` or `group/version`.
    pub api_version: String,
    /// The object's kind.
    pub kind: String,
    /// The object's namespace, or "" if it is cluster-scoped.
    pub namespace: String,
    /// The object's name.
    pub name: String,
    /// The object's UID.
    pub uid: String,
    /// The object's resourceVersion.
    pub resource_version: String,
}

/// The `type` of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Severity {
    /// The event reports normal operation.
    Normal,
    /// The event reports a problem that may need attention.
    Warning,
}

/// An event that waits to be written.
#[derive(Debug, Clone)]
struct Note {
    about: Reference,
    severity: Severity,
    reason: String,
    message: String,
    source: &'static str,
    time: Timestamp,
}

/// Queues events for a [`Writer`]. It is cheap to clone.
#[derive(Clone)]
pub struct Recorder {
    source: &'static str,
    pending: Arc<Pending>,
    wake: mpsc::Sender<()>,
}

/// Writes the events that [`Recorder`]s have queued to the API server.
pub struct Writer {
    pending: Arc<Pending>,
    woken: mpsc::Receiver<()>,
    api: Api,
    clock: Arc<dyn Clock>,
    correlator: Correlator,
}

struct Pending {
    clock: Arc<dyn Clock>,
    backlog: Mutex<Backlog>,
    dropped: OnceLock<Arc<Family>>,
}

impl Pending {
    fn count_dropped(&self, reason: &str, count: usize) {
        if let Some(dropped) = self.dropped.get().filter(|_| 0 < count) {
            dropped.add(&[reason], count as f64);
        }
    }
}

/// Creates a recorder whose events name the component `source`, and the writer that sends them.
pub fn channel(source: &'static str, api: Api, clock: Arc<dyn Clock>) -> (Recorder, Writer) {
    let (wake, woken) = mpsc::channel(1);
    let pending =
        Arc::new(Pending { clock: clock.clone(), backlog: Mutex::default(), dropped: OnceLock::new() });
    let recorder = Recorder { source, pending: pending.clone(), wake };
    (recorder, Writer { pending, woken, api, clock, correlator: Correlator::default() })
}

impl Recorder {
    /// Returns a recorder with the same writer, whose events name the component `source`.
    pub fn with_source(&self, source: &'static str) -> Self {
        Self { source, ..self.clone() }
    }

    /// Records an event. `message` must not hold secret bytes.
    pub fn record(&self, about: &Reference, severity: Severity, reason: &str, message: impl Into<String>) {
        if self.wake.is_closed() {
            return;
        }
        let note = self.note(about, severity, reason, &message.into());
        let dropped = self.pending.backlog.lock().push(note);
        self.pending.count_dropped("backlog_full", dropped);
        // If the channel is full, the writer is about to wake anyway.
        let _ = self.wake.try_send(());
    }

    /// Writes a final warning about an object directly, because a queued event is lost if the process is killed. The
    /// event's name has the object's UID, so an object gets only one, however often the call is repeated.
    pub async fn write_last_warning(
        &self,
        api: &Api,
        about: &Reference,
        reason: &str,
        message: &str,
    ) -> Result<(), ApiError> {
        let note = self.note(about, Severity::Warning, reason, message);
        let key = ObjectKey::new(namespace(about), format!("{:.200}.{}", about.name, about.uid));
        let body = event(&note, &key, 1, &rfc3339(note.time));
        match api.create::<serde::de::IgnoredAny>(&EVENTS, &key, "", &body, "").await {
            Err(error) if !error.is_already_exists() => Err(error),
            _ => Ok(()),
        }
    }

    fn note(&self, about: &Reference, severity: Severity, reason: &str, message: &str) -> Note {
        Note {
            about: about.clone(),
            severity,
            reason: reason.to_owned(),
            message: shorten(message).to_owned(),
            source: self.source,
            time: self.pending.clock.now(),
        }
    }
}

impl Writer {
    /// Registers `coffer_events_dropped_total`, which counts the events that were not written.
    pub fn export(&self, registry: &Registry) {
        let help = "Events that were not written, by reason.";
        self.pending
            .dropped
            .get_or_init(|| registry.counter("coffer_events_dropped_total", help, &["reason"]));
    }

    /// Writes until every recorder is gone or `stop`. Events that still wait at `stop` get two more seconds.
    pub async fn run(mut self, stop: CancellationToken) {
        let clock = self.clock.clone();
        let pending = self.pending.clone();
        let timeout = async {
            stop.cancelled().await;
            clock.sleep(FLUSH_TIMEOUT).await;
        };
        let write = async {
            let mut open = true;
            while open {
                open = stop.run_until_cancelled(self.woken.recv()).await.flatten().is_some();
                self.write_backlog().await;
            }
        };
        tokio::select! {
            biased;
            () = write => {}
            () = timeout => {
                // The event that was being written is lost too.
                let count = pending.backlog.lock().len() + 1;
                pending.count_dropped("shutdown", count);
                tracing::warn!(count, "some events were not written before the shutdown");
            }
        }
    }

    async fn write_backlog(&mut self) {
        loop {
            let Some(note) = self.pending.backlog.lock().pop() else { return };
            self.write(note).await;
        }
    }

    async fn write(&mut self, note: Note) {
        let now = self.clock.monotonic();
        let nanos = note.time.as_nanosecond();
        let time = rfc3339(note.time);

        let result = match self.correlator.decide(&note, now) {
            Decision::Drop => return self.pending.count_dropped("rate_limited", 1),
            Decision::Count { name, count } => {
                let key = ObjectKey::new(namespace(&note.about), name);
                let body = json!({"count": count, "lastTimestamp": time});
                match self.api.merge_patch::<serde::de::IgnoredAny>(&EVENTS, &key, "", &body, "").await {
                    // The earlier event has expired, so it is created again.
                    Err(error) if error.is_not_found() => self.create(&note, nanos, count, &time).await,
                    result => result.map(|_| ()),
                }
            }
            Decision::Create => self.create(&note, nanos, 1, &time).await,
        };

        if let Err(error) = result {
            self.pending.count_dropped("write_failed", 1);
            tracing::debug!(reason = note.reason, code = error.code, "an event could not be written");
        }
    }

    async fn create(
        &mut self,
        note: &Note,
        nanos: i128,
        count: u32,
        time: &str,
    ) -> Result<(), crate::api::ApiError> {
        let name = self.correlator.name(note, nanos);
        let key = ObjectKey::new(namespace(&note.about), &name);
        let body = event(note, &key, count, time);
        self.api.create::<serde::de::IgnoredAny>(&EVENTS, &key, "", &body, "").await?;
        self.correlator.record_written(note, name, self.clock.monotonic());
        Ok(())
    }
}

fn namespace(about: &Reference) -> &str {
    if about.namespace.is_empty() { "default" } else { &about.namespace }
}

fn shorten(message: &str) -> &str {
    let mut end = MESSAGE_LIMIT.min(message.len());
    while !message.is_char_boundary(end) {
        end -= 1;
    }
    &message[..end]
}

fn event(note: &Note, key: &ObjectKey, count: u32, time: &str) -> Json {
    let about = &note.about;
    json!({
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {"name": key.name, "namespace": key.namespace},
        "involvedObject": {
            "apiVersion": about.api_version,
            "kind": about.kind,
            "namespace": about.namespace,
            "name": about.name,
            "uid": about.uid,
            "resourceVersion": about.resource_version,
        },
        "reason": note.reason,
        "message": note.message,
        "type": match note.severity { Severity::Normal => "Normal", Severity::Warning => "Warning" },
        "source": {"component": note.source},
        "reportingComponent": note.source,
        "reportingInstance": "",
        "firstTimestamp": time,
        "lastTimestamp": time,
        "count": count,
    })
}

#[derive(Debug, PartialEq, Eq)]
enum Decision {
    Create,
    Count { name: String, count: u32 },
    Drop,
}

/// Decides whether an event is created, counted as a repetition, or dropped by its object's rate limit.
#[derive(Debug, Default)]
struct Correlator {
    /// The events that were written, by a hash of their object, reason, message and severity, to recognize repetitions.
    events: HashMap<u64, Written>,
    /// The rate limit of each object: the tokens that it has left, and when they were counted. The key is a hash of the
    /// object and the reporting component.
    objects: HashMap<u64, (f64, Duration)>,
    /// Hashes the keys of both maps. It is seeded randomly, so that nobody can choose a name that collides with another
    /// object's.
    hasher: RandomState,
    /// The timestamp in the last generated event name, in nanoseconds. The next name gets a higher one.
    named: i128,
}

#[derive(Debug)]
struct Written {
    name: String,
    count: u32,
    at: Duration,
}

impl Correlator {
    /// Generates an event's name as client-go does. Its timestamp never repeats, because the second event of one
    /// instant would be rejected.
    fn name(&mut self, note: &Note, nanos: i128) -> String {
        self.named = nanos.max(self.named + 1);
        format!("{}.{:x}", note.about.name, self.named)
    }

    fn decide(&mut self, note: &Note, now: Duration) -> Decision {
        if CACHE_LIMIT < self.objects.len() {
            self.objects.clear();
        }

        let object = self.hasher.hash_one((identity(&note.about), note.source));
        let (tokens, at) = self.objects.entry(object).or_insert((SPAM_BURST, now));
        let earned = now.saturating_sub(*at).as_secs_f64() / SPAM_REFILL.as_secs_f64();
        *tokens = (*tokens + earned).min(SPAM_BURST);
        *at = now;
        if *tokens < 1.0 {
            return Decision::Drop;
        }
        *tokens -= 1.0;

        let content = self.content(note);
        match self.events.get_mut(&content) {
            Some(written) if now.saturating_sub(written.at) < AGGREGATION => {
                written.count += 1;
                written.at = now;
                Decision::Count { name: written.name.clone(), count: written.count }
            }
            _ => Decision::Create,
        }
    }

    fn record_written(&mut self, note: &Note, name: String, now: Duration) {
        if CACHE_LIMIT < self.events.len() {
            self.events.clear();
        }
        self.events.insert(self.content(note), Written { name, count: 1, at: now });
    }

    fn content(&self, note: &Note) -> u64 {
        self.hasher.hash_one((identity(&note.about), &note.reason, &note.message, note.severity))
    }
}

fn identity(about: &Reference) -> [&str; 4] {
    [&about.kind, &about.namespace, &about.name, &about.uid]
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn note(name: &str, message: &str) -> Note {
        let about = Reference { name: name.to_owned(), ..Reference::default() };
        let severity = Severity::Normal;
        let reason = "Updated".to_owned();
        Note {
            about,
            severity,
            reason,
            message: message.to_owned(),
            source: "test",
            time: Timestamp::UNIX_EPOCH,
        }
    }

    #[test]
    fn a_repeated_event_is_counted() {
        let mut correlator = Correlator::default();
        let at = Duration::from_secs;
        assert_eq!(correlator.decide(&note("a", "x"), at(0)), Decision::Create);
        correlator.record_written(&note("a", "x"), "a.1".to_owned(), at(0));
        let counted = |count| Decision::Count { name: "a.1".to_owned(), count };
        assert_eq!(correlator.decide(&note("a", "x"), at(10)), counted(2));
        assert_eq!(correlator.decide(&note("a", "x"), at(599)), counted(3));
        assert_eq!(correlator.decide(&note("a", "y"), at(600)), Decision::Create, "another message");
        assert_eq!(correlator.decide(&note("b", "x"), at(600)), Decision::Create, "another object");
        assert_eq!(correlator.decide(&note("a", "x"), at(1199)), Decision::Create, "too long ago");
    }

    #[test]
    fn events_of_one_instant_have_different_names() {
        let mut correlator = Correlator::default();
        let names = [0x10, 0x10, 0x20].map(|nanos| correlator.name(&note("a", "x"), nanos));
        assert_eq!(names, ["a.10", "a.11", "a.20"]);
    }

    #[test]
    fn a_loud_object_is_cut_off() {
        let mut correlator = Correlator::default();
        let decide = |correlator: &mut Correlator, seconds: u64| {
            correlator.decide(&note("a", &seconds.to_string()), Duration::from_secs(seconds))
                != Decision::Drop
        };
        let passed = (0..30).filter(|second| decide(&mut correlator, *second)).count();
        assert_eq!(passed, 25);
        assert!(decide(&mut correlator, 400), "one more is earned in five minutes");
        assert!(!decide(&mut correlator, 401));
        assert_ne!(
            correlator.decide(&note("b", "x"), Duration::from_secs(401)),
            Decision::Drop,
            "another object"
        );
    }

    #[test]
    fn a_long_message_is_cut_between_characters() {
        let long = "ä".repeat(600);
        assert_eq!([shorten(&long).len(), shorten(&format!("x{long}")).len()], [1024, 1023]);
    }
}

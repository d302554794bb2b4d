//! Core v1 events about objects.
//!
//! A repeated event raises the count of the one before instead of making a new
//! one; an object that is loud is cut off, as client-go does. Recording never
//! waits and never fails the work that it tells about: events wait in a bounded
//! backlog, and those that are dropped are counted. Only [`Recorder::write_last_warning`] bypasses the backlog.
//! Absent (thin): client-go's grouping of events that differ in the message only.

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

/// How long waiting events are still written after a stop.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// Remembered events; more are forgotten all at once, which only costs counts.
const REMEMBERED: usize = 4096;
/// How long an event is counted up instead of made anew (client-go's correlator).
const AGGREGATION: Duration = Duration::from_secs(600);
/// Events of one object that may come at once, and the time in which one more is earned (client-go's filter).
const SPAM_BURST: f64 = 25.0;
const SPAM_REFILL: Duration = Duration::from_secs(300);
/// The longest message that the API server takes.
const MESSAGE_LIMIT: usize = 1024;

/// What an event is about.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Reference {
    /// `v1` or `group/version`.
    pub api_version: String,
    /// Kind.
    pub kind: String,
    /// Namespace, or "".
    pub namespace: String,
    /// Name.
    pub name: String,
    /// UID.
    pub uid: String,
    /// resourceVersion.
    pub resource_version: String,
}

/// How serious.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Severity {
    /// All is well.
    Normal,
    /// Somebody should look.
    Warning,
}

/// One event.
#[derive(Debug, Clone)]
struct Note {
    about: Reference,
    severity: Severity,
    reason: String,
    message: String,
    source: &'static str,
    time: Timestamp,
}

/// Takes events from anywhere; cheap to clone.
#[derive(Clone)]
pub struct Recorder {
    source: &'static str,
    pending: Arc<Pending>,
    wake: mpsc::Sender<()>,
}

// It was released with these traits. A panic can lose an event, but leaves the backlog usable.
impl std::panic::UnwindSafe for Recorder {}
impl std::panic::RefUnwindSafe for Recorder {}

/// Writes what recorders take.
pub struct Writer {
    pending: Arc<Pending>,
    woken: mpsc::Receiver<()>,
    api: Api,
    clock: Arc<dyn Clock>,
    memory: Memory,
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

/// A recorder whose events come from `source`, and what writes them.
pub fn channel(source: &'static str, api: Api, clock: Arc<dyn Clock>) -> (Recorder, Writer) {
    let (wake, woken) = mpsc::channel(1);
    let pending =
        Arc::new(Pending { clock: clock.clone(), backlog: Mutex::default(), dropped: OnceLock::new() });
    let recorder = Recorder { source, pending: pending.clone(), wake };
    (recorder, Writer { pending, woken, api, clock, memory: Memory::default() })
}

impl Recorder {
    /// The same, as another source.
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

    /// Writes a warning at once, because a kill would lose it from the backlog. Its name has the UID of its object, so
    /// an object gets only one, however often the call is repeated.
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
    /// Counts the events that are dropped in `registry`.
    pub fn export(&self, registry: &Registry) {
        let help = "Events that were not written, by reason.";
        self.pending
            .dropped
            .get_or_init(|| registry.counter("coffer_events_dropped_total", help, &["reason"]));
    }

    /// Writes until every recorder is gone or `stop`. Events that still wait at `stop` get two more seconds.
    pub async fn run(mut self, stop: CancellationToken) {
        let (clock, pending) = (self.clock.clone(), self.pending.clone());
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
                // One more was being written.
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
        let (now, wall) = (self.clock.monotonic(), note.time);
        let time = rfc3339(wall);
        let result = match self.memory.decide(&note, now) {
            Decision::Drop => return self.pending.count_dropped("rate_limited", 1),
            Decision::Count { name, count } => {
                let key = ObjectKey::new(namespace(&note.about), name);
                let body = json!({"count": count, "lastTimestamp": time});
                match self.api.merge_patch::<serde::de::IgnoredAny>(&EVENTS, &key, "", &body, "").await {
                    // The event has expired: it is made anew.
                    Err(error) if error.is_not_found() => {
                        self.create(&note, wall.as_nanosecond(), count, &time).await
                    }
                    result => result.map(|_| ()),
                }
            }
            Decision::Create => self.create(&note, wall.as_nanosecond(), 1, &time).await,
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
        let name = self.memory.name(note, nanos);
        let key = ObjectKey::new(namespace(&note.about), &name);
        let body = event(note, &key, count, time);
        self.api.create::<serde::de::IgnoredAny>(&EVENTS, &key, "", &body, "").await?;
        self.memory.made(note, name, self.clock.monotonic());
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

/// What was written before, by content; and how loud each object was.
#[derive(Debug, Default)]
struct Memory {
    /// By [`Memory::content`].
    events: HashMap<u64, Made>,
    /// By a digest of the object and the source.
    objects: HashMap<u64, (f64, Duration)>,
    /// Keyed, so that nobody can choose a name whose digest is that of another object.
    hasher: RandomState,
    /// The time in the latest name.
    named: i128,
}

#[derive(Debug)]
struct Made {
    name: String,
    count: u32,
    at: Duration,
}

impl Memory {
    /// client-go's form of name. The time never repeats, or the second event of one instant would be rejected.
    fn name(&mut self, note: &Note, nanos: i128) -> String {
        self.named = nanos.max(self.named + 1);
        format!("{}.{:x}", note.about.name, self.named)
    }

    fn decide(&mut self, note: &Note, now: Duration) -> Decision {
        if REMEMBERED < self.objects.len() {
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
            Some(made) if now.saturating_sub(made.at) < AGGREGATION => {
                made.count += 1;
                made.at = now;
                Decision::Count { name: made.name.clone(), count: made.count }
            }
            _ => Decision::Create,
        }
    }

    fn made(&mut self, note: &Note, name: String, now: Duration) {
        if REMEMBERED < self.events.len() {
            self.events.clear();
        }
        self.events.insert(self.content(note), Made { name, count: 1, at: now });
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
        let (severity, reason) = (Severity::Normal, "Updated".to_owned());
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
        let mut memory = Memory::default();
        let at = Duration::from_secs;
        assert_eq!(memory.decide(&note("a", "x"), at(0)), Decision::Create);
        memory.made(&note("a", "x"), "a.1".to_owned(), at(0));
        let counted = |count| Decision::Count { name: "a.1".to_owned(), count };
        assert_eq!(memory.decide(&note("a", "x"), at(10)), counted(2));
        assert_eq!(memory.decide(&note("a", "x"), at(599)), counted(3));
        assert_eq!(memory.decide(&note("a", "y"), at(600)), Decision::Create, "another message");
        assert_eq!(memory.decide(&note("b", "x"), at(600)), Decision::Create, "another object");
        assert_eq!(memory.decide(&note("a", "x"), at(1199)), Decision::Create, "too long ago");
    }

    #[test]
    fn events_of_one_instant_have_different_names() {
        let mut memory = Memory::default();
        let names = [0x10, 0x10, 0x20].map(|nanos| memory.name(&note("a", "x"), nanos));
        assert_eq!(names, ["a.10", "a.11", "a.20"]);
    }

    #[test]
    fn a_loud_object_is_cut_off() {
        let mut memory = Memory::default();
        let decide = |memory: &mut Memory, seconds: u64| {
            memory.decide(&note("a", &seconds.to_string()), Duration::from_secs(seconds)) != Decision::Drop
        };
        let passed = (0..30).filter(|second| decide(&mut memory, *second)).count();
        assert_eq!(passed, 25);
        assert!(decide(&mut memory, 400), "one more is earned in five minutes");
        assert!(!decide(&mut memory, 401));
        assert_ne!(
            memory.decide(&note("b", "x"), Duration::from_secs(401)),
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

//! Whether the keys that a restart has tried have other values by now.
//!
//! A re-creation or a write of another key moves the time of a key too, and a value can return. Only a comparison with
//! the version that was tried therefore ends a failure.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use coffer_runtime::api::ObjectKey;
use kube::{Client, Error};

use crate::Input;
use crate::gather::Subject;
use crate::secret::{self, Secret};

/// The versions of one comparison. Each revision at which the object was absent counts as one.
const MAX_READS: usize = 200;

/// The restart that has tried an object.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Tried {
    pub(super) started: i64,
    /// The object's resource version then, if that is on record.
    pub(super) version: Option<String>,
}

/// The times of an object's keys.
pub(super) struct Times {
    /// The latest time at which each can have changed. An older pod may lack its value.
    pub(super) last: BTreeMap<String, i64>,
    /// The same, but a key is older than the restart unless its value is known to be another.
    pub(super) presumed: BTreeMap<String, i64>,
    /// The keys that it has now.
    pub(super) present: BTreeSet<String>,
}

/// A namespace, an input, its resource version, and the restart.
type Question = (String, Input, String, Tried);

/// What one command has read about the values that have failed.
#[derive(Default)]
pub(super) struct Comparisons {
    /// The keys that are known to differ. They outlast a compaction.
    differing: BTreeMap<Question, BTreeSet<String>>,
    /// The objects of this round that the command does not name. `None` could not be read.
    unnamed: BTreeMap<(String, Input), Option<Subject>>,
    /// Those that the next round has to ask again.
    postponed: BTreeSet<Question>,
    is_interrupted: bool,
    /// The objects and restarts whose values a watch has seen replaced, so that they need no comparison.
    corrected: BTreeSet<(Input, i64)>,
}

/// The latest time at which each key can have changed.
pub(super) fn last_changes(subject: &Subject) -> BTreeMap<String, i64> {
    subject.timeline.iter().flat_map(|it| it.changes()).map(|(key, since)| (key.clone(), since)).collect()
}

impl Comparisons {
    /// For one namespace.
    pub(super) fn knowing(corrected: BTreeSet<(Input, i64)>) -> Self {
        Self { corrected, ..Self::default() }
    }

    /// Returns whether a request of this round has failed that may succeed in the next.
    pub(super) fn end_round(&mut self) -> bool {
        self.unnamed.clear();
        self.postponed.clear();
        std::mem::take(&mut self.is_interrupted)
    }

    /// `None` if `input` is not among the `named` ones and cannot be read.
    pub(super) async fn times(
        &mut self,
        client: &Client,
        (namespace, named): (&str, &[(Input, Subject)]),
        input: &Input,
        tried: Option<Tried>,
    ) -> Option<Times> {
        let own = named.iter().find(|(own, _)| own == input);
        let subject = match (own, self.unnamed.entry((namespace.to_owned(), input.clone()))) {
            (Some((_, subject)), _) => subject,
            (None, Entry::Occupied(known)) => known.into_mut().as_ref()?,
            (None, Entry::Vacant(place)) => {
                let key = ObjectKey::new(namespace, &input.name);
                let read = Subject::read_as(client, input.kind, key, None).await;
                self.is_interrupted |= read.as_ref().is_err_and(secret::is_transient);
                place.insert(read.ok()).as_ref()?
            }
        };
        let last = last_changes(subject);
        let keys = subject.secret.iter().flat_map(|it| it.data.keys().cloned());
        let mut times = Times { presumed: last.clone(), last, present: keys.collect() };
        let tried = tried.filter(|it| !self.corrected.contains(&(input.clone(), it.started)));
        let Some((present, tried)) = subject.secret.as_ref().zip(tried) else { return Some(times) };
        let started = tried.started;
        let is_later = |key: &&String| Some(&started) <= times.last.get(*key);
        let later = BTreeSet::from_iter(present.data.keys().filter(is_later));
        let question = (namespace.to_owned(), input.clone(), present.version().to_owned(), tried);
        if !self.differing.contains_key(&question) && !self.postponed.contains(&question) {
            match compare(client, (present, &subject.earlier), later.clone(), &question.3).await {
                Ok(keys) => drop(self.differing.insert(question.clone(), keys)),
                Err(_) => self.is_interrupted |= self.postponed.insert(question.clone()),
            }
        }
        let differing = self.differing.get(&question);
        let doubted = later.into_iter().filter(|key| differing.is_none_or(|it| !it.contains(*key)));
        times.presumed.extend(doubted.map(|key| (key.clone(), started - 1)));
        Some(times)
    }
}

/// Those of the `open` keys that the history shows to differ from what was `tried`. Only a transient error is one.
///
/// It skips no revision after a deletion, because an older version than the one that was tried would differ too.
async fn compare(
    client: &Client,
    (present, known): (&Secret, &[Secret]),
    mut open: BTreeSet<&String>,
    tried: &Tried,
) -> Result<BTreeSet<String>, Error> {
    let (mut known, mut differing) = (known.iter(), BTreeSet::new());
    let (mut after, mut created) = (present.version().parse::<u64>().ok(), present.created());
    for _ in 0..MAX_READS {
        // The revision 0 would mean any.
        let Some(revision @ 1..) = after.and_then(|it| it.checked_sub(1)).filter(|_| !open.is_empty()) else {
            break;
        };
        let read;
        let earlier = match known.next() {
            Some(earlier) => Some(earlier),
            None => {
                read = match present.at(client, revision).await {
                    Some(Ok(found)) => found,
                    Some(Err(error)) if secret::is_transient(&error) => return Err(error),
                    _ => break,
                };
                read.as_ref()
            }
        };
        let Some(earlier) = earlier else {
            // This is the creation of the object that was tried, so it has got the remaining keys only afterwards.
            if created < tried.started {
                differing.extend(open.into_iter().cloned());
                break;
            }
            after = Some(revision);
            continue;
        };
        let settled = tried_keys(earlier, &open, tried);
        open.retain(|key| !settled.contains(key));
        let differs = |key: &&String| earlier.data.get(*key) != present.data.get(*key);
        differing.extend(settled.into_iter().filter(differs).cloned());
        (after, created) = (earlier.version().parse().ok(), earlier.created());
    }
    Ok(differing)
}

/// Those of `keys` that `version` has had unchanged since before the restart. A removal has no time.
fn tried_keys<'k>(version: &Secret, keys: &BTreeSet<&'k String>, tried: &Tried) -> BTreeSet<&'k String> {
    if tried.version.as_deref() == Some(version.version()) {
        return keys.clone();
    }
    let (changes, written) = (version.changes(), version.written());
    let is_older = |key: &&String| {
        let recorded = changes.get(*key).filter(|it| it.recorded).map(|it| it.time.as_second());
        recorded.or(written).is_some_and(|time| time.max(version.created()) < tried.started)
    };
    keys.iter().copied().filter(|key| version.data.contains_key(*key)).filter(is_older).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kube::client::Body;
    use parking_lot::Mutex;
    use serde_json::{Value as Json, json};

    use super::*;
    use crate::InputKind;
    use crate::text::time;

    const STARTED: i64 = 20;
    const GOOD: Write = Write::Value("good");
    const BAD: Write = Write::Value("bad0");
    const NEXT: Write = Write::Value("next");

    #[derive(Debug, Clone, Copy, PartialEq)]
    enum Write {
        Value(&'static str),
        /// A version without the key, which keeps the time of the one before.
        Keyless,
        Deletion,
    }
    use Write::{Deletion, Keyless};

    #[derive(Default)]
    struct Server {
        /// Each has its revision, which is also its time.
        writes: Vec<(i64, Write)>,
        compacted: i64,
        /// The status of all requests for the history.
        failure: Option<u16>,
        requests: usize,
    }

    impl Server {
        fn object(&self, revision: i64) -> Option<Json> {
            let past = self.writes.iter().rev().filter(|it| it.0 <= revision);
            let past = Vec::from_iter(past.take_while(|it| it.1 != Deletion));
            let ((version, write), created) = (past.first()?, past.last()?.0);
            let written = past.iter().find(|it| it.1 != Keyless).map_or(created, |it| it.0);
            let data = if let Write::Value(value) = write { json!({"pw": value}) } else { json!({}) };
            let entry = json!({"time": time(written), "fieldsV1": {"f:data": {"f:pw": {}}}});
            Some(
                json!({"data": data, "metadata": {"name": "db", "namespace": "n", "uid": created.to_string(),
                "resourceVersion": version.to_string(), "creationTimestamp": time(created), "managedFields": [entry]}}),
            )
        }

        fn answer(&mut self, uri: &str) -> (u16, Json) {
            self.requests += 1;
            let revision =
                uri.split(['&', '?']).find_map(|it| it.strip_prefix("resourceVersion=")?.parse().ok());
            let Some(revision) = revision else { return (200, self.object(i64::MAX).unwrap()) };
            match self.failure.or((revision <= self.compacted).then_some(410)) {
                Some(code) => (code, json!({"status": "Failure", "code": code, "reason": "", "message": ""})),
                None => (200, json!({"metadata": {}, "items": Vec::from_iter(self.object(revision))})),
            }
        }
    }

    struct Command {
        server: Arc<Mutex<Server>>,
        compared: Comparisons,
        kind: InputKind,
        version: Option<String>,
    }

    impl Command {
        fn new(writes: &[(i64, Write)], compacted: i64) -> Self {
            let server =
                Arc::new(Mutex::new(Server { writes: writes.to_vec(), compacted, ..Server::default() }));
            Self { server, compared: Comparisons::default(), kind: InputKind::Secret, version: None }
        }

        async fn has_other_value(&mut self) -> bool {
            let server = self.server.clone();
            let service = tower::service_fn(move |request: http::Request<Body>| {
                let (code, body) = server.lock().answer(&request.uri().to_string());
                let body = Body::from(body.to_string().into_bytes());
                std::future::ready(http::Response::builder().status(code).body(body))
            });
            let (client, input) = (Client::new(service, "n"), Input::new(self.kind, "db"));
            let tried = Tried { started: STARTED, version: self.version.clone() };
            let times = self.compared.times(&client, ("n", &[]), &input, Some(tried)).await.unwrap();
            assert_eq!(Some(times.last["pw"]), self.server.lock().writes.last().map(|it| it.0));
            STARTED <= times.presumed["pw"]
        }
    }

    #[tokio::test]
    async fn a_key_is_newer_than_a_failure_only_if_its_value_is_known_to_differ() {
        let cases = [
            (vec![(5, GOOD), (10, BAD), (30, NEXT)], 0, true),
            (vec![(5, GOOD), (10, BAD), (30, NEXT)], 25, true),
            (vec![(5, GOOD), (10, BAD), (30, Deletion), (40, NEXT)], 0, true),
            (vec![(5, GOOD), (10, BAD), (30, Deletion), (40, BAD)], 0, false),
            (vec![(5, GOOD), (17, Deletion), (18, BAD), (21, Deletion), (90, BAD)], 0, false),
            (vec![(10, BAD), (30, Deletion), (40, NEXT), (50, Deletion), (60, BAD)], 0, false),
            (vec![(10, BAD), (30, NEXT), (40, BAD)], 0, false),
            (vec![(10, BAD), (30, NEXT), (40, BAD)], 35, false),
            (vec![(10, BAD), (30, Deletion), (40, NEXT)], 35, false),
            (vec![(10, BAD), (30, Deletion), (40, NEXT), (50, BAD)], 35, false),
            (vec![(10, BAD), (30, Deletion), (400, NEXT)], 0, false),
            (vec![(10, BAD), (30, Keyless), (40, BAD)], 0, false),
            (vec![(10, BAD), (30, Keyless), (40, BAD)], 35, false),
            (vec![(10, BAD), (30, Keyless), (40, NEXT)], 0, true),
            (vec![(10, BAD), (30, Deletion), (35, Keyless), (40, BAD)], 0, false),
            (vec![(10, Keyless), (30, NEXT)], 0, true),
        ];
        for (writes, compacted, expected) in cases {
            for kind in InputKind::ALL {
                let mut command = Command { kind, ..Command::new(&writes, compacted) };
                for compacted in [compacted, i64::MAX] {
                    command.server.lock().compacted = compacted;
                    assert_eq!(command.has_other_value().await, expected, "{writes:?} {compacted}");
                    assert!(!command.compared.end_round());
                }
            }
        }
    }

    #[tokio::test]
    async fn a_key_that_the_recorded_version_lacks_is_new() {
        for (version, expected) in [("15", true), ("10", false)] {
            let mut command = Command::new(&[(10, GOOD), (15, Keyless), (30, GOOD)], 25);
            command.version = Some(version.to_owned());
            assert_eq!(command.has_other_value().await, expected);
        }
    }

    #[test]
    fn the_operators_record_dates_a_key_despite_later_writes_of_others() {
        let record = json!({"written": time(30), "keys": {"pw": time(10), "user": time(30)}});
        let fields = json!({"f:data": {"f:pw": {}, "f:user": {}},
            "f:metadata": {"f:annotations": {"f:coffer.dev/key-changes": {}}}});
        let entry = json!({"manager": "externalsecrets.external-secrets.io/db", "time": time(30), "fieldsV1": fields});
        let version = json!({"data": {"pw": "bad0", "user": "next"},
            "metadata": {"annotations": {"coffer.dev/key-changes": record.to_string()}, "managedFields": [entry]}});
        let version: Secret = serde_json::from_value(version).unwrap();
        let keys =
            tried_keys(&version, &version.data.keys().collect(), &Tried { started: STARTED, version: None });
        assert_eq!(Vec::from_iter(keys), ["pw"]);
    }

    #[tokio::test]
    async fn a_transient_error_blocks_only_its_own_round() {
        for (code, is_transient) in [(429, true), (503, true), (403, false)] {
            let mut command = Command::new(&[(10, BAD), (30, NEXT)], 0);
            command.server.lock().failure = Some(code);
            assert!(!command.has_other_value().await);
            assert_eq!(command.compared.end_round(), is_transient);
            command.server.lock().failure = None;
            assert_eq!(command.has_other_value().await, is_transient);
            assert!(!command.compared.end_round());
        }
    }

    #[tokio::test]
    async fn an_unnamed_object_is_read_once_in_each_round() {
        for failure in [None, Some(429)] {
            let mut command = Command::new(&[(10, BAD), (30, BAD), (35, Deletion), (40, BAD)], 0);
            command.server.lock().failure = failure;
            command.has_other_value().await;
            command.server.lock().requests = 0;
            command.has_other_value().await;
            assert_eq!(command.server.lock().requests, 0);
            command.compared.end_round();
            *command.server.lock() = Server { writes: vec![(10, BAD), (50, NEXT)], ..Server::default() };
            assert!(command.has_other_value().await);
        }
    }
}

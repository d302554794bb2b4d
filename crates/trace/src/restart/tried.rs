//! Whether the keys that a restart has tried have other values by now.
//!
//! A re-creation or a write of another key moves the time of a key too, so a later time alone ends no failure.

use std::collections::{BTreeMap, BTreeSet};

use coffer_runtime::api::{ObjectKey, percent_encode};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value as Json;

use crate::InputKind;
use crate::cluster::list;
use crate::gather::Subject;
use crate::secret::{Secret, Timeline};

/// The requests of one comparison. Each version takes one, and so does each revision at which the object was absent.
const MAX_READS: usize = 200;

/// The keys that are known to differ, by an object's resource version and the start of a restart.
/// They outlast a compaction during a command.
#[derive(Default)]
pub(super) struct Comparisons(Mutex<BTreeMap<(String, i64), BTreeSet<String>>>);

/// A Secret or ConfigMap with its values as the API encodes them.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Version {
    metadata: ObjectMeta,
    #[serde(default)]
    data: Json,
    #[serde(default)]
    binary_data: Json,
}

impl Version {
    fn value(&self, key: &str) -> Option<&Json> {
        self.data.get(key).or(self.binary_data.get(key))
    }
}

/// The latest time at which each key can have changed.
pub(super) fn last_changes(subject: &Subject) -> BTreeMap<String, i64> {
    subject.timeline.iter().flat_map(|it| it.changes()).map(|(key, since)| (key.clone(), since)).collect()
}

/// As [`last_changes`], but a key is older than a restart that `started` then unless its value is known to be another.
pub(super) async fn times(
    client: &Client,
    compared: &Comparisons,
    subject: &Subject,
    started: Option<i64>,
) -> BTreeMap<String, i64> {
    let mut times = last_changes(subject);
    let Some((timeline, started)) = subject.timeline.as_ref().zip(started) else { return times };
    let later = Vec::from_iter(
        times.iter_mut().filter(|(key, time)| started <= **time && timeline.keys.contains(*key)),
    );
    if later.is_empty() {
        return times;
    }
    let id = (timeline.version.clone(), started);
    let known = compared.0.lock().get(&id).cloned();
    let differing = match known {
        Some(known) => known,
        None => compare(client, &subject.key, timeline, started).await.unwrap_or_else(|| replaced(timeline)),
    };
    later.into_iter().filter(|(key, _)| !differing.contains(*key)).for_each(|(_, time)| *time = started - 1);
    compared.0.lock().insert(id, differing);
    times
}

/// The keys whose last write is known to have brought a value that they have not had before.
fn replaced(timeline: &Timeline) -> BTreeSet<String> {
    let keys = timeline.proven_changes().map(|(key, _)| key);
    keys.filter(|key| timeline.periods[*key].iter().skip(1).all(|it| !it.current)).cloned().collect()
}

/// The keys that differ from the last version before `started`, if the history has that.
///
/// It skips no revision after a deletion, because an older version than the one that was tried would differ too.
async fn compare(
    client: &Client,
    key: &ObjectKey,
    timeline: &Timeline,
    started: i64,
) -> Option<BTreeSet<String>> {
    let mut revision: u64 = timeline.version.parse().ok()?;
    let present = read(client, timeline.kind, key, revision).await.ok()??;
    for _ in 0..MAX_READS {
        // The revision 0 would mean any.
        revision = revision.checked_sub(1).filter(|it| 0 < *it)?;
        let Some(earlier) = read(client, timeline.kind, key, revision).await.ok()? else { continue };
        let outline = Secret { metadata: earlier.metadata.clone(), ..Secret::default() };
        if outline.written()?.max(outline.created()) < started {
            let differing = timeline.keys.iter().filter(|key| earlier.value(key) != present.value(key));
            return Some(differing.cloned().collect());
        }
        revision = outline.version().parse().ok()?;
    }
    None
}

async fn read(
    client: &Client,
    kind: InputKind,
    key: &ObjectKey,
    revision: u64,
) -> Result<Option<Version>, kube::Error> {
    let mut path = kind.resource().path(&key.namespace, "", "") + "?fieldSelector=metadata.name%3D";
    percent_encode(&key.name, &mut path);
    let (path, mut found) = (format!("{path}&resourceVersionMatch=Exact&resourceVersion={revision}"), None);
    list::each(client, &path, &mut |it: Version| found = Some(it)).await?;
    Ok(found)
}

#[cfg(test)]
mod tests {
    use kube::client::Body;
    use serde_json::json;

    use super::*;
    use crate::text::time;

    /// Each write has its revision, which is also its time, and a value or a deletion.
    type Writes = &'static [(i64, Option<&'static str>)];

    fn object(writes: Writes, revision: i64) -> Option<Json> {
        let past = Vec::from_iter(writes.iter().filter(|it| it.0 <= revision));
        let (written, value) = past.last()?;
        let created = past.iter().rev().take_while(|it| it.1.is_some()).last()?.0;
        let entry = json!({"time": time(*written), "fieldsV1": {"f:data": {"f:pw": {}}}});
        Some(
            json!({"data": {"pw": value}, "metadata": {"name": "db", "namespace": "n", "uid": created.to_string(),
            "resourceVersion": written.to_string(), "creationTimestamp": time(created), "managedFields": [entry]}}),
        )
    }

    fn client(writes: Writes, compacted: i64) -> Client {
        let service = tower::service_fn(move |request: http::Request<Body>| {
            let uri = request.uri().to_string();
            let revision =
                uri.split(['&', '?']).find_map(|it| it.strip_prefix("resourceVersion=")?.parse().ok());
            let (code, body) = match revision {
                None => (200, object(writes, i64::MAX).unwrap()),
                Some(it) if it <= compacted => {
                    (410, json!({"status": "Failure", "code": 410, "reason": "Expired", "message": ""}))
                }
                Some(it) => (200, json!({"metadata": {}, "items": Vec::from_iter(object(writes, it))})),
            };
            std::future::ready(
                http::Response::builder().status(code).body(Body::from(body.to_string().into_bytes())),
            )
        });
        Client::new(service, "n")
    }

    #[tokio::test]
    async fn a_key_is_newer_than_a_failure_only_if_its_value_is_known_to_differ() {
        const STARTED: i64 = 20;
        let (good, bad, next) = (Some("good"), Some("bad0"), Some("next"));
        let cases = [
            (vec![(5, good), (10, bad), (30, next)], 0, true),
            (vec![(5, good), (10, bad), (30, None), (40, next)], 0, true),
            (vec![(5, good), (10, bad), (30, None), (40, bad)], 0, false),
            (vec![(5, good), (17, None), (18, bad), (21, None), (90, bad)], 0, false),
            (vec![(10, bad), (30, None), (40, next), (50, None), (60, bad)], 0, false),
            (vec![(10, bad), (30, next), (40, bad)], 0, false),
            (vec![(10, bad), (30, None), (40, next)], 35, false),
            (vec![(10, bad), (30, None), (40, bad), (50, next)], 35, true),
            (vec![(10, bad), (30, bad)], 35, false),
            (vec![(10, bad), (30, None), (400, next)], 0, false),
        ];
        for (writes, compacted, expected) in cases {
            let writes: Writes = writes.leak();
            for kind in InputKind::ALL {
                let (first, compared) = (client(writes, compacted), Comparisons::default());
                let subject = Subject::read_as(&first, kind, ObjectKey::new("n", "db"), None).await.unwrap();
                for client in [first, client(writes, i64::MAX)] {
                    let times = times(&client, &compared, &subject, Some(STARTED)).await;
                    assert_eq!(STARTED <= times["pw"], expected, "{writes:?} {compacted}");
                }
            }
        }
    }
}

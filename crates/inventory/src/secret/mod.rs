//! A Secret, its earlier versions, and the timeline of its keys.

pub mod contents;
pub mod lifetimes;
mod subject;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::RandomState;
use std::time::Duration;

use coffer_model::ObjectRef;
use coffer_model::annotations::rotation::{self, COMPANION_TYPE};
use coffer_model::annotations::{is_internal, key_changes};
use coffer_model::json::members;
use coffer_providers::contract::SecretMap;
use coffer_resolver::compare;
use coffer_runtime::api::{ApiError, ObjectKey, percent_encode};
use coffer_types::time::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Client, Error};
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};

use self::contents::Contents;
use self::lifetimes::Lifetimes;
pub use self::subject::Subject;
use crate::credentials::kind::Kind;
use crate::credentials::validity::Pem;
use crate::input::InputKind;
use crate::recent::RecentReads;
use crate::verdict::Evidence;
use crate::{list, text};

/// The number of earlier versions that are read. Each takes one request.
pub const MAX_HISTORY: usize = 10;
/// The `reason`s of those internal server errors that last until somebody repairs their cause.
const LASTING: [&str; 2] = ["InternalError", "StorageReadError"];
/// The annotations that name an owner, with its API version and kind.
const OWNER_ANNOTATIONS: [(&str, &str, &str); 2] = [
    ("cert-manager.io/certificate-name", "cert-manager.io/v1", "Certificate"),
    ("meta.helm.sh/release-name", "", "Helm release"),
];

/// One version of a Secret or ConfigMap, with its values.
#[derive(Default, Deserialize)]
pub struct Secret {
    #[serde(skip)]
    pub kind: InputKind,
    /// The expiry and the earlier generations of its credentials. They are read only for a traced Secret.
    #[serde(skip)]
    pub lifetimes: Lifetimes,
    /// The values of the deleted objects that had its name, newest first. Read only for a search by value.
    #[serde(skip)]
    pub predecessors: Vec<SecretMap>,
    pub metadata: ObjectMeta,
    #[serde(default, deserialize_with = "values")]
    pub data: SecretMap,
    #[serde(default, rename = "type")]
    pub secret_type: String,
    pub immutable: Option<bool>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ConfigMap {
    metadata: ObjectMeta,
    data: Option<BTreeMap<String, Option<String>>>,
    #[serde(default, deserialize_with = "values")]
    binary_data: SecretMap,
    immutable: Option<bool>,
}

impl From<ConfigMap> for Secret {
    fn from(ConfigMap { metadata, data: texts, binary_data: mut data, immutable }: ConfigMap) -> Self {
        data.extend(
            texts
                .into_iter()
                .flatten()
                .map(|(key, text)| (key, text.unwrap_or_default().into_bytes().into())),
        );
        Self { kind: InputKind::ConfigMap, metadata, data, immutable, ..Self::default() }
    }
}

/// Why a history has no more versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HistoryEnd {
    /// The history reaches back to the object's creation.
    Creation,
    /// A compaction, a missing permission or [`MAX_HISTORY`] has ended it.
    Limit,
    /// A request has failed, and another attempt may read more.
    Failure,
}

/// What a row of an overview needs to know about a Secret. It has no value and no digest.
#[derive(Clone)]
pub struct Outline {
    pub timeline: Timeline,
    pub secret_type: String,
    pub deleting: bool,
    /// Whether the data differs from what an operator last wrote, or `None` if the Secret has no hash of that.
    pub edited: Option<bool>,
    /// Whether an ExternalSecret has written it. A pushed copy can have the same annotations.
    pub was_synced: bool,
    pub certificate_start: Option<i64>,
    pub certificate_expiry: Option<i64>,
    pub credential_expiry: Option<i64>,
    /// See [`Secret::token_expiry`].
    pub token_expiry: Option<i64>,
    /// `KIND/NAME` of the object that manages the Secret, or "".
    pub owner: String,
    /// The Unix time of the Secret's last write, according to its `managedFields`.
    pub written: Option<i64>,
}

impl Outline {
    /// Whether the Secret has a certificate that [`awaits_renewal`].
    pub fn awaits_renewal(&self, now: Timestamp, warning_period: Duration) -> bool {
        let validity = self.certificate_start.zip(self.certificate_expiry);
        validity.is_some_and(|it| awaits_renewal(it, now.as_second(), warning_period))
    }

    /// The outline of a Secret whose data was not read. It takes the names of the keys from `managedFields`, and
    /// presumes that no value was edited.
    pub fn from_metadata(metadata: ObjectMeta) -> Self {
        let fields = metadata.managed_fields.iter().flatten().filter_map(|entry| entry.fields_v1.as_ref());
        let names = fields.flat_map(|it| members(&it.0["f:data"]).chain(members(&it.0["f:stringData"])));
        let keys = names.filter_map(|(name, _)| name.strip_prefix("f:"));
        let data = keys.map(|key| (key.to_owned(), Vec::new().into())).collect();
        let mut outline = Secret { metadata, data, ..Secret::default() }.outline();
        outline.edited = outline.edited.and(Some(false));
        outline.timeline.metadata_only = true;
        outline
    }
}

/// Whether a value that is valid from `start` to `end` is short-lived and its renewal is not late yet, so that its near
/// expiry deserves no warning. Times are Unix seconds.
///
/// It is short-lived if its whole validity fits into `warning_period`. cert-manager renews a certificate after two
/// thirds of that, and it counts as late after three quarters.
pub fn awaits_renewal((start, end): (i64, i64), now: i64, warning_period: Duration) -> bool {
    end.abs_diff(start) <= warning_period.as_secs() && now < end - (end - start) / 4
}

/// The object that manages a Secret.
pub struct Owner {
    pub object: ObjectRef,
    /// Whether the owner may get the value from a source outside the Secret. That is presumed of every custom resource
    /// but cert-manager's.
    pub has_source: bool,
    /// Its API group and version, if it is a custom resource.
    pub custom_api: Option<(String, String)>,
}

fn values<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SecretMap, D::Error> {
    let data = Option::<BTreeMap<String, Option<k8s_openapi::ByteString>>>::deserialize(deserializer)?;
    Ok(data.into_iter().flatten().map(|(key, value)| (key, value.unwrap_or_default().0.into())).collect())
}

/// Whether the server found a stored value that it cannot read. An outage of etcd is also a 500, without these reasons.
pub(crate) fn is_unreadable(error: &Error) -> bool {
    matches!(error, Error::Api(status) if LASTING.contains(&status.reason.as_str()))
}

/// Whether a request that has failed with `error` may succeed if it is repeated.
pub fn is_transient(error: &Error) -> bool {
    match error {
        Error::Api(status) => may_pass(status.code, &status.reason),
        _ => true,
    }
}

/// Whether a request that has failed with this HTTP status `code` and `reason` may succeed if it is repeated. The
/// code is 0 if there was no response.
pub fn may_pass(code: u16, reason: &str) -> bool {
    matches!(code, 0 | 401 | 408 | 429 | 500..) && !LASTING.contains(&reason)
}

impl Secret {
    /// A Secret with this metadata and data, and an empty type.
    pub fn of(metadata: ObjectMeta, data: SecretMap) -> Self {
        Self { metadata, data, ..Self::default() }
    }

    /// Reads the present version of an input. Returns `None` if it does not exist.
    pub async fn get(client: &Client, kind: InputKind, key: &ObjectKey) -> Result<Option<Self>, Error> {
        let path = kind.resource().path(&key.namespace, &key.name, "");
        let found = match kind {
            InputKind::Secret => list::get(client, &path).await,
            InputKind::ConfigMap => list::get::<ConfigMap>(client, &path).await.map(Self::from),
            InputKind::ProviderClass => list::get(client, &path).await.map(|it| Self { kind, ..it }),
        };
        match found {
            Err(Error::Api(status)) if ApiError::from(Error::Api(status.clone())).is_not_found() => Ok(None),
            other => other.map(Some),
        }
    }

    /// The preceding versions, newest first, as far as they are not compacted and the caller may list them.
    pub async fn history(&self, client: &Client, recent: Option<&RecentReads>) -> (Vec<Self>, HistoryEnd) {
        let key = self.key();
        let mut earlier: Vec<Self> = Vec::new();
        while earlier.len() < MAX_HISTORY {
            let Ok(version @ 2..) = earlier.last().unwrap_or(self).version().parse::<u64>() else { break };
            let path = path_at(self.kind, &key, version - 1);
            if recent.is_some_and(|recent| recent.is_unreadable(&path)) {
                break;
            }

            let Some(listed) = self.list(client, &path).await else { break };
            if let Some(recent) = recent
                && listed.as_ref().is_err_and(is_unreadable)
            {
                recent.add_unreadable(path);
            }
            if listed.as_ref().is_err_and(is_transient) {
                return (earlier, HistoryEnd::Failure);
            }
            if matches!(listed, Ok(None)) {
                return (earlier, HistoryEnd::Creation);
            }

            let precedes = |old: &Self| {
                old.metadata.uid == self.metadata.uid
                    && old.version().parse().is_ok_and(|old: u64| old < version)
            };
            let Some(previous) = listed.ok().flatten().filter(precedes) else { break };
            earlier.push(previous);
        }
        (earlier, HistoryEnd::Limit)
    }

    /// Reads the one object of the list at `path`, which may be empty. The outer `None` is for a kind without
    /// values.
    async fn list(&self, client: &Client, path: &str) -> Option<Result<Option<Self>, Error>> {
        let mut found = None;
        let listed = match self.kind {
            InputKind::Secret => list::each(client, path, &mut |it: Self| found = Some(it)).await,
            InputKind::ConfigMap => {
                list::each(client, path, &mut |it: ConfigMap| found = Some(it.into())).await
            }
            InputKind::ProviderClass => return None,
        };
        Some(listed.map(|_| found))
    }

    /// Reads the object that had this name at `revision`, which can be a deleted predecessor. The outer `None` is
    /// for a kind without values, and the inner one for an object that did not exist.
    pub async fn at(&self, client: &Client, revision: u64) -> Option<Result<Option<Self>, Error>> {
        self.list(client, &path_at(self.kind, &self.key(), revision)).await
    }

    /// Searches the API server's history backwards for an object of this name that passes `test`, also from before
    /// a deletion.
    ///
    /// The steps back grow by a quarter, and halve at a compaction. They can miss an object that existed only
    /// briefly.
    pub async fn find_earlier(&self, client: &Client, test: impl Fn(&Self) -> bool) -> Option<Self> {
        // The revisions that are left to search lie between these two.
        let mut compacted = 0;
        let mut read = self.version().parse::<u64>().ok()?;
        let mut step = 1_u64;
        while compacted + 1 < read {
            let revision = read - step.min((read - compacted) / 2);
            match self.at(client, revision).await? {
                Ok(Some(found)) if test(&found) => return Some(found),
                Ok(_) => (read, step) = (revision, step.saturating_add(step / 4 + 1)),
                Err(Error::Api(status)) if status.code == 410 => compacted = revision,
                Err(_) => return None,
            }
        }
        None
    }

    pub fn created(&self) -> i64 {
        self.metadata.creation_timestamp.as_ref().map_or(0, |time| time.0.as_second())
    }

    /// Whether the history has the Secret at one of `revisions`. `None` if it cannot be read for another reason than
    /// a compaction. An evenly spaced sample is read.
    pub async fn existed(
        client: &Client,
        kind: InputKind,
        key: &ObjectKey,
        revisions: &BTreeSet<u64>,
    ) -> Option<bool> {
        for revision in revisions.iter().step_by(revisions.len().div_ceil(MAX_HISTORY).max(1)) {
            let mut found = false;
            match list::each(client, &path_at(kind, key, *revision), &mut |_: IgnoredAny| found = true).await
            {
                _ if found => return Some(true),
                Err(Error::Api(status)) if status.code == 410 => {}
                listed => listed.ok()?,
            }
        }
        Some(false)
    }

    pub fn key(&self) -> ObjectKey {
        let ObjectMeta { namespace, name, .. } = &self.metadata;
        ObjectKey::new(namespace.clone().unwrap_or_default(), name.clone().unwrap_or_default())
    }

    pub fn is_internal(&self) -> bool {
        is_internal(self.metadata.labels.as_ref())
    }

    /// Whether its annotation declares that every program reads its mounted files again.
    pub fn rereads_files(&self) -> bool {
        self.metadata.annotations.as_ref().is_some_and(rotation::rereads_files)
    }

    pub fn is_companion(&self) -> bool {
        self.secret_type == COMPANION_TYPE
    }

    pub fn version(&self) -> &str {
        self.metadata.resource_version.as_deref().unwrap_or_default()
    }

    pub fn annotation(&self, name: &str) -> Option<&str> {
        self.metadata.annotations.as_ref()?.get(name).map(String::as_str)
    }

    /// Whether the data differs from what an operator last wrote, or `None` if the Secret has no hash of that.
    pub fn is_edited(&self) -> Option<bool> {
        compare::is_edited(&self.metadata, &self.data)
    }

    /// The object that manages the Secret: its controller, another owner, or one that an annotation names.
    pub fn owner(&self) -> Option<Owner> {
        let namespace = self.metadata.namespace.as_deref().unwrap_or_default();
        let references = self.metadata.owner_references.iter().flatten();
        let (api_version, kind, name) = match references.min_by_key(|owner| owner.controller != Some(true)) {
            Some(owner) => (owner.api_version.as_str(), owner.kind.as_str(), owner.name.as_str()),
            None => OWNER_ANNOTATIONS.into_iter().find_map(|(annotation, api_version, kind)| {
                Some((api_version, kind, self.annotation(annotation)?))
            })?,
        };
        let custom_api = api_version.split_once('/').filter(|(group, _)| group.contains('.'));
        Some(Owner {
            object: ObjectRef::new(kind, namespace, name),
            has_source: custom_api.is_some_and(|(group, _)| group != "cert-manager.io"),
            custom_api: custom_api.map(|(group, version)| (group.to_owned(), version.to_owned())),
        })
    }

    /// The end of the best chain of the first certificate in a Secret's `tls.crt`, in Unix seconds.
    pub fn certificate_expiry(&self) -> Option<i64> {
        Some(self.certificate_validity()?.1)
    }

    /// The first expiry that a token or a kubeconfig in a Secret states, in Unix seconds.
    pub fn token_expiry(&self) -> Option<i64> {
        // Few Secrets have one, so the others are not examined.
        let has = |mark: &str| {
            self.data.values().any(|it| memchr::memmem::find(it.expose(), mark.as_bytes()).is_some())
        };
        if self.kind != InputKind::Secret
            || !["eyJ", "client-certificate-data", "\"auths\"", "sig="].into_iter().any(has)
        {
            return None;
        }
        let found = Contents::of(self, &RandomState::new()).credentials;
        let tokens = found.iter().filter(|it| matches!(it.kind, Kind::Jwt | Kind::Kubeconfig | Kind::Token));
        tokens.filter_map(|it| it.validity.expires).min()
    }

    fn certificate_validity(&self) -> Option<(i64, i64)> {
        let chain = self.data.get("tls.crt").filter(|_| self.kind == InputKind::Secret)?;
        let authorities = self.data.get("ca.crt").map(|it| Pem::find(it.expose())).unwrap_or_default();
        let validity = Pem::find(chain.expose()).first_validity(&[&authorities])?;
        validity.issued.zip(validity.expires)
    }

    pub fn outline(&self) -> Outline {
        let prefix = coffer_model::hash::field_manager("");
        let mut managers = self.metadata.managed_fields.iter().flatten().filter_map(|it| it.manager.as_ref());
        let (certificate_start, certificate_expiry) = self.certificate_validity().unzip();
        Outline {
            was_synced: managers.any(|it| it.starts_with(&prefix)),
            timeline: Timeline::new(self, &[]),
            secret_type: self.secret_type.clone(),
            deleting: self.metadata.deletion_timestamp.is_some(),
            edited: self.is_edited(),
            certificate_start,
            certificate_expiry,
            token_expiry: self.token_expiry(),
            credential_expiry: lifetimes::stated_expiry(&self.metadata),
            owner: self.owner().map(|owner| owner.object.to_string()).unwrap_or_default(),
            written: self.written(),
        }
    }

    pub fn changes(&self) -> BTreeMap<String, key_changes::Change> {
        key_changes::read(&self.metadata, &self.data.keys().map(String::as_str).collect::<Vec<_>>())
    }

    /// The latest time in `managedFields`. A write that only removes fields does not move it.
    pub fn written(&self) -> Option<i64> {
        self.metadata
            .managed_fields
            .iter()
            .flatten()
            .filter_map(|it| Some(it.time.as_ref()?.0.as_second()))
            .max()
    }
}

/// The path of the list request that returns the object `key` as it was at `revision`.
fn path_at(kind: InputKind, key: &ObjectKey, revision: u64) -> String {
    let mut path = kind.resource().path(&key.namespace, "", "") + "?fieldSelector=metadata.name%3D";
    percent_encode(&key.name, &mut path);
    format!("{path}&resourceVersionMatch=Exact&resourceVersion={revision}")
}

/// A time during which a key had one value, or was absent. It ends where the next period starts.
#[derive(Clone, Copy)]
pub struct Period {
    /// Its start in Unix seconds. For the oldest known period, the latest possible start.
    pub since: Option<i64>,
    /// Whether the value equals today's.
    pub current: bool,
    pub evidence: Evidence,
}

/// What is known about a Secret over time, without its values.
#[derive(Clone)]
pub struct Timeline {
    pub kind: InputKind,
    pub created: i64,
    pub immutable: bool,
    pub labels: BTreeMap<String, String>,
    /// Whether its annotation declares that every program reads its mounted files again.
    pub rereads_files: bool,
    pub version: String,
    pub keys: BTreeSet<String>,
    /// Whether the data was not read, so that `keys` may be incomplete.
    pub metadata_only: bool,
    /// Whether the timeline was built from every version since the object's creation.
    pub is_complete: bool,
    /// The periods of present and removed keys, newest first.
    pub periods: BTreeMap<String, Vec<Period>>,
    /// The keys that have changed since each earlier resource version.
    pub(crate) changed_since: BTreeMap<String, BTreeSet<String>>,
}

impl Timeline {
    /// Builds the timeline of `secret`. `earlier` has the directly preceding versions, newest first.
    pub fn new(secret: &Secret, earlier: &[Secret]) -> Self {
        let versions: Vec<_> = [secret].into_iter().chain(earlier).map(|it| (it, it.changes())).collect();
        let names: BTreeSet<&String> = versions
            .iter()
            .flat_map(|(version, changes)| version.data.keys().chain(changes.keys()))
            .collect();
        let changed = |old: &Secret| {
            let keys = names.iter().copied().filter(|key| old.data.get(*key) != secret.data.get(*key));
            (old.version().to_owned(), keys.cloned().collect())
        };

        Self {
            kind: secret.kind,
            created: secret.created(),
            immutable: secret.immutable == Some(true),
            labels: secret.metadata.labels.clone().unwrap_or_default(),
            rereads_files: secret.rereads_files(),
            version: secret.version().to_owned(),
            keys: secret.data.keys().cloned().collect(),
            metadata_only: false,
            is_complete: false,
            periods: names.iter().map(|key| ((*key).clone(), periods(key, &versions))).collect(),
            changed_since: earlier.iter().map(changed).collect(),
        }
    }

    /// The latest time at which any key can have changed.
    pub fn last_change(&self) -> Option<i64> {
        self.changes().map(|(_, time)| time).max()
    }

    pub fn dates_every_key(&self) -> bool {
        self.changes().filter(|(key, _)| self.keys.contains(*key)).count() == self.keys.len()
    }

    /// The latest time at which each key can have changed.
    pub fn changes(&self) -> impl Iterator<Item = (&String, i64)> {
        self.periods.iter().filter_map(|(key, periods)| Some((key, periods.first()?.since?)))
    }

    /// The changes that the history or the operator's record shows. Any other time may be that of a label, or of a
    /// re-creation with the same value.
    pub fn proven_changes(&self) -> impl Iterator<Item = (&String, i64)> {
        self.changes().filter(|(key, time)| match self.periods[*key].as_slice() {
            [only] => only.evidence == Evidence::OperatorRecord && self.created < *time,
            _ => true,
        })
    }

    /// Merges neighbouring periods whose values differ from the present one, and extends the oldest such period
    /// back to time 0.
    ///
    /// Use it for periods that come from comparing values. A container that started before a key got its present
    /// value then certainly had another one, even if the times do not show which.
    pub fn merge_earlier_values(&mut self) {
        for periods in self.periods.values_mut() {
            periods.dedup_by(|older, newer| {
                let is_merged = !(older.current || newer.current);
                newer.since = if is_merged { older.since } else { newer.since };
                is_merged
            });
            if let Some(oldest) = periods.last_mut().filter(|it| !it.current) {
                oldest.since = Some(0);
            }
        }
    }

    /// Whether the history has the write that gave `key` its value.
    pub(crate) fn has_origin(&self, key: &str) -> bool {
        self.is_complete || self.periods.get(key).is_some_and(|it| 1 < it.len())
    }

    /// Of the `earlier` changes that a watch has seen, as keys with times, returns those that this timeline no longer
    /// shows.
    ///
    /// A key can pass to a field manager with an older time, and the entry that dated its change then disappears.
    pub fn forgotten<'a>(&self, earlier: impl Iterator<Item = (&'a String, i64)>) -> Vec<(&'a String, i64)> {
        let is_later = |(key, time): &(&String, i64)| {
            let since = self.periods.get(*key).and_then(|it| it.first()?.since);
            since.is_some_and(|since| since < *time) && !self.has_origin(key)
        };
        earlier.filter(is_later).collect()
    }

    /// Adds a change that a watch has seen.
    pub fn note_change(&mut self, key: &str, time: i64) {
        let periods = self.periods.entry(key.to_owned()).or_default();
        match periods.first_mut() {
            Some(last) => last.since = last.since.max(Some(time)),
            None => periods.push(Period { since: Some(time), current: true, evidence: Evidence::History }),
        }
    }
}

/// Divides the history of `key` into periods in which it had one value, newest first. `versions` has each version of
/// the Secret with the change times of its keys, newest first.
fn periods(key: &str, versions: &[(&Secret, BTreeMap<String, key_changes::Change>)]) -> Vec<Period> {
    let mut periods: Vec<Period> = Vec::with_capacity(versions.len());
    let mut previous: Option<&Secret> = None;
    // Go from the oldest version to the newest.
    for (version, changes) in versions.iter().rev() {
        let value = version.data.get(key);
        let change = changes.get(key);
        // The latest time at which the key can have changed, according to this version's metadata.
        let bound = change.map(|change| change.time.as_second());
        // If the latest time in `managedFields` has advanced since the previous version, it dates the whole write,
        // including removals, and is preferred.
        let written =
            version.written().filter(|now| previous.and_then(Secret::written).is_some_and(|old| old < *now));
        let since = written.or(bound);

        // An unchanged value extends the last period, and a new one starts another. `evidence` says what dates a
        // period: the operator's note of the change, `managedFields`, or only the Secret's earlier versions.
        match periods.last_mut() {
            Some(period) if previous.is_some_and(|previous| previous.data.get(key) == value) => {
                period.since = period.since.or(since);
                if period.since != bound {
                    period.evidence = Evidence::History;
                }
            }
            _ => {
                let evidence = match change {
                    Some(change) if change.recorded => Evidence::OperatorRecord,
                    Some(_) => Evidence::ManagedFields,
                    None => Evidence::History,
                };
                periods.push(Period { since, current: value == versions[0].0.data.get(key), evidence });
            }
        }
        previous = Some(version);
    }

    // If the key was added later, the oldest period is its absence. No change dates that, so use the time at which the
    // oldest version was written.
    if let ([oldest, _, ..], Some((version, _))) = (periods.as_mut_slice(), versions.last())
        && !version.data.contains_key(key)
    {
        oldest.since = oldest.since.or(version.written());
    }
    periods.reverse();
    periods
}

/// Names what is missing, for a message: the object if `secret` is `None`, or else the `required` keys that it
/// lacks.
pub fn missing(kind: InputKind, secret: Option<&Timeline>, required: &[String]) -> Option<String> {
    let Some(secret) = secret else { return Some(format!("the {kind}")) };
    let absent: Vec<&str> =
        required.iter().map(String::as_str).filter(|key| !secret.keys.contains(*key)).collect();
    (!absent.is_empty() && !secret.metadata_only).then(|| text::keys(&absent))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_failure_that_can_pass_cuts_the_history_short() {
        for (code, reason, expected) in [
            (410, "Expired", false),
            (403, "Forbidden", false),
            (500, "StorageReadError", false),
            (504, "Timeout", true),
            (429, "TooManyRequests", true),
        ] {
            let service = tower::service_fn(move |_: http::Request<kube::client::Body>| {
                let status =
                    serde_json::json!({"status": "Failure", "code": code, "reason": reason, "message": ""});
                let body = kube::client::Body::from(status.to_string().into_bytes());
                std::future::ready(http::Response::builder().status(code).body(body))
            });
            let metadata = ObjectMeta { resource_version: Some("7".to_owned()), ..ObjectMeta::default() };
            let secret = Secret::of(metadata, SecretMap::default());
            let end = secret.history(&Client::new(service, "n"), None).await.1;
            assert_eq!(end, if expected { HistoryEnd::Failure } else { HistoryEnd::Limit }, "{reason}");
        }
    }

    #[test]
    fn an_outage_of_etcd_is_not_an_unreadable_secret() {
        for (message, reason, expected) in [
            ("Internal error occurred: no matching prefix found", "InternalError", true),
            ("failed to read one or more secrets from the storage", "StorageReadError", true),
            ("etcdserver: request timed out", "", false),
            ("The get operation against secrets could not be completed", "ServerTimeout", false),
        ] {
            let error = Error::Api(kube::core::Status::failure(message, reason).with_code(500).boxed());
            assert_eq!(is_unreadable(&error), expected, "{message}");
        }
    }
}

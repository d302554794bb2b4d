//! What restarts remember about one namespace: the values that its objects have had, and the attempts to deliver them.
//!
//! Pure. Times are Unix seconds. Workloads are named `KIND/NAME`.

pub(crate) mod history;

use std::collections::{BTreeMap, BTreeSet};

use aws_lc_rs::hmac;
use coffer_inventory::input::Input;
use coffer_inventory::workload::Method;
use coffer_model::ObjectRef;
use coffer_types::SecretBytes;
use serde::{Deserialize, Serialize};

use self::history::History;
use crate::content::Digest;
use crate::phase::Phase;

/// Seconds for which a value that has disappeared is remembered, in case it returns.
pub(crate) const MEMORY: i64 = 86_400;

/// The stored state of restarts in one namespace.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Record {
    #[serde(skip)]
    pub key: Key,
    pub inputs: BTreeMap<Input, History>,
    /// The attempts, in the order in which they were opened.
    pub(crate) attempts: Vec<Attempt>,
    /// For each Secret or ConfigMap with an unfinished change, where each of its workloads last stood. No decision
    /// depends on it.
    pub(crate) queues: BTreeMap<Input, BTreeMap<String, Queued>>,
    /// The probation of the last restart of an unfinished change, in seconds. Only reports use it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub probation: Option<u64>,
}

/// The random key of a record's fingerprints.
#[derive(Clone, Default, PartialEq)]
pub struct Key(pub SecretBytes);

impl Key {
    pub(crate) fn fingerprint(&self, digest: &Digest) -> Fingerprint {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, self.0.expose()), &digest.bytes);
        Fingerprint(tag.as_ref().iter().take(8).fold(0, |all, byte| all << 8 | u64::from(*byte)))
    }
}

/// A keyed hash of a value, by which a restart record recognizes that value without containing it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Fingerprint(u64);

impl From<Fingerprint> for String {
    fn from(fingerprint: Fingerprint) -> Self {
        format!("{:016x}", fingerprint.0)
    }
}

impl TryFrom<String> for Fingerprint {
    type Error = std::num::ParseIntError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        u64::from_str_radix(&text, 16).map(Self)
    }
}

/// A value of one key, a credential inside that value, or the key's absence.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Value {
    pub input: Input,
    pub key: String,
    pub fingerprint: Fingerprint,
}

pub(crate) type Values = BTreeSet<Value>;

/// The member of `values` that equals `value`, or else one with the same fingerprint in another key or object.
pub(crate) fn find_same<'a>(values: &'a Values, value: &Value) -> Option<&'a Value> {
    values.get(value).or_else(|| values.iter().find(|it| it.fingerprint == value.fingerprint))
}

/// The delivery of some values to one workload, which has not been seen to work with them.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Attempt {
    pub workload: String,
    /// The workload's namespace, if this is the copy of another namespace's attempt.
    pub namespace: Option<String>,
    #[serde(with = "time")]
    pub started: i64,
    pub state: State,
    pub values: Values,
    /// The Secrets and ConfigMaps that the workload is only presumed to receive, because its pod spec does not show
    /// that they reach a container.
    pub implied: BTreeSet<Input>,
    /// Describes the first failure of a pod that the attempt's values can have caused.
    pub trouble: Option<String>,
    /// The restart that delivers them, until it has ended.
    pub restart: Option<Restart>,
    /// Whether a pod got the values without a restart by Coffer, as after a drain or a release.
    pub(crate) is_unplanned: bool,
    /// Whether the attempt holds back no other workload, because its own was failing before or has been excluded.
    pub(crate) is_ignored: bool,
    /// When the attempt is dropped. It is set once the attempt has ended and no object has any of its values.
    pub expires: Option<Time>,
}

/// Where an [`Attempt`] stands.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum State {
    /// It is on record, but the workload may not have been patched.
    Starting,
    #[default]
    Running,
    /// It makes no progress, for a reason that no value can have caused.
    Stalled,
    /// It has ended without a result or any trouble.
    Abandoned,
    Failed,
}

/// The restart through which an [`Attempt`] delivers its values.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Restart {
    pub(crate) method: Method,
    /// The seconds from the restart's start to its last eviction. The deadline counts from that eviction.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) resumed: Option<u32>,
    /// For a restart by evictions, the workload's number of replicas at the start, which reveals a later scale-down. It
    /// is cleared once a new pod has worked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wanted: Option<usize>,
    /// The objects whose changes have caused it.
    #[serde(rename = "for")]
    pub inputs: BTreeSet<Input>,
}

/// Where one workload last stood in the rollout of a changed Secret or ConfigMap, for `coffer restart --status`.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Queued {
    pub phase: Phase,
    /// Why the workload is waiting or blocked, if a reader cannot work that out because it depends on a check or on
    /// the restarter's flags.
    pub obstacle: Option<String>,
    /// Whether only a command, and not the controller, has added this entry, so that nobody may be left to deliver the
    /// next change.
    #[serde(default, rename = "isAsked", skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_asked: bool,
}

impl Attempt {
    pub(crate) fn is_of(&self, workload: &str) -> bool {
        self.namespace.is_none() && self.workload == workload
    }

    /// The attempt's workload, given that the attempt is in the record of `namespace`.
    pub(crate) fn object(&self, namespace: &str) -> ObjectRef {
        let (kind, name) = self.workload.split_once('/').unwrap_or_default();
        ObjectRef::new(kind, self.namespace.as_deref().unwrap_or(namespace), name)
    }

    /// The Secrets and ConfigMaps whose change caused the attempt or whose values it delivers, with repetitions.
    pub(crate) fn inputs(&self) -> impl Iterator<Item = &Input> {
        self.restart.iter().flat_map(|it| &it.inputs).chain(self.values.iter().map(|it| &it.input))
    }

    pub(crate) fn concerns(&self, input: &Input) -> bool {
        self.inputs().any(|it| it == input)
    }

    /// Whether the attempt is under way, so that other workloads of its change wait for it.
    pub(crate) fn is_running(&self) -> bool {
        matches!(self.state, State::Starting | State::Running) && !self.is_ignored
    }

    /// Whether the attempt has failed, so that no other workload may get its values.
    pub(crate) fn halts(&self) -> bool {
        self.state == State::Failed && !self.is_ignored
    }
}

impl Record {
    /// Whether `value` is the one that its key has now.
    pub fn is_present(&self, value: &Value) -> bool {
        let versions = self.inputs.get(&value.input).and_then(|it| it.keys.get(&value.key));
        versions.and_then(|it| it.last()).is_some_and(|it| it.fingerprints.contains(&value.fingerprint))
    }

    /// The Secrets and ConfigMaps with a change that may not have reached all pods, or not worked there, with
    /// repetitions.
    pub(crate) fn unfinished(&self) -> impl Iterator<Item = &Input> {
        let changed = self.inputs.iter().filter(|(_, it)| it.is_undelivered).map(|(input, _)| input);
        changed.chain(self.queues.keys()).chain(self.attempts.iter().flat_map(Attempt::inputs))
    }

    /// Whether a change had not yet reached all its workloads when the record was last updated.
    pub fn is_active(&self) -> bool {
        !self.queues.is_empty()
    }

    /// Where `workload` last stood in the rollout of a change of `input`, or `None` if it is part of no such rollout.
    pub fn phase(&self, input: &Input, workload: &str) -> Option<Phase> {
        Some(self.queues.get(input)?.get(workload)?.phase)
    }
}

/// A time in Unix seconds, which is stored as RFC 3339.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Time(#[serde(with = "time")] pub i64);

/// Serializes Unix seconds as RFC 3339, for `#[serde(with)]`.
pub(crate) mod time {
    use coffer_types::time::Timestamp;
    use serde::de::Error as _;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(second: &i64, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&coffer_inventory::text::time(*second))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i64, D::Error> {
        String::deserialize(deserializer)?.parse().map(Timestamp::as_second).map_err(D::Error::custom)
    }
}

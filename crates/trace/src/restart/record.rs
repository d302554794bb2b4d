//! What restarts remember about one namespace: the values that its objects have had, and the attempts to deliver them.
//!
//! Pure. Times are Unix seconds. Workloads are named `KIND/NAME`.

use std::collections::{BTreeMap, BTreeSet};

use aws_lc_rs::hmac;
use coffer_model::ObjectRef;
use coffer_types::SecretBytes;
use serde::{Deserialize, Serialize};

use super::content::Digest;
use super::history::History;
use super::status::Phase;
use crate::Input;

/// Seconds for which a value that has disappeared is remembered, in case it returns.
pub(super) const MEMORY: i64 = 86_400;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    #[serde(skip)]
    pub(super) key: Key,
    pub(super) inputs: BTreeMap<Input, History>,
    /// In the order in which they were opened.
    pub(super) attempts: Vec<Attempt>,
    /// The workloads of each unfinished change, as of the last round. No decision depends on it.
    pub(super) queues: BTreeMap<Input, BTreeMap<String, Queued>>,
    /// The probation of the last restart among them, in seconds, for reports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) probation: Option<u64>,
}

/// The random key of a record's fingerprints.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Key(pub(super) SecretBytes);

impl Key {
    pub(super) fn fingerprint(&self, digest: &Digest) -> Fingerprint {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, self.0.expose()), &digest.bytes);
        Fingerprint(tag.as_ref().iter().take(8).fold(0, |all, byte| all << 8 | u64::from(*byte)))
    }
}

/// The identity of a value within one record.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(super) struct Fingerprint(u64);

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
pub(super) struct Value {
    pub(super) input: Input,
    pub(super) key: String,
    pub(super) fingerprint: Fingerprint,
}

pub(super) type Values = BTreeSet<Value>;

/// The one of `values` that is the same as `value`, under whichever name.
pub(super) fn find_same<'a>(values: &'a Values, value: &Value) -> Option<&'a Value> {
    values.get(value).or_else(|| values.iter().find(|it| it.fingerprint == value.fingerprint))
}

/// The delivery of some values to one workload, which has not been seen to work with them.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Attempt {
    pub(super) workload: String,
    /// Only for the copy of another namespace's attempt.
    pub(super) namespace: Option<String>,
    #[serde(with = "time")]
    pub(super) started: i64,
    pub(super) state: State,
    pub(super) values: Values,
    /// The inputs of those values that the pod spec does not show to reach a container.
    pub(super) implied: BTreeSet<Input>,
    /// The first symptom that the values can have caused.
    pub(super) trouble: Option<String>,
    /// The restart that delivers them, until it has ended.
    pub(super) restart: Option<Restart>,
    /// Whether a pod got them without a restart, as after a drain or a release.
    pub(super) is_unplanned: bool,
    /// Whether it holds nobody, because the workload was failing before or somebody has excluded it.
    pub(super) is_ignored: bool,
    /// When it is forgotten, once no object has any of its values.
    pub(super) expires: Option<Time>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum State {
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

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Restart {
    pub(super) method: Method,
    /// The seconds from its start to its last eviction, whose successor gets the whole deadline.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) resumed: Option<u32>,
    /// For evictions, the pods that were wanted at its start, until a successor has worked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) wanted: Option<usize>,
    /// The objects whose changes have caused it.
    #[serde(rename = "for")]
    pub(super) inputs: BTreeSet<Input>,
}

/// How the pods are replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Method {
    /// By their controller, after a change of the pod template.
    Template,
    /// By Argo Rollouts, after a change of `spec.restartAt`.
    RestartAt,
    /// One by one, through the Eviction API.
    Eviction,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Queued {
    pub(super) phase: Phase,
    /// A reason that a reader cannot work out, because it depends on a check or on the restarter's flags.
    pub(super) obstacle: Option<String>,
    /// Whether only a command has queued it, so that nobody may be left to deliver the next change.
    #[serde(default, rename = "isAsked", skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_asked: bool,
}

impl Attempt {
    pub(super) fn is_of(&self, workload: &str) -> bool {
        self.namespace.is_none() && self.workload == workload
    }

    /// Its workload, if it is in the record of `namespace`.
    pub(super) fn object(&self, namespace: &str) -> ObjectRef {
        let (kind, name) = self.workload.split_once('/').unwrap_or_default();
        ObjectRef::new(kind, self.namespace.as_deref().unwrap_or(namespace), name)
    }

    /// The objects that it is for or has values of, with repetitions.
    pub(super) fn inputs(&self) -> impl Iterator<Item = &Input> {
        self.restart.iter().flat_map(|it| &it.inputs).chain(self.values.iter().map(|it| &it.input))
    }

    pub(super) fn concerns(&self, input: &Input) -> bool {
        self.inputs().any(|it| it == input)
    }

    /// Whether it takes a turn from other workloads.
    pub(super) fn is_running(&self) -> bool {
        matches!(self.state, State::Starting | State::Running) && !self.is_ignored
    }

    /// Whether it keeps its values from other workloads.
    pub(super) fn halts(&self) -> bool {
        self.state == State::Failed && !self.is_ignored
    }
}

impl Record {
    /// Whether its key has this value now.
    pub(super) fn is_present(&self, value: &Value) -> bool {
        let versions = self.inputs.get(&value.input).and_then(|it| it.keys.get(&value.key));
        versions.and_then(|it| it.last()).is_some_and(|it| it.fingerprints.contains(&value.fingerprint))
    }

    /// The objects whose pods have to be examined, with repetitions.
    pub(super) fn unfinished(&self) -> impl Iterator<Item = &Input> {
        let changed = self.inputs.iter().filter(|(_, it)| it.is_undelivered).map(|(input, _)| input);
        changed.chain(self.queues.keys()).chain(self.attempts.iter().flat_map(Attempt::inputs))
    }

    /// Whether a change was under way in the last round.
    pub(crate) fn is_active(&self) -> bool {
        !self.queues.is_empty()
    }

    /// Where a workload stood in the last round, if it is part of an unfinished change of `input`.
    pub(crate) fn phase(&self, input: &Input, workload: &str) -> Option<Phase> {
        Some(self.queues.get(input)?.get(workload)?.phase)
    }
}

/// Unix seconds.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Time(#[serde(with = "time")] pub(super) i64);

/// Unix seconds as RFC 3339.
pub(super) mod time {
    use coffer_types::time::Timestamp;
    use serde::de::Error as _;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(second: &i64, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&crate::text::time(*second))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i64, D::Error> {
        String::deserialize(deserializer)?.parse().map(Timestamp::as_second).map_err(D::Error::custom)
    }
}

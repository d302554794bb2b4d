//! Reads the forms that earlier releases have stored. A restore can bring one back at any time.

use std::collections::BTreeSet;

use coffer_inventory::input::Input;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};

use super::{Annotation, values_at};
use crate::record::{Attempt, Record, State, time};

/// Another workload's failure, in the form in which earlier releases stored it.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Failure {
    /// The workload that has failed, as `KIND/NAME` or `NAMESPACE:KIND/NAME`.
    by: String,
    namespace: Option<String>,
    #[serde(with = "time")]
    started: i64,
    keys: BTreeSet<String>,
    /// The keys whose values the failed workload had received from another key or object.
    twins: Map<String, Json>,
    implied: BTreeSet<String>,
    reason: String,
    /// Whether the failed workload could still succeed, so that the failure was not final.
    provisional: bool,
}

impl Annotation {
    /// Converts the failures that earlier releases have stored on a workload in `namespace` into attempts.
    pub(crate) fn failures(&self, namespace: &str, record: &Record) -> Vec<Attempt> {
        let halts = self.pending.iter().filter_map(|(input, it)| Some((input, it.halt.as_ref()?, true)));
        let relapses =
            self.pending.iter().filter_map(|(input, it)| Some((input, it.relapse.as_ref()?, false)));
        let holds = self.holds.iter().map(|(input, it)| (input, it, !it.provisional));

        let attempt = |(input, failure, has_failed): (&Input, &Failure, bool)| {
            let (other, workload) = failure.by.split_once(':').unzip();
            let mut values = values_at(record, input, failure.started);
            values.retain(|it| failure.keys.contains(&it.key) || failure.twins.contains_key(&it.key));
            let reason = if failure.reason.is_empty() { "its pods did not work" } else { &failure.reason };
            Attempt {
                workload: workload.unwrap_or(&failure.by).to_owned(),
                namespace: other
                    .or(failure.namespace.as_deref())
                    .filter(|it| *it != namespace)
                    .map(str::to_owned),
                started: failure.started,
                state: if has_failed { State::Failed } else { State::Abandoned },
                values,
                implied: failure.implied.iter().map(|_| input.clone()).collect(),
                trouble: has_failed.then(|| reason.to_owned()),
                // A failure under another name can only end when the value has worked, wherever that is.
                is_unplanned: other.is_some() || !failure.twins.is_empty(),
                ..Attempt::default()
            }
        };
        halts.chain(relapses).chain(holds).map(attempt).collect()
    }
}

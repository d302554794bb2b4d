//! The replicator's metrics.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::metrics::{Counted, Family, Registry};
use coffer_store::kv::Revision;
use parking_lot::Mutex;

use super::Differences;
use super::batch::Change;
use super::stall::Lag;
use crate::pair::Problem;

/// How many samples of the source's revision are kept. If the target is further behind, its lag is overestimated.
const MAX_SAMPLES: usize = 4096;

pub(super) struct Metrics {
    pub(super) leader: Arc<Family>,
    pub(super) errors: Arc<Family>,
    pub(super) full_copies: Arc<Family>,
    pub(super) rules_invalid: Arc<Family>,
    pub(super) held: Arc<Family>,
    source: Arc<Family>,
    applied: Arc<Family>,
    lag: Arc<Family>,
    changes: Arc<Family>,
    problem: Arc<Family>,
    differences: Arc<Family>,
    by_rule: Arc<Family>,
    checked: Arc<Family>,
    /// Pairs of a monotonic time and the source's revision then. The first is the latest that the target has reached.
    samples: Mutex<VecDeque<(Duration, Revision)>>,
}

impl Metrics {
    pub(super) fn new(registry: &Registry) -> Self {
        let gauge = |name, help| registry.gauge(name, help, &[]);
        let counter = |name, help| registry.counter(name, help, &[]);
        Self {
            leader: gauge("coffer_sync_leader", "1 on the replica that replicates"),
            errors: counter("coffer_sync_errors_total", "Failures after which replication was retried"),
            full_copies: counter("coffer_sync_full_copies_total", "Completed full copies"),
            rules_invalid: gauge("coffer_sync_rules_invalid", "1 while the rule ConfigMaps are rejected"),
            held: gauge("coffer_sync_held", "1 while a value is held back"),
            source: gauge("coffer_sync_source_revision", "Latest revision of the source"),
            applied: gauge("coffer_sync_applied_revision", "Source revision that the target has reached"),
            lag: gauge(
                "coffer_sync_lag_seconds",
                "Age of the latest source state that the target is known to have",
            ),
            changes: registry.counter(
                "coffer_sync_changes_total",
                "Changes applied to the target",
                &["operation"],
            ),
            problem: registry.gauge(
                "coffer_sync_key_problem",
                "1 while the Standby lacks a key, or replication waits for another reason",
                &["reason"],
            ),
            differences: registry.gauge(
                "coffer_sync_differences",
                "Keys that failed the last check",
                &["kind"],
            ),
            by_rule: registry.gauge("coffer_sync_keys", "Replicated keys at the last check", &["rule"]),
            checked: gauge("coffer_sync_last_check_timestamp_seconds", "Time of the last completed check"),
            samples: Mutex::default(),
        }
    }

    pub(super) fn written(&self, changes: &[Change]) {
        let puts = changes.iter().filter(|change| change.value.is_some()).count();
        self.changes.add(&["put"], puts as f64);
        self.changes.add(&["delete"], (changes.len() - puts) as f64);
    }

    pub(super) fn applied(&self, revision: Revision) {
        self.applied.set(&[], revision as f64);
    }

    /// Records the source's revision, if it could be read, and returns the lag. The lag grows while it cannot be read.
    pub(super) fn sample(&self, now: Duration, source: Option<Revision>) -> Lag {
        let mut samples = self.samples.lock();
        if let Some(revision) = source {
            self.source.set(&[], revision as f64);
            samples.truncate(MAX_SAMPLES);
            samples.push_back((now, revision));
        }

        let applied = self.applied.value(&[]) as Revision;
        while samples.get(1).is_some_and(|(_, revision)| *revision <= applied) {
            samples.pop_front();
        }

        let Some((reached, revision)) = samples.front() else { return Lag::default() };
        let age = now.saturating_sub(*reached);
        self.lag.set(&[], age.as_secs_f64());
        Lag { age, was_current: *revision <= applied }
    }

    pub(super) fn problem(&self, problem: Option<&Problem>) {
        let mut series = Counted::default();
        if let Some(problem) = problem {
            series.number(&[&format!("{:?}", problem.reason)], 1.0);
        }
        self.problem.replace(series);
    }

    pub(super) fn checked(&self, differences: &Differences, second: i64) {
        for (kind, finding) in differences.all_findings() {
            self.differences.set(&[kind], finding.count as f64);
        }

        let mut series = Counted::default();
        for (rule, keys) in &differences.keys_by_rule {
            series.number(&[rule], *keys as f64);
        }
        self.by_rule.replace(series);
        self.checked.set(&[], second as f64);
    }
}

//! The statuses as metrics: totals for each namespace, and details for the Secrets that need attention. Pure.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use coffer_runtime::api::ObjectKey;
use coffer_runtime::metrics::{Counted, Family, Registry};

use super::Settings;
use super::state::State;
use super::status::{CONSUMER_STATES, Status};
use crate::output::standing::Standing;

/// The label value for all namespaces beyond the limit. No namespace can have this name.
const OTHER_NAMESPACES: &str = "_other";

pub(super) struct Families {
    complete: Arc<Family>,
    watch: Arc<Family>,
    omitted: Arc<Family>,
    evaluations: Arc<Family>,
    secrets: Arc<Family>,
    consumers: Arc<Family>,
    missing: Arc<Family>,
    sync_problems: Arc<Family>,
    expiring: Arc<Family>,
    secret_verdict: Arc<Family>,
    secret_consumers: Arc<Family>,
    secret_missing: Arc<Family>,
    secret_sync_problem: Arc<Family>,
    secret_changed: Arc<Family>,
    secret_expiry: Arc<Family>,
    oldest_credential: Arc<Family>,
    credential_expiry: Arc<Family>,
    credential_deadline: Arc<Family>,
    credential_unknown: Arc<Family>,
}

/// The totals of a namespace.
#[derive(Default)]
struct Totals {
    verdicts: BTreeMap<&'static str, usize>,
    consumers: [usize; CONSUMER_STATES.len()],
    missing: usize,
    sync_problems: usize,
    expiring: usize,
    oldest_credential: Option<i64>,
}

impl Families {
    /// Registers the monitor's metrics.
    pub(super) fn new(registry: &Registry) -> Self {
        Self {
            complete: registry.gauge(
                "coffer_monitor_complete",
                "1 while every watch is current. Otherwise no Secret counts as current.",
                &[],
            ),
            watch: registry.gauge(
                "coffer_monitor_watch",
                "1 for the state of each watch: listing, watching, notInstalled, forbidden or failed.",
                &["resource", "state"],
            ),
            omitted: registry.gauge(
                "coffer_monitor_omitted",
                "Secrets and namespaces that lack their own series because of a limit.",
                &["kind"],
            ),
            evaluations: registry.counter(
                "coffer_monitor_evaluations_total",
                "Evaluations of a Secret.",
                &[],
            ),
            secrets: registry.gauge(
                "coffer_monitor_secrets",
                "Secrets that exist or are expected, by verdict: current, unchecked, inProgress, unknown, possiblyStale or stale.",
                &["namespace", "verdict"],
            ),
            consumers: registry.gauge(
                "coffer_monitor_consumers",
                "Pods that are stale, possiblyStale, inProgress, failing, unready, unknown or fileUpdated, counted once for each of their Secrets.",
                &["namespace", "state"],
            ),
            missing: registry.gauge(
                "coffer_monitor_missing_secrets",
                "Required Secrets that do not exist or lack a required key.",
                &["namespace"],
            ),
            sync_problems: registry.gauge(
                "coffer_monitor_sync_problems",
                "Secrets whose ExternalSecret or PushSecret has a problem, and mirrors that are behind.",
                &["namespace"],
            ),
            expiring: registry.gauge(
                "coffer_monitor_expiring_certificates",
                "Certificates that have expired or expire within --expires-within.",
                &["namespace"],
            ),
            secret_verdict: registry.gauge(
                "coffer_monitor_secret_verdict",
                "1 for the verdict on a Secret that needs attention.",
                &["namespace", "secret", "verdict"],
            ),
            secret_consumers: registry.gauge(
                "coffer_monitor_secret_consumers",
                "The Secret's pods that are stale, possiblyStale, inProgress, failing, unready, unknown or fileUpdated.",
                &["namespace", "secret", "state"],
            ),
            secret_missing: registry.gauge(
                "coffer_monitor_secret_missing",
                "1 if the Secret or one of its keys is required and does not exist.",
                &["namespace", "secret"],
            ),
            secret_sync_problem: registry.gauge(
                "coffer_monitor_secret_sync_problem",
                "1 for the problem of the Secret's ExternalSecret or PushSecret: failed, overdue, outdated, edited, or orphaned if it is gone. A mirror that is behind is outdated, and a credential that was not replaced in time is expired.",
                &["namespace", "secret", "reason"],
            ),
            secret_changed: registry.gauge(
                "coffer_monitor_secret_changed_timestamp_seconds",
                "The latest time at which a key of the Secret can have changed.",
                &["namespace", "secret"],
            ),
            secret_expiry: registry.gauge(
                "coffer_monitor_secret_expiry_timestamp_seconds",
                "The expiry of the Secret's certificate, once it is within --expires-within.",
                &["namespace", "secret"],
            ),
            oldest_credential: registry.gauge(
                "coffer_monitor_oldest_credential_timestamp_seconds",
                "The latest time since which the namespace's oldest credential exists.",
                &["namespace"],
            ),
            credential_expiry: registry.gauge(
                "coffer_monitor_secret_credential_expiry_timestamp_seconds",
                "The first expiry of a JWT, a kubeconfig or a certificate outside tls.crt, once it is within --expires-within.",
                &["namespace", "secret"],
            ),
            credential_deadline: registry.gauge(
                "coffer_monitor_secret_replace_by_timestamp_seconds",
                "The first deadline that the Secret's coffer.dev/replace-by sets, once it is within --expires-within.",
                &["namespace", "secret"],
            ),
            credential_unknown: registry.gauge(
                "coffer_monitor_secret_credential_expiry_unknown",
                "1 if the Secret's deadline, or the expiry of a credential that nothing replaces, cannot be read or worked out.",
                &["namespace", "secret"],
            ),
        }
    }

    pub(super) fn set(&self, state: &State, settings: &Settings) {
        self.complete.set(&[], f64::from(u8::from(state.is_complete())));
        self.evaluations.set(&[], state.evaluations as f64);
        replace(&self.watch, state.watches.iter().map(|(name, phase)| ([*name, phase.name()], 1.0)));
        self.omitted.set(&["namespaces"], self.set_namespaces(state, settings) as f64);
        self.omitted.set(&["secrets"], self.set_secrets(state, settings) as f64);
    }

    /// Sets the totals of each namespace, and returns the number of namespaces that have no series of their own.
    fn set_namespaces(&self, state: &State, settings: &Settings) -> usize {
        let is_complete = state.is_complete();
        // The best verdict that a Secret can get. Without reading values, the monitor cannot call one current.
        let best = if settings.metadata_only { "unchecked" } else { "current" };

        // Add up the Secrets of each namespace. The namespaces beyond the limit share the label `OTHER_NAMESPACES`.
        let mut all = BTreeMap::<&str, Totals>::new();
        let mut seen = 0;
        let mut previous = None;
        for (key, status) in state.statuses() {
            // `seen` counts the namespaces, which works because the statuses are sorted by namespace.
            if previous.replace(&key.namespace) != Some(&key.namespace) {
                seen += 1;
            }
            let name = if seen <= settings.max_namespaces { &key.namespace } else { OTHER_NAMESPACES };
            let totals = all.entry(name).or_insert_with(|| Totals {
                verdicts: [(best, 0), ("unknown", 0), ("stale", 0)].into(),
                ..Totals::default()
            });
            *totals.verdicts.entry(verdict(status, is_complete)).or_default() += 1;
            totals.consumers.iter_mut().zip(status.consumers).for_each(|(total, pods)| *total += pods);
            totals.missing += usize::from(status.missing);
            totals.sync_problems += usize::from(status.sync_problem.is_some());
            totals.expiring += usize::from(status.expiring.is_some());
            totals.oldest_credential =
                totals.oldest_credential.into_iter().chain(status.reminders.oldest).min();
        }

        // Replace all series of each metric with these totals.
        let verdicts = all.iter().flat_map(|(name, totals)| {
            totals.verdicts.iter().map(|(verdict, number)| ([*name, *verdict], *number as f64))
        });
        replace(&self.secrets, verdicts);
        let consumers = all.iter().flat_map(|(name, totals)| {
            CONSUMER_STATES
                .into_iter()
                .zip(totals.consumers)
                .map(|(state, pods)| ([*name, state], pods as f64))
        });
        replace(&self.consumers, consumers);
        replace(&self.missing, all.iter().map(|(name, it)| ([*name], it.missing as f64)));
        replace(&self.sync_problems, all.iter().map(|(name, it)| ([*name], it.sync_problems as f64)));
        let oldest = all.iter().filter_map(|(name, it)| Some(([*name], it.oldest_credential? as f64)));
        replace(&self.oldest_credential, oldest);
        // A zero would claim that the certificates were read.
        if !settings.metadata_only {
            replace(&self.expiring, all.iter().map(|(name, it)| ([*name], it.expiring as f64)));
        }
        seen.saturating_sub(settings.max_namespaces)
    }

    /// Sets the series of the Secrets that need attention, most urgent first, and returns how many exceed the limit.
    fn set_secrets(&self, state: &State, settings: &Settings) -> usize {
        let is_due = |it: &Status| it.expiring.is_some() || it.reminders.is_due();
        let needing_attention =
            state.statuses().filter(|(_, it)| it.standing != Standing::Current || is_due(it));
        let mut all: Vec<(&ObjectKey, &Status)> = needing_attention.collect();
        all.sort_by_key(|(_, status)| {
            Reverse((status.standing == Standing::Stale, status.sync_problem.is_some(), is_due(status)))
        });
        let omitted = all.len().saturating_sub(settings.max_secrets);
        all.truncate(settings.max_secrets);

        let shown = || all.iter().map(|(key, status)| (key.namespace.as_str(), key.name.as_str(), *status));
        let is_complete = state.is_complete();
        // Sets a metric whose third label carries the information, and whose value is 1.
        let labelled = |family: &Family, label: &dyn Fn(&Status) -> Option<&'static str>| {
            replace(
                family,
                shown().filter_map(|(namespace, name, it)| Some(([namespace, name, label(it)?], 1.0))),
            );
        };
        labelled(&self.secret_verdict, &|status| Some(verdict(status, is_complete)));
        labelled(&self.secret_sync_problem, &|status| status.sync_problem);

        // Sets a metric whose value carries the information.
        let number = |family: &Family, value: fn(&Status) -> Option<i64>| {
            replace(
                family,
                shown().filter_map(|(namespace, name, it)| Some(([namespace, name], value(it)? as f64))),
            );
        };
        number(&self.secret_missing, |status| status.missing.then_some(1));
        number(&self.secret_changed, |status| status.changed);
        number(&self.secret_expiry, |status| status.expiring);
        number(&self.credential_expiry, |status| status.reminders.expiry);
        number(&self.credential_deadline, |status| status.reminders.deadline);
        number(&self.credential_unknown, |status| status.reminders.is_unknown.then_some(1));

        let consumers = shown().flat_map(|(namespace, name, status)| {
            let states = CONSUMER_STATES.into_iter().zip(status.consumers).filter(|(_, pods)| 0 < *pods);
            states.map(move |(state, pods)| ([namespace, name, state], pods as f64))
        });
        replace(&self.secret_consumers, consumers);
        omitted
    }
}

fn verdict(status: &Status, is_complete: bool) -> &'static str {
    match status.standing {
        Standing::Current if !is_complete => Standing::Unknown.name(),
        Standing::Current if status.metadata_only => "unchecked",
        verdict => verdict.name(),
    }
}

fn replace<'a, const LABELS: usize>(family: &Family, series: impl Iterator<Item = ([&'a str; LABELS], f64)>) {
    let mut counted = Counted::default();
    series.for_each(|(labels, value)| counted.number(&labels, value));
    family.replace(counted);
}

//! One row for each Secret of a cluster. No request is made per object, and no external store is read.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use coffer_runtime::api::{NAMESPACES, ObjectKey, SECRETS};
use futures::future::BoxFuture;
use kube::{Client, Error};
use serde::de::IgnoredAny;

use crate::cluster::{Inventory, kinds, list};
use crate::consumers::Evaluator;
use crate::secret::{self, Secret, Timeline};
use crate::text::{self, count};
use crate::{Options, Overview, Row, Search, State, Verdict, health, judge};

/// The types of Secrets that are used without being named by an object.
const SELF_CONTAINED: [&str; 3] =
    ["helm.sh/release.v1", "kubernetes.io/service-account-token", "bootstrap.kubernetes.io/token"];

/// Reports on every Secret in `namespace`, or in all namespaces if it is empty.
///
/// # Errors
/// If Secrets cannot be listed, or the namespace does not exist. All other failures are part of the report.
pub fn overview<'a>(
    client: &'a Client,
    namespace: &'a str,
    options: &'a Options,
) -> BoxFuture<'a, Result<Overview, Error>> {
    Box::pin(async move {
        let inventory = Inventory::read(client, &*options.clock, namespace, &kinds::all()).await;
        let (mut rows, mut absent) = (Vec::new(), inventory.expected());
        let mut visit = |secret: Secret| {
            let key = secret.key();
            absent.remove(&key);
            rows.push(row(&inventory, options, &key, Some(&secret)));
        };
        list::each(client, &format!("{}?{}", SECRETS.path(namespace, "", ""), list::PAGED), &mut visit)
            .await?;
        // A list in a misspelt namespace is empty rather than an error.
        if rows.is_empty()
            && !namespace.is_empty()
            && let Err(Error::Api(status)) =
                list::get::<IgnoredAny>(client, &NAMESPACES.path("", namespace, "")).await
            && status.code == 404
        {
            return Err(Error::Api(status));
        }
        absent.retain(|key| namespace.is_empty() || key.namespace == namespace);
        rows.extend(absent.iter().map(|key| row(&inventory, options, key, None)));
        rows.sort_by(|one, other| (&one.namespace, &one.name).cmp(&(&other.namespace, &other.name)));
        Ok(conclude(rows, inventory, namespace))
    })
}

fn conclude(secrets: Vec<Row>, inventory: Inventory, namespace: &str) -> Overview {
    let mut searched = inventory.searched;
    searched.insert(0, Search::new(SECRETS.plural, namespace, Ok(())));
    let mut not_checked =
        ["the sources' values", judge::AT_REST, "the content of mounted files", "removed keys", "copies"]
            .map(str::to_owned)
            .to_vec();
    not_checked.extend(judge::unsearched(&searched));
    let verdicts: Vec<Verdict> = secrets.iter().map(|row| row.verdict).collect();
    let mut verdict = verdicts.iter().copied().max().unwrap_or(Verdict::Current);
    let mut summary = judge::tally(&verdicts, &not_checked);
    if let Some(Search { resource, message, .. }) = judge::failed(&searched).next() {
        verdict = verdict.max(Verdict::Unknown);
        summary = format!("The list of {resource} failed: {message}. {summary}");
    }
    Overview { verdict, summary, not_checked, searched, secrets }
}

fn row(inventory: &Inventory, options: &Options, key: &ObjectKey, secret: Option<&Secret>) -> Row {
    let timeline = secret.map(|secret| Timeline::new(secret, &[]));
    let references = inventory.references(key, timeline.as_ref());
    let mut row = Row {
        namespace: key.namespace.clone(),
        name: key.name.clone(),
        secret_type: secret.map(|secret| secret.secret_type.clone()).unwrap_or_default(),
        exists: secret.is_some(),
        verdict: Verdict::Current,
        certain: true,
        references: references.len(),
        ..Row::default()
    };
    let sync = row.check_sync(inventory, key, secret);
    row.sync = sync.map_or("", SyncState::name);
    let evaluator = Evaluator::new(inventory, options, key, timeline.as_ref());
    let vacancies = health::vacancies(inventory, &references, &evaluator.uses);
    let mut missing: BTreeSet<_> =
        references.into_iter().filter_map(|it| Some((it.object, it.missing?))).collect();
    missing.extend(evaluator.uses.iter().filter(|(pod, _)| !pod.finished).filter_map(|(pod, usage)| {
        Some((&pod.workload, secret::missing(timeline.as_ref(), &usage.required()?)?))
    }));
    if let Some((object, what)) = missing.pop_first() {
        let more = if missing.is_empty() { String::new() } else { format!(" (and {} more)", missing.len()) };
        row.note(Verdict::Stale, format!("{object} is missing {what}{more}"));
    } else if secret.is_none() {
        row.note(if sync.is_none() { Verdict::Current } else { Verdict::Stale }, "does not exist");
    }
    row.check_pods(&evaluator, inventory, options);
    vacancies.iter().for_each(|vacancy| row.note(Verdict::Unknown, vacancy.to_string()));
    if let Some(expiry) = secret.and_then(Secret::certificate_expiry) {
        row.certificate_expires = text::time(expiry);
        if let Some((verdict, finding)) = judge::certificate(expiry, inventory, options) {
            row.note(verdict, finding);
        }
    }
    if secret.is_some_and(|secret| secret.metadata.deletion_timestamp.is_some()) {
        row.note(Verdict::Stale, "being deleted");
    }
    if inventory.failure(&kinds::PODS).is_some() {
        row.note(Verdict::Unknown, "pods cannot be listed");
    } else if row.exists
        && row.pods + row.references == 0
        && !SELF_CONTAINED.contains(&row.secret_type.as_str())
    {
        row.note(Verdict::Current, "no reference found");
    }
    row
}

/// The state of the ExternalSecrets that write a Secret.
#[derive(Clone, Copy)]
enum SyncState {
    Synced,
    Failed,
    Overdue,
    Outdated,
    Edited,
}

impl SyncState {
    fn name(self) -> &'static str {
        match self {
            Self::Synced => "synced",
            Self::Failed => "failed",
            Self::Overdue => "overdue",
            Self::Outdated => "outdated",
            Self::Edited => "edited",
        }
    }
}

impl Row {
    fn note(&mut self, verdict: Verdict, finding: impl Into<String>) {
        self.note_as(verdict, verdict != Verdict::Unknown, finding);
    }

    fn note_as(&mut self, verdict: Verdict, certain: bool, finding: impl Into<String>) {
        (self.verdict, self.certain) = (self.verdict, self.certain).max((verdict, certain));
        self.findings.push(finding.into());
    }

    /// Returns `None` without an ExternalSecret.
    fn check_sync(
        &mut self,
        inventory: &Inventory,
        key: &ObjectKey,
        secret: Option<&Secret>,
    ) -> Option<SyncState> {
        let mut sync = None;
        for external in inventory.writers(key) {
            let source = &external.source;
            let problems = [
                (!source.ready, SyncState::Failed, "failed to sync"),
                (source.overdue, SyncState::Overdue, "is overdue"),
                (source.outdated, SyncState::Outdated, "was changed after its last sync"),
                (external.was_edited(secret), SyncState::Edited, "wrote other data"),
            ];
            match problems.into_iter().find(|(applies, ..)| *applies) {
                Some((_, state, problem)) => {
                    sync = Some(state);
                    self.note(Verdict::Stale, format!("{} {problem}", external.object));
                }
                None => {
                    sync = sync.or(Some(SyncState::Synced));
                    if external.may_hide_edit(secret) {
                        let finding = format!(
                            "changed since {} merged into it; its values were not checked",
                            external.object
                        );
                        self.note(Verdict::Current, finding);
                    }
                }
            }
        }
        if sync.is_none() && secret.and_then(Secret::is_edited).is_some() {
            self.note(Verdict::Unknown, "its ExternalSecret is gone or cannot be listed");
        }
        sync
    }

    fn check_pods(&mut self, evaluator: &Evaluator<'_, '_>, inventory: &Inventory, options: &Options) {
        // The number of pods and whether all are certain, by verdict and the label of their health.
        let mut groups = BTreeMap::new();
        for uses in evaluator.uses.chunk_by(|one, other| one.0.name == other.0.name) {
            let consumers = uses
                .iter()
                .map(|(pod, usage)| evaluator.infer(pod, usage).with_health(inventory, options).consumer);
            let Some(worst) = consumers.max_by_key(|it| (it.verdict, it.certain)) else { continue };
            self.pods += 1;
            self.stale_pods += usize::from(worst.verdict == Verdict::Stale);
            self.unknown_pods += usize::from(worst.verdict == Verdict::Unknown);
            let is_noted = worst.state == State::Missing && self.verdict == Verdict::Stale;
            if worst.verdict != Verdict::Current && !is_noted {
                let health = worst.is_unhealthy().then(|| worst.label());
                let group = groups.entry((Reverse(worst.verdict), health)).or_insert((0, true));
                *group = (group.0 + 1, group.1 && worst.certain);
            }
        }
        for ((Reverse(verdict), health), (number, certain)) in groups {
            let certain = certain && verdict == Verdict::Stale;
            let label = health.unwrap_or(verdict.label(certain));
            self.note_as(verdict, certain, format!("{} {label}", count(number, "pod")));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use coffer_runtime::clock::SystemClock;

    use super::*;
    use crate::SearchResult;
    use crate::facts::Facts;
    use crate::gather::Subject;

    #[test]
    fn a_failed_list_is_undetermined_and_a_forbidden_one_is_not_checked() {
        let options = Options::new(Arc::new(SystemClock::new()));
        for (result, expected) in
            [(SearchResult::Failed, Verdict::Unknown), (SearchResult::Forbidden, Verdict::Current)]
        {
            let searched = vec![Search { resource: "externalsecrets", result, ..Search::default() }];
            let mut inventory = Inventory::default();
            inventory.searched.clone_from(&searched);
            let subject =
                Subject { key: ObjectKey::new("ns", "db"), secret: None, timeline: None, unreadable: false };
            let facts = Facts { secret: Some(Default::default()), searched, ..Facts::default() };
            let life =
                judge::Judge { subject: &subject, inventory: &inventory, options: &options }.conclude(&facts);
            let overview = conclude(Vec::new(), inventory, "");
            assert_eq!((life.verdict, overview.verdict), (expected, expected));
            assert!([life.summary, overview.summary].iter().all(|line| line.ends_with("externalsecrets.")));
        }
    }
}

//! Restarts the stale consumers of one Secret, and then those of its copies.

use std::collections::HashMap;

use coffer_inventory::input::{Input, InputKind};
use coffer_inventory::workload::service;
use coffer_restart::{Action, Reports, Request, Step};
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_types::terminal::printable;
use futures::future::join_all;
use kube::Client;

use super::HolderSearch;
use super::trouble::Trouble;
use super::{Inquiry, Rollout};
use crate::output::standing::Outlook;
use crate::search::options::Options;

/// The number of failed workloads that the rollout of an urgent rotation skips. If more fail, the cause is taken to be
/// the new value.
const URGENT_TOLERANCE: usize = 2;

/// Restarts the consumers of one rotation's Secret and of its copies.
pub(super) struct Restarts {
    client: Client,
    secret: ObjectKey,
    pub(super) options: Options,
    /// The settings of each rollout. The namespace and the Secret are filled in for each one.
    request: Request,
    /// The number of failed workloads that a rollout skips.
    tolerance: usize,
    /// The result of each Secret whose urgent rollout has failed. Such a rollout is not repeated.
    urgent_failures: HashMap<ObjectKey, Attempt>,
    is_paced: bool,
    /// The host of a server that has yet to accept the value. Only the workloads behind it are restarted.
    awaited_server: Option<String>,
    trouble: Trouble,
}

/// The result of restarting the consumers of one Secret.
#[derive(Clone)]
struct Attempt {
    rollout: Rollout,
    outlook: Outlook,
}

impl Attempt {
    fn new(rollout: Rollout, outlook: Outlook) -> Self {
        Self { rollout, outlook }
    }

    fn has_failed(&self) -> bool {
        matches!(self.rollout, Rollout::Failed { .. })
    }
}

impl Restarts {
    pub(super) fn new(
        HolderSearch { client, clock, kubelet_sync_period, readings, mut request, .. }: HolderSearch,
        inquiry: &Inquiry,
    ) -> Self {
        let mut options = Options::new(clock);
        options.file_reads = super::file_reads(inquiry.rereads_files);
        options.kubelet_sync_period = kubelet_sync_period;
        options.restart_readings = readings;
        options.rotation_start = Some(inquiry.since);

        request.wait = true;
        request.asked_at = Some(inquiry.since);
        request.keeps_windows = inquiry.is_paced();
        if inquiry.is_cut_over {
            request.max_parallel = 0;
        }
        Self {
            client,
            secret: inquiry.secret.clone(),
            options,
            request,
            tolerance: if inquiry.is_urgent { URGENT_TOLERANCE } else { 0 },
            urgent_failures: HashMap::new(),
            is_paced: inquiry.is_paced(),
            awaited_server: inquiry.awaited_server.clone(),
            trouble: Trouble::default(),
        }
    }

    /// Restarts the consumers of the Secret and then those of its `copies`, and returns the worst result.
    pub(super) async fn run(
        &mut self,
        copies: &[ObjectKey],
        progress: &mut (dyn FnMut(&str) + Send),
    ) -> Rollout {
        let mut worst = self.attempt(self.secret.clone(), progress).await;
        // The Secret's own workloads try the value first. One that needs a person would keep the copies waiting.
        let has_rolled = matches!(
            (&worst.rollout, worst.outlook),
            (Rollout::Complete, _) | (Rollout::Incomplete(_), Outlook::NeedsPerson)
        );

        for copy in copies {
            let has_failed = worst.has_failed();
            if self.is_paced && (has_failed || !has_rolled) {
                break;
            }
            let locate = |text: &str| format!("{text} (for the copy {copy})");
            let attempt = self.attempt(copy.clone(), &mut |line: &str| progress(&locate(line))).await;
            match &attempt.rollout {
                _ if has_failed => {}
                Rollout::Failed { why, workload } => {
                    let rollout = Rollout::Failed { why: locate(why), workload: workload.clone() };
                    worst = Attempt { rollout, ..attempt };
                }
                Rollout::Incomplete(why) if worst.outlook <= attempt.outlook => {
                    worst = Attempt { rollout: Rollout::Incomplete(locate(why)), ..attempt };
                }
                _ => {}
            }
        }

        let Attempt { rollout, outlook } = worst;
        match (rollout, self.trouble.is_stuck(outlook, self.options.clock.monotonic())) {
            (Rollout::Incomplete(why), true) => Rollout::Stuck(why),
            (rollout, _) => rollout,
        }
    }

    /// Restarts the consumers of all `secrets` concurrently. It reports no progress, and records only urgent failures.
    pub(super) async fn run_side_by_side(&mut self, mut secrets: Vec<ObjectKey>) {
        secrets.retain(|it| !self.urgent_failures.contains_key(it));
        let results = join_all(secrets.iter().map(|it| self.roll_silently(it))).await;
        for (secret, result) in secrets.into_iter().zip(results) {
            self.note(secret, &result);
        }
    }

    /// Restarts the consumers of `secret`, unless its urgent rollout has failed before. Each urgent rollout skips
    /// some failed workloads, so repeating it would give a bad value to all.
    async fn attempt(&mut self, secret: ObjectKey, progress: &mut (dyn FnMut(&str) + Send)) -> Attempt {
        if let Some(failure) = self.urgent_failures.get(&secret) {
            return failure.clone();
        }
        let result = self.roll(&secret, progress).await;
        self.note(secret, &result);
        result
    }

    fn note(&mut self, secret: ObjectKey, result: &Attempt) {
        if 0 < self.tolerance && result.has_failed() {
            self.urgent_failures.insert(secret, result.clone());
        }
    }

    async fn roll_silently(&self, secret: &ObjectKey) -> Attempt {
        self.roll(secret, &mut |_| {}).await
    }

    /// Restarts the stale consumers of `secret`. In an urgent rotation, it excludes up to [`URGENT_TOLERANCE`]
    /// workloads that have failed, and continues with the others.
    async fn roll(&self, secret: &ObjectKey, progress: &mut (dyn FnMut(&str) + Send)) -> Attempt {
        let mut request = self.request.clone();
        request.namespace.clone_from(&secret.namespace);
        request.inputs = Some(vec![Input::new(InputKind::Secret, &secret.name)]);
        if let Some(host) = &self.awaited_server {
            match service::server_workloads(&self.client, &secret.namespace, host).await {
                Ok(found) => {
                    request.only =
                        Some(found.iter().map(|it| service::reference(it, &secret.namespace)).collect())
                }
                Err(error) => return Attempt::new(Rollout::Incomplete(error.message), Outlook::Open),
            }
        }

        let mut failure: Option<Attempt> = None;
        loop {
            let mut reports =
                match coffer_restart::roll(&self.client, &request, &self.options.for_restarts(), progress)
                    .await
                {
                    Ok(reports) => reports,
                    Err(error) => {
                        return Attempt::new(
                            Rollout::Incomplete(ApiError::from(error).message),
                            Outlook::Open,
                        );
                    }
                };

            reports.culprits.retain(|it| !request.excluded.contains(it));
            let is_tolerated =
                0 < self.tolerance && request.excluded.len() + reports.culprits.len() <= self.tolerance;
            let attempt = evaluate(&reports);
            match &attempt.rollout {
                Rollout::Complete => {
                    let outlook = attempt.outlook;
                    return Attempt { outlook, ..failure.unwrap_or(attempt) };
                }
                // No further workload can be excluded. Reporting a failure would end the restarts for good.
                Rollout::Failed { why, .. } if is_tolerated && reports.culprits.is_empty() => {
                    return Attempt::new(Rollout::Incomplete(why.clone()), attempt.outlook);
                }
                _ if !is_tolerated || reports.culprits.is_empty() => return attempt,
                Rollout::Failed { .. } => failure = failure.or(Some(attempt)),
                _ => {}
            }
            request.excluded.append(&mut reports.culprits);
        }
    }
}

/// Reduces `reports` to the first of their worst obstacles, or to a complete rollout if there is none.
fn evaluate(reports: &Reports) -> Attempt {
    let about = |workload: Option<&str>, why: &str, outlook| {
        let why = printable(why);
        let rollout = match reports.has_failed {
            true => Rollout::Failed { why, workload: workload.map(printable) },
            false => Rollout::Incomplete(why),
        };
        Attempt::new(rollout, outlook)
    };
    let step = |action, outlook| {
        let mut steps = reports.items.iter().flat_map(|report| &report.workloads);
        let Step { name, message, .. } = steps.find(|step| step.action == action)?;
        Some(about(Some(name), &format!("{name}: {message}"), outlook))
    };
    let problem = reports.items.iter().flat_map(|report| &report.problems).next();

    step(Action::Failed, Outlook::Open)
        .or_else(|| Some(about(None, problem?, Outlook::Open)))
        .or_else(|| step(Action::Manual, Outlook::NeedsPerson))
        .or_else(|| Some(about(None, reports.hindrance.as_ref()?, Outlook::Open)))
        .or_else(|| step(Action::Blocked, Outlook::Passing))
        .unwrap_or_else(|| Attempt::new(Rollout::Complete, Outlook::Passing))
}

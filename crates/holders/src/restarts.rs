//! Restarts the stale consumers of one Secret, and then those of its copies.

use std::collections::HashMap;

use coffer_model::annotations::rotation;
use coffer_operator::holders::{Inquiry, Rollout};
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_trace::restart::{self, Action, Reports, Request};
use coffer_trace::text::printable;
use coffer_trace::{Input, InputKind, Options, Outlook};
use futures::future::join_all;
use kube::Client;

use crate::Tracer;
use crate::trouble::Trouble;

/// If more workloads fail, the cause is the new value.
const URGENT_TOLERANCE: usize = 2;

pub(crate) struct Restarts {
    client: Client,
    secret: ObjectKey,
    pub(crate) copies: Vec<ObjectKey>,
    pub(crate) options: Options,
    /// Without a namespace and inputs.
    request: Request,
    /// The failed workloads that the restarts go past.
    tolerance: usize,
    urgent_failures: HashMap<ObjectKey, (Rollout, Outlook)>,
    is_paced: bool,
    trouble: Trouble,
}

impl Restarts {
    pub(crate) fn new(Tracer { client, clock, mut request, .. }: Tracer, inquiry: &Inquiry) -> Self {
        let mut options = Options::new(clock);
        options.files_read_once = !inquiry.rereads_files;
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
            copies: Vec::new(),
            options,
            request,
            tolerance: if inquiry.is_urgent { URGENT_TOLERANCE } else { 0 },
            urgent_failures: HashMap::new(),
            is_paced: inquiry.is_paced(),
            trouble: Trouble::default(),
        }
    }

    pub(crate) async fn run(&mut self, progress: &mut (dyn FnMut(&str) + Send)) -> Rollout {
        let mut worst = self.attempt(self.secret.clone(), progress).await;
        // The Secret's own workloads try the value first. One that needs a person would keep the copies waiting.
        let has_rolled =
            matches!(worst, (Rollout::Complete, _) | (Rollout::Incomplete(_), Outlook::NeedsPerson));
        for copy in self.copies.clone() {
            let has_failed = matches!(worst.0, Rollout::Failed(_));
            if self.is_paced && (has_failed || !has_rolled) {
                break;
            }
            let locate = |text: &str| format!("{text} (for the copy {copy})");
            match self.attempt(copy.clone(), &mut |line: &str| progress(&locate(line))).await {
                _ if has_failed => {}
                (Rollout::Failed(why), outlook) => worst = (Rollout::Failed(locate(&why)), outlook),
                (Rollout::Incomplete(why), outlook) if worst.1 <= outlook => {
                    worst = (Rollout::Incomplete(locate(&why)), outlook);
                }
                _ => {}
            }
        }

        let (rollout, outlook) = worst;
        match (rollout, self.trouble.is_stuck(outlook, self.options.clock.monotonic())) {
            (Rollout::Incomplete(why), true) => Rollout::Stuck(why),
            (rollout, _) => rollout,
        }
    }

    pub(crate) async fn run_side_by_side(&mut self, mut secrets: Vec<ObjectKey>) {
        secrets.retain(|it| !self.urgent_failures.contains_key(it));
        let results = join_all(secrets.iter().map(|it| self.roll_silently(it))).await;
        for (secret, result) in secrets.into_iter().zip(results) {
            self.note(secret, &result);
        }
    }

    /// An urgent rollout goes past some failed workloads, so repeating it would give a bad value to all.
    async fn attempt(
        &mut self,
        secret: ObjectKey,
        progress: &mut (dyn FnMut(&str) + Send),
    ) -> (Rollout, Outlook) {
        if let Some(failure) = self.urgent_failures.get(&secret) {
            return failure.clone();
        }
        let result = self.roll(&secret, progress).await;
        self.note(secret, &result);
        result
    }

    fn note(&mut self, secret: ObjectKey, result: &(Rollout, Outlook)) {
        if 0 < self.tolerance && matches!(result.0, Rollout::Failed(_)) {
            self.urgent_failures.insert(secret, result.clone());
        }
    }

    async fn roll_silently(&self, secret: &ObjectKey) -> (Rollout, Outlook) {
        self.roll(secret, &mut |_| {}).await
    }

    async fn roll(&self, secret: &ObjectKey, progress: &mut (dyn FnMut(&str) + Send)) -> (Rollout, Outlook) {
        let mut request = self.request.clone();
        request.namespace.clone_from(&secret.namespace);
        request.inputs = Some(vec![Input::new(InputKind::Secret, &secret.name)]);

        let mut failure = None;
        loop {
            let mut reports = match restart::roll(&self.client, &request, &self.options, progress).await {
                Ok(reports) => reports,
                Err(error) => return (Rollout::Incomplete(ApiError::from(error).message), Outlook::Open),
            };
            reports.culprits.retain(|it| !request.excluded.contains(it));
            let is_tolerated =
                0 < self.tolerance && request.excluded.len() + reports.culprits.len() <= self.tolerance;
            let (rollout, outlook) = rollout(&reports);
            match rollout {
                Rollout::Complete => return (failure.map_or(Rollout::Complete, Rollout::Failed), outlook),
                // A halt would end the restarts for good.
                Rollout::Failed(why) if is_tolerated && reports.culprits.is_empty() => {
                    return (Rollout::Incomplete(why), outlook);
                }
                rollout if !is_tolerated || reports.culprits.is_empty() => return (rollout, outlook),
                Rollout::Failed(why) => failure = failure.or(Some(why)),
                _ => {}
            }
            request.excluded.append(&mut reports.culprits);
        }
    }
}

fn rollout(reports: &Reports) -> (Rollout, Outlook) {
    let step = |actions: &[Action]| {
        let step =
            reports.items.iter().flat_map(|it| &it.workloads).find(|it| actions.contains(&it.action))?;
        Some(printable(&rotation::about_workload(&step.name, &step.message)))
    };
    let problem = reports.items.iter().flat_map(|it| &it.problems).next().map(|it| printable(it));
    let obstacles = [
        (step(&[Action::Failed]).or(problem), Outlook::Open),
        (step(&[Action::Manual]), Outlook::NeedsPerson),
        (reports.hindrance.as_deref().map(printable), Outlook::Open),
        (step(&[Action::Blocked]), Outlook::Passing),
    ];
    match obstacles.into_iter().find_map(|(why, outlook)| Some((why?, outlook))) {
        Some((why, outlook)) if reports.has_failed => (Rollout::Failed(why), outlook),
        Some((why, outlook)) => (Rollout::Incomplete(why), outlook),
        None => (Rollout::Complete, Outlook::Passing),
    }
}

//! Gives the operator's rotations the restart engine and trace.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coffer_operator::holders::{Holders, Inquiry, Inspection, Rollout, Rotations, Sighting};
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_trace::restart::{self, Action, Reports, Request};
use coffer_trace::text::printable;
use coffer_trace::{
    Finding, Input, InputKind, Options, Part, Severity, Trace, ValueSearch, Verdict, gather, target, wait,
};
use coffer_types::time::Clock;
use kube::Client;

use crate::cli::RestartFlags;
use crate::cli::rotate::RetireFlags;

/// If more workloads fail, the cause is the new value.
const URGENT_TOLERANCE: usize = 2;

/// Traces and restarts with one client.
struct Tracer {
    client: Client,
    clock: Arc<dyn Clock>,
    kubelet_sync_period: Duration,
    /// Without a namespace and inputs.
    request: Request,
}

/// `None` unless the flags name a namespace.
pub(super) fn rotations(
    client: &Client,
    clock: &Arc<dyn Clock>,
    flags: &RetireFlags,
    restarts: &RestartFlags,
) -> Option<Rotations> {
    let mut request = Request::default();
    (request.evict, request.max_parallel) = (restarts.restart_evict, restarts.restart_max_parallel);
    request.probation = restarts.restart_probation;
    let kubelet_sync_period = flags.rotation_kubelet_sync_period;
    let mut rotations = Rotations::new(Arc::new(Tracer {
        client: client.clone(),
        clock: clock.clone(),
        kubelet_sync_period,
        request,
    }));
    rotations.namespaces.clone_from(&flags.rotation_namespaces);
    rotations.settling_time = flags.rotation_settling_time;
    Some(rotations).filter(|it| !it.namespaces.is_empty())
}

/// For the demo, whose node reports what it has delivered, so that a short settling time is enough.
pub(crate) fn of_demo(client: Client, clock: Arc<dyn Clock>) -> Rotations {
    let kubelet_sync_period = Options::new(clock.clone()).kubelet_sync_period;
    let mut rotations =
        Rotations::new(Arc::new(Tracer { client, clock, kubelet_sync_period, request: Request::default() }));
    rotations.settling_time = Duration::from_secs(1);
    rotations
}

/// The options under which a current trace allows a revocation.
pub(crate) fn searching(mut options: Options, secret: &str, rereads_files: bool) -> Options {
    (options.follow_copies, options.probation) = (true, wait::PROBATION);
    options.value_search = Some(Arc::new(ValueSearch::new(Vec::new())));
    options.awaited = vec![secret.to_owned()];
    options.files_read_once = !rereads_files;
    options.annotation_passes_old_values = true;
    options
}

#[async_trait]
impl Holders for Tracer {
    async fn has_consumers(&self, secret: &ObjectKey) -> bool {
        gather::has_users(&self.client, secret, &*self.clock).await
    }

    async fn has_copies(&self, secret: &ObjectKey) -> bool {
        let options = searching(Options::new(self.clock.clone()), &secret.name, false);
        let traces =
            gather::report(&self.client, &secret.namespace, std::slice::from_ref(&secret.name), &options)
                .await;
        let is_doubt = |it: &Finding| {
            it.severity != Severity::Warning && matches!(it.part, Part::Secret | Part::Elsewhere)
        };
        let doubt = |trace: &Trace| {
            let finding = trace
                .life
                .findings
                .iter()
                .find(|it| is_doubt(it))
                .map(|it| printable(&it.message).to_string());
            finding.or_else(|| (!trace.life.copies.is_empty()).then(|| "it has copies".to_owned()))
        };
        let why = match traces {
            Ok(traces) => traces.items.first().map_or_else(|| Some("it was not traced".to_owned()), doubt),
            Err(error) => Some(ApiError::from(error).message),
        };
        why.inspect(
            |why| tracing::warn!(%secret, why, "a credential stays valid, because it may have a copy"),
        )
        .is_some()
    }

    fn inspect(&self, inquiry: Inquiry) -> Box<dyn Inspection> {
        let mut options = Options::new(self.clock.clone());
        options.kubelet_sync_period = self.kubelet_sync_period;
        let options = searching(options, &inquiry.secret.name, inquiry.rereads_files);
        let mut request = self.request.clone();
        request.inputs = Some(vec![Input::new(InputKind::Secret, &inquiry.secret.name)]);
        (request.namespace, request.wait) = (inquiry.secret.namespace, true);
        (request.asked_at, request.keeps_windows) = (Some(inquiry.since), !inquiry.is_urgent);
        if inquiry.is_cut_over {
            (request.max_parallel, request.keeps_windows) = (0, false);
        }
        Box::new(Case {
            client: self.client.clone(),
            name: inquiry.secret.name,
            options,
            request,
            known: inquiry.known,
            tolerance: if inquiry.is_urgent { URGENT_TOLERANCE } else { 0 },
        })
    }
}

struct Case {
    client: Client,
    name: String,
    /// They remember the copies that earlier searches have found.
    options: Options,
    request: Request,
    /// The holders that an earlier process has found, and that these options therefore do not remember.
    known: Vec<String>,
    /// The failed workloads that the restarts go past.
    tolerance: usize,
}

impl Case {
    /// The first of those that is a copy with a pod that may still have its earlier values. The others are forgotten.
    async fn former_copy(&mut self) -> Option<String> {
        let mut options = Options::new(self.options.clock.clone());
        (options.files_read_once, options.kubelet_sync_period) =
            (self.options.files_read_once, self.options.kubelet_sync_period);
        while let Some(name) = self.known.last() {
            let Some((namespace, input)) = as_copy(name) else {
                self.known.pop();
                continue;
            };
            (options.follow_copies, options.awaited) = (true, vec![input.name.clone()]);
            let namespace = namespace.unwrap_or(&self.request.namespace);
            let obstacle = match gather::report_on(&self.client, namespace, &[input], &options).await {
                Ok(traces) => {
                    let mut findings = traces.items.iter().flat_map(|it| &it.life.findings);
                    let of_pods = |it: &&Finding| {
                        it.severity != Severity::Warning && matches!(it.part, Part::Workload | Part::Pod)
                    };
                    findings.find(of_pods).map(|it| it.message.clone())
                }
                Err(error) => Some(ApiError::from(error).message),
            };
            if let Some(obstacle) = obstacle {
                return Some(printable(&format!("{name} had an earlier value: {obstacle}")));
            }
            self.known.pop();
        }
        None
    }
}

#[async_trait]
impl Inspection for Case {
    async fn search(&mut self) -> Sighting {
        let names = std::slice::from_ref(&self.name);
        let failed = |obstacle: String| Sighting::Holders { obstacle, names: Vec::new() };
        let found = match gather::report(&self.client, &self.request.namespace, names, &self.options).await {
            Ok(traces) => {
                // The trace judges the copies that it lists, and knows their acknowledgements.
                let listed = Vec::from_iter(traces.items.iter().flat_map(|it| holders(it, |_| true)));
                self.known.retain(|name| !listed.contains(name));
                traces.items.first().map_or_else(|| failed("no report".to_owned()), sighting)
            }
            Err(error) => failed(format!("the holders are unknown: {}", ApiError::from(error).message)),
        };
        let (obstacle, mut names) = match found {
            Sighting::Holders { obstacle, names } => (obstacle, names),
            found => match self.former_copy().await {
                Some(obstacle) => (obstacle, Vec::new()),
                None => return found,
            },
        };
        let is_copy = |name: &&String| as_copy(name).is_some();
        names.extend(Vec::from_iter(
            self.known.iter().filter(is_copy).filter(|it| !names.contains(it)).cloned(),
        ));
        Sighting::Holders { obstacle, names }
    }

    async fn restart(&mut self, progress: &mut (dyn for<'a> FnMut(&'a str) + Send)) -> Rollout {
        let mut options = Options::new(self.options.clock.clone());
        options.files_read_once = self.options.files_read_once;
        let (mut request, mut failure) = (self.request.clone(), None);
        loop {
            let mut reports = match restart::roll(&self.client, &request, &options, progress).await {
                Ok(reports) => reports,
                Err(error) => return Rollout::Incomplete(ApiError::from(error).message),
            };
            reports.culprits.retain(|it| !request.excluded.contains(it));
            let is_tolerated =
                0 < self.tolerance && request.excluded.len() + reports.culprits.len() <= self.tolerance;
            match rollout(&reports) {
                Rollout::Complete => return failure.map_or(Rollout::Complete, Rollout::Failed),
                // A halt would end the restarts for good.
                Rollout::Failed(why) if is_tolerated && reports.culprits.is_empty() => {
                    return Rollout::Incomplete(why);
                }
                rollout if !is_tolerated || reports.culprits.is_empty() => return rollout,
                Rollout::Failed(why) => failure = failure.or(Some(why)),
                _ => {}
            }
            request.excluded.append(&mut reports.culprits);
        }
    }
}

fn rollout(reports: &Reports) -> Rollout {
    let step = |actions: &[Action]| {
        let step =
            reports.items.iter().flat_map(|it| &it.workloads).find(|it| actions.contains(&it.action))?;
        Some(printable(&format!("{}: {}", step.name, step.message)))
    };
    let problem = reports.items.iter().flat_map(|it| &it.problems).next().map(|it| printable(it));
    match step(&[Action::Failed]).or(problem).or_else(|| step(&[Action::Manual, Action::Blocked])) {
        Some(why) if reports.has_failed => Rollout::Failed(why),
        why => why.map_or(Rollout::Complete, Rollout::Incomplete),
    }
}

fn sighting(trace: &Trace) -> Sighting {
    // The operator knows the state of the sync itself, and encryption at rest keeps no credential in use.
    let counts = |it: &&Finding| !matches!(it.part, Part::Store | Part::Sync | Part::AtRest);
    let life = &trace.life;
    let first =
        life.findings_of(Severity::Problem).chain(life.findings_of(Severity::Undetermined)).find(counts);
    let Some(finding) = first else {
        return if trace.is_untried {
            Sighting::Untried
        } else {
            Sighting::Nobody { is_in_use: trace.is_in_use }
        };
    };
    let obstacle = match finding.fix.strip_prefix("--acknowledge ") {
        Some(name) => format!(
            "{}; to go on without it, add {name} to the annotation coffer.dev/acknowledged-holders of Secret {}",
            finding.message, life.name
        ),
        None => finding.message.clone(),
    };
    Sighting::Holders {
        obstacle: printable(&obstacle),
        names: holders(trace, |verdict| verdict != Verdict::Current),
    }
}

/// The workloads and copies whose verdict `counts`, and the holders that cannot be checked.
pub(crate) fn holders(trace: &Trace, counts: fn(Verdict) -> bool) -> Vec<String> {
    let life = &trace.life;
    let name = |object: &str, namespace: &str| match namespace.is_empty() || namespace == life.namespace {
        true => printable(object),
        false => printable(&format!("{namespace}:{object}")),
    };
    let workloads = life.workloads.iter().filter(|it| counts(it.verdict)).map(|it| name(&it.name, ""));
    let copies = life.copies.iter().filter(|it| counts(it.verdict)).map(|it| name(&it.object, &it.namespace));
    let unchecked = trace.unchecked_holders.iter().filter(|it| !it.acknowledged);
    let all = workloads.chain(copies).chain(unchecked.map(|it| name(&it.object, &it.namespace)));
    Vec::from_iter(BTreeSet::from_iter(all))
}

/// The Secret or ConfigMap that a name from [`holders`] stands for, with its namespace if that is another.
fn as_copy(name: &str) -> Option<(Option<&str>, Input)> {
    let (namespace, object) = name.split_once(':').map_or((None, name), |(it, object)| (Some(it), object));
    Some((namespace, target::parse(&[object.to_owned()]).ok()?.first()?.input()?))
}

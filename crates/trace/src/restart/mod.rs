//! Rolls the workloads that hold a stale key, as `kubectl rollout restart` does. No pod is ever deleted.

pub mod automatic;
mod plan;
mod reloader;

use std::time::Duration;

use coffer_runtime::api::{Api, ApiError, ObjectKey, Resource};
use coffer_types::time::Clock;
use futures::future::BoxFuture;
use kube::{Client, Error};
use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::json;

pub(crate) use self::plan::{Decision, Planner};
use crate::cluster::object::{Object, second};
use crate::cluster::{Inventory, kinds};
use crate::consumers::Evaluator;
use crate::gather::Subject;
use crate::{Options, Verdict, text};

/// The pod template annotation that `kubectl rollout restart` sets.
pub(crate) const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";
/// Times have whole seconds. After this wait, a new pod is provably younger than the change.
const SETTLE: Duration = Duration::from_secs(1);

/// The result of [`run`].
#[derive(Debug, Clone, Serialize)]
pub struct Report {
    /// The namespace of the Secrets and workloads.
    pub namespace: String,
    /// Stale if a stale workload was not restarted or there are `problems`; otherwise unknown if one is undetermined.
    pub verdict: Verdict,
    /// Every consuming workload, by name.
    pub workloads: Vec<Step>,
    /// Secrets and lists that could not be read.
    pub problems: Vec<String>,
}

/// The decision on one workload.
#[derive(Debug, Clone, Serialize)]
pub struct Step {
    /// `KIND/NAME`.
    pub name: String,
    /// What was done.
    pub action: Action,
    /// The reason.
    pub message: String,
    /// The command that replaces its stale pods, or "".
    pub fix: String,
}

/// What was done with a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Action {
    /// Its pod template was annotated.
    Restarted,
    /// It would have been, but this is a dry run.
    WouldRestart,
    /// Its stale pods are being replaced already.
    InProgress,
    /// It holds no stale key that a restart would replace.
    NotNeeded,
    /// It may or may not hold a stale key.
    Unknown,
    /// It is stale, but cannot be rolled.
    Manual,
    /// New pods would not start, because a Secret or key is missing.
    Blocked,
    /// The API server rejected the restart.
    Failed,
}

/// A Deployment, StatefulSet or DaemonSet.
pub(crate) struct Controller {
    resource: Resource,
    key: ObjectKey,
    uid: String,
    restarted_at: Option<i64>,
    /// Why a change of the template would not replace all pods.
    obstacle: Option<&'static str>,
    policy: reloader::Policy,
}

impl Controller {
    pub(crate) fn new(resource: Resource, object: &Object) -> Self {
        let (strategy, template) =
            (&object.spec["updateStrategy"], &object.template()["metadata"]["annotations"]);
        let obstacles = [
            (object.spec["paused"] == true, "it is paused"),
            (strategy["type"] == "OnDelete", "its update strategy is OnDelete"),
            (Some(0) < strategy["rollingUpdate"]["partition"].as_i64(), "its rolling update is partitioned"),
        ];
        Self {
            resource,
            key: ObjectKey::new(&object.metadata.namespace, &object.metadata.name),
            uid: object.metadata.uid.clone(),
            restarted_at: second(&template[RESTARTED_AT]),
            obstacle: obstacles.into_iter().find_map(|(applies, why)| applies.then_some(why)),
            policy: reloader::Policy::new(&object.metadata.annotations, template),
        }
    }

    async fn roll(&self, client: &Client, clock: &dyn Clock) -> Result<(), ApiError> {
        // The value has to change, even within one second.
        let now = clock.now().as_second();
        let time = text::time(now + i64::from(self.restarted_at == Some(now)));
        let patch = json!({"metadata": {"uid": self.uid},
            "spec": {"template": {"metadata": {"annotations": {RESTARTED_AT: time}}}}});
        let api = Api::new(client.clone());
        api.merge_patch::<IgnoredAny>(&self.resource, &self.key, "", &patch, "coffer-restart")
            .await
            .map(|_| ())
    }
}

/// Restarts, once each, the workloads that hold a stale key of the named Secrets.
///
/// # Errors
/// If the request for a Secret fails. Nothing has been restarted then.
pub fn run<'a>(
    client: &'a Client,
    namespace: &'a str,
    names: &'a [String],
    options: &'a Options,
    dry_run: bool,
) -> BoxFuture<'a, Result<Report, Error>> {
    Box::pin(async move {
        let inventory = Inventory::read(client, &*options.clock, namespace, kinds::WORKLOADS).await;
        let mut problems = Vec::from_iter(inventory.failure(&kinds::PODS).map(str::to_owned));
        let (mut holders, mut referrers) = (Vec::new(), Vec::new());
        for name in names {
            let Subject { key, secret, timeline, unreadable, .. } =
                Subject::read(client, ObjectKey::new(namespace, name)).await?;
            let mut evaluator = Evaluator::new(&inventory, options, &key, timeline.as_ref());
            evaluator.unreadable = unreadable;
            let references = inventory.references(&key, timeline.as_ref());
            if secret.is_none() && !evaluator.is_dispensable(&references) {
                problems.push(format!(
                    "secret {key} {}",
                    if unreadable { "cannot be read" } else { "does not exist" }
                ));
            }
            holders.extend(evaluator.all(client, secret.as_ref()).await);
            referrers.extend(references);
        }
        let mut decisions =
            Planner { inventory: &inventory, options, referrers: &referrers }.decide(&holders);
        if !dry_run && decisions.iter().any(|it| it.action == Action::WouldRestart) {
            options.clock.sleep(SETTLE).await;
            for it in &mut decisions {
                let controller = inventory.controllers.get(it.workload);
                let (Some(controller), Action::WouldRestart) = (controller, it.action) else { continue };
                match controller.roll(client, &*options.clock).await {
                    Ok(()) => it.action = Action::Restarted,
                    Err(error) => (it.action, it.message) = (Action::Failed, error.message),
                }
            }
        }
        let workloads: Vec<Step> = decisions.into_iter().map(Step::from).collect();
        let verdicts = workloads.iter().map(|step| match step.action {
            Action::Restarted | Action::WouldRestart | Action::InProgress | Action::NotNeeded => {
                Verdict::Current
            }
            Action::Unknown => Verdict::Unknown,
            Action::Manual | Action::Blocked | Action::Failed => Verdict::Stale,
        });
        let verdict =
            verdicts.chain(problems.first().map(|_| Verdict::Stale)).max().unwrap_or(Verdict::Current);
        Ok(Report { namespace: namespace.to_owned(), verdict, workloads, problems })
    })
}

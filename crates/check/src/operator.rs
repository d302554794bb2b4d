//! Whether an operator runs.
//!
//! A Lease is the direct evidence. ESO, and an operator that may not write Leases, are found by their Deployment.
//!
//! A Deployment counts if its container is named `external-secrets`, as in both charts, or its image `external-secrets`
//! or `coffer`. The commands that show what an operator last recorded use this to warn if none runs.

use coffer_operator::presence::{self, OperatorLease, Scope};
use coffer_runtime::api::{Api, ApiError, ObjectKey, Resource};
use coffer_types::time::Clock;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Container;
use kube::Client;

use crate::list::list;
use crate::report::{Commands, Finding, Part, Severity};

const DEPLOYMENTS: Resource = Resource::namespaced("apps", "v1", "deployments", "Deployment");
const OWN_VERSION: &str = env!("CARGO_PKG_VERSION");

/// The Leases and Deployments that show whether an operator runs in a cluster.
pub struct Operators {
    pub(super) leases: Result<Vec<OperatorLease>, ApiError>,
    pub(super) deployments: Result<Vec<OperatorDeployment>, ApiError>,
}

/// A Deployment that runs Coffer's operator or ESO's controller.
pub(super) struct OperatorDeployment {
    key: ObjectKey,
    image: String,
    /// Whether it runs Coffer, and not ESO.
    pub(super) is_coffer: bool,
    pub(super) account: ObjectKey,
    /// The only namespace that it serves, or "".
    pub(super) only_namespace: String,
    /// The Lease that its pods compete for, if its flags name one.
    election: Option<ObjectKey>,
    wanted_pods: i32,
    ready_pods: i32,
}

/// Whether an operator is running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// One renews its Lease, or its Deployment has a ready pod.
    Running,
    /// The Leases and Deployments show that none runs.
    Stopped,
    /// The Leases or the Deployments cannot be listed.
    Unknown,
}

/// An operator that runs, or may start at any moment.
#[derive(Debug, Clone)]
pub struct ActiveOperator {
    /// The object that shows it.
    pub evidence: Evidence,
    /// Whether it is Coffer, and not ESO.
    pub is_coffer: bool,
}

/// An object that shows that an operator is active.
#[derive(Debug, Clone)]
pub enum Evidence {
    /// Its Deployment wants a pod.
    Deployment(ObjectKey),
    /// It holds its Lease.
    Lease(ObjectKey),
}

impl Operators {
    /// Lists both kinds in all namespaces. A list that fails is an observation too.
    pub async fn read(client: &Client, clock: &dyn Clock) -> Self {
        let leases = presence::leases(&Api::new(client.clone()), clock).await;
        Self { leases, deployments: deployments(client).await }
    }

    /// Reads only what [`Self::presence`] needs. The held Lease of an operator for all namespaces saves listing the
    /// Deployments of a large cluster.
    pub async fn read_presence(client: &Client, clock: &dyn Clock) -> Self {
        let leases = presence::leases(&Api::new(client.clone()), clock).await;
        let is_enough = leases.iter().flatten().any(|it| it.is_held && only_namespace(it).is_empty());
        Self { leases, deployments: if is_enough { Ok(Vec::new()) } else { deployments(client).await } }
    }

    /// Whether an operator runs that serves `namespace`, or any operator if that is "".
    pub fn presence(&self, namespace: &str) -> Presence {
        let leases = self.leases.as_deref().unwrap_or_default();
        let deployed = Vec::from_iter(
            self.deployments.iter().flatten().filter(|it| serves(&it.only_namespace, namespace)),
        );
        let runs_without_lease = |deployment: &&OperatorDeployment| {
            0 < deployment.wanted_pods.min(deployment.ready_pods)
                && !leases.iter().any(|it| deployment.owns(it))
        };

        if leases.iter().any(|it| it.is_held && serves(only_namespace(it), namespace))
            || deployed.iter().any(runs_without_lease)
        {
            Presence::Running
        } else if deployed.is_empty() && (self.leases.is_err() || self.deployments.is_err()) {
            Presence::Unknown
        } else {
            Presence::Stopped
        }
    }

    /// The Deployments and Leases of the operators that serve `namespace`, or any if that is "", and that run or may
    /// start at any moment. Unlike [`Self::presence`], this includes a Deployment whose pod is not ready.
    pub fn active(&self, namespace: &str) -> Vec<ActiveOperator> {
        let deployments = self.running().filter(|it| serves(&it.only_namespace, namespace));
        let leases = self.leases.iter().flatten();
        let leases = leases.filter(|it| it.is_held && serves(only_namespace(it), namespace));

        let deployments = deployments.map(|it| ActiveOperator {
            evidence: Evidence::Deployment(it.key.clone()),
            is_coffer: it.is_coffer,
        });
        // ESO can hold a Lease that Coffer has held before, but announces nothing on it.
        let leases = leases.map(|it| ActiveOperator {
            evidence: Evidence::Lease(it.key.clone()),
            is_coffer: it.scope.is_some(),
        });
        deployments.chain(leases).collect()
    }

    /// Why the Leases or the Deployments could not be listed.
    pub fn failure(&self) -> Option<&ApiError> {
        self.leases.as_ref().err().or(self.deployments.as_ref().err())
    }

    /// Whether the Deployments show that no operator is installed outside `namespace`.
    pub fn are_only_in(&self, namespace: &str) -> bool {
        self.deployments.as_ref().is_ok_and(|all| all.iter().all(|it| it.key.namespace == namespace))
    }

    /// The Deployments that want a pod.
    pub(super) fn running(&self) -> impl Iterator<Item = &OperatorDeployment> {
        self.deployments.iter().flatten().filter(|it| 0 < it.wanted_pods)
    }

    /// The Lease that a pod of `deployment` holds.
    pub(super) fn lease_of(&self, deployment: &OperatorDeployment) -> Option<&OperatorLease> {
        self.leases.iter().flatten().find(|lease| lease.is_held && deployment.owns(lease))
    }

    /// Returns what each running operator has announced in its Lease, such as the namespaces in which it rotates.
    pub(super) fn scopes(&self) -> impl Iterator<Item = &Scope> {
        self.leases.iter().flatten().filter_map(|lease| lease.scope.as_ref())
    }
}

/// Whether an operator for the namespace `only` serves `namespace`. For both, "" stands for all.
fn serves(only: &str, namespace: &str) -> bool {
    namespace.is_empty() || only.is_empty() || only == namespace
}

/// The only namespace that the holder of `lease` serves, or "".
fn only_namespace(lease: &OperatorLease) -> &str {
    lease.scope.as_ref().and_then(|it| it.only_namespace.as_deref()).unwrap_or_default()
}

async fn deployments(client: &Client) -> Result<Vec<OperatorDeployment>, ApiError> {
    list(client, &DEPLOYMENTS, "", OperatorDeployment::of).await
}

impl OperatorDeployment {
    pub(super) fn of(deployment: Deployment) -> Option<Self> {
        let key = ObjectKey::new(deployment.metadata.namespace?, deployment.metadata.name?);
        let spec = deployment.spec;
        let pod = spec.template.spec?;
        let container = pod.containers.into_iter().find(is_operator)?;
        let flag =
            |prefix| container.args.iter().flatten().find_map(|argument| argument.strip_prefix(prefix));

        Some(Self {
            election: flag("--leader-election-id=").map(|name| ObjectKey::new(&key.namespace, name)),
            is_coffer: repository(&container) == Some("coffer")
                || words(&container).any(|word| word == "operator"),
            account: ObjectKey::new(&key.namespace, pod.service_account_name.as_deref().unwrap_or("default")),
            only_namespace: flag("--namespace=").unwrap_or_default().to_owned(),
            key,
            image: container.image.unwrap_or_default(),
            wanted_pods: spec.replicas.unwrap_or(1),
            ready_pods: deployment.status.and_then(|status| status.ready_replicas).unwrap_or(0),
        })
    }

    fn owns(&self, lease: &OperatorLease) -> bool {
        match &self.election {
            Some(election) => lease.key == *election,
            None => lease.is_held && lease.key.namespace == self.key.namespace,
        }
    }

    /// Reports whether this Deployment runs. Returns `None` if it has a ready pod and its Lease is held, because that
    /// Lease has its own finding.
    fn finding(&self, leases: &[OperatorLease], commands: &Commands) -> Option<Finding> {
        let Self { key, image, .. } = self;
        let command = |program| commands.line(program, &key.namespace, &format!("deployment/{}", key.name));
        let error = |problem: String| Finding::new(Part::Operator, Severity::Error, problem);

        if self.wanted_pods == 0 {
            let remedy = format!("start it with: {}", command("kubectl scale --replicas=1"));
            return Some(error(format!("Deployment {key} is scaled to zero")).remedy(remedy));
        }
        if self.ready_pods == 0 {
            let remedy = format!(
                "see whether its pod starts with: kubectl describe{} -n {} pods; if it crashes, read its log: {}",
                commands.connection_flags,
                key.namespace,
                command("kubectl logs")
            );
            return Some(error(format!("Deployment {key} has no ready pod")).remedy(remedy));
        }

        match leases.iter().find(|lease| self.owns(lease)) {
            Some(lease) if lease.is_held => None,
            Some(lease) => {
                let problem =
                    format!("Deployment {key} has a ready pod, but nobody holds its Lease {}", lease.key);
                Some(error(problem).remedy(format!("read its log: {}", command("kubectl logs"))))
            }
            None => {
                let message = format!("Deployment {key} has a ready pod with the image {image}");
                Some(Finding::new(Part::Operator, Severity::Ok, message))
            }
        }
    }
}

/// Whether `container` runs Coffer's operator or ESO's controller. Both charts give it the same name, and other
/// manifests are recognized by the image and its command.
fn is_operator(container: &Container) -> bool {
    let repository = repository(container);
    let mut words = words(container);
    if container.name == "external-secrets" || repository == Some("external-secrets") {
        return !words.any(|word| word == "webhook" || word == "certcontroller");
    }
    repository == Some("coffer") && words.any(|word| word == "operator")
}

/// The last part of the repository of the container's image.
fn repository(container: &Container) -> Option<&str> {
    container.image.as_deref()?.rsplit('/').next()?.split([':', '@']).next()
}

fn words(container: &Container) -> impl Iterator<Item = &String> {
    container.command.iter().chain(&container.args).flatten()
}

pub(super) fn evaluate(operators: &Operators, commands: &Commands) -> Vec<Finding> {
    let leases = operators.leases.as_deref().unwrap_or_default();
    let mut findings = Vec::from_iter(leases.iter().filter(|lease| lease.is_held).map(running));
    findings.extend(of_deployments(operators, commands));
    if findings.is_empty() {
        findings.push(none_found(operators));
    }
    findings
}

/// Returns the findings about the operators' Deployments. One without replicas is reported only if no operator runs,
/// because after a switch between ESO and Coffer the former operator stays at zero for a rollback.
fn of_deployments(operators: &Operators, commands: &Commands) -> Vec<Finding> {
    let leases = operators.leases.as_deref().unwrap_or_default();
    let deployments = operators.deployments.iter().flatten();
    let (wanted, scaled_down): (Vec<_>, Vec<_>) = deployments.partition(|it| 0 < it.wanted_pods);
    let finding = |deployment: &OperatorDeployment| deployment.finding(leases, commands);

    let mut findings = Vec::from_iter(wanted.into_iter().filter_map(finding));
    let is_running =
        leases.iter().any(|lease| lease.is_held) || findings.iter().any(|it| it.severity == Severity::Ok);
    if !is_running {
        findings.extend(scaled_down.into_iter().filter_map(finding));
    }
    findings
}

/// Evaluates a cluster in which neither a held Lease nor a Deployment was found. That proves a stopped operator only if
/// both kinds could be listed.
fn none_found(operators: &Operators) -> Finding {
    match (&operators.leases, &operators.deployments) {
        (Err(error), _) => Finding::unreadable(Part::Operator, "the operator's Lease", error),
        (_, Err(error)) => Finding::unreadable(Part::Operator, "the operator's Deployment", error),
        (Ok(leases), Ok(_)) => absent(leases),
    }
}

fn running(lease: &OperatorLease) -> Finding {
    let scope = lease.scope.as_ref();
    let version = scope.and_then(|scope| scope.version.as_deref());
    let mut message = match version {
        Some(version) => format!("Coffer {version} is running"),
        None => "an operator that does not announce its version is running".to_owned(),
    };
    if let Some(namespace) = scope.and_then(|scope| scope.only_namespace.as_deref()) {
        message += &format!(" for namespace {namespace} only");
    }
    message += &format!(" (Lease {})", lease.key);
    if version.is_some_and(|version| version != OWN_VERSION) {
        message += &format!("; this command is {OWN_VERSION}");
    }
    Finding::new(Part::Operator, Severity::Ok, message)
}

/// Builds the finding for a cluster in which no operator has a Deployment, and none of `leases` is held.
fn absent(leases: &[OperatorLease]) -> Finding {
    let message = match leases.first() {
        Some(lease) => format!("the operator has stopped: nobody holds its Lease {}", lease.key),
        None => "found no running operator".to_owned(),
    };
    Finding::new(Part::Operator, Severity::Error, message)
        .remedy("install the chart, or start one with: coffer operator")
}

//! The kinds that are searched.

use coffer_runtime::api::PODS;
use coffer_runtime::api::{EVENTS, LEASES, NAMESPACES, Resource, SERVICE_ACCOUNTS};

pub const ESO: &str = "external-secrets.io";
pub(crate) const GENERATORS: &str = "generators.external-secrets.io";

pub const DEPLOYMENTS: Resource = Resource::namespaced("apps", "v1", "deployments", "Deployment");
pub const STATEFUL_SETS: Resource = Resource::namespaced("apps", "v1", "statefulsets", "StatefulSet");
pub const DAEMON_SETS: Resource = Resource::namespaced("apps", "v1", "daemonsets", "DaemonSet");
pub const REPLICA_SETS: Resource = Resource::namespaced("apps", "v1", "replicasets", "ReplicaSet");
pub const REPLICATION_CONTROLLERS: Resource =
    Resource::namespaced("", "v1", "replicationcontrollers", "ReplicationController");
pub const ROLLOUTS: Resource = Resource::namespaced("argoproj.io", "v1alpha1", "rollouts", "Rollout");
pub const JOBS: Resource = Resource::namespaced("batch", "v1", "jobs", "Job");
pub const CRON_JOBS: Resource = Resource::namespaced("batch", "v1", "cronjobs", "CronJob");
pub const EXTERNAL_SECRETS: Resource = Resource::namespaced(ESO, "v1", "externalsecrets", "ExternalSecret");
pub const PUSH_SECRETS: Resource = Resource::namespaced(ESO, "v1alpha1", "pushsecrets", "PushSecret");
const INGRESSES: Resource = Resource::namespaced("networking.k8s.io", "v1", "ingresses", "Ingress");
pub(crate) const SERVICES: Resource = Resource::namespaced("", "v1", "services", "Service");
const VOLUMES: Resource = Resource::cluster("", "v1", "persistentvolumes", "PersistentVolume");
const STORAGE_CLASSES: Resource = Resource::cluster("storage.k8s.io", "v1", "storageclasses", "StorageClass");
pub const NODES: Resource = Resource::cluster("", "v1", "nodes", "Node");
pub const PROVIDER_CLASSES: Resource =
    Resource::namespaced("secrets-store.csi.x-k8s.io", "v1", "secretproviderclasses", "SecretProviderClass");
pub const CSI_POD_STATUSES: Resource = Resource::namespaced(
    "secrets-store.csi.x-k8s.io",
    "v1",
    "secretproviderclasspodstatuses",
    "SecretProviderClassPodStatus",
);

/// The kinds that stand for running programs: pods, and the Leases of `coffer run`.
pub const RUNNING: &[Resource] = &[PODS, LEASES];

/// Pods and the controllers that can roll them.
pub const WORKLOADS: &[Resource] = &[PODS, DEPLOYMENTS, STATEFUL_SETS, DAEMON_SETS, ROLLOUTS, REPLICA_SETS];

/// The kinds that can be restarted.
pub const CONTROLLERS: [Resource; 4] = [DEPLOYMENTS, STATEFUL_SETS, DAEMON_SETS, ROLLOUTS];

/// The kinds that a restart lists.
pub const RESTARTABLE: &[Resource] = WORKLOADS;

/// Pods and the objects whose templates start them.
pub const PROGRAMS: [Resource; 6] = [DEPLOYMENTS, STATEFUL_SETS, DAEMON_SETS, CRON_JOBS, JOBS, PODS];

/// The kinds whose annotations configure a proxy or a load balancer, and so can have a token.
pub const ANNOTATED: [Resource; 2] = [INGRESSES, SERVICES];

/// The kinds whose annotations configure an agent for their pods, such as a log collector with its token.
pub const SCOPES: [Resource; 2] = [NAMESPACES, SERVICE_ACCOUNTS];

/// The kinds whose mount options and parameters can have the password of a file server.
pub const STORAGE: [Resource; 2] = [VOLUMES, STORAGE_CLASSES];

/// The kinds that show whether a kubelet still updates mounted files: nodes, and events about failed mounts.
pub const HEALTH: &[Resource] = &[NODES, EVENTS];

/// The kinds, besides pods and the workloads in [`WORKLOADS`], whose objects can name a Secret.
const REFERRERS: &[Resource] = &[
    JOBS,
    CRON_JOBS,
    REPLICATION_CONTROLLERS,
    SERVICE_ACCOUNTS,
    INGRESSES,
    Resource::namespaced("gateway.networking.k8s.io", "v1", "gateways", "Gateway"),
    VOLUMES,
    STORAGE_CLASSES,
    PROVIDER_CLASSES,
    EXTERNAL_SECRETS,
    Resource::namespaced(ESO, "v1", "secretstores", "SecretStore"),
    Resource::cluster(ESO, "v1", "clustersecretstores", "ClusterSecretStore"),
    PUSH_SECRETS,
    Resource::cluster(GENERATORS, "v1alpha1", "clustergenerators", "ClusterGenerator"),
    generator("acraccesstokens", "ACRAccessToken"),
    generator("beyondtrustworkloadcredentialsdynamicsecrets", "BeyondtrustWorkloadCredentialsDynamicSecret"),
    generator("cloudsmithaccesstokens", "CloudsmithAccessToken"),
    generator("ecrauthorizationtokens", "ECRAuthorizationToken"),
    generator("gcraccesstokens", "GCRAccessToken"),
    generator("githubaccesstokens", "GithubAccessToken"),
    generator("gitlabdeploytokens", "GitlabDeployToken"),
    generator("grafanas", "Grafana"),
    generator("mfas", "MFA"),
    generator("stssessiontokens", "STSSessionToken"),
    generator("vaultdynamicsecrets", "VaultDynamicSecret"),
    generator("webhooks", "Webhook"),
];

const fn generator(plural: &'static str, kind: &'static str) -> Resource {
    Resource::namespaced(GENERATORS, "v1alpha1", plural, kind)
}

/// The kind of a workload, as [`Object::controller`](super::object::Object::controller) spells it.
pub fn owner_kind(resource: &Resource) -> &'static str {
    if *resource == ROLLOUTS { "Rollout.argoproj.io" } else { resource.kind }
}

/// The kinds that a trace of a Secret lists.
pub fn for_secrets() -> Vec<Resource> {
    [all(), vec![LEASES]].concat()
}

/// The kinds of which every object can use or name a Secret, or shows the health of its users.
pub fn all() -> Vec<Resource> {
    [WORKLOADS, HEALTH, REFERRERS].concat()
}

/// The kinds that a trace of a ConfigMap lists.
pub fn for_config_maps() -> Vec<Resource> {
    [WORKLOADS, HEALTH, &[JOBS, CRON_JOBS, REPLICATION_CONTROLLERS]].concat()
}

/// Whether an object of this kind can name a Secret in another namespace, or share its source.
pub(crate) fn crosses_namespaces(resource: &Resource) -> bool {
    !resource.namespaced
        || matches!(resource.kind, "Ingress" | "Gateway" | "ExternalSecret" | "PushSecret" | "SecretStore")
}

/// The older API version of `resource` to try if the cluster's CRDs lack the present one.
pub fn older(resource: &Resource) -> Option<Resource> {
    matches!(resource.kind, "Gateway" | "ExternalSecret" | "SecretStore" | "ClusterSecretStore")
        .then_some(Resource { version: "v1beta1", ..*resource })
}

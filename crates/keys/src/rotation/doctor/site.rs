//! Gathers the facts about one cluster. It sends only reads and SelfSubjectAccessReviews.

use std::time::Duration;

use coffer_runtime::api::{
    Api, ApiError, CONFIG_MAPS, LEASES, NAMESPACES, ObjectKey, PODS, Resource, SECRETS,
};
use coffer_types::SecretBytes;
use coffer_types::time::{Clock, Timestamp};
use futures::future::try_join_all;
use serde_json::Value as Json;

use super::{Fact, unknown};
use crate::escrow::lease::NodeEscrow;
use crate::kms_health::KmsHealth;
use crate::pair;
use crate::rotation::confirm::{orphaned_file, verify_conditions};
use crate::rotation::kinds::{
    BUNDLES, CONFIGS, Config, DEFINITIONS, NAMESPACE, ROOT_SECRET, STATES, get_request, is_allowed, list,
    text,
};
use crate::rotation::machine::Problem;
use crate::rotation::material::read_root;
use crate::rotation::role::{self, Role};
use crate::rotation::{Error, identity};

/// The time that the server has for each fact.
const TIMEOUT: Duration = Duration::from_secs(15);
/// The name of the admission policy binding that keeps a Standby from running replicated Jobs.
pub(super) const FENCE: &str = "coffer-standby";

const NODES: Resource = Resource::cluster("", "v1", "nodes", "Node");
const BINDINGS: Resource = Resource::cluster(
    "admissionregistration.k8s.io",
    "v1",
    "validatingadmissionpolicybindings",
    "ValidatingAdmissionPolicyBinding",
);

/// The requests that `keys init` and `root create` make, as verb, resource and namespace.
const ROTATION_NEEDS: [(&str, Resource, &str); 6] = [
    ("create", DEFINITIONS, ""),
    ("patch", DEFINITIONS, ""),
    ("create", CONFIGS, ""),
    ("patch", CONFIGS, ""),
    ("get", SECRETS, NAMESPACE),
    ("create", SECRETS, NAMESPACE),
];
/// The requests that create and delete the ConfigMap that marks a Standby, as verb, resource and namespace.
const PAIR_NEEDS: [(&str, Resource, &str); 2] =
    [("create", CONFIG_MAPS, pair::NAMESPACE), ("delete", CONFIG_MAPS, pair::NAMESPACE)];

/// What `coffer keys doctor` has read from one cluster.
pub struct Site {
    pub(super) now: Timestamp,
    pub(super) platform: Platform,
    /// The requests that setting up key rotation needs, and that the user may not make.
    pub(super) denied_for_rotation: Fact<Vec<String>>,
    pub(super) denied_for_pair: Fact<Vec<String>>,
    /// The metrics of the one server that responded.
    pub(super) metrics: Fact<String>,
    pub(super) health_checks: Fact<String>,
    /// That server's check of its KMS plugins.
    pub(super) kms: Fact<KmsHealth>,
    /// The number of running API servers, counted by their identity Leases.
    pub(super) running_servers: Fact<usize>,
    pub(super) missing_crds: Fact<Vec<String>>,
    pub(super) config: Fact<Option<Config>>,
    /// In a cluster without rotation: the failure to read stored values that a restore may have caused, and its remedy.
    pub(super) unreadable: Option<(String, String)>,
    /// The encrypted copies of the nodes' keys, from their Leases.
    pub(super) escrows: Fact<Vec<NodeEscrow>>,
    pub(super) root: Fact<Result<SecretBytes, Problem>>,
    /// The UID of `kube-system`.
    pub(super) uid: Fact<String>,
    /// The site's role, and its marker ConfigMap.
    pub(super) role: Fact<(Role, Json)>,
    pub(super) replicator_lease: Fact<Option<Json>>,
    pub(super) standby_report: Fact<Option<Json>>,
    pub(super) fence: Fact<Option<Json>>,
}

/// The facts that identify a distribution.
pub(super) struct Platform {
    /// The `gitVersion`.
    pub(super) version: Fact<String>,
    pub(super) groups: Fact<Json>,
    pub(super) control_plane: Fact<Vec<Json>>,
    /// One Node of the cluster, or null if there is none.
    pub(super) any_node: Fact<Json>,
    /// The API servers' Pods.
    pub(super) pods: Fact<Vec<Json>>,
    /// The ConfigMap from which kubeadm generates the API servers' Pods.
    pub(super) kubeadm: Fact<Option<Json>>,
}

impl Site {
    /// Reads everything that the doctor's checks need from one cluster. A request that fails or takes more than 15
    /// seconds makes only the checks that need it unknown.
    pub async fn read(api: &Api, clock: &dyn Clock) -> Self {
        // `fact` runs one read with the timeout, and turns its failure into an unknown result that names what was read.
        let get = async |what, resource: &Resource, namespace, name| {
            fact(clock, what, api.get::<Json>(resource, &ObjectKey::new(namespace, name))).await
        };
        let get_text = async |path| fact(clock, path, async { read_text(api, path).await }).await;

        // The root Secret, from which keys are derived, is named in the settings, so these two are read in order.
        let settings = async {
            let config = fact(clock, "the EtcdEncryptionConfig", config(api, clock)).await;
            let root = match &config {
                Ok(config) => {
                    let name = config.as_ref().map(|config| config.spec.deterministic.root_secret());
                    fact(clock, "the root Secret", read_root(api, name.unwrap_or(ROOT_SECRET))).await
                }
                Err(concern) => Err(concern.clone()),
            };
            (config, root)
        };

        // Read what concerns the servers and their keys. The escrow is each node's encrypted copy of its keys.
        let (platform, (config, root), metrics, health_checks, kms, running_servers, missing_crds, escrows) = tokio::join!(
            Platform::read(api, clock),
            settings,
            get_text("/metrics"),
            get_text("/livez?verbose"),
            fact(clock, "the health of the KMS", KmsHealth::read(api.client(), clock)),
            fact(clock, "the servers' Leases", running_servers(api, clock)),
            fact(clock, "the CRDs", missing_crds(api)),
            fact(clock, "the escrow", NodeEscrow::list(api)),
        );

        // The rest concerns permissions and replication. The marker is the ConfigMap that makes a site a Standby, and
        // the fence is the admission policy that blocks Jobs there.
        let (denied_for_rotation, denied_for_pair, system, role, replicator_lease, standby_report, fence) = tokio::join!(
            fact(clock, "the permissions", denied(api, &ROTATION_NEEDS)),
            fact(clock, "the permissions", denied(api, &PAIR_NEEDS)),
            get("the namespace kube-system", &NAMESPACES, "", NAMESPACE),
            fact(clock, "the marker", role::read(api)),
            get("the replicator's Lease", &LEASES, NAMESPACE, pair::LEASE),
            get("the Standby's report", &CONFIG_MAPS, pair::NAMESPACE, pair::REPORT),
            get("the admission policy bindings", &BINDINGS, "", FENCE),
        );

        // Without settings, look for values that the server cannot read. They suggest that etcd was restored to a time
        // before rotation was set up, so that the servers lack its keys.
        let unreadable = match config {
            Ok(None) => fact(clock, "", async { Ok(orphaned_file(api).await) }).await.ok().flatten(),
            _ => None,
        };

        Self {
            now: clock.now(),
            unreadable,
            platform,
            denied_for_rotation,
            denied_for_pair,
            metrics,
            health_checks,
            kms,
            running_servers,
            missing_crds,
            config,
            escrows,
            root,
            uid: system.map(|system| text(&system.unwrap_or_default(), "/metadata/uid").to_owned()),
            role,
            replicator_lease,
            standby_report,
            fence,
        }
    }
}

impl Platform {
    pub(super) async fn read(api: &Api, clock: &dyn Clock) -> Self {
        let document = async |path| api.request::<Json>(get_request(path)?).await;
        let kubeadm = ObjectKey::new(NAMESPACE, "kubeadm-config");
        let (version, groups, control_plane, nodes, pods, kubeadm) = tokio::join!(
            fact(clock, "the server's version", document("/version")),
            fact(clock, "the API groups", document("/apis")),
            fact(clock, "the Nodes", list(api, &NODES, "node-role.kubernetes.io/control-plane")),
            fact(clock, "the Nodes", document("/api/v1/nodes?limit=1")),
            fact(clock, "the API servers' Pods", list(api, &PODS, "component=kube-apiserver")),
            fact(clock, "the ConfigMap kubeadm-config", api.get::<Json>(&CONFIG_MAPS, &kubeadm)),
        );

        Self {
            version: version.map(|version| text(&version, "/gitVersion").to_owned()),
            groups,
            control_plane,
            any_node: nodes.map(|nodes| nodes["items"][0].clone()),
            pods,
            kubeadm,
        }
    }
}

/// Runs `read` with a timeout, and turns its failure into an unknown result that names `what`.
async fn fact<T>(clock: &dyn Clock, what: &str, read: impl Future<Output = Result<T, ApiError>>) -> Fact<T> {
    let result = tokio::select! {
        biased;
        result = Box::pin(read) => result,
        () = clock.sleep(TIMEOUT) => Err(ApiError::unreachable("no response in 15 seconds")),
    };
    result.map_err(|error| {
        let fix = match error.code {
            401 | 403 => "use the kubeconfig of an administrator",
            _ => "check that the API server is healthy, and try again",
        };
        unknown(format!("cannot read {what}: {error}"), fix)
    })
}

async fn read_text(api: &Api, path: &str) -> Result<String, ApiError> {
    Ok(api.client().request_text(get_request(path)?).await?)
}

/// Reads the EtcdEncryptionConfig, with its conditions checked against the API server.
async fn config(api: &Api, clock: &dyn Clock) -> Result<Option<Config>, ApiError> {
    match Config::get(api).await {
        Ok(mut config) => {
            let servers = config.status.server_starts.clone();
            let has_kms = config.has_kms();
            verify_conditions(api, &mut config.status.conditions, servers.as_deref(), has_kms, clock.now())
                .await;
            Ok(Some(config))
        }
        Err(Error::NotConfigured) => Ok(None),
        Err(Error::Api(error)) => Err(error),
        Err(error) => Err(ApiError::unreachable(error.to_string())),
    }
}

async fn running_servers(api: &Api, clock: &dyn Clock) -> Result<usize, ApiError> {
    Ok(identity::running(api, clock.now()).await?.len())
}

async fn missing_crds(api: &Api) -> Result<Vec<String>, ApiError> {
    let mut missing = Vec::new();
    for resource in [CONFIGS, BUNDLES, STATES] {
        let name = format!("{}.{}", resource.plural, resource.group);
        let crd: Option<Json> = api.get(&DEFINITIONS, &ObjectKey::new("", &name)).await?;
        if crd.is_none_or(|crd| !crd["metadata"]["deletionTimestamp"].is_null()) {
            missing.push(name);
        }
    }
    Ok(missing)
}

/// Describes each of `needs` that the user may not request.
async fn denied(api: &Api, needs: &[(&str, Resource, &str)]) -> Result<Vec<String>, ApiError> {
    let reviews = needs.iter().map(async |(verb, resource, namespace)| {
        let allowed = is_allowed(api, verb, resource.group, resource.plural, namespace).await?;
        let place = if namespace.is_empty() { String::new() } else { format!(" in {namespace}") };
        Ok::<_, ApiError>((!allowed).then(|| format!("{verb} {}{place}", resource.plural)))
    });
    Ok(try_join_all(reviews).await?.into_iter().flatten().collect())
}

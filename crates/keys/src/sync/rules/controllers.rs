//! Recognizes what the Standby's own controllers and API servers write.

use coffer_store::kv::KeyValue;

use super::super::diff::Entry;
use super::super::object::{Body, Field, Metadata, Object, Owner};
use super::kinds::Kind;
use super::{BUNDLES, Rules, SYSTEM_NAMESPACES};

const SPEC: Field = Field("spec", 2);
const STATUS: Field = Field("status", 3);
const REPLICAS: Field = Field("replicas", 1);
const CONDITIONS: Field = Field("conditions", 1);
const CONDITION_TYPE: Field = Field("type", 1);
const CONDITION_STATUS: Field = Field("status", 2);
const REVISION: Field = Field("revision", 3);
const RULES: Field = Field("rules", 2);
const AGGREGATION_RULE: Field = Field("aggregationRule", 3);
const SUBJECTS: Field = Field("subjects", 2);
const DATA: Field = Field("data", 2);
const SECRET_TYPE: Field = Field("type", 3);
const PHASE: Field = Field("phase", 1);
const CLAIM: Field = Field("claimRef", 4);
const CLAIM_NAMESPACE: Field = Field("namespace", 2);
const CLAIM_NAME: Field = Field("name", 3);
const CLAIM_UID: Field = Field("uid", 4);

const CONTROLLER_MANAGER: &str = "kube-controller-manager";
/// Prefixes of the control plane's field managers, which are named after the program's file.
const MANAGERS: &[&str] =
    &[CONTROLLER_MANAGER, "kube-apiserver", "clusterrole-aggregation-controller", "k3s", "kubelite"];

/// Kinds whose objects are often installed on both sites with equal content, but different UIDs.
const DEFINITIONS: [&str; 3] =
    ["apiextensions.k8s.io/customresourcedefinitions/", "clusterrolebindings/", "clusterroles/"];

/// Prefixes of the annotations and labels that controllers maintain.
const BOOKKEEPING: &[&str] = &[
    "autoscaling.alpha.kubernetes.io/conditions",
    "autoscaling.alpha.kubernetes.io/current-metrics",
    "deployment.kubernetes.io/",
    "kubernetes.io/legacy-token-",
    "pv.kubernetes.io/bind-completed",
    "pv.kubernetes.io/bound-by-controller",
    "pv.kubernetes.io/migrated-to",
    "volume.beta.kubernetes.io/storage-provisioner",
    "volume.kubernetes.io/storage-provisioner",
];

/// The finalizers that Kubernetes' own controllers add and remove.
const FINALIZERS: &[&str] = &[
    "customresourcecleanup.apiextensions.k8s.io",
    "foregroundDeletion",
    "kubernetes.io/pv-controller",
    "kubernetes.io/pv-protection",
    "kubernetes.io/pvc-protection",
    "kubernetes.io/vac-protection",
    "orphan",
    "service.kubernetes.io/load-balancer-cleanup",
];

impl Rules {
    /// Whether the Standby's controllers or its bootstrap explain the difference. False if a value is encrypted.
    ///
    /// An object that controllers created in the target, but that lacks the source's content, is a real difference.
    /// To learn whether overwriting that object loses anything, pass it as `Entry::Surplus`.
    pub(in crate::sync) fn left_to_controllers(&self, entry: &Entry) -> bool {
        match entry {
            Entry::Missed(item) | Entry::Surplus(item) if self.lacks_claim(item) => true,
            Entry::Missed(item) => {
                self.object(&item.key, &item.value).is_some_and(|(_, object)| is_collected(&object.metadata))
            }
            Entry::Surplus(item) => self
                .object(&item.key, &item.value)
                .is_some_and(|(path, object)| is_generated(path, &object) || is_ephemeral(path, &object)),
            Entry::Both { source, target } => {
                self.differ_by_controllers(&source.key, &source.value, &target.value)
            }
        }
    }

    /// Whether two unencrypted or decrypted values of one key differ only in what controllers maintain.
    pub(in crate::sync) fn differ_by_controllers(&self, key: &[u8], source: &[u8], target: &[u8]) -> bool {
        let both = self.object(key, source).zip(Object::parse(target));
        both.is_some_and(|((path, source), target)| {
            are_ephemeral(path, &source, &target) || is_equivalent(path, source, target)
        })
    }

    /// Whether each site has created this object for itself, with its own UID: an equal CRD or cluster role or binding,
    /// or a Pod's claim.
    ///
    /// The target's object is not replaced, because local objects may depend on its UID.
    pub(in crate::sync) fn is_twin(&self, source: &KeyValue, target: &KeyValue) -> bool {
        let both = self.object(&source.key, &source.value).zip(Object::parse(&target.value));
        both.is_some_and(|((path, source), target)| {
            source.metadata.uid != target.metadata.uid
                && (are_ephemeral(path, &source, &target)
                    || (is_definition(path) && is_equivalent(path, source, target)))
        })
    }

    /// Whether this is a Job that a CronJob controls.
    pub(in crate::sync) fn is_scheduled_job(&self, item: &KeyValue) -> bool {
        let schedules =
            |owner: &Owner| owner.controller && owner.api_version == "batch/v1" && owner.kind == "CronJob";
        self.object(&item.key, &item.value).is_some_and(|(path, object)| {
            path.starts_with("jobs/") && object.metadata.owner_references.iter().any(schedules)
        })
    }

    /// Whether this is a PersistentVolume that is unbound, or whose claim is deleted or not replicated.
    pub(in crate::sync) fn lacks_claim(&self, item: &KeyValue) -> bool {
        let volume =
            self.object(&item.key, &item.value).filter(|(path, _)| path.starts_with("persistentvolumes/"));
        let Some((_, Object { mut body, .. })) = volume else { return false };
        let Some(claim) = body.remove(SPEC).and_then(|mut spec| spec.remove(CLAIM)) else { return true };
        let [namespace, name, uid] =
            [CLAIM_NAMESPACE, CLAIM_NAME, CLAIM_UID].map(|field| claim.string(field).unwrap_or_default());

        let is_released = body
            .remove(STATUS)
            .is_some_and(|status| matches!(status.string(PHASE), Some("Released" | "Failed")));
        is_released
            || uid.is_empty()
            || !self.copies(format!("{}persistentvolumeclaims/{namespace}/{name}", self.root).as_bytes())
    }

    /// Returns the key's path below the root and the parsed object. Returns `None` for seed bundles and ciphertext.
    fn object<'a>(&self, key: &'a [u8], value: &'a [u8]) -> Option<(&'a str, Object<'a>)> {
        let path =
            str::from_utf8(key).ok()?.strip_prefix(&self.root).filter(|path| !path.starts_with(BUNDLES))?;
        Some((path, Object::parse(value)?))
    }
}

fn is_definition(path: &str) -> bool {
    DEFINITIONS.iter().any(|prefix| path.starts_with(prefix))
}

/// Whether this is the claim of a generic ephemeral volume, which belongs to the site of its Pod.
fn is_ephemeral(path: &str, object: &Object<'_>) -> bool {
    path.starts_with("persistentvolumeclaims/") && object.metadata.is_owned_by_pods()
}

fn are_ephemeral(path: &str, source: &Object<'_>, target: &Object<'_>) -> bool {
    is_ephemeral(path, source) && is_ephemeral(path, target)
}

/// Whether controllers delete a copy at once: its owners exist on one site only, or its deletion waits only for them.
fn is_collected(metadata: &Metadata) -> bool {
    let is_orphan =
        !metadata.owner_references.is_empty() && metadata.owner_references.iter().all(Owner::is_local);
    let is_released = metadata.finalizers.iter().all(|name| FINALIZERS.contains(&&**name));
    is_orphan || (metadata.deletion_timestamp.is_some() && is_released)
}

/// Whether each site creates this object by itself, and nobody has edited it.
fn is_generated(path: &str, Object { metadata, body }: &Object<'_>) -> bool {
    let is_bare = metadata.annotations.is_empty()
        && metadata.finalizers.is_empty()
        && metadata.labels.keys().all(|label| label == "kubernetes.io/metadata.name");
    let is_default_rbac =
        metadata.labels.get("kubernetes.io/bootstrapping").is_some_and(|value| value == "rbac-defaults");
    let is_controlled_by = |kinds: &[&str]| {
        let controls = |owner: &Owner| owner.controller && owner.api_version == "apps/v1";
        metadata.owner_references.iter().any(|owner| controls(owner) && kinds.contains(&&*owner.kind))
    };

    let is_untouched = metadata
        .managed_fields
        .iter()
        .all(|entry| MANAGERS.iter().any(|name| entry.manager.starts_with(name)));

    is_untouched
        && match path.split_once('/').unwrap_or_default() {
            ("serviceaccounts", _) => metadata.name == "default" && is_bare && body.is_empty(),
            ("namespaces", name) => is_bare && (name == "default" || SYSTEM_NAMESPACES.contains(&name)),
            ("priorityclasses", "system-cluster-critical" | "system-node-critical") => true,
            ("clusterroles", _) => is_default_rbac,
            ("clusterrolebindings", _) => is_default_rbac && body.count(SUBJECTS) == 1,
            ("replicasets", _) => is_controlled_by(&["Deployment"]),
            ("controllerrevisions", _) => is_controlled_by(&["DaemonSet", "StatefulSet"]),
            _ => false,
        }
}

/// Whether the Active's and the Standby's version of the object at `path` are equal, apart from what each site's own
/// controllers maintain.
fn is_equivalent<'a>(path: &str, mut source: Object<'a>, mut target: Object<'a>) -> bool {
    let resource = path.split_once('/').unwrap_or_default().0;
    // A generated object is one that each site creates by itself, such as a Deployment's ReplicaSet.
    let is_generated = is_generated(path, &target);
    let is_autoscaled = |object: &Object<'_>| {
        let mut managers = object.metadata.managed_fields.iter();
        managers.any(|entry| entry.manager.starts_with(CONTROLLER_MANAGER) && entry.subresource == "scale")
    };
    // The number of replicas may differ if an autoscaler or a Deployment sets it.
    let is_scaled = is_autoscaled(&target) || (resource == "replicasets" && is_generated);
    let has_status = Kind::of(path.as_bytes()).is_some_and(|kind| kind.has_status);

    // Strip from both objects what controllers maintain. The `rest` is what was taken out but must still be equal.
    let [source_rest, target_rest] = [&mut source, &mut target].map(|Object { metadata, body }| {
        metadata.managed_fields.clear();
        metadata.finalizers.retain(|name| !FINALIZERS.contains(&&**name));
        for map in [&mut metadata.labels, &mut metadata.annotations] {
            map.retain(|name, _| !BOOKKEEPING.iter().any(|prefix| name.starts_with(prefix)));
        }
        // Such an object, or a CRD, cluster role or binding that was installed on both sites, has two UIDs.
        if is_generated || is_definition(path) {
            metadata.uid.clear();
        }

        let status = if has_status || matches!(body, Body::Json(_)) { body.remove(STATUS) } else { None };
        // Whether a Job has finished must be equal, because it would run again on a site that missed its end.
        let is_finished = resource == "jobs" && status.is_some_and(|status| is_finished(&status));

        // Strip what is particular to a resource: a ClusterRole's aggregated rules, a ControllerRevision's number, the
        // site's CA in a token's Secret, and the replicas of a scaled workload.
        match resource {
            "clusterroles" if body.count(AGGREGATION_RULE) > 0 => drop(body.remove(RULES)),
            "controllerrevisions" if is_generated => drop(body.remove(REVISION)),
            "secrets" if body.string(SECRET_TYPE) == Some("kubernetes.io/service-account-token") => {
                body.remove_entry(DATA, "ca.crt");
            }
            "controllers" | "deployments" | "replicasets" | "statefulsets" if is_scaled => {
                let mut spec = body.remove(SPEC);
                spec.as_mut().map(|spec| spec.remove(REPLICAS));
                return (is_finished, spec);
            }
            _ => {}
        }
        (is_finished, None)
    });
    source == target && source_rest == target_rest
}

/// Whether the status of a Job says that it has succeeded or failed.
fn is_finished(status: &Body<'_>) -> bool {
    status.messages(CONDITIONS).iter().any(|condition| {
        matches!(condition.string(CONDITION_TYPE), Some("Complete" | "Failed"))
            && condition.string(CONDITION_STATUS) == Some("True")
    })
}

//! Recognizes what the Standby's own controllers and API servers write.

use super::super::diff::Entry;
use super::kinds::Kind;
use super::object::{Body, Field, Metadata, Object, Owner};
use super::{BUNDLES, Rules, SYSTEM_NAMESPACES};

const SPEC: Field = Field("spec", 2);
const STATUS: Field = Field("status", 3);
const REPLICAS: Field = Field("replicas", 1);
const COMPLETION_TIME: Field = Field("completionTime", 3);
const REVISION: Field = Field("revision", 3);
const RULES: Field = Field("rules", 2);
const AGGREGATION_RULE: Field = Field("aggregationRule", 3);
const SUBJECTS: Field = Field("subjects", 2);
const DATA: Field = Field("data", 2);
const SECRET_TYPE: Field = Field("type", 3);

const CONTROLLER_MANAGER: &str = "kube-controller-manager";
const MANAGERS: [&str; 3] = [CONTROLLER_MANAGER, "kube-apiserver", "clusterrole-aggregation-controller"];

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
    /// Whether the Standby's controllers or its bootstrap explain the entry. False if a value is encrypted.
    ///
    /// A target that controllers created, but that lacks the source's content, is not explained. To learn whether
    /// overwriting it loses anything, pass it as `Entry::Surplus`.
    pub(in crate::sync) fn left_to_controllers(&self, entry: &Entry) -> bool {
        let (Entry::Missed(item) | Entry::Surplus(item) | Entry::Both { target: item, .. }) = entry;
        let path = item.key.strip_prefix(self.root.as_bytes()).and_then(|path| str::from_utf8(path).ok());
        let (Some(path), Some(object)) = (path, Object::parse(&item.value)) else { return false };
        match entry {
            _ if path.starts_with(BUNDLES) => false,
            Entry::Missed(_) => is_collected(&object.metadata),
            Entry::Surplus(_) => is_generated(path, &object),
            Entry::Both { source, .. } => {
                Object::parse(&source.value).is_some_and(|source| is_equivalent(path, source, object))
            }
        }
    }
}

/// Whether the garbage collector deletes a copy at once, because its owners exist on one site only.
fn is_collected(metadata: &Metadata) -> bool {
    let is_local = |owner: &Owner| owner.api_version == "v1" && matches!(&*owner.kind, "Pod" | "Node");
    !metadata.owner_references.is_empty() && metadata.owner_references.iter().all(is_local)
}

/// Whether each site creates this object by itself, and nobody has edited it.
fn is_generated(path: &str, Object { metadata, body }: &Object<'_>) -> bool {
    let is_bare = metadata.annotations.is_empty()
        && metadata.finalizers.is_empty()
        && metadata.labels.keys().all(|label| label == "kubernetes.io/metadata.name");
    let is_default_rbac =
        metadata.labels.get("kubernetes.io/bootstrapping").is_some_and(|is| is == "rbac-defaults");
    let is_controlled_by = |kinds: &[&str]| {
        let controls = |owner: &Owner| owner.controller && owner.api_version == "apps/v1";
        metadata.owner_references.iter().any(|owner| controls(owner) && kinds.contains(&&*owner.kind))
    };
    let is_untouched = metadata.managed_fields.iter().all(|entry| MANAGERS.contains(&&*entry.manager));
    is_untouched
        && match path.split_once('/').unwrap_or_default() {
            ("serviceaccounts", _) => metadata.name == "default" && is_bare && body.is_empty(),
            ("namespaces", name) => is_bare && (name == "default" || SYSTEM_NAMESPACES.contains(&name)),
            ("services", "specs/default/kubernetes") => true,
            ("priorityclasses", "system-cluster-critical" | "system-node-critical") => true,
            ("clusterroles", "admin" | "edit" | "view" | "cluster-admin") => is_default_rbac,
            ("clusterrolebindings", "cluster-admin") => is_default_rbac && body.count(SUBJECTS) == 1,
            ("replicasets", _) => is_controlled_by(&["Deployment"]),
            ("controllerrevisions", _) => is_controlled_by(&["DaemonSet", "StatefulSet"]),
            _ => false,
        }
}

/// Whether the objects are equal in everything that controllers do not maintain.
fn is_equivalent<'a>(path: &str, mut source: Object<'a>, mut target: Object<'a>) -> bool {
    let resource = path.split_once('/').unwrap_or_default().0;
    let is_generated = is_generated(path, &target);
    let is_autoscaled = |object: &Object<'_>| {
        let mut managers = object.metadata.managed_fields.iter();
        managers.any(|entry| entry.manager == CONTROLLER_MANAGER && entry.subresource == "scale")
    };
    let is_scaled = is_autoscaled(&target) || (resource == "replicasets" && is_generated);
    let has_status = Kind::of(path.as_bytes()).is_some_and(|kind| kind.has_status);
    let [source_rest, target_rest] = [&mut source, &mut target].map(|Object { metadata, body }| {
        metadata.managed_fields.clear();
        metadata.finalizers.retain(|name| !FINALIZERS.contains(&&**name));
        for map in [&mut metadata.labels, &mut metadata.annotations] {
            map.retain(|name, _| !BOOKKEEPING.iter().any(|prefix| name.starts_with(prefix)));
        }
        if is_generated {
            metadata.uid.clear();
        }
        let status = if has_status || matches!(body, Body::Json(_)) { body.remove(STATUS) } else { None };
        // A Job whose completion did not arrive would run again.
        let is_complete =
            resource == "jobs" && status.is_some_and(|status| status.count(COMPLETION_TIME) > 0);
        match resource {
            "clusterroles" if body.count(AGGREGATION_RULE) > 0 => drop(body.remove(RULES)),
            "controllerrevisions" if is_generated => drop(body.remove(REVISION)),
            "secrets" if body.has_string(SECRET_TYPE, "kubernetes.io/service-account-token") => {
                body.remove_entry(DATA, "ca.crt");
            }
            "controllers" | "deployments" | "replicasets" | "statefulsets" if is_scaled => {
                let mut spec = body.remove(SPEC);
                spec.as_mut().map(|spec| spec.remove(REPLICAS));
                return (is_complete, spec);
            }
            _ => {}
        }
        (is_complete, None)
    });
    source == target && source_rest == target_rest
}

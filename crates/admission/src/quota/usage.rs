//! The rules by which pods, Services, claims and other objects count against a ResourceQuota.

use std::collections::{BTreeMap, BTreeSet};

use coffer_auth::ports::{Admission, Operation};
use coffer_types::Value;
use coffer_types::codec::quantity::Fixed as Quantity;
use coffer_types::meta::Meta as _;
use coffer_types::status::qualified;
use coffer_types::time::Timestamp;

use super::amounts::{Amounts, add, amounts, containers, is_pod_level_resource, of_pod};

/// The resources that every container must specify once a quota limits them.
const MANDATORY_RESOURCES: [&str; 6] =
    ["cpu", "memory", "requests.cpu", "requests.memory", "limits.cpu", "limits.memory"];
const POD_RESOURCES: [&str; 11] = [
    "count/pods",
    "cpu",
    "memory",
    "ephemeral-storage",
    "requests.cpu",
    "requests.memory",
    "requests.ephemeral-storage",
    "limits.cpu",
    "limits.memory",
    "limits.ephemeral-storage",
    "pods",
];
const SERVICE_RESOURCES: [&str; 4] =
    ["count/services", "services", "services.loadbalancers", "services.nodeports"];
const CLAIM_RESOURCES: [&str; 2] = ["persistentvolumeclaims", "requests.storage"];
const STORAGE_CLASS_SUFFIX: &str = ".storageclass.storage.k8s.io/";
const DEVICE_CLASS_PREFIX: &str = "requests.deviceclass.resource.kubernetes.io/";
/// Core resources that a quota may also name without the `count/` prefix.
const LEGACY_COUNTS: [&str; 4] = ["configmaps", "resourcequotas", "replicationcontrollers", "secrets"];

/// How the objects of one API resource count against a quota. Upstream calls this an evaluator.
pub enum Counted {
    /// Pods count by their number and their compute resources.
    Pods,
    /// Services count by their number, their load balancers and their node ports.
    Services,
    /// PersistentVolumeClaims count by their number and their storage.
    Claims,
    /// Other objects count only by their number, under these names of a quota's `spec.hard`.
    Objects(Vec<String>),
}

impl Counted {
    /// Returns the way of counting for an API resource.
    pub fn of(group: &str, resource: &str) -> Self {
        match (group, resource) {
            ("", "pods") => Self::Pods,
            ("", "services") => Self::Services,
            ("", "persistentvolumeclaims") => Self::Claims,
            _ => {
                let mut names = vec![format!("count/{}", qualified(group, resource))];
                if group.is_empty() && LEGACY_COUNTS.contains(&resource) {
                    names.push(resource.to_owned());
                }
                Self::Objects(names)
            }
        }
    }

    /// Whether a request can change the object's usage, or move the object into another quota's scope.
    pub fn handles(&self, request: &Admission<'_>, object: &Value) -> bool {
        use Operation::{Create, Update};

        match (self, request.attributes.subresource.as_str(), request.operation) {
            (_, "", Create)
            | (Self::Services | Self::Claims, "", Update)
            | (Self::Pods, "resize", Update) => true,
            (Self::Pods, "", Update) => {
                request.old.is_some_and(|old| has_deadline(old) != has_deadline(object))
            }
            (Self::Claims, "status", Update) => {
                let allocated = |claim: &Value| amounts(claim, &["status", "allocatedResources"]);
                request.old.is_some_and(|old| allocated(old) != allocated(object))
            }
            _ => false,
        }
    }

    /// Filters the resource names of a quota down to those that these objects can use.
    pub fn matching<'n>(&self, names: impl Iterator<Item = &'n String>) -> Vec<String> {
        let applies = |name: &&String| match self {
            Self::Pods => is_pod_resource(name),
            Self::Services => SERVICE_RESOURCES.contains(&name.as_str()),
            Self::Claims => is_claim_resource(name),
            Self::Objects(counts) => counts.contains(*name),
        };
        names.filter(applies).cloned().collect()
    }

    /// Whether a quota applies to the object: it limits one of the object's resources, and its scopes match.
    pub fn matches(&self, quota: &Value, object: &Value) -> bool {
        let hard = amounts(quota, &["status", "hard"]);
        !self.matching(hard.keys()).is_empty() && self.is_in_scopes(quota, object)
    }

    /// Whether the object is in every scope of a quota. That is true for a quota without scopes.
    pub fn is_in_scopes(&self, quota: &Value, object: &Value) -> bool {
        Self::scopes(quota).all(|(scope, selector)| self.is_in_scope(scope, selector, object))
    }

    /// Returns the names of a quota's scopes. Those from its `scopeSelector` come with their requirement.
    pub(crate) fn scopes(quota: &Value) -> impl Iterator<Item = (&str, Option<&Value>)> {
        let plain = quota
            .items_at(&["spec", "scopes"])
            .iter()
            .map(|scope| (scope.as_str().unwrap_or_default(), None));
        let selectors = quota.items_at(&["spec", "scopeSelector", "matchExpressions"]).iter();
        plain.chain(selectors.map(|selector| (selector.str_at(&["scopeName"]), Some(selector))))
    }

    pub(crate) fn is_in_scope(&self, scope: &str, selector: Option<&Value>, object: &Value) -> bool {
        match (self, scope) {
            (Self::Pods, "Terminating") => has_deadline(object),
            (Self::Pods, "NotTerminating") => !has_deadline(object),
            (Self::Pods, "BestEffort") => is_best_effort(object),
            (Self::Pods, "NotBestEffort") => !is_best_effort(object),
            (Self::Pods, "PriorityClass") => {
                let class =
                    Some(object.str_at(&["spec", "priorityClassName"])).filter(|name| !name.is_empty());
                selects_class(selector, class)
            }
            (Self::Pods, "CrossNamespacePodAffinity") => has_cross_namespace_affinity(object),
            (Self::Claims, "VolumeAttributesClass") => {
                let classes = volume_attributes_classes(object);
                if classes.is_empty() {
                    return selects_class(selector, None);
                }
                classes.into_iter().any(|class| selects_class(selector, Some(class)))
            }
            _ => false,
        }
    }

    /// Checks that a pod specifies the CPU and memory amounts among `restricted`, the resources that a quota limits.
    ///
    /// # Errors
    /// Returns upstream's message, which lists each missing resource with the containers that omit it.
    pub fn constraints(&self, restricted: &[String], object: &Value) -> Result<(), String> {
        if !matches!(self, Self::Pods) || has_pod_level_resources(object) {
            return Ok(());
        }

        let mut missing: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for container in regular_and_init_containers(object) {
            let requests = amounts(container, &["resources", "requests"]);
            let limits = amounts(container, &["resources", "limits"]);
            let specified = usage_by_quota_name(&requests, &limits);
            for name in restricted {
                if MANDATORY_RESOURCES.contains(&name.as_str()) && !specified.contains_key(name) {
                    missing.entry(name).or_default().insert(container.str_at(&["name"]));
                }
            }
        }
        if missing.is_empty() {
            return Ok(());
        }

        let details = missing
            .into_iter()
            .map(|(name, containers)| format!("{name} for: {}", Vec::from_iter(containers).join(",")));
        Err(format!("must specify {}", Vec::from_iter(details).join("; ")))
    }

    /// Returns the amounts that the object uses, by quota resource name.
    ///
    /// `now` decides whether a deleted pod still counts.
    pub fn usage(&self, object: &Value, now: Timestamp) -> Amounts {
        match self {
            Self::Objects(names) => names.iter().map(|name| (name.clone(), Quantity::of(1))).collect(),
            Self::Pods => pod_usage(object, now),
            Self::Services => service_usage(object),
            Self::Claims => claim_usage(object),
        }
    }
}

fn is_pod_resource(name: &str) -> bool {
    POD_RESOURCES.contains(&name)
        || name.starts_with("hugepages-")
        || name.starts_with("requests.hugepages-")
        || name.starts_with(DEVICE_CLASS_PREFIX)
        || (name.starts_with("requests.") && is_extended_resource(name))
}

fn is_claim_resource(name: &str) -> bool {
    let is_per_class = |resource: &&str| name.ends_with(&format!("{STORAGE_CLASS_SUFFIX}{resource}"));
    name == "count/persistentvolumeclaims"
        || CLAIM_RESOURCES.contains(&name)
        || CLAIM_RESOURCES.iter().any(is_per_class)
}

/// Whether a resource is named in a domain outside of Kubernetes, as `example.com/gpu` is.
fn is_extended_resource(name: &str) -> bool {
    name.contains('/') && !name.contains("kubernetes.io/")
}

fn has_pod_level_resources(pod: &Value) -> bool {
    ["requests", "limits"].into_iter().any(|field| {
        let resources = pod.at(&["spec", "resources", field]).and_then(Value::as_object);
        resources.is_some_and(|resources| resources.keys().any(|name| is_pod_level_resource(name)))
    })
}

fn regular_and_init_containers(pod: &Value) -> impl Iterator<Item = &Value> {
    containers(pod, "containers").iter().chain(containers(pod, "initContainers"))
}

/// Whether a pod has an active deadline, which puts it into the scope `Terminating`.
fn has_deadline(pod: &Value) -> bool {
    pod.at(&["spec", "activeDeadlineSeconds"]).and_then(Value::as_i64).is_some_and(|seconds| 0 <= seconds)
}

/// Whether a pod's QoS class is `BestEffort`. If its status has no class yet, the containers decide.
fn is_best_effort(pod: &Value) -> bool {
    let class = pod.str_at(&["status", "qosClass"]);
    if !class.is_empty() {
        return class == "BestEffort";
    }

    let sets_cpu_or_memory = |container: &Value| {
        let mut all =
            ["requests", "limits"].into_iter().flat_map(|field| amounts(container, &["resources", field]));
        all.any(|(name, amount)| matches!(name.as_str(), "cpu" | "memory") && !amount.is_zero())
    };
    !regular_and_init_containers(pod).any(sets_cpu_or_memory)
}

fn has_cross_namespace_affinity(pod: &Value) -> bool {
    let crosses_namespaces = |term: &Value| {
        !term.items_at(&["namespaces"]).is_empty() || term.present("namespaceSelector").is_some()
    };

    ["podAffinity", "podAntiAffinity"].into_iter().any(|field| {
        let terms = |list: &str| pod.items_at(&["spec", "affinity", field, list]).iter();
        let required = terms("requiredDuringSchedulingIgnoredDuringExecution");
        let preferred = terms("preferredDuringSchedulingIgnoredDuringExecution")
            .filter_map(|weighted| weighted.get("podAffinityTerm"));
        required.chain(preferred).any(crosses_namespaces)
    })
}

/// Whether a scope's requirement matches an object's class name. A scope without a requirement means `Exists`.
fn selects_class(selector: Option<&Value>, class: Option<&str>) -> bool {
    let Some(selector) = selector else { return class.is_some() };

    let values = selector.items_at(&["values"]);
    let is_listed = class.is_some_and(|class| values.iter().any(|value| value.as_str() == Some(class)));
    match selector.str_at(&["operator"]) {
        "In" => is_listed,
        "NotIn" => !is_listed,
        "Exists" => class.is_some(),
        "DoesNotExist" => class.is_none(),
        _ => false,
    }
}

/// Returns the VolumeAttributesClasses that a claim requests, has, or is being changed to.
fn volume_attributes_classes(claim: &Value) -> BTreeSet<&str> {
    let paths: [&[&str]; 3] = [
        &["spec", "volumeAttributesClassName"],
        &["status", "currentVolumeAttributesClassName"],
        &["status", "modifyVolumeStatus", "targetVolumeAttributesClassName"],
    ];
    paths.into_iter().map(|path| claim.str_at(path)).filter(|name| !name.is_empty()).collect()
}

/// Translates requests and limits into the names that quotas use, such as `requests.cpu` and `limits.memory`.
fn usage_by_quota_name(requests: &Amounts, limits: &Amounts) -> Amounts {
    let mut usage = Amounts::from([("pods".to_owned(), Quantity::of(1))]);
    for name in ["cpu", "memory", "ephemeral-storage"] {
        if let Some(request) = requests.get(name) {
            usage.insert(name.to_owned(), *request);
            usage.insert(format!("requests.{name}"), *request);
        }
        if let Some(limit) = limits.get(name) {
            usage.insert(format!("limits.{name}"), *limit);
        }
    }

    for (name, request) in requests {
        let is_huge_pages = name.starts_with("hugepages-");
        let is_device_class = name.starts_with("deviceclass.resource.kubernetes.io/");
        if is_huge_pages {
            usage.insert(name.clone(), *request);
        }
        if is_huge_pages || is_device_class || is_extended_resource(name) {
            usage.insert(format!("requests.{name}"), *request);
        }
    }
    usage
}

fn pod_usage(pod: &Value, now: Timestamp) -> Amounts {
    let mut usage = Amounts::from([("count/pods".to_owned(), Quantity::of(1))]);
    if has_stopped(pod, now) {
        return usage;
    }

    let mut requests = of_pod(pod, "requests");
    let mut limits = of_pod(pod, "limits");

    // The runtime's overhead adds to every request, but only to the limits that the pod sets.
    let overhead = amounts(pod, &["spec", "overhead"]);
    add(&mut requests, &overhead);
    for (name, quantity) in &overhead {
        limits.entry(name.clone()).and_modify(|limit| *limit = limit.plus(*quantity));
    }

    add(&mut usage, &usage_by_quota_name(&requests, &limits));
    usage
}

/// Whether a pod no longer uses compute resources: it has finished, or the grace period of its deletion is over.
fn has_stopped(pod: &Value, now: Timestamp) -> bool {
    let has_finished = matches!(pod.str_at(&["status", "phase"]), "Failed" | "Succeeded");
    let grace = pod.at(&["metadata", "deletionGracePeriodSeconds"]).and_then(Value::as_i64);
    let deleted = pod.deletion_timestamp().and_then(|time| time.parse::<Timestamp>().ok());
    let is_overdue =
        deleted.zip(grace).is_some_and(|(time, grace)| time.as_second() + grace < now.as_second());
    has_finished || is_overdue
}

fn service_usage(service: &Value) -> Amounts {
    let ports = service.items_at(&["spec", "ports"]);
    let service_type = service.str_at(&["spec", "type"]);
    let allocates = service.at(&["spec", "allocateLoadBalancerNodePorts"]).and_then(Value::as_bool);
    let has_node_port = |port: &&Value| port.get("nodePort").and_then(Value::as_i64).unwrap_or(0) != 0;

    let node_ports = match service_type {
        "LoadBalancer" if allocates == Some(false) => ports.iter().filter(has_node_port).count(),
        "LoadBalancer" | "NodePort" => ports.len(),
        _ => 0,
    };
    let load_balancers = usize::from(service_type == "LoadBalancer");

    let quantity = |count: usize| Quantity::of(i64::try_from(count).unwrap_or(i64::MAX));
    // These are in the order of `SERVICE_RESOURCES`.
    let counts = [1, 1, load_balancers, node_ports].map(quantity);
    SERVICE_RESOURCES.into_iter().map(str::to_owned).zip(counts).collect()
}

fn claim_usage(claim: &Value) -> Amounts {
    let mut resources = vec![("persistentvolumeclaims", Quantity::of(1))];
    let storage = |path: &[&str]| amounts(claim, path).get("storage").copied();
    if let Some(requested) = storage(&["spec", "resources", "requests"]) {
        let allocated = storage(&["status", "allocatedResources"]).unwrap_or(requested);
        resources.push(("requests.storage", requested.max(allocated).rounded_up()));
    }

    let class = match claim.str_at(&["metadata", "annotations", "volume.beta.kubernetes.io/storage-class"]) {
        "" => claim.str_at(&["spec", "storageClassName"]),
        annotated => annotated,
    };

    // Each resource counts for the namespace as a whole, and again for the claim's storage class.
    let mut usage = Amounts::from([("count/persistentvolumeclaims".to_owned(), Quantity::of(1))]);
    for (name, amount) in resources {
        usage.insert(name.to_owned(), amount);
        if !class.is_empty() {
            usage.insert(format!("{class}{STORAGE_CLASS_SUFFIX}{name}"), amount);
        }
    }
    usage
}

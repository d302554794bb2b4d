//! LimitRanger: applies the defaults of a namespace's LimitRanges to containers, and enforces their bounds.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use coffer_auth::ports::{Admission, Admit, GroupResource, Objects, Operation};
use coffer_types::codec::quantity::Fixed as Quantity;
use coffer_types::meta::Meta as _;
use coffer_types::{Status, Value};

use super::forbid;
use crate::quota::amounts::{Amounts, amounts, containers, of_pod};

/// The annotation in which a pod records the default requests and limits that it received from a LimitRange.
const ANNOTATION: &str = "kubernetes.io/limit-ranger";
/// The largest quantity whose thousandths fit into Go's `int64`.
const MAX_EXACT_QUANTITY: i128 = (i64::MAX / 1000) as i128;

/// Applies LimitRanges to pods and PersistentVolumeClaims.
pub struct LimitRanges {
    objects: Arc<dyn Objects>,
}

impl LimitRanges {
    /// Creates the plugin, which reads LimitRanges from `objects`.
    pub fn new(objects: Arc<dyn Objects>) -> Self {
        Self { objects }
    }

    /// Returns the namespace's LimitRanges, or none if the request is not subject to them.
    async fn ranges(&self, request: &Admission<'_>) -> Result<Vec<Value>, Status> {
        let attributes = request.attributes;
        let is_limited = attributes.group.is_empty()
            && matches!(
                (attributes.resource.as_str(), attributes.subresource.as_str(), request.operation),
                ("pods", "", Operation::Create)
                    | ("pods", "resize", Operation::Update)
                    | ("persistentvolumeclaims", "", Operation::Create | Operation::Update)
            );
        let is_being_deleted = request.old.is_some_and(|old| old.deletion_timestamp().is_some());
        if !is_limited || is_being_deleted {
            return Ok(Vec::new());
        }

        self.objects.list(&GroupResource::new("", "limitranges"), &attributes.namespace).await
    }
}

#[async_trait]
impl Admit for LimitRanges {
    async fn mutate(
        &self,
        request: &Admission<'_>,
        object: Option<&mut Value>,
        _warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let Some(pod) = object.filter(|_| request.attributes.resource == "pods") else { return Ok(()) };
        for range in self.ranges(request).await? {
            set_defaults(pod, &range);
        }
        Ok(())
    }

    async fn validate(
        &self,
        request: &Admission<'_>,
        object: Option<&Value>,
        _warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let Some(object) = object else { return Ok(()) };

        for range in self.ranges(request).await? {
            let violations = match request.attributes.resource.as_str() {
                "pods" => pod_violations(object, &range),
                _ => claim_violations(object, &range),
            };
            match &violations[..] {
                [] => {}
                [only] => return Err(forbid(request, Some(object), only)),
                several => return Err(forbid(request, Some(object), format!("[{}]", several.join(", ")))),
            }
        }
        Ok(())
    }
}

fn items(range: &Value) -> &[Value] {
    range.items_at(&["spec", "limits"])
}

/// Fills in the requests and limits that a pod's containers omit, and lists them in an annotation of the pod.
fn set_defaults(pod: &mut Value, range: &Value) {
    let requests = container_defaults(range, "defaultRequest");
    let limits = container_defaults(range, "default");

    let mut changes = Vec::new();
    for (list, kind) in [("containers", "container"), ("initContainers", "init container")] {
        let containers =
            pod.get_mut("spec").and_then(|spec| spec.get_mut(list)).and_then(Value::as_array_mut);
        for container in containers.into_iter().flatten() {
            let name = container.str_at(&["name"]).to_owned();
            for (field, noun, defaults) in [("requests", "request", &requests), ("limits", "limit", &limits)]
            {
                let added = add_missing(container, field, defaults);
                if !added.is_empty() {
                    changes.push(format!("{} {noun} for {kind} {name}", added.join(", ")));
                }
            }
        }
    }

    if !changes.is_empty() {
        let summary = format!("LimitRanger plugin set: {}", changes.join("; "));
        pod.set(&["metadata", "annotations", ANNOTATION], summary);
    }
}

/// Returns a LimitRange's `default` or `defaultRequest` quantities for containers. A later item wins.
fn container_defaults<'a>(range: &'a Value, field: &str) -> BTreeMap<&'a String, &'a Value> {
    let mut defaults = BTreeMap::new();
    for item in items(range).iter().filter(|item| item.str_at(&["type"]) == "Container") {
        defaults.extend(item.get(field).and_then(Value::as_object).into_iter().flatten());
    }
    defaults
}

/// Adds the defaults that a container's `requests` or `limits` lack, and returns the names of those resources.
fn add_missing<'a>(
    container: &mut Value,
    field: &str,
    defaults: &BTreeMap<&'a String, &Value>,
) -> Vec<&'a str> {
    let mut added = Vec::new();
    for (&resource, &quantity) in defaults {
        let path = ["resources", field, resource.as_str()];
        if container.at(&path).is_none() {
            container.set(&path, quantity.clone());
            added.push(resource.as_str());
        }
    }
    added
}

fn pod_violations(pod: &Value, range: &Value) -> Vec<String> {
    let mut violations = Vec::new();
    for item in items(range) {
        match item.str_at(&["type"]) {
            "Container" => {
                for container in containers(pod, "containers").iter().chain(containers(pod, "initContainers"))
                {
                    let requests = amounts(container, &["resources", "requests"]);
                    let limits = amounts(container, &["resources", "limits"]);
                    violations.extend(item_violations(item, &requests, &limits));
                }
            }
            "Pod" => {
                violations.extend(item_violations(item, &of_pod(pod, "requests"), &of_pod(pod, "limits")))
            }
            _ => {}
        }
    }
    violations
}

/// Checks the requests and limits of a container or a whole pod against one item of a LimitRange.
fn item_violations(item: &Value, requests: &Amounts, limits: &Amounts) -> Vec<String> {
    let minimums = bounds(item, "min").filter_map(|bound| bound.check_minimum(requests, limits));
    let maximums = bounds(item, "max").filter_map(|bound| bound.check_maximum(requests, limits));
    let ratios = bounds(item, "maxLimitRequestRatio").filter_map(|bound| bound.check_ratio(requests, limits));
    minimums.chain(maximums).chain(ratios).collect()
}

fn claim_violations(claim: &Value, range: &Value) -> Vec<String> {
    let requests = amounts(claim, &["spec", "resources", "requests"]);

    let mut violations = Vec::new();
    for item in items(range).iter().filter(|item| item.str_at(&["type"]) == "PersistentVolumeClaim") {
        violations
            .extend(bounds(item, "min").filter_map(|bound| bound.check_minimum(&requests, &Amounts::new())));
        violations.extend(bounds(item, "max").filter_map(|bound| bound.check_maximum_request(&requests)));
    }
    violations
}

/// A LimitRange's minimum, maximum or ratio for one resource. Each check returns upstream's message if the bound is
/// violated.
struct Bound<'a> {
    /// What the bound applies to: `Container`, `Pod` or `PersistentVolumeClaim`.
    kind: &'a str,
    resource: String,
    value: Quantity,
}

fn bounds<'a>(item: &'a Value, field: &str) -> impl Iterator<Item = Bound<'a>> {
    let kind = item.str_at(&["type"]);
    amounts(item, &[field]).into_iter().map(move |(resource, value)| Bound { kind, resource, value })
}

impl Bound<'_> {
    fn check_minimum(&self, requests: &Amounts, limits: &Amounts) -> Option<String> {
        let rule = self.describe("minimum");
        let Some(request) = requests.get(&self.resource) else {
            return Some(format!("{rule}.  No request is specified"));
        };
        if is_less(*request, self.value) {
            return Some(format!("{rule}, but request is {request}"));
        }

        let limit = limits.get(&self.resource)?;
        is_less(*limit, self.value).then(|| format!("{rule}, but limit is {limit}"))
    }

    fn check_maximum(&self, requests: &Amounts, limits: &Amounts) -> Option<String> {
        let rule = self.describe("maximum");
        let Some(limit) = limits.get(&self.resource) else {
            return Some(format!("{rule}.  No limit is specified"));
        };
        if is_less(self.value, *limit) {
            return Some(format!("{rule}, but limit is {limit}"));
        }

        let request = requests.get(&self.resource)?;
        is_less(self.value, *request).then(|| format!("{rule}, but request is {request}"))
    }

    /// Checks the maximum for a PersistentVolumeClaim, where it applies to the request instead of the limit.
    fn check_maximum_request(&self, requests: &Amounts) -> Option<String> {
        let rule = self.describe("maximum");
        let Some(request) = requests.get(&self.resource) else {
            return Some(format!("{rule}.  No request is specified"));
        };
        is_less(self.value, *request).then(|| format!("{rule}, but request is {request}"))
    }

    #[allow(clippy::cast_precision_loss)]
    fn check_ratio(&self, requests: &Amounts, limits: &Amounts) -> Option<String> {
        let Self { kind, resource, value } = self;
        let rule = format!("{resource} max limit to request ratio per {kind} is {value}");

        let nonzero = |amounts: &Amounts| amounts.get(resource).copied().filter(|it| !it.is_zero());
        let Some(request) = nonzero(requests) else {
            return Some(format!("{rule}, but no request is specified or request is 0"));
        };
        let Some(limit) = nonzero(limits) else {
            return Some(format!("{rule}, but no limit is specified or limit is 0"));
        };

        let ratio = limit.thousandths() as f64 / request.thousandths() as f64;
        let max_ratio = value.thousandths() as f64 / 1000.0;
        (max_ratio < ratio).then(|| format!("{rule}, but provided ratio is {ratio:.6}"))
    }

    fn describe(&self, extreme: &str) -> String {
        format!("{extreme} {} usage per {} is {}", self.resource, self.kind, self.value)
    }
}

/// Compares two quantities with upstream's precision: in thousandths, or in whole units if either is very large.
fn is_less(left: Quantity, right: Quantity) -> bool {
    if left.whole().max(right.whole()) <= MAX_EXACT_QUANTITY {
        left.thousandths() < right.thousandths()
    } else {
        left.whole() < right.whole()
    }
}

//! Priority: sets a pod's priority and preemption policy from its PriorityClass, and allows only one default class.

use std::sync::Arc;

use async_trait::async_trait;
use coffer_auth::ports::{Admission, Admit, GroupResource, Objects, Operation};
use coffer_types::meta::Meta as _;
use coffer_types::{Status, Value};

use super::{forbid, is_core};

const DEFAULT_PREEMPTION_POLICY: &str = "PreemptLowerPriority";

/// Resolves the PriorityClass of each new pod.
pub struct PodPriority {
    objects: Arc<dyn Objects>,
}

/// The values that a pod takes from its PriorityClass.
struct Priority {
    /// Empty if the pod names no class and the cluster has no default class.
    class_name: String,
    value: i64,
    preemption_policy: String,
}

impl PodPriority {
    /// Creates the plugin, which reads PriorityClasses from `objects`.
    pub fn new(objects: Arc<dyn Objects>) -> Self {
        Self { objects }
    }

    /// Returns the priority of the class that a pod names, or else that of the default class.
    async fn resolve(&self, request: &Admission<'_>, pod: &Value) -> Result<Priority, Status> {
        let name = pod.str_at(&["spec", "priorityClassName"]);
        if !name.is_empty() {
            let class = self.objects.get(&priority_classes(), "", name, false).await?;
            let missing =
                || forbid(request, Some(pod), format!("no PriorityClass with name {name} was found"));
            return class.as_ref().map(Priority::of).ok_or_else(missing);
        }

        // A race can leave several default classes behind. The one with the lowest value applies.
        let classes = self.objects.list(&priority_classes(), "").await?;
        let defaults = classes.iter().filter(|class| is_default(class)).map(Priority::of);
        Ok(defaults.min_by_key(|priority| priority.value).unwrap_or_else(|| Priority {
            class_name: String::new(),
            value: 0,
            preemption_policy: DEFAULT_PREEMPTION_POLICY.to_owned(),
        }))
    }
}

impl Priority {
    fn of(class: &Value) -> Self {
        let preemption_policy = match class.str_at(&["preemptionPolicy"]) {
            "" => DEFAULT_PREEMPTION_POLICY,
            policy => policy,
        };
        Self {
            class_name: class.name().to_owned(),
            value: class.get("value").and_then(Value::as_i64).unwrap_or_default(),
            preemption_policy: preemption_policy.to_owned(),
        }
    }

    /// Writes the priority into a new pod. Fails if the pod already has a different value or preemption policy.
    fn apply(self, pod: &mut Value) -> Result<(), String> {
        let Self { class_name, value, preemption_policy } = self;
        if let Some(given) = pod.at(&["spec", "priority"]).and_then(Value::as_i64)
            && given != value
        {
            return Err(format!(
                "the integer value of priority ({given}) must not be provided in pod spec; priority admission \
                 controller computed {value} from the given PriorityClass name"
            ));
        }

        let given = pod.str_at(&["spec", "preemptionPolicy"]);
        if !given.is_empty() && given != preemption_policy {
            return Err(format!(
                "the string value of PreemptionPolicy ({given}) must not be provided in pod spec; priority \
                 admission controller computed {preemption_policy} from the given PriorityClass name"
            ));
        }

        if !class_name.is_empty() {
            pod.set(&["spec", "priorityClassName"], class_name);
        }
        pod.set(&["spec", "priority"], value);
        pod.set(&["spec", "preemptionPolicy"], preemption_policy);
        Ok(())
    }
}

#[async_trait]
impl Admit for PodPriority {
    async fn mutate(
        &self,
        request: &Admission<'_>,
        object: Option<&mut Value>,
        _warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let Some(pod) = object.filter(|_| is_core(request, "pods")) else { return Ok(()) };

        match (request.operation, request.old) {
            (Operation::Create, _) => {
                let priority = self.resolve(request, pod).await?;
                priority.apply(pod).map_err(|message| forbid(request, Some(pod), message))?;
            }
            (Operation::Update, Some(old)) => keep_omitted_fields(pod, old),
            _ => {}
        }
        Ok(())
    }

    /// Rejects a PriorityClass that would become a second default.
    async fn validate(
        &self,
        request: &Admission<'_>,
        object: Option<&Value>,
        _warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let attributes = request.attributes;
        let resource = priority_classes();
        let writes_class = matches!(request.operation, Operation::Create | Operation::Update)
            && attributes.group == resource.group
            && attributes.resource == resource.resource
            && attributes.subresource.is_empty();
        let Some(class) = object.filter(|_| writes_class) else { return Ok(()) };
        if !is_default(class) || request.old.is_some_and(is_default) {
            return Ok(());
        }

        let classes = self.objects.list(&resource, "").await?;
        let Some(other) = classes.iter().find(|other| is_default(other) && other.name() != class.name())
        else {
            return Ok(());
        };
        let message = format!(
            "PriorityClass {} is already marked as default. Only one default can exist",
            other.name()
        );
        Err(forbid(request, object, message))
    }
}

/// Copies the priority fields from the stored pod if an update omits them.
fn keep_omitted_fields(pod: &mut Value, old: &Value) {
    for field in ["priority", "preemptionPolicy"] {
        let path = ["spec", field];
        if let (None, Some(stored)) = (pod.at(&path), old.at(&path)) {
            pod.set(&path, stored.clone());
        }
    }
}

fn priority_classes() -> GroupResource {
    GroupResource::new("scheduling.k8s.io", "priorityclasses")
}

fn is_default(class: &Value) -> bool {
    class.get("globalDefault").and_then(Value::as_bool) == Some(true)
}

//! Requests a type check of each new generation of a ValidatingAdmissionPolicy.

use coffer_auth::ports::{GroupResource, ServedResource};
use coffer_types::Value;

use super::{Action, Controller, Event, Key, Mirror, OptionalController, Target, queue};

/// The controller that type-checks each new generation of a ValidatingAdmissionPolicy, for its `status.typeChecking`.
#[derive(Default)]
pub(super) struct PolicyStatus {
    /// The policies whose `status.observedGeneration` is behind their generation.
    unchecked: Mirror,
}

fn policies() -> GroupResource {
    GroupResource::new("admissionregistration.k8s.io", "validatingadmissionpolicies")
}

fn is_behind(policy: &Value) -> bool {
    let number = |path: &[&str]| policy.at(path).and_then(Value::as_i64).unwrap_or_default();
    number(&["status", "observedGeneration"]) < number(&["metadata", "generation"])
}

impl Controller for PolicyStatus {
    fn name(&self) -> &'static str {
        "validatingadmissionpolicy-status"
    }

    fn watches(&self, _served: &[ServedResource]) -> Vec<GroupResource> {
        vec![policies()]
    }

    fn optional(&self) -> Option<OptionalController> {
        Some(OptionalController::PolicyStatus)
    }

    fn step(&mut self, event: Event) -> Vec<Action> {
        match event {
            Event::Changed(_, change) => queue(self.unchecked.apply_if(change, is_behind)),
            Event::Resync => queue(self.unchecked.keys()),
            _ => Vec::new(),
        }
    }

    fn reconcile(&self, key: &Key) -> Vec<Action> {
        let check = |policy: &Value| Action::CheckTypes(Target::of(&policies(), policy), policy.clone());
        self.unchecked.get("", &key.name).map(check).into_iter().collect()
    }
}

/// Returns the policy with a status that records the `warnings` of its type check.
pub(super) fn checked(mut policy: Value, warnings: Vec<Value>) -> Value {
    let generation = policy.at(&["metadata", "generation"]).cloned().unwrap_or_default();
    policy.set(&["status", "observedGeneration"], generation);
    policy.set(&["status", "typeChecking"], Value::object());
    if !warnings.is_empty() {
        policy.set(&["status", "typeChecking", "expressionWarnings"], warnings);
    }
    policy
}

#[cfg(test)]
mod tests {
    use coffer_auth::ports::Change;

    use super::super::tests::act;
    use super::*;

    #[test]
    fn a_generation_is_checked_until_its_status_is_stored() {
        let new = Value::from([("metadata", Value::from([("generation", 1)]))]);
        let done = checked(new.clone(), Vec::new());
        let changed = |change| Event::Changed(policies(), change);
        let mut controller = PolicyStatus::default();
        for (step, (event, checks)) in [
            (changed(Change::Reset(vec![new.clone()])), 1),
            (Event::Resync, 1),
            (changed(Change::Applied(done.clone().into())), 0),
            (Event::Resync, 0),
            (changed(Change::Applied(new.clone().into())), 1),
            (Event::Resync, 1),
            (changed(Change::Deleted(new.into())), 0),
            (Event::Resync, 0),
            (changed(Change::Reset(vec![done])), 0),
        ]
        .into_iter()
        .enumerate()
        {
            assert_eq!(act(&mut controller, event).len(), checks, "step {step}");
        }
    }
}

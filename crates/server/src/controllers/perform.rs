//! Performs the actions of controllers.
//!
//! The garbage collector and the namespace controller delete as upstream's service accounts, so admission can deny
//! that.

use std::time::Duration;

use coffer_admission::policies::type_checking;
use coffer_auth::ports::{Deletion, GroupResource, Objects, ServedResource};
use coffer_types::meta::{Meta as _, split_api_version};
use coffer_types::time::Clock;
use coffer_types::{Status, Value};

use super::{
    Action, Edit, Event, Key, Owner, Precondition, Report, Target, core, custom_resources, policy_status,
};

/// How often an edit or a deletion is attempted on a freshly read object while it meets conflicts.
const EDIT_ATTEMPTS: usize = 8;
/// The estimated seconds until the objects of a deleted namespace or CRD are gone, if they have finalizers or their
/// deletion failed. It sets the delay before a namespace is emptied again.
const FINALIZER_ESTIMATE: u64 = 15;

/// What remains to be done for a controller after one of its actions has succeeded.
pub(super) enum Outcome {
    Done,
    /// Pass this result back to the controller.
    Feedback(Event),
    Reconcile(Key),
    Rewatch,
    Later(Duration, Event),
}

/// Performs one action of a controller. An edit or a deletion is skipped if its stored target fails `precondition`. A
/// result that the controller needs is returned as `Outcome::Feedback`.
pub(super) async fn perform(
    objects: &dyn Objects,
    clock: &dyn Clock,
    action: Action,
    precondition: Option<Precondition>,
) -> Result<Outcome, Status> {
    match action {
        Action::Create(resource, object) => match objects.create(&resource, object).await {
            Ok(_) => {}
            Err(status) if status.reason == "AlreadyExists" => {}
            Err(status) => return Err(status),
        },
        Action::Edit(target, edit) => apply_edit(objects, clock, &target, &edit, precondition).await?,
        // Type-check the expressions of a ValidatingAdmissionPolicy, and write the warnings to its status.
        Action::CheckTypes(target, policy) => {
            let warnings = type_checking::warnings(&policy, objects);
            let edit = Edit::ReplaceStatus(policy_status::checked(policy, warnings));
            apply_edit(objects, clock, &target, &edit, precondition).await?;
        }
        Action::Delete(target, propagation) => {
            delete(objects, &target, target.deletion(propagation), precondition).await?;
        }
        Action::Bind { namespace, pod, uid, node } => {
            ignore_gone(
                objects.update(&core("pods"), "binding", binding(&namespace, &pod, &uid, &node)).await,
            )?;
        }
        // These two delete the objects of a deleted namespace or CRD, and report what remains.
        Action::EmptyNamespace(namespace) => {
            let report = empty_namespace(objects, &namespace).await;
            return Ok(Outcome::Feedback(Event::Emptied { namespace, report }));
        }
        Action::EmptyResource(resource) => {
            let mut report = Report::default();
            empty_resource(objects, &resource, "", &mut report).await;
            // For a CRD, the event's `namespace` carries the CRD's name.
            let namespace = format!("{}.{}", resource.resource, resource.group);
            return Ok(Outcome::Feedback(Event::Emptied { namespace, report }));
        }
        Action::CheckOwners(target, owners) => {
            let absent = absent_owners(objects, &target.namespace, &owners).await?;
            return Ok(Outcome::Feedback(Event::OwnersChecked { dependent: target, absent }));
        }
        Action::Read { namespace, resources } => {
            let mut read = Vec::new();
            for resource in resources {
                let found = objects.cached(&resource, &namespace).await?;
                read.push((resource, found));
            }
            return Ok(Outcome::Feedback(Event::Read { namespace, objects: read, now: clock.now() }));
        }
        // The caller keeps the queue, the watches and the timers.
        Action::Reconcile(key) => return Ok(Outcome::Reconcile(key)),
        Action::Rewatch => return Ok(Outcome::Rewatch),
        Action::Later(after, event) => return Ok(Outcome::Later(after, *event)),
    }
    Ok(Outcome::Done)
}

/// Treats 404 and 409 as success of a controller's action. If anything is left to do, the watch delivers the change
/// that caused them.
fn ignore_gone<T>(result: Result<T, Status>) -> Result<(), Status> {
    match result {
        Ok(_) => Ok(()),
        Err(status) if matches!(status.code, 404 | 409) => Ok(()),
        Err(status) => Err(status),
    }
}

fn binding(namespace: &str, pod: &str, uid: &str, node: &str) -> Value {
    let mut binding = Value::object();
    binding.set_type("v1", "Binding");
    binding.set_meta_str("namespace", namespace);
    binding.set_meta_str("name", pod);
    binding.set_meta_str("uid", uid);
    binding.set(&["target"], Value::from([("kind", "Node"), ("name", node)]));
    binding
}

/// Reads the target, edits it and writes it back, retrying after a conflict. It does nothing if the target is gone,
/// fails the precondition or would not change.
async fn apply_edit(
    objects: &dyn Objects,
    clock: &dyn Clock,
    target: &Target,
    edit: &Edit,
    precondition: Option<Precondition>,
) -> Result<(), Status> {
    let mut conflict = None;
    for _ in 0..EDIT_ATTEMPTS {
        let found = objects.get(&target.resource, &target.namespace, &target.name, true).await?;
        let Some(object) = found.filter(|object| target.uid.is_empty() || object.uid() == target.uid) else {
            return Ok(());
        };
        if precondition.as_ref().is_some_and(|holds| !holds(&object)) {
            return Ok(());
        }

        let mut changed = object.clone();
        edit.apply(&mut changed, clock.now());
        if changed == object {
            return Ok(());
        }
        match objects.update(&target.resource, edit.subresource(), changed).await {
            Ok(_) => return Ok(()),
            Err(status) if status.code == 404 => return Ok(()),
            Err(status) if status.code == 409 => conflict = Some(status),
            Err(status) => return Err(status),
        }
    }
    conflict.map_or(Ok(()), Err)
}

/// Deletes the target. With a precondition, it deletes only the exact version of the object that has met it.
async fn delete(
    objects: &dyn Objects,
    target: &Target,
    mut deletion: Deletion,
    precondition: Option<Precondition>,
) -> Result<(), Status> {
    let Target { resource, namespace, name, uid } = target;
    for _ in 0..EDIT_ATTEMPTS {
        if let Some(holds) = &precondition {
            let stored = match objects.get(resource, namespace, name, true).await {
                Ok(Some(stored)) if stored.uid() == uid && holds(&stored) => stored,
                other => return ignore_gone(other),
            };
            deletion.resource_version = Some(stored.resource_version().to_owned());
        }
        match objects.delete(resource, namespace, name, &deletion).await {
            Err(status) if status.code == 409 && precondition.is_some() => {}
            outcome => return ignore_gone(outcome),
        }
    }
    Ok(())
}

/// Lists the objects to delete with a deleted namespace or, if `namespace` is "", with the resource's deleted CRD.
///
/// Another controller may have finished that deletion, and a user may have used the name again. So the namespace
/// or CRD is read after the list: if it is being deleted then, none of the listed objects belongs to a successor.
async fn list_for_deletion(
    objects: &dyn Objects,
    resource: &GroupResource,
    namespace: &str,
) -> Result<Vec<Value>, Status> {
    let found = objects.list(resource, namespace).await?;
    if found.is_empty() {
        return Ok(found);
    }

    let (parent, name) = match namespace {
        "" => (custom_resources::definitions(), format!("{}.{}", resource.resource, resource.group)),
        name => (core("namespaces"), name.to_owned()),
    };
    match objects.get(&parent, "", &name, true).await? {
        Some(stored) if stored.deletion_timestamp().is_some() => Ok(found),
        _ => Err(Status::conflict(&parent.group, &parent.resource, &name, "it is no longer being deleted")),
    }
}

/// Deletes every object in a namespace: pods first, and the rest once no pod is left.
async fn empty_namespace(objects: &dyn Objects, namespace: &str) -> Report {
    let mut report = Report::default();
    let mut served: Vec<ServedResource> =
        objects.served().iter().filter(|resource| resource.namespaced).cloned().collect();
    served.sort_by_key(|resource| resource.name != core("pods"));
    for resource in served {
        empty_resource(objects, &resource.name, namespace, &mut report).await;
        if resource.name == core("pods") && report != Report::default() {
            break;
        }
    }
    report.remaining.sort();
    report.finalizers.sort();
    report
}

/// Deletes the objects of one resource in `namespace`, or in all namespaces for "", and adds what remains to
/// `report`.
async fn empty_resource(
    objects: &dyn Objects,
    resource: &GroupResource,
    namespace: &str,
    report: &mut Report,
) {
    let found = match list_for_deletion(objects, resource, namespace).await {
        Ok(found) => found,
        Err(status) => return report.errors.push(status.message),
    };

    let mut first_error = None;
    for object in found.iter().filter(|object| object.deletion_timestamp().is_none()) {
        let deletion =
            Target::of(resource, object).deletion(Some(coffer_auth::ports::Propagation::Background));
        let deleted = objects.delete(resource, object.namespace(), object.name(), &deletion).await;
        let Err(status) = ignore_gone(deleted) else { continue };
        first_error.get_or_insert(status.message);
        report.estimate = report.estimate.max(FINALIZER_ESTIMATE);
        // A dead webhook would cost its timeout for each object, while other namespaces wait.
        if 500 <= status.code {
            break;
        }
    }
    report.errors.extend(first_error);

    let left = if found.is_empty() { Ok(found) } else { objects.list(resource, namespace).await };
    let left = match left {
        Ok(left) => left,
        Err(status) => return report.errors.push(status.message),
    };
    if left.is_empty() {
        return;
    }
    add_remaining(report, resource, &left);
}

/// Adds the objects that are `left` of a resource to `report`, with their finalizers and grace periods.
fn add_remaining(report: &mut Report, resource: &GroupResource, left: &[Value]) {
    report.estimate = report.estimate.max(1);
    for object in left {
        let grace = object.at(&["metadata", "deletionGracePeriodSeconds"]).and_then(Value::as_i64);
        report.estimate = report.estimate.max(grace.and_then(|grace| u64::try_from(grace).ok()).unwrap_or(0));
        for finalizer in object.finalizers() {
            report.estimate = report.estimate.max(FINALIZER_ESTIMATE);
            match report.finalizers.iter_mut().find(|(name, _)| name == finalizer) {
                Some((_, count)) => *count += 1,
                None => report.finalizers.push((finalizer.to_owned(), 1)),
            }
        }
    }
    report.remaining.push((format!("{}.{}", resource.resource, resource.group), left.len()));
}

/// Returns the UIDs of the owners that do not exist. An owner of a kind that is not served counts as existing,
/// because its CRD may return and nothing may be deleted on a guess.
async fn absent_owners(
    objects: &dyn Objects,
    namespace: &str,
    owners: &[Owner],
) -> Result<Vec<String>, Status> {
    let served = objects.served();
    let mut absent = Vec::new();
    for owner in owners {
        let (group, _) = split_api_version(&owner.api_version);
        let resource =
            served.iter().find(|resource| resource.name.group == group && resource.kind == owner.kind);
        let Some(resource) = resource else { continue };
        // A cluster-scoped dependent cannot name the namespace of its owner.
        if resource.namespaced && namespace.is_empty() {
            continue;
        }
        let owner_namespace = if resource.namespaced { namespace } else { "" };
        let found = objects.get(&resource.name, owner_namespace, &owner.name, true).await?;
        // A reference without a UID matches any object of that name.
        if found.is_none_or(|found| !owner.uid.is_empty() && found.uid() != owner.uid) {
            absent.push(owner.uid.clone());
        }
    }
    Ok(absent)
}

//! DELETE: removes an object at once, or marks it for deletion after its grace period and finalizers.

use std::time::Duration;

use async_trait::async_trait;
use coffer_auth::ports::Decision;
use coffer_store::registry::{Current, DeleteCheck, Preconditions, ReadAt, Updater};
use coffer_types::meta::Meta as _;
use coffer_types::time::{Timestamp, rfc3339};
use coffer_types::{Status, Value};
use http::{Response, StatusCode};

use super::answer::{accept_object, answer_object};
use super::call::{Call, Output};
use super::finalizers;
use super::options::{DeleteOptions, WriteOptions};
use super::write::Scope;
use crate::body::Body;
use crate::negotiate::{self, Accepted, Offers, Shape};
use crate::resources::Resource;
use crate::{respond, service_addresses, wire};

/// How often a deletion is attempted on a changing object before the client gets a conflict.
const ATTEMPTS: usize = 8;

pub(super) async fn handle(call: &mut Call, resource: &Resource) -> Result<Response<Body>, Status> {
    let mut accepted = accept_object(call, &resource.info)?;
    let options = read_options(call).await?;
    if options.ignore_read_error {
        return delete_unreadable(call, resource, accepted, &options).await;
    }

    let write = WriteOptions { dry_run: options.dry_run, ..WriteOptions::default() };
    let mut scope = Scope::of_call(call, resource, write);
    let outcome = run(&mut scope, &options).await;
    let warnings = std::mem::take(&mut scope.warnings);
    drop(scope);
    call.warnings.extend(warnings);

    let deleted = outcome?;
    let code = if !deleted.gone && options.orphan_dependents == Some(false) {
        StatusCode::ACCEPTED
    } else {
        StatusCode::OK
    };
    if deleted.gone && !resource.info.behaviour.returns_deleted {
        let status = success(resource, &deleted);
        // A Status has no Table and no metadata of its own.
        accepted.shape = Shape::Object;
        let bytes = wire::encode_status(&status, accepted.media);
        return Ok(respond::encoded(code, &accepted, bytes, &call.headers, &call.query));
    }
    answer_object(call, resource, &accepted, code, &deleted.output)
}

/// The verb that a user needs, in addition to `delete`, to delete an object that cannot be read.
const UNSAFE_DELETE_VERB: &str = "unsafe-delete-ignore-read-errors";

/// Deletes an object that cannot be read. Its finalizers are unknown and admission cannot inspect it, so both are
/// skipped. The store rejects the deletion if the object is readable after all.
async fn delete_unreadable(
    call: &Call,
    resource: &Resource,
    mut accepted: Accepted,
    options: &DeleteOptions,
) -> Result<Response<Body>, Status> {
    // Besides `delete`, the user needs permission for a special verb.
    let mut attributes = call.attributes.clone();
    UNSAFE_DELETE_VERB.clone_into(&mut attributes.verb);
    let group = &resource.info.group;
    let name = &call.info.name;
    let forbidden = |why: String| Status::forbidden(group, &resource.info.plural, name, why);
    match call.server.authorizer.authorize(&attributes).await {
        (Decision::Allow(_), _) => {}
        (_, Some(error)) => {
            return Err(forbidden(format!(
                "error while checking permission for \"{UNSAFE_DELETE_VERB}\", {error}"
            )));
        }
        (Decision::Deny(reason) | Decision::NoOpinion(reason), None) => {
            return Err(forbidden(format!("not permitted to do \"{UNSAFE_DELETE_VERB}\", reason: {reason}")));
        }
    }

    let namespace = call.storage_namespace(resource);
    resource.registry()?.delete_unreadable(&namespace, name, options.dry_run).await?;
    if !options.dry_run {
        tracing::warn!(
            user = attributes.user.name,
            group,
            resource = resource.info.plural,
            namespace,
            name,
            "an object that cannot be read was deleted unread"
        );
    }

    // There is no object to return, so respond with a Status, even if the client has asked for a Table.
    let mut status = Value::from([("kind", "Status"), ("apiVersion", "v1")]);
    status.set(&["metadata"], Value::object());
    status.set(&["status"], "Success");
    status.set_str(&["details", "name"], name);
    status.set_str(&["details", "kind"], &resource.info.kind);
    status.set(&["code"], 200);
    accepted.shape = Shape::Object;
    let bytes = wire::encode_status(&status, accepted.media);
    Ok(respond::encoded(StatusCode::OK, &accepted, bytes, &call.headers, &call.query))
}

/// Reads the DeleteOptions from the body, or from the query if there is no body.
pub(super) async fn read_options(call: &mut Call) -> Result<DeleteOptions, Status> {
    let body = call.read_body().await?;
    if body.is_empty() {
        return DeleteOptions::from_query(&call.query);
    }
    let media = negotiate::content_type(&call.headers, Offers::BuiltIn)?;
    DeleteOptions::from_body(&wire::decode_delete_options(&body, media)?)
}

/// Builds the Status that reports a completed deletion.
fn success(resource: &Resource, deleted: &Deleted) -> Value {
    let mut status = Value::from([("kind", "Status"), ("apiVersion", "v1")]);
    status.set(&["metadata"], Value::object());
    status.set(&["status"], "Success");
    status.set_str(&["details", "name"], &deleted.name);
    status.set_str(&["details", "group"], &resource.info.group);
    status.set_str(&["details", "kind"], &resource.info.plural);
    status.set_str(&["details", "uid"], &deleted.uid);
    status
}

/// The result of a deletion.
pub(crate) struct Deleted {
    /// The object's last state if it is gone, and otherwise its current one.
    pub(crate) output: Output,
    /// Whether the object was removed. If not, it waits for its grace period or its finalizers.
    pub(crate) gone: bool,
    name: String,
    uid: String,
}

/// Deletes the object that `scope` names, or marks it for deletion if it has a grace period or finalizers.
pub(crate) async fn run(scope: &mut Scope<'_>, options: &DeleteOptions) -> Result<Deleted, Status> {
    for _ in 0..ATTEMPTS {
        match attempt(scope, options).await {
            // The object has changed since the plan was made, in a way that invalidates it.
            Err(status) if status.code == INTERRUPTED => {}
            outcome => return outcome,
        }
    }
    let info = &scope.resource.info;
    Err(Status::conflict(&info.group, &info.plural, &scope.name, super::update::MODIFIED))
}

/// Makes one attempt at a deletion. The object is removed at once, or marked with a deletion timestamp if a grace
/// period or finalizers hold it. Fails with [`INTERRUPTED`] if a concurrent change requires another attempt.
async fn attempt(scope: &mut Scope<'_>, options: &DeleteOptions) -> Result<Deleted, Status> {
    let resource = scope.resource;
    let registry = resource.registry()?;
    let stored = registry.get(&scope.namespace, &scope.name, ReadAt::Latest).await?;
    let object = resource.wire.read(&stored)?;
    check_preconditions(scope, options, &object, &stored.revision.to_string())?;
    scope.deletion = Some(options.to_value());

    // The result for an object that remains in the store after this request.
    let name = scope.name.clone();
    let uid = object.uid().to_owned();
    let still_present =
        |output: Output| Deleted { output, gone: false, name: name.clone(), uid: uid.clone() };

    // Decide the first step. `version` is the `resourceVersion` that the final removal requires, and `marked` the
    // object as this request has marked it, if the removal follows at once.
    let plan = plan(resource, options, &object, scope.server.clock.now());
    let mut version = options.resource_version.as_deref();
    let mut marked = None;
    match plan {
        // The object is already being deleted, and this request changes nothing.
        Plan::Pending => {
            // A graceful deletion that is already under way does not pass admission again.
            if resource.strategy.grace_period(&object, options.grace_period_seconds).is_none() {
                scope.admit_deletion(&object).await?;
            }
            return Ok(still_present(Output::Stored(stored)));
        }
        // Write the deletion timestamp. `Marker` decides again on the latest stored state, and leaves its decision in
        // `outcome`. It aborts the write with `INTERRUPTED` if there is nothing to mark.
        Plan::Mark(_) => {
            let preconditions = preconditions(options);
            let namespace = scope.namespace.clone();
            let name = scope.name.clone();
            let mut marker = Marker { scope, options, outcome: MarkOutcome::Marked };
            let result = if marker.scope.options.dry_run {
                marker
                    .update(Current { object: Some(object.clone()), revision: stored.revision })
                    .await
                    .map(Output::Value)
            } else {
                registry
                    .update(&namespace, &name, &preconditions, false, &mut marker)
                    .await
                    .map(Output::Stored)
            };

            // Return if the object has to stay. With `DeleteNow`, go on to remove it.
            match (result, marker.outcome) {
                (Ok(output), MarkOutcome::Marked) => return Ok(still_present(output)),
                // The required `resourceVersion` was checked when the mark was written, and the mark has changed it.
                (Ok(output), MarkOutcome::DeleteNow) => {
                    version = None;
                    marked = Some(output);
                }
                (Err(status), MarkOutcome::Pending(existing)) if status.code == INTERRUPTED => {
                    return Ok(still_present(Output::Value(*existing)));
                }
                (Err(status), MarkOutcome::DeleteNow) if status.code == INTERRUPTED => {}
                (Ok(output), MarkOutcome::Pending(_)) => return Ok(still_present(output)),
                (Err(status), _) => return Err(status),
            }
        }
        Plan::Now => {}
    }

    // Nothing holds the object, so it is removed now. `FinalCheck` vets the state that the store is about to remove.
    if scope.options.dry_run {
        scope.admit_deletion(&object).await?;
        return Ok(Deleted { output: Output::Value(object), gone: true, name, uid });
    }
    let namespace = scope.namespace.clone();
    let key = scope.name.clone();
    let mut check = FinalCheck { scope, options, version };
    let output = match (registry.delete(&namespace, &key, &preconditions(options), &mut check).await, marked)
    {
        (Ok(stored), _) => Output::Stored(stored),
        // A kubelet can react to this request's mark, and remove the pod first. The request has still succeeded.
        (Err(status), Some(marked)) if status.code == 404 => marked,
        (Err(status), _) => return Err(status),
    };

    // Free the cluster IPs of a removed Service.
    if service_addresses::is_service(scope) {
        service_addresses::release(scope.server, &object, None).await;
    }
    Ok(Deleted { output, gone: true, name, uid })
}

fn preconditions(options: &DeleteOptions) -> Preconditions {
    // The version is checked by `check_preconditions` instead, which has upstream's message for a deletion.
    Preconditions { uid: options.uid.clone(), resource_version: None }
}

/// Fails with 409 unless the object has the UID and `resourceVersion` that the options require.
pub(super) fn check_preconditions(
    scope: &Scope<'_>,
    options: &DeleteOptions,
    object: &Value,
    version: &str,
) -> Result<(), Status> {
    let info = &scope.resource.info;
    // Builds the error for the field `what`, in upstream's words.
    let conflict = |what: &str, wanted: &str, found: &str| -> Status {
        // Upstream checks these two kinds earlier, with a different message.
        let own_prefix = match info.kind.as_str() {
            "Namespace" => Some("Precondition"),
            "CustomResourceDefinition" => Some("precondition"),
            _ => None,
        };
        if let Some(word) = own_prefix {
            let why =
                format!("{word} failed: {what} in precondition: {wanted}, {what} in object meta: {found}");
            return Status::conflict(&info.group, &info.plural, &scope.name, why);
        }

        let hint = match what {
            "UID" => "been deleted and then recreated",
            _ => "been modified",
        };
        let why = format!(
            "the {what} in the precondition ({wanted}) does not match the {what} in record ({found}). \
             The object might have {hint}"
        );
        // Upstream reports the Events of both groups as the core kind.
        let group = if info.group == "events.k8s.io" { "" } else { &info.group };
        Status::conflict(group, &info.kind, &scope.name, why)
    };

    if let Some(wanted) = options.uid.as_deref().filter(|uid| *uid != object.uid()) {
        return Err(conflict("UID", wanted, object.uid()));
    }
    if let Some(wanted) = options.resource_version.as_deref().filter(|wanted| *wanted != version) {
        return Err(conflict("ResourceVersion", wanted, version));
    }
    Ok(())
}

/// The first step of a deletion, which depends on the object's grace period and finalizers.
#[derive(Debug, PartialEq)]
enum Plan {
    /// The object is removed at once.
    Now,
    /// The object is already being deleted, and nothing changes.
    Pending,
    /// The object is updated with a deletion timestamp, and is removed later.
    Mark(Box<Marked>),
}

#[derive(Debug, PartialEq)]
struct Marked {
    object: Value,
    /// Whether the object can be removed right after its deletion timestamp is written: its kind has grace periods, but
    /// it has none left and no finalizer.
    then_delete: bool,
}

/// Decides the first step of a deletion: removing the object now, marking it with a deletion timestamp, or nothing
/// (`Pending`) because it is already being deleted.
fn plan(resource: &Resource, options: &DeleteOptions, object: &Value, now: Timestamp) -> Plan {
    let grace = resource.strategy.grace_period(object, options.grace_period_seconds);
    let mut marked = object.clone();
    let mut graceful = false;
    // Work out the deletion timestamp on `marked`, a copy of the object. Only pods have a grace period. `graceful`
    // means that this request starts it (`NotDeleting`) or shortens it (`To`). `Force` means that it is used up, so
    // that only finalizers matter.
    if let Some(grace) = grace {
        match grace_change(object, options.grace_period_seconds) {
            GraceChange::Pending => return Plan::Pending,
            GraceChange::Force => {}
            GraceChange::To(deletion, grace) => {
                marked.set(&["metadata", "deletionTimestamp"], deletion.as_str());
                marked.set(&["metadata", "deletionGracePeriodSeconds"], grace);
                graceful = true;
            }
            GraceChange::NotDeleting => {
                mark(&mut marked, now, grace);
                graceful = true;
            }
        }
    }

    // The propagation policy adds or removes the garbage collector's finalizers.
    let existing: Vec<&str> = object.finalizers();
    if let Some(wanted) = finalizers::wanted(&existing, options) {
        set_finalizers(&mut marked, wanted);
    }
    resource.strategy.prepare_deletion(&mut marked);
    // `held` means that finalizers keep the object. It then gets a deletion timestamp even without a grace period. For
    // a Namespace or a CRD, nothing but the timestamp is set.
    let held = !resource.strategy.is_released(&marked);

    if held && !graceful {
        if marked.deletion_timestamp().is_none() {
            if resource.strategy.marks_time_only() {
                marked.set(&["metadata", "deletionTimestamp"], rfc3339(now).as_str());
            } else {
                mark(&mut marked, now, 0);
            }
        }
        return if marked == *object {
            Plan::Pending
        } else {
            Plan::Mark(Box::new(Marked { object: marked, then_delete: false }))
        };
    }
    if !graceful {
        return Plan::Now;
    }

    // Write the new grace period. If it is zero and no finalizer holds the object, the removal follows at once.
    let left = marked.at(&["metadata", "deletionGracePeriodSeconds"]).and_then(Value::as_i64).unwrap_or(0);
    Plan::Mark(Box::new(Marked { object: marked, then_delete: !held && left == 0 }))
}

fn set_finalizers(object: &mut Value, finalizers: Vec<String>) {
    if finalizers.is_empty() {
        object.remove(&["metadata", "finalizers"]);
    } else {
        let finalizers: Vec<Value> = finalizers.into_iter().map(Value::from).collect();
        object.set(&["metadata", "finalizers"], finalizers);
    }
}

/// Sets the deletion timestamp to `grace` seconds from now, and increments the generation if the object has one.
fn mark(object: &mut Value, now: Timestamp, grace: i64) {
    let end = now.checked_add(Duration::from_secs(u64::try_from(grace).unwrap_or(0))).unwrap_or(now);
    object.set(&["metadata", "deletionTimestamp"], rfc3339(end).as_str());
    object.set(&["metadata", "deletionGracePeriodSeconds"], grace);
    if let Some(generation) = object.at(&["metadata", "generation"]).and_then(Value::as_i64)
        && generation > 0
    {
        object.set(&["metadata", "generation"], generation + 1);
    }
}

/// How a deletion changes the grace period of an object whose kind is deleted gracefully.
enum GraceChange {
    /// The object is not being deleted yet.
    NotDeleting,
    /// The request does not shorten the grace period, so nothing changes.
    Pending,
    /// The object has no usable grace period, so only finalizers can hold it.
    Force,
    /// The grace period is shortened, to this deletion timestamp and this number of seconds.
    To(String, i64),
}

fn grace_change(object: &Value, wanted: Option<i64>) -> GraceChange {
    let Some(deletion) = object.deletion_timestamp() else { return GraceChange::NotDeleting };
    let grace = object.at(&["metadata", "deletionGracePeriodSeconds"]).and_then(Value::as_i64);
    // As upstream, zero counts as absent. A deletion that was interrupted between the mark and the removal leaves a
    // zero, which no later request could shorten.
    let Some(grace) = grace.filter(|grace| *grace != 0) else { return GraceChange::Force };
    let Some(wanted) = wanted.filter(|wanted| *wanted < grace) else { return GraceChange::Pending };

    let wanted = wanted.max(0);
    let end = deletion.parse::<Timestamp>().ok().and_then(|end| {
        end.checked_sub(Duration::from_secs(u64::try_from(grace - wanted).unwrap_or(0))).ok()
    });
    match end {
        Some(end) => GraceChange::To(rfc3339(end), wanted),
        None => GraceChange::Force,
    }
}

/// The code of an internal `Status` that aborts a store operation because the object's latest state needs another step
/// of deletion than was planned. It never leaves this file.
const INTERRUPTED: u16 = 0;

/// What the update that writes a deletion timestamp, [`Marker`], decided for the latest state of the object.
enum MarkOutcome {
    /// The object was marked, and waits for its grace period or its finalizers.
    Marked,
    /// Nothing holds the object, so it must be removed next.
    DeleteNow,
    /// Another request has already marked the object, which is in this state.
    Pending(Box<Value>),
}

/// The update that gives an object its deletion timestamp. It decides again for each state that the store passes to it,
/// because the object may have changed.
struct Marker<'s, 'a> {
    scope: &'s mut Scope<'a>,
    options: &'s DeleteOptions,
    outcome: MarkOutcome,
}

#[async_trait]
impl Updater for Marker<'_, '_> {
    async fn update(&mut self, current: Current) -> Result<Value, Status> {
        let Some(object) = current.object else {
            let info = &self.scope.resource.info;
            return Err(Status::not_found(&info.group, &info.plural, &self.scope.name));
        };
        check_preconditions(self.scope, self.options, &object, &current.revision.to_string())?;
        self.scope.admit_deletion(&object).await?;

        let interrupted = || Status::new(INTERRUPTED, "", "");
        match plan(self.scope.resource, self.options, &object, self.scope.server.clock.now()) {
            Plan::Now => {
                self.outcome = MarkOutcome::DeleteNow;
                Err(interrupted())
            }
            Plan::Pending => {
                self.outcome = MarkOutcome::Pending(Box::new(object));
                Err(interrupted())
            }
            Plan::Mark(marked) => {
                self.outcome = if marked.then_delete { MarkOutcome::DeleteNow } else { MarkOutcome::Marked };
                Ok(marked.object)
            }
        }
    }
}

/// The final check before an object is removed: no finalizer may hold it, and admission must allow it.
struct FinalCheck<'s, 'a> {
    scope: &'s mut Scope<'a>,
    options: &'s DeleteOptions,
    /// The `resourceVersion` that the object must still have.
    version: Option<&'s str>,
}

#[async_trait]
impl DeleteCheck for FinalCheck<'_, '_> {
    async fn check(&mut self, object: &Value) -> Result<(), Status> {
        let existing = object.finalizers();
        let held =
            finalizers::wanted(&existing, self.options).map_or(!existing.is_empty(), |left| !left.is_empty());
        if held || self.version.is_some_and(|version| version != object.resource_version()) {
            return Err(Status::new(INTERRUPTED, "", ""));
        }
        self.scope.admit_deletion(object).await
    }
}

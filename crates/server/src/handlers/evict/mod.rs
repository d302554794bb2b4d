//! POST pods/NAME/eviction: deletes a pod unless that would exceed its PodDisruptionBudget.
//!
//! The budget is charged in one atomic update before the pod is deleted, so concurrent evictions cannot exceed it,
//! even through several servers. Only kube-controller-manager computes and refills a budget.

mod rules;

use async_trait::async_trait;
use coffer_auth::ports::{GroupResource, Operation};
use coffer_store::registry::{Current, Preconditions, ReadAt, Updater};
use coffer_types::meta::Meta as _;
use coffer_types::time::rfc3339;
use coffer_types::validation::field::{FieldError, Path, to_status};
use coffer_types::{Status, Value};
use http::{Response, StatusCode};

use super::call::Call;
use super::options::{DeleteOptions, IGNORE_READ_ERROR, WriteOptions, WriteVerb};
use super::write::Scope;
use super::{delete, objects};
use crate::body::Body;
use crate::negotiate::{self, Offers};
use crate::resources::Resource;
use crate::respond;
use crate::wire::{self, Wire};

/// How often a pod in the phase Pending may change during its eviction before the client gets the conflict, as
/// upstream.
const ATTEMPTS: usize = 20;

pub(super) async fn handle(call: &mut Call, resource: &Resource) -> Result<Response<Body>, Status> {
    let accepted = negotiate::accept(&call.headers, Offers::Plain)?;
    let media = negotiate::content_type(&call.headers, Offers::BuiltIn)?;
    let body = call.read_body().await?;
    let options = WriteOptions::parse(&call.query, WriteVerb::Create)?;
    let wire = Wire::built_in("policy", "v1", "Eviction", None)
        .ok_or_else(|| Status::internal("no schema for Eviction"))?;
    let decoded = wire.decode(&body, media)?;

    let mut scope = Scope::of_call(call, resource, options);
    let outcome = async {
        let eviction = scope.check_strict_errors(decoded)?;
        let options = admit(&mut scope, eviction).await?;
        // Admission sees the Eviction, and not the deletion that it causes.
        scope.admission = false;
        scope.options.dry_run = options.dry_run;
        evict(&mut scope, &options).await
    }
    .await;
    let warnings = std::mem::take(&mut scope.warnings);
    drop(scope);
    call.warnings.extend(warnings);
    outcome?;

    let bytes = wire::encode_status(&Status::new(201, "", "").to_value(), accepted.media);
    Ok(respond::encoded(StatusCode::CREATED, &accepted, bytes, &call.headers, &call.query))
}

/// Validates the Eviction, runs admission, and returns the options of the deletion.
async fn admit(scope: &mut Scope<'_>, mut eviction: Value) -> Result<DeleteOptions, Status> {
    scope.ensure_namespace(&mut eviction)?;
    scope.mutate(Operation::Create, None, Some(&mut eviction)).await?;
    if eviction.name() != scope.name {
        return Err(Status::bad_request("name in URL does not match name in Eviction object"));
    }
    let unsafe_option = ["deleteOptions", IGNORE_READ_ERROR];
    if eviction.at(&unsafe_option).and_then(Value::as_bool) == Some(true) {
        let why = "can not be set for pod eviction, try after removing the option";
        let error = FieldError::invalid(&Path::of(&unsafe_option), true, why);
        return Err(to_status("policy", "Eviction", &scope.name, &[error]));
    }

    let mut options = DeleteOptions::from_body(eviction.get("deleteOptions").unwrap_or(&Value::Null))?;
    options.dry_run |= scope.options.dry_run;
    scope.validate(Operation::Create, None, Some(&eviction)).await?;
    Ok(options)
}

/// Deletes the pod unless its PodDisruptionBudget forbids that. A finished or pending pod needs no budget.
async fn evict(scope: &mut Scope<'_>, options: &DeleteOptions) -> Result<(), Status> {
    let mut attempts = 1;
    loop {
        let stored = scope.resource.registry()?.get(&scope.namespace, &scope.name, ReadAt::Latest).await?;
        let pod = scope.resource.wire.read(&stored)?;
        if rules::is_finished(&pod) {
            return remove(scope, options.clone()).await;
        }
        if pod.str_at(&["status", "phase"]) != "Pending" {
            return evict_running(scope, &pod, options).await;
        }

        match remove(scope, if_unchanged(&pod, options)).await {
            Err(status) if is_race(&status, options) && attempts < ATTEMPTS => attempts += 1,
            outcome => return outcome,
        }
    }
}

/// Evicts a pod that may be serving. If a PodDisruptionBudget selects it, one allowed disruption is first taken from
/// that budget, unless the pod is exempt because it is not ready.
async fn evict_running(scope: &mut Scope<'_>, pod: &Value, options: &DeleteOptions) -> Result<(), Status> {
    let budgets = scope.server.resources.preferred(&GroupResource::new("policy", "poddisruptionbudgets"));
    let budgets = budgets.ok_or_else(|| Status::internal("PodDisruptionBudgets are not served"))?;
    let candidates = objects::list(&budgets, &scope.namespace, ReadAt::Latest).await?;
    let Some(budget) = rules::budget_of(pod, &candidates)? else {
        return remove(scope, options.clone()).await;
    };

    if rules::is_exempt(pod, budget) {
        return match remove(scope, if_unchanged(pod, options)).await {
            Err(status) if is_race(&status, options) => Err(rules::still_processing(budget)),
            outcome => outcome,
        };
    }

    rules::check(budget)?;
    if !options.dry_run {
        let writer =
            objects::scope(scope.server, &budgets, "update", budget.namespace(), budget.name(), "status");
        let mut charge = Charge { writer, pod: pod.name() };
        let registry = budgets.registry()?;
        match registry
            .update(budget.namespace(), budget.name(), &Preconditions::default(), false, &mut charge)
            .await
        {
            // kubectl would take the budget's 404 to mean that the pod is gone.
            Err(status) if status.code == 404 => return Err(rules::still_processing(budget)),
            outcome => outcome?,
        };
    }
    remove(scope, options.clone()).await
}

/// Adds the precondition that the pod is unchanged. A pod that is evicted without counting against its
/// PodDisruptionBudget must not have become ready since it was read.
fn if_unchanged(pod: &Value, options: &DeleteOptions) -> DeleteOptions {
    let mut options = options.clone();
    options.resource_version.get_or_insert_with(|| pod.resource_version().to_owned());
    options
}

/// Whether an eviction failed because the pod changed after it was read, rather than because of a `resourceVersion`
/// that the client required.
fn is_race(status: &Status, options: &DeleteOptions) -> bool {
    status.code == 409 && options.resource_version.is_none()
}

/// Gives an evicted pod the condition `DisruptionTarget`, which a Job's failure policy can match, and deletes it.
async fn remove(scope: &mut Scope<'_>, mut options: DeleteOptions) -> Result<(), Status> {
    if !options.dry_run {
        let mut mark = Mark { scope, options: &options };
        let registry = scope.resource.registry()?;
        let marked = registry
            .update(&scope.namespace, &scope.name, &Preconditions::default(), false, &mut mark)
            .await?;
        if let Some(version) = &mut options.resource_version {
            *version = marked.revision.to_string();
        }
    }
    delete::run(scope, &options).await.map(drop)
}

/// The update that takes one allowed disruption from a PodDisruptionBudget, for the eviction of `pod`.
struct Charge<'a> {
    writer: Scope<'a>,
    pod: &'a str,
}

#[async_trait]
impl Updater for Charge<'_> {
    async fn update(&mut self, current: Current) -> Result<Value, Status> {
        let budget = current.object.ok_or_else(respond::no_such_resource)?;
        let mut charged = rules::charge(&budget, self.pod, &rfc3339(self.writer.server.clock.now()))?;
        self.writer.record_manager(Some(&budget), &mut charged).await;
        Ok(charged)
    }
}

/// The update that gives an evicted pod the condition `DisruptionTarget`, if it meets the deletion's preconditions.
struct Mark<'s, 'a> {
    scope: &'s Scope<'a>,
    options: &'s DeleteOptions,
}

#[async_trait]
impl Updater for Mark<'_, '_> {
    async fn update(&mut self, current: Current) -> Result<Value, Status> {
        let mut pod = current.object.ok_or_else(respond::no_such_resource)?;
        delete::check_preconditions(self.scope, self.options, &pod, &current.revision.to_string())?;
        rules::mark_disrupted(&mut pod, &rfc3339(self.scope.server.clock.now()));
        Ok(pod)
    }
}

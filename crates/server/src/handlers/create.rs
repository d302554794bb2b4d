//! POST: creates an object.

use coffer_auth::ports::Operation;
use coffer_store::registry::ReadAt;
use coffer_types::meta::Meta as _;
use coffer_types::validation::meta;
use coffer_types::{Status, Value};
use http::{Response, StatusCode};

use super::answer::{accept_object, answer_object};
use super::call::{Call, Output};
use super::options::{WriteOptions, WriteVerb};
use super::write::{Scope, is_too_large};
use crate::body::Body;
use crate::resources::Resource;
use crate::resources::strategy::Stamp;
use crate::{negotiate, service_addresses};

/// How often a generated name is tried before giving up.
const GENERATE_ATTEMPTS: usize = 8;

pub(super) async fn handle(call: &mut Call, resource: &Resource) -> Result<Response<Body>, Status> {
    let accepted = accept_object(call, &resource.info)?;
    let media = negotiate::content_type(&call.headers, resource.info.behaviour.offers)?;
    let body = call.read_body().await?;
    let options = WriteOptions::parse(&call.query, WriteVerb::Create)?;

    let mut scope = Scope::of_call(call, resource, options);
    let decoded = resource.wire.decode(&body, media)?;
    scope.inherits_labels = resource.info.is_job() && !resource.wire.has_labels(&body, media);
    let object = scope.check_strict_errors(decoded);
    let outcome = match object {
        Ok(object) => run(&mut scope, object).await,
        Err(status) => Err(status),
    };
    let warnings = std::mem::take(&mut scope.warnings);
    drop(scope);
    call.warnings.extend(warnings);

    answer_object(call, resource, &accepted, StatusCode::CREATED, &outcome?)
}

/// Admits, validates and stores a decoded object. If it has only a `generateName`, names are tried until one is free.
pub(crate) async fn run(scope: &mut Scope<'_>, mut object: Value) -> Result<Output, Status> {
    scope.trail.name(object.name());
    meta::wipe_system_fields(&mut object);
    scope.ensure_namespace(&mut object)?;
    scope.deduplicate_owners(&mut object, false);
    scope.record_manager(None, &mut object).await;
    scope.mutate(Operation::Create, None, Some(&mut object)).await?;
    scope.deduplicate_owners(&mut object, true);

    let generated = object.name().is_empty() && !object.meta_str("generateName").is_empty();
    if !generated {
        return attempt_create(scope, object, false).await;
    }

    let mut attempt = 1;
    loop {
        match attempt_create(scope, object.clone(), true).await {
            Err(status) if status.reason == "AlreadyExists" && attempt < GENERATE_ATTEMPTS => attempt += 1,
            Err(mut status) if status.reason == "AlreadyExists" => {
                status.message.push_str(", the server was not able to generate a unique name for the object");
                return Err(status.retry_after(1));
            }
            other => return other,
        }
    }
}

/// Makes one attempt to create the object, under a new random name if `generate` is set.
async fn attempt_create(scope: &mut Scope<'_>, mut object: Value, generate: bool) -> Result<Output, Status> {
    scope.fill_system_fields(&mut object)?;
    if generate {
        let name = scope.generate_name(object.meta_str("generateName"))?;
        object.set_meta_str("name", &name);
    }

    let claims = service_addresses::allocate(scope, &mut object, None).await?;
    let outcome = store(scope, object).await;
    match outcome {
        Ok(_) => claims.unlock_ports(scope.server).await,
        Err(_) => claims.release(scope.server).await,
    }
    outcome
}

/// Prepares and stores the object, or for a dry run only checks that its name is free.
async fn store(scope: &mut Scope<'_>, mut object: Value) -> Result<Output, Status> {
    prepare(scope, &mut object).await?;
    let info = &scope.resource.info;
    let name = object.name().to_owned();
    let registry = scope.resource.registry()?;
    if scope.options.dry_run {
        return match registry.get(&scope.namespace, &name, ReadAt::Latest).await {
            Ok(_) => Err(Status::already_exists(&info.group, &info.plural, &name)),
            Err(status) if status.code == 404 => scope.resource.wire.as_read(object).map(Output::Value),
            Err(status) => Err(status),
        };
    }

    // An object that is too large for the store is retried without its managed fields.
    let mut created = registry.create(&scope.namespace, &name, &object, 0).await;
    if created.as_ref().is_err_and(is_too_large) && object.remove(&["metadata", "managedFields"]).is_some() {
        created = registry.create(&scope.namespace, &name, &object, 0).await;
    }
    created.map(Output::Stored)
}

/// Prepares and validates a new object after mutating admission, and runs validating admission. PUT and PATCH use it
/// too when they create an object.
pub(super) async fn prepare(scope: &mut Scope<'_>, object: &mut Value) -> Result<(), Status> {
    let strategy = &*scope.resource.strategy;
    let template_labels = |job: &Value| job.at(&["spec", "template", "metadata", "labels"]).cloned();
    let shares_labels = scope.inherits_labels
        && template_labels(object).is_some_and(|labels| object.at(&["metadata", "labels"]) == Some(&labels));
    strategy.prepare_create(object);
    if shares_labels && let Some(labels) = template_labels(object) {
        object.set(&["metadata", "labels"], labels);
    }
    let now = coffer_types::time::rfc3339(scope.server.clock.now());
    strategy.stamp("", object, None, &Stamp { user: &scope.attributes.user, now: &now });

    let name = object.name().to_owned();
    scope.reject_invalid(&name, &strategy.validate_create(object))?;
    let warnings = strategy.warnings(object, None);
    scope.warnings.extend(warnings);
    scope.validate(Operation::Create, None, Some(object)).await
}

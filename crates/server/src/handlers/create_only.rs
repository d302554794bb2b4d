//! POST to the resources that store nothing: reviews and token requests.

use std::sync::Arc;

use coffer_auth::ports::{CreateOnly, Operation};
use coffer_auth::tokens;
use coffer_types::Status;
use coffer_types::meta::Meta as _;
use http::{Response, StatusCode};

use super::call::Call;
use super::options::{WriteOptions, WriteVerb};
use super::write::Scope;
use crate::body::Body;
use crate::negotiate::{self, Offers};
use crate::resources::Resource;
use crate::respond;
use crate::wire::Wire;

pub(super) async fn handle(call: &mut Call, resource: &Resource) -> Result<Response<Body>, Status> {
    let (handler, wire) = handler_and_codec(resource, &call.info.subresource)?;
    let accepted = negotiate::accept(&call.headers, Offers::Plain)?;
    let media = negotiate::content_type(&call.headers, Offers::BuiltIn)?;
    let body = call.read_body().await?;
    let options = WriteOptions::parse(&call.query, WriteVerb::Create)?;
    let dry_run = options.dry_run;
    let decoded = wire.decode(&body, media)?;

    let mut scope = Scope::of_call(call, resource, options);
    let mut object = scope.check_strict_errors(decoded)?;
    if object.kind() == "TokenRequest" {
        tokens::request::set_defaults(&mut object);
    }
    scope.ensure_namespace(&mut object)?;
    let api_version = object.api_version().to_owned();
    scope.writer(&api_version).record(&wire, None, &mut object).await;

    let outcome = async {
        scope.mutate(Operation::Create, None, Some(&mut object)).await?;
        if object.kind() == "TokenRequest" && object.name().is_empty() {
            object.set_meta_str("name", &scope.name);
        }
        scope.validate(Operation::Create, None, Some(&object)).await?;
        scope.warnings.extend(handler.warning(&object));
        handler.create(&scope.attributes, object, dry_run).await
    }
    .await;
    let warnings = std::mem::take(&mut scope.warnings);
    drop(scope);
    call.warnings.extend(warnings);

    let bytes = wire.value(&outcome?, accepted.media)?;
    Ok(respond::encoded(StatusCode::CREATED, &accepted, bytes, &call.headers, &call.query))
}

/// Returns the handler of a resource or subresource that takes a POST and stores nothing, such as TokenReview, with the
/// codec of its body.
fn handler_and_codec(resource: &Resource, subresource: &str) -> Result<(Arc<dyn CreateOnly>, Wire), Status> {
    let Some(handler) = resource.create_only_subresources.get(subresource) else {
        return Ok((
            resource.create_only.clone().ok_or_else(respond::no_such_method)?,
            resource.wire.clone(),
        ));
    };

    let described = resource.info.subresource(subresource).ok_or_else(respond::no_such_resource)?;
    let (group, version) = match described.version.as_str() {
        "" => (resource.info.group.as_str(), resource.info.version.as_str()),
        version => (described.group.as_str(), version),
    };
    let wire = Wire::built_in(group, version, &described.kind, None)
        .ok_or_else(|| Status::internal(format!("no schema for {group}/{version} {}", described.kind)))?;
    Ok((Arc::clone(handler), wire))
}

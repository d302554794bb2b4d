//! Routes a request to its resource and to the handler of its verb.

use coffer_types::Status;
use coffer_types::validation::field::go_quote;
use futures::future::BoxFuture;
use http::{Method, Response};

use super::call::Call;
use super::{
    bind, create, create_only, delete, delete_collection, evict, get, list, patch, pod_log, pod_stream,
    scale, update, watch,
};
use crate::body::Body;
use crate::resources::Resource;
use crate::resources::info::{ResourceInfo, is_extension};
use crate::route::RequestInfo;
use crate::{discovery, negotiate, respond};

/// Serves an authorized request.
pub(crate) fn dispatch(call: &mut Call) -> BoxFuture<'_, Result<Response<Body>, Status>> {
    Box::pin(route(call))
}

/// Finds the request's resource, checks that the path and the verb fit it, and calls the verb's handler.
async fn route(call: &mut Call) -> Result<Response<Body>, Status> {
    if !call.info.resource_request {
        return discovery::dispatch(call).await;
    }

    // Look up the resource. If it is unknown, the error depends on whether its group is built in.
    let resources = call.server.resources.load();
    let group = call.info.group.clone();
    let version = call.info.version.clone();
    let Some(resource) = resources.find(&group, &version, &call.info.resource).cloned() else {
        let built_in = resources.groups().iter().any(|served| served.name == group)
            && !resources.is_custom_group(&group);
        if !built_in && !resources.has_definitions {
            // A garbage collector would take a 404 to mean that an owner is gone, and delete its dependents.
            let why = "the CustomResourceDefinitions are not loaded";
            return Err(Status::new(503, "ServiceUnavailable", why).retry_after(1));
        }
        return if built_in { Err(respond::no_such_resource()) } else { Ok(respond::page_not_found()) };
    };
    drop(resources);

    // Reject the paths that have no route for this resource.
    if call.info.prefix == "api" && !group.is_empty() {
        return Ok(respond::page_not_found());
    }
    call.warnings.extend(resource.deprecation.clone());
    check_scope(&call.info, &resource.info)?;
    // A create-only resource, such as TokenReview, stores nothing, so no path names one of its objects.
    let names_unstored_object = resource.create_only.is_some() && call.info.parts.len() > 1;
    if call.info.verb == "proxy" || names_unstored_object {
        return Err(respond::no_such_resource());
    }
    let custom = resource.info.behaviour.offers == negotiate::Offers::Custom;
    let lacks_namespace = custom && resource.info.namespaced && call.info.namespace.is_empty();
    if lacks_namespace && !matches!(call.info.verb.as_str(), "list" | "watch") {
        return Ok(respond::page_not_found());
    }

    let verb = route_verb(call, &resource)?;
    // Each handler is boxed separately. Otherwise this future would be as large as the largest handler.
    let handler: BoxFuture<'_, Result<Response<Body>, Status>> = match (call.info.subresource.as_str(), verb)
    {
        ("", "create") if resource.create_only.is_some() => Box::pin(create_only::handle(call, &resource)),
        ("", "create") => Box::pin(create::handle(call, &resource)),
        (subresource, "create") if resource.create_only_subresources.contains_key(subresource) => {
            Box::pin(create_only::handle(call, &resource))
        }
        ("binding", "create") => Box::pin(bind::handle(call, &resource)),
        ("eviction", "create") => Box::pin(evict::handle(call, &resource)),
        ("scale", verb) if resource.scale.is_some() => Box::pin(handle_scale(call, &resource, verb)),
        ("log", "get") => Box::pin(pod_log::handle(call, &resource)),
        ("attach" | "exec" | "portforward", _) => Box::pin(pod_stream::handle(call, &resource)),
        (_, "get") => Box::pin(get::handle(call, &resource)),
        ("", "list") => Box::pin(list::handle(call, &resource)),
        ("", "watch") => Box::pin(watch::handle(call, &resource)),
        (_, "update") => Box::pin(update::handle(call, &resource)),
        (_, "patch") => Box::pin(patch::handle(call, &resource)),
        ("", "delete") => Box::pin(delete::handle(call, &resource)),
        ("", "deletecollection") => Box::pin(delete_collection::handle(call, &resource)),
        _ => return Err(respond::no_such_method()),
    };
    let response = handler.await;

    // A change of the admission rules must apply to the writer's next request, so wait until the plugins have it.
    if resource.info.group == ADMISSION_GROUP && !matches!(verb, "get" | "list" | "watch") {
        let written = resource.info.name();
        for plugin in &call.server.admission {
            plugin.caught_up(&written).await;
        }
    }
    response
}

/// The API group of webhook configurations and admission policies.
const ADMISSION_GROUP: &str = "admissionregistration.k8s.io";

async fn handle_scale(call: &mut Call, resource: &Resource, verb: &str) -> Result<Response<Body>, Status> {
    let scale = resource.scale.as_ref().ok_or_else(respond::no_such_method)?;
    scale::handle(call, resource, scale, verb).await
}

/// Checks that the path's namespace and depth fit the scope of the resource.
fn check_scope(info: &RequestInfo, resource: &ResourceInfo) -> Result<(), Status> {
    if info.parts.len() > 3 {
        return Err(respond::no_such_resource());
    }
    if resource.namespaced && matches!(info.namespace.as_str(), "." | "..") {
        // No object can have such a key, so the store is not queried.
        let group = if is_extension(resource) { format!("/{}", resource.group) } else { String::new() };
        let name = if info.parts.len() > 1 { format!("/{}", info.name) } else { String::new() };
        let key = format!("{group}/{}/{}{name}", resource.plural, info.namespace);
        return Err(Status::plain(format!("invalid key: {}", go_quote(&key))));
    }

    let is_namespace = resource.group.is_empty() && resource.plural == "namespaces";
    if resource.namespaced {
        if info.namespace.is_empty() && info.parts.len() > 1 {
            // An empty path segment means no namespace, which is valid only for a collection.
            return Err(if info.path.contains("/namespaces//") {
                Status::bad_request("Namespace parameter required.")
            } else {
                respond::no_such_resource()
            });
        }
    } else if !info.namespace.is_empty() && (!is_namespace || info.name.is_empty()) {
        return Err(respond::no_such_resource());
    }
    Ok(())
}

/// Returns the 404 for a pod subresource that needs a kubelet, on a server that has no client for kubelets.
fn no_kubelets(subresource: &str) -> Status {
    let mut status = respond::no_such_resource();
    status.message = format!(
        "pods/{subresource} is unavailable because this server reaches no container: start coffer up with \
         --container-runtime-endpoint, or coffer apiserver with --kubelet-client-certificate and --kubelet-client-key"
    );
    status
}

/// Returns the request's verb if the resource or subresource supports it at this path, and otherwise upstream's
/// error.
fn route_verb(call: &Call, resource: &Resource) -> Result<&'static str, Status> {
    let info = &call.info;
    let custom = resource.info.behaviour.offers == negotiate::Offers::Custom;
    let subresource = match info.subresource.as_str() {
        "" => None,
        name => Some(resource.info.subresource(name).ok_or_else(|| {
            if custom {
                Status::not_found(&resource.info.group, &resource.info.plural, &info.name)
            } else if resource.info.plural == "pods"
                && matches!(name, "log" | "attach" | "exec" | "portforward")
            {
                no_kubelets(name)
            } else {
                respond::no_such_resource()
            }
        })?),
    };

    let method_not_allowed = || {
        if custom {
            // The verb is empty for a method that has none, such as OPTIONS.
            Status::method_not_allowed(&resource.info.group, &resource.info.plural, &info.verb)
        } else {
            respond::no_such_method()
        }
    };
    if (call.method == Method::HEAD && !custom) || (info.verb == "watch" && call.method != Method::GET) {
        return Err(method_not_allowed());
    }
    let verbs = subresource.map_or(&resource.info.verbs, |subresource| &subresource.verbs);
    let verb = verbs.iter().copied().find(|verb| *verb == info.verb).ok_or_else(method_not_allowed)?;

    // Some verbs need a name in the path, and others must not have one.
    let named = info.parts.len() > 1;
    let fits = match verb {
        // Upstream's handler of custom resources checks names later, or not at all.
        "update" | "patch" if custom && !named => {
            return Err(Status::bad_request("name must be provided"));
        }
        "create" if subresource.is_none() && custom => true,
        "create" if subresource.is_none() => !named,
        "get" | "update" | "patch" | "delete" => named,
        "create" => named,
        "list" | "deletecollection" => !named,
        _ => true,
    };
    // Creating or deleting across all namespaces has no route.
    let spans_namespaces = resource.info.namespaced
        && info.namespace.is_empty()
        && matches!(verb, "create" | "deletecollection");
    if fits && !spans_namespaces { Ok(verb) } else { Err(method_not_allowed()) }
}

//! The hosts that the annotation of an isolated namespace may name.
//!
//! A template can read any Secret of its namespace. So without this rule, whoever may write only ExternalSecrets could
//! have those Secrets sent anywhere.

use coffer_model::Object;
use coffer_model::annotations::login::CHECK;
use coffer_providers::reliance;
use coffer_runtime::api::{ObjectKey, Resource};

use crate::context::view::View;

const SERVICES: Resource = Resource::namespaced("", "v1", "services", "Service");

/// Why an isolated namespace may not run a login check on `host`, or `None` if it may. The host can come from a Secret,
/// so the message does not quote it.
///
/// If `reads_service` is false, the name of a Service is enough, because an operator that isolates no namespace may
/// lack the permission to get Services.
pub(crate) async fn objection(
    view: &View,
    namespace: &str,
    host: &str,
    reads_service: bool,
) -> Option<String> {
    let host = host.strip_suffix('.').unwrap_or(host).trim_matches(['[', ']']);
    if reliance::is_local(host) {
        return Some(format!("{CHECK} names a local address of the operator; name another address"));
    }
    if view.settings.login_check_hosts.iter().any(|pattern| matches(pattern, host)) {
        return None;
    }
    let cause = match service_of(host, namespace) {
        None => "a host outside its namespace".to_owned(),
        Some(_) if !reads_service => return None,
        Some(name) => match view.api.get::<Object>(&SERVICES, &ObjectKey::new(namespace, name)).await {
            Ok(Some(service)) if selects_pods(&service) => return None,
            Ok(Some(_)) => "a Service that is an ExternalName or has no selector".to_owned(),
            Ok(None) => "a Service that does not exist".to_owned(),
            Err(error) => format!("a Service that cannot be read (HTTP {})", error.code),
        },
    };
    Some(format!(
        "{CHECK} names {cause}; name a Service with a selector as NAME.{namespace}.svc, or have the host added to \
         --login-check-hosts"
    ))
}

fn selects_pods(service: &Object) -> bool {
    service.spec["type"] != "ExternalName"
        && service.spec["selector"].as_object().is_some_and(|it| !it.is_empty())
}

fn matches(pattern: &str, host: &str) -> bool {
    let pattern = pattern.to_ascii_lowercase();
    match pattern.strip_prefix('*') {
        Some(domain) => domain.starts_with('.') && host.ends_with(domain),
        None => host == pattern,
    }
}

/// The name of the Service in a host `[POD.]NAME.NAMESPACE.svc[.cluster.local]` of `namespace`. Shorter forms are not
/// accepted, because they could be names on the internet.
fn service_of<'a>(host: &'a str, namespace: &str) -> Option<&'a str> {
    let labels = Vec::from_iter(host.strip_suffix(".cluster.local").unwrap_or(host).split('.'));
    let ([name, home, "svc"] | [_, name, home, "svc"]) = labels[..] else { return None };
    let is_label = !name.is_empty() && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-');
    (is_label && home == namespace).then_some(name)
}

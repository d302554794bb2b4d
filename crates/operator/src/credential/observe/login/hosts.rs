//! The hosts that the annotation of an isolated namespace may name.
//!
//! A template can read any Secret of its namespace. So without this rule, whoever may write only ExternalSecrets could
//! have those Secrets sent anywhere.

use coffer_model::Object;
use coffer_model::annotations::login::CHECK;
use coffer_providers::{login, reliance};
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::{ObjectKey, Resource};

use super::setting::Login;
use crate::context::view::View;
use crate::credential::ledger::saved::Saved;
use crate::generator;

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

/// Whether a `DatabaseLogin` of `object` logs in at `host`, and that is no local address of the operator.
pub(super) async fn has_generator_for(view: &View, object: &ExternalSecret, host: &str) -> bool {
    let Ok(spec) = object.spec.as_deref() else { return false };
    let generators = generator::resolve_all(view, object, spec).await.unwrap_or_default();
    let logins = generators.values().flatten().filter(|it| it.kind() == "DatabaseLogin");
    let mut hosts = logins.filter_map(|it| it.spec()["host"].as_str());
    !reliance::is_local(host) && hosts.any(|it| it.eq_ignore_ascii_case(host))
}

/// Whether a generator of `object` has issued `checked` for the same host and port. That server knows it already.
pub(super) async fn is_generated(view: &View, object: &ExternalSecret, checked: &Login) -> bool {
    if !has_generator_for(view, object, &checked.target.host()).await {
        return false;
    }
    let address = |target: &dyn login::Target| target.to_string().split('/').nth(2).map(str::to_lowercase);
    let saved = Saved::all(&view.api, &object.key.namespace).await.unwrap_or_default();
    let urls = saved.values().filter_map(|it| str::from_utf8(it.values.get("uri")?.expose()).ok());
    urls.filter_map(|url| login::parse(url).ok()).any(|(target, issued)| {
        let has_login = issued.is_some_and(|it| {
            it.password == checked.credential.password
                && ["", &it.username].contains(&&*checked.credential.username)
        });
        has_login && address(&*target) == address(&*checked.target)
    })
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

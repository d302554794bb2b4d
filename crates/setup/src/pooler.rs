//! Recognizes a PgBouncer that knows only a fixed list of users, and so would reject Coffer's logins. Pure.

use coffer_model::json::{items, string};
use coffer_resolver::pod_spec::PodSpec;
use coffer_types::user_error::UserError;
use serde_json::Value as Json;

use crate::names::canonical_host;
use crate::snapshot::{Namespace, Snapshot};
use crate::workload::{pod_spec, pod_template};

/// The settings with which PgBouncer asks the server about a user.
const LOOKUPS: [&str; 2] = ["auth_query", "auth_user"];

/// Fails if `host` is a Service of such a pooler.
pub(super) fn require_none_at(snapshot: &Snapshot, host: &str) -> Result<(), UserError> {
    let host = canonical_host(host);
    let service = host.split_once('.').and_then(|(name, namespace)| {
        let home = snapshot.namespaces.get(namespace)?;
        Some((home, home.services.get(name)?["selector"].as_object().filter(|it| !it.is_empty())?))
    });
    let Some((home, selector)) = service else { return Ok(()) };

    let is_selected = |workload: &&Json| {
        selector.iter().all(|(name, value)| pod_template(workload)["metadata"]["labels"][name] == *value)
    };
    match home.workloads.iter().filter(is_selected).find(|it| has_fixed_users(home, it)) {
        None => Ok(()),
        Some(pooler) => Err(UserError::problem(format!(
            "the host is the PgBouncer {}/{}, which has a fixed list of users and would reject the new logins",
            string(&pooler["kind"]),
            string(&pooler["metadata"]["name"])
        ))
        .next("set auth_user and auth_query there, so that it asks the server, and run this command again")),
    }
}

fn has_fixed_users(home: &Namespace, workload: &Json) -> bool {
    let pod = pod_spec(workload);
    let is_pooler = items(&pod["containers"]).iter().any(|it| string(&it["image"]).contains("pgbouncer"));
    // An operator writes the configuration of its poolers, with a query.
    if !is_pooler || workload["metadata"]["ownerReferences"][0].is_object() {
        return false;
    }

    let manifest = pod.to_string();
    let config_maps = home.config_maps.iter().filter(|(name, _)| manifest.contains(&format!("\"{name}\"")));
    let settings = config_maps.flat_map(|(_, data)| data).map(|(key, text)| (key, text.as_bytes()));
    let secrets = PodSpec::of(pod).secrets().into_iter().filter_map(|it| home.secrets.get(it));
    let mut files = settings.chain(secrets.flat_map(|it| &it.data).map(|(key, it)| (key, it.expose())));

    let looks_up = |text: &str| {
        let mut lines = text.lines().filter(|it| !it.trim_start().starts_with([';', '#']));
        lines.any(|line| LOOKUPS.iter().any(|it| line.to_ascii_lowercase().contains(it)))
    };
    !looks_up(&manifest)
        && !files.any(|(key, text)| looks_up(key) || str::from_utf8(text).is_ok_and(looks_up))
}

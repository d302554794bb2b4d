//! Comparing remote keys with the names and ARNs in EventBridge's events.

use super::spec::{Spec, StoreService};
use crate::contract::{EventSource, agree};

/// The length of the hyphen and the random characters that end the ARN of a secret.
const ARN_SUFFIX: usize = 7;

pub(super) fn changed_names<'a>(spec: &Spec, source: &EventSource, id: &'a str) -> Vec<&'a str> {
    match (source, spec.service) {
        (EventSource::SecretsManager { region }, StoreService::SecretsManager)
            if agree(region, &spec.region) =>
        {
            secret_names(id).to_vec()
        }
        (EventSource::ParameterStore { region }, StoreService::ParameterStore)
            if agree(region, &spec.region) =>
        {
            vec![id]
        }
        _ => Vec::new(),
    }
}

pub(super) fn is_changed_key(spec: &Spec, name: &str, key: &str) -> bool {
    let key = format!("{}{key}", spec.prefix);
    match spec.service {
        StoreService::SecretsManager => secret_names(&key).contains(&name),
        StoreService::ParameterStore => parameter_name(&key) == parameter_name(name),
        StoreService::CertificateManager => false,
    }
}

/// The names that a secret's name or ARN may stand for. A partial ARN lacks the random suffix.
fn secret_names(id: &str) -> [&str; 2] {
    let Some((_, name)) = id.split_once(":secret:") else { return [id, id] };
    let split = name.len().checked_sub(ARN_SUFFIX).and_then(|end| name.split_at_checked(end));
    [name, split.filter(|(_, suffix)| suffix.starts_with('-')).map_or(name, |(short, _)| short)]
}

/// A parameter's name without ARN, leading slash, version or label.
fn parameter_name(id: &str) -> &str {
    let name = id.split_once(":parameter/").map_or(id, |(_, name)| name);
    name.split(':').next().unwrap_or_default().trim_start_matches('/')
}

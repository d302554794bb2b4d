//! Yandex Lockbox and Yandex Certificate Manager.

mod api;
#[cfg(feature = "yandexcertificatemanager")]
mod certificates;
mod federation;
mod key;
#[cfg(feature = "yandexlockbox")]
mod lockbox;
mod spec;

#[cfg(feature = "yandexcertificatemanager")]
pub use certificates::CertificateManager;
#[cfg(feature = "yandexlockbox")]
pub use lockbox::Lockbox;
use spec::Fetching;
pub use spec::Spec;

use super::cloud::or;
use super::support::require_namespace;
use crate::client::grpc::Address;
use crate::contract::{OwnIdentity, Result, Scope, config, lacks};

fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
    api_address(spec)?;
    if let Some(identity) = &spec.auth.workload_identity {
        if spec.auth.authorized_key().is_some() {
            return Err(config("auth.workloadIdentity and authorizedKeySecretRef are mutually exclusive"));
        }
        identity.checked_url()?;
        require_namespace(scope, identity.service_account_ref.namespace.as_deref())?;
    }
    match &spec.fetching {
        Some(Fetching { by_name: Some(by_name), .. }) if by_name.folder_id.is_empty() => {
            Err(config("folderID is required when fetching policy is 'byName'"))
        }
        Some(Fetching { by_name: None, by_id: None }) => {
            Err(config("fetching requires either 'byName' or 'byID' policy"))
        }
        _ => Ok(Vec::new()),
    }
}

fn api_address(spec: &Spec) -> Result<Address> {
    Address::parse(or(&spec.api_endpoint, "api.cloud.yandex.net:443"))
        .map_err(|error| error.context("invalid apiEndpoint"))
}

fn own_identity(spec: &serde_json::Value) -> Option<OwnIdentity> {
    let auth = &spec["auth"];
    (lacks(&auth["authorizedKeySecretRef"], &["name"]) && lacks(auth, &["workloadIdentity"]))
        .then(|| OwnIdentity::new("a spec without auth.authorizedKeySecretRef or auth.workloadIdentity"))
}

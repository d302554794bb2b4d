//! Yandex Lockbox and Yandex Certificate Manager.

mod api;
#[cfg(feature = "yandexcertificatemanager")]
mod certificates;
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
use crate::client::grpc::Address;
use crate::contract::{OwnIdentity, Result, config, lacks};

fn validate(spec: &Spec) -> Result<Vec<String>> {
    api_address(spec)?;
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
    lacks(&spec["auth"]["authorizedKeySecretRef"], &["name"])
        .then(|| OwnIdentity::new("a spec without auth.authorizedKeySecretRef"))
}

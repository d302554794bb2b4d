//! AWS credentials, endpoints and signed calls.

mod api;
pub(crate) mod iam;
mod instance;
mod key;
mod profile;
mod proof;
mod service;
mod session;
mod spec;
mod sts;

pub(crate) use api::{Api, Failure};
pub(crate) use key::AccessKey;
pub(super) use proof::google_subject_token;
pub(crate) use proof::{conjur_login, infisical_login, vault_login};
pub(crate) use service::{Service, check_region};
pub(crate) use session::{Identity, Session};
pub(crate) use spec::{Auth, JwtAuth, SecretRef};

use crate::contract::{OwnIdentity, lacks};

/// Whether the `auth` of a store's or generator's `spec` leaves the login to the operator's own credentials.
pub(crate) fn own_identity(spec: &serde_json::Value) -> Option<OwnIdentity> {
    lacks(&spec["auth"], &["jwt", "secretRef"])
        .then(|| OwnIdentity::new("a spec without auth.jwt or auth.secretRef"))
}

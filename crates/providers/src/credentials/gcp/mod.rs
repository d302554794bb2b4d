//! Google Cloud access tokens.

mod federation;
mod login;
mod spec;
mod vault;

pub(crate) use login::Login;
pub(crate) use spec::{Auth, Federation, SecretRef, WorkloadIdentity};
pub(crate) use vault::vault_jwt;

//! Google Cloud access tokens.

mod federation;
mod instance;
mod login;
mod spec;
mod vault;

pub(crate) use instance::instance_id_token;
pub(crate) use login::Login;
pub(crate) use spec::{Auth, Federation, SecretRef, WorkloadIdentity};
pub(crate) use vault::vault_jwt;

use serde_json::Value as Json;

use crate::contract::{Condition, OwnIdentity, first, lacks};

/// The part of `auth`, the login of a store's or generator's `spec`, that needs the operator's own credentials or
/// metadata service.
pub(crate) fn own_identity(spec: &Json, auth: &Json) -> Option<OwnIdentity> {
    match first(auth, &["secretRef", "workloadIdentity", "workloadIdentityFederation"]) {
        None => Some(OwnIdentity::new("a spec without auth")),
        Some(method @ "workloadIdentity") => ["clusterProjectID", "clusterLocation", "clusterName"]
            .iter()
            .any(|field| lacks(&auth[method], &[field]))
            .then(|| {
                OwnIdentity::new("workloadIdentity without clusterProjectID, clusterLocation and clusterName")
            }),
        Some(method) => {
            let reference = &auth[method][first(&auth[method], &["credConfig"])?];
            let identity = OwnIdentity::new("auth.workloadIdentityFederation.credConfig");
            let has_local_source = Condition::ConfigMap(reference.clone(), |config| {
                serde_json::from_str::<Json>(config)
                    .map_or(true, |it| !lacks(&it["credential_source"], &["file", "environment_id"]))
            });
            Some(if lacks(spec, &["projectID"]) { identity } else { identity.only_if(has_local_source) })
        }
    }
}

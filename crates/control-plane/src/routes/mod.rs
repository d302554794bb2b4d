//! Coffer's own endpoints below `/coffer/v1`: their paths and, where a client needs them, their response types.

pub mod at_rest;
pub mod audit;
pub mod backup;
pub mod in_use;
pub mod stored;

use std::sync::Arc;

use coffer_server::api::Route;
use coffer_server::encryption::Encryption;
use coffer_store::clusters::Clusters;
use coffer_store::stored_resource::StoredResource;
use coffer_types::time::Clock;

use crate::encryption::Watched;

/// Builds Coffer's own endpoints below `/coffer/v1`. `watched` is the encryption configuration file, if the server has
/// one.
pub(crate) fn all(
    clusters: &Clusters,
    prefix: &str,
    encryption: &Arc<Encryption>,
    watched: Option<&Watched>,
    clock: &Arc<dyn Clock>,
) -> Vec<Route> {
    let secrets = clusters.of(StoredResource::SECRETS).clone();
    let mut routes = vec![at_rest::route(secrets, prefix, encryption.clone(), watched)];
    routes.extend(backup::routes(clusters));
    routes.push(audit::route(clusters, prefix, encryption, clock));
    routes.push(stored::route(clusters, prefix, encryption));
    if let Some(watched) = watched {
        routes.push(in_use::route(encryption.clone(), watched));
    }
    routes
}

//! SecretStore and ClusterSecretStore.

pub(crate) mod controller;
pub(crate) mod manager;
pub(crate) mod spec;
mod usage;

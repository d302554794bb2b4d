//! What a controller runs with: its settings, caches, watches, schedule, metrics and probes.

pub(crate) mod caches;
pub(crate) mod lockouts;
pub(crate) mod metrics;
pub(crate) mod mistakes;
pub(crate) mod probes;
pub(crate) mod reliant;
pub(crate) mod schedule;
pub(crate) mod server_clock;
pub(crate) mod shared;
pub(crate) mod shutdown;
pub(crate) mod signer;
pub(crate) mod standby;
pub(crate) mod tenancy;
pub(crate) mod view;
pub(crate) mod watches;

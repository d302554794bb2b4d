//! Coffer's own endpoints below `/coffer/v1`: their paths and, where a client needs them, their response types.

pub mod at_rest;
pub mod audit;
pub mod backup;
pub mod in_use;
pub mod stored;

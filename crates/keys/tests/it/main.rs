//! Tests of `coffer-keys` through its public interface.

mod audit;
mod doctor;
mod export;
mod fake_api;
mod inspect;
mod migrate;
mod plugin;
mod recover;
mod residue;
mod root;
mod rotation;
mod snapshot;
mod sync;

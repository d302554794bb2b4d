//! ExternalSecret: from a store's values to a Secret.

pub(crate) mod assemble;
pub(crate) mod budgeted;
pub(crate) mod controller;
pub(crate) mod delete;
pub(crate) mod generic;
mod idle;
pub(crate) mod machine;
pub(crate) mod offline;
pub(crate) mod origin;
mod parse;
pub(crate) mod provenance;
mod refresh;
mod release;
mod resume;
pub(crate) mod rewrite;
pub(crate) mod sources;
pub(crate) mod spec;
pub(crate) mod status;
pub(crate) mod takeover;
pub(crate) mod target;
pub(crate) mod template;
mod triggers;
pub(crate) mod unmatched;
pub(crate) mod versions;
mod write;

#[cfg(test)]
fn test_engine() -> coffer_template::Engine {
    use std::sync::Arc;

    use coffer_runtime::{clock::SystemClock, random::SystemRandom};

    coffer_template::Engine::new(Arc::new(SystemClock::new()), Arc::new(SystemRandom::default()))
}

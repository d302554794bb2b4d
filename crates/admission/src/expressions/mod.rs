//! The CEL of webhooks and policies: what it may use ([`compile`]), what it sees of a request ([`inputs`]), what
//! it may cost ([`evaluation`]), and the [`conditions`] that both have.

mod asker;
pub(super) mod compile;
pub mod conditions;
pub(super) mod evaluation;
pub(super) mod inputs;

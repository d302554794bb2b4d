//! The CEL expressions of webhooks and policies.
//!
//! [`compile`] declares what an expression may use, [`inputs`] prepares a request for it, and [`evaluation`] runs it
//! within a budget. [`conditions`] implements the `matchConditions` that webhooks and policies have in common.

mod authorizer;
pub(super) mod compile;
pub mod conditions;
pub(super) mod evaluation;
pub(super) mod inputs;

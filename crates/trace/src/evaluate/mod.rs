//! Turns the evidence about one Secret into findings and a verdict. Pure.
//!
//! Trace, the monitor and the console follow three rules:
//!
//! - **A problem means that a person has to act.** Reports distinguish between results confirmed by comparison,
//!   presumed results and changes in progress, so that an alarm can be trusted.
//! - **Unknown is not success.** The exit code is 0 only if everything that was checked has the current value, because
//!   a script may revoke the old one next.
//! - **No report advises a restart that is under way or stalled.** A second restart would disturb the first, or spread
//!   a value that has failed.

mod cause;
pub(crate) mod facts;
pub(crate) mod judge;
pub(crate) mod problem;
mod remedy;
pub(crate) mod totals;
pub(crate) mod under_way;

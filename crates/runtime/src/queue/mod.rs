//! The work queue of every controller.
//!
//! The rules are in [`core`], a pure state machine that is given the time. [`WorkQueue`] is the thin shell that
//! waits, wakes and spawns. A key never runs twice at once, and a slow lane never holds up another.

pub mod core;
mod lane;
mod metrics;
mod shell;
mod slots;

pub use self::core::{QueueConfig, Urgency};
pub use metrics::{Controllers, Remark, current_controller};
pub use shell::{Outcome, QueueStatus, Work, WorkQueue};

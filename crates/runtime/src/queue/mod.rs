//! The work queue of every controller.
//!
//! The rules stand in [`core`] as a pure state machine over an injected time;
//! [`WorkQueue`] is the thin shell that waits, wakes and spawns.
//! Absent on purpose: a second instance of a key at the same time, and any
//! order that lets a slow lane hold up another one.

pub mod core;
mod lane;
mod metrics;
mod shell;
mod slots;

pub use self::core::{QueueConfig, Urgency};
pub use metrics::{Controllers, Remark, current_controller};
pub use shell::{Outcome, QueueStatus, Work, WorkQueue};

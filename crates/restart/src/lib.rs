//! Restarts the workloads that hold a stale key, so that a good value reaches all of them and a bad one reaches one.
//!
//! # Invariants
//!
//! 1. **Cause.** A workload is restarted only if a pod lacks a value that it uses. A command also accepts "may lack".
//! 2. **Attempts.** Each restart is first recorded as an attempt, with the changed and untried values that it delivers.
//!    A pod that gets such a value otherwise opens one too. A value leaves it when the workload works with that value.
//! 3. **One at a time.** Other workloads wait for a running attempt of their change, and are halted by a failed one.
//!    Trouble that no value can have caused holds nobody.
//!    In a cut-over, the old value is dead and the new one has logged in, so nobody waits.
//! 4. **Downtime goes last.** A workload that would stop all its pods lets a rolling one try a value first, and never
//!    gets one that another has abandoned untried.
//! 5. **Unknown is not success.** Evidence that cannot be read blocks a restart, and names its cause.
//! 6. **One override.** The attempts of an excluded workload hold nobody, for the objects that the command names.
//!
//! # A round
//!
//! | Step | Modules |
//! |---|---|
//! | load the namespace's record | `store`, `record`, `shared` |
//! | observe objects, workloads and pods | `observe`, `focus`, `content`, `annotation`, `member`, `reads` |
//! | decide, without any request | `decide`, `decision`, `progress`, `symptoms`, `onset` |
//! | check that new pods could start | `requirements` and the modules that it calls |
//! | save the record, then patch or evict | `engine` |
//!
//! `command` ([`roll`]) and [`automatic`] repeat rounds. They differ in the workloads that they select, in their
//! `Policy`, and in when they stop. [`status()`] stops after the decision. `advice` is what a trace suggests.

mod admission;
#[expect(missing_docs, reason = "the names of its plain fields and variants say what they are")]
pub mod advice;
mod annotation;
pub mod automatic;
mod claims;
mod command;
#[expect(missing_docs, reason = "the names of its plain fields and variants say what they are")]
pub mod content;
mod cut_over;
mod decide;
mod decision;
mod engine;
mod focus;
mod member;
mod observe;
mod onset;
mod options;
mod partition;
mod phase;
mod placement;
mod pod_security;
mod progress;
mod quota;
mod reads;
#[expect(missing_docs, reason = "the names of its plain fields and variants say what they are")]
pub mod record;
mod report;
mod requirements;
mod shared;
mod status;
#[expect(missing_docs, reason = "the names of its plain fields and variants say what they are")]
pub mod store;
mod symptoms;
#[cfg(test)]
mod tests;
mod unverified;

pub use self::command::{Reports, Request, roll};
pub use self::cut_over::obstacle_to_cut_over;
pub use self::options::{Options, RestartListener};
pub use self::phase::Phase;
pub use self::report::{Action, Report, Step};
pub use self::shared::SharedReadings;
pub use self::status::{Change, WorkloadStatus, status};

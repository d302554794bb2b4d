//! Carries requests from a socket or an in-process client to their handlers, and the responses back.

pub mod connection;
mod cut_off;
mod deadline;
mod gather;
mod half_open;
mod in_process;
mod limited_body;
pub mod linger;
pub mod listener;
pub mod options;
pub(crate) mod pipeline;
pub mod tls;
mod unread;
mod warnings;

pub use self::in_process::InProcess;
pub use self::pipeline::MAX_READS;
pub use crate::body::{self, Body};

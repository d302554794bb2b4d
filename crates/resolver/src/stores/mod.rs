//! Stores: which may be used, the logins to them, and the reads that callers share.

pub(crate) mod access;
mod connections;
pub(crate) mod reads;
mod store;
mod usage;

pub use self::access::{Recording, SavedLogin};
pub use self::connections::{Connection, Connections, NoWriter, Writable};
pub use self::reads::{Freshness, WINDOW};
pub use self::store::Store;
pub use self::usage::WriteCheck;

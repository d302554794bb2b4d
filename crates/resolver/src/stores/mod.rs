//! Stores: which may be used, the logins to them, and the reads that callers share.
//!
//! The providers' client slows down each throttled store. For that purpose, the generators of one namespace count as
//! one store, and so does each login of a ClusterSecretStore. A busy store keeps probing the limit, which causes one
//! throttled request about every 3 seconds. A request waits for up to 65 seconds, so that a per-minute quota can reset,
//! or for 10 if the server has served nothing in that time.

pub(crate) mod access;
mod connections;
pub(crate) mod reads;
mod store;
mod usage;

pub use self::access::{Recording, SavedLogin};
pub use self::connections::{Connection, Connections, NoWriter, Writable};
pub use self::reads::{Freshness, WINDOW};
pub use self::store::Store;

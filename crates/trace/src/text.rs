//! Makes text from the cluster safe for terminals and shells.

pub use coffer_inventory::text::{count, printable, quote, span};

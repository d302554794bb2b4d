//! Parsing and formatting rules of Go's standard library that upstream's formats and messages depend on.

pub mod duration;
pub mod float;
pub mod netip;
pub mod quote;
pub mod url;

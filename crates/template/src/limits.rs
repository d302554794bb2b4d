//! The limits of one render, or of all that share a [`Meter`](crate::Meter).
//! Exceeding one is always an error, never a truncated result.

/// Bytes of template source: the size of a ConfigMap.
pub const SOURCE: usize = 1 << 20;
/// Bytes of output: a full Secret of 1 MiB still fits after encoding and indentation.
pub const OUTPUT: usize = 4 << 20;
/// Bytes of all intermediate values. They are freed together when the render ends.
pub const MEMORY: usize = 64 << 20;
/// Bytes of fetched and rendered values: eight full Secrets, so that a template can select from more than it writes.
pub const DATA: usize = 8 << 20;
/// Bytes of all responses of stores, in which each request and each decoded value count too.
pub const TRAFFIC: usize = 512 << 20;
/// Bytes of all values of one target. The API server accepts no larger request.
pub const TARGET: usize = 3 << 20;
/// Steps: one per action, operand, loop iteration, visited element, 16 bytes of string argument or 64 allocated
/// bytes. They take about three seconds.
pub const STEPS: usize = 5_000_000;
/// Nested blocks and parentheses in the source.
pub const NESTING: usize = 100;
/// Nested blocks and template calls at run time, and nested lists and maps. Fits a 2 MiB stack.
pub const DEPTH: usize = 200;

//! The limits of one render, or of all that share a [`Meter`](crate::Meter).
//! Exceeding one is always an error, never a truncated result.
//!
//! Functions that ignore other errors do not ignore a limit.
//!
//! The operator runs password hashes, RSA keys and other expensive work apart from ordinary templates. Two things can
//! delay other expensive work: an SSH key with 8192-bit RSA, which can take a minute and cannot be interrupted, and a
//! PKCS#12 archive's MAC and encrypted keys, whose cost is outside the budget.

/// The limit on a template's source, in bytes. It is the size of a ConfigMap.
pub const SOURCE: usize = 1 << 20;
/// The limit on a render's output, in bytes. A full Secret of 1 MiB still fits after encoding and indentation.
pub const OUTPUT: usize = 4 << 20;
/// The limit on all intermediate values of a render, in bytes. They are freed together when the render ends.
pub const MEMORY: usize = 64 << 20;
/// The limit on fetched and rendered values, in bytes. It is eight full Secrets, so that a template can select from
/// more than it writes.
pub const DATA: usize = 8 << 20;
/// The limit on all responses from stores, in bytes. Each request and each decoded value counts towards it too.
pub const TRAFFIC: usize = 512 << 20;
/// The limit on all values of one target object, in bytes. The API server accepts no larger request.
pub const TARGET: usize = 3 << 20;
/// The limit on computation, which takes about three seconds to reach. One step is an action, an operand, a loop
/// iteration, a visited element, 16 bytes of a string argument, or 64 allocated bytes.
pub const STEPS: usize = 5_000_000;
/// The limit on nested blocks and parentheses in a template's source.
pub const NESTING: usize = 100;
/// The limit on nested blocks and template calls at run time, and on nested lists and maps. It fits a 2 MiB stack.
pub const DEPTH: usize = 200;

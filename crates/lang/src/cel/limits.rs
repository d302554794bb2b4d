//! The limits on the cost, memory and depth of compiling and evaluating an expression.

use std::sync::Arc;

use super::error::Error;
use crate::regex::Regex;

/// The maximum cost of evaluating one CEL expression. Cost is Kubernetes' measure of work, in which a simple operation
/// counts 1.
pub(crate) const PER_CALL: u64 = 1_000_000;
/// The maximum total CEL cost of all expressions that are evaluated for one object.
pub const PER_OBJECT: u64 = 10_000_000;
/// The maximum cost of all match conditions of one webhook or policy.
pub const MATCH_CONDITIONS: u64 = 2_500_000;
/// How many iterations of comprehensions pass between two checks for an interruption.
pub(crate) const INTERRUPT_EVERY: u64 = 100;
/// The maximum bytes of the values that one evaluation creates. This exceeds the ASCII text that the cost
/// limit lets an evaluation build.
pub const MEMORY: usize = 12 << 20;
/// The maximum number of elements that one evaluation compares, reads or nests in other values.
pub(crate) const VISITS: u64 = 2 * PER_CALL;
/// The maximum nesting of a type, and of a value that an expression creates.
pub const NESTING: usize = 512;
/// The maximum nesting of an expression's source.
pub const RECURSION: usize = 250;
/// The number of syntax nodes beyond which no further macro is expanded. Some macros repeat their receiver,
/// so each call in a chain of them doubles the expression.
pub const PARTS: usize = 50_000;
/// The maximum length of an expression's source, in characters.
pub const SOURCE: usize = 100_000;

/// The memory that remains for the values that an evaluation creates.
#[derive(Debug)]
pub struct Memory {
    left: usize,
}

impl Memory {
    /// Creates a budget of `bytes`.
    pub fn new(bytes: usize) -> Self {
        Self { left: bytes }
    }

    /// The bytes that are left.
    pub fn left(&self) -> usize {
        self.left
    }

    /// Subtracts `bytes` from the budget.
    ///
    /// # Errors
    /// When fewer are left.
    pub fn charge(&mut self, bytes: usize) -> Result<(), Error> {
        self.left = self.left.checked_sub(bytes).ok_or_else(Error::memory_limit)?;
        Ok(())
    }

    /// Compiles a regular expression, and charges the size of its compiled form.
    ///
    /// # Errors
    /// When `pattern` is invalid, or its compiled form exceeds the remaining memory.
    pub(crate) fn compile(&mut self, pattern: &str) -> Result<Arc<Regex>, Error> {
        if self.left == 0 {
            return Err(Error::memory_limit());
        }
        let (compiled, size) = crate::regex::compile_measured(pattern);
        // A failed compilation took time too, so it is also charged. Once the budget is exceeded, no
        // further pattern is attempted.
        if let Err(error) = self.charge(size) {
            self.left = 0;
            return Err(error);
        }
        compiled.map(Arc::new).map_err(Error::new)
    }
}

//! The limits on parsing and evaluating a JSONPath expression.

/// The maximum number of values that one JSONPath evaluation visits.
pub(crate) const JSONPATH_STEPS: usize = 100_000;
/// The maximum length of a JSONPath expression, in bytes.
pub(crate) const JSONPATH_LENGTH: usize = 10_000;
/// The maximum nesting of filters in a JSONPath expression.
pub(crate) const JSONPATH_DEPTH: usize = 16;

/// How many more values one JSONPath evaluation may visit.
#[derive(Debug)]
pub struct Budget(usize);

/// The error of a JSONPath evaluation that has visited more values than it may.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the evaluation takes too many steps")]
pub struct Exhausted;

impl Budget {
    /// A budget of `steps`.
    pub fn new(steps: usize) -> Self {
        Self(steps)
    }

    /// Counts one visited value, and fails if the budget is used up.
    pub fn step(&mut self) -> Result<(), Exhausted> {
        self.0 = self.0.checked_sub(1).ok_or(Exhausted)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_ends() {
        let mut budget = Budget::new(2);
        assert_eq!([budget.step(), budget.step(), budget.step()], [Ok(()), Ok(()), Err(Exhausted)]);
    }
}

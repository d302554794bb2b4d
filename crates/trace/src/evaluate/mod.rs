//! Turns the evidence about one Secret into findings and a verdict. Pure.

mod cause;
pub(crate) mod facts;
pub(crate) mod judge;
pub(crate) mod problem;
mod remedy;
pub(crate) mod totals;
pub(crate) mod under_way;

//! Turns the evidence about one Secret into findings and a verdict. Pure.

pub(crate) mod facts;
pub(crate) mod judge;
pub(crate) mod problem;
pub(crate) mod under_way;

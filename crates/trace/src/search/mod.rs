//! Searches the cluster for the copies of a Secret, and for the other objects that may hold its values.

pub(crate) mod comparison;
pub(crate) mod copies;
pub(crate) mod holders;
pub(crate) mod losses;
pub(crate) mod mode;
pub(crate) mod options;
pub(crate) mod owner;
pub(crate) mod vacancy;

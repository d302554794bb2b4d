//! Computes how much of a quota an object uses. Admission and the quota controller share this calculation.

pub mod amounts;
pub mod usage;

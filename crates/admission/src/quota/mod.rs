//! What objects count against quotas: admission charges them, the quota controller counts them anew.

pub mod amounts;
pub mod usage;

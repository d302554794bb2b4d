//! The verdict of a report on keys or stored data.

/// The verdict of a report, ordered from best to worst. Only [`Health::Healthy`] is success.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// Every check passed.
    Healthy,
    /// No check failed, but the key manager has not yet acted on the latest settings or request.
    Pending,
    /// No check failed, but at least one has no recent result.
    Unknown,
    /// A check failed.
    Failed,
}

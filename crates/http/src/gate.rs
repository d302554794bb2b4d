//! Lets the sender of a request decide how much of the response it can hold.

use std::sync::Arc;

/// A check of a response's size, which a caller attaches to its request as an extension. The client calls it before it
/// buffers more of the body.
///
/// The gate does not wait. A response that nobody reads would fill the window of its HTTP/2 connection, and so hold up
/// the other requests on that connection.
#[derive(Clone)]
pub struct BodyGate(Arc<dyn Fn(usize) -> bool + Send + Sync>);

impl BodyGate {
    /// Creates the check. `admits` gets the size that the response body is about to have. If it returns false, the
    /// request fails with [`crate::ErrorKind::TooLarge`].
    pub fn new(admits: impl Fn(usize) -> bool + Send + Sync + 'static) -> Self {
        Self(Arc::new(admits))
    }

    pub(crate) fn admits(&self, size: usize) -> bool {
        (self.0)(size)
    }
}

//! Cuts off a response that its client does not read in time.
//!
//! While the client reads nothing, hyper does not poll the body, so the body cannot end itself. Instead, the task
//! that sends it is dropped. That closes an HTTP/1.1 connection, and resets only the one stream in HTTP/2.

use std::cell::RefCell;
use std::future::poll_fn;
use std::task::Poll;

use coffer_types::time::Sleep;

tokio::task_local! {
    /// The deadline of the response that this task is sending.
    static TIMER: RefCell<Option<Sleep>>;
}

/// Runs a task that sends one response at a time, and drops it when a [`Timer`] that it has started expires. This cuts
/// off a client that does not read its response.
pub(super) fn supervise(task: impl Future) -> impl Future<Output = ()> {
    let mut task = Box::pin(task);
    let supervised = poll_fn(move |context| {
        if task.as_mut().poll(context).is_ready() {
            return Poll::Ready(());
        }
        let expired = TIMER.with(|timer| match &mut *timer.borrow_mut() {
            Some(timer) => timer.as_mut().poll(context),
            None => Poll::Pending,
        });
        expired.map(|()| tracing::debug!("response cut off: it was not read within the request's timeout"))
    });
    TIMER.scope(RefCell::new(None), supervised)
}

/// The deadline for sending the current task's response. When it expires, the task is dropped. Dropping this stops the
/// timer.
pub(super) struct Timer(());

impl Timer {
    /// Starts the timer that drops the current task at `expiry`. Returns `None` if the task does not run under
    /// [`supervise`].
    pub(super) fn start(expiry: Sleep) -> Option<Self> {
        TIMER.try_with(|timer| timer.replace(Some(expiry))).ok().map(|_| Self(()))
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        // Outside its task, there is no timer left to stop.
        let _ = TIMER.try_with(RefCell::take);
    }
}

/// Runs each HTTP/2 stream as a task that is dropped if its response is not sent in time.
#[derive(Clone)]
pub(super) struct StreamExecutor;

impl<F: Future + Send + 'static> hyper::rt::Executor<F> for StreamExecutor {
    fn execute(&self, stream: F) {
        tokio::spawn(supervise(stream));
    }
}

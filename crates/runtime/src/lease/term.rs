//! Stops a leader's work at the end of its term, even if the process has stood still until then.
//!
//! After such a freeze, every task wakes at once, and any of them may run before the one that renews the Lease. So each
//! task checks the deadline itself, whenever it is about to continue.

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use coffer_types::time::Clock;
use futures::future::Either;
use parking_lot::Mutex;

tokio::task_local! {
    static TERM: Arc<Term>;
}

/// Wraps `task` so that it stops for good once the calling leader's Lease may have expired. Outside a leader's work, it
/// changes nothing. That work has to pass everything that it spawns through this function.
pub fn within_term<F: Future>(task: F) -> impl Future<Output = F::Output> {
    match TERM.try_with(Arc::clone) {
        Ok(term) => Either::Left(term.bind(task)),
        Err(_) => Either::Right(task),
    }
}

pub(super) struct Term {
    clock: Arc<dyn Clock>,
    end: Mutex<Duration>,
}

impl Term {
    pub(super) fn new(clock: Arc<dyn Clock>, end: Duration) -> Arc<Self> {
        Arc::new(Self { clock, end: Mutex::new(end) })
    }

    /// Extends the time for which a leader may act, after it has renewed its Lease. Returns false if that time is
    /// already over, which is final, because nothing wakes the tasks that have stopped.
    pub(super) fn extend(&self, new_end: Duration) -> bool {
        let mut end = self.end.lock();
        let is_running = self.clock.monotonic() < *end;
        if is_running {
            *end = new_end;
        }
        is_running
    }

    /// Wraps `task` so that it is no longer polled once the leader's time to act is over.
    pub(super) fn bind<F: Future>(self: Arc<Self>, task: F) -> impl Future<Output = F::Output> {
        let mut task = Box::pin(TERM.scope(self.clone(), task));
        std::future::poll_fn(move |context| match self.has_ended() {
            true => Poll::Pending,
            false => task.as_mut().poll(context),
        })
    }

    fn has_ended(&self) -> bool {
        let end = self.end.lock();
        *end <= self.clock.monotonic()
    }
}

#[cfg(test)]
mod tests {
    use coffer_sim::clock::SimClock;
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_task_of_a_leader_continues_only_within_its_term() {
        for (frozen, continues) in [(13, true), (14, false)] {
            let clock = SimClock::default();
            let term = Term::new(Arc::new(clock.clone()), Duration::from_secs(14));
            let mut spawned = None;
            let work = async { spawned = Some(within_term(async {})) };
            term.clone().bind(work).now_or_never();

            clock.advance(Duration::from_secs(frozen));
            assert_eq!(term.extend(Duration::from_secs(100)), continues);
            assert_eq!(spawned.unwrap().now_or_never().is_some(), continues);
        }
    }
}

//! Stops a request at its deadline.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use coffer_types::time::Clock;

/// Returns the output of `work`, or `None` once the monotonic time `deadline` is reached.
///
/// `work` is never polled after the deadline, even if one of its own timers fires first.
/// Otherwise a fail-open webhook that used up the request's time would let the write proceed.
pub(super) async fn until<T>(
    clock: &dyn Clock,
    deadline: Duration,
    mut work: Pin<&mut impl Future<Output = T>>,
) -> Option<T> {
    let mut timer = None;
    poll_fn(|context| {
        let left = deadline.saturating_sub(clock.monotonic());
        if left.is_zero() {
            return Poll::Ready(None);
        }
        if let Poll::Ready(output) = work.as_mut().poll(context) {
            return Poll::Ready(Some(output));
        }
        let timer = timer.get_or_insert_with(|| clock.sleep(deadline.saturating_sub(clock.monotonic())));
        timer.as_mut().poll(context).map(|()| None)
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use coffer_sim::SimClock;
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn work_continues_only_before_the_deadline() {
        for (wait, elapsed, expected) in [(4, 4, Some(())), (5, 5, None), (4, 5, None), (9, 5, None)] {
            let clock = SimClock::new(Default::default());
            let work = pin!(clock.sleep(Duration::from_secs(wait)));
            let mut limited = pin!(until(&clock, clock.monotonic() + Duration::from_secs(5), work));
            assert_eq!(limited.as_mut().now_or_never(), None);
            clock.advance(Duration::from_secs(elapsed));
            assert_eq!(limited.now_or_never(), Some(expected), "{wait} {elapsed}");
        }
    }
}

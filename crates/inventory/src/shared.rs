//! Lets concurrent callers share one reading of a namespace, without a watch and without a cache.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use coffer_types::time::Clock;
use parking_lot::Mutex;

/// The longest pause between two readings of a namespace.
const MAX_REST: Duration = Duration::from_secs(5);

/// The readings of a `T` that are under way, by namespace. Its clones share them, and must all read the same thing.
///
/// One reading of a namespace runs at a time. Those who ask meanwhile share the next, which begins after a pause as long
/// as the last one took. Nothing is kept once nobody waits.
pub struct Readings<T>(Arc<Mutex<HashMap<String, Weak<Queue<T>>>>>);

struct Queue<T> {
    /// The number of readings that have begun.
    begun: AtomicU64,
    last: tokio::sync::Mutex<Option<Reading<T>>>,
}

struct Reading<T> {
    /// The number of readings that had begun before this one.
    number: u64,
    value: Arc<T>,
    /// The monotonic time before which the next reading does not begin.
    rest_until: Duration,
}

impl<T> Default for Readings<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<T> Clone for Readings<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> Readings<T> {
    /// Returns a reading of `namespace` that began after this call: another caller's, or else the result of `read`.
    /// An error is not shared, and neither is the work of a caller that is cancelled.
    pub async fn get<E>(
        &self,
        clock: &dyn Clock,
        namespace: &str,
        read: impl Future<Output = Result<T, E>>,
    ) -> Result<Arc<T>, E> {
        let queue = self.queue(namespace);
        let asked = queue.begun.load(Ordering::SeqCst);
        let mut last = queue.last.lock().await;
        if let Some(fresh) = last.as_ref().filter(|it| asked <= it.number) {
            return Ok(fresh.value.clone());
        }

        let rest = last.take().map_or(Duration::ZERO, |it| it.rest_until.saturating_sub(clock.monotonic()));
        if !rest.is_zero() {
            clock.sleep(rest).await;
        }
        let number = queue.begun.fetch_add(1, Ordering::SeqCst);
        let began = clock.monotonic();
        let value = Arc::new(read.await?);
        let ended = clock.monotonic();
        let rest_until = ended + ended.saturating_sub(began).min(MAX_REST);
        *last = Some(Reading { number, value: value.clone(), rest_until });
        Ok(value)
    }

    /// Runs `work` while no reading of `namespace` and no other such work does.
    pub async fn alone<R>(&self, namespace: &str, work: impl Future<Output = R>) -> R {
        let queue = self.queue(namespace);
        let _turn = queue.last.lock().await;
        work.await
    }

    fn queue(&self, namespace: &str) -> Arc<Queue<T>> {
        let mut queues = self.0.lock();
        if let Some(queue) = queues.get(namespace).and_then(Weak::upgrade) {
            return queue;
        }
        queues.retain(|_, it| 0 < it.strong_count());
        let queue = Arc::new(Queue { begun: AtomicU64::new(0), last: tokio::sync::Mutex::new(None) });
        queues.insert(namespace.to_owned(), Arc::downgrade(&queue));
        queue
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use coffer_runtime::clock::SystemClock;
    use futures::future::join_all;

    use super::*;

    /// Asks for all `namespaces` at once, and returns the number of the reading that each caller got. The readings with
    /// a number in `failing` fail.
    async fn numbers(readings: &Readings<u32>, namespaces: &[&str], failing: &[u32]) -> Vec<Option<u32>> {
        let clock = SystemClock::new();
        let begun = Cell::new(0);
        let read = async || {
            let number = begun.replace(begun.get() + 1);
            tokio::task::yield_now().await;
            if failing.contains(&number) { Err(()) } else { Ok(number) }
        };
        let results = join_all(namespaces.iter().map(|it| readings.get(&clock, it, read()))).await;
        results.into_iter().map(|it| it.ok().map(|it| *it)).collect()
    }

    #[tokio::test]
    async fn callers_share_a_reading_that_began_after_they_asked() {
        let readings = Readings::default();
        assert_eq!(numbers(&readings, &["a"; 4], &[]).await, [0, 1, 1, 1].map(Some));
        // Nothing is left for a later caller, and namespaces share nothing.
        assert_eq!(numbers(&readings, &["a", "b"], &[]).await, [0, 1].map(Some));
    }

    #[tokio::test]
    async fn the_next_caller_repeats_a_reading_that_has_failed() {
        assert_eq!(numbers(&Readings::default(), &["a"; 4], &[1]).await, [Some(0), None, Some(2), Some(2)]);
    }
}

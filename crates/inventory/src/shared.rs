//! Lets concurrent callers share one reading of a namespace, without a watch.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use coffer_types::time::Clock;
use parking_lot::Mutex;

/// The longest pause between two readings of a namespace.
const MAX_REST: Duration = Duration::from_secs(5);

/// No reading is used after this time.
pub const MAX_AGE: Duration = Duration::from_secs(600);

/// Which earlier reading is enough for a caller that asks about a replaced value.
///
/// Nothing can get a value after its Secrets and their volumes have lost it. So any reading that began later shows all who can still have
/// it, and an older one can only show a holder that has gone since.
#[derive(Debug, Clone, Copy)]
pub struct Freshness {
    /// It has to begin after this Unix time, by which the value was lost.
    pub after: i64,
    /// It has to be younger than this, which limits the wait for a holder that has gone.
    pub max_age: Duration,
}

/// The readings of a `T` that are under way, by namespace. Its clones share them, and must all read the same thing.
///
/// One reading of a namespace runs at a time. Those who ask meanwhile share the next, which begins after a pause as long
/// as the last one took. Once nobody waits, a reading is kept only for [`Self::get_recent`].
pub struct Readings<T>(Arc<Mutex<Queues<T>>>);

struct Queues<T> {
    all: HashMap<String, Weak<Queue<T>>>,
    /// The queues that stay although nobody waits, with the monotonic time of their last use.
    kept: HashMap<String, (Arc<Queue<T>>, Duration)>,
}

struct Queue<T> {
    /// The number of readings that have begun.
    begun: AtomicU64,
    last: tokio::sync::Mutex<Option<Reading<T>>>,
}

struct Reading<T> {
    /// The number of readings that had begun before this one.
    number: u64,
    value: Arc<T>,
    /// When it began, as a Unix time and on the monotonic clock.
    began: (i64, Duration),
    /// The monotonic time before which the next reading does not begin.
    rest_until: Duration,
}

impl<T> Default for Readings<T> {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Queues { all: HashMap::new(), kept: HashMap::new() })))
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
        self.queue(namespace).get(clock, None, read).await
    }

    /// Like [`Self::get`], but accepts an earlier reading that is fresh enough.
    pub async fn get_recent<E>(
        &self,
        clock: &dyn Clock,
        namespace: &str,
        freshness: Freshness,
        read: impl Future<Output = Result<T, E>>,
    ) -> Result<Arc<T>, E> {
        let queue = self.queue(namespace);
        let now = clock.monotonic();
        {
            let kept = &mut self.0.lock().kept;
            kept.retain(|_, (_, used)| now.saturating_sub(*used) < MAX_AGE);
            kept.insert(namespace.to_owned(), (queue.clone(), now));
        }
        queue.get(clock, Some(freshness), read).await
    }

    /// Runs `work` while no reading of `namespace` and no other such work does.
    pub async fn alone<R>(&self, namespace: &str, work: impl Future<Output = R>) -> R {
        let queue = self.queue(namespace);
        let _turn = queue.last.lock().await;
        work.await
    }

    fn queue(&self, namespace: &str) -> Arc<Queue<T>> {
        let queues = &mut self.0.lock().all;
        if let Some(queue) = queues.get(namespace).and_then(Weak::upgrade) {
            return queue;
        }
        queues.retain(|_, it| 0 < it.strong_count());
        let queue = Arc::new(Queue { begun: AtomicU64::new(0), last: tokio::sync::Mutex::new(None) });
        queues.insert(namespace.to_owned(), Arc::downgrade(&queue));
        queue
    }
}

impl<T> Queue<T> {
    async fn get<E>(
        &self,
        clock: &dyn Clock,
        freshness: Option<Freshness>,
        read: impl Future<Output = Result<T, E>>,
    ) -> Result<Arc<T>, E> {
        let asked = self.begun.load(Ordering::SeqCst);
        let mut last = self.last.lock().await;
        let is_recent = |(second, began): (i64, Duration)| {
            let age = clock.monotonic().saturating_sub(began);
            freshness.is_some_and(|it| it.after < second && age < it.max_age.min(MAX_AGE))
        };
        if let Some(fresh) = last.as_ref().filter(|it| asked <= it.number || is_recent(it.began)) {
            return Ok(fresh.value.clone());
        }

        let rest = last.take().map_or(Duration::ZERO, |it| it.rest_until.saturating_sub(clock.monotonic()));
        if !rest.is_zero() {
            clock.sleep(rest).await;
        }
        let number = self.begun.fetch_add(1, Ordering::SeqCst);
        let began = (clock.now().as_second(), clock.monotonic());
        let value = Arc::new(read.await?);
        let ended = clock.monotonic();
        let rest_until = ended + ended.saturating_sub(began.1).min(MAX_REST);
        *last = Some(Reading { number, value: value.clone(), began, rest_until });
        Ok(value)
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

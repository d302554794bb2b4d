//! What one reconcile may compute and hold, and where it computes.
//!
//! A computation first runs on the async worker with a small allowance. If it exceeds that, it starts again on a
//! thread of the [`Pool`] with a larger one. It must therefore have no effect other than its result. Dropping the
//! future cancels it.
//!
//! The budget belongs to the task, so that providers and generators draw on it without a change to their traits.
//! The HTTP client counts every response, and a search counts what it collects.

mod collectors;
mod responses;
mod thread;
mod tree;

use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, LazyLock, Mutex, OnceLock, PoisonError, Weak};
use std::task::Poll;
use std::time::Duration;

use coffer_template::{Limit, Meter, limits};
use coffer_types::SecretBytes;
use coffer_types::time::Clock;
use futures::future::{Either, select};
use tokio::sync::{Mutex as Turn, OnceCell, OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};

pub(crate) use self::collectors::{Found, Listing};
use self::thread::Thread;
pub use self::tree::pay_for_decoding;
use crate::contract::{ProviderError, SecretMap};

/// How much computation, such as a template, may run on an async worker before it moves to a background thread. These
/// steps take about 30 ms, and less than any password hash or RSA key.
pub(crate) const INLINE_STEPS: usize = 50_000;
pub(crate) const INLINE_MEMORY: usize = 2 << 20;
/// How many steps a computation may take on the background thread for short work. That thread exists so that a few
/// hashes never wait for a template that takes seconds.
const SHORT_STEPS: usize = 500_000;
const SHORT_MEMORY: usize = 8 << 20;
/// The bytes of data that every reconcile may hold without drawing on memory that is shared with others.
const SMALL_DATA: usize = 128 << 10;
/// The shared memory from which reconciles borrow without waiting, once they hold more than [`SMALL_DATA`]. Those that
/// need still more take one of a few permits and keep it while a store is slow, so an ordinary Secret must not need
/// one.
const RESERVE: usize = 12 << 20;
/// How much of the memory that reconciles share one namespace may borrow: enough for a full Secret, both fetched and
/// rendered.
const SHARE: usize = 2 << 20;
/// How many reconciles at a time get a permit to hold more data than they can borrow from the shared [`RESERVE`].
const LARGE_RECONCILES: usize = 3;
/// How long a reconcile waits for a permit to hold much data. Meanwhile it counts against its store's concurrency
/// limit, which other namespaces may need.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(60);
/// Estimated bytes of a map entry, apart from its key and value.
const ENTRY: usize = 96;

tokio::task_local! {
    static BUDGET: Budget;
    static METER: Meter;
}

/// The threads and the memory that all reconciles share. Threads start when they are first needed.
pub struct Pool {
    short: Thread,
    long: Thread,
    uninterruptible: Thread,
    large: Arc<Semaphore>,
    /// A lock for each namespace, so that only one of its reconciles at a time awaits or holds a permit for much
    /// memory.
    turns: Mutex<HashMap<String, Weak<Turn<()>>>>,
    /// The bytes that each namespace's reconciles have borrowed from the shared memory, [`RESERVE`].
    lent: Mutex<HashMap<String, usize>>,
    /// The clock that times out a wait for memory. Without one, no wait times out.
    clock: Option<Arc<dyn Clock>>,
}

impl Default for Pool {
    fn default() -> Self {
        Self {
            short: Thread::default(),
            long: Thread::default(),
            uninterruptible: Thread::default(),
            large: Arc::new(Semaphore::new(LARGE_RECONCILES)),
            turns: Mutex::default(),
            lent: Mutex::default(),
            clock: None,
        }
    }
}

impl Pool {
    /// A pool in which a reconcile that waits too long for memory fails with [`Limit::Wait`].
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock: Some(clock), ..Self::default() }
    }

    /// Returns fresh limits on computation and memory for one reconcile of an object in `namespace`.
    pub fn budget(self: &Arc<Self>, namespace: &str) -> Budget {
        Budget::new(self.clone(), namespace, OnceCell::new())
    }

    async fn admit(&self, namespace: &str) -> Admission {
        let turn = {
            let mut turns = self.turns.lock().unwrap_or_else(PoisonError::into_inner);
            turns.retain(|_, turn| 0 < turn.strong_count());
            let turn = turns.get(namespace).and_then(Weak::upgrade).unwrap_or_default();
            turns.insert(namespace.to_owned(), Arc::downgrade(&turn));
            turn
        };
        let turn = turn.lock_owned().await;
        Admission { _permit: self.large.clone().acquire_owned().await.ok(), _turn: Some(turn) }
    }
}

/// One of the few permits that let a reconcile hold much data, up to [`limits::DATA`]. Dropping it lets the next one
/// in.
#[derive(Default)]
struct Admission {
    _permit: Option<OwnedSemaphorePermit>,
    _turn: Option<OwnedMutexGuard<()>>,
}

/// The computation (in steps) and memory that one reconcile may use, so that one object cannot exhaust the operator.
/// Clones draw on the same budget.
#[derive(Clone)]
pub struct Budget(Arc<Account>);

struct Account {
    seat: Arc<Seat>,
    steps: AtomicUsize,
    data: AtomicUsize,
    /// The bytes that the reconcile has borrowed from the memory that all share, for its data or its largest response.
    borrowed: AtomicUsize,
    /// The bytes that the reconcile's requests have counted against [`limits::TRAFFIC`].
    traffic: AtomicUsize,
    /// Whether something has failed only because the reconcile lacks a permit to hold much data.
    lacks_room: AtomicBool,
    exceeded: OnceLock<Limit>,
    /// When the reconcile stops waiting for a permit to hold much data. Its first wait sets it, and later ones share
    /// it.
    deadline: OnceLock<Duration>,
}

impl Account {
    /// Whether the reconcile can hold a total of `bytes` without one of the few permits for much data. If so, borrows
    /// what is missing from the memory that all reconciles share.
    fn cover(&self, bytes: usize) -> bool {
        let covered = SMALL_DATA + self.borrowed.load(Relaxed);
        let needed = bytes.saturating_sub(covered);
        if needed == 0 {
            return true;
        }
        let mut lent = self.seat.pool.lent.lock().unwrap_or_else(PoisonError::into_inner);
        let share = lent.get(&self.seat.namespace).copied().unwrap_or(0) + needed;
        let fits = share <= SHARE && lent.values().sum::<usize>() + needed <= RESERVE;
        if fits {
            lent.insert(self.seat.namespace.clone(), share);
            self.borrowed.fetch_add(needed, Relaxed);
        }
        fits
    }

    /// Waits for one of the few permits to hold much data, and returns whether it came in time.
    async fn admit(&self) -> bool {
        let Seat { pool, namespace, .. } = &*self.seat;
        let admission = self.seat.admission();
        let admitted = pin!(admission.get_or_init(|| pool.admit(namespace)));
        let Some(clock) = &pool.clock else {
            admitted.await;
            return true;
        };
        let now = clock.monotonic();
        let left = self.deadline.get_or_init(|| now.saturating_add(ADMISSION_TIMEOUT)).saturating_sub(now);
        matches!(select(admitted, clock.sleep(left)).await, Either::Left(_))
    }

    fn repay(&self) {
        let borrowed = self.borrowed.swap(0, Relaxed);
        if borrowed == 0 {
            return;
        }
        let mut lent = self.seat.pool.lent.lock().unwrap_or_else(PoisonError::into_inner);
        let left = lent.remove(&self.seat.namespace).unwrap_or(0).saturating_sub(borrowed);
        if 0 < left {
            lent.insert(self.seat.namespace.clone(), left);
        }
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.repay();
    }
}

/// A reconcile's link to the shared threads and memory, with its permit to hold much data. Budgets from
/// [`Budget::for_rehearsal`] share it, but count their own use.
struct Seat {
    pool: Arc<Pool>,
    namespace: String,
    /// The steps of computation that the reconcile has run on its async worker since it last yielded.
    inline: AtomicUsize,
    /// How many of the reconcile's operations wait for a background thread or for memory.
    waiting: AtomicUsize,
    /// The reconcile's permit to hold much data, once it is granted. [`Budget::end_reads`] may return it by replacing
    /// the cell with an empty one.
    admission: Mutex<Arc<OnceCell<Admission>>>,
}

impl Seat {
    fn admission(&self) -> Arc<OnceCell<Admission>> {
        self.admission.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Budget {
    fn new(pool: Arc<Pool>, namespace: &str, admission: OnceCell<Admission>) -> Self {
        let namespace = namespace.to_owned();
        let admission = Mutex::new(Arc::new(admission));
        let seat = Seat { pool, namespace, inline: 0.into(), waiting: 0.into(), admission };
        Self::seated(Arc::new(seat))
    }

    fn seated(seat: Arc<Seat>) -> Self {
        Self(Arc::new(Account {
            seat,
            steps: 0.into(),
            data: 0.into(),
            borrowed: 0.into(),
            traffic: 0.into(),
            lacks_room: false.into(),
            exceeded: OnceLock::new(),
            deadline: OnceLock::new(),
        }))
    }

    /// Returns fresh limits for a trial computation, such as a prediction of what another reconcile would write. It
    /// must not fail because of what this reconcile has already used.
    #[must_use]
    pub fn for_rehearsal(&self) -> Self {
        Self::seated(self.0.seat.clone())
    }

    /// Returns the limits on computation and memory of the reconcile that this task runs. Outside a [`Self::scope`],
    /// each call returns a new budget.
    pub fn current() -> Self {
        static POOL: LazyLock<Arc<Pool>> = LazyLock::new(Arc::default);
        BUDGET
            .try_with(Self::clone)
            .unwrap_or_else(|_| Self::new(POOL.clone(), "", OnceCell::new_with(Some(Admission::default()))))
    }

    /// Makes this the current budget of `future`.
    pub fn scope<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        BUDGET.scope(self, future)
    }

    /// Returns the first limit that this reconcile exceeded, if any.
    pub fn exceeded(&self) -> Option<Limit> {
        self.0.exceeded.get().copied()
    }

    /// Records that `limit` was exceeded, and returns it.
    pub fn exceed(&self, limit: Limit) -> Limit {
        self.0.exceeded.get_or_init(|| limit);
        limit
    }

    /// Counts `bytes` of data against the reconcile's memory limit. The call may wait until other reconciles that hold
    /// much data have ended.
    pub async fn keep(&self, bytes: usize) -> Result<(), Limit> {
        self.run(move |meter| meter.keep(bytes)).await?
    }

    /// Counts `steps` of computation that runs outside [`Self::run`] against the reconcile's limit, and fails if that
    /// is exceeded.
    pub(crate) fn spend(&self, steps: usize) -> Result<(), Limit> {
        let spent = self.0.steps.fetch_add(steps, Relaxed) + steps;
        if limits::STEPS < spent { Err(self.exceed(Limit::Steps)) } else { Ok(()) }
    }

    /// Returns a guard. Data that is counted while the guard lives is no longer counted once it is dropped, so the
    /// caller must drop that data by then.
    #[must_use]
    pub fn temporary(&self) -> impl Send + Sync + use<> {
        Temporary { account: self.0.clone(), before: self.0.data.load(Relaxed) }
    }

    /// Runs a computation, such as a template, within the reconcile's limits. `work` counts its steps and memory on the
    /// meter that it gets. It runs first on the caller's thread, and starts over on a background thread if it needs
    /// more. If it exceeds a limit of the reconcile, its result is discarded and the limit is returned.
    ///
    /// There are three limits: steps of computation, memory during the work, and data that the reconcile keeps
    /// afterwards.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl Fn(&Meter) -> T + Send + Sync + 'static,
    ) -> Result<T, Limit> {
        // `pool` has the background threads. `inline` counts the steps on the caller's thread since it last yielded.
        let Seat { pool, namespace, inline, .. } = &*self.0.seat;
        let work = Arc::new(move |meter: &Meter| METER.sync_scope(meter.clone(), || work(meter)));
        // Each stage has a thread (`None` for the caller's), an allowance of steps, and one of memory.
        let stages = [
            (None, INLINE_STEPS, INLINE_MEMORY),
            (Some(&pool.short), SHORT_STEPS, SHORT_MEMORY),
            (Some(&pool.long), limits::STEPS, limits::MEMORY),
        ];

        let mut stage = 0;
        loop {
            // Many small inline runs add up, so other tasks get a turn after each allowance.
            if INLINE_STEPS <= inline.load(Relaxed) {
                inline.store(0, Relaxed);
                tokio::task::yield_now().await;
            }

            // Give the meter the stage's allowances, as far as the reconcile has steps and room for data left.
            let (thread, allowance, memory) = stages[stage];
            let left = limits::STEPS.saturating_sub(self.0.steps.load(Relaxed));
            // A reconcile is admitted once it has one of the few permits to hold much data.
            let admitted = self.0.seat.admission().initialized();
            let room = if admitted { limits::DATA } else { SMALL_DATA + SHARE };
            let steps = allowance.min(left);
            let data = room.saturating_sub(self.0.data.load(Relaxed));
            let meter = Meter::new(steps, memory, data);
            let _cancel = CancelOnDrop(meter.clone());

            // Run the work on the stage's thread.
            let result = match thread {
                None => {
                    let result = work(&meter);
                    inline.fetch_add(steps - meter.steps_left(), Relaxed);
                    result
                }
                Some(thread) => {
                    let work = work.clone();
                    let meter = meter.clone();
                    self.wait(thread.run(namespace, move || work(&meter))).await
                }
            };

            // Accept the result, or repeat the work in the next stage or with a permit, or fail. `kept` is the data
            // that the work has added. Without a permit, it has to fit into the memory that all reconciles share.
            let kept = data - meter.data_left();
            let data_limit =
                || (!admitted && !self.0.cover(self.0.data.load(Relaxed) + kept)).then_some(Limit::Data);
            let exceeded = meter.exceeded().or_else(data_limit);
            match exceeded {
                None => {
                    self.charge(steps - meter.steps_left(), kept);
                    return Ok(result);
                }
                Some(Limit::Steps) if steps < left => stage += 1,
                Some(Limit::Memory) if memory < limits::MEMORY => stage += 1,
                Some(Limit::Data) if !admitted => {
                    drop(result);
                    if !self.wait(self.0.admit()).await {
                        self.charge(steps - meter.steps_left(), 0);
                        return Err(self.exceed(Limit::Wait));
                    }
                    self.0.repay();
                }
                Some(limit) => {
                    // A caller that continues after the error must not get the same time again.
                    self.charge(steps - meter.steps_left(), 0);
                    return Err(self.exceed(limit));
                }
            }
        }
    }

    /// Runs one library call that can take a minute and cannot be stopped, on a thread of its own, and counts it as
    /// `steps` of computation. Only other such calls wait for it, and neither a deletion nor the end of the process
    /// does.
    pub(crate) async fn run_uninterruptible<T: Send + 'static>(
        &self,
        steps: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Limit> {
        self.run(move |meter| meter.spend(steps)).await??;
        Ok(self.wait(self.0.seat.pool.uninterruptible.run(&self.0.seat.namespace, work)).await)
    }

    /// Runs a reconcile's `future`. Once `signal` has completed, drops it as soon as it waits for a background thread
    /// or for memory, and returns `None`. A request in flight is not interrupted.
    pub async fn interruptible<F: Future>(
        &self,
        signal: impl Future<Output = ()>,
        future: F,
    ) -> Option<F::Output> {
        let mut signal = pin!(signal);
        let mut future = pin!(future);
        let poll = poll_fn(|context| match future.as_mut().poll(context) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending if self.0.seat.waiting.load(Relaxed) == 0 => Poll::Pending,
            Poll::Pending => signal.as_mut().poll(context).map(|()| None),
        });
        poll.await
    }

    async fn wait<F: Future>(&self, future: F) -> F::Output {
        self.0.seat.waiting.fetch_add(1, Relaxed);
        let _waiting = Waiting(&self.0.seat.waiting);
        future.await
    }

    fn charge(&self, steps: usize, data: usize) {
        self.0.steps.fetch_add(steps, Relaxed);
        self.0.data.fetch_add(data, Relaxed);
    }
}

struct Temporary {
    account: Arc<Account>,
    before: usize,
}

impl Drop for Temporary {
    fn drop(&mut self) {
        self.account.data.fetch_min(self.before, Relaxed);
    }
}

struct Waiting<'a>(&'a AtomicUsize);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

struct CancelOnDrop(Meter);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// Returns the counter of steps and memory for the computation that [`Budget::run`] is running, or a fresh one outside
/// it.
pub(crate) fn meter() -> Meter {
    METER.try_with(Meter::clone).unwrap_or_default()
}

/// Returns the bytes that one key and value count for against a reconcile's memory limit.
pub fn entry_size(key: &str, value: &SecretBytes) -> usize {
    ENTRY + key.len() + value.len()
}

/// Returns the bytes that `map` counts for against a reconcile's memory limit.
pub fn size(map: &SecretMap) -> usize {
    map.iter().map(|(key, value)| entry_size(key, value)).sum()
}

impl From<Limit> for ProviderError {
    fn from(limit: Limit) -> Self {
        match limit {
            Limit::Wait => Self::retryable(limit.to_string()),
            _ => Self::config(limit.to_string()),
        }
    }
}

#[cfg(test)]
mod tests;

//! One thread that runs jobs for namespaces in turn.
//!
//! It is not one of tokio's blocking threads. The runtime waits for those when it ends, and the allocator retains
//! freed memory for each thread that ever ran a large job.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};

use tokio::sync::oneshot;

/// The stack size, which suffices for the deepest template, YAML document and regular expression together.
const STACK: usize = 16 << 20;

/// A computation that waits for a background thread. The caller owns it and the queue has only a weak reference, so
/// dropping the caller frees the job's inputs at once.
type Job = Mutex<Option<Box<dyn FnOnce() + Send>>>;

#[derive(Default)]
pub(super) struct Thread(Arc<Shared>);

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    changed: Condvar,
}

#[derive(Default)]
struct Queue {
    /// The jobs of each namespace. A namespace stays first while its job runs, so that one that arrives meanwhile
    /// precedes its next job.
    turns: VecDeque<(String, VecDeque<Weak<Job>>)>,
    started: bool,
    closed: bool,
}

impl Thread {
    pub(super) async fn run<T: Send + 'static>(
        &self,
        namespace: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let (sender, receiver) = oneshot::channel();
        let job: Arc<Job> = Arc::new(Mutex::new(Some(Box::new(move || {
            drop(sender.send(catch_unwind(AssertUnwindSafe(work))))
        }))));
        self.submit(namespace, Arc::downgrade(&job));
        let result = receiver.await.expect("a job runs as long as its caller holds it");
        drop(job);
        result.unwrap_or_else(|panic| resume_unwind(panic))
    }

    fn submit(&self, namespace: &str, job: Weak<Job>) {
        let mut queue = lock(&self.0.queue);
        if !queue.started {
            let shared = self.0.clone();
            let builder = std::thread::Builder::new().name("coffer-compute".to_owned()).stack_size(STACK);
            builder.spawn(move || shared.serve()).expect("the process can start a thread");
            queue.started = true;
        }
        match queue.turns.iter_mut().find(|(name, _)| name == namespace) {
            Some((_, jobs)) => jobs.push_back(job),
            None => queue.turns.push_back((namespace.to_owned(), VecDeque::from([job]))),
        }
        self.0.changed.notify_one();
    }
}

impl Drop for Thread {
    fn drop(&mut self) {
        lock(&self.0.queue).closed = true;
        self.0.changed.notify_one();
    }
}

impl Shared {
    fn serve(&self) {
        loop {
            let idle = |queue: &mut Queue| queue.turns.is_empty() && !queue.closed;
            let mut queue =
                self.changed.wait_while(lock(&self.queue), idle).unwrap_or_else(PoisonError::into_inner);
            let Some(job) = queue.turns.front_mut().and_then(|(_, jobs)| jobs.pop_front()) else { return };
            drop(queue);
            if let Some(work) = job.upgrade().and_then(|job| lock(&job).take()) {
                work();
            }
            let mut queue = lock(&self.queue);
            let unfinished = queue.turns.pop_front().filter(|(_, jobs)| !jobs.is_empty());
            queue.turns.extend(unfinished);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

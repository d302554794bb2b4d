//! Lets concurrent traces share their passes over the cluster.

use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_types::time::Clock;
use futures::future::join_all;
use kube::Client;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use super::tracer;
use crate::evaluate::facts::Trace;
use crate::search::options::Options;
use crate::search::pass::Case;

/// The most traces that share one search of the cluster. Each keeps its Secret and its earlier values in memory.
const MAX_SHARED: usize = 256;
/// The most traces that share a search of only some namespaces. There, each trace can need its own list of the objects
/// in another namespace.
const MAX_LIMITED: usize = 16;
/// The least and the most time for which a search of the cluster waits for further traces to join it. Within these, it
/// waits as long as the last search took.
const GATHERING: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(5));

type Request = ((ObjectKey, Options), oneshot::Sender<Result<Trace, ApiError>>);

/// The thread on which a pass runs.
#[derive(Clone, Copy)]
pub enum PassThread {
    /// A blocking thread, so that a large cluster does not delay the program's other work.
    Own,
    /// The thread of the other tasks. A simulated clock advances when those are idle, and would outrun another thread.
    Shared,
}

/// Lets concurrent traces share their searches of the cluster (*passes*). It runs one at a time, for all traces that are
/// waiting.
#[derive(Clone)]
pub struct Passes(mpsc::UnboundedSender<Request>);

impl Passes {
    /// Starts the task that runs the passes. It ends when the last clone of the result is dropped.
    pub fn start(client: Client, clock: Arc<dyn Clock>, thread: PassThread) -> Self {
        let (sender, mut queue) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            let mut last_duration = Duration::ZERO;
            while let Some(first) = queue.recv().await {
                clock.sleep(last_duration.clamp(GATHERING.0, GATHERING.1)).await;

                let ((_, options), _): &Request = &first;
                let limit = if options.searched_namespaces.is_empty() { MAX_SHARED } else { MAX_LIMITED };
                let waiting = [first].into_iter().chain(std::iter::from_fn(|| queue.try_recv().ok()));
                let requests = waiting.take(limit).collect();

                let client = client.clone();
                let begun = clock.monotonic();
                let pass = async move { serve(&client, requests).await };
                _ = match thread {
                    PassThread::Own => tokio::task::spawn_blocking(|| Handle::current().block_on(pass)).await,
                    PassThread::Shared => tokio::spawn(pass).await,
                };
                last_duration = clock.monotonic().saturating_sub(begun);
            }
        });
        Self(sender)
    }

    /// Traces a Secret in a pass that begins after this call, so the result is as fresh as that of [`super::report`].
    ///
    /// The options of all calls must agree in what they search: in `follow_copies`, `verify`, `reference_table`,
    /// `searched_namespaces`, and in whether they have a `value_search` and give it values.
    ///
    /// # Errors
    /// If the request for this Secret fails.
    pub async fn trace(&self, secret: ObjectKey, options: Options) -> Result<Trace, ApiError> {
        let (reply, result) = oneshot::channel();
        _ = self.0.send(((secret, options), reply));
        result.await.unwrap_or_else(|_| Err(ApiError::unreachable("the search was interrupted")))
    }
}

/// Traces the Secrets of all `requests` in one search of the cluster, and replies to each. It ends early if no caller
/// waits any more.
async fn serve(client: &Client, requests: Vec<Request>) {
    let (wanted, mut replies): (Vec<_>, Vec<_>) = requests.into_iter().unzip();
    let work = async {
        let mut cases = Vec::new();
        let mut reads = Vec::new();
        for (key, options) in &wanted {
            reads.push(Case::read(client, key.clone(), options).await.map(|it| cases.push(it)));
        }
        (reads, tracer::trace_all(client, cases).await.into_iter())
    };

    let (reads, mut traces) = tokio::select! {
        biased;
        _ = join_all(replies.iter_mut().map(oneshot::Sender::closed)) => return,
        done = work => done,
    };

    for (reply, read) in replies.into_iter().zip(reads) {
        if let Some(result) = read.map(|()| traces.next()).transpose() {
            _ = reply.send(result.map_err(ApiError::from));
        }
    }
}

//! A limit on the rate of a client's requests.

use std::sync::Arc;
use std::time::Duration;

use coffer_types::time::Clock;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use crate::token_bucket::{Rate, TokenBucket};

/// A limit on a client's requests, which works like client-go's token bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RateLimit {
    /// The time in which one token is earned.
    spacing: Duration,
    burst: u32,
}

impl RateLimit {
    /// `per_second` requests in the long run, and `burst` at once. `None` unless the rate is positive.
    pub fn new(per_second: f64, burst: u32) -> Option<Self> {
        let spacing = Duration::try_from_secs_f64(per_second.recip()).ok()?;
        (0.0 < per_second).then_some(Self { spacing, burst: burst.max(1) })
    }

    /// Wraps `client` so that its requests wait for this rate limit, in order of arrival. Cancelling `lifted` ends the
    /// limit.
    pub fn apply(
        self,
        client: kube::Client,
        clock: Arc<dyn Clock>,
        lifted: CancellationToken,
    ) -> kube::Client {
        let namespace = client.default_namespace().to_owned();
        let bucket = Arc::new(Bucket { limit: self, clock, tokens: Mutex::default() });
        let send = move |request: http::Request<kube::client::Body>| {
            let (client, bucket, lifted) = (client.clone(), bucket.clone(), lifted.clone());
            async move {
                lifted.run_until_cancelled(bucket.take()).await;
                client.send(request).await
            }
        };
        kube::Client::new(tower::service_fn(send), namespace)
    }
}

struct Bucket {
    limit: RateLimit,
    clock: Arc<dyn Clock>,
    /// The tokens of the rate limit. A request holds the lock while it waits and takes its token only then, so one that
    /// is cancelled uses none.
    tokens: Mutex<TokenBucket>,
}

impl Bucket {
    async fn take(&self) {
        let rate = Rate::new(self.limit.spacing, self.limit.burst);
        let mut tokens = self.tokens.lock().await;
        let now = self.clock.monotonic();

        let wait = tokens.wait(rate, now);
        if !wait.is_zero() {
            self.clock.sleep(wait).await;
        }
        tokens.take(rate, now);
    }
}

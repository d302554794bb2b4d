//! EventRateLimit: token buckets for writes of core Events.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coffer_auth::ports::{Admission, Admit, Attributes};
use coffer_config::admission::event_rate_limit::{Limit, Scope};
use coffer_runtime::token_bucket::{Rate, TokenBucket};
use coffer_types::time::Clock;
use coffer_types::{Status, Value};
use lru::LruCache;
use parking_lot::Mutex;

pub(crate) struct EventRateLimit {
    limits: Vec<Buckets>,
    clock: Arc<dyn Clock>,
}

impl EventRateLimit {
    pub(crate) fn new(limits: &[Limit], clock: Arc<dyn Clock>) -> Self {
        Self { limits: limits.iter().copied().map(Buckets::new).collect(), clock }
    }
}

#[async_trait]
impl Admit for EventRateLimit {
    async fn validate(
        &self,
        request: &Admission<'_>,
        object: Option<&Value>,
        _: &mut Vec<String>,
    ) -> Result<(), Status> {
        let is_limited = request.kind == "Event" && request.attributes.group.is_empty() && !request.dry_run;
        let Some(event) = object.filter(|_| is_limited) else { return Ok(()) };
        let (now, mut reached) = (self.clock.monotonic(), Vec::new());
        // Every limit is charged, even after one has been reached.
        for buckets in &self.limits {
            let (scope, key) =
                (buckets.limit.scope.as_str(), key(buckets.limit.scope, request.attributes, event));
            if !buckets.take(&key, now) {
                reached.push(format!("limit reached on type {scope} for key {key}"));
            }
        }
        let message = match reached.as_slice() {
            [] => return Ok(()),
            [single] => single.clone(),
            several => format!("[{}]", several.join(", ")),
        };
        Err(Status::new(429, "TooManyRequests", format!("Too many requests: {message}")))
    }
}

fn key(scope: Scope, attributes: &Attributes, event: &Value) -> String {
    match scope {
        Scope::Server => String::new(),
        Scope::Namespace => attributes.namespace.clone(),
        Scope::User => attributes.user.name.clone(),
        Scope::SourceAndObject => {
            let source = ["component", "host"].map(|field| event.str_at(&["source", field]));
            let object = ["kind", "namespace", "name", "uid", "apiVersion"]
                .map(|field| event.str_at(&["involvedObject", field]));
            source.into_iter().chain(object).collect()
        }
    }
}

/// The token buckets that enforce one limit on the rate of Events, with one bucket for each key, such as a namespace.
struct Buckets {
    limit: Limit,
    /// Hashes the keys of the buckets. Clients choose the keys, so only their hashes are kept.
    hasher: RandomState,
    by_key: Mutex<LruCache<u64, TokenBucket>>,
}

impl Buckets {
    fn new(limit: Limit) -> Self {
        // `LruCache::new` would allocate the whole capacity.
        let mut by_key = LruCache::unbounded();
        by_key.resize(limit.cache_size);
        Self { limit, hasher: RandomState::new(), by_key: Mutex::new(by_key) }
    }

    fn take(&self, key: &str, now: Duration) -> bool {
        let rate = Rate::per_second(self.limit.qps, self.limit.burst);
        self.by_key
            .lock()
            .get_or_insert_mut(self.hasher.hash_one(key), TokenBucket::default)
            .try_take(rate, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_refill_up_to_the_burst_and_the_least_recent_is_evicted() {
        let buckets =
            Buckets::new(Limit { scope: Scope::User, qps: 2, burst: 3, cache_size: 2.try_into().unwrap() });
        for (key, millis, tokens) in [
            ("a", 0, 3),
            ("a", 499, 0),
            ("a", 500, 1),
            ("b", 500, 3),
            ("a", 500, 0),
            ("c", 500, 3),
            ("a", 500, 0),
            ("b", 500, 3),
            ("a", 60_000, 3),
        ] {
            let taken = (0..10).filter(|_| buckets.take(key, Duration::from_millis(millis))).count();
            assert_eq!(taken, tokens, "{key} at {millis} ms");
        }
    }
}

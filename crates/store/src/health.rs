//! The health checks of the store: `etcd` (healthz, livez, readyz) and `etcd-readiness` (readyz).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coffer_types::time::Clock;
use parking_lot::Mutex;

use crate::kv::{Kv, RangeRequest};

/// The default of `--etcd-healthcheck-timeout` and `--etcd-readycheck-timeout`.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(2);

/// Checks the store by reading one key. Within half a timeout of the last read, it returns the previous
/// result instead.
pub struct HealthCheck {
    kv: Arc<dyn Kv>,
    clock: Arc<dyn Clock>,
    key: Bytes,
    timeout: Duration,
    last: Mutex<LastCheck>,
}

struct LastCheck {
    /// The time on the monotonic clock at which the last read started.
    started: Option<Duration>,
    result: Result<(), String>,
}

impl HealthCheck {
    /// Creates a check that fails until its first read succeeds. `prefix` is the value of `--etcd-prefix`.
    pub fn new(kv: Arc<dyn Kv>, clock: Arc<dyn Clock>, prefix: &str, timeout: Duration) -> Self {
        let last =
            LastCheck { started: None, result: Err("etcd client connection not yet established".to_owned()) };
        Self { kv, clock, key: probe_key(prefix), timeout, last: Mutex::new(last) }
    }

    /// Runs the check. The error is upstream's message.
    pub async fn check(&self) -> Result<(), String> {
        let now = self.clock.monotonic();
        {
            let mut last = self.last.lock();
            if last.started.is_some_and(|started| now < started + self.timeout / 2) {
                return last.result.clone();
            }
            last.started = Some(now);
        }

        let request = RangeRequest { start: self.key.clone(), limit: 1, ..RangeRequest::default() };
        let result = tokio::select! {
            response = self.kv.range(request) => {
                response.map(drop).map_err(|error| format!("error getting data from etcd: {error}"))
            }
            () = self.clock.sleep(self.timeout) => {
                Err("error getting data from etcd: context deadline exceeded".to_owned())
            }
        };

        self.last.lock().result = result.clone();
        result
    }
}

/// Returns `<prefix>/health`, a key that is read to probe the store and never written.
pub(crate) fn probe_key(prefix: &str) -> Bytes {
    let mut key = String::new();
    for segment in prefix.split('/').filter(|segment| !segment.is_empty()) {
        key.push('/');
        key.push_str(segment);
    }
    key.push_str("/health");
    Bytes::from(key)
}

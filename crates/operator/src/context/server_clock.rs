//! The operator's clock, corrected to that of the API server.
//!
//! A revocation compares the times that the operator records with those of pods. With a clock that is a few seconds
//! off, it would miss a pod that has started just after an issue or just before a replacement.

use std::sync::Arc;
use std::time::Duration;

use coffer_types::time::{Clock, SignedDuration, Sleep, Timestamp};
use jiff::fmt::rfc2822::DateTimeParser;
use parking_lot::Mutex;

/// A clock that follows the header `Date` of the API server's responses.
pub(crate) struct ServerClock {
    own: Arc<dyn Clock>,
    offset: Mutex<SignedDuration>,
}

impl ServerClock {
    /// Returns the corrected `clock`, and the client through whose responses it is corrected.
    pub(crate) fn follow(client: kube::Client, clock: Arc<dyn Clock>) -> (kube::Client, Arc<dyn Clock>) {
        let corrected = Arc::new(Self { own: clock, offset: Mutex::default() });
        let namespace = client.default_namespace().to_owned();
        let measured = corrected.clone();
        let send = move |request: http::Request<kube::client::Body>| {
            let client = client.clone();
            let clock = measured.clone();
            async move {
                let sent = clock.monotonic();
                let response = client.send(request).await?;
                let date = response.headers().get(http::header::DATE);
                if let Some(date) =
                    date.and_then(|it| DateTimeParser::new().parse_timestamp(it.as_bytes()).ok())
                {
                    let latency = clock.monotonic().saturating_sub(sent);
                    let mut offset = clock.offset.lock();
                    *offset = corrected_offset(*offset, date.duration_since(clock.own.now()), latency);
                }
                Ok::<_, kube::Error>(response)
            }
        };
        (kube::Client::new(tower::service_fn(send), namespace), corrected)
    }
}

/// Changes `offset` by the least that agrees with a response whose date was `ahead` of the own clock on its arrival.
/// The date is rounded down to seconds, and was read at most `latency` earlier. So a clock that is right stays as it is.
fn corrected_offset(offset: SignedDuration, ahead: SignedDuration, latency: Duration) -> SignedDuration {
    let uncertainty = SignedDuration::try_from(latency + Duration::from_secs(1)).unwrap_or_default();
    offset.clamp(ahead, ahead.saturating_add(uncertainty))
}

impl Clock for ServerClock {
    fn now(&self) -> Timestamp {
        let now = self.own.now();
        now.checked_add(*self.offset.lock()).unwrap_or(now)
    }

    fn monotonic(&self) -> Duration {
        self.own.monotonic()
    }

    fn sleep(&self, duration: Duration) -> Sleep {
        self.own.sleep(duration)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_offset_changes_only_as_far_as_a_response_proves() {
        for (offset, ahead, latency, expected) in [
            (0, -900, 5, 0),
            (0, -20_500, 20_000, 0),
            (0, -10_400, 5, -9_395),
            (-9_395, -10_990, 5, -9_985),
            (0, 9_600, 5, 9_600),
            (9_600, 9_100, 5, 9_600),
        ] {
            let [offset, ahead, expected] = [offset, ahead, expected].map(SignedDuration::from_millis);
            assert_eq!(corrected_offset(offset, ahead, Duration::from_millis(latency)), expected);
        }
    }
}

//! How often a plugin's health is polled, and how long a result is cached.

use std::time::Duration;

/// The polling interval for a healthy plugin.
pub(crate) const HEALTHY_INTERVAL: Duration = Duration::from_secs(60);
/// The polling interval for an unhealthy plugin.
pub(crate) const UNHEALTHY_INTERVAL: Duration = Duration::from_secs(10);
/// How long health checks reuse a healthy result instead of calling the plugin.
pub(crate) const HEALTHY_ANSWER: Duration = Duration::from_secs(20);
/// How long health checks reuse an unhealthy result.
pub(crate) const UNHEALTHY_ANSWER: Duration = Duration::from_secs(3);

/// Returns the delay until the next poll, given whether the plugin is healthy.
pub const fn next(well: bool) -> Duration {
    if well { HEALTHY_INTERVAL } else { UNHEALTHY_INTERVAL }
}

/// The latest result of a KMS plugin's health check and its time, cached so that not every check calls the plugin.
#[derive(Debug, Default)]
pub struct LastAnswer(Option<(Duration, Result<(), String>)>);

impl LastAnswer {
    /// Returns the cached result unless it has expired.
    pub fn fresh(&self, now: Duration) -> Option<Result<(), String>> {
        let (since, answer) = self.0.as_ref()?;
        let lifetime = if answer.is_ok() { HEALTHY_ANSWER } else { UNHEALTHY_ANSWER };
        (now < *since + lifetime).then(|| answer.clone())
    }

    /// Caches a result that arrived at `now`.
    pub fn keep(&mut self, answer: Result<(), String>, now: Duration) {
        self.0 = Some((now, answer));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn seconds(number: u64) -> Duration {
        Duration::from_secs(number)
    }

    /// Upstream's TestKMSPluginHealthzTTL and TestKMSv2PluginHealthzTTL.
    #[test]
    fn test_kms_plugin_healthz_ttl() {
        let mut last = LastAnswer::default();
        assert_eq!(last.fresh(seconds(0)), None);
        last.keep(Ok(()), seconds(100));
        assert_eq!(last.fresh(seconds(119)), Some(Ok(())));
        assert_eq!(last.fresh(seconds(120)), None);
        last.keep(Err("down".to_owned()), seconds(200));
        assert_eq!(last.fresh(seconds(202)), Some(Err("down".to_owned())));
        assert_eq!(last.fresh(seconds(203)), None);
        assert_eq!((next(true), next(false)), (seconds(60), seconds(10)));
    }
}

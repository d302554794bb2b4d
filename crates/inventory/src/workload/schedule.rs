//! The annotations that say in which order and at which times a workload is restarted. Pure.

use coffer_model::annotations::names::values;
use serde_json::Value as Json;

const WAVE: &str = "coffer.dev/restart-wave";
const WINDOW: &str = "coffer.dev/restart-window";

/// The scheduling annotation that could not be parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    #[error("its annotation {WAVE} is not a whole number")]
    Wave,
    #[error(
        "its annotation {WINDOW} is not a cron schedule that occurs and a duration of at least 1m, such as \"0 2 * * 6 4h\""
    )]
    Window,
}

/// When a workload may be restarted, according to its annotations.
#[derive(Clone)]
pub struct Schedule {
    /// The workload's wave, which defaults to 0. Lower waves are restarted first.
    pub wave: Result<i32, Invalid>,
    states_wave: bool,
    window: Option<String>,
}

impl Schedule {
    pub(crate) fn new(annotations: &Json) -> Self {
        let wave = annotations[WAVE].as_str().map_or(Some(0), values::restart_wave);
        Self {
            wave: wave.ok_or(Invalid::Wave),
            states_wave: annotations[WAVE].is_string(),
            window: annotations[WINDOW].as_str().map(str::to_owned),
        }
    }

    /// Takes what its own annotations leave open from `lender`.
    pub(crate) fn inherit(&mut self, lender: &Self) {
        if !self.states_wave {
            self.wave = lender.wave;
        }
        self.window = self.window.take().or_else(|| lender.window.clone());
    }

    /// The start of the next window, or `None` if a restart can start at `now`.
    pub fn closed_until(&self, now: i64) -> Result<Option<i64>, Invalid> {
        let Some(window) = &self.window else { return Ok(None) };
        let start = values::restart_window(window, now).ok_or(Invalid::Window)?;
        Ok(Some(start).filter(|start| now < *start))
    }
}

#[cfg(test)]
mod tests {
    use coffer_types::time::Timestamp;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_window_is_open_from_its_start_for_its_duration() {
        let at = |time: &str| format!("2026-01-{time}Z").parse::<Timestamp>().unwrap().as_second();
        for (window, now, expected) in [
            ("0 2 * * 6 4h", "03T01:59:59", Ok(Some(at("03T02:00:00")))),
            ("0 2 * * 6 4h", "03T02:00:00", Ok(None)),
            ("0 2 * * 6  4h ", "03T05:59:59", Ok(None)),
            ("0 2 * * 6 4h", "03T06:00:00", Ok(Some(at("10T02:00:00")))),
            ("0 23 * * * 2h", "04T00:30:00", Ok(None)),
            ("@daily 30m", "04T00:30:00", Ok(Some(at("05T00:00:00")))),
            ("0 2 * * 6", "03T02:00:00", Err(Invalid::Window)),
            ("0 2 * * 6 10s", "03T02:00:00", Err(Invalid::Window)),
            ("0 2 * * 6 -4h", "03T02:00:00", Err(Invalid::Window)),
            ("0 2 31 2 * 4h", "03T02:00:00", Err(Invalid::Window)),
            ("@every 1h 5m", "03T02:00:00", Err(Invalid::Window)),
            ("", "03T02:00:00", Err(Invalid::Window)),
        ] {
            assert_eq!(
                Schedule::new(&json!({WINDOW: window})).closed_until(at(now)),
                expected,
                "{window} {now}"
            );
        }
    }
}

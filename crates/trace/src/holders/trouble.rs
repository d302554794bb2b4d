//! When an obstacle has lasted for so long that it needs a person. Pure.

use std::time::Duration;

use crate::output::standing::Outlook;

/// The time after which an obstacle that might have passed by itself needs a person.
const LASTING: Duration = Duration::from_secs(120);

/// Since when, by the monotonic clock, a rotation's search or restart has been blocked by something that is not known
/// to end by itself.
#[derive(Default)]
pub(super) struct Trouble(Option<Duration>);

impl Trouble {
    /// Notes the `outlook` of the latest search or restart, and returns whether the rotation needs a person by `now`.
    pub(super) fn is_stuck(&mut self, outlook: Outlook, now: Duration) -> bool {
        self.0 = self.0.or(Some(now)).filter(|_| outlook != Outlook::Passing);
        outlook == Outlook::NeedsPerson || self.0.is_some_and(|since| since + LASTING <= now)
    }

    /// Subtracts `time` from how long the present obstacle has lasted.
    pub(super) fn excuse(&mut self, time: Duration) {
        self.0 = self.0.map(|since| since + time);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rotation_is_stuck_if_it_needs_a_person_or_keeps_failing() {
        let mut trouble = Trouble::default();
        for (second, outlook, expected) in [
            (0, Outlook::Passing, false),
            (1000, Outlook::Open, false),
            (1119, Outlook::Open, false),
            (1120, Outlook::Open, true),
            (1121, Outlook::Passing, false),
            (1122, Outlook::Open, false),
            (1123, Outlook::NeedsPerson, true),
        ] {
            assert_eq!(trouble.is_stuck(outlook, Duration::from_secs(second)), expected, "at {second}");
        }
    }
}

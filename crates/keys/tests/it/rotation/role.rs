//! The timer of a role change.

use std::time::Duration;

use coffer_keys::rotation::role::{Monitor, Role};

#[test]
fn only_a_flip_that_lasts_sixty_seconds_ends_the_process() {
    let same = Some(Role::Active);
    let other = Some(Role::Standby);
    let unknown = None;
    // Each period is an observation and the number of seconds for which it lasts.
    for (periods, exits) in [
        (vec![(other, 59), (same, 100)], false),
        (vec![(other, 61)], true),
        ([(other, 30), (same, 30)].repeat(10), false),
        (vec![(unknown, 300)], false),
        (vec![(other, 30), (unknown, 300), (other, 20)], false),
        (vec![(other, 30), (unknown, 300), (other, 35)], true),
    ] {
        let mut monitor = Monitor::new(Role::Active, Duration::from_secs(60));
        let seen = periods.iter().flat_map(|(role, seconds)| std::iter::repeat_n(*role, *seconds));
        let new = seen.zip(0..).find_map(|(role, second)| monitor.observe(role, Duration::from_secs(second)));
        assert_eq!(new, other.filter(|_| exits), "{periods:?}");
    }
}

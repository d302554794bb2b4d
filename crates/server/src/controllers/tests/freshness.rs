//! Tests that keys wait for a current cache, and that timers count no time in which the store was out of reach.

use std::time::Duration;

use coffer_sim::SimClock;
use futures::FutureExt as _;

use super::super::timers::Timers;
use super::super::watches::Watches;
use super::*;

#[test]
fn a_key_waits_for_a_query_that_was_sent_after_it_and_only_for_its_inputs() {
    let [pods, nodes] = ["pods", "nodes"].map(core);
    let mut watches = Watches::default();
    watches.keep(
        &[pods.clone(), nodes.clone()],
        &pod_binder::PodBinder::default(),
        &MemoryObjects::default(),
    );
    let confirmed = |watches: &mut Watches| watches.take_confirmed().map(|(_, keys)| keys);

    watches.enqueue(None, Key::named("all"));
    watches.query();
    watches.enqueue(Some(vec![pods.clone()]), Key::named("one"));
    watches.query();
    watches.confirm(&pods, 1);
    assert_eq!(confirmed(&mut watches), None);

    watches.confirm(&pods, 2);
    assert_eq!(confirmed(&mut watches), Some(vec![Key::named("one")]));
    assert_eq!(confirmed(&mut watches), None);
    watches.confirm(&nodes, 1);
    assert_eq!(confirmed(&mut watches), Some(vec![Key::named("all")]));
}

#[test]
fn a_timer_starts_over_after_an_outage() {
    // Each case has the seconds in which the store is out of reach, and the second at which the timer ends.
    for (outage, expected) in [(0..0, 50), (10..20, 50), (10..48, 100), (10..70, 150)] {
        let clock = Arc::new(SimClock::new(Default::default()));
        let mut timers = Timers::new(clock.clone());
        timers.start(Duration::from_secs(50), Event::Resync);

        let end = (1..200).find(|second| {
            clock.advance(Duration::from_secs(1));
            if !outage.contains(second) {
                timers.note_reached();
            }
            timers.next().now_or_never().is_some()
        });

        assert_eq!(end, Some(expected), "{outage:?}");
    }
}

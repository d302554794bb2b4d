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

/// A controller with two queues, of which one always fails. It counts its resyncs.
struct HalfBroken(Arc<AtomicUsize>);

impl Controller for HalfBroken {
    fn name(&self) -> &'static str {
        "test"
    }

    fn watches(&self, _served: &[ServedResource]) -> Vec<GroupResource> {
        vec![core("pods"), core("secrets")]
    }

    fn step(&mut self, event: Event) -> Vec<Action> {
        match event {
            Event::Read { namespace, .. } if namespace == "pods" => std::panic::resume_unwind(Box::new(())),
            Event::Resync => {
                self.0.fetch_add(1, Ordering::Relaxed);
                queue(["pods", "secrets"].map(Key::named))
            }
            _ => Vec::new(),
        }
    }

    fn inputs(&self, key: &Key) -> Option<Vec<GroupResource>> {
        Some(vec![core(&key.name)])
    }

    fn reconcile(&self, key: &Key) -> Vec<Action> {
        vec![Action::Read { namespace: key.name.clone(), resources: Vec::new() }]
    }
}

#[test]
fn retries_slow_down_although_other_keys_succeed() {
    let clock = Arc::new(SimClock::new(Default::default()));
    let resyncs = Arc::new(AtomicUsize::new(0));
    let controller = Box::new(HalfBroken(resyncs.clone()));
    let mut shell = Box::pin(run(controller, Arc::new(MemoryObjects::default()), clock.clone()));

    for _ in 0..590 {
        clock.advance(Duration::from_millis(100));
        (0..10).for_each(|_| assert!(shell.as_mut().now_or_never().is_none()));
    }

    // The periodic resync after 30 s, and retries after 0.5, 1, 2, 4 and 8 s more.
    assert_eq!(resyncs.load(Ordering::Relaxed), 6);
}

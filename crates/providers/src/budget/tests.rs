use std::sync::mpsc;

use futures::FutureExt as _;
use futures::future::join_all;

use super::*;

/// The least data that always needs a permit.
const LARGE: usize = SMALL_DATA + SHARE + 1;

fn pool() -> Arc<Pool> {
    Arc::default()
}

#[tokio::test]
async fn only_cheap_work_runs_on_the_callers_thread() {
    let budget = pool().budget("a");
    let here = std::thread::current().id();
    let thread = async |steps, memory| {
        let work = move |meter: &Meter| {
            meter.spend(steps).and(meter.fits(memory)).map(|()| std::thread::current().id())
        };
        budget.run(work).await.unwrap().unwrap()
    };
    assert_eq!(thread(INLINE_STEPS, INLINE_MEMORY).await, here);
    let (short, long) = (thread(INLINE_STEPS + 1, 0).await, thread(SHORT_STEPS + 1, 0).await);
    assert!(short != here && long != here && short != long);
    assert_eq!([thread(0, INLINE_MEMORY + 1).await, thread(0, SHORT_MEMORY + 1).await], [short, long]);
}

#[tokio::test]
async fn computations_share_the_limits_even_if_they_ignore_errors() {
    let budget = pool().budget("a");
    for steps in [1000, 100_000, limits::STEPS - 101_000] {
        assert_eq!(budget.run(move |meter| meter.spend(steps)).await, Ok(Ok(())));
    }
    assert_eq!(budget.keep(limits::DATA).await, Ok(()));
    assert_eq!(budget.exceeded(), None);
    assert_eq!(budget.run(|meter| meter.spend(1).is_ok()).await, Err(Limit::Steps));
    assert_eq!(budget.keep(1).await, Err(Limit::Data));
    assert_eq!(budget.run(|meter| meter.fits(limits::MEMORY + 1)).await, Err(Limit::Memory));
    assert_eq!(budget.exceeded(), Some(Limit::Steps));
}

#[tokio::test]
async fn dropping_the_future_stops_the_work() {
    let pool = pool();
    let (started, running) = mpsc::channel();
    let budget = pool.budget("a");
    let endless = move |meter: &Meter| {
        meter.spend(INLINE_STEPS + 1)?;
        started.send(()).unwrap();
        while meter.spend(0).is_ok() {}
        Ok::<(), Limit>(())
    };
    let mut future = budget.run(endless).boxed();
    for _ in 0..2 {
        assert!(futures::poll!(&mut future).is_pending());
    }
    running.recv().unwrap();
    drop(future);
    assert_eq!(pool.budget("b").run(|meter| meter.spend(INLINE_STEPS + 1)).await, Ok(Ok(())));
}

#[tokio::test]
async fn namespaces_take_turns_on_a_thread() {
    let thread = Thread::default();
    let order = Arc::new(Mutex::new(String::new()));
    let (release, released) = mpsc::channel::<()>();
    let mut first = thread.run("a", move || released.recv().unwrap()).boxed();
    assert!(futures::poll!(&mut first).is_pending());
    let mut others = join_all(["a", "a", "b", "c", "b"].map(|namespace| {
        let order = order.clone();
        thread.run(namespace, move || order.lock().unwrap().push_str(namespace))
    }));
    assert!(futures::poll!(&mut others).is_pending());
    release.send(()).unwrap();
    others.await;
    assert_eq!(*order.lock().unwrap(), "bcaba");
}

#[tokio::test]
async fn few_reconciles_hold_large_data_and_only_one_per_namespace() {
    let pool = pool();
    let admitted = |budget: &Budget, bytes| budget.keep(bytes).now_or_never().is_some();
    let [first, same, second, third, fourth] =
        ["a", "a", "b", "c", "d"].map(|namespace| pool.budget(namespace));
    let large = [&first, &same, &second, &third, &fourth].map(|budget| admitted(budget, LARGE));
    assert_eq!(large, [true, false, true, true, false]);
    assert!(admitted(&same, LARGE - 1));
    drop(first);
    assert!(admitted(&same, 1));
}

#[tokio::test]
async fn a_full_secret_does_not_wait_for_large_reconciles_until_the_reserve_is_used_up() {
    let pool = pool();
    let hold = |namespace: &str, bytes: usize| {
        let budget = pool.budget(namespace);
        let kept = budget.keep(bytes).now_or_never();
        (kept == Some(Ok(()))).then_some(budget)
    };
    let slow = ["a", "b", "c"].map(|namespace| hold(namespace, LARGE - 1).unwrap());
    for budget in &slow {
        assert_eq!(budget.keep(1).await, Ok(()));
    }
    assert!(hold("a", 200_000).is_some());
    let mut held = vec![hold("d", LARGE - 1).unwrap()];
    assert!(hold("d", 200_000).is_none(), "the namespace has used its share");
    held.extend((1..RESERVE / SHARE).map(|index| hold(&index.to_string(), LARGE - 1).unwrap()));
    assert!(hold("e", 200_000).is_none(), "the reserve is used up");
    assert!(hold("e", SMALL_DATA).is_some());
    drop(held);
    assert!(hold("e", 200_000).is_some());
    assert!(pool.lent.lock().unwrap().is_empty());
}

#[tokio::test]
async fn a_wait_for_memory_times_out_once_for_a_reconcile() {
    let clock = coffer_sim::clock::SimClock::default();
    let pool = Arc::new(Pool::new(Arc::new(clock.clone())));
    let (hanging, budget) = (pool.budget("a"), pool.budget("a"));
    assert_eq!(hanging.keep(LARGE).await, Ok(()));
    let mut waiting = budget.keep(LARGE).boxed();
    assert!(futures::poll!(&mut waiting).is_pending());
    clock.advance(ADMISSION_TIMEOUT);
    assert_eq!(waiting.now_or_never(), Some(Err(Limit::Wait)));
    assert_eq!(budget.keep(LARGE).now_or_never(), Some(Err(Limit::Wait)));

    let rehearsal = budget.for_rehearsal();
    let mut waiting = rehearsal.keep(LARGE).boxed();
    assert!(futures::poll!(&mut waiting).is_pending());
    drop(hanging);
    assert_eq!(waiting.await, Ok(()));
}

#[tokio::test]
async fn a_signal_interrupts_a_wait_for_the_pool_and_nothing_else() {
    let pool = pool();
    let (first, second) = (pool.budget("a"), pool.budget("a"));
    assert_eq!(first.interruptible(async {}, tokio::task::yield_now()).await, Some(()));
    assert_eq!(first.interruptible(async {}, first.keep(LARGE)).await, Some(Ok(())));
    assert_eq!(second.interruptible(async {}, second.keep(LARGE)).await, None);
}

#[test]
fn a_search_fails_as_its_results_accumulate() {
    let mut found = Found::default();
    let inserted = (0..2000).take_while(|key| found.insert(key.to_string(), vec![0; 500_000].into()).is_ok());
    assert_eq!(inserted.count(), 16);
}

//! Which key runs next: a pure state machine.
//!
//! A key is in at most one of three states: scheduled for a time, ready in a lane, or running. A request for a key
//! that is running is kept, and applied when the run ends.
//!
//! A lane is a group of keys that depend on the same thing, such as one store, and has its own concurrency limit. A
//! tenant is the owner of a key, such as its namespace, and gets a fair share of the slots.
//!
//! | call | idle | scheduled | ready | running |
//! |---|---|---|---|---|
//! | `add` | ready | ready, schedule dropped | keeps its age, takes the higher urgency | runs again after |
//! | `add_after` | scheduled | the earlier time wins | stays ready | counts after it has ended, unless it is asked to run again |
//! | `take` | – | – | running | – |
//! | `done` | – | – | – | ready again, scheduled, or gone |

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::fmt::Debug;
use std::hash::Hash;
use std::time::Duration;

use coffer_types::time::backoff;

use super::lane::{Head, Lane};
use super::slots::{Claim, Pool, Slot, Slots};
use crate::token_bucket::{Rate, TokenBucket};

/// A run that takes this long marks its lane (the keys of one store) as slow, so that the lane gets no reserved slot. A
/// healthy store responds much sooner, and a dead one takes at least the 10 seconds of a connection timeout.
const SLOW: Duration = Duration::from_secs(5);

/// How soon a key of a work queue should run. Higher is sooner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Urgency {
    /// The key's scheduled time has come, and nobody is waiting for it.
    Periodic,
    /// The object is new or has changed, so somebody is waiting for the result.
    Fresh,
    /// The object is being deleted, and something else waits for it to be gone.
    Deletion,
}

/// The concurrency limits and retry delays of a work queue.
#[derive(Debug, Clone, Copy)]
pub struct QueueConfig {
    /// How many keys of one lane may run at once. A lane is a group of keys that depend on the same thing, such as a
    /// store.
    pub per_lane: usize,
    /// How many keys may run at once in the whole queue. Deletions have a separate limit of twice this number.
    ///
    /// A lane (the keys of one store) that runs nothing may start one key beyond the limit, so that dead stores cannot
    /// block a healthy one. [`Queue::with_reserves`] limits those keys too.
    pub total: usize,
    /// How long a key that is due by its schedule waits before it ranks with new and changed objects, so that a stream
    /// of those cannot starve it.
    pub ageing: Duration,
    /// The first wait after a failure; each further one is twice as long.
    pub backoff_base: Duration,
    /// The longest wait after a failure.
    pub backoff_max: Duration,
    /// The rate beyond which the retries of one lane, such as one store, are delayed.
    pub retry_rate: Rate,
}

impl Default for QueueConfig {
    /// Returns upstream's retry limits: 1 s doubling to 7 minutes for one key, and 10 a second with a burst of 100 for
    /// a lane (the keys of one store).
    fn default() -> Self {
        Self {
            per_lane: 1,
            total: 64,
            ageing: Duration::from_secs(30),
            backoff_base: Duration::from_secs(1),
            backoff_max: Duration::from_secs(420),
            retry_rate: Rate::per_second(10, 100),
        }
    }
}

/// A key that [`Queue::take`] has marked as running.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Taken<K> {
    /// The key to work on.
    pub key: K,
    /// Why it is worked on now.
    pub urgency: Urgency,
    /// How long the key was ready before it was taken.
    pub waited: Duration,
}

/// What happens to a key after its run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Next {
    /// The key is not scheduled again, and its failure count is reset.
    Forget,
    /// The key runs again after this time, and its failure count is reset.
    After(Duration),
    /// The run failed, so the key runs again after its back-off.
    Retry,
}

/// A work queue of keys `K`, as a pure state machine. Each key is in a lane `L`: a group with its own concurrency
/// limit, such as the keys of one store. The methods take the current monotonic time, which must never go back.
#[derive(Debug)]
pub struct Queue<K, L> {
    config: QueueConfig,
    entries: HashMap<K, Entry<L>>,
    lanes: HashMap<L, Lane<K>>,
    /// The scheduled keys, ordered by their time and then by the order of the requests.
    schedule: BTreeSet<(Duration, u64, K)>,
    slots: Slots,
    tenant: fn(&K) -> u64,
    ready: usize,
    /// How often any key has become ready to run, for the metric `workqueue_adds_total`.
    pub(super) adds: u64,
    sequence: u64,
    /// The retry limit and speed of each lane (the keys of one store) that has recently failed or been slow.
    histories: HashMap<L, History>,
    /// When unused entries were last removed from `histories`.
    swept: Duration,
}

/// What the queue remembers about a lane (the keys of one store): the rate limit on its retries, and whether its runs
/// are slow.
#[derive(Debug)]
struct History {
    retries: TokenBucket,
    /// The part of the retry rate that each tenant, such as a namespace, gets. It has the tenants that have retried
    /// since `retries` was last full.
    shares: HashMap<u64, TokenBucket>,
    slow: bool,
    updated: Duration,
}

impl History {
    /// Counts a retry against the rate limit, and returns how long it must wait. A tenant, such as a namespace, that
    /// stays within an equal share of the rate is not delayed by the others' retries.
    fn reserve(&mut self, tenant: u64, config: &QueueConfig, now: Duration) -> Duration {
        if self.retries.is_full(now) {
            self.shares.clear();
        }
        let wait = self.retries.reserve(config.retry_rate, now);
        let tenants = self.shares.len() + usize::from(!self.shares.contains_key(&tenant));
        let share = config.retry_rate.share(tenants.try_into().unwrap_or(u32::MAX));
        wait.min(self.shares.entry(tenant).or_default().reserve(share, now)).min(config.backoff_max)
    }
}

#[derive(Debug)]
struct Entry<L> {
    lane: L,
    failures: u32,
    place: Place,
}

#[derive(Debug, Clone, Copy)]
enum Place {
    Idle,
    Scheduled {
        at: Duration,
        sequence: u64,
    },
    Ready(Ticket),
    /// The key is being worked on. `again` and `later` record the calls of `add` and `add_after` meanwhile, which take
    /// effect when the run ends.
    Running {
        slot: Slot,
        since: Duration,
        again: Option<Urgency>,
        later: Option<Duration>,
    },
}

/// The urgency and arrival of a key that is ready to run, which decide its place in the queue.
#[derive(Debug, Clone, Copy)]
struct Ticket {
    urgency: Urgency,
    since: Duration,
    sequence: u64,
}

/// The order in which ready keys run, lowest first: by urgency, by how many keys their tenant (such as a namespace)
/// already runs, and then by arrival.
type Rank = (Reverse<Urgency>, usize, Duration, u64);

impl<K, L> Queue<K, L>
where
    K: Clone + Eq + Hash + Ord + Debug,
    L: Clone + Eq + Hash + Debug,
{
    /// An empty queue.
    pub fn new(config: QueueConfig) -> Self {
        Self {
            config,
            entries: HashMap::new(),
            lanes: HashMap::new(),
            schedule: BTreeSet::new(),
            slots: Slots::new(config.total),
            tenant: |_| 0,
            ready: 0,
            adds: 0,
            sequence: 0,
            histories: HashMap::new(),
            swept: Duration::ZERO,
        }
    }

    /// Bounds the keys that run beyond [`QueueConfig::total`], and shares the queue fairly between tenants. `tenant`
    /// returns a key's owner, such as a hash of its namespace.
    ///
    /// When the queue is full, a lane (the keys of one store) that runs nothing and has not been slow may still start
    /// one key. There are two pools of `reserve` slots for those keys, and a tenant gets only one slot of the second.
    ///
    /// Among equally urgent keys, the tenant with the fewest running goes first. Within a lane, only the runs in that
    /// lane count, and tenants with equally many take turns.
    #[must_use]
    pub fn with_reserves(mut self, reserve: usize, tenant: fn(&K) -> u64) -> Self {
        self.slots.reserve = Some(reserve);
        self.tenant = tenant;
        self
    }

    /// Queues `key` to run as soon as the concurrency limit of `lane`, such as its store, allows. A key that is ready
    /// or running keeps its present lane.
    pub fn add(&mut self, key: K, lane: L, urgency: Urgency, now: Duration) {
        let sequence = self.tick();
        let entry = self.entry(&key, &lane);
        match entry.place {
            Place::Idle => entry.lane = lane,
            Place::Scheduled { at, sequence } => {
                entry.lane = lane;
                self.schedule.remove(&(at, sequence, key.clone()));
            }
            Place::Ready(ticket) if urgency <= ticket.urgency => return,
            Place::Ready(ticket) => {
                self.unready(&key, ticket);
                self.make_ready(key, Ticket { urgency, ..ticket });
                return;
            }
            Place::Running { ref mut again, .. } => {
                *again = Some(again.map_or(urgency, |before| before.max(urgency)));
                return;
            }
        }

        self.adds += 1;
        self.make_ready(key, Ticket { urgency, since: now, sequence });
    }

    /// Schedules `key` to run once `delay` has passed.
    pub fn add_after(&mut self, key: K, lane: L, delay: Duration, now: Duration) {
        let at = now.saturating_add(delay);
        let new = self.tick();
        let entry = self.entry(&key, &lane);
        match entry.place {
            Place::Idle => {
                entry.lane = lane;
                entry.place = Place::Scheduled { at, sequence: new };
                self.schedule.insert((at, new, key));
            }
            Place::Scheduled { at: before, sequence } if at < before => {
                entry.lane = lane;
                entry.place = Place::Scheduled { at, sequence: new };
                self.schedule.remove(&(before, sequence, key.clone()));
                self.schedule.insert((at, new, key));
            }
            Place::Scheduled { .. } | Place::Ready(_) => {}
            Place::Running { ref mut later, .. } => {
                *later = Some(later.map_or(at, |before| before.min(at)));
            }
        }
    }

    /// The next key that may run, if any. It runs until [`Queue::done`].
    pub fn take(&mut self, now: Duration) -> Option<Taken<K>> {
        self.wake(now);
        let (key, slot) = self.best(now)?;
        let entry = self.entries.get_mut(&key)?;
        let Place::Ready(ticket) = entry.place else { return None };
        entry.place = Place::Running { slot, since: now, again: None, later: None };
        let lane = entry.lane.clone();
        self.unready(&key, ticket);

        self.slots.acquire(slot);
        // A deletion does not count against its lane's limit, because it waits for no store.
        if slot.pool != Pool::Deletion {
            self.lanes.entry(lane).or_default().start_run(slot.tenant);
        }

        Some(Taken { key, urgency: ticket.urgency, waited: now.saturating_sub(ticket.since) })
    }

    /// Ends the run of `key`, frees its slot, and schedules it as `next` says. Returns the delay that `next` stands
    /// for, or `None` for [`Next::Forget`].
    ///
    /// A slot is the right to run within a concurrency limit. A lane groups the keys of one store, and its tenants,
    /// such as namespaces, take turns.
    pub fn done(&mut self, key: &K, next: Next, now: Duration) -> Option<Duration> {
        let entry = self.entries.get_mut(key)?;
        let Place::Running { slot, since, again, later } = entry.place else { return None };
        entry.place = Place::Idle;
        let lane = entry.lane.clone();

        // Free the slot. Except after a deletion, which has slots of its own, tell the lane that the run has ended, and
        // record whether it was slow.
        self.slots.release(slot);
        if slot.pool != Pool::Deletion {
            if let Some(state) = self.lanes.get_mut(&lane) {
                state.end_run(slot.tenant);
            }
            self.record_speed(&lane, now.saturating_sub(since), next, now);
        }
        self.drop_empty_lane(&lane);

        // A retry waits for its back-off. Any other outcome resets the count of failures.
        let wait = match next {
            Next::Forget => None,
            Next::After(delay) => Some(delay),
            Next::Retry => Some(self.backoff(key, &lane, now)),
        };
        if next != Next::Retry
            && let Some(entry) = self.entries.get_mut(key)
        {
            entry.failures = 0;
        }

        // `again` is set if the key was added during the run, and `later` if it was scheduled. The former runs it at
        // once.
        if let Some(urgency) = again {
            self.add(key.clone(), lane, urgency, now);
        } else {
            if let Some(delay) = wait {
                self.add_after(key.clone(), lane.clone(), delay, now);
            }
            if let Some(at) = later {
                self.add_after(key.clone(), lane, at.saturating_sub(now), now);
            }
        }

        // A key with nothing planned stays only to remember its failures, for the next back-off.
        let is_unneeded = |entry: &Entry<L>| matches!(entry.place, Place::Idle) && entry.failures == 0;
        if self.entries.get(key).is_some_and(is_unneeded) {
            self.entries.remove(key);
        }
        wait
    }

    /// Drops whatever is planned for `key`. A run in progress continues to its end.
    pub fn forget(&mut self, key: &K) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        entry.failures = 0;
        match &mut entry.place {
            Place::Running { again, later, .. } => {
                (*again, *later) = (None, None);
                return;
            }
            Place::Idle => {}
            Place::Scheduled { at, sequence } => {
                let entry = (*at, *sequence, key.clone());
                self.schedule.remove(&entry);
            }
            Place::Ready(ticket) => {
                let ticket = *ticket;
                self.unready(key, ticket);
            }
        }
        self.entries.remove(key);
    }

    /// Returns the time at which the next scheduled key becomes ready, if any key is scheduled.
    pub fn next_wake(&self) -> Option<Duration> {
        self.schedule.first().map(|(at, ..)| *at)
    }

    /// Returns how many keys are due and wait for their turn.
    pub fn depth(&self) -> usize {
        self.ready
    }

    /// How many keys run.
    pub fn running(&self) -> usize {
        self.slots.in_use()
    }

    /// When the run of `key` began, if it is running.
    pub(super) fn running_since(&self, key: &K) -> Option<Duration> {
        match self.entries.get(key)?.place {
            Place::Running { since, .. } => Some(since),
            _ => None,
        }
    }

    /// How many keys are known: scheduled, ready, running or backing off.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether no key is known.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Makes the scheduled keys whose time has come ready.
    fn wake(&mut self, now: Duration) {
        while let Some((at, ..)) = self.schedule.first()
            && *at <= now
            && let Some((at, _, key)) = self.schedule.pop_first()
        {
            let sequence = self.tick();
            self.adds += 1;
            self.make_ready(key, Ticket { urgency: Urgency::Periodic, since: at, sequence });
        }
    }

    /// Chooses the key to run next, and the concurrency slot that it takes. Each lane (the keys of one store) proposes
    /// its first key that can get a slot, and the lowest [`Rank`] wins. The cost is linear in the lanes.
    fn best(&self, now: Duration) -> Option<(K, Slot)> {
        // If a tenant that holds no slot cannot get one, no later tenant can, so the search can stop there.
        let limit = self.slots.holders() + 1;
        let mut best: Option<(Rank, Head, Slot)> = None;
        let mut best_lane = None;
        for (name, lane) in &self.lanes {
            let deletions = lane.heads(Urgency::Deletion, limit);
            let mut found = self.first_of(name, lane, deletions, best.map(|(rank, ..)| rank), now);
            if found.is_none() && lane.running() < self.config.per_lane {
                let heads = lane
                    .overdue(self.config.ageing, now)
                    .into_iter()
                    .chain(lane.heads(Urgency::Fresh, limit))
                    .chain(lane.heads(Urgency::Periodic, limit));
                found = self.first_of(name, lane, heads, best.map(|(rank, ..)| rank), now);
            }
            if found.is_some() {
                (best, best_lane) = (found, Some(lane));
            }
        }

        let (_, head, slot) = best?;
        Some((best_lane?.key(&head)?.clone(), slot))
    }

    /// Returns the candidate of the lane `name` for the next run: the first of `heads` (its tenants' next keys) that
    /// can get a concurrency slot. Returns `None` if that key ranks after `rival`, the best of the other lanes so far.
    fn first_of(
        &self,
        name: &L,
        lane: &Lane<K>,
        heads: impl Iterator<Item = Head>,
        rival: Option<Rank>,
        now: Duration,
    ) -> Option<(Rank, Head, Slot)> {
        for head in heads {
            let is_aged = self.config.ageing <= now.saturating_sub(head.since);
            let urgency = if is_aged { head.line.max(Urgency::Fresh) } else { head.line };
            let rank = |held: usize| (Reverse(urgency), held, head.since, head.sequence);
            let wins = |held: usize| rival.is_none_or(|other| rank(held) < other);
            // This spares most lanes the lookups below.
            if lane.tenants() == 1 && !wins(0) {
                return None;
            }

            let claim = match urgency {
                Urgency::Deletion => Claim::Deletion,
                _ if lane.running() == 0 && !self.is_slow(name) => Claim::FirstOfLane,
                _ => Claim::Ordinary,
            };
            if let Some((slot, held)) = self.slots.offer(claim, head.tenant) {
                return wins(held).then_some((rank(held), head, slot));
            }
        }
        None
    }

    fn is_slow(&self, lane: &L) -> bool {
        self.slots.reserve.is_some() && self.histories.get(lane).is_some_and(|history| history.slow)
    }

    /// Marks a lane (the keys of one store) as slow after a long run, which bars it from the reserved slots. A quick
    /// success clears the mark. A quick failure does not, because it may have come from a cache.
    fn record_speed(&mut self, lane: &L, took: Duration, next: Next, now: Duration) {
        if SLOW <= took {
            self.history(lane, now).slow = true;
        } else if next != Next::Retry
            && let Some(history) = self.histories.get_mut(lane)
        {
            history.slow = false;
        }
    }

    /// Returns the record of the retries and speed of `lane`, creating it if needed. Evicts unused records now and
    /// then.
    fn history(&mut self, lane: &L, now: Duration) -> &mut History {
        // A lane that still fails has had another retry by then.
        let lifetime = self.config.backoff_max.saturating_mul(2);
        if lifetime <= now.saturating_sub(self.swept) {
            self.histories.retain(|_, history| now.saturating_sub(history.updated) < lifetime);
            for history in self.histories.values_mut() {
                history.shares.retain(|_, share| !share.is_full(now.saturating_sub(lifetime)));
            }
            self.swept = now;
        }

        let history = self.histories.entry(lane.clone()).or_insert(History {
            retries: TokenBucket::default(),
            shares: HashMap::new(),
            slow: false,
            updated: now,
        });
        history.updated = now;
        history
    }

    fn backoff(&mut self, key: &K, lane: &L, now: Duration) -> Duration {
        let config = self.config;
        let failures = self.entries.get_mut(key).map_or(0, |entry| {
            let before = entry.failures;
            entry.failures = before.saturating_add(1);
            before
        });
        let own = backoff(config.backoff_base, config.backoff_max, failures);
        let tenant = (self.tenant)(key);
        own.max(self.history(lane, now).reserve(tenant, &config, now))
    }

    fn entry(&mut self, key: &K, lane: &L) -> &mut Entry<L> {
        self.entries.entry(key.clone()).or_insert_with(|| Entry {
            lane: lane.clone(),
            failures: 0,
            place: Place::Idle,
        })
    }

    fn make_ready(&mut self, key: K, ticket: Ticket) {
        let tenant = (self.tenant)(&key);
        let Some(entry) = self.entries.get_mut(&key) else { return };
        entry.place = Place::Ready(ticket);
        let lane = self.lanes.entry(entry.lane.clone()).or_default();
        if lane.insert(tenant, ticket.urgency, (ticket.since, ticket.sequence, key)) {
            self.ready += 1;
        }
    }

    fn unready(&mut self, key: &K, ticket: Ticket) {
        let Some(entry) = self.entries.get(key) else { return };
        let name = entry.lane.clone();
        let tenant = (self.tenant)(key);
        if let Some(lane) = self.lanes.get_mut(&name)
            && lane.remove(tenant, ticket.urgency, &(ticket.since, ticket.sequence, key.clone()))
        {
            self.ready -= 1;
        }
        self.drop_empty_lane(&name);
    }

    fn drop_empty_lane(&mut self, name: &L) {
        if self.lanes.get(name).is_some_and(|lane| lane.tenants() == 0) {
            self.lanes.remove(name);
        }
    }

    fn tick(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }
}

#[cfg(test)]
#[path = "core_tests.rs"]
mod tests;

//! Decides which workloads move next. Pure.
//!
//! A lane holds the workloads of one change. A workload that has several changes is in several lanes, and needs
//! the consent of each. The first row that applies decides.
//!
//! | The workload is | and one of its lanes | Order |
//! |---|---|---|
//! | due, or has a pod to evict | has a failure that no newer value or later restart has replaced | halt |
//! | due, but no repair | has a repair that is due, or an unfinished workload in a lower wave | wait |
//! | due | has `max_parallel` workloads that roll or are being repaired | wait |
//! | due and not deferred | | start |
//! | rolling, with a pod to evict | | evict |

use std::collections::{BTreeMap, BTreeSet};

use super::record::Halt;
use super::stage::Stage;
use crate::Input;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane<'a> {
    /// Everything that one command asks for.
    Command,
    Input(&'a Input),
}

/// A workload, as the machine sees it.
pub(super) struct Seat<'a> {
    /// `KIND/NAME`.
    pub(super) name: String,
    pub(super) stage: Stage<'a>,
    pub(super) wave: i32,
    /// When it was last restarted. The oldest goes first, so that frequent changes starve none.
    pub(super) restarted: Option<i64>,
    /// The changes that its pods lack, or that a restart would give them.
    pub(super) wants: BTreeSet<Lane<'a>>,
    /// The changes that its attempt delivers, and that its failure halts.
    pub(super) carries: BTreeSet<Lane<'a>>,
    /// The last change of the keys that it uses.
    pub(super) changed: BTreeMap<Lane<'a>, i64>,
    /// From its record, for the changes that have no newer value.
    pub(super) halts: BTreeMap<Lane<'a>, &'a Halt>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Order {
    /// Its stage says everything.
    None,
    Start,
    Evict,
    /// With the workload that goes first.
    Wait(String),
    Halt(Halt),
}

pub(super) struct Plan<'a> {
    /// One for each seat.
    pub(super) orders: Vec<Order>,
    pub(super) halts: BTreeMap<Lane<'a>, Halt>,
}

impl<'a> Seat<'a> {
    fn lanes(&self) -> impl Iterator<Item = Lane<'a>> {
        self.wants.union(&self.carries).copied()
    }

    fn is_repair(&self) -> bool {
        matches!(self.stage, Stage::Due { is_repair: true, .. })
    }
}

pub(super) fn decide<'a>(seats: &[Seat<'a>], max_parallel: usize) -> Plan<'a> {
    let halts = halts(seats);
    let (mut lowest, mut busy) = (BTreeMap::<_, &Seat<'_>>::new(), BTreeMap::<_, Vec<&str>>::new());
    for seat in seats.iter().filter(|seat| !matches!(seat.stage, Stage::Idle)) {
        for lane in seat.lanes() {
            lowest
                .entry(lane)
                .and_modify(|it| *it = if seat.wave < it.wave { seat } else { it })
                .or_insert(seat);
            busy.entry(lane)
                .or_default()
                .extend(matches!(seat.stage, Stage::Rolling(..)).then_some(&*seat.name));
        }
    }
    let repairs = seats.iter().filter(|seat| seat.is_repair());
    let repairs: BTreeMap<_, _> =
        repairs.flat_map(|it| it.carries.iter().map(|lane| (*lane, &*it.name))).collect();
    let mut queue = Vec::from_iter(seats.iter().enumerate());
    queue.sort_by_key(|(_, seat)| (!seat.is_repair(), seat.wave, seat.restarted));
    let mut orders = vec![Order::None; seats.len()];
    for (index, seat) in queue {
        let halt = seat.lanes().find_map(|lane| halts.get(&lane));
        orders[index] = match (&seat.stage, halt) {
            (Stage::Due { .. } | Stage::Rolling(_, Some(_)), Some(halt)) => Order::Halt(halt.clone()),
            (Stage::Rolling(_, Some(_)), None) => Order::Evict,
            (Stage::Due { is_repair, deferral, .. }, None) => {
                let earlier =
                    seat.lanes().filter_map(|lane| lowest.get(&lane)).find(|it| it.wave < seat.wave);
                let full = seat
                    .lanes()
                    .filter_map(|lane| busy.get(&lane))
                    .find(|it| (1..=it.len()).contains(&max_parallel));
                let first =
                    seat.lanes().find_map(|lane| repairs.get(&lane).copied()).or(earlier.map(|it| &*it.name));
                match first.filter(|_| !is_repair).or(full.map(|it| it[0])) {
                    Some(first) => Order::Wait(first.to_owned()),
                    None if deferral.is_some() && !is_repair => Order::None,
                    None => {
                        seat.lanes().for_each(|lane| busy.entry(lane).or_default().push(&seat.name));
                        if deferral.is_some() { Order::None } else { Order::Start }
                    }
                }
            }
            _ => Order::None,
        };
    }
    Plan { orders, halts }
}

/// A halt outlasts the workload that caused it, so that deleting or reverting that one exposes no other.
fn halts<'a>(seats: &[Seat<'a>]) -> BTreeMap<Lane<'a>, Halt> {
    let by_name: BTreeMap<&str, &Seat<'_>> = seats.iter().map(|seat| (&*seat.name, seat)).collect();
    let is_replaced = |lane: &Lane<'_>, halt: &Halt| {
        by_name.get(&*halt.by).is_some_and(|it| {
            it.is_repair() || Some(halt.started) < it.restarted || Some(&halt.started) <= it.changed.get(lane)
        })
    };
    let recorded = seats.iter().flat_map(|seat| &seat.halts).filter(|(lane, halt)| !is_replaced(lane, halt));
    let mut halts: BTreeMap<_, _> = recorded.map(|(lane, halt)| (*lane, (*halt).clone())).collect();
    for seat in seats {
        let Stage::Failed(reason) = &seat.stage else { continue };
        for lane in &seat.carries {
            let (by, started) = (seat.name.clone(), seat.restarted.unwrap_or_default());
            halts.entry(*lane).or_insert(Halt { by, started, reason: reason.clone() });
        }
    }
    halts
}
